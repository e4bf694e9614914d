//! Saves the managers' addresses, the trust bundle and a renewed certificate in this user's directory.
//!
//! Nothing comes from a restored copy of the cluster at an unknown address: that may be a drill.

use std::time::Duration;

use certus_pki::{Csr, Diagnostic, UnixTime, error_code};
use certus_runtime::clock::system_clock;
use certus_runtime::net::lookup_timeout;
use certus_wire::v1;

use super::{CallResult, ManagerClient};
use crate::api::is_dialable;
use crate::files::{NewCredentials, Stored};
use crate::home::{Home, KnownCluster};

/// How long a finished command may take to save what it learned; its user waits for the prompt.
const LEARN_WITHIN: Duration = Duration::from_millis(500);
/// The same after a login, which must connect with its new certificate first.
const CONNECT_WITHIN: Duration = Duration::from_secs(3);

impl ManagerClient {
    /// Fetches and saves the managers' addresses over the open connection, because the known managers may be
    /// gone at the next command. Runs at the end of a command. Returns why nothing is saved, if the user must
    /// know.
    pub async fn remember(&self, home: &Home) -> Option<Diagnostic> {
        let now = system_clock()();
        // Without an answered call there is no connection.
        self.api.working()?;
        let listed = tokio::time::timeout(LEARN_WITHIN, self.list()).await.ok()?.ok()?;
        let refusal = self.refuse_copy(home, listed.epoch).err();
        self.keep(home, listed, now).await;
        refusal
    }

    /// Saves the managers' addresses after a login, whose manager may be gone at the first command.
    pub async fn connect_and_remember(&self, home: &Home) {
        if let Ok(Ok(listed)) = lookup_timeout::timeout(CONNECT_WITHIN, self.list()).await {
            self.keep(home, listed, system_clock()()).await;
        }
    }

    /// Saves the trust bundle and the managers' addresses.
    pub async fn keep(&self, home: &Home, listed: v1::ManagerList, now: UnixTime) {
        if self.refuse_copy(home, listed.epoch).is_err() {
            return;
        }
        let _ = tokio::time::timeout(LEARN_WITHIN, self.keep_trust(home, listed.epoch)).await;
        let Some(working) = self.api.working() else { return };
        let addresses = listed.managers.into_iter().map(|manager| manager.address);
        let mut addresses: Vec<String> = addresses.filter(|address| is_dialable(address)).collect();
        if addresses.is_empty() {
            return;
        }
        // The next command tries the working address first, even if managers advertise others: those may be
        // unreachable from here, for example behind address translation.
        addresses.retain(|address| *address != working);
        addresses.insert(0, working);
        if let Err(why) = home.learn(&self.cluster, addresses, now) {
            tracing::debug!(%why, "could not save the managers' addresses");
        }
    }

    /// Saves the trust bundle if `epoch` is newer than this user's: the next command must not trust a manager
    /// that was removed since.
    pub async fn keep_trust(&self, home: &Home, epoch: Option<v1::Epoch>) {
        if let Err(why) = self.update_trust(home, epoch).await {
            tracing::debug!(%why, "could not save the trust bundle");
        }
    }

    /// Saves the trust bundle like [`keep_trust`](Self::keep_trust), but returns the error, for a command
    /// that needs the bundle to be saved.
    pub async fn update_trust(&self, home: &Home, epoch: Option<v1::Epoch>) -> CallResult<()> {
        let known_epoch = self.credentials.current().epoch();
        if certus_wire::epoch(epoch.as_ref()) <= known_epoch {
            return Ok(());
        }
        self.refuse_copy(home, epoch)?;
        let bundle = self.bundle().await?;
        match bundle.epoch() > known_epoch {
            true => home.identity_dir().store_bundle(&bundle).map_err(Diagnostic::from),
            false => Ok(()),
        }
    }

    /// Renews this user's certificate with a new key, and updates the trust bundle.
    pub async fn renew(&self, home: &Home) -> CallResult<Stored> {
        self.renew_with(home, "", "").await
    }

    /// Revokes this user's former certificates. This client must have the newest.
    pub async fn revoke_former(&self) -> CallResult<v1::RevokeReply> {
        let answer = self.api.cluster(async |mut c| c.revoke_former(v1::RevokeFormerRequest {}).await).await;
        self.explain_result(answer)
    }

    /// Renews like [`renew`](Self::renew), with a token for the admission rule `rule`.
    pub async fn renew_with(&self, home: &Home, token: &str, rule: &str) -> CallResult<Stored> {
        let bundle = self.bundle().await?;
        self.refuse_copy(home, Some(certus_wire::epoch_to_wire(bundle.epoch())))?;
        let dir = home.identity_dir();
        let old = home.require_identity()?;
        let key = dir.pending_key(Some(&old.leaf.public_key))?;
        let csr = Csr::make(&key, old.identity.id.as_str())?;
        let request = v1::RenewRequest { csr, token: token.to_owned(), rule: rule.to_owned() };
        let answer = self.explain_result(self.api.node(async |mut c| c.renew(request).await).await)?;
        let (chain, _) = certus_wire::credentials_from_wire(&answer)?;
        // Again, because the issuer of the new certificate may be new too.
        let bundle = self.bundle().await?;
        let fresh = NewCredentials { key: &key, chain: &chain, bundle: &bundle };
        dir.store(&fresh)?;
        home.require_identity()
    }

    /// Makes the managers of this client the known ones, if they are of another generation and accept this
    /// user. Returns the address that answered, or none if the generation is the known one.
    pub async fn follow_restore(&self, home: &Home) -> CallResult<Option<String>> {
        let bundle = self.bundle().await?;
        let is_restored = bundle.epoch().generation != self.credentials.current().epoch().generation;
        let (true, Some(address), Some(root)) = (is_restored, self.api.working(), bundle.roots().first())
        else {
            return Ok(None);
        };
        home.identity_dir().store_bundle(&bundle)?;
        home.remember(KnownCluster::new(&self.cluster, address.clone(), root.key_hash()))?;
        Ok(Some(address))
    }

    /// Refuses a manager that reports `epoch` if it is of another generation than this user's, and at an
    /// address that this user does not know.
    fn refuse_copy(&self, home: &Home, epoch: Option<v1::Epoch>) -> CallResult<()> {
        let current = self.credentials.current();
        let expected = current.epoch().generation;
        let actual = certus_wire::epoch(epoch.as_ref()).generation;
        if expected == actual {
            return Ok(());
        }
        let address = self.api.working().unwrap_or_default();
        let known = home.known(&self.cluster)?;
        if known.is_some_and(|known| known.managers.contains(&address) || known.learned.contains(&address)) {
            return Ok(());
        }
        let message = format!(
            "the manager at {address} belongs to another generation of the cluster, so nothing from it is saved for this user"
        );
        let why =
            Diagnostic::new(error_code::USAGE, message).compared(format!("generation {expected}"), actual);
        Err(why.hint(format!(
            "in a restore drill, this is expected. If the cluster was restored there permanently: certus login certus://{address}"
        )))
    }
}
