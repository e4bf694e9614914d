//! The keys that verify the tokens of Kubernetes service accounts: from the API server, or from a file.
//!
//! For managers, which admit pods by such a token.

use std::path::PathBuf;

use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::jwt::{JwtKeys, JwtRejection, PodToken};
use certus_pki::{ClusterName, EndpointUrl, UnixTime, defaults, error_code};
use certus_tls::Clock;

use crate::bearer::jwt_keys::{IssuerKeys, KeySource, KeyUrl};

/// The path of the JWKS at the API server.
const PATH: &str = "/openid/v1/jwks";

/// The location of the keys.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum KeySetSource {
    /// A JWKS or PEM file.
    File(PathBuf),
    /// The API server, with the roots that verify it and a file with the token of a service account.
    ApiServer(EndpointUrl),
}

/// The keys, as they were read last.
pub struct ServiceAccountKeys {
    keys: IssuerKeys,
    /// The accepted `aud` values.
    audiences: Vec<String>,
}

impl ServiceAccountKeys {
    /// Creates the key set. The keys are read when the first token arrives.
    pub fn new(source: KeySetSource, clock: Clock) -> ServiceAccountKeys {
        let source = match source {
            KeySetSource::File(path) => KeySource::Files { path, are_secrets: false },
            KeySetSource::ApiServer(server) => KeySource::Url(KeyUrl {
                url: format!("https://{}{PATH}", server.address),
                issuer: None,
                ca: server.ca_bundle,
                roots: None,
                token_file: server.token_file,
                refresh: defaults::BEARER_KEYS_REFRESH,
            }),
        };
        let keys = IssuerKeys::new(source, clock).expect("this build has an HTTPS client");
        ServiceAccountKeys { keys, audiences: vec![PodToken::AUDIENCE.to_owned()] }
    }

    /// Adds this Certus cluster to the accepted audiences.
    #[must_use]
    pub fn also_for(mut self, cluster: &ClusterName) -> ServiceAccountKeys {
        self.audiences.push(PodToken::audience_of(cluster));
        self
    }

    /// Verifies the token of a pod. Reads the keys again if they are old, or lack the token's key.
    ///
    /// # Errors
    /// The token is not valid, or the keys cannot be read.
    pub async fn verify(&self, token: &str, now: UnixTime) -> Result<PodToken, Diagnostic> {
        let verify = |keys: &JwtKeys| PodToken::verify_for(&self.audiences, keys, token, now);
        // Pods join rarely, so no task follows the keys. For an unknown key, `verify` reads them anyway.
        if self.keys.verify_now(verify).is_ok() {
            self.keys.refresh().await;
        }
        // This error code makes the node retry.
        let unavailable = |failure: Diagnostic| Diagnostic { code: error_code::UNAVAILABLE, ..failure };
        let explain = |why: JwtRejection| self.keys.cause_of(&why).map_or_else(|| why.explain(), unavailable);
        self.keys.verify(verify).await.map_err(explain)
    }
}
