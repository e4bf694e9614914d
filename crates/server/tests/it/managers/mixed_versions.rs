//! Managers of different versions: none receives a log that it cannot read.

use std::sync::Arc;

use certus_node::api::{ExpectedManager, manager_channel};
use certus_node::{Metrics, system_clock};
use certus_pki::{Certificate, Csr, Features, KeyType, PrivateKey, Role, error_code};
use certus_testkit::cluster::{Cluster, eventually};
use certus_tls::{Identity, Publisher, Snapshot};
use certus_wire::status::from_status;
use certus_wire::v1;
use certus_wire::v1::quorum_client::QuorumClient;
use redb::{Database, TableDefinition};
use test_requirements::takes_access_back;

/// Registers the manager `id`, which declares the features `understands`. Returns its number and the name of its issuer.
async fn enlist(
    cluster: &Cluster,
    id: &str,
    understands: Vec<String>,
) -> Result<(u64, String), tonic::Status> {
    let edit = |request: &mut v1::CreateTokenRequest| {
        (request.role, request.id) = ("manager".to_owned(), Some(id.to_owned()));
    };
    let (key, token) = (PrivateKey::generate(KeyType::P256).ok().unwrap(), cluster.token(edit).await);
    let (address, node) = (cluster.address().to_string(), id.parse().unwrap());
    let joined = certus_node::join(&address, &token, Role::Manager, &node, &key, &system_clock()).await;
    let joined = joined.ok().unwrap();
    let identity = Identity::new(&key, joined.chain).ok().unwrap();
    let snapshot = Snapshot::new(Some(Arc::new(identity)), Arc::new(joined.bundle));
    let publisher = Publisher::new(snapshot, system_clock());
    let channel =
        manager_channel(address, ExpectedManager::default(), publisher.credentials(), Metrics::new());
    let request = v1::EnlistRequest {
        issuer_csr: Csr::make(&PrivateKey::generate(KeyType::P256).ok().unwrap(), id).unwrap(),
        address: format!("{id}.internal:7443"),
        // The base point of X25519, a valid public key.
        public_key: [vec![9], vec![0; 31]].concat(),
        voter: false,
        autolock: Some(false),
        understands,
    };
    let reply = QuorumClient::new(channel).enlist(request).await?.into_inner();
    Ok((reply.member, Certificate::from_der(&reply.issuer).unwrap().subject))
}

/// Makes the data of the first manager, which is stopped, those of a cluster that uses no feature, as the first
/// released version leaves them.
fn forget_features(cluster: &Cluster) {
    let database = Database::open(cluster.data_dir("m1").join("manager/store/state.redb")).unwrap();
    let txn = database.begin_write().unwrap();
    let rows = TableDefinition::<&[u8], &[u8]>::new("meta");
    for row in ["features", "life cycle"] {
        assert!(txn.open_table(rows).unwrap().remove(row.as_bytes()).unwrap().is_some());
    }
    txn.commit().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn only_managers_that_can_read_the_log_may_join() {
    let mut cluster = Cluster::start().await;
    // A new cluster records the address of each request, which the first version cannot read.
    let refused = from_status(&enlist(&cluster, "old-0", Vec::new()).await.unwrap_err());
    assert_eq!(refused.code, error_code::VERSIONS_DIFFER, "{refused}");

    cluster.stop_manager().await;
    forget_features(&cluster);
    cluster.start_manager().await;
    cluster.worker("web-1").await.shutdown().await;
    assert_eq!(newest_from(&cluster).await, "");
    // The log has no new entries yet. Such a manager can sign this issuer again for another root.
    let expected = (2, "CN=prod issuer old-1".to_owned());
    assert_eq!(enlist(&cluster, "old-1", Vec::new()).await.unwrap(), expected);
    let request =
        v1::RemoveManagerRequest { name: "old-1".to_owned(), compromised: false, unrecorded: false };
    takes_access_back();
    cluster.operator().api().cluster(async |mut c| c.remove_manager(request).await).await.unwrap();

    let request = v1::ListAuditRequest { last: 1, ..v1::ListAuditRequest::default() };
    let restarted_at = cluster
        .operator()
        .api()
        .cluster(async |mut c| c.list_audit(request).await)
        .await
        .unwrap()
        .last_number;

    // A single manager records each start in its log, in an entry that the first version cannot read.
    cluster.stop_manager().await;
    cluster.start_manager().await;
    let refused = enlist(&cluster, "old-2", Vec::new()).await.unwrap_err();
    let refused = from_status(&refused);
    assert_eq!(refused.code, error_code::VERSIONS_DIFFER, "{refused}");
    assert!(refused.message.contains("manager/old-2"), "{refused}");
    // That version is shut out already, so nothing speaks against addresses.
    eventually("addresses are recorded", async || {
        cluster.token(|_| ()).await;
        newest_from(&cluster).await == "127.0.0.1"
    })
    .await;
    let newer = [Features::own_names(), vec!["of a later version".to_owned()]].concat();
    eventually("the last feature of the second release is used", async || {
        let request =
            v1::ListAuditRequest { after_number: Some(restarted_at), ..v1::ListAuditRequest::default() };
        let list = cluster.operator().api().cluster(async |mut c| c.list_audit(request).await).await.unwrap();
        list.entries.iter().flat_map(|entry| &entry.facts).any(|fact| fact.value == "pod-certificates")
    })
    .await;
    let (member, issuer) = enlist(&cluster, "newer", newer).await.unwrap();
    assert!(member == 3 && issuer.starts_with("CN=prod issuer newer,serialNumber="), "{member} {issuer}");
}

/// The address in the newest entry of the audit log.
async fn newest_from(cluster: &Cluster) -> String {
    let request = v1::ListAuditRequest { last: 1, ..v1::ListAuditRequest::default() };
    let list = cluster.operator().api().cluster(async |mut c| c.list_audit(request).await).await.unwrap();
    list.entries[0].from.clone()
}
