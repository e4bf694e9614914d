//! Takes the root's key offline and brings it back, and warns before the issuers that were signed ahead run
//! out.
//!
//! The key leaves this process only encrypted with a passphrase. The root data key, which decrypts the copies
//! in the cluster, is deleted once the log has recorded that the root is offline.

pub(crate) mod routes;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use certus_ca::{ClusterState, Command, LifeCycleCommand, RootPlace};
use certus_hsm::{CaKey, KeyPlace, KeyUri};
use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::key::Passphrase;
use certus_pki::{Certificate, NodeId, Sha256, UnixTime, error_code};
use certus_raft::storage::blocking;
use certus_server_core::issuing::error::MaintenanceError;
use certus_server_core::issuing::issuers::Issuers;
use certus_server_core::issuing::services::ServiceIssuance;
use certus_server_core::keys::ManagerDir;
use certus_server_core::keys::sealing::SealingKey;
use certus_server_core::keys::signing_key::SigningKey;
use certus_server_core::keys::signing_root::{SigningRoot, former_root, signing_root};
use certus_server_core::keys::tokens::keys_on_record;
use certus_server_core::metrics::ManagerMetrics;
use certus_server_core::state::group::Managers;
use certus_server_core::state::replicated_state::StateError;
use serde_json::{Value, json};
use tokio::sync::Notify;
use tracing::warn;

use crate::root::data_key::RootDataKey;
use crate::root::forecast::{Alert, Forecast, last_issuer_expiries, log_alert};

/// The longest pause between forecasts. With short-lived issuers, the pause is a fraction of their lifetime.
const CHECK_EVERY: Duration = Duration::from_secs(30);
const CHECKS_A_LIFETIME: u32 = 40;
/// The pause while a manager lacks the root data key.
const FETCH_AGAIN: Duration = Duration::from_secs(1);
/// How long taking the root offline waits for the issuers that managers are just signing with it.
const SIGNED_WITHIN: Duration = Duration::from_secs(5);
const SIGNED_CHECK: Duration = Duration::from_millis(100);

/// Takes the root's key offline and brings it back.
pub(crate) struct OfflineRoot {
    pub(crate) managers: Arc<Managers>,
    pub(crate) dir: ManagerDir,
    pub(crate) data_key: Arc<RootDataKey>,
    pub(crate) issuers: Arc<Issuers>,
    pub(crate) services: Arc<ServiceIssuance>,
    pub(crate) lists: Arc<certus_server_public::crl::RevocationLists>,
    pub(crate) metrics: ManagerMetrics,
    /// Notified when the root's key can be used here again.
    pub(crate) back: Arc<Notify>,
}

impl OfflineRoot {
    /// Keeps the root data key on this disk while the root is online, and warns in time that an offline root
    /// is needed, or that the root expires.
    pub(crate) async fn watch(&self) {
        let mut logged: Option<(Alert, UnixTime)> = None;
        let mut root_logged = None;
        let mut lacked_key = false;
        loop {
            let now = self.managers.state.now();
            let sealed = self.sealed_root();
            let mut lacks_key = false;
            match self.forecast(now) {
                Ok(forecast) => {
                    lacks_key = !forecast.offline && !self.fetch_data_key(now).await;
                    if lacks_key && !lacked_key {
                        warn!(
                            "this manager lacks the key that decrypts the root key, and asks the others for it"
                        );
                    }
                    lacked_key = lacks_key;
                    logged = log_alert(&forecast, logged, now);
                    if let Some(why) = forecast.root_warning(root_logged, now) {
                        warn!(code = %why.code, %why, hint = why.hint, "the root of the cluster needs an operator");
                        root_logged = Some(now);
                    }
                }
                Err(failed) => {
                    warn!(explanation = %failed.explain(), "the record of the root cannot be read")
                }
            }
            let lifetime =
                self.issuers.signing_root().map_or(0, |(cluster, _)| cluster.settings.issuer_lifetime.secs());
            let share = Duration::from_secs((lifetime / CHECKS_A_LIFETIME).max(1).into());
            let pause = if lacks_key { FETCH_AGAIN } else { share.min(CHECK_EVERY) };
            // A root that came back at another manager is needed at once: a manager may join through this
            // one.
            let state = &self.managers.state;
            let _ = tokio::time::timeout(pause, state.until(|| self.sealed_root() != sealed)).await;
        }
    }

    /// Returns the hash of the encrypted root key on record, which changes each time the root is brought online, and the
    /// company's signatures.
    fn sealed_root(&self) -> Option<(Sha256, Vec<certus_ca::RootSignature>)> {
        let (_, root) = self.issuers.signing_root().ok()?;
        Some((
            Sha256::of(&root.key_sealed),
            self.managers.state.read(|view| certus_ca::root_signatures(view)).ok()?,
        ))
    }

