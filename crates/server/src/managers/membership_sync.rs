//! Makes Raft's membership follow the record of managers. The leader adds newcomers as learners and then as
//! voters, removes managers that are off the record, and has what a removed manager signed renewed elsewhere.
//!
//! It decides nothing: who is a manager was decided when the record was written.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use certus_ca::{Command, ManagerRecord};
use certus_pki::{Directive, SpiffeId, UnixTime};
use tracing::{info, warn};

use crate::managers::group::Managers;
use crate::managers::remove::removal::Removal;
use crate::managers::view::{ClusterView, Connected};
use crate::raft::{Member, MemberId};
use crate::state::replicated_state::StateError;

/// How often the record and the membership are compared. That reads a table of at most nine rows.
const COMPARE_EVERY: Duration = Duration::from_millis(250);
/// After a failed step, before the next attempt: another manager may be restarting.
const RETRY_AFTER: Duration = Duration::from_secs(2);
/// For how long certificates of a manager that left are still accepted, so that nodes renew before.
const DISTRUST_AFTER_SECS: i64 = 60;
/// How long a new leader waits before it adds members: one of them may be on its way out.
const SETTLED: Duration = Duration::from_secs(3);
/// Nodes directed to renew in one pass; the next pass directs the next.
const DIRECTED_AT_ONCE: usize = 200;
/// A node that has not renewed is directed again after this.
const DIRECT_AGAIN: Duration = Duration::from_secs(30);
/// A manager that restarts is back sooner.
const SILENT_FOR: Duration = Duration::from_secs(10);
/// The time limit of the connection that finds out why a manager is silent.
const CONNECT_WITHIN: Duration = Duration::from_secs(3);

/// Changes the membership while this manager leads.
pub(crate) struct MembershipSync {
    managers: Arc<Managers>,
    removal: Arc<Removal>,
    view: Arc<ClusterView>,
    /// Members whose last step failed, and when.
    failed: HashMap<MemberId, Instant>,
    /// Nodes that were directed to renew, and when.
    directed: HashMap<SpiffeId, Instant>,
    /// Since when this manager leads.
    leads_since: Option<Instant>,
    /// Silent managers, since when, and whether that was logged.
    silent: HashMap<MemberId, (Instant, bool)>,
}

impl MembershipSync {
    pub(crate) fn new(
        managers: Arc<Managers>,
        removal: Arc<Removal>,
        view: Arc<ClusterView>,
    ) -> MembershipSync {
        let (failed, directed, silent) = (HashMap::new(), HashMap::new(), HashMap::new());
        MembershipSync { managers, removal, view, failed, directed, leads_since: None, silent }
    }

    /// Compares record and membership, and corrects the latter; runs until the manager stops.
    pub(crate) async fn run(mut self) {
        loop {
            tokio::time::sleep(COMPARE_EVERY).await;
            if let Err(failed) = self.managers.refresh() {
                warn!(error = %failed, "the managers on record cannot be read");
                continue;
            }
            if !self.managers.state.replica.leads() {
                self.failed.clear();
                self.directed.clear();
                self.silent.clear();
                self.leads_since = None;
                continue;
            }
            if let Err(failed) = self.pass().await {
                warn!(error = %failed, "the membership could not follow the record of managers");
            }
        }
    }

    async fn pass(&mut self) -> Result<(), StateError> {
        let all = self.managers.state.read(|view| certus_ca::managers(view))?;
        if all.is_empty() {
            return Ok(());
        }
        self.failed.retain(|_, since| since.elapsed() < RETRY_AFTER);
        let (present, removed): (Vec<_>, Vec<_>) =
            all.into_iter().partition(|manager| manager.removed_at.is_none());
        self.check_silent(&present);
        self.follow(&present).await;
        for manager in removed {
            self.renew_elsewhere(&manager).await?;
        }
        Ok(())
    }

    /// Logs why a manager is silent, once for each silence.
    fn check_silent(&mut self, present: &[ManagerRecord]) {
        let silences = self.managers.state.replica.silences();
        let is_silent =
            |member: &MemberId| silences.get(member).is_none_or(|silence| *silence >= SILENT_FOR / 2);
        let others = present.iter().filter(|manager| manager.node != self.managers.own);
        let silent: Vec<_> = others.filter(|manager| is_silent(&manager.member)).collect();
        self.silent.retain(|member, _| silent.iter().any(|manager| manager.member == *member));
        for manager in silent {
            let (since, is_logged) = self.silent.entry(manager.member).or_insert((Instant::now(), false));
            if !*is_logged && since.elapsed() >= SILENT_FOR {
                *is_logged = true;
                certus_node::task::spawn(log_silent(manager.node.clone(), manager.address.clone()));
            }
        }
    }

