//! Asks Kubernetes whether the pod of a token exists, and notices when a manager cannot ask any more.

use std::time::Duration;

use certus_ca::{AdmissionRule, Candidate};
use certus_pki::{Diagnostic, error_code};
use certus_sources::oidc::{Review, TokenReview};
use certus_wire::status::explanation_to_wire;
use certus_wire::{REVIEW_CLAIM, v1};
use parking_lot::Mutex;
use tracing::{info, warn};

use super::Admission;

/// How often a manager tests its right while the alarm is raised, so that it ends soon after a repair.
const PROBE_INTERVAL: Duration = Duration::from_secs(5);
/// While reviews work, it tests in one of this many intervals: once a minute.
const INTERVALS_WHILE_WORKING: u32 = 12;

/// Returns true if `rule` admits only tokens that Kubernetes has confirmed.
pub(super) fn is_required_by(rule: &AdmissionRule) -> bool {
    rule.is_for_pods() && rule.claims.iter().any(|one| one.claim == REVIEW_CLAIM)
}

/// The TokenReviews of one manager.
pub(super) struct Reviews {
    /// `None` if the keys of service accounts come from a file.
    client: Option<TokenReview>,
    history: Mutex<History>,
}

/// What the reviews since the manager's start have shown.
#[derive(Default)]
struct History {
    has_worked: bool,
    last: Option<Review>,
}

impl History {
    /// Returns why the last review had no answer, if one was expected.
    fn fault(&self, is_required: bool) -> Option<Diagnostic> {
        fault_of(self.last.as_ref()?).filter(|_| self.has_worked || is_required)
    }

    /// Returns true if the manager tests its right in this interval. One that never had it asks only once.
    fn is_probe_due(&self, is_required: bool, interval: u32) -> bool {
        matches!(self.last, None | Some(Review::Failed(_)))
            || self.fault(is_required).is_some()
            || self.has_worked && interval.is_multiple_of(INTERVALS_WHILE_WORKING)
    }
}

impl Reviews {
    pub(super) fn new(client: Option<TokenReview>) -> Reviews {
        Reviews { client, history: Mutex::default() }
    }

    /// Asks about a token whose signature is verified. Returns why the manager may not ask, or `None` if Kubernetes
    /// has confirmed the token.
    ///
    /// # Errors
    /// Kubernetes refuses the token, or cannot say.
    pub(super) async fn check(
        &self,
        token: &str,
        audiences: &[String],
    ) -> Result<Option<Diagnostic>, Diagnostic> {
        let Some(client) = &self.client else { return Ok(Some(without_api_server())) };
        let review = client.check(token, audiences).await;
        self.record(review.clone());
        match review {
            Review::Confirmed | Review::Forbidden(_) => Ok(fault_of(&review)),
            Review::Refused => Err(Diagnostic::new(
                error_code::BEARER_REJECTED,
                "Kubernetes refuses this token: its pod or its service account was deleted",
            )),
            Review::Failed(because) => {
                let why =
                    Diagnostic::new(error_code::UNAVAILABLE, "Kubernetes cannot say whether this pod exists");
                Err(why.fact("because", because).hint(REACH))
            }
        }
    }

    /// Records an answer, and logs a change.
    fn record(&self, review: Review) {
        let mut history = self.history.lock();
        let is_same =
            history.last.as_ref().map(std::mem::discriminant) == Some(std::mem::discriminant(&review));
        match fault_of(&review) {
            None if history.fault(false).is_some() => info!("TokenReview works again"),
            Some(why) if !is_same && history.has_worked => {
                warn!(code = %why.code, %why, hint = why.hint, "TokenReview has stopped working");
            }
            Some(why) if !is_same => info!(hint = why.hint, "{why}"),
            _ => {}
        }
        history.has_worked |= fault_of(&review).is_none();
        history.last = Some(review);
    }
}

