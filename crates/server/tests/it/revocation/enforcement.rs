//! Revocation: pushed to the nodes, enforced, reported, and permanent.

use certus_pki::{Explain, Reason, error_code};
use certus_testkit::cluster::{Cluster, eventually, serial_of};
use certus_wire::v1;
use test_requirements::takes_access_back;

async fn revoke(cluster: &Cluster, name: &str) -> v1::RevokeReply {
    let request = v1::RevokeRequest { name: name.into(), reason: Reason::KeyCompromise.number().into() };
    takes_access_back();
    cluster.operator().api().cluster(async |mut c| c.revoke(request).await).await.unwrap()
}

async fn connected(cluster: &Cluster) -> usize {
    let status =
        cluster.operator().api().cluster(async |mut c| c.status(v1::StatusRequest::default()).await).await;
    status.unwrap().connected.len()
}

#[tokio::test(flavor = "multi_thread")]
async fn i10_a_revoked_node_neither_renews_nor_comes_back_and_others_enforce_it() {
    let mut cluster = Cluster::start().await;
    let (one, two) = (cluster.worker("web-1").await, cluster.worker("web-2").await);
    let offline = cluster.worker("web-3").await;
    eventually("all three have a watch stream", async || connected(&cluster).await == 3).await;
    offline.shutdown().await;
    eventually("one has disconnected", async || connected(&cluster).await == 2).await;

    let reply = revoke(&cluster, "web-2").await;
    assert_eq!(reply.certs.len(), 1);
    let request = v1::EnforcementRequest { epoch: reply.epoch, wait_ms: 30_000 };
    let report = cluster.operator().api();
    let report =
        report.cluster_within(std::time::Duration::from_secs(40), async |mut c| c.enforcement(request).await);
    let report = report.await.unwrap();
    assert!(report.pending.is_empty(), "{report:?}");
    assert!(report.enforced >= 1);
    let names: Vec<&str> = report.offline.iter().map(|offline| offline.node.as_str()).collect();
    assert_eq!(names, ["spiffe://prod/worker/web-3"], "a revoked node is not reported as pending");
    assert!(report.offline[0].since.is_some());
    assert_eq!(one.credentials().current().bundle().revocations().len(), 1);

    let error = two.renew_now().await.err().unwrap().explain();
    assert!(
        [error_code::PEER_REJECTED_US, error_code::RENEWAL_BARRED, error_code::REVOKED, error_code::REMOVED]
            .contains(&error.code),
        "{error}"
    );
    let again = cluster.token(|_| ()).await;
    let key = certus_pki::PrivateKey::generate(certus_pki::KeyType::P256).ok().unwrap();
    let (address, id) = (cluster.address().to_string(), "web-2".parse().unwrap());
    let clock = certus_node::system_clock();
    let join = certus_node::join(&address, &again, certus_pki::Role::Worker, &id, &key, &clock).await;
    assert_eq!(join.err().unwrap().explain().code, error_code::ID_IN_USE);

    cluster.stop_manager().await;
    cluster.start_manager().await;
    let error = two.renew_now().await.err().unwrap().explain();
    assert!(
        [error_code::PEER_REJECTED_US, error_code::RENEWAL_BARRED, error_code::REVOKED, error_code::REMOVED]
            .contains(&error.code),
        "{error}"
    );
    let certs = cluster.certs().await;
    let revoked = certs.iter().find(|cert| cert.node.ends_with("/web-2")).unwrap();
    assert_eq!(revoked.reason, u32::from(Reason::KeyCompromise.number()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_receives_missed_revocations_when_it_reconnects() {
    let cluster = Cluster::start().await;
    let (one, two) = (cluster.worker("web-1").await, cluster.worker("web-2").await);
    one.shutdown().await;
    revoke(&cluster, "web-2").await;
    let one = cluster.try_worker("web-1", None).await.unwrap();
    let serial = serial_of(&two);
    eventually("it has the revocation", async || {
        one.credentials().current().bundle().revocations().any(|revocation| revocation.cert.serial == serial)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revoked_serial_cannot_be_renewed() {
    let cluster = Cluster::start().await;
    let node = cluster.worker("web-1").await;
    let serial = serial_of(&node).to_string();
    let reply = revoke(&cluster, &serial).await;
    assert_eq!(reply.node.as_deref(), Some("spiffe://prod/worker/web-1"));
    let error = node.renew_now().await.err().unwrap().explain();
    assert!(
        [error_code::PEER_REJECTED_US, error_code::RENEWAL_BARRED, error_code::REVOKED, error_code::REMOVED]
            .contains(&error.code),
        "{error}"
    );
    let again = v1::RevokeRequest { name: serial, reason: 0 };
    takes_access_back();
    let again = cluster.operator().api().cluster(async |mut c| c.revoke(again).await).await;
    assert_eq!(again.err().unwrap().explain().code, error_code::ALREADY_REVOKED);
    let unknown = v1::RevokeRequest { name: "nobody".into(), reason: 0 };
    let unknown = cluster.operator().api().cluster(async |mut c| c.revoke(unknown).await).await;
    assert_eq!(unknown.err().unwrap().explain().code, error_code::UNKNOWN_NODE);
}

#[tokio::test(flavor = "multi_thread")]
async fn i10_tokens_for_a_revoked_node_are_revoked_too() {
    let cluster = Cluster::start().await;
    let node = cluster.worker("web-1").await;
    let named = |request: &mut v1::CreateTokenRequest| {
        (request.id, request.replace) = (Some("web-1".to_owned()), true);
    };
    let (old, other) = (cluster.token(named).await, cluster.token(|_| ()).await);
    let reply = revoke(&cluster, "web-1").await;
    assert_eq!(reply.tokens, 1);
    node.shutdown().await;
    std::fs::remove_dir_all(cluster.data_dir("web-1")).unwrap();
    let refused = cluster.try_worker("web-1", Some(old)).await.err().unwrap().explain();
    assert_eq!(refused.code, error_code::TOKEN_REVOKED, "{refused}");
    // A token created afterwards readmits the node, and tokens of other nodes still work.
    let new = cluster.token(named).await;
    cluster.try_worker("web-1", Some(new)).await.unwrap();
    cluster.try_worker("web-2", Some(other)).await.unwrap();
}
