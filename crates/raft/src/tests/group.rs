//! Three replicas over an in-process bus: elections, failover, learners, membership changes.

mod elections;

use std::collections::{BTreeMap, BTreeSet};

use async_trait::async_trait;
use parking_lot::Mutex as StdMutex;
use tokio::time::{Instant, sleep};

use super::*;
use crate::rpc::message;

/// The running replicas and the partitioned ones.
#[derive(Clone, Default)]
struct Bus(Arc<StdMutex<Switchboard>>);

#[derive(Default)]
struct Switchboard {
    replicas: BTreeMap<MemberId, Replica<Ledger>>,
    cut: BTreeSet<MemberId>,
    /// Senders that do not reach a member, and that member.
    broken: BTreeSet<(MemberId, MemberId)>,
    /// The members that received a snapshot.
    snapshots: BTreeSet<MemberId>,
    /// The number of snapshots sent, and whether they are being delayed.
    sent: usize,
    slow: bool,
    /// How long the messages of a sender take.
    delays: BTreeMap<MemberId, Duration>,
}

/// One member's connection to the bus.
#[derive(Clone)]
struct Wire {
    own: MemberId,
    bus: Bus,
}

impl Wire {
    fn reach(&self, target: MemberId, member: &Member) -> Result<Replica<Ledger>, PeerError> {
        let board = self.bus.0.lock();
        if board.cut.contains(&self.own)
            || board.cut.contains(&target)
            || board.broken.contains(&(self.own, target))
        {
            return Err(PeerError::Unreachable("cut off".to_owned()));
        }
        assert!(member.address.is_empty() || member.address.starts_with(&format!("m{target}")));
        let found = board.replicas.get(&target).cloned();
        found.ok_or_else(|| PeerError::Unreachable("not running".to_owned()))
    }
}

fn refused(error: AnswerError) -> PeerError {
    PeerError::Refused(error.to_string())
}

#[async_trait]
impl Peers for Wire {
    async fn call(&self, target: MemberId, member: &Member, message: Vec<u8>) -> Result<Vec<u8>, PeerError> {
        assert_eq!(sender_of(&message).unwrap(), self.own);
        let delay = self.bus.0.lock().delays.get(&self.own).copied();
        if let Some(delay) = delay {
            sleep(delay).await;
        }
        self.reach(target, member)?.answer(&message).await.map_err(refused)
    }

    async fn send_snapshot(
        &self,
        target: MemberId,
        member: &Member,
        head: Vec<u8>,
        mut outgoing: Outgoing,
    ) -> Result<Vec<u8>, PeerError> {
        let replica = self.reach(target, member)?;
        {
            let mut board = self.bus.0.lock();
            board.snapshots.insert(target);
            board.sent += 1;
        }
        while self.bus.0.lock().slow {
            sleep(Duration::from_millis(5)).await;
        }
        let mut receiving = replica.receive_snapshot(&head).map_err(refused)?;
        while let Some(chunk) = outgoing.next_chunk().map_err(|e| PeerError::Refused(e.to_string()))? {
            receiving.accept(&chunk).map_err(refused)?;
        }
        receiving.finish().await.map_err(refused)
    }
}

const CADENCE: Cadence =
    Cadence { commands: 8, barrier: 7, snapshot: 9, keep: 4, purge: 3, retention: Duration::from_secs(5) };

struct Group {
    bus: Bus,
    times: BTreeMap<MemberId, Time>,
    storages: BTreeMap<MemberId, tempfile::TempDir>,
}

impl Group {
    fn new() -> Group {
        Group { bus: Bus::default(), times: BTreeMap::new(), storages: BTreeMap::new() }
    }

    /// Opens a member, with its former storage if it has one.
    async fn start(&mut self, id: MemberId) -> Replica<Ledger> {
        let directory = self.storages.entry(id).or_insert_with(|| tempfile::tempdir().unwrap());
        let storage = Storage::in_directory(&directory.path().join("manager")).unwrap();
        let time = self.times.entry(id).or_insert_with(|| Time::at(1_000));
        let wire = Wire { own: id, bus: self.bus.clone() };
        let replica = Replica::join_group(storage, time.clock(), CADENCE, id, wire).await.unwrap();
        self.bus.0.lock().replicas.insert(id, replica.clone());
        replica
    }

    async fn stop(&self, id: MemberId) {
        let replica = self.bus.0.lock().replicas.remove(&id).unwrap();
        replica.shutdown().await.unwrap();
    }