    /// Makes one change of the membership, which waits for the previous one. No change waits for the manager
    /// that it concerns: one that joined and does not run must not delay the others.
    async fn follow(&mut self, present: &[ManagerRecord]) {
        let replica = &self.managers.state.replica;
        for member in replica.members() {
            let is_known = present.iter().any(|manager| manager.member == member.id);
            if !is_known && !self.failed.contains_key(&member.id) {
                let done = replica.remove(member.id).await;
                self.log_step(member.id, "out of the membership", done.map_err(|error| error.to_string()));
                return;
            }
        }
        let settled = self.leads_since.get_or_insert_with(Instant::now).elapsed() > SETTLED;
        for manager in present {
            if self.removal.is_removing(manager.member) || self.failed.contains_key(&manager.member) {
                continue;
            }
            let (id, address) = (manager.member, &manager.address);
            let member = replica.members().into_iter().find(|member| member.id == id);
            let (change, done) = match member {
                None if !settled => continue,
                None => (
                    "in the membership".to_owned(),
                    replica.add_member(id, Member::at(address.clone())).await,
                ),
                Some(member) if member.address != *address => {
                    (format!("reached at {address}"), replica.set_address(id, address.clone()).await)
                }
                Some(member) if manager.voter && !member.voter && replica.is_ready_to_vote(id) => {
                    ("voting".to_owned(), replica.promote(id).await)
                }
                Some(_) => continue,
            };
            self.log_step(id, &change, done.map_err(|error| error.to_string()));
            return;
        }
    }

    fn log_step(&mut self, member: MemberId, change: &str, done: Result<(), String>) {
        match done {
            Ok(()) => info!(member, "a manager is now {change}"),
            Err(why) => {
                self.failed.insert(member, Instant::now());
                warn!(member, why, "a manager is not {change} yet");
            }
        }
    }

    /// Directs nodes whose certificates a removed manager signed to renew. Distrusts its issuers when no such
    /// certificate is left, or after [`DISTRUST_AFTER_SECS`].
    async fn renew_elsewhere(&mut self, manager: &ManagerRecord) -> Result<(), StateError> {
        let Some(removed_at) = manager.removed_at else { return Ok(()) };
        let state = self.managers.state.clone();
        let now = state.now();
        let mut is_left = false;
        for issuer in &manager.issuers {
            let record = state.read(|view| certus_ca::issuer(view, issuer))?;
            let Some(record) = record.filter(|record| record.not_after >= now) else { continue };
            let page = state.scan(|view| {
                certus_ca::newest_of_issuer(view, &record.key_hash, now, None, DIRECTED_AT_ONCE)
            })?;
            is_left |= !page.items.is_empty() || page.next.is_some();
            if page.items.is_empty() {
                continue;
            }
            let connected = self.view.connected_everywhere().await;
            for node in page.items {
                self.direct(node, &connected).await?;
            }
        }
        if !is_left || now.secs_since(removed_at) >= DISTRUST_AFTER_SECS {
            self.distrust_issuers(manager, now).await?;
        }
        Ok(())
    }

    async fn direct(&mut self, node: SpiffeId, connected: &Connected) -> Result<(), StateError> {
        if self.directed.get(&node).is_some_and(|since| since.elapsed() < DIRECT_AGAIN) {
            return Ok(());
        }
        // A disconnected node renews by itself when it is back: its certificate is due or rejected.
        if connected.contains_key(&node) {
            let (directive, by) = (Directive::RenewNow, self.managers.own.clone());
            self.managers.state.propose(&Command::Direct { node: node.clone(), directive, by }).await?;
            info!(%node, "a node renews elsewhere: the manager that signed its certificate is gone");
            self.directed.insert(node, Instant::now());
        }
        Ok(())
    }

    async fn distrust_issuers(&self, manager: &ManagerRecord, now: UnixTime) -> Result<(), StateError> {
        let state = &self.managers.state;
        let active = state.read(|view| {
            let mut active = false;
            for issuer in &manager.issuers {
                active |= certus_ca::issuer(view, issuer)?.is_some_and(|issuer| issuer.active);
            }
            Ok(active)
        })?;
        if active {
            let by = self.managers.own.clone();
            state.propose(&Command::DistrustIssuers { member: manager.member, by }).await?;
            info!(node = %manager.node, at = %now, "the issuers of a removed manager are distrusted");
        }
        Ok(())
    }
}

/// Logs whether a server answers at the address of a silent manager.
async fn log_silent(node: SpiffeId, address: String) {
    let because = match certus_node::connect(&address, CONNECT_WITHIN).await {
        Ok(_) => "a server accepts connections there".to_owned(),
        Err(error) => error.to_string(),
    };
    let hint = "if it runs, this machine cannot reach it there: certus manager start --advertise HOST:PORT \
                on its machine names another address";
    warn!(manager = %node, address, because, hint, "a manager does not answer");
}
