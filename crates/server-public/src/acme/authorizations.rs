//! Authorizations and their challenges (RFC 8555 §7.5). A challenge is validated during the request that
//! triggers it.

use std::sync::Arc;

use certus_acme::challenge::{ChallengeKind, key_authorization, token};
use certus_acme::document::{Urls, authorization, challenge};
use certus_acme::payload::deactivates;
use certus_acme::seal::AuthorizationUrl;
use certus_acme::{AuthorizationState, Problem, ProblemKind, SignedRequest};
use certus_ca::store::{StoreError, View};
use certus_ca::{AuthorizationId, AuthorizationOutcome, OrderId, ServiceCommand};
use certus_pki::defaults::{FAILED_PROOFS_MAX, ORDER_LIFETIME, PROOF_LIFETIME};
use certus_pki::{Lifetime, UnixTime};
use certus_server_core::state::replicated_state::StateError;
use tracing::info;

use super::answer::Answer;
use super::problems::state_problem;
use super::{AcmeServer, Client, not_found};

/// The period in which failed validations are counted.
const HOUR: Lifetime = Lifetime::from_hours(1);
/// `Retry-After` for a client that polls.
pub(super) const POLL_SECS: u32 = 2;

impl AcmeServer {
    /// Returns an authorization, or deactivates it.
    pub(super) async fn authorization(
        &self,
        urls: &Urls,
        client: &Client,
        text: &str,
        request: &SignedRequest,
    ) -> Result<Answer, Problem> {
        let url = self.open_authorization(client, text)?;
        let mut state = self.authorization_state(client, &url).await?;
        if !request.is_post_as_get() && deactivates(&request.payload()?) && !state.is_final() {
            let recorded = self.record(client, &url, AuthorizationOutcome::Deactivated).await;
            recorded.map_err(|error| state_problem(urls, &error))?;
            state = AuthorizationState::Deactivated;
        }
        let answer = Answer::json(authorization(urls, &*self.seal_key()?, &url, &state));
        Ok(if state == AuthorizationState::Pending { answer.retry_after(POLL_SECS) } else { answer })
    }

    /// Validates a challenge, unless the request is a POST-as-GET. Returns the challenge object.
    pub(super) async fn challenge(
        self: &Arc<Self>,
        urls: &Urls,
        client: Client,
        text: &str,
        request: &SignedRequest,
    ) -> Result<Answer, Problem> {
        let (text, kind) = text.split_once('/').ok_or_else(not_found)?;
        let url = self.open_authorization(&client, text)?;
        let kind = ChallengeKind::find(&url.name, kind).ok_or_else(not_found)?;
        let state = match self.authorization_state(&client, &url).await? {
            AuthorizationState::Pending if !request.is_post_as_get() => {
                // RFC 8555 §7.5.1: the payload is an object, whose fields are ignored.
                request.payload()?;
                self.check_failures(urls, &client, &url)?;
                let server = self.clone();
                let url = url.clone();
                // The validation continues if the client disconnects. The client gets the outcome at its next
                // poll.
                let validation = tokio::spawn(async move { server.validate(&client, &url, kind).await });
                let stopped = |_| Err(StateError::Unknown { why: "the manager stops".to_owned() });
                validation.await.unwrap_or_else(stopped).map_err(|error| state_problem(urls, &error))?
            }
            state => state,
        };
        let document = challenge(urls, &*self.seal_key()?, &url, kind, &state);
        // certbot and lego find the authorization by this link.
        Ok(Answer::json(document).with_link(&urls.authorization(&*self.seal_key()?, &url), "up"))
    }

    fn open_authorization(&self, client: &Client, text: &str) -> Result<AuthorizationUrl, Problem> {
        let url = AuthorizationUrl::open(&*self.seal_key()?, text);
        url.filter(|url| url.account == client.id.to_string()).ok_or_else(not_found)
    }

    async fn authorization_state(
        &self,
        client: &Client,
        url: &AuthorizationUrl,
    ) -> Result<AuthorizationState, Problem> {
        self.read_newest(|view, now| state_of(view, client, url, now), |state| !state.is_final()).await
    }

    /// Rate-limits a name whose validation has failed several times in the last hour.
    fn check_failures(&self, urls: &Urls, client: &Client, url: &AuthorizationUrl) -> Result<(), Problem> {
        let now = self.state().now();
        let proof = self.state().read(|view| certus_ca::name_proof(view, &client.id, &url.name));
        let proof = proof.map_err(|error| state_problem(urls, &error))?;
        let since = now.minus(HOUR);
        let failures = proof.map_or_else(Vec::new, |proof| proof.failures);
        let recent: Vec<UnixTime> = failures.iter().map(|one| one.at).filter(|at| *at > since).collect();
        match recent.first() {
            Some(first) if recent.len() >= FAILED_PROOFS_MAX => {
                let wait = u32::try_from(first.plus(HOUR).secs_since(now)).unwrap_or(1).max(1);
                let failed = recent.len();
                let minutes = wait.div_ceil(60);
                let detail =
                    format!("{} failed {failed} times within an hour: try again in {minutes} min", url.name);
                Err(Problem::new(ProblemKind::RateLimited, detail).retry_after(wait))
            }
            _ => Ok(()),
        }
    }

