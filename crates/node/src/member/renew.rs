//! Certificate renewal: the request to a manager, and its errors.

use std::sync::Arc;
use std::time::Duration;

use certus_client::api::{Api, ApiError, PendingApproval};
use certus_client::files::IdentityDir;
use certus_os::files::FileError;
use certus_pki::csr::CsrError;
use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::{
    Bundle, Certificate, Csr, NodeId, PrivateKey, PublicKey, Sha256, SpiffeId, UnixTime, error_code,
};
use certus_runtime::ownership::Ownership;
use certus_sources::oidc::OidcSource;
use certus_tls::{IdentityError, PublishError, Publisher};
use certus_wire::{credentials_from_wire, v1};
use tokio::sync::watch;
use tokio::task::spawn_blocking;

use crate::member::events::Enforced;

/// How long a renewed certificate waits until the bundle has its issuer.
const ISSUER_TIMEOUT: Duration = Duration::from_secs(2);

/// A new key and its certificate chain, not yet in force.
pub(crate) struct Renewed {
    pub(crate) key: PrivateKey,
    pub(crate) chain: Vec<Vec<u8>>,
    /// The bundle, for a node that could not watch the managers before it renewed.
    pub(crate) bundle: Option<Bundle>,
    /// The key of the issuer of the manager that sent the bundle. It vouches for a root that replaced a
    /// compromised one.
    pub(crate) manager_issuer: Option<Sha256>,
}

impl Renewed {
    /// Waits until the watch has delivered the certificate's issuer. After downtime, the renewal and the
    /// watch start at the same time.
    pub(crate) async fn wait_for_issuer(
        &self,
        publisher: &Publisher,
        mut enforced: watch::Receiver<Enforced>,
    ) {
        let issuer = self.chain.get(1).and_then(|der| Certificate::from_der(der).ok());
        let Some(issuer) = issuer.filter(|_| self.bundle.is_none()).map(|issuer| issuer.key_hash()) else {
            return;
        };
        let known = enforced.wait_for(|_| publisher.current().bundle().has_issuer(&issuer));
        // Ignore the timeout: the certificate is verified when it is installed.
        let _ = tokio::time::timeout(ISSUER_TIMEOUT, known).await;
    }
}

/// Requests a certificate for a new key. Every attempt has the same key until its certificate is in force.
pub(crate) async fn renew(
    api: Api,
    dir: IdentityDir,
    ownership: Ownership,
    identity: SpiffeId,
    current: PublicKey,
    tokens: Option<OidcSource>,
) -> Result<Renewed, RenewError> {
    let pending = move || ownership.write(|| dir.renewal_key(&current));
    let pending = spawn_blocking(pending).await.ok().flatten();
    let key = pending.ok_or(RenewError::Ended)?.map_err(|error| RenewError::File(Arc::new(error)))?;
    let csr = Csr::make(&key, identity.id.as_str()).map_err(RenewError::Request)?;
    let mut request = v1::RenewRequest { csr, ..Default::default() };
    let mut no_token = None;
    if let Some(source) = &tokens {
        request.rule = source.rule.clone().unwrap_or_default();
        // A node that an operator has admitted renews without one.
        match source.token(&identity.cluster).await {
            Ok(token) => request.token = token.to_string(),
            Err(why) => no_token = Some(why),
        }
    }
    // The kept connection may have been opened under a certificate that was renewed since.
    api.redial();
    let (answer, manager_issuer) = api.renew(request).await.map_err(|error| match no_token {
        Some(why) if error.explain().code == error_code::NO_RULE_ADMITS => {
            RenewError::Api(ApiError::Refused(why))
        }
        _ => RenewError::Api(error),
    })?;
    let (chain, bundle) = credentials_from_wire(&answer)
        .map_err(|malformed| RenewError::Api(ApiError::bad_answer(&malformed)))?;
    Ok(Renewed { key, chain, bundle, manager_issuer })
}

