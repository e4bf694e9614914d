//! The faults of a group: crashes, disks, the network, clocks, and membership changes.

use certus_raft::MemberId;

use super::super::subject::{Broken, Invariant, Workload};
use super::Group;
use super::bus::{FAIR_DELAY_MS, NetworkConditions};
use super::clients::MembershipChange;
use super::host::PendingFault;

impl<W: Workload> Group<W> {
    /// Causes one random event, or none.
    pub(super) async fn inject_fault(&mut self) -> Result<(), Broken> {
        if self.is_catching_up() {
            return Ok(());
        }
        match self.rng.below(40) {
            0..=2 => self.crash_random(),
            3 => self.schedule_fault(),
            4..=7 => self.start_random().await?,
            8 => self.cut(),
            9 | 10 => self.bus.heal(),
            11 => self.change_conditions(),
            12 => self.slow_disk(),
            13 => self.clock_jumps(),
            14 => self.correct_clocks(),
            15..=17 => self.change_members().await?,
            18 if self.rng.once_in(4) => self.cut_all_power(),
            19 => self.stop_removed().await?,
            20 | 21 => self.copy_disks(),
            22 | 23 | 38 | 39 => self.roll_back().await?,
            24 | 25 => self.transfer_leadership(),
            26 if self.rng.once_in(2) => self.all_clocks_jump(),
            27..=30 if self.common_skew != 0 => self.correct_clocks(),
            31 => self.kills_after_answer = true,
            32..=37 => self.kills_after_answer = false,
            _ => {}
        }
        Ok(())
    }

    /// Cuts the power of a manager that has just answered a command, and starts it again.
    pub(super) async fn kill_after_answer(&mut self, id: MemberId) -> Result<(), Broken> {
        let is_catching_up = self.is_catching_up();
        let Some(host) = self.hosts.get_mut(&id).filter(|host| !host.removed && !is_catching_up) else {
            return Ok(());
        };
        host.crash(&self.bus, true);
        self.outcome.kills_after_answer += 1;
        self.start(id).await
    }

    /// Starts a leadership transfer, which the next faults may interrupt.
    fn transfer_leadership(&mut self) {
        if let Some(leader) = self.leader().and_then(|id| self.hosts.get(&id)?.replica.clone()) {
            tokio::spawn(async move { leader.transfer_leadership().await });
        }
    }

    /// Takes a snapshot of every manager's disk.
    fn copy_disks(&mut self) {
        for host in self.hosts.values_mut().filter(|host| host.replica.is_some()) {
            host.copy_disk();
        }
    }

    /// Restores an older copy of a manager's disk, half of the time the leader's. A group tolerates this like
    /// the loss of a manager: while the others run, and until this one has caught up. One that has just started
    /// cannot be elected yet, so it does not count as running.
    async fn roll_back(&mut self) -> Result<(), Broken> {
        let check_all = self.expected.voters.iter().all(|id| {
            self.hosts.get(id).is_some_and(|host| host.is_settled() && host.pending_fault.is_none())
        });
        if !check_all || self.change.is_some() {
            return Ok(());
        }
        let leader = self.leader().filter(|_| self.rng.once_in(2));
        let Some(id) = leader.or_else(|| self.any_running()) else { return Ok(()) };
        let had = self.running().filter_map(|(_, replica)| replica.status().applied).max();
        let Some(host) = self.hosts.get_mut(&id).filter(|host| !host.removed) else { return Ok(()) };
        if host.roll_back(&self.bus) {
            self.bus.heal();
            self.outcome.rollbacks += 1;
            self.behind = Some((id, had));
            self.start(id).await?;
        }
        Ok(())
    }

    /// Returns true if a manager with a restored disk has not caught up yet.
    fn is_catching_up(&mut self) -> bool {
        let Some((id, had)) = self.behind else { return false };
        let applied = self.replica(id).ok().and_then(|replica| replica.status().applied);
        if applied >= had {
            self.behind = None;
        }
        self.behind.is_some()
    }

    /// Ends a process or a machine; only rarely so many that the majority is lost.
    fn crash_random(&mut self) {
        let running = self.running().count() as u64;
        let majority = self.expected.voters.len() as u64 / 2 + 1;
        if running <= majority && !self.rng.once_in(4) {
            return;
        }
        let leader = self.leader().filter(|_| self.rng.once_in(2));
        let Some(id) = leader.or_else(|| self.any_running()) else { return };
        let power = self.rng.once_in(2);
        if let Some(host) = self.hosts.get_mut(&id) {
            host.crash(&self.bus, power);
            let counter = if power { &mut self.outcome.power_cuts } else { &mut self.outcome.kills };
            *counter += 1;
        }
    }

    fn schedule_fault(&mut self) {
        let Some(id) = self.any_running() else { return };
        let fault = self.random_fault();
        let operations = self.rng.below(OPERATIONS);
        if let Some(host) = self.hosts.get_mut(&id) {
            host.schedule_fault(fault, operations);
        }
    }

    fn random_fault(&mut self) -> PendingFault {
        match self.rng.below(4) {
            0 | 1 => PendingFault::PowerCut,
            2 => PendingFault::DiskError,
            _ => PendingFault::DiskFull,
        }
    }

    async fn start_random(&mut self) -> Result<(), Broken> {
        let down: Vec<MemberId> = self
            .hosts
            .values()
            .filter(|host| host.replica.is_none() && !host.removed)
            .map(|host| host.id)
            .collect();
        let place = usize::try_from(self.rng.below(down.len() as u64)).unwrap_or(0);
        let Some(id) = down.get(place).copied() else { return Ok(()) };
        if self.rng.once_in(5) {
            // Its disk fails again during the start.
            let fault = self.random_fault();
            let operations = self.rng.below(OPERATIONS / 4);
            if let Some(host) = self.hosts.get_mut(&id) {
                host.schedule_fault(fault, operations);
            }
        }
        self.start(id).await
    }

