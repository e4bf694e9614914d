//! The way back for a node that slept past the expiry of its certificate.
//!
//! For some weeks managers renew an expired certificate. After that an operator has to approve the node, which
//! asks by itself, with proof of its last key. Nobody has to touch its machine.

use certus_pki::token::Pin;
use certus_pki::{Bundle, SpiffeId, UnixTime};
use certus_tls::Clock;

use crate::api::{Api, ApiError, Approval, ApprovalRequest, JoinError, PendingApproval, ask_approval};
use crate::files::{FileError, IdentityDir};
use crate::renew::{RenewError, Renewed};
use crate::takeover::Ownership;
use crate::task::spawn_blocking;

/// A node whose certificate has expired.
pub(crate) struct Expired {
    pub(crate) identity: SpiffeId,
    pub(crate) not_after: UnixTime,
    /// What it trusted last.
    pub(crate) bundle: Bundle,
    /// The answer to its last request.
    pub(crate) last: Option<PendingApproval>,
    pub(crate) clock: Clock,
}

impl Expired {
    /// Asks the managers for an operator's approval, after they refused to renew with `refused`.
    pub(crate) async fn ask(
        self,
        api: Api,
        (dir, ownership): (IdentityDir, Ownership),
        refused: ApiError,
    ) -> Result<Renewed, RenewError> {
        let file = |error: FileError| RenewError::File(std::sync::Arc::new(error));
        let keys = spawn_blocking(move || {
            ownership.write(|| {
                let Some(stored) = dir.load()? else { return Ok(None) };
                let key = dir.renewal_key(&stored.leaf.public_key)?;
                Ok(Some((stored, key)))
            })
        });
        let keys = keys.await.ok().flatten().ok_or(RenewError::Ended)?;
        let (former, key) = keys.map_err(file)?.ok_or(RenewError::Ended)?;
        let Some(pin) = self.bundle.roots().first().map(|root| Pin::from(&root.key_hash())) else {
            return Err(RenewError::Api(refused));
        };
        let machine = rustix::system::uname().nodename().to_string_lossy().into_owned();
        let request = ApprovalRequest {
            pin,
            role: self.identity.role,
            id: &self.identity.id,
            machine: &machine,
            key: &key,
            former: Some((&former.key, &former.leaf)),
            clock: &self.clock,
        };
        match ask_approval(&api.addresses(), &request, self.last.as_ref()).await {
            Ok(Approval::Joined(_, joined)) => {
                Ok(Renewed { key, chain: joined.chain, bundle: Some(joined.bundle) })
            }
            Ok(Approval::Pending(pending)) => {
                api.learn(&pending.managers);
                Err(self.needs_approval(pending))
            }
            Err(JoinError::Api(error)) if error.says_revoked() => Err(RenewError::Api(error)),
            Err(error) => {
                tracing::debug!(why = %certus_pki::Explain::explain(&error), "could not ask for approval");
                Err(RenewError::Api(refused))
            }
        }
    }

    fn needs_approval(self, pending: PendingApproval) -> RenewError {
        let (now, not_after) = ((self.clock)(), self.not_after);
        RenewError::NeedsApproval { id: self.identity.id, now, not_after, pending }
    }
}
