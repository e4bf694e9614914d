//! A rotation that finishes by itself, and which nodes follow it.

use certus_ca::Withdrawal;
use certus_server_core::issuing::journal_seal::JournalSeal;
use certus_server_core::state::view::Connected;

use super::*;
use crate::manager::tests::SingleManager;
use crate::root::followers::Followers;

const OVERLAP: Lifetime = Lifetime::from_days(30);

async fn rotate(cluster: &SingleManager, step: Step) -> v1::RotateRootReply {
    let overlap_secs = OVERLAP.secs();
    let request = v1::RotateRootRequest { step: step.into(), overlap_secs, ..Default::default() };
    let rotated = cluster.manager.context().root_rotation.handle(request, cluster.identity.clone()).await;
    rotated.unwrap_or_else(|why| panic!("{why}"))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rotation_finishes_when_its_time_has_come() {
    let cluster = SingleManager::start().await;
    let context = cluster.manager.context();
    let state = &context.state;
    let pass = async |now| {
        let is_done = crate::life_cycle::Leader::new(now).pass(context, now).await.unwrap();
        context.trust.apply().unwrap();
        is_done
    };
    let begun = rotate(&cluster, Step::Begin).await;
    let trusted = || {
        let current = context.publisher.current();
        current.bundle().roots().iter().map(certus_pki::Root::key_hash).collect::<Vec<_>>()
    };
    let [root, former] =
        [&begun.root, &begun.former].map(|der| Certificate::from_der(der).unwrap().key_hash());
    assert!(!pass(state.now().plus(Lifetime::from_days(29))).await);
    assert_eq!(trusted(), [root, former]);
    let later = state.now().plus(OVERLAP);
    assert!(pass(later).await);
    assert_eq!(trusted(), [root]);
    assert!(!pass(later).await);
    assert_eq!(trusted(), [root], "nothing is left to finish");
    cluster.manager.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_count_by_what_they_have() {
    let cluster = SingleManager::start().await;
    let context = cluster.manager.context();
    let before = context.publisher.current().epoch();
    rotate(&cluster, Step::Begin).await;
    let after = context.publisher.current().epoch();
    let presence = |epoch: Epoch| v1::Presence {
        enforced: Some(certus_wire::epoch_to_wire(epoch)),
        ..v1::Presence::default()
    };
    let node = |id: &str| format!("spiffe://prod/worker/{id}").parse::<SpiffeId>().unwrap();
    let connected = Connected::from(
        [(node("late"), presence(before)), (node("new"), presence(after))]
            .map(|(node, presence)| (node.into(), presence.into())),
    );
    let followers = context.state.read(|view| Followers::read(view, &connected)).unwrap();
    let shown = followers.added_to(v1::RootRotation::default());
    assert_eq!((shown.following, shown.behind), (1, 1));
    assert_eq!(shown.nodes_behind[0].node, "spiffe://prod/worker/late");
    cluster.manager.shutdown().await.unwrap();
}

/// The lock stands for the seconds in which the peers of 10,000 connections are verified again.
#[test]
fn the_only_thread_of_a_manager_commits_while_a_change_of_trust_is_applied() {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let cluster = runtime.block_on(SingleManager::start());
    let context = Arc::clone(cluster.manager.context());
    let trust = context.trust.clone();
    let applying = trust.applying.lock();
    let node = cluster.identity.clone();
    let change = Command::Direct { by: node.clone(), node, directive: certus_pki::Directive::RenewNow };
    let (committed, commits) = std::sync::mpsc::channel();
    runtime.spawn(async move {
        for _ in 0..3 {
            context.state.propose(&change).await.unwrap();
        }
        committed.send(()).unwrap();
    });
    commits.recv_timeout(std::time::Duration::from_secs(60)).unwrap();
    drop(applying);
    runtime.block_on(cluster.manager.shutdown()).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn i10_watchers_share_no_bundle_or_journal_from_before_a_change() {
    let cluster = SingleManager::start().await;
    let context = cluster.manager.context();
    let seal = JournalSeal::of(&context.dir, &cluster.identity.cluster).unwrap();
    let trusted_and_ended = async || {
        let view = context.state.replica.view().unwrap();
        let [journal, again] = [(); 2].map(|()| seal.entries_after(&view, 0).unwrap());
        assert!(Arc::ptr_eq(&journal, &again));
        let bundle = context.fan_out.bundle(&context.state).await.unwrap();
        let entries = certus_ca::journal::after(&view, 0).unwrap();
        assert_eq!((*journal).as_ref().unwrap().entries.len(), entries.len());
        // The issuer that is signed ahead gets its entry at any moment.
        let ended = entries.iter().filter(|row| matches!(row.entry.withdrawal, Withdrawal::RootEnded { .. }));
        ((*bundle).as_ref().unwrap().roots().len(), ended.count())
    };
    rotate(&cluster, Step::Begin).await;
    assert_eq!(trusted_and_ended().await, (2, 0));
    rotate(&cluster, Step::Finish).await;
    assert_eq!(trusted_and_ended().await, (1, 1), "the end of the former root");
    cluster.manager.shutdown().await.unwrap();
}
