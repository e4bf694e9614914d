//! Recovery of a node whose renewal the managers refuse.
//!
//! A node that a rule admits joins again with a fresh token. Another node whose certificate has expired asks
//! for an operator's approval, and proves possession of its last key. Neither needs access to the node's
//! machine.

use std::sync::Arc;
use std::time::Duration;

use certus_client::api::{
    Api, ApiError, Approval, ApprovalRequest, ByRule, JoinError, JoinParameters, Joined, PendingApproval,
    ask_approval, join_first, successor_root,
};
use certus_client::files::{IdentityDir, Stored};
use certus_os::files::FileError;
use certus_pki::token::Pin;
use certus_pki::{Bundle, Explain, JoinToken, PrivateKey, Sha256, SpiffeId, UnixTime, error_code};
use certus_runtime::ownership::Ownership;
use certus_sources::oidc::OidcSource;
use certus_tls::Clock;
use tokio::sync::watch;
use tokio::task::spawn_blocking;

use crate::member::events::Enforced;
use crate::member::renew::{RenewError, Renewed};

/// How often a node tries to join while its watch is closed. A manager notices a closed stream within a
/// second.
const JOIN_ATTEMPTS: u32 = 3;
const JOIN_PAUSE: Duration = Duration::from_secs(1);

/// The inputs for getting a certificate without a renewal.
pub(crate) struct Recovery {
    pub(crate) identity: SpiffeId,
    pub(crate) not_after: UnixTime,
    /// The node's last bundle.
    pub(crate) bundle: Arc<Bundle>,
    /// The answer to its last request for approval.
    pub(crate) last: Option<PendingApproval>,
    /// The source of its tokens, if a rule admits it.
    pub(crate) tokens: Option<OidcSource>,
    /// A token that no manager took at its start.
    pub(crate) token: Option<JoinToken>,
    pub(crate) api: Api,
    pub(crate) dir: IdentityDir,
    pub(crate) ownership: Ownership,
    pub(crate) enforced: watch::Sender<Enforced>,
    pub(crate) clock: Clock,
}

impl Recovery {
    /// Tries to recover after the managers refused to renew with `refused`. Returns that error if no recovery
    /// applies.
    pub(crate) async fn run(self, refused: ApiError) -> Result<Renewed, RenewError> {
        let is_expired = self.not_after < (self.clock)();
        // Managers end the handshake of an expired node that they have deleted, which looks like an outage.
        let may_be_deleted = is_expired && self.tokens.is_some();
        if refused.says_revoked()
            || refused.is_passing() && !may_be_deleted
            || !is_expired && self.tokens.is_none()
        {
            return Err(RenewError::Api(refused));
        }
        // A join needs the same token and the same rule as the renewal.
        let lacks_rule = [error_code::NO_RULE_ADMITS, error_code::NO_OIDC_TOKEN, error_code::BEARER_REJECTED]
            .contains(&refused.explain().code);
        if lacks_rule && !is_expired {
            return Err(RenewError::Api(refused));
        }
        let Some((pin, manager_issuer)) = self.pin().await else { return Err(RenewError::Api(refused)) };
        let (former, key) = self.keys().await?;
        if let Some(Joined { chain, bundle, .. }) = self.join_by_token(&key).await {
            return Ok(Renewed { key, chain, bundle: Some(bundle), manager_issuer });
        }
        let joined = match &self.tokens {
            Some(source) => self.join_by_rule(source, pin, &key).await,
            None => self.request_approval(pin, &former, &key).await?,
        };
        let Joined { chain, bundle, .. } = joined.ok_or(RenewError::Api(refused))?;
        Ok(Renewed { key, chain, bundle: Some(bundle), manager_issuer })
    }

    /// Returns the pin that verifies the managers. If they present none of the trusted roots, that is the pin
    /// of the root that replaced them, with the known issuer that vouches for it.
    async fn pin(&self) -> Option<(Pin, Option<Sha256>)> {
        let own = Pin::from(&self.bundle.roots().first()?.key_hash());
        let successor = successor_root(&self.api.addresses(), own, &self.bundle, &self.clock).await;
        Some(successor.map_or((own, None), |(pin, issuer)| (pin, Some(issuer))))
    }

