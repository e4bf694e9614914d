//! Holds back a new issuer or root until its CRL is in force at the programs that check CRLs.
//!
//! nginx refuses every chain with a CA of which it has no CRL. Decision 0032 has the reasons.

mod wait;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use certus_ca::store::{StoreError, View};
use certus_ca::{Effect, Holder, HolderKind, ListingCa, Outcome, ServiceHolder, Subject};
use certus_client::view::alarms::named;
use certus_pki::{Certificate, Diagnostic, Lifetime, Sha256, SpiffeId, UnixTime, error_code};
use parking_lot::Mutex;
use tracing::{info, warn};

use crate::keys::signing_root::signing_root;
use crate::state::replicated_state::StateError;
use crate::state::view::{ClusterView, Connected};
pub use wait::Meanwhile;
use wait::{Managers, UNKNOWN_FOR, Wait, lacks_list};

/// The shortest and the longest time between two looks at all nodes. Between them, it is a tenth of the wait.
pub const LOOK_MIN: Duration = Duration::from_millis(250);
const LOOK_MAX: Duration = Duration::from_secs(5);
/// A wait that nobody has asked about for this long is over: its CA was replaced or undone.
const ABANDONED_AFTER: Duration = Duration::from_secs(10);
/// The task of a CA that waits asks again within this time.
const ASKED_WITHIN: Duration = Duration::from_secs(2);
/// How long a request waits at the only manager. Its client waits ten seconds.
const REQUEST_WAITS_ALONE: Duration = Duration::from_secs(8);
/// The same if the client can try another manager. It divides its time among them.
const REQUEST_WAITS: Duration = Duration::from_secs(1);
/// The age from which an issuer for services is not new. Its manager made it, and so has published its CRL.
const NEW_FOR: Lifetime = Lifetime::from_hours(1);

/// The CAs that this manager holds back, and those that it has let pass.
pub struct ListGate {
    view: Arc<ClusterView>,
    started_at: Instant,
    passed: Mutex<BTreeSet<Sha256>>,
    /// Locked during a look at the nodes, so that concurrent requests share it.
    waiting: tokio::sync::Mutex<BTreeMap<Sha256, Waiting>>,
}

struct Waiting {
    wait: Wait,
    since: Instant,
    look_at: Instant,
    /// The result of the last look.
    pending: BTreeSet<SpiffeId>,
}

impl ListGate {
    /// Creates the gate. `in_use` is an issuer that is known to have signed.
    pub fn new(view: Arc<ClusterView>, in_use: Option<Sha256>) -> ListGate {
        let passed = Mutex::new(in_use.into_iter().collect());
        ListGate { view, started_at: Instant::now(), passed, waiting: tokio::sync::Mutex::default() }
    }

    /// Returns true if `ca` may be used from now on. Callers repeat this until then.
    pub async fn passes(&self, ca: &Certificate, meanwhile: Meanwhile) -> Result<bool, StateError> {
        let key = ca.key_hash();
        // Boxed, so that the future of each request stays small.
        Ok(self.has_passed(&key) || Box::pin(self.look(ca, meanwhile)).await?)
    }

    /// Lets a CA be used without a wait.
    pub(crate) fn let_pass(&self, key: Sha256) {
        self.passed.lock().insert(key);
    }

    fn has_passed(&self, key: &Sha256) -> bool {
        self.passed.lock().contains(key)
    }

    /// Waits a moment until `issuer` may sign for a request.
    ///
    /// # Errors
    /// It still waits. The error makes clients try another manager, or try again.
    pub async fn require(&self, issuer: &Certificate) -> Result<(), StateError> {
        let since = Instant::now();
        while !self.passes(issuer, Meanwhile::NothingSigns).await? {
            let is_alone = self.view.managers.others().is_empty();
            if since.elapsed() >= if is_alone { REQUEST_WAITS_ALONE } else { REQUEST_WAITS } {
                return Err(StateError::Explained(explain_wait()));
            }
            tokio::time::sleep(LOOK_MIN).await;
        }
        Ok(())
    }

