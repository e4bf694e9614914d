//! The audit log names the address of the one who made a request, whichever manager received it.

use std::net::SocketAddr;

use certus_node::{join, system_clock};
use certus_pki::{KeyType, PrivateKey, Role};
use certus_testkit::cluster::Cluster;
use certus_wire::v1;
use test_requirements::takes_access_back;
use tokio::net::{TcpListener, TcpSocket};

/// No manager calls another one from this address.
const REQUESTER: &str = "127.0.0.9";

/// Forwards connections to `target`, which then come from [`REQUESTER`].
async fn requester_of(target: SocketAddr) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        while let Ok((mut near, _)) = listener.accept().await {
            let socket = TcpSocket::new_v4().unwrap();
            socket.bind(SocketAddr::new(REQUESTER.parse().unwrap(), 0)).unwrap();
            let mut far = socket.connect(target).await.unwrap();
            tokio::spawn(async move { tokio::io::copy_bidirectional(&mut near, &mut far).await });
        }
    });
    address
}

/// The newest entry of this kind.
async fn newest(cluster: &Cluster, event: &str) -> v1::AuditEntry {
    let request = v1::ListAuditRequest { limit: 500, ..v1::ListAuditRequest::default() };
    let list = cluster.operator().api().cluster(async |mut c| c.list_audit(request).await).await.unwrap();
    list.entries.into_iter().rfind(|entry| entry.event == event).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_passes_on_the_address_of_the_requester() {
    let mut cluster = Cluster::start().await;
    cluster.join_manager("m2").await;
    cluster.join_manager("m3").await;
    cluster.voters(3).await;
    let managers = cluster.managers().await;
    let mut followers = managers.iter().filter(|manager| !manager.leader);
    let (follower, other) = (followers.next().unwrap(), followers.next().unwrap());
    let address = requester_of(follower.address.parse().unwrap()).await;
    let api = cluster.operator_at(&address);

    let create = v1::CreateTokenRequest {
        role: "worker".to_owned(),
        ttl_secs: 3600,
        uses: 1,
        ..v1::CreateTokenRequest::default()
    };
    let created = api.cluster(async |mut c| c.create_token(create).await).await.unwrap();
    let entry = newest(&cluster, "token_created").await;
    assert_eq!((entry.from.as_str(), entry.by.as_str()), (REQUESTER, "spiffe://prod/client/cli-test"));

    let (token, id) = (created.token.parse().unwrap(), "web-1".parse().unwrap());
    let key = PrivateKey::generate(KeyType::P256).ok().unwrap();
    join(&address, &token, Role::Worker, &id, &key, &system_clock()).await.ok().unwrap();
    let entry = newest(&cluster, "node_joined").await;
    assert_eq!((entry.from.as_str(), entry.by.as_str()), (REQUESTER, ""));

    // The leader removes a manager in the name of the operator, at the follower's request.
    let remove = v1::RemoveManagerRequest { name: other.node.clone(), compromised: false, unrecorded: false };
    takes_access_back();
    api.cluster(async |mut c| c.remove_manager(remove).await).await.unwrap();
    assert_eq!(newest(&cluster, "manager_removed").await.from, REQUESTER);
    // What a manager does by itself has no address.
    assert_eq!(newest(&cluster, "manager_moved").await.from, "");
}