/// A failed renewal. The old certificate stays in force.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RenewError {
    /// No manager issued a certificate.
    #[error(transparent)]
    Api(ApiError),
    /// The certificate request could not be created.
    #[error("the certificate request could not be created")]
    Request(#[source] CsrError),
    /// The new key or certificate could not be stored.
    #[error("the new credentials could not be stored")]
    File(#[source] Arc<FileError>),
    /// The issued certificate and the key form no identity.
    #[error("the renewed certificate is invalid")]
    Identity(#[source] IdentityError),
    /// The issued certificate names another identity.
    #[error("the renewed certificate is for another identity")]
    AnotherIdentity {
        /// The node's identity.
        expected: SpiffeId,
        /// The identity in the issued certificate.
        came: String,
    },
    /// The issued certificate does not verify against the bundle in force.
    #[error("the renewed certificate does not verify")]
    NotTrusted(#[source] PublishError),
    /// The node's certificate has expired, and no manager has renewed it.
    #[error("the certificate of {id} expired {} and is not renewed yet", .not_after.relative_to(*.now))]
    Expired {
        /// The node.
        id: NodeId,
        /// The time.
        now: UnixTime,
        /// The expiry of its certificate.
        not_after: UnixTime,
        /// The error of the renewal attempt.
        error: Box<ApiError>,
    },
    /// The node's certificate expired too long ago, so that an operator has to admit it again.
    #[error("the certificate of {id} expired {}: an operator has to approve this node again", .not_after.relative_to(*.now))]
    NeedsApproval {
        /// The node.
        id: NodeId,
        /// The time.
        now: UnixTime,
        /// The expiry of its certificate.
        not_after: UnixTime,
        /// The code of its request, which an operator sees.
        pending: PendingApproval,
    },
    /// The node was removed from the cluster.
    #[error("the node was removed from the cluster")]
    Removed,
    /// The node is stopping.
    #[error("the node is stopping")]
    Ended,
}

impl Explain for RenewError {
    fn explain(&self) -> Diagnostic {
        match self {
            RenewError::Api(error) => error.explain(),
            RenewError::Request(error) => error.explain(),
            RenewError::File(error) => error.explain(),
            RenewError::Identity(error) => error.explain(),
            RenewError::AnotherIdentity { expected, came } => {
                Diagnostic::new(error_code::BAD_MESSAGE, self.to_string()).compared(expected, came)
            }
            RenewError::NotTrusted(error) => error.explain(),
            RenewError::Expired { id, now, not_after, error } => {
                Diagnostic::new(error_code::OWN_CERTIFICATE, self.to_string())
                    .fact("now", now)
                    .fact("not after", not_after)
                    .fact("attempt", error.explain().message)
                    .hint(expired_hint(id))
            }
            RenewError::NeedsApproval { id, now, not_after, pending } => {
                Diagnostic::new(error_code::OWN_CERTIFICATE, self.to_string())
                    .fact("now", now)
                    .fact("not after", not_after)
                    .fact("code", &pending.code)
                    .hint(format!("on an operator's machine: certus approve {id}"))
            }
            RenewError::Removed => removed_diagnostic(),
            RenewError::Ended => Diagnostic::new(error_code::UNAVAILABLE, self.to_string()),
        }
    }
}

certus_pki::into_diagnostic!(RenewError);

/// Returns the hint for a node whose certificate has expired.
pub(crate) fn expired_hint(id: &NodeId) -> String {
    format!(
        "with --oidc it joins again once a join rule matches its JWT. Otherwise a manager renews it for some \
         weeks after its expiry; after that, on an operator's machine: certus approve {id}. If a restore has \
         lost this certificate: certus token create --id {id} --replace"
    )
}

/// Returns the diagnostic of a node that was removed.
pub(crate) fn removed_diagnostic() -> Diagnostic {
    Diagnostic::new(error_code::REMOVED, "this node was revoked, or removed from the cluster")
        .hint("to enrol it again: certus token create --id ID --replace, then start it with that token")
}
