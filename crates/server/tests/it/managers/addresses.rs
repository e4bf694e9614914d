//! Managers that join late, are replaced, change their address, or do not start at all.

use std::net::SocketAddr;

use certus_pki::{Explain, error_code};
use certus_server::{Manager, ManagerOptions};
use certus_testkit::cluster::{Cluster, eventually};
use certus_wire::v1;
use test_requirements::{free_address, takes_access_back};

/// More entries than a leader sends at a time.
const TOKENS: usize = 150;

/// Returns the number of tokens that the manager at `address` knows, or none if it does not reply.
async fn tokens_at(cluster: &Cluster, address: &str) -> Option<usize> {
    let request = v1::ListRequest { after: Vec::new(), limit: 0 };
    let listed = cluster.operator_at(address).cluster(async |mut c| c.list_tokens(request).await).await;
    listed.ok().map(|listed| listed.tokens.len())
}

#[tokio::test(flavor = "multi_thread")]
async fn i13_a_lagging_manager_follows_one_that_was_replaced_meanwhile() {
    let mut cluster = Cluster::start().await;
    cluster.join_manager("m2").await;
    cluster.join_manager("m3").await;
    cluster.voters(3).await;
    cluster.try_join_manager("m4", |options| options.voter = false).await.unwrap();
    cluster.stop_other("m4").await;
    for _ in 0..TOKENS {
        cluster.token(|_| ()).await;
    }
    cluster.replace_manager("m2").await;
    eventually("m2 is a voter, and the earlier voters are not needed", async || {
        let request = v1::PromoteManagerRequest { name: "m2".into() };
        let promoted = cluster.operator().api().cluster(async |mut c| c.promote_manager(request).await).await;
        promoted.is_ok_and(|promoted| promoted.votes)
    })
    .await;
    // m3 misses an entry and m1 is stopped, so only m2 can be elected.
    cluster.stop_other("m3").await;
    cluster.token(|_| ()).await;
    cluster.stop_manager().await;
    cluster.start_other("m3").await;
    eventually("m2 leads", async || leader(&cluster).await.is_some_and(|id| id.ends_with("/m2"))).await;
    cluster.start_manager().await;
    let second = cluster.other("m2").address().to_string();
    let all = tokens_at(&cluster, &second).await.unwrap();
    assert!(all > TOKENS);

    cluster.start_other("m4").await;
    let fourth = cluster.other("m4").address().to_string();
    eventually("m4 has caught up", async || tokens_at(&cluster, &fourth).await == Some(all)).await;
    // A manager that has just joined replies only once it has the complete state.
    cluster.join_manager("m5").await;
    let fifth = cluster.other("m5").address().to_string();
    assert_eq!(tokens_at(&cluster, &fifth).await, Some(all + 1));
}

