//! Simulates three or five managers on simulated disks, clocks and a network, with faults of all kinds.
//!
//! One seed determines everything. Time is simulated, so that a minute takes a moment. After every step each
//! replica is compared with the history of the group. After the last fault the group must work again within
//! [`LIVENESS`].

mod bus;
mod clients;
mod faults;
mod history;
mod host;
mod way_out;

use std::collections::BTreeMap;
use std::time::Duration;

use certus_raft::{Machine as _, Member, MemberId, seed_elections};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};

use self::bus::{Bus, NetworkConditions, SimReplica};
use self::clients::{PendingChange, PendingCommand, PendingRead};
use self::history::{ExpectedMembers, History};
use self::host::{Host, true_time};
use super::journal::I8_MARK;
use super::subject::{Broken, Invariant, RootChanges, Violation, Workload};
use crate::rng::SeededRng;

pub use self::bus::Traffic;

/// Runs one seed, with three managers if it is odd and five if it is even.
pub fn run<W: Workload>(seed: u64, clients: W) -> Result<Outcome, Violation> {
    let violation = |(invariant, what): Broken| Violation { invariant, seed, what };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    let runtime = runtime.map_err(|error| violation((Invariant::Alive, error.to_string())))?;
    let mut rng = SeededRng::new(seed);
    seed_elections(Some(rng.draw()));
    let ran = runtime.block_on(async {
        let mut group = Group::new(seed, rng, clients);
        let result = group.run().await;
        let at = group.begin.elapsed().as_millis();
        // The bus and its replicas refer to each other, and would keep their disks in memory.
        group.hosts.keys().for_each(|member| group.bus.detach(*member));
        result.map(|()| group.outcome()).map_err(|(invariant, what)| {
            (invariant, format!("after {at} ms, {} steps: {what}", group.outcome.steps))
        })
    });
    drop(runtime);
    seed_elections(None);
    ran.map_err(violation)
}

/// The statistics of a run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Outcome {
    /// The seed.
    pub seed: u64,
    /// The initial number of managers.
    pub managers: u64,
    /// The number of steps.
    pub steps: u64,
    /// Commands whose outcome a client received.
    pub answered: u64,
    /// Refused ones among these.
    pub refused: u64,
    /// Commands with an unknown outcome.
    pub unknown: u64,
    /// Those among them that were applied in the end.
    pub unknown_applied: u64,
    /// Commands that were reported as not proposed.
    pub not_proposed: u64,
    /// Those among them that were refused because of the leader's clock.
    pub clock_off: u64,
    /// Linearizable reads.
    pub reads: u64,
    /// Killed processes.
    pub kills: u64,
    /// Machines with a power cut.
    pub power_cuts: u64,
    /// Replicas that stopped because their disk failed, was full or lost power.
    pub stopped: u64,
    /// Processes that did not start for the same reasons.
    pub failed_starts: u64,
    /// The number of times that an older copy of a disk was restored.
    pub rollbacks: u64,
    /// The number of network partitions.
    pub cuts: u64,
    /// The number of times that a disk became slow.
    pub slow_disks: u64,
    /// The number of clock jumps.
    pub clock_jumps: u64,
    /// Those among them that moved all clocks.
    pub common_jumps: u64,
    /// 1 if the clocks had to be accepted after the last fault.
    pub accepted_clocks: u64,
    /// 1 if the log's time had to be set back.
    pub set_back: u64,
    /// Managers that were killed right after they had answered a command.
    pub kills_after_answer: u64,
    /// Managers that were added and became voters.
    pub added: u64,
    /// Removed managers.
    pub removed: u64,
    /// Membership changes with an unknown outcome.
    pub changes_open: u64,
    /// Changes of the root.
    pub root: RootChanges,
    /// The last term, which is the number of elections.
    pub terms: u64,
    /// Rows of the history.
    pub places: u64,
    /// Milliseconds from the last fault to the first committed proposal.
    pub recovered_ms: u64,
    /// Milliseconds from then until every member had caught up.
    pub caught_up_ms: u64,
    /// The statistics of the network.
    pub traffic: Traffic,
    /// A hash of all applied commands, disk operations and messages.
    pub digest: u64,
}