    /// Fetches the root data key from another manager if the copy on this disk does not decrypt the root's
    /// key: the root was replaced or brought online there. Returns true if this manager has the key.
    async fn fetch_data_key(&self, now: UnixTime) -> bool {
        let Ok((_, root)) = self.issuers.signing_root() else { return true };
        if self.data_key.opens(&root) {
            return true;
        }
        let Ok(not_changing) = self.data_key.changing.try_lock() else { return false };
        let fetched = self.data_key.fetch(&root).await;
        drop(not_changing);
        match fetched {
            Ok(true) => {
                self.back.notify_waiters();
                if let Err(failed) = self.issuers.keep_at(now).await {
                    warn!(explanation = %failed.explain(), "the next intermediate CA could not be signed yet");
                }
                true
            }
            Ok(false) => false,
            Err(failed) => {
                tracing::debug!(explanation = %failed.explain(), "the key that decrypts the root key could not be stored");
                false
            }
        }
    }

    fn forecast(&self, now: UnixTime) -> Result<Forecast, MaintenanceError> {
        let forecast = self.managers.state.read(|view| Forecast::read(view, now));
        let forecast = forecast.map_err(MaintenanceError::State)?.ok_or(MaintenanceError::NoIdentity)?;
        self.metrics.root(forecast.offline, forecast.issuing_until);
        self.metrics.signed_until(
            forecast
                .company
                .as_ref()
                .map(|company| certus_server_core::state::company::leads_until(company, now)),
        );
        Ok(forecast)
    }

    /// Decrypts the root's key.
    fn root_key(&self, cluster: &ClusterState, root: &SigningRoot) -> Result<SigningKey, MaintenanceError> {
        let cluster_key = self.dir.cluster_key().map_err(MaintenanceError::Keys)?;
        let key = self.dir.root_key(&cluster.name, &cluster_key, root);
        key.map_err(MaintenanceError::Keys)
    }

    /// Exports the root's key encrypted with `passphrase`, in a form that `certus key` and openssl read. For a key
    /// in a token, returns its URI.
    fn export(&self, passphrase: &Passphrase) -> Result<Value, Diagnostic> {
        let (cluster, root) = self.issuers.signing_root()?;
        if root.awaits_lists {
            let message =
                "the new root can sign its intermediate CAs only after applications have loaded its CRL";
            return Err(Diagnostic::new(error_code::ROOT_ROTATION, message)
                .hint("try again then; `certus cluster status` names the workers that it waits for"));
        }
        let key = self.root_key(&cluster, &root)?;
        let Some(key) = key.in_memory() else {
            return Ok(json!({ "root": root.key_hash.to_string(), "uri": key.location_text() }));
        };
        let pem = blocking(|| key.to_encrypted_pem(passphrase))?;
        warn!(root = %root.key_hash.short(), "the root's key was exported, encrypted, at the admin socket");
        // While a rotation can be undone, a file may have the only key of the former root.
        let former = self.managers.state.read(|view| {
            let replaced = certus_ca::root_rotation(view)?.and_then(|rotation| rotation.replaced);
            replaced.map_or(Ok(None), |replaced| certus_ca::root(view, &replaced))
        });
        let former = former?.filter(certus_ca::RootRecord::is_offline);
        let former = former.map(|former| former.key_hash.to_string());
        Ok(json!({ "root": root.key_hash.to_string(), "key": pem, "former_offline": former }))
    }

    /// Checks what an operator must know before the key is copied.
    async fn require_ready(&self, excepted: &[NodeId]) -> Result<(), Diagnostic> {
        certus_server_core::state::company::require_root_can_leave(&self.managers.state)?;
        self.require_all_present(excepted).await
    }

    /// Fails if an unreachable manager is not in `excepted`: it would keep its root data key, so its disk
    /// could still decrypt the root's key.
    async fn require_all_present(&self, excepted: &[NodeId]) -> Result<(), Diagnostic> {
        let present = self.managers.present()?;
        let is_unknown = |id: &&NodeId| present.iter().all(|manager| manager.node.id != **id);
        if let Some(unknown) = excepted.iter().find(is_unknown) {
            let why = Diagnostic::new(error_code::USAGE, format!("{unknown} is not a manager"));
            return Err(why.hint("certus manager list"));
        }
        let mut poll = self.managers.poll().await?;
        poll.away.retain(|away| !excepted.contains(&away.node.id));
        if poll.away.is_empty() {
            return Ok(());
        }
        let all = excepted.iter().chain(poll.away.iter().map(|away| &away.node.id));
        let all: Vec<String> = all.map(ToString::to_string).collect();
        let message = "a manager is unreachable, and its disk would still give access to the root's key";
        Err(Diagnostic::new(error_code::MANAGER_AWAY, message)
            .compared("an answer of every manager", poll.away_text(self.managers.state.now()))
            .hint(format!(
                "start it first; or leave the key there until it is back: certus cluster root take-offline \
                 FILE --leave-key-at {}",
                all.join(",")
            )))
    }

