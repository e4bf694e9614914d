//! Who learns of a change, and which of a worker's reports counts.

use super::*;

const NOW: UnixTime = UnixTime::from_secs(1_000);

/// A worker that is a member of `pay`, unless its name is `outsider`.
fn replica(node: &str, since: i64, address: &str) -> v1::NodeServices {
    let offered = v1::Replica {
        service: "pay".into(),
        node: node.into(),
        address: address.into(),
        ..Default::default()
    };
    let member_of = Vec::from_iter((node != "outsider").then(|| "pay".to_owned()));
    v1::NodeServices { node: node.into(), offered: vec![offered], member_of, since, ..Default::default() }
}

fn caller(directory: &Directory, node: &str, service: &str) -> Arc<Mailbox> {
    let mailbox = Arc::<Mailbox>::default();
    directory.record(
        1,
        &mailbox,
        v1::NodeServices { node: node.into(), called: vec![service.into()], ..Default::default() },
    );
    assert_eq!((mailbox.next_change().as_deref(), mailbox.next_change()), (Some(service), None));
    mailbox
}

fn addresses(directory: &Directory) -> Vec<String> {
    directory.listing("pay".into()).replicas.into_iter().map(|replica| replica.address).collect()
}

fn from_manager(directory: &Directory, manager: MemberId, report: v1::NodeServices) {
    directory.apply(manager, v1::DirectoryChanges { nodes: vec![report] });
}

#[test]
fn only_the_callers_of_a_service_hear_of_its_members_and_not_of_their_connections() {
    let directory = Directory::default();
    let (concerned, other) = (caller(&directory, "api", "pay"), caller(&directory, "web", "mail"));
    directory.record(2, &Arc::default(), replica("outsider", 0, "x:1"));
    assert_eq!(concerned.next_change(), None);
    let mut report = replica("pay-1", 0, "a:1");
    from_manager(&directory, 2, report.clone());
    assert_eq!((concerned.next_change().as_deref(), other.next_change()), (Some("pay"), None));
    assert_eq!(addresses(&directory), ["a:1"]);
    report.offered[0].connections = 7;
    from_manager(&directory, 2, report);
    assert_eq!(concerned.next_change(), None);
}

#[test]
fn the_newest_stream_of_a_worker_counts_in_whatever_order_the_managers_tell_of_it() {
    let left = v1::NodeServices { left_at: Some(5), ..replica("pay-1", 1, "old:1") };
    let (old, new) = ((2, replica("pay-1", 1, "old:1")), (3, replica("pay-1", 2, "new:1")));
    for order in [[&old, &new, &(2, left.clone())], [&old, &(2, left.clone()), &new], [&new, &old, &old]] {
        let directory = Directory::default();
        order.iter().for_each(|(manager, report)| from_manager(&directory, *manager, report.clone()));
        assert_eq!(addresses(&directory), ["new:1"]);
    }
}

#[test]
fn a_worker_that_has_left_is_shown_for_a_while_unless_it_was_drained() {
    for is_drained in [false, true] {
        let (directory, mut report) = (Directory::default(), replica("pay-1", 0, "a:1"));
        let drained = v1::Explanation { code: error_code::DRAINED.number().into(), ..Default::default() };
        report.offered[0].down = is_drained.then_some(drained);
        directory.record(2, &Arc::default(), report);
        directory.left("pay-1", 1, NOW);
        assert_eq!(addresses(&directory), ["a:1"], "an older stream has ended");
        directory.left("pay-1", 2, NOW);
        assert!(addresses(&directory).is_empty());
        assert_eq!(directory.services(|_| true).len(), usize::from(!is_drained));
        directory.sweep(UnixTime::from_secs(NOW.secs() + KEPT_SECS + 1));
        let state = directory.0.lock();
        assert!(state.nodes.is_empty() && state.services.is_empty() && state.streams.is_empty());
    }
}
