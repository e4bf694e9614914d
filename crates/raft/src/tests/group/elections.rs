//! How soon a leader is replaced, on the paused clock.

use super::*;

#[tokio::test(start_paused = true)]
async fn a_transfer_needs_no_timeout_and_leaves_no_proposal_undecided() {
    let mut group = Group::of_three().await;
    for voters in [3, 4, 5] {
        if voters > 3 {
            group.start(voters).await;
            let leader = group.leader().await;
            leader.add_learner(voters, Member::at(format!("m{voters}:1"))).await.unwrap();
            leader.promote(voters).await.unwrap();
        }
        // A leader that was just elected refuses its own vote.
        for (round, pause) in
            [limits::LONGEST_LOG_FIRST, Duration::ZERO, limits::PROBATION].into_iter().enumerate()
        {
            sleep(pause).await;
            let (leader, name) = (group.leader().await, format!("web-{voters}-{round}"));
            let (is_done, begin) = tokio::join!(leader.transfer_leadership(), last_commit(&leader, &name));
            propose(&group.leader().await, &name).await.unwrap();
            assert!(
                is_done && !leader.leads() && begin.elapsed() < Duration::from_millis(300),
                "{name}: {:?}",
                begin.elapsed()
            );
        }
    }
}

/// Proposes until `leader` refuses, and returns the time of its last commit. No outcome may be unknown.
async fn last_commit(leader: &Replica<Ledger>, name: &str) -> Instant {
    let mut last = Instant::now();
    loop {
        sleep(Duration::from_millis(20)).await;
        match leader.propose(&format!("{name}-{last:?}")).await {
            Ok(_) => last = Instant::now(),
            Err(ProposeError::NotLeading { .. }) => return last,
            Err(error) => panic!("{name}: {error}"),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn leaders_that_restart_in_quick_succession_leave_no_gap() {
    let mut group = Group::of_three().await;
    sleep(limits::LONGEST_LOG_FIRST).await;
    for (round, off) in [0, 0, 2, 2, 0].into_iter().enumerate() {
        let leader = group.leader().await;
        let member = leader.status().member;
        assert!(leader.transfer_before_stop().await, "round {round}");
        group.stop(member).await;
        let begin = Instant::now();
        propose(&group.leader().await, &format!("web-{round}")).await.unwrap();
        assert!(begin.elapsed() < Duration::from_millis(300), "round {round}: {:?}", begin.elapsed());
        sleep(Duration::from_secs(off)).await;
        group.start(member).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_successor_gets_no_rival() {
    // Up to the longest supported round trip.
    for delay in (50..=250).step_by(50) {
        let group = Group::of_three().await;
        sleep(limits::LONGEST_LOG_FIRST).await;
        let leader = group.leader().await;
        let Status { member, term, .. } = leader.status();
        let successor = if member == 1 { 2 } else { 1 };
        group.bus.0.lock().delays.insert(successor, Duration::from_millis(delay));
        assert!(leader.transfer_leadership().await, "{delay} ms");
        group.stop(member).await;
        propose(&group.replica(successor), "web").await.unwrap();
        assert_eq!(group.replica(successor).status().term, term + 1, "{delay} ms");
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_goes_on_if_nobody_takes_over_and_only_it_can_ask() {
    let group = Group::of_three().await;
    sleep(limits::LONGEST_LOG_FIRST).await;
    let leader = group.leader().await;
    let Status { member, term, .. } = leader.status();
    group.cut(member, true);
    assert!(!leader.transfer_leadership().await);
    group.cut(member, false);
    let follower = member % 3 + 1;
    for (term, from) in [(term - 1, member), (term + 1, member), (term, follower % 3 + 1)] {
        let request = message::encode_stand(follower, &crate::types::Vote::new_committed(term, from));
        assert_eq!(
            group.replica(follower).answer(&request).await.unwrap(),
            message::encode_stand_answer(false)
        );
    }
    propose(&leader, "web").await.unwrap();
    assert_eq!(leader.status().term, term);
}

#[tokio::test(start_paused = true)]
async fn a_lost_leader_is_replaced_when_its_lease_ends() {
    let group = Group::of_three().await;
    sleep(limits::LONGEST_LOG_FIRST).await;
    group.stop(group.leader().await.status().member).await;
    let begin = Instant::now();
    group.leader().await;
    assert!(
        (limits::ELECTION_MAX..Duration::from_millis(1_500)).contains(&begin.elapsed()),
        "{:?}",
        begin.elapsed()
    );
}