impl Admission {
    /// Returns why this manager cannot ask TokenReview, if it could before or a rule requires it.
    pub fn review_fault(&self) -> Option<v1::Explanation> {
        self.fault_with(&self.candidates().unwrap_or_default()).as_ref().map(explanation_to_wire)
    }

    fn fault_with(&self, candidates: &[Candidate]) -> Option<Diagnostic> {
        let required = candidates.iter().find(|one| is_required_by(&one.rule));
        let fault = match self.pods.get().filter(|pods| pods.reviews.client.is_some()) {
            Some(pods) => pods.reviews.history.lock().fault(required.is_some())?,
            None => required.map(|_| without_api_server())?,
        };
        Some(
            required.into_iter().fold(fault, |fault, one| fault.fact("required by the rule", &one.rule.name)),
        )
    }

    /// Tests the right to ask while pods are admitted, so that its loss and its return show without a join.
    pub async fn watch_reviews(&self) {
        let mut was_logged = false;
        for interval in (0..INTERVALS_WHILE_WORKING).cycle() {
            tokio::time::sleep(PROBE_INTERVAL).await;
            let Some(reviews) = self.pods.get().map(|pods| &pods.reviews) else { continue };
            let candidates = self.candidates().unwrap_or_default();
            let is_required = candidates.iter().any(|one| is_required_by(&one.rule));
            let is_due = candidates.iter().any(|one| one.rule.is_for_pods())
                && reviews.history.lock().is_probe_due(is_required, interval);
            if let Some(client) = reviews.client.as_ref().filter(|_| is_due) {
                reviews.record(client.probe().await);
            }
            let fault = self.fault_with(&candidates).filter(|_| is_required);
            if let Some(why) = fault.as_ref().filter(|_| !was_logged) {
                warn!(code = %why.code, %why, hint = why.hint, "no pod can join through a rule that requires TokenReview");
            }
            was_logged = fault.is_some();
        }
    }
}

/// Returns the refusal of a pod by a rule that requires a review. `fault` is why there was none.
pub(super) fn refusal(fault: Diagnostic) -> Diagnostic {
    let message = "a rule for this pod requires TokenReview, and the manager cannot ask".to_owned();
    Diagnostic { message, ..fault }
}

const REACH: &str = "check that the managers reach the API server of Kubernetes";

fn fault_of(review: &Review) -> Option<Diagnostic> {
    let fault = |message: &str| Diagnostic::new(error_code::NO_TOKEN_REVIEW, message);
    match review {
        Review::Confirmed | Review::Refused => None,
        Review::Forbidden(status) => Some(
            fault("the manager may not ask TokenReview, so a rule without --require-review accepts the token of a deleted pod until it expires")
                .fact("API server", status)
                .hint("let the managers' service account create tokenreviews; in the chart: tokenReview=true"),
        ),
        Review::Failed(because) => {
            Some(fault("TokenReview fails, so no pod joins or renews there").fact("because", because).hint(REACH))
        }
    }
}

fn without_api_server() -> Diagnostic {
    Diagnostic::new(error_code::NO_TOKEN_REVIEW, "the manager has no API server to ask for a TokenReview")
        .hint("give each manager the URL of the API server in --service-account-keys")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fault_counts_only_if_reviews_have_worked_or_are_required() {
        let reviews = Reviews::new(None);
        let forbidden = || Review::Forbidden(403.try_into().unwrap());
        let after = |review| {
            reviews.record(review);
            let history = reviews.history.lock();
            [history.fault(false).is_some(), history.fault(true).is_some(), history.is_probe_due(false, 1)]
        };
        assert_eq!(after(forbidden()), [false, true, false]);
        assert_eq!(after(Review::Refused), [false, false, false]);
        assert_eq!(after(forbidden()), [true, true, true]);
        assert_eq!(after(Review::Failed("timeout".into())), [true, true, true]);
        assert_eq!(after(Review::Confirmed), [false, false, false]);
        assert!(reviews.history.lock().is_probe_due(false, 0));
    }
}
