//! Managers of different versions: none receives a log that it cannot read.

use std::sync::Arc;

use certus_node::api::{ExpectedManager, manager_channel};
use certus_node::{Metrics, system_clock};
use certus_pki::{Certificate, Csr, Features, KeyType, PrivateKey, Role, error_code};
use certus_testkit::cluster::Cluster;
use certus_tls::{Identity, Publisher, Snapshot};
use certus_wire::status::from_status;
use certus_wire::v1;
use certus_wire::v1::quorum_client::QuorumClient;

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

#[tokio::test(flavor = "multi_thread")]
async fn only_managers_that_can_read_the_log_may_join() {
    let cluster = Cluster::start().await;
    for (id, known) in [("old-1", 0), ("old-2", 17)] {
        let refused = enlist(&cluster, id, Features::own_names()[..known].to_vec()).await.unwrap_err();
        let refused = from_status(&refused);
        assert_eq!(refused.code, error_code::VERSIONS_DIFFER, "{refused}");
        assert!(refused.message.contains(&format!("manager/{id}")), "{refused}");
    }
    let newer = [Features::own_names(), vec!["of a later version".to_owned()]].concat();
    let (member, issuer) = enlist(&cluster, "newer", newer).await.unwrap();
    assert!(member == 2 && issuer.starts_with("CN=prod issuer newer,serialNumber="), "{member} {issuer}");
}
