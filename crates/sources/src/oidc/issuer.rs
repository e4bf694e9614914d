//! The keys of the issuer of an admission rule.

use std::sync::Arc;
use std::time::Duration;

use certus_pki::jwt::{JwtKeys, JwtRejection};
use certus_pki::{Diagnostic, Explain, Lifetime, error_code};
use certus_runtime::net::lookup_timeout;
use certus_tls::Clock;

use crate::bearer::jwt_keys::{IssuerKeys, KeySource, KeyUrl};

/// The shortest time between two requests to an issuer, and the longest time for which a withdrawn key is accepted.
const REFRESH: Lifetime = Lifetime::from_secs(10);
/// How long a token with a known key waits for an issuer that is slow. After that, the last good keys decide (I9).
const KNOWN_KEY_WAITS: Duration = Duration::from_secs(1);

/// An issuer whose keys are fetched when tokens arrive. Issuers share nothing, so a slow one holds up no other.
#[derive(Clone)]
pub struct Issuer(Arc<IssuerKeys>);

impl Issuer {
    /// Returns the issuer at `url`, whose server is verified by the PEM text `roots`, if that is not empty.
    pub fn new(url: &str, roots: &str, clock: Clock) -> Issuer {
        let url = KeyUrl {
            url: url.to_owned(),
            issuer: Some(url.to_owned()),
            ca: None,
            roots: Some(roots.to_owned()),
            token_file: None,
            refresh: REFRESH,
        };
        Issuer(Arc::new(IssuerKeys::new(KeySource::Url(url), clock).expect("this build has an HTTPS client")))
    }

    /// Fetches the keys, unless they are fresh. Returns why they cannot be read.
    pub async fn fault(&self) -> Option<Diagnostic> {
        let _ = self.refresh().await;
        self.0.state().borrow().failure.clone()
    }

    /// Verifies a token.
    ///
    /// # Errors
    /// The token is refused. The code is `UNAVAILABLE` if the issuer may have a key that is not known yet.
    pub async fn verify<T>(
        &self,
        verify: impl Fn(&JwtKeys) -> Result<T, JwtRejection>,
    ) -> Result<T, Diagnostic> {
        let is_unknown = |verified: &Result<T, _>| matches!(verified, Err(JwtRejection::UnknownKey { .. }));
        let was_fresh = self.0.fresh_since().is_some();
        let mut verified = self.0.verify_now(&verify);
        if !was_fresh && (verified.is_ok() || is_unknown(&verified)) {
            let limit = if verified.is_ok() { KNOWN_KEY_WAITS } else { Duration::MAX };
            let _ = lookup_timeout::timeout(limit, self.refresh()).await;
            verified = self.0.verify_now(&verify);
        }
        let may_pass = was_fresh && is_unknown(&verified);
        verified.map_err(|why| match self.0.cause_of(&why) {
            // The details are those of the rule, and are in the manager's log.
            Some(_) => Diagnostic::new(
                error_code::UNAVAILABLE,
                "the managers cannot read the keys of the JWT's identity provider",
            )
            .hint("an operator finds the reason with `certus admit test`"),
            None if may_pass => Diagnostic { code: error_code::UNAVAILABLE, ..why.explain() }
                .hint(format!("try again: the managers read the provider's keys every {REFRESH} at most")),
            None => why.explain(),
        })
    }

    /// Polls in a task of its own, so that a caller who leaves does not end the poll.
    fn refresh(&self) -> tokio::task::JoinHandle<()> {
        let keys = self.0.clone();
        tokio::spawn(async move { keys.refresh().await })
    }
}
