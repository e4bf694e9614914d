//! Nodes whose certificate is refused by the managers or expired, though they were not removed: the
//! diagnostics, and how to admit such a node again.

use certus_client::api::ApiError;
use certus_client::readmission::readmission_hint;
use certus_client::skew::BEHIND;
use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::{Rejection, Role, SpiffeId, UnixTime, error_code};

/// Consecutive refusals until the certificate counts as refused. A lagging manager may refuse for seconds
/// what the others accept.
const REFUSALS_MIN: u32 = 3;

/// The managers' latest refusals of a node's certificate.
#[derive(Clone, Debug, Default)]
pub(crate) struct CertificateRefusals {
    times: u32,
    why: Option<Diagnostic>,
}

impl CertificateRefusals {
    /// Records the error of a watch attempt. Returns true once, when enough consecutive refusals make the
    /// state certain.
    pub(crate) fn record(&mut self, error: &ApiError, node: &SpiffeId) -> bool {
        refusal(error, node).is_some_and(|why| self.count(why))
    }

    /// Makes the next refusal certain: the node's own bundle rejects its certificate, so no manager merely lags.
    pub(crate) fn make_next_certain(&mut self) {
        self.times = self.times.max(REFUSALS_MIN - 1);
    }

    /// Counts a refusal, or this node's rejection of a manager's roots. Returns true as [`Self::record`] does.
    pub(crate) fn count(&mut self, why: Diagnostic) -> bool {
        self.times = self.times.saturating_add(1);
        self.why = Some(why);
        self.times == REFUSALS_MIN
    }

    /// Records that a manager accepts the certificate.
    pub(crate) fn accepted(&mut self) {
        *self = CertificateRefusals::default();
    }

    /// Returns the reason why the managers refuse the certificate; `None` if they accept it, or if that is
    /// not certain.
    pub(crate) fn explain(&self) -> Option<Diagnostic> {
        self.why.clone().filter(|_| self.times >= REFUSALS_MIN)
    }
}

/// Returns a diagnostic if `error` means that the managers refuse the certificate of `node`.
pub(crate) fn refusal(error: &ApiError, node: &SpiffeId) -> Option<Diagnostic> {
    let why = error.explain();
    error.refuses_certificate().then(|| Diagnostic {
        message: format!("the managers refuse this node's certificate: {}", why.message),
        // For a node that the cluster does not know, the manager's hint is better: there is no node to
        // replace.
        hint: why
            .hint
            .clone()
            .filter(|_| why.code == error_code::UNKNOWN_NODE)
            .or_else(|| Some(readmission_hint(node))),
        ..why
    })
}

/// Returns a diagnostic if the certificate of `node` has expired at `now`.
pub(crate) fn expired(node: &SpiffeId, not_after: UnixTime, now: UnixTime) -> Option<Diagnostic> {
    let message =
        format!("this node's certificate expired {}, and is not renewed yet", not_after.relative_to(now));
    let diagnostic =
        Diagnostic::new(error_code::OWN_CERTIFICATE, message).fact("now", now).fact("not after", not_after);
    (not_after < now).then(|| match node.role {
        Role::Worker => diagnostic.hint(crate::member::renew::expired_hint(&node.id)),
        Role::Manager | Role::Client => diagnostic.hint(readmission_hint(node)),
    })
}

/// Explains why a node's own credentials cannot be used.
pub(crate) fn unusable(node: Option<&SpiffeId>, why: &certus_tls::PublishError) -> Diagnostic {
    match (node, why) {
        (Some(node), certus_tls::PublishError::Identity(Rejection::Expired { now, not_after, .. })) => {
            expired(node, *not_after, *now).unwrap_or_else(|| why.explain())
        }
        (Some(_), certus_tls::PublishError::Identity(Rejection::NotYetValid { .. })) => {
            why.explain().hint(BEHIND)
        }
        (Some(node), certus_tls::PublishError::Identity(Rejection::IssuerNotActive { .. })) => {
            Diagnostic::new(
                error_code::ISSUER_NOT_ACTIVE,
                "the intermediate CA of this node's certificate is distrusted",
            )
            .hint(format!(
                "if the certificate is in the managers' database, it is renewed now. Otherwise: {}",
                readmission_hint(node)
            ))
        }
        _ => why.explain(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node() -> SpiffeId {
        "spiffe://prod/worker/web-1".parse().unwrap()
    }

    #[test]
    fn a_certificate_counts_as_refused_after_several_refusals() {
        let refused =
            ApiError::Refused(Diagnostic::new(error_code::ISSUER_NOT_ACTIVE, "its issuer is distrusted"));
        let mut refusals = CertificateRefusals::default();
        assert!(!refusals.record(&refused, &node()) && !refusals.record(&refused, &node()));
        assert_eq!(refusals.explain(), None, "a manager may lag");
        let unreachable = ApiError::Unreachable { tried: Vec::new() };
        assert!(!refusals.record(&unreachable, &node()), "an unreachable manager refuses nothing");
        assert!(refusals.record(&refused, &node()));
        let diagnostic = refusals.explain().unwrap();
        assert_eq!(diagnostic.code, error_code::ISSUER_NOT_ACTIVE);
        assert!(diagnostic.hint.unwrap().starts_with("certus token create --id web-1 --replace"));
        refusals.accepted();
        assert_eq!(refusals.explain(), None);
        refusals.make_next_certain();
        assert_eq!(refusals.explain(), None);
        assert!(refusals.record(&refused, &node()), "its own bundle has said so");
    }

    #[test]
    fn an_expired_node_gets_the_hint_for_its_readmission() {
        let at = UnixTime::from_secs;
        assert_eq!(expired(&node(), at(100), at(100)), None);
        let diagnostic = expired(&node(), at(100), at(160)).unwrap();
        assert!(
            diagnostic.message.starts_with("this node's certificate expired 60 s ago"),
            "{}",
            diagnostic.message
        );
        assert!(diagnostic.hint.unwrap().contains("certus approve web-1"));
    }
}
