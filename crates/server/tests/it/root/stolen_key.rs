//! A thief with the root's key makes a manager, and nodes call it until the root is replaced.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use certus_node::{Api, Node, admin, system_clock};
use certus_pki::key::Passphrase;
use certus_pki::{
    AcceptPolicy, CaPlan, ErrorCode, Explain, Issuer, KeyType, LeafPlan, Lifetime, PrivateKey, Serial,
    Signer, SpiffeId, Validity, error_code,
};
use certus_testkit::cluster::Cluster;
use certus_tls::{Identity, Publisher, Server, ServerOptions, Snapshot};
use certus_wire::v1;
use certus_wire::v1::rotate_root_request::Step;
use tokio::net::TcpListener;

use crate::root::rotation::rotate;

/// A listener with a forged manager's certificate.
struct ForgedManager {
    address: String,
    /// Handshakes that nodes completed.
    accepted: Arc<AtomicUsize>,
}

impl ForgedManager {
    async fn start(publisher: Publisher) -> ForgedManager {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let accepted: Arc<AtomicUsize> = Arc::default();
        let count = accepted.clone();
        tokio::spawn(async move {
            let mut options = ServerOptions::new(AcceptPolicy::cluster("prod".parse().unwrap()));
            options.alpn = vec![b"h2".to_vec()];
            let server = Server::new(publisher.credentials(), options);
            while let Ok((tcp, _)) = listener.accept().await {
                // A node sends its part of the handshake only after it has verified the certificate.
                count.fetch_add(usize::from(server.accept(tcp).await.is_ok()), Ordering::Relaxed);
            }
        });
        ForgedManager { address, accepted }
    }

    /// Lets a node call it, which always fails; returns why.
    async fn called_by(&self, node: &Node) -> ErrorCode {
        let api = Api::new(vec![self.address.clone()], node.credentials());
        let request = v1::ListManagersRequest::default();
        api.cluster(async |mut c| c.list_managers(request).await).await.unwrap_err().explain().code
    }

    fn accepted(&self) -> usize {
        self.accepted.load(Ordering::Relaxed)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_node_refuses_a_manager_made_with_a_stolen_root_after_its_replacement() {
    let cluster = Cluster::start().await;
    let mut nodes = Vec::new();
    for number in 1..=5 {
        nodes.push(cluster.worker(&format!("web-{number}")).await);
    }
    let socket = certus_node::files::admin_socket(&cluster.data_dir("m1"));
    let (_, exported) = admin::post(&socket, "/root/export", "pass".to_owned()).await.unwrap();
    let exported: serde_json::Value = serde_json::from_str(&exported).unwrap();
    let passphrase = Passphrase::new("pass".to_owned());
    let stolen =
        PrivateKey::from_pem_with(exported["key"].as_str().unwrap(), Some(&passphrase)).ok().unwrap();

    let bundle = nodes[0].credentials().current().bundle().clone();
    let root = Issuer::from_der(bundle.roots()[0].der()).unwrap();
    let (name, now) = ("prod".parse().unwrap(), nodes[0].credentials().now());
    let identity: SpiffeId = "spiffe://prod/manager/m1".parse().unwrap();
    let [issuer_key, key] = [(); 2].map(|()| PrivateKey::generate(KeyType::P256).unwrap());
    let validity = Validity::starting(now, Lifetime::from_days(2));
    let plan = CaPlan::issuer(&name, &CaPlan::issuer_tag(&identity.id), validity);
    let issuer = root.sign_ca(&plan, issuer_key.public_key(), Serial::from_random([8; 16]), &stolen).unwrap();
    let validity = Validity::starting(now, Lifetime::from_days(1));
    let plan = LeafPlan { identity, public_key: key.public_key().clone(), sans: Vec::new(), validity };
    let leaf = issuer
        .sign_leaf(certus_pki::NodeSubject::Id, &plan, Serial::from_random([9; 16]), &issuer_key)
        .unwrap();
    let identity = Identity::new(&key, vec![leaf, issuer.certificate().der.clone()]).unwrap();
    let snapshot = Snapshot::new(Some(Arc::new(identity)), bundle);
    let forged = ForgedManager::start(Publisher::new(snapshot, system_clock())).await;

    for node in &nodes {
        assert_ne!(forged.called_by(node).await, error_code::UNKNOWN_AUTHORITY, "{}", node.name());
    }
    let before = forged.accepted();
    assert!(before >= nodes.len(), "{before} handshakes");
    rotate(&cluster, Step::Compromised).await;
    for node in &nodes {
        assert_eq!(forged.called_by(node).await, error_code::UNKNOWN_AUTHORITY, "{}", node.name());
    }
    assert_eq!(forged.accepted(), before);
}
