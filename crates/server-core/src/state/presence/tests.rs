//! Arrivals, departures and reports of nodes, and the waits for them.

use super::*;

fn node(id: &str) -> SpiffeId {
    format!("spiffe://prod/worker/{id}").parse().unwrap()
}

const AT: UnixTime = UnixTime::from_secs(1_000);
const ONE: Epoch = Epoch { generation: 0, revision: 1 };

#[tokio::test]
async fn a_wait_ends_with_the_last_report() {
    let presence = Presence::new();
    let a = presence.arrived(&node("a"), AT, Epoch::default());
    let b = presence.arrived(&node("b"), AT, Epoch::default());
    presence.committed(ONE);
    let wait = presence.wait_enforced(ONE, Duration::from_secs(60));
    let reports = async {
        presence.reported(&node("a"), a, ONE, 2);
        tokio::task::yield_now().await;
        assert_eq!(presence.enforcement(ONE).pending, [node("b")]);
        presence.reported(&node("b"), b, ONE, 0);
    };
    let (seen, ()) = tokio::join!(wait, reports);
    assert_eq!((seen.enforced, seen.cut), (2, 2));
    assert!(seen.pending.is_empty() && seen.cut_after <= seen.took);
}

#[tokio::test(start_paused = true)]
async fn a_wait_ends_after_its_limit_and_names_pending_nodes() {
    let presence = Presence::new();
    presence.arrived(&node("a"), AT, Epoch::default());
    presence.committed(ONE);
    let seen = presence.wait_enforced(ONE, Duration::from_secs(1)).await;
    assert_eq!(seen.pending, [node("a")]);
}

#[test]
fn i10_a_node_in_a_later_generation_does_not_enforce() {
    let presence = Presence::new();
    presence.arrived(&node("a"), AT, ONE);
    presence.arrived(&node("b"), AT, Epoch { generation: 1, revision: 9 });
    assert!(!presence.lock().all_enforce(ONE));
    assert_eq!(presence.enforcement(ONE).pending, [node("b")]);
}

#[test]
fn i6_reported_numbers_cause_no_overflow() {
    let presence = Presence::new();
    let streams = ["a", "b"].map(|id| presence.arrived(&node(id), AT, Epoch::default()));
    presence.committed(ONE);
    presence.reported(&node("a"), streams[0], ONE, u32::MAX);
    presence.reported(&node("b"), streams[1], Epoch { revision: u64::MAX, ..ONE }, 7);
    let seen = presence.enforcement(ONE);
    assert_eq!((seen.enforced, seen.cut), (2, u32::MAX));
}

#[tokio::test]
async fn a_wait_skips_replaced_streams_and_disconnected_nodes() {
    let presence = Presence::new();
    presence.arrived(&node("a"), AT, Epoch::default());
    let again = presence.arrived(&node("a"), AT, ONE);
    let late = presence.arrived(&node("b"), AT, Epoch::default());
    assert!(!presence.lock().all_enforce(ONE));
    presence.reported(&node("a"), again, Epoch::default(), 0);
    let wait = presence.wait_enforced(ONE, Duration::from_secs(60));
    let (seen, ()) = tokio::join!(wait, async { presence.left(&node("b"), late, AT, None) });
    assert_eq!((seen.enforced, seen.pending.len()), (1, 0));
    presence.left(&node("a"), again, AT, None);
    assert!(presence.lock().nodes_by_epoch.is_empty() && presence.lock().all_enforce(ONE));
}

#[tokio::test]
async fn a_wait_includes_nodes_that_renew_and_skips_cut_ones() {
    let presence = Presence::new();
    let streams = ["a", "b"].map(|id| presence.arrived(&node(id), AT, Epoch::default()));
    presence.left(&node("a"), streams[0], AT, None);
    presence.committed(ONE);
    presence.left(&node("b"), streams[1], AT, None);
    let wait = presence.wait_enforced(ONE, Duration::from_secs(60));
    let (seen, ()) = tokio::join!(wait, async {
        tokio::task::yield_now().await;
        presence.arrived(&node("a"), AT, ONE);
    });
    assert_eq!((seen.enforced, seen.pending.len()), (1, 0));
    // The wait for a reconnection is short.
    presence.left(&node("a"), 3, AT, None);
    let second = Epoch { revision: 2, ..ONE };
    presence.committed(second);
    let seen = presence.wait_enforced(second, Duration::from_secs(60)).await;
    assert_eq!((seen.enforced, seen.pending.len()), (0, 0));
}

#[tokio::test]
async fn a_wait_includes_a_node_that_renewed_before_its_first_stream() {
    let presence = Presence::new();
    presence.renewed(&node("a"));
    presence.committed(ONE);
    let wait = presence.wait_enforced(ONE, Duration::from_secs(60));
    let (seen, ()) = tokio::join!(wait, async {
        tokio::task::yield_now().await;
        presence.arrived(&node("a"), AT, ONE);
    });
    assert_eq!(seen.enforced, 1);
}

#[test]
fn an_old_stream_that_ends_late_does_not_count() {
    let presence = Presence::new();
    let old = presence.arrived(&node("a"), AT, Epoch::default());
    let new = presence.arrived(&node("a"), AT, Epoch::default());
    presence.left(&node("a"), old, AT, None);
    assert_eq!(presence.connected().iter().map(|one| one.since).collect::<Vec<_>>(), [AT.secs()]);
    presence.left(&node("a"), new, AT, None);
    assert_eq!(presence.departed_at(&node("a")), Some(AT));
    presence.came_back(
        &[(node("a").into(), v1::Presence { since: AT.secs(), ..Default::default() }.into())].into(),
    );
    assert_eq!(presence.departed_at(&node("a")), None);
}

#[test]
fn a_node_is_expected_until_another_manager_than_its_own_has_it() {
    let [former, other, web] = ["manager/m1", "manager/m2", "worker/web"]
        .map(|path| format!("spiffe://prod/{path}").parse::<SpiffeId>().unwrap());
    let presence = Presence::new();
    presence.expect(&former, vec![web.clone()]);
    let arrived = [v1::Presence { node: web.to_string(), ..v1::Presence::default() }];
    presence.arrived_at(&former, &arrived);
    assert_eq!(presence.moving(), [web]);
    presence.arrived_at(&other, &arrived);
    assert_eq!(presence.moving(), []);
}

#[test]
fn a_list_of_connected_nodes_has_the_last_reports_and_does_not_change_later() {
    let presence = Presence::new();
    let old = presence.arrived(&node("a"), AT, Epoch::default());
    let new = presence.arrived(&node("a"), AT, Epoch::default());
    let before = presence.by_identity();
    presence.reported(&node("a"), new, ONE, 0);
    for (stream, kept) in [(new, 1), (old, 2)] {
        presence.gaps_reported(&node("a"), stream, Some(v1::Gaps { kept, ..Default::default() }));
    }
    let shown = [before, presence.by_identity()].map(|all| {
        let one = &all[&node("a")];
        (certus_wire::epoch(one.enforced.as_ref()), one.gaps.as_ref().map(|gaps| gaps.kept))
    });
    assert_eq!(shown, [(Epoch::default(), None), (ONE, Some(1))]);
    presence.left(&node("a"), new, AT, None);
    assert!(presence.by_identity().is_empty());
}