    fn cut(&self, id: MemberId, cut: bool) {
        let mut board = self.bus.0.lock();
        let _ = if cut { board.cut.insert(id) } else { board.cut.remove(&id) };
    }

    fn replicas(&self) -> Vec<Replica<Ledger>> {
        self.bus.0.lock().replicas.values().cloned().collect()
    }

    fn replica(&self, id: MemberId) -> Replica<Ledger> {
        self.bus.0.lock().replicas[&id].clone()
    }

    /// Three voters.
    async fn of_three() -> Group {
        let mut group = Group::new();
        let first_member = group.start(1).await;
        first_member.initialize().await.unwrap();
        first_member.set_address(1, "m1:1").await.unwrap();
        for id in [2, 3] {
            group.start(id).await;
            first_member.add_learner(id, Member::at(format!("m{id}:1"))).await.unwrap();
            first_member.promote(id).await.unwrap();
        }
        group
    }

    /// The replica that can confirm its leadership.
    async fn leader(&self) -> Replica<Ledger> {
        let begin = Instant::now();
        loop {
            for replica in self.replicas() {
                if replica.read_index().await.is_ok() {
                    return replica;
                }
            }
            assert!(begin.elapsed() < Duration::from_secs(60), "no leader: {:?}", self.replicas());
            sleep(Duration::from_millis(20)).await;
        }
    }

