//! Managers that were off for longer than their certificates are valid. They can all start again, and no
//! other node is let in.

use certus_node::files::IdentityDir;
use certus_node::system_clock;
use certus_pki::{Explain, Lifetime, Role, defaults, error_code};
use certus_server::Manager;
use certus_testkit::cluster::{Cluster, Operator, eventually};
use certus_wire::v1;

/// The certificate of its operator is valid for longer than those of its managers.
const LEAF: Lifetime = Lifetime::from_days(10);

async fn three(days: u32, leaf: Lifetime) -> Cluster {
    let mut cluster = Cluster::days_ago(days, leaf, defaults::ISSUER_LIFETIME).await;
    cluster.join_manager("m2").await;
    cluster.join_manager("m3").await;
    cluster.voters(3).await;
    cluster
}

async fn stop_all(cluster: &mut Cluster) {
    cluster.stop_other("m2").await;
    cluster.stop_other("m3").await;
    cluster.stop_manager().await;
}

fn is_usable(manager: &Manager) -> bool {
    manager.credentials().current().check(system_clock()()).is_ok()
}

/// In the second round their issuers have expired too.
#[tokio::test(flavor = "multi_thread")]
async fn managers_with_expired_certificates_recover_when_started() {
    for (days, leaf) in [(30, LEAF), (400, defaults::LEAF_LIFETIME)] {
        let mut cluster = three(days, leaf).await;
        stop_all(&mut cluster).await;
        cluster.today();
        // Two are a majority; neither could renew its certificate alone.
        cluster.start_both("m2").await;
        assert!(is_usable(cluster.manager()) && is_usable(cluster.other("m2")), "after {days} d");
        cluster.start_other("m3").await;
        assert!(is_usable(cluster.other("m3")), "after {days} d");
        // Each one signs its own certificate again.
        for manager in [cluster.manager(), cluster.other("m2"), cluster.other("m3")] {
            eventually("its own issuer signed its certificate", async || {
                let current = manager.credentials().current();
                let issuer = current.identity().unwrap().chain()[1].clone();
                let issuer = certus_pki::Certificate::from_der(&issuer).unwrap();
                issuer.common_name().ends_with(manager.identity().id.as_str())
            })
            .await;
        }
        stop_all(&mut cluster).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn i10_i13_an_expired_manager_may_only_renew_and_not_after_removal() {
    let mut cluster = three(30, LEAF).await;
    let worker = cluster.worker("web-1").await;
    worker.shutdown().await;
    stop_all(&mut cluster).await;
    cluster.today();
    cluster.start_both("m2").await;

    let address = cluster.address();
    let caller = |role: Role, id: &str| {
        let stored = IdentityDir::at(cluster.data_dir(id).join(format!("certs/{role}-{id}"))).load();
        let stored = stored.unwrap().unwrap();
        Operator::new(&stored.key, stored.chain, stored.bundle, address)
    };
    // Both keys are on record, but expired certificates are only good for a renewal.
    let nobody = caller(Role::Worker, "web-1");
    let refused =
        nobody.api().cluster(async |mut c| c.list_managers(v1::ListManagersRequest::default()).await).await;
    assert_eq!(refused.unwrap_err().explain().code, error_code::EXPIRED);
    let expired = caller(Role::Manager, "m3");
    let refused =
        expired.api().cluster(async |mut c| c.list_managers(v1::ListManagersRequest::default()).await).await;
    assert_eq!(refused.unwrap_err().explain().code, error_code::EXPIRED);

    // A manager that was removed while it was off learns of it when it starts, and stops.
    let request = v1::RemoveManagerRequest { name: "m3".to_owned(), compromised: false, unrecorded: false };
    cluster.operator().api().cluster(async |mut c| c.remove_manager(request).await).await.unwrap();
    let refused =
        expired.api().cluster(async |mut c| c.list_managers(v1::ListManagersRequest::default()).await).await;
    assert_eq!(refused.unwrap_err().explain().code, error_code::REVOKED, "on the connection from before");
    cluster.start_other("m3").await;
    let why = cluster.other("m3").failed().await;
    assert_eq!(why.code, error_code::REVOKED, "{why}");
    assert!(!is_usable(cluster.other("m3")));
    let managers = cluster.managers().await;
    assert_eq!(managers.len(), 2, "{managers:?}");
}