async fn leader(cluster: &Cluster) -> Option<String> {
    let request = v1::ListManagersRequest::default();
    let listed = cluster.operator().api().cluster(async |mut c| c.list_managers(request).await).await;
    listed.ok()?.managers.into_iter().find(|manager| manager.leader).map(|leads| leads.node)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_registered_manager_that_does_not_run_blocks_nothing() {
    let mut cluster = Cluster::start().await;
    cluster.register_manager("m2", |_| ()).await.unwrap();
    cluster.join_manager("m3").await;
    cluster.voters(2).await;
    let managers = cluster.managers().await;
    assert!(managers.iter().any(|manager| manager.node.ends_with("/m2") && !manager.voter), "{managers:?}");
    let request = v1::RemoveManagerRequest { name: "m2".into(), compromised: false, unrecorded: false };
    takes_access_back();
    cluster.operator().api().cluster(async |mut c| c.remove_manager(request).await).await.unwrap();
    assert_eq!(cluster.managers().await.len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_manager_is_found_at_its_actual_address() {
    let cluster = Cluster::start().await;
    let taken = cluster.address();
    let refused = cluster.register_manager("m2", |options| options.listen = taken).await.unwrap_err();
    assert_eq!(refused.explain().code, error_code::LISTEN);
    assert_eq!(cluster.managers().await.len(), 1, "it is not on record");

    cluster.register_manager("m2", |_| ()).await.unwrap();
    let mut options = ManagerOptions::new(cluster.data_dir("m2"));
    options.listen = Some(([127, 0, 0, 1], 0).into());
    let moved = Manager::start(options).await.unwrap();
    cluster.voters(2).await;
    let address = moved.address().to_string();
    assert!(cluster.managers().await.iter().any(|manager| manager.address == address));

    // It changes its address again, and no manager can tell it which one leads.
    moved.shutdown().await.unwrap();
    let mut options = ManagerOptions::new(cluster.data_dir("m2"));
    options.listen = Some(([127, 0, 0, 1], 0).into());
    let moved = Manager::start(options).await.unwrap();
    let address = moved.address().to_string();
    let first = cluster.operator_at(&cluster.address().to_string());
    eventually("its new address is on record", async || {
        let listed =
            first.cluster(async |mut c| c.list_managers(v1::ListManagersRequest::default()).await).await;
        listed.is_ok_and(|listed| listed.managers.iter().any(|manager| manager.address == address))
    })
    .await;
    moved.shutdown().await.unwrap();
}

/// Starts a manager at a new address; `others` are passed as the addresses of the other managers.
async fn start_at(cluster: &Cluster, id: &str, address: SocketAddr, others: &[SocketAddr]) -> Manager {
    let mut options = ManagerOptions::new(cluster.data_dir(id));
    options.listen = Some(address);
    options.managers = others.iter().map(SocketAddr::to_string).collect();
    Manager::start(options).await.unwrap()
}

/// Waits until the manager at each of `addresses` has all new addresses on record, and a majority works.
async fn wait_for_agreement(cluster: &Cluster, addresses: &[SocketAddr]) {
    let mut expected: Vec<String> = addresses.iter().map(SocketAddr::to_string).collect();
    expected.sort();
    for address in &expected {
        let api = cluster.operator_at(address);
        eventually("the managers have reached each other", async || {
            let listed =
                api.cluster(async |mut c| c.list_managers(v1::ListManagersRequest::default()).await).await;
            let managers = listed.map(|listed| listed.managers).unwrap_or_default();
            let mut known: Vec<String> = managers.iter().map(|manager| manager.address.clone()).collect();
            known.sort();
            known == expected && managers.iter().any(|manager| manager.leader)
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn managers_with_new_addresses_reconnect_if_one_knows_the_others() {
    let mut cluster = Cluster::start().await;
    cluster.join_manager("m2").await;
    cluster.join_manager("m3").await;
    cluster.voters(3).await;
    cluster.stop_other("m2").await;
    cluster.stop_other("m3").await;
    cluster.stop_manager().await;
    let all @ [first, second, third] = std::array::from_fn(|_| free_address());
    let managers = tokio::join!(
        start_at(&cluster, "m1", first, &all),
        start_at(&cluster, "m2", second, &[]),
        start_at(&cluster, "m3", third, &[]),
    );
    wait_for_agreement(&cluster, &all).await;
    for manager in [managers.0, managers.1, managers.2] {
        manager.shutdown().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_manager_with_a_new_address_finds_a_leader_with_a_new_address() {
    let mut cluster = Cluster::start().await;
    cluster.join_manager("m2").await;
    cluster.join_manager("m3").await;
    cluster.voters(3).await;
    cluster.stop_other("m2").await;
    cluster.stop_other("m3").await;
    let second = free_address();
    let third = free_address();
    let moved = start_at(&cluster, "m2", second, &[]).await;
    // The manager that was just started leaves the next election to the other one.
    let leads = async |cluster: &Cluster| {
        let api = cluster.operator_at(&second.to_string());
        let listed =
            api.cluster(async |mut c| c.list_managers(v1::ListManagersRequest::default()).await).await;
        let managers = listed.map(|listed| listed.managers).unwrap_or_default();
        let leader = managers.into_iter().find(|manager| manager.leader);
        leader.map(|leader| leader.address == second.to_string())
    };
    eventually("the first and the second elect a leader", async || leads(&cluster).await.is_some()).await;
    while leads(&cluster).await != Some(true) {
        cluster.stop_manager().await;
        cluster.start_manager().await;
        eventually("there is a leader", async || leads(&cluster).await.is_some()).await;
    }
    let last = start_at(&cluster, "m3", third, &[]).await;
    wait_for_agreement(&cluster, &[cluster.address(), second, third]).await;
    moved.shutdown().await.unwrap();
    last.shutdown().await.unwrap();
}