    /// Takes the key of `root` out of the cluster, after the caller has exported it. Managers in `excepted`
    /// may be unreachable. `uri` names the token that has the key.
    async fn take_offline(
        &self,
        root: Sha256,
        uri: Option<&str>,
        excepted: &[NodeId],
    ) -> Result<Value, Diagnostic> {
        let _one_at_a_time = self.data_key.changing.lock().await;
        let state = &self.managers.state;
        let now = state.now();
        let (cluster, record) = self.issuers.signing_root()?;
        if record.key_hash != root {
            return Err(another_key(&record.key_hash, &root));
        }
        self.require_ready(excepted).await?;
        self.issuers.sign_ahead(now).await?;
        if !record.is_offline() {
            // The first application certificate must not need the root. The other managers follow by themselves.
            self.services.ensure().await?;
        }
        let by = self.managers.own.clone();
        let command = Command::TakeRootOffline { root, by: by.clone() };
        self.wait_for_issuers(&cluster, &record, &command, excepted).await?;
        self.lists.settle().await;
        if let Some(uri) = uri {
            let place = RootPlace { root, uri: uri.parse::<KeyUri>()?.location().to_string() };
            state.propose(&LifeCycleCommand::PlaceRoot { place, by: by.clone() }.into()).await?;
        }
        state.propose(&command).await?;
        // The report names a manager that still has the key, and a background task tries again.
        let _ = self.data_key.delete();
        warn!(root = %root.short(), "the root's key was taken offline");
        let mut report = self.report(now)?;
        report["key_left_at"] = json!(self.data_key.wait_deleted_by_all().await);
        Ok(report)
    }

    /// Waits a moment for the issuers that a new root or a new manager needs. The log reports any other obstacle to `command`.
    async fn wait_for_issuers(
        &self,
        cluster: &ClusterState,
        root: &SigningRoot,
        command: &Command,
        excepted: &[NodeId],
    ) -> Result<(), Diagnostic> {
        let state = &self.managers.state;
        let (now, until) = (state.now(), Instant::now() + SIGNED_WITHIN);
        let would_wait = |view: &certus_raft::storage::StateView| {
            let is_finished =
                certus_ca::root_rotation(view)?.is_none_or(|rotation| rotation.replaced.is_none());
            Ok(is_finished && !root.is_offline() && certus_ca::decide(view, now, command)?.reply.is_err())
        };
        loop {
            let ahead = self.require_issuers_ahead(cluster, root, now, excepted);
            let is_ready = ahead.is_ok() && !state.read(would_wait)?;
            if is_ready || Instant::now() >= until {
                return ahead;
            }
            tokio::time::sleep(SIGNED_CHECK).await;
        }
    }

    /// Fails if a manager has no issuer that was signed ahead, or a running one has none for services.
    fn require_issuers_ahead(
        &self,
        cluster: &ClusterState,
        root: &SigningRoot,
        now: UnixTime,
        excepted: &[NodeId],
    ) -> Result<(), Diagnostic> {
        let ends = self
            .managers
            .state
            .read(|view| last_issuer_expiries(view, cluster, certus_ca::IssuerPurpose::Nodes))?;
        // An issuer signed ahead expires later than one that starts now would. None outlives the root.
        let needed = now.plus(cluster.settings.issuer_lifetime);
        let needed = needed.min(root.not_after.minus(cluster.settings.leaf_lifetime));
        let lacking = ends.iter().filter(|(_, end)| end.is_none_or(|end| end < needed));
        let mut lacking: BTreeSet<String> = lacking.map(|(manager, _)| manager.id.to_string()).collect();
        let without_services = self.services.not_ready()?.into_iter();
        lacking.extend(
            without_services.filter(|id| !root.is_offline() && excepted.iter().all(|one| one.as_str() != id)),
        );
        if lacking.is_empty() {
            return Ok(());
        }
        Err(Diagnostic::new(error_code::UNAVAILABLE, "not every manager has an intermediate CA that was signed in advance")
            .compared("one for each manager", format!("none for {}", Vec::from_iter(lacking).join(", ")))
            .hint("a running manager has its next intermediate CA signed within a minute: start the managers, then try again"))
    }