/// A group of managers, and their clients.
struct Group<W: Workload> {
    rng: SeededRng,
    clients: W,
    begin: Instant,
    bus: Bus<W::Machine>,
    hosts: BTreeMap<MemberId, Host<W::Machine>>,
    history: History,
    expected: ExpectedMembers,
    commands: Vec<PendingCommand>,
    readings: Vec<PendingRead>,
    change: Option<PendingChange>,
    /// The manager whose disk was rolled back, and the newest entry that any manager had applied then.
    behind: Option<(MemberId, Option<u64>)>,
    next_id: u64,
    next_member: MemberId,
    /// Commands with an unknown outcome.
    open: Vec<u64>,
    /// True once a process has started with a wrong clock: it cannot know better.
    has_wrong_start: bool,
    /// True once that has happened while all clocks were wrong. Until then no entry may have a wrong time.
    may_have_wrong_time: bool,
    /// The error that all clocks have in common.
    common_skew: i64,
    /// True while each manager that answers a command is killed.
    kills_after_answer: bool,
    /// The managers that have just answered a command.
    answers: (mpsc::UnboundedSender<MemberId>, mpsc::UnboundedReceiver<MemberId>),
    outcome: Outcome,
}

impl<W: Workload> Group<W> {
    fn new(seed: u64, mut rng: SeededRng, clients: W) -> Group<W> {
        let managers = if seed.is_multiple_of(2) { 5 } else { 3 };
        Group {
            bus: Bus::new(rng.draw()),
            rng,
            clients,
            begin: Instant::now(),
            hosts: BTreeMap::new(),
            history: History::new(),
            expected: ExpectedMembers::default(),
            commands: Vec::new(),
            readings: Vec::new(),
            change: None,
            behind: None,
            next_id: 0,
            next_member: 1,
            open: Vec::new(),
            has_wrong_start: false,
            may_have_wrong_time: false,
            common_skew: 0,
            kills_after_answer: false,
            answers: mpsc::unbounded_channel(),
            outcome: Outcome { seed, managers, ..Outcome::default() },
        }
    }

    async fn run(&mut self) -> Result<(), Broken> {
        self.initialise_cluster().await?;
        for _ in 0..STEPS {
            self.outcome.steps += 1;
            self.inject_fault().await?;
            self.send_requests();
            self.step().await?;
        }
        self.recover().await
    }

    /// Lets some time pass, then checks everything.
    async fn step(&mut self) -> Result<(), Broken> {
        let pause = sleep(Duration::from_millis(1 + self.rng.below(STEP_MS)));
        tokio::select! {
            biased;
            Some(id) = self.answers.1.recv(), if self.kills_after_answer => self.kill_after_answer(id).await?,
            () = pause => {}
        }
        while self.answers.1.try_recv().is_ok() {}
        self.check_replicas()?;
        self.collect_replies().await
    }

    /// The first manager initialises the cluster, the others join.
    async fn initialise_cluster(&mut self) -> Result<(), Broken> {
        let alive = |what: String| (Invariant::Alive, what);
        let first = self.new_host();
        self.start(first).await?;
        let first_replica = self.replica(first)?;
        first_replica.initialize().await.map_err(|error| alive(error.to_string()))?;
        self.expected.voters.insert(first);
        self.propose(first);
        while self.history.places() == 0 {
            self.step().await?;
        }
        for _ in 1..self.outcome.managers {
            let id = self.new_host();
            self.start(id).await?;
            let member = Member::at(format!("m{id}"));
            first_replica.add_learner(id, member).await.map_err(|error| alive(error.to_string()))?;
            first_replica.promote(id).await.map_err(|error| alive(error.to_string()))?;
            self.expected.voters.insert(id);
            self.step().await?;
        }
        Ok(())
    }

    /// Compares every replica with the history.
    fn check_replicas(&mut self) -> Result<(), Broken> {
        let at_most = if self.may_have_wrong_time { i64::MAX } else { true_time(self.begin) + CLOCKS_OFF_S };
        let ids: Vec<MemberId> = self.hosts.keys().copied().collect();
        for id in ids {
            let Some(host) = self.hosts.get_mut(&id) else { continue };
            let Some(replica) = host.replica.clone() else { continue };
            let found = match replica.failure() {
                Some(failure) if failure.what.contains(I8_MARK) => {
                    return Err((Invariant::I8, failure.what.to_string()));
                }
                // A panic of openraft is never caused by a disk.
                Some(failure) if PANICS.iter().any(|panic| failure.what.contains(panic)) => {
                    return Err((Invariant::Alive, format!("manager {id}: {}", failure.what)));
                }
                Some(failure) => Err((Invariant::Alive, failure.what.to_string())),
                None => check_replica(host, &replica, &mut self.history, at_most, &self.clients),
            };
            match found {
                Ok(()) => {}
                // A replica stops after a disk error, and its disk may be unreadable until then.
                Err((Invariant::Alive, _)) if host.pending_fault.is_some() => {
                    self.outcome.stopped += 1;
                    host.crash(&self.bus, false);
                }
                Err((invariant, what)) => return Err((invariant, format!("manager {id}: {what}"))),
            }
        }
        Ok(())
    }

