//! Makes Raft's membership follow the record of managers. The leader adds newcomers as learners and then as
//! voters, and removes managers that are off the record.
//!
//! It decides nothing: who is a manager was decided when the record was written.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use certus_ca::ManagerRecord;
use certus_pki::SpiffeId;
use certus_raft::{Member, MemberId};
use certus_server_core::state::group::Managers;
use certus_server_core::state::replicated_state::StateError;
use tracing::{info, warn};

use crate::managers::remove::removal::Removal;

/// How often the record and the membership are compared. That reads a table of at most nine rows.
const COMPARE_EVERY: Duration = Duration::from_millis(250);
/// The pause after a failed step: another manager may be restarting.
const RETRY_AFTER: Duration = Duration::from_secs(2);
/// How long a new leader waits before it adds members: a missing member may be in the middle of its removal.
const NEW_LEADER_DELAY: Duration = Duration::from_secs(3);
/// The silence after which a manager is logged as unreachable. A restart takes less.
const SILENT_FOR: Duration = Duration::from_secs(10);
/// The time limit of the connection that finds out why a manager is silent.
const CONNECT_WITHIN: Duration = Duration::from_secs(3);

/// Changes the membership while this manager leads.
pub(crate) struct MembershipSync {
    managers: Arc<Managers>,
    removal: Arc<Removal>,
    /// Members whose last step failed, and when.
    failed: HashMap<MemberId, Instant>,
    /// Since when this manager leads.
    leads_since: Option<Instant>,
    /// Silent managers, since when, and whether that was logged.
    silent: HashMap<MemberId, (Instant, bool)>,
}

impl MembershipSync {
    pub(crate) fn new(managers: Arc<Managers>, removal: Arc<Removal>) -> MembershipSync {
        MembershipSync {
            managers,
            removal,
            failed: HashMap::new(),
            leads_since: None,
            silent: HashMap::new(),
        }
    }

    /// Compares record and membership, and corrects the latter; runs until the manager stops.
    pub(crate) async fn run(mut self) {
        loop {
            tokio::time::sleep(COMPARE_EVERY).await;
            if let Err(failed) = self.managers.refresh() {
                warn!(error = %failed, "the managers cannot be read from the database");
                continue;
            }
            if !self.managers.state.replica.leads() {
                self.failed.clear();
                self.silent.clear();
                self.leads_since = None;
                continue;
            }
            if let Err(failed) = self.pass().await {
                warn!(error = %failed, "the Raft membership could not be updated to match the database");
            }
        }
    }

    async fn pass(&mut self) -> Result<(), StateError> {
        let all = self.managers.state.read(|view| certus_ca::all_managers(view))?;
        if all.is_empty() {
            return Ok(());
        }
        self.failed.retain(|_, since| since.elapsed() < RETRY_AFTER);
        let present: Vec<_> = all.into_iter().filter(|manager| manager.removed_at.is_none()).collect();
        self.check_silent(&present);
        self.apply_one_change(&present).await;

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
                tokio::spawn(log_silent(manager.node.clone(), manager.address.clone()));
            }
        }
    }

    /// Makes one change of the membership, which waits for the previous change. No change waits for the
    /// manager that it concerns: a manager that joined and does not run must not delay the others.
    async fn apply_one_change(&mut self, present: &[ManagerRecord]) {
        let replica = &self.managers.state.replica;
        for member in replica.members() {
            let is_known = present.iter().any(|manager| manager.member == member.id);
            if !is_known && !self.failed.contains_key(&member.id) {
                let done = replica.remove(member.id).await;
                self.log_step(member.id, "out of the membership", done.map_err(|error| error.to_string()));
                return;
            }
        }
        let settled = self.leads_since.get_or_insert_with(Instant::now).elapsed() > NEW_LEADER_DELAY;
        for manager in present {
            if self.removal.is_removing(manager.member) || self.failed.contains_key(&manager.member) {
                continue;
            }
            let id = manager.member;
            let address = &manager.address;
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
}

/// Logs whether a server answers at the address of a silent manager.
async fn log_silent(node: SpiffeId, address: String) {
    let because = match certus_runtime::net::connect::connect(&address, CONNECT_WITHIN).await {
        Ok(_) => "a server accepts connections there".to_owned(),
        Err(error) => error.to_string(),
    };
    let hint = "if it runs, this machine cannot reach it there: certus manager start --advertise HOST:PORT \
                on its machine names another address";
    warn!(manager = %node, address, because, hint, "a manager does not answer");
}