    /// Returns the stored credentials, and the key to join with.
    async fn keys(&self) -> Result<(Stored, PrivateKey), RenewError> {
        let dir = self.dir.clone();
        let ownership = self.ownership.clone();
        let keys = spawn_blocking(move || {
            ownership.write(|| {
                let Some(stored) = dir.load()? else { return Ok(None) };
                let key = dir.rejoining_key(&stored.leaf.public_key)?;
                Ok(Some((stored, key)))
            })
        });
        let keys = keys.await.ok().flatten().ok_or(RenewError::Ended)?;
        keys.map_err(|error: FileError| RenewError::File(Arc::new(error)))?.ok_or(RenewError::Ended)
    }

    /// Joins with the token of the start, which an operator may have made for this.
    async fn join_by_token(&self, key: &PrivateKey) -> Option<Joined> {
        // While an approval is pending, the token has failed before.
        let token = self.token.as_ref().filter(|_| self.last.is_none())?;
        let SpiffeId { role, id, .. } = &self.identity;
        let (pin, secret, clock) = (token.pin(), &token.secret()[..], &self.clock);
        let parameters = JoinParameters { pin, secret, role: *role, id, key, clock, rule: None };
        let (manager, joined) = join_first(&self.api.addresses(), &parameters).await.ok()?;
        tracing::info!(manager, "joined again with the token");
        Some(joined)
    }

    /// Joins with a fresh token. Managers do not replace a connected worker, so the watch is closed meanwhile.
    async fn join_by_rule(&self, source: &OidcSource, pin: Pin, key: &PrivateKey) -> Option<Joined> {
        let token = source.token(&self.identity.cluster).await;
        let token = token
            .inspect_err(
                |why| tracing::warn!(code = %why.code, %why, hint = why.hint, "no token to join again with"),
            )
            .ok()?;
        let addresses = self.api.addresses();
        let SpiffeId { role, id, .. } = &self.identity;
        let rule = Some(ByRule { name: source.rule.as_deref(), ..ByRule::default() });
        let parameters =
            JoinParameters { pin, secret: token.as_bytes(), role: *role, id, key, clock: &self.clock, rule };
        let join = || join_first(&addresses, &parameters);
        self.enforced.send_modify(|enforced| enforced.is_paused = true);
        let mut joined = join().await;
        for _ in 1..JOIN_ATTEMPTS {
            if matches!(&joined, Err(error) if error.is_passing()) {
                tokio::time::sleep(JOIN_PAUSE).await;
                joined = join().await;
            }
        }
        self.enforced.send_modify(|enforced| enforced.is_paused = false);
        match joined {
            Ok((manager, joined)) => {
                tracing::info!(manager, "joined again with a fresh JWT");
                Some(joined)
            }
            Err(JoinError::NoAddress) => None,
            Err(error) => {
                let why = error.explain();
                tracing::warn!(code = %why.code, %why, hint = why.hint,
                    "cannot join again with a fresh JWT");
                None
            }
        }
    }

    /// Asks for an operator's approval. `None` if no manager accepts the request.
    async fn request_approval(
        &self,
        pin: Pin,
        former: &Stored,
        key: &PrivateKey,
    ) -> Result<Option<Joined>, RenewError> {
        let machine = certus_os::system::host_name();
        let request = ApprovalRequest {
            pin,
            role: self.identity.role,
            id: &self.identity.id,
            machine: &machine,
            key,
            former: Some((&former.key, &former.leaf)),
            clock: &self.clock,
        };
        match ask_approval(&self.api.addresses(), &request, self.last.as_ref()).await {
            Ok(Approval::Joined(_, joined)) => Ok(Some(*joined)),
            Ok(Approval::Pending(pending)) => {
                self.api.learn(&pending.managers);
                let id = self.identity.id.clone();
                let now = (self.clock)();
                Err(RenewError::NeedsApproval { id, now, not_after: self.not_after, pending })
            }
            Err(JoinError::Api(error)) if error.says_revoked() => Err(RenewError::Api(error)),
            Err(error) => {
                if error.explain().code == error_code::RENEWAL_BARRED {
                    // A certificate was issued for this key, but the response was lost. The next request uses
                    // a new key.
                    let dir = self.dir.clone();
                    let ownership = self.ownership.clone();
                    let _ = spawn_blocking(move || ownership.write(|| dir.forget_rejoining_key())).await;
                }
                tracing::debug!(why = %error.explain(), "could not ask for approval");
                Ok(None)
            }
        }
    }
}