    /// Ends all faults. The group must recover in time, and every member must catch up.
    async fn recover(&mut self) -> Result<(), Broken> {
        self.bus.heal();
        self.bus.speed_up();
        self.kills_after_answer = false;
        self.common_skew = 0;
        self.bus.set_conditions(NetworkConditions {
            delay_ms: bus::FAIR_DELAY_MS,
            ..NetworkConditions::default()
        });
        for host in self.hosts.values_mut() {
            host.set_skew(0);
            host.repair();
        }
        // A replica whose disk failed earlier has stopped by now, or stops at its next operation.
        let down: Vec<MemberId> = self
            .hosts
            .values()
            .filter(|host| !host.removed && host.replica.as_ref().is_none_or(|r| r.failure().is_some()))
            .map(|host| host.id)
            .collect();
        for id in down {
            if let Some(host) = self.hosts.get_mut(&id) {
                host.crash(&self.bus, false);
            }
            self.start(id).await?;
        }
        self.accept_clocks_if_told()?;
        let healed = Instant::now();
        let answered = self.outcome.answered;
        while self.outcome.answered == answered {
            if healed.elapsed() > LIVENESS {
                let statuses: Vec<_> = self.running().map(|(_, replica)| replica.status()).collect();
                let what = format!(
                    "no proposal was committed {} s after the last fault: {statuses:?}",
                    LIVENESS.as_secs()
                );
                return Err((Invariant::Alive, what));
            }
            if let Some(leader) = self.leader() {
                self.propose(leader);
            }
            self.step().await?;
        }
        self.outcome.recovered_ms = u64::try_from(healed.elapsed().as_millis()).unwrap_or(u64::MAX);
        // Pending requests end by themselves, at the latest at their time limit.
        while !(self.commands.is_empty() && self.readings.is_empty() && self.change.is_none()) {
            self.step().await?;
        }
        self.wait_until_caught_up().await?;
        self.join_at_last().await
    }

    /// Waits until every member has every acknowledged command.
    async fn wait_until_caught_up(&mut self) -> Result<(), Broken> {
        let begin = Instant::now();
        loop {
            self.step().await?;
            if let Some(members) = self.members_if_caught_up().await {
                let voters = members.iter().filter(|(_, voter)| *voter).map(|(id, _)| *id).collect();
                self.expected.check(&voters, &members.iter().map(|(id, _)| *id).collect())?;
                break;
            }
            if begin.elapsed() > LIVENESS {
                let statuses: Vec<_> = self.running().map(|(_, replica)| replica.status()).collect();
                let waited = LIVENESS.as_secs();
                let what = format!("not every member has caught up after {waited} s: {statuses:?}");
                return Err((Invariant::Alive, what));
            }
        }
        self.outcome.caught_up_ms = u64::try_from(begin.elapsed().as_millis()).unwrap_or(u64::MAX);
        self.check_replicas()?;
        for host in self.hosts.values_mut() {
            host.checked_rows = 0;
        }
        self.check_replicas()?;
        self.history.check_all_acknowledged()
    }

    /// The members, and whether they are voters, once all have caught up with the leader.
    async fn members_if_caught_up(&self) -> Option<Vec<(MemberId, bool)>> {
        let leader = self.hosts.get(&self.leader()?)?.replica.clone()?;
        let index = leader.read_index().await.ok()?;
        if !leader.wait_applied(index, LIVENESS).await {
            return None;
        }
        let members = leader.members();
        for member in &members {
            let replica = self.hosts.get(&member.id)?.replica.clone()?;
            if replica.status().applied < Some(index) {
                return None;
            }
        }
        Some(members.iter().map(|member| (member.id, member.voter)).collect())
    }