    async fn look(&self, ca: &Certificate, meanwhile: Meanwhile) -> Result<bool, StateError> {
        let key = ca.key_hash();
        let state = &self.view.managers.state;
        let mut all = self.waiting.lock().await;
        if self.has_passed(&key) {
            return Ok(true);
        }
        all.retain(|_, waiting| waiting.look_at.elapsed() < ABANDONED_AFTER);
        if !all.contains_key(&key) {
            if !state.catch_up().await {
                return Err(StateError::Behind);
            }
            let wait = state.scan(|view| plan_wait(view, ca, meanwhile, state.now()))?;
            let now = Instant::now();
            all.extend(
                wait.map(|wait| (key, Waiting { wait, since: now, look_at: now, pending: BTreeSet::new() })),
            );
        }
        if let Some(waiting) = all.get_mut(&key)
            && !self.has_ended(waiting, ca, meanwhile).await?
        {
            return Ok(false);
        }
        all.remove(&key);
        self.let_pass(key);
        Ok(true)
    }

    /// Looks at the nodes if that is due. Returns true if no worker is left to wait for.
    async fn has_ended(
        &self,
        waiting: &mut Waiting,
        ca: &Certificate,
        meanwhile: Meanwhile,
    ) -> Result<bool, StateError> {
        if Instant::now() < waiting.look_at {
            return Ok(false);
        }
        let seen = self.view.seen_everywhere().await;
        let managers = match seen.is_complete {
            false => Managers::OneIsSilent,
            true if self.started_at.elapsed() < UNKNOWN_FOR => Managers::Started,
            true => Managers::Steady,
        };
        let waited = waiting.since.elapsed();
        let is_first = waiting.pending.is_empty();
        waiting.pending = waiting.wait.pending(&seen.connected, managers, meanwhile, waited);
        waiting.look_at = Instant::now() + (waited / 10).clamp(LOOK_MIN, LOOK_MAX);
        if !waiting.pending.is_empty() {
            if is_first {
                let workers = named(&ids(&waiting.pending));
                info!(
                    ca = ca.common_name(),
                    workers, "a new CA waits until applications have loaded its CRL"
                );
            }
            return Ok(false);
        }
        let programs = self.programs_without(&seen.connected, &waiting.wait.needed)?;
        if !programs.is_empty() {
            warn!(
                ca = ca.common_name(),
                programs = named(&programs),
                "a new CA signs; applications that check CRLs refuse its certificates until their workers have delivered its CRL"
            );
        }
        Ok(true)
    }

    /// Returns the ids of the workers that one of `cas` waits for, at any manager.
    pub async fn awaited(&self, connected: &Connected, cas: &[ListingCa]) -> Vec<String> {
        let needed: Vec<Vec<u8>> = cas
            .iter()
            .filter(|ca| !ca.is_frozen && ca.adopted_after.is_none())
            .map(|ca| ca.certificate.key_id())
            .collect();
        let mut workers: BTreeSet<SpiffeId> = lacking(connected, &needed).cloned().collect();
        // A look may wait for a manager that hangs.
        if let Ok(all) = tokio::time::timeout(LOOK_MIN, self.waiting.lock()).await {
            let open = all.values().filter(|waiting| waiting.look_at.elapsed() < ASKED_WITHIN);
            workers.extend(open.flat_map(|waiting| waiting.pending.iter().cloned()));
        }
        ids(&workers)
    }

    /// Returns the effect that names the programs that may lack a CRL with these key identifiers.
    pub async fn effect_on_programs(&self, needed: &[Vec<u8>]) -> Result<Option<Effect>, StateError> {
        let mut names = self.programs_without(&self.view.connected_everywhere().await, needed)?;
        let count = names.len() as u64;
        names.truncate(certus_ca::limits::PAGE_MAX);
        let effect =
            Effect { subject: Subject::Verifier, outcome: Outcome::LacksList, count, names, until: None };
        Ok((count > 0).then_some(effect))
    }