    /// Takes the root's key back into the cluster, encrypted with a new root data key, and has issuers
    /// signed. A key in a token stays there.
    async fn bring_online(&self, key: SigningKey) -> Result<Value, Diagnostic> {
        let _one_at_a_time = self.data_key.changing.lock().await;
        let state = &self.managers.state;
        let (cluster, record) = self.issuers.signing_root()?;
        let root = record.key_hash;

        if key.public_key().hash() != root {
            return Err(another_key(&root, &key.public_key().hash()));
        }
        if let Some(own) = key.in_own_token() {
            // One more manager has the token, or its module or PIN has moved.
            if self.root_key(&cluster, &record).is_ok_and(|current| current.location().is_some()) {
                self.dir.attach_root(own)?;
                return self.report(state.now());
            }
        }
        let is_lost =
            async || !self.data_key.opens(&record) && matches!(self.data_key.fetch(&record).await, Ok(false));
        if !record.is_offline() && !is_lost().await {
            return Err(certus_ca::Refusal::RootOnline { root }.explain());
        }

        let cluster_key = self.dir.cluster_key()?;
        let data_key = SealingKey::generate()?;
        let key_sealed = self.dir.seal_root(&cluster.name, &key, &data_key)?;
        // A command proposed to a minority may be committed when the others are back.
        self.managers.require_majority().await?;
        if !record.is_offline() {
            // The data key was lost with the only manager that had it.
            let by = self.managers.own.clone();
            state.propose(&Command::TakeRootOffline { root, by }).await?;
        }
        self.data_key.begin_undecided();
        // Write the data key first. If the command is refused, the key is deleted like that of any offline
        // root.
        self.dir.write_root_data_key(&cluster.name, &cluster_key, &root, &data_key)?;
        let by = self.managers.own.clone();
        let brought = state.propose(&Command::BringRootOnline { root, key_sealed, by }).await;
        if matches!(brought, Ok(_) | Err(StateError::Refused(_))) {
            self.data_key.end_undecided();
        }
        brought?;
        warn!(root = %root.short(), "the root's key was brought online");
        let now = state.now();
        if let Err(failed) = self.issuers.keep_at(now).await {
            // Only a warning: the root is online, and signing is retried.
            warn!(explanation = %failed.explain(), "the next intermediate CA could not be signed yet");
        }
        self.back.notify_waiters();
        let (_, online) = self.issuers.signing_root()?;
        // The operator keeps the key, so nothing is lost if the others fetch it later.
        if let Err(why) = self.data_key.wait_shared(&online, "the root is online").await {
            warn!(%why, "the other managers will fetch the key that decrypts the root key");
        }
        self.report(now)
    }

    /// Opens or generates the key of the next root in a token of this manager.
    async fn attach_next(&self, key_type: &str, uri: &str) -> Result<Value, Diagnostic> {
        let (_, root) = self.issuers.signing_root()?;
        let key_type = match key_type {
            "" => Certificate::from_der(&root.der)?.public_key.key_type(),
            named => certus_wire::parsed("key type", named)?,
        };
        let key = CaKey::create(&KeyPlace::Token(uri.parse()?), key_type)?;
        let key = key.in_token().expect("its place is a token");
        let state = &self.managers.state;
        let used = state.read(|view| keys_on_record(view, state.now()))?;
        if used.contains(&key.public_key().hash()) {
            return Err(Diagnostic::new(
                error_code::ALREADY_EXISTS,
                "this key in the PKCS#11 token is or was a root or an intermediate CA of the cluster",
            )
            .hint("choose another `object` in the URI"));
        }
        let attached = self.dir.attach_root(key)?;
        Ok(json!({ "uri": attached.uri, "public_key": attached.public_key }))
    }

    /// Returns the URIs of the keys of the root and of the former one. Each is empty unless that key is in a token.
    pub(crate) fn key_uris(&self) -> [String; 2] {
        let cluster = &self.managers.own.cluster;
        let uris = self.managers.state.read(|view| {
            let uri = |root: Option<SigningRoot>| {
                root.map_or(Ok(None), |root| self.dir.root_uri(view, cluster, &root))
            };
            Ok([uri(signing_root(view)?.map(|(_, root)| root))?, uri(former_root(view)?)?])
        });
        uris.unwrap_or_default().map(Option::unwrap_or_default)
    }

    /// Returns the state of the root, as JSON for the commands.
    fn report(&self, now: UnixTime) -> Result<Value, Diagnostic> {
        let forecast = self.forecast(now)?;
        Ok(json!({
            "root": forecast.root.to_string(),
            "offline": forecast.offline,
            "issuing_until": forecast.issuing_until.to_string(),
        }))
    }
}

fn another_key(expected: &Sha256, actual: &Sha256) -> Diagnostic {
    Diagnostic::new(error_code::KEY_MISMATCH, "this is not the key of the active root")
        .compared(expected.short(), actual.short())
}