    fn new_host(&mut self) -> MemberId {
        let id = self.next_member;
        self.next_member += 1;
        let host = Host::new(id, self.rng.draw(), self.begin);
        host.set_skew(self.common_skew + self.small_skew());
        self.hosts.insert(id, host);
        id
    }

    /// Starts a manager's process. It may fail if its disk has a fault.
    async fn start(&mut self, id: MemberId) -> Result<(), Broken> {
        let Some(host) = self.hosts.get_mut(&id) else { return Ok(()) };
        self.has_wrong_start |= host.skew().abs() > faults::SMALL_SKEW_S;
        self.may_have_wrong_time |= self.common_skew != 0;
        match host.start(&self.bus).await {
            Ok(()) => Ok(()),
            Err(_) if host.pending_fault.is_some() => {
                self.outcome.failed_starts += 1;
                host.crash(&self.bus, false);
                Ok(())
            }
            Err(what) => Err((Invariant::Alive, format!("manager {id} does not start: {what}"))),
        }
    }

    fn running(&self) -> impl Iterator<Item = (MemberId, &SimReplica<W::Machine>)> {
        self.hosts.values().filter_map(|host| Some((host.id, host.replica.as_ref()?)))
    }

    fn replica(&self, id: MemberId) -> Result<SimReplica<W::Machine>, Broken> {
        let running = self.running().find(|(found, _)| *found == id);
        running.map(|(_, replica)| replica.clone()).ok_or((Invariant::Alive, format!("manager {id} is down")))
    }

    /// The replica that considers itself the leader; of two, the one with the newer term.
    fn leader(&self) -> Option<MemberId> {
        let leading = self.running().map(|(id, replica)| (replica.status(), id));
        let leading = leading.filter(|(status, _)| status.leading).map(|(status, id)| (status.term, id));
        leading.max().map(|(_, id)| id)
    }

    fn outcome(&mut self) -> Outcome {
        let mut outcome = self.outcome.clone();
        outcome.unknown_applied = self.open.iter().filter(|id| self.history.has(**id)).count() as u64;
        outcome.terms = self.running().map(|(_, replica)| replica.status().term).max().unwrap_or(0);
        outcome.places = self.history.places();
        outcome.root = self.clients.root_changes(self.history.known());
        outcome.traffic = self.bus.traffic();
        let Traffic { sent, lost, doubled, .. } = outcome.traffic;
        let disks = self.hosts.values().map(Host::counts);
        let numbers = disks.flat_map(|(operations, syncs)| [operations, syncs]).chain([sent, lost, doubled]);
        outcome.digest = numbers.fold(self.history.digest(), |hash, number| {
            (hash ^ number).wrapping_mul(0x0100_0000_01b3).rotate_left(7)
        });
        outcome
    }
}

fn check_replica<W: Workload>(
    host: &mut Host<W::Machine>,
    replica: &SimReplica<W::Machine>,
    history: &mut History,
    at_most: i64,
    clients: &W,
) -> Result<(), Broken> {
    let unreadable = |what: String| (Invariant::Alive, what);
    let view = replica.view().map_err(|error| unreadable(error.to_string()))?;
    let places = history.check_journal(host.id, &view, host.checked_rows, at_most, clients)?;
    if places > host.checked_rows {
        history.compare(host.id, &view, places)?;
    }
    host.checked_rows = places;
    let found = W::Machine::revision(&view).map_err(|fault| unreadable(fault.to_string()))?;
    let known = *replica.revision().borrow();
    match found == known {
        true => Ok(()),
        false => Err((Invariant::I5, format!("watchers know revision {known}, the state has {found}"))),
    }
}

/// The time limit from the last fault to a committed proposal, and again from there until every member has
/// caught up. Enough for two elections of three seconds each, and a snapshot.
pub const LIVENESS: Duration = Duration::from_secs(10);

/// The failure messages after a panic of openraft.
const PANICS: [&str; 2] = ["panicked", "the Raft core has stopped"];
/// The steps of a run before its recovery.
const STEPS: u64 = 120;
/// The longest step; the average is half of it. A run takes about half a minute of simulated time.
const STEP_MS: u64 = 500;
/// How far the time of an entry may be ahead: 60 s by the rule, the regular difference of the clocks, and a
/// second for each rounding.
const CLOCKS_OFF_S: i64 = 60 + faults::SMALL_SKEW_S + 2;