    /// Returns the programs that lack a CRL with these key identifiers, or whose workers are away.
    fn programs_without(&self, connected: &Connected, needed: &[Vec<u8>]) -> Result<Vec<String>, StateError> {
        let mut programs = self.programs_away(connected)?;
        programs.extend(lacking(connected, needed).map(|worker| format!("an application on {}", worker.id)));
        Ok(programs)
    }

    /// Returns the names of the programs and workloads whose workers are not connected.
    pub fn programs_away(&self, connected: &Connected) -> Result<Vec<String>, StateError> {
        let state = &self.view.managers.state;
        let is_away = |worker: &SpiffeId| !connected.contains_key(worker);
        let mut certs = state.scan(|view| certus_ca::dependents_of(view, is_away, state.now()))?;
        certs.retain(|cert| cert.replaced_by.is_none());
        let names: BTreeSet<String> = certs.into_iter().map(|cert| Holder::Service(cert).name()).collect();
        Ok(names.into_iter().collect())
    }
}

/// Returns why a manager does not sign yet.
pub fn explain_wait() -> Diagnostic {
    let message = "this manager's new intermediate CA signs only after applications have loaded its CRL";
    Diagnostic::new(error_code::UNAVAILABLE, message)
        .hint("try again; it waits two minutes at most, and `certus cluster status` names the workers")
}

/// Returns the wait for `ca`; `None` if it is not new.
fn plan_wait(
    view: &dyn View,
    ca: &Certificate,
    meanwhile: Meanwhile,
    now: UnixTime,
) -> Result<Option<Wait>, StoreError> {
    let key = ca.key_hash();
    let record = certus_ca::service_issuer(view, key.key_id())?;
    let is_for_nodes = record.is_none();
    if meanwhile == Meanwhile::NothingSigns
        && record.is_some_and(|record| record.added_at.plus(NEW_FOR) < now)
    {
        return Ok(None);
    }
    let certs = certus_ca::live_service_certs(view, now)?;
    if certs.iter().any(|cert| cert.cert.issuer == key) {
        return Ok(None);
    }
    let held = signing_root(view)?.filter(|(_, root)| root.awaits_lists).map(|(_, root)| root.key_id());
    let mut expected: BTreeSet<SpiffeId> =
        certs.iter().filter_map(|cert| cert.holder.parent().cloned()).collect();
    // Some program has caused the hold, and one of `publish` has no certificate on record.
    if held == Some(ca.key_id()) {
        for holder in certus_ca::holders(view, now)? {
            if let Holder::Node(HolderKind::Worker, node) = holder {
                expected.insert(node.identity);
            }
        }
    }
    let has_others =
        certus_ca::all_managers(view)?.iter().filter(|manager| manager.removed_at.is_none()).count() > 1;
    let serves_services = certs.iter().any(|cert| !matches!(cert.holder, ServiceHolder::Workload { .. }));
    let above = held.filter(|root| ca.authority_key_id.as_ref() == Some(root));
    Ok(Some(Wait {
        needed: above.into_iter().chain([ca.key_id()]).collect(),
        expected,
        others_sign: has_others && (is_for_nodes || serves_services),
        lacked_at: BTreeMap::new(),
    }))
}

fn lacking<'a>(connected: &'a Connected, needed: &'a [Vec<u8>]) -> impl Iterator<Item = &'a SpiffeId> {
    let lacking = connected.iter().filter(|(_, presence)| lacks_list(presence, needed, true));
    lacking.map(|(worker, _)| &**worker)
}

fn ids(workers: &BTreeSet<SpiffeId>) -> Vec<String> {
    workers.iter().map(|worker| worker.id.to_string()).collect()
}