    /// Partitions the network: into two sides, or the leader alone, or one direction between two managers.
    fn cut(&mut self) {
        self.outcome.cuts += 1;
        let ids: Vec<MemberId> = self.hosts.keys().copied().collect();
        match self.rng.below(3) {
            0 => {
                let sides: Vec<bool> = ids.iter().map(|_| self.rng.once_in(2)).collect();
                self.cut_between(&ids, |place| sides[place]);
            }
            1 => {
                let Some(alone) = self.leader() else { return };
                self.cut_between(&ids, |place| ids[place] == alone);
            }
            _ => {
                let (Some(from), Some(to)) = (self.any_running(), self.any_running()) else { return };
                self.bus.cut(from, to);
            }
        }
    }

    fn cut_between(&self, ids: &[MemberId], side: impl Fn(usize) -> bool) {
        for (from, a) in ids.iter().enumerate() {
            for (to, b) in ids.iter().enumerate() {
                if side(from) != side(to) {
                    self.bus.cut(*a, *b);
                }
            }
        }
    }

    fn change_conditions(&mut self) {
        let conditions = match self.rng.below(3) {
            0 => NetworkConditions { delay_ms: FAIR_DELAY_MS, ..NetworkConditions::default() },
            1 => NetworkConditions { loss_in: 6, double_in: 6, delay_ms: 60 },
            _ => NetworkConditions { loss_in: 0, double_in: 3, delay_ms: 120 },
        };
        self.bus.set_conditions(conditions);
    }

    fn slow_disk(&mut self) {
        if self.rng.once_in(2) {
            self.bus.speed_up();
            return;
        }
        let Some(id) = self.any_running() else { return };
        self.outcome.slow_disks += 1;
        self.bus.slow_down(id, 50 + self.rng.below(800));
    }

    /// Every jump has another size: other managers may still use an earlier one, and two equal ones can be a majority.
    fn clock_jumps(&mut self) {
        self.correct_clocks();
        let leader = self.leader().filter(|_| self.rng.once_in(2));
        let Some(id) = leader.or_else(|| self.any_running()) else { return };
        let by = self.jump();
        if let Some(host) = self.hosts.get(&id) {
            host.set_skew(host.skew() + by);
        }
    }

    /// A common time source is wrong.
    fn all_clocks_jump(&mut self) {
        self.correct_clocks();
        self.common_skew = self.jump();
        self.outcome.common_jumps += 1;
        self.hosts.values().for_each(|host| host.set_skew(host.skew() + self.common_skew));
    }

    /// Returns the seconds of the next jump: from minutes to a year, forwards or back.
    fn jump(&mut self) -> i64 {
        const DAY: u64 = 86_400;
        let size = [0, 7_200, 10 * DAY, 100 * DAY, 365 * DAY][self.rng.below(5) as usize];
        let by = (size + 200 + 300 * (self.outcome.clock_jumps % 16) + self.rng.below(100)).cast_signed();
        self.outcome.clock_jumps += 1;
        if self.rng.once_in(2) { -by } else { by }
    }

    fn correct_clocks(&mut self) {
        self.common_skew = 0;
        let skews: Vec<i64> = (0..self.hosts.len()).map(|_| self.small_skew()).collect();
        for (host, skew) in self.hosts.values().zip(skews) {
            host.set_skew(skew);
        }
    }

    pub(super) fn small_skew(&mut self) -> i64 {
        self.rng.below(2 * SMALL_SKEW_S.unsigned_abs() + 1).cast_signed() - SMALL_SKEW_S
    }

    async fn change_members(&mut self) -> Result<(), Broken> {
        if self.change.is_some() || self.leader().is_none() {
            return Ok(());
        }
        let voters: Vec<MemberId> = self.expected.voters.iter().copied().collect();
        if voters.len() > MEMBERS_MIN && self.rng.once_in(2) {
            let place = usize::try_from(self.rng.below(voters.len() as u64)).unwrap_or(0);
            self.change(MembershipChange::Remove(voters[place]));
        } else if voters.len() < MEMBERS_MAX {
            let id = self.new_host();
            self.start(id).await?;
            self.change(MembershipChange::Add(id));
        }
        Ok(())
    }

    /// Stops a removed manager. Until then it continues as if it were a member.
    async fn stop_removed(&mut self) -> Result<(), Broken> {
        let removed = self.hosts.values_mut().find(|host| host.removed && host.replica.is_some());
        if let Some(host) = removed
            && let Err(what) = host.stop(&self.bus).await
            && host.pending_fault.is_none()
        {
            return Err((Invariant::Alive, format!("manager {} does not stop: {what}", host.id)));
        }
        Ok(())
    }

    /// Cuts the power of all machines at once.
    fn cut_all_power(&mut self) {
        for host in self.hosts.values_mut().filter(|host| host.replica.is_some()) {
            host.crash(&self.bus, true);
            self.outcome.power_cuts += 1;
        }
    }
}

/// The regular difference of the clocks, in seconds.
pub(super) const SMALL_SKEW_S: i64 = 20;
/// A disk has a few hundred operations in a run.
const OPERATIONS: u64 = 800;
/// Fewer voters remain only if a change has an unknown outcome.
const MEMBERS_MIN: usize = 3;
const MEMBERS_MAX: usize = 6;