    /// Validates a challenge, and records the outcome.
    async fn validate(
        &self,
        client: &Client,
        url: &AuthorizationUrl,
        kind: ChallengeKind,
    ) -> Result<AuthorizationState, StateError> {
        let key = self.seal_key().map_err(|problem| StateError::Elsewhere { why: problem.detail })?;
        let token = token(&key, url);
        let expected = key_authorization(&token, &client.account.public_key);
        let challenge = kind.as_str().to_owned();
        let outcome = match self.validator.check(kind, &url.name, &token, &expected).await {
            Ok(()) => {
                AuthorizationOutcome::Proven { challenge, until: self.state().now().plus(PROOF_LIFETIME) }
            }
            Err(Problem { kind, detail, .. }) => {
                info!(account = %client.id, name = %url.name, challenge, why = detail, "an ACME challenge failed");
                AuthorizationOutcome::Failed {
                    challenge,
                    problem: kind.name().to_owned(),
                    why: truncate_failure_text(&detail),
                }
            }
        };
        self.record(client, url, outcome.clone()).await?;
        // The outcome of another challenge may have been recorded first.
        let recorded = self.state().read(|view| certus_ca::authorization(view, &id_of(client, url)))?;
        Ok(state_after(recorded.unwrap_or(outcome), url))
    }

    async fn record(
        &self,
        client: &Client,
        url: &AuthorizationUrl,
        outcome: AuthorizationOutcome,
    ) -> Result<(), StateError> {
        let id = id_of(client, url);
        let by = self.managers.own.clone();
        let command = ServiceCommand::RecordAuthorization { id, outcome, by };
        self.services.propose_for_client(command).await.map(drop)
    }
}

fn id_of(client: &Client, url: &AuthorizationUrl) -> AuthorizationId {
    AuthorizationId {
        account: client.id,
        order: OrderId(url.order),
        expires_at: url.expires_at,
        name: url.name.clone(),
    }
}

/// Returns the state of an authorization. Without a recorded outcome, it is valid if an earlier validation of
/// the name outlasts the order.
pub(super) fn state_of(
    view: &dyn View,
    client: &Client,
    url: &AuthorizationUrl,
    now: UnixTime,
) -> Result<AuthorizationState, StoreError> {
    if let Some(outcome) = certus_ca::authorization(view, &id_of(client, url))? {
        return Ok(match state_after(outcome, url) {
            AuthorizationState::Valid { until, .. } if until < now => AuthorizationState::Expired,
            state => state,
        });
    }
    let until = url.expires_at;
    if now > until {
        return Ok(AuthorizationState::Expired);
    }
    if client.token.proven {
        return Ok(AuthorizationState::Valid { challenge: None, at: until.minus(ORDER_LIFETIME), until });
    }
    let Some(proof) = certus_ca::name_proof(view, &client.id, &url.name)? else {
        return Ok(AuthorizationState::Pending);
    };
    // Without the feature `life-cycle`, a failure is recorded only in the name's `NameProof`.
    if let Some(failure) = proof.failures.into_iter().rfind(|failure| failure.order.0 == url.order) {
        let problem = Problem::new(ProblemKind::IncorrectResponse, failure.why);
        return Ok(AuthorizationState::Invalid { challenge: None, problem });
    }
    let Some(proof_ends) = proof.valid_until.filter(|proof_ends| *proof_ends >= until) else {
        return Ok(AuthorizationState::Pending);
    };
    let origin = certus_ca::proven_by(view, &client.id, &url.name)?;
    let challenge = match origin.map(|origin| certus_ca::authorization(view, &origin)).transpose()?.flatten()
    {
        Some(AuthorizationOutcome::Proven { challenge, .. }) => ChallengeKind::find(&url.name, &challenge),
        _ => None,
    };
    Ok(AuthorizationState::Valid { challenge, at: proof_ends.minus(PROOF_LIFETIME), until })
}

fn state_after(outcome: AuthorizationOutcome, url: &AuthorizationUrl) -> AuthorizationState {
    let kind = |challenge: &str| ChallengeKind::find(&url.name, challenge);
    match outcome {
        AuthorizationOutcome::Proven { challenge, until } => {
            AuthorizationState::Valid { challenge: kind(&challenge), at: until.minus(PROOF_LIFETIME), until }
        }
        AuthorizationOutcome::Failed { challenge, problem, why } => {
            let problem = Problem::new(ProblemKind::of_challenge(&problem), why);
            AuthorizationState::Invalid { challenge: kind(&challenge), problem }
        }
        AuthorizationOutcome::Deactivated => AuthorizationState::Deactivated,
    }
}

/// Truncates a text to the length that the record of a failure allows.
fn truncate_failure_text(text: &str) -> String {
    let mut end = text.len().min(certus_ca::limits::PROOF_ERROR_BYTES_MAX);
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    text[..end].to_owned()
}