    /// Waits until every replica has what the leader has.
    async fn level(&self) {
        let index = self.leader().await.read_index().await.unwrap();
        for replica in self.replicas() {
            assert!(replica.wait_applied(index, Duration::from_secs(60)).await, "{replica:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn i10_a_member_that_crashes_and_finds_no_majority_has_the_last_entry() {
    let group = Group::of_three().await;
    // Two, because a barrier may follow one of them.
    for name in ["web-1", "web-2"] {
        propose(&group.leader().await, name).await.unwrap();
        group.level().await;
        sleep(3 * limits::HEARTBEAT).await;
        for (id, directory) in &group.storages {
            let (mut alone, copy) = (Group::new(), tempfile::tempdir().unwrap());
            let (from, to) = (directory.path().join("manager"), copy.path().join("manager"));
            std::fs::create_dir(&to).unwrap();
            for file in std::fs::read_dir(from).unwrap().flatten().filter(|file| file.path().is_file()) {
                std::fs::copy(file.path(), to.join(file.file_name())).unwrap();
            }
            alone.storages.insert(*id, copy);
            let applied = *alone.start(*id).await.applied().borrow();
            assert_eq!(applied, *group.replica(*id).applied().borrow(), "{name} at {id}");
            alone.stop(*id).await;
        }
    }
}

async fn eventually(what: &str, mut holds: impl FnMut() -> bool) {
    let begin = Instant::now();
    while !holds() {
        assert!(begin.elapsed() < Duration::from_secs(60), "timeout: {what}");
        sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test]
async fn three_replicas_agree_and_only_the_leader_accepts_proposals() {
    let group = Group::of_three().await;
    let leader = group.leader().await;
    assert_eq!(propose(&leader, "web-1").await, Ok((1, 1_000)));
    let committed = leader.propose_encoded(b"web-2".to_vec()).await.unwrap();
    assert_eq!(committed.reply, Ok((2, 1_000)));
    for replica in group.replicas() {
        assert!(replica.wait_applied(committed.index, Duration::from_secs(60)).await);
        assert_eq!(names(&replica.view().unwrap()), 2);
        assert_eq!(*replica.revision().borrow(), 2);
        let members = replica.members();
        assert!(members.iter().all(|member| member.voter && member.address.ends_with(":1")), "{members:?}");
    }
    let leads = leader.status().member;
    let matched: Vec<_> = leader.members().iter().map(|member| member.matched.is_some()).collect();
    assert_eq!(matched, [true; 3]);
    for replica in group.replicas().iter().filter(|replica| replica.status().member != leads) {
        eventually("the leader is known", || replica.status().leader == Some(leads)).await;
        assert_eq!(replica.status().leader_address, Some(format!("m{leads}:1")));
        let error = replica.propose(&"web-3".to_owned()).await.unwrap_err();
        assert_eq!(error, ProposeError::NotLeading { leader: Some(leads) });
        let error = replica.read_index().await.unwrap_err();
        assert_eq!(error, ProposeError::NotLeading { leader: Some(leads) });
        let error = replica.remove(1).await.unwrap_err();
        assert_eq!(error, MembershipError::NotLeading { leader: Some(leads) });
    }
}

#[tokio::test]
async fn a_dead_leader_is_replaced_and_can_return() {
    let mut group = Group::of_three().await;
    let leader = group.leader().await;
    propose(&leader, "web-1").await.unwrap();
    let stopped = leader.status().member;
    group.stop(stopped).await;
    let next = group.leader().await;
    assert_ne!(next.status().member, stopped);
    assert_eq!(propose(&next, "web-1").await, Err("taken"));
    assert_eq!(propose(&next, "web-2").await, Ok((2, 1_000)));
    let back = group.start(stopped).await;
    group.level().await;
    assert_eq!(names(&back.view().unwrap()), 2);
}

#[tokio::test]
async fn a_partitioned_leader_acknowledges_nothing() {
    let group = Group::of_three().await;
    let old = group.leader().await;
    propose(&old, "web-1").await.unwrap();
    let id = old.status().member;
    group.cut(id, true);
    // The entry is in its log, and perhaps in no other.
    let error = old.propose(&"lost".to_owned()).await.unwrap_err();
    assert_eq!(error, ProposeError::Unknown);
    // By now it has noticed the partition.
    let error = old.propose(&"never".to_owned()).await.unwrap_err();
    assert_eq!(error, ProposeError::NotLeading { leader: None });
    assert_eq!(old.read_index().await.unwrap_err(), ProposeError::NotLeading { leader: None });
    assert!(old.status().quorum_silence.unwrap() > limits::QUORUM_SILENCE);
    let new = group.leader().await;
    assert_ne!(new.status().member, id);
    assert_eq!(propose(&new, "web-2").await, Ok((2, 1_000)));
    group.cut(id, false);
    group.level().await;
    assert!(!group.replica(id).status().leading);
    for replica in group.replicas() {
        assert_eq!(names(&replica.view().unwrap()), 2, "{replica:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_follower_that_was_cut_off_does_not_depose_the_leader() {
    let group = Group::of_three().await;
    group.level().await;
    let before = group.leader().await.status();
    let follower = before.member % 3 + 1;
    group.cut(follower, true);
    sleep(10 * limits::ELECTION_MAX).await;
    let alone = group.replica(follower);
    assert_eq!((alone.status().term, alone.status().leader), (before.term, None));
    assert_eq!(alone.read_index().await, Err(ProposeError::NotLeading { leader: None }));
    // It reaches the others again, but the leader does not reach it yet.
    group.bus.0.lock().broken.insert((before.member, follower));
    group.cut(follower, false);
    sleep(10 * limits::ELECTION_MAX).await;
    group.bus.0.lock().broken.clear();
    propose(&group.leader().await, "web-1").await.unwrap();
    group.level().await;
    let after = group.leader().await.status();
    assert_eq!((after.member, after.term), (before.member, before.term));
}

#[tokio::test(start_paused = true)]
async fn a_member_that_lacks_entries_is_no_candidate() {
    let group = Group::of_three().await;
    group.level().await;
    let leader = group.leader().await;
    let before = leader.status();
    let (behind, complete) = (before.member % 3 + 1, (before.member + 1) % 3 + 1);
    group.cut(behind, true);
    propose(&leader, "web-1").await.unwrap();
    // The only one that can win waits, as after a restart.
    let waiting = group.replica(complete).inner.probation.installing();
    group.stop(before.member).await;
    group.cut(behind, false);
    sleep(10 * limits::ELECTION_MAX).await;
    assert_eq!(group.replica(behind).status().term, before.term);
    drop(waiting);
    let after = group.leader().await.status();
    assert_eq!((after.member, after.term), (complete, before.term + 1));
}

#[tokio::test(start_paused = true)]
async fn i4_a_restored_member_waits_for_the_only_one_with_a_committed_entry() {
    let mut group = Group::of_three().await;
    group.level().await;
    let leader = group.leader().await;
    let restored = leader.status().member;
    let (behind, complete) = (restored % 3 + 1, (restored + 1) % 3 + 1);
    let files =
        ["log.redb", "state.redb"].map(|file| group.storages[&restored].path().join("manager").join(file));
    let copies = files.each_ref().map(|file| std::fs::read(file).unwrap());
    group.cut(behind, true);
    let committed = leader.propose_encoded(b"web-1".to_vec()).await.unwrap();
    assert!(group.replica(complete).wait_applied(committed.index, limits::PROPOSE).await);
    // It is no candidate until long after the other one's probation.
    let waiting = group.replica(complete).inner.probation.installing();
    group.stop(restored).await;
    files.iter().zip(copies).for_each(|(file, copy)| std::fs::write(file, copy).unwrap());
    group.start(restored).await;
    group.cut(behind, false);
    sleep(limits::PROBATION + 2 * limits::ELECTION_MAX).await;
    drop(waiting);
    assert_eq!(propose(&group.leader().await, "web-1").await, Err("taken"));
}

#[tokio::test]
async fn a_learner_receives_a_snapshot_and_votes_only_after_it_has_caught_up() {
    let mut group = Group::of_three().await;
    let leader = group.leader().await;
    for n in 0..60 {
        propose(&leader, &format!("node-{n}")).await.unwrap();
    }
    // No replica runs under that number yet: it stays a learner.
    let adding = tokio::spawn({
        let leader = leader.clone();
        async move { leader.add_learner(4, Member::at("m4:1")).await }
    });
    eventually("the learner is known", || leader.members().len() == 4).await;
    assert!(!leader.members()[3].voter);
    let error = leader.promote(4).await.unwrap_err();
    assert!(matches!(error, MembershipError::NotCaughtUp { id: 4, .. }), "{error}");
    let learner = group.start(4).await;
    adding.await.unwrap().unwrap();
    assert!(group.bus.0.lock().snapshots.contains(&4), "the log had been purged");
    assert!(!learner.status().voter);
    leader.promote(4).await.unwrap();
    group.level().await;
    eventually("it votes", || learner.status().voter).await;
    assert_eq!(names(&learner.view().unwrap()), 60);
    // A restart after a snapshot keeps the state.
    group.stop(4).await;
    propose(&leader, "later").await.unwrap();
    let learner = group.start(4).await;
    group.level().await;
    assert_eq!(names(&learner.view().unwrap()), 61);
}

/// The snapshot's transfer takes longer than the log keeps entries; the entries committed meanwhile are still
/// there.
#[tokio::test]
async fn a_learner_receives_one_snapshot_under_load() {
    let mut group = Group::of_three().await;
    let leader = group.leader().await;
    for n in 0..60 {
        propose(&leader, &format!("node-{n}")).await.unwrap();
    }
    group.bus.0.lock().slow = true;
    let learner = group.start(4).await;
    let adding = tokio::spawn({
        let leader = leader.clone();
        async move { leader.add_learner(4, Member::at("m4:1")).await }
    });
    let bus = group.bus.clone();
    eventually("the snapshot is being sent", || bus.0.lock().sent == 1).await;
    for n in 60..160 {
        propose(&leader, &format!("node-{n}")).await.unwrap();
    }
    bus.0.lock().slow = false;
    adding.await.unwrap().unwrap();
    group.level().await;
    assert_eq!(names(&learner.view().unwrap()), 160);
    assert_eq!(bus.0.lock().sent, 1);
}

#[tokio::test]
async fn a_member_that_was_offline_for_long_receives_a_snapshot() {
    let mut group = Group::of_three().await;
    let leader = group.leader().await;
    let away = if leader.status().member == 3 { 2 } else { 3 };
    propose(&leader, "before").await.unwrap();
    group.stop(away).await;
    for n in 0..60 {
        propose(&leader, &format!("node-{n}")).await.unwrap();
    }
    let begin = Instant::now();
    loop {
        // On a busy machine the leader may have changed; the new one will send the snapshot.
        let leader = group.leader().await;
        if leader.inner.storage.entries(..).unwrap().len() < 30 {
            break;
        }
        assert!(begin.elapsed() < Duration::from_secs(60), "the log is never purged");
        // If a purge was in progress when the last entry was written, only a further entry starts the next
        // one.
        let _ = propose(&leader, "before").await;
        sleep(Duration::from_millis(20)).await;
    }
    group.start(away).await;
    group.level().await;
    assert!(group.bus.0.lock().snapshots.contains(&away));
    assert_eq!(names(&group.replica(away).view().unwrap()), 61);
}

#[tokio::test]
async fn members_can_be_removed_even_the_leader_but_not_the_last_one() {
    let group = Group::of_three().await;
    let leader = group.leader().await;
    let first = leader.status().member;
    let error = leader.remove(9).await.unwrap_err();
    assert_eq!(error, MembershipError::NotAMember { id: 9, members: vec![1, 2, 3] });
    leader.remove(first).await.unwrap();
    group.stop(first).await;
    let leader = group.leader().await;
    assert_eq!(leader.members().len(), 2);
    propose(&leader, "web-1").await.unwrap();
    let second = leader.members().iter().map(|member| member.id).find(|id| *id != leader.status().member);
    let second = second.unwrap();
    leader.set_address(second, format!("m{second}:2")).await.unwrap();
    assert!(leader.members().iter().any(|member| member.address == format!("m{second}:2")));
    propose(&leader, "web-2").await.unwrap();
    leader.remove(second).await.unwrap();
    group.stop(second).await;
    assert_eq!(propose(&leader, "web-3").await, Ok((3, 1_000)));
    let last = leader.status().member;
    assert_eq!(leader.remove(last).await, Err(MembershipError::LastVoter { id: last }));
}

#[tokio::test]
async fn a_voter_that_the_majority_needs_cannot_be_removed() {
    let group = Group::of_three().await;
    let leader = group.leader().await;
    let own = leader.status().member;
    let others: Vec<MemberId> = (1..=3).filter(|id| *id != own).collect();
    group.stop(others[0]).await;
    let silent = || leader.silences()[&others[0]] > limits::QUORUM_SILENCE;
    eventually("its silence is noticed", silent).await;
    for id in [others[1], own] {
        let refused = leader.remove(id).await;
        let expected = MembershipError::TooFewLeft { id, voters: 2, silent: vec![others[0]] };
        assert_eq!(refused, Err(expected));
    }
    propose(&leader, "web-1").await.unwrap();
    leader.remove(others[0]).await.unwrap();
    leader.remove(others[1]).await.unwrap();
    propose(&leader, "web-2").await.unwrap();
}

#[tokio::test]
async fn a_leader_whose_clock_is_off_is_replaced() {
    let group = Group::of_three().await;
    let leader = group.leader().await;
    propose(&leader, "web-1").await.unwrap();
    let off = leader.status().member;
    group.times[&off].set(1_000_000);
    let error = leader.propose(&"web-2".to_owned()).await.unwrap_err();
    assert!(matches!(error, ProposeError::ClockJumped { own: 1_000_000, known: 1_000..=1_090 }), "{error}");
    let next = group.leader().await;
    assert_ne!(next.status().member, off);
    let (revision, at) = propose(&next, "web-2").await.unwrap();
    assert_eq!((revision, at), (2, 1_000));
    // Two against one: it is enough that most of the others agree with the leader.
    let other = (1..=3).find(|id| *id != off && *id != next.status().member).unwrap();
    group.times[&off].set(1_000);
    group.times[&other].set(1_000_000);
    group.level().await;
    assert_eq!(propose(&group.leader().await, "web-3").await, Ok((3, 1_000)));
}

#[tokio::test]
async fn messages_for_another_member_are_refused() {
    let group = Group::of_three().await;
    let vote = message::Candidacy { vote: openraft::Vote::new(99, 2), last_log_id: None };
    let error = group.replica(1).answer(&message::encode_vote_request(3, &vote)).await.unwrap_err();
    assert_eq!(error.to_string(), "the message is for manager 3, this is manager 1");
}

#[tokio::test]
async fn a_restarted_leader_returns_no_stale_read_index() {
    let mut group = Group::of_three().await;
    let leader = group.leader().await;
    propose(&leader, "web-1").await.unwrap();
    let committed = leader.propose_encoded(b"web-2".to_vec()).await.unwrap();
    let id = leader.status().member;
    group.stop(id).await;
    // It still leads in its term, but may know an older commit index than before.
    let back = group.start(id).await;
    let begin = Instant::now();
    let index = loop {
        match back.read_index().await {
            Ok(index) => break index,
            Err(ProposeError::NotLeading { leader: Some(_) }) => return,
            Err(error) => assert!(begin.elapsed() < Duration::from_secs(60), "{error}"),
        }
        sleep(Duration::from_millis(5)).await;
    };
    assert!(index >= committed.index, "{index} is before {}", committed.index);
}

#[tokio::test(start_paused = true)]
async fn a_read_outlasts_followers_that_are_slow_for_a_moment() {
    let group = Group::of_three().await;
    group.level().await;
    let leader = group.leader().await;
    group.bus.0.lock().delays.insert(leader.status().member, 2 * limits::HEARTBEAT);
    let recover = async {
        sleep(limits::HEARTBEAT / 2).await;
        group.bus.0.lock().delays.clear();
    };
    tokio::join!(leader.read_index(), recover).0.unwrap();
}
