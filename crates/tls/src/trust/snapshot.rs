//! One immutable state of a process' identity and trust, and the checks before it is published.

use std::sync::Arc;

use certus_pki::verify::verify_peer;
use certus_pki::{
    AcceptPolicy, Bundle, Diagnostic, Epoch, Explain, Purpose, Rejection, UnixTime, Usage, error_code,
};

use crate::trust::identity::Identity;

/// The identity of a process, and the bundle of roots, issuers and revocations that it trusts.
#[derive(Clone)]
pub struct Snapshot {
    identity: Option<Arc<Identity>>,
    bundle: Arc<Bundle>,
}

impl Snapshot {
    /// Creates a snapshot of an identity and a bundle; `identity` is `None` before the process has a
    /// certificate. Its chain becomes the one that leads to the roots of the bundle.
    pub fn new(identity: Option<Arc<Identity>>, bundle: Arc<Bundle>) -> Snapshot {
        let identity = identity.map(|identity| identity.below(bundle.trusted_roots()));
        Snapshot { identity, bundle }
    }

    /// Returns the identity of this process.
    pub fn identity(&self) -> Option<&Arc<Identity>> {
        self.identity.as_ref()
    }

    /// Returns the trusted roots and issuers, and the revocations.
    pub fn bundle(&self) -> &Arc<Bundle> {
        &self.bundle
    }

    /// Returns the epoch of the bundle.
    pub fn epoch(&self) -> Epoch {
        self.bundle.epoch()
    }

    /// Checks that the identity is valid at `now` under the snapshot's own bundle, for each side of a
    /// connection that the role of the identity uses.
    pub fn check(&self, now: UnixTime) -> Result<(), PublishError> {
        let Some(cluster) = self.bundle.cluster() else { return self.check_validity_period(now) };
        if self.bundle.roots().is_empty() {
            return Err(PublishError::NoRoots);
        }
        let Some(identity) = &self.identity else { return Ok(()) };
        if identity.is_foreign() {
            return self.check_validity_period(now);
        }
        let usage = identity.id().filter(|id| id.cluster == *cluster).map(|id| Usage::of_role(id.role));
        let usage = usage.unwrap_or(Usage::ANY);
        let sides = [(usage.client, Purpose::Client), (usage.server, Purpose::Server)];
        for purpose in sides.into_iter().filter_map(|(used, purpose)| used.then_some(purpose)) {
            verify_peer(identity.chain(), &self.bundle, now, purpose).map_err(PublishError::Identity)?;
        }
        Ok(())
    }

    /// Checks the validity period only. Whether peers trust a certificate of another CA, or one outside a
    /// cluster, depends on their roots, not on ours.
    fn check_validity_period(&self, now: UnixTime) -> Result<(), PublishError> {
        let Some(leaf) = self.identity.as_ref().map(|identity| identity.leaf()) else { return Ok(()) };
        let not_before = leaf.not_before;
        let not_after = leaf.not_after;
        let what = "the certificate";
        if now < not_before {
            return Err(PublishError::Identity(Rejection::NotYetValid { what, now, not_before }));
        }
        if now > not_after {
            return Err(PublishError::Identity(Rejection::Expired { what, now, not_after }));
        }
        Ok(())
    }

    /// Checks that `next` may replace this snapshot. Returns whether `next` has another identity.
    pub(crate) fn check_successor(&self, next: &Snapshot) -> Result<bool, PublishError> {
        let expected = self.epoch();
        let came = next.epoch();
        if came < expected {
            return Err(PublishError::OlderEpoch { expected, came });
        }
        if next.bundle.cluster() != self.bundle.cluster() {
            let expected = self.bundle.domain();
            let came = next.bundle.domain();
            return Err(PublishError::AnotherCluster { expected, came });
        }
        if next.bundle.cluster().is_some() && next.bundle.roots().is_empty() {
            return Err(PublishError::NoRoots);
        }
        match (&next.identity, &self.identity) {
            (Some(new), Some(old)) => Ok(!Arc::ptr_eq(new, old) && !new.is_same(old)),
            (None, Some(_)) => Err(PublishError::IdentityLost),
            (new, None) => Ok(new.is_some()),
        }
    }

    /// Returns true if a TLS configuration built from this snapshot is also valid for `other`: both have
    /// the same identity, roots and revocation lists.
    pub(crate) fn has_same_tls_config(&self, other: &Snapshot) -> bool {
        let same_identity = match (&self.identity, &other.identity) {
            (Some(one), Some(other)) => Arc::ptr_eq(one, other),
            (None, None) => true,
            _ => false,
        };
        same_identity
            && self.bundle.roots() == other.bundle.roots()
            && self.bundle.adopted() == other.bundle.adopted()
            && self.bundle.lists() == other.bundle.lists()
    }
}

/// The snapshot and the accept policy that one check of a peer uses.
#[derive(Clone)]
pub(crate) struct View {
    pub(crate) snapshot: Arc<Snapshot>,
    pub(crate) accept: Arc<AcceptPolicy>,
}

impl View {
    /// Returns true if neither snapshot nor policy was replaced between the two views.
    pub(crate) fn is_same(&self, other: &View) -> bool {
        Arc::ptr_eq(&self.snapshot, &other.snapshot) && Arc::ptr_eq(&self.accept, &other.accept)
    }
}

/// The reason why a snapshot was not published.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum PublishError {
    /// Epochs only grow (I5).
    #[error("the new bundle is older than the current one")]
    OlderEpoch {
        /// The current epoch.
        expected: Epoch,
        /// The epoch of the new bundle.
        came: Epoch,
    },
    /// A process belongs to one cluster.
    #[error("the new bundle belongs to another cluster")]
    AnotherCluster {
        /// The cluster of the current bundle.
        expected: String,
        /// The cluster of the new bundle.
        came: String,
    },
    /// No peer could be trusted.
    #[error("the new bundle has no root certificate")]
    NoRoots,
    /// The current snapshot has an identity, the new one has none.
    #[error("the new credentials have no identity, the current ones do")]
    IdentityLost,
    /// The new bundle does not accept the new identity.
    #[error("the new identity is not valid under its own bundle")]
    Identity(#[source] Rejection),
}

impl Explain for PublishError {
    fn explain(&self) -> Diagnostic {
        let diagnostic = Diagnostic::new(error_code::OWN_CERTIFICATE, self.to_string());
        match self {
            PublishError::OlderEpoch { expected, came } => {
                diagnostic.compared(format!("epoch {expected} or later"), came)
            }
            PublishError::AnotherCluster { expected, came } => diagnostic.compared(expected, came),
            PublishError::NoRoots => diagnostic.compared("at least one root", "none"),
            PublishError::IdentityLost => diagnostic.compared("a key and its chain", "none"),
            PublishError::Identity(rejection) => {
                let cause = rejection.explain();
                let mut all = diagnostic.fact("why", format!("{}: {}", cause.code, cause.message));
                all.facts.extend(cause.facts);
                all
            }
        }
    }
}

certus_pki::into_diagnostic!(PublishError);
