//! A rotation that finishes by itself, and which nodes follow it.

use super::*;
use crate::manager::tests::SingleManager;
use crate::root::followers::Followers;
use crate::state::view::Connected;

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
async fn nodes_count_by_what_they_have_and_what_their_version_can_follow() {
    let cluster = SingleManager::start().await;
    let context = cluster.manager.context();
    let before = context.publisher.current().epoch();
    rotate(&cluster, Step::Begin).await;
    let after = context.publisher.current().epoch();
    let presence = |epoch: Epoch, follows_roots| v1::Presence {
        enforced: Some(certus_wire::epoch_to_wire(epoch)),
        follows_roots,
        ..v1::Presence::default()
    };
    let node = |id: &str| format!("spiffe://prod/worker/{id}").parse::<SpiffeId>().unwrap();
    let connected = Connected::from(
        [
            (node("late"), presence(before, true)),
            (node("new"), presence(after, true)),
            (node("old"), presence(after, false)),
        ]
        .map(|(node, presence)| (node.into(), presence.into())),
    );
    let followers = context.state.read(|view| Followers::read(view, &connected)).unwrap();
    let shown = followers.added_to(v1::RootRotation::default());
    assert_eq!((shown.following, shown.behind), (1, 2));
    let behind = shown.nodes_behind.iter().map(|behind| (behind.node.as_str(), behind.older_version));
    let expected = [("spiffe://prod/worker/late", false), ("spiffe://prod/worker/old", true)];
    assert_eq!(behind.collect::<Vec<_>>(), expected);
    cluster.manager.shutdown().await.unwrap();
}
