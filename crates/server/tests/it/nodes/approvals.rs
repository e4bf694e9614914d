//! Requests for an operator's approval, at several managers and in large numbers.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use certus_node::{Joined, admin, join, system_clock};
use certus_pki::{Csr, Explain, KeyType, PrivateKey, Role, Signer, error_code};
use certus_testkit::cluster::{Cluster, Operator, eventually};
use certus_wire::status::from_status;
use certus_wire::v1;
use certus_wire::v1::bootstrap_client::BootstrapClient;
use test_requirements::takes_access_back;
use tokio::task::JoinSet;

use crate::api::authorization::anonymous_from;

/// The request of a worker.
pub(crate) fn request(key: &PrivateKey, id: &str) -> v1::LoginRequest {
    let csr = Csr::make(key, id).unwrap();
    v1::LoginRequest { role: "worker".to_owned(), id: id.to_owned(), csr, ..v1::LoginRequest::default() }
}

pub(crate) fn new_key() -> PrivateKey {
    PrivateKey::generate(KeyType::P256).ok().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_approval_holds_at_every_manager() {
    let mut cluster = Cluster::start().await;
    cluster.join_manager("m2").await;
    cluster.join_manager("m3").await;
    cluster.voters(3).await;
    let addresses = cluster.addresses();
    let at = |place: usize| anonymous_from(&cluster, addresses[place].parse().unwrap(), [127, 0, 0, 1]);

    // Asked at one, approved at the next, used at the third.
    let (key, id) = (new_key(), "web-1");
    let asked = BootstrapClient::new(at(0).await).login(request(&key, id)).await.unwrap().into_inner();
    assert!(!asked.approved);
    let approve = v1::ApproveRequest { name: asked.code.clone(), ..v1::ApproveRequest::default() };
    let operator = cluster.operator_at(&addresses[1]);
    operator.cluster(async |mut c| c.approve(approve).await).await.unwrap();
    // Who comes second learns who was first, before and after the asker has noticed the approval.
    let second = async |manager: &str| {
        let again = v1::ApproveRequest { name: asked.code.clone(), ..v1::ApproveRequest::default() };
        let refused = cluster.operator_at(manager).cluster(async |mut c| c.approve(again).await).await;
        let why = refused.unwrap_err().explain();
        assert_eq!(why.code, error_code::ALREADY_EXISTS, "{why}");
        assert!(why.message.contains("client/cli-test"), "{why}");
    };
    second(&addresses[1]).await;
    let is_approved = async |place: usize| {
        let again = v1::LoginRequest { code: asked.code.clone(), ..request(&key, id) };
        let reply = BootstrapClient::new(at(place).await).login(again).await;
        reply.is_ok_and(|reply| reply.into_inner().approved)
    };
    eventually("the manager that was asked knows of it", async || is_approved(0).await).await;
    second(&addresses[2]).await;
    assert!(is_approved(2).await);
    let mut third = BootstrapClient::new(at(2).await);
    let join = |key: &PrivateKey| v1::JoinRequest {
        secret: asked.code.clone().into_bytes(),
        role: "worker".to_owned(),
        id: id.to_owned(),
        csr: Csr::make(key, id).unwrap(),
    };
    // The code alone is worth nothing: it is for one key.
    let stolen = third.join(join(&new_key())).await.unwrap_err();
    assert_eq!(from_status(&stolen).code, error_code::UNKNOWN_TOKEN);
    third.join(join(&key)).await.unwrap();

    // A node that was removed while it slept learns of it, instead of waiting for ever.
    let revoke = v1::RevokeRequest { name: id.to_owned(), reason: 1 };
    takes_access_back();
    cluster.operator().api().cluster(async |mut c| c.revoke(revoke).await).await.unwrap();
    let (former_csr, new_key) = (Csr::make(&key, id).unwrap(), new_key());
    let is_refused = async || {
        let slept = v1::LoginRequest { former_csr: former_csr.clone(), ..request(&new_key, id) };
        // With this code a node stops.
        third.clone().login(slept).await.is_err_and(|why| from_status(&why).code == error_code::REVOKED)
    };
    eventually("the third manager knows of the revocation, and refuses the node", is_refused).await;
}

/// Somebody else may have begun the request, or another one with the same code.
#[tokio::test(flavor = "multi_thread")]
async fn more_than_read_needs_the_key_that_the_operator_saw() {
    let cluster = Cluster::start().await;
    let key = new_key();
    let asks = v1::LoginRequest { role: "client".to_owned(), ..request(&key, "ann") };
    let channel = anonymous_from(&cluster, cluster.address(), [127, 0, 0, 1]).await;
    let code = BootstrapClient::new(channel).login(asks).await.unwrap().into_inner().code;
    let approve = async |grant: &str, key_hash: Vec<u8>| {
        let (name, grant) = (code.clone(), grant.to_owned());
        let request = v1::ApproveRequest { name, grant, key_hash, refuse: false };
        cluster.operator().api().cluster(async |mut c| c.approve(request).await).await
    };
    for (grant, key_hash, expected) in [
        ("operate", vec![], error_code::USAGE),
        ("admin", vec![], error_code::USAGE),
        ("admin", vec![7; 32], error_code::KEY_MISMATCH),
    ] {
        assert_eq!(approve(grant, key_hash).await.unwrap_err().explain().code, expected, "{grant}");
    }
    approve("admin", key.public_key().hash().as_bytes().to_vec()).await.unwrap();
}

/// Lets `id` join with a new key, in the place of any node with this id.
async fn replace(cluster: &Cluster, id: &str) -> (PrivateKey, Joined) {
    let token =
        cluster.token(|token| (token.id, token.uses, token.replace) = (Some(id.to_owned()), 1, true)).await;
    let (key, address) = (new_key(), cluster.address().to_string());
    let joined = join(&address, &token, Role::Worker, &id.parse().unwrap(), &key, &system_clock()).await;
    (key, joined.ok().unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_approval_takes_no_id_from_a_newer_key() {
    let cluster = Cluster::start().await;
    let api = cluster.operator().api();
    let bootstrap = BootstrapClient::new(anonymous_from(&cluster, cluster.address(), [127, 0, 0, 1]).await);
    let ask = async |id: &str, former: &PrivateKey| {
        let key = new_key();
        let asks = v1::LoginRequest { former_csr: Csr::make(former, id).unwrap(), ..request(&key, id) };
        (key, bootstrap.clone().login(asks).await.unwrap().into_inner().code)
    };
    let approve = async |name: &str| {
        let request = v1::ApproveRequest { name: name.to_owned(), ..v1::ApproveRequest::default() };
        api.cluster(async |mut c| c.approve(request).await).await.map(drop).map_err(|why| why.explain().code)
    };

    // The machine is replaced while its request waits.
    let (_, code) = ask("web-1", &replace(&cluster, "web-1").await.0).await;
    replace(&cluster, "web-1").await;
    assert_eq!(approve(&code).await, Err(error_code::ID_IN_USE));

    // It is replaced after the approval.
    let (key, code) = ask("web-2", &replace(&cluster, "web-2").await.0).await;
    assert_eq!(approve("client/web-2").await, Err(error_code::UNKNOWN_NODE), "the role counts");
    approve("worker/web-2").await.unwrap();
    replace(&cluster, "web-2").await;
    let (role, id, csr) = ("worker".to_owned(), "web-2".to_owned(), Csr::make(&key, "web-2").unwrap());
    let late = bootstrap.clone().join(v1::JoinRequest { secret: code.into_bytes(), role, id, csr }).await;
    assert_eq!(from_status(&late.unwrap_err()).code, error_code::ID_IN_USE);

    // A copy has the key with which the real worker has renewed.
    let (copied, joined) = replace(&cluster, "web-3").await;
    let real = Operator::new(&copied, joined.chain, joined.bundle, cluster.address());
    let renew = v1::RenewRequest { csr: Csr::make(&new_key(), "web-3").unwrap(), ..Default::default() };
    real.api().node(async |mut c| c.renew(renew).await).await.unwrap();
    assert_eq!(approve(&ask("web-3", &copied).await.1).await, Err(error_code::ID_IN_USE));

    // The node is revoked while its request waits.
    let (_, code) = ask("web-4", &replace(&cluster, "web-4").await.0).await;
    let revoke = v1::RevokeRequest { name: "web-4".to_owned(), ..v1::RevokeRequest::default() };
    takes_access_back();
    api.cluster(async |mut c| c.revoke(revoke).await).await.unwrap();
    assert_eq!(approve(&code).await, Err(error_code::UNKNOWN_NODE));
}

/// The number of entries in the manager's log.
async fn log_index(cluster: &Cluster) -> f64 {
    let socket = certus_node::files::admin_socket(&cluster.data_dir("m1"));
    let (_, metrics) = admin::get_from(&socket, "/metrics").await.unwrap();
    let index = metrics.lines().find_map(|line| line.strip_prefix("certus_manager_log_applied_index "));
    index.unwrap().trim().parse().unwrap()
}

/// Networks of the flood, and requests at the same time from each.
const NETWORKS: u8 = 64;
const AT_ONCE: usize = 4;
/// Keys of one network: more than it has places.
const KEYS: usize = 40;

#[tokio::test(flavor = "multi_thread")]
async fn i6_a_flood_of_logins_holds_up_no_join_and_writes_nothing() {
    let cluster = Cluster::start().await;
    let status = async || {
        let asked = cluster
            .operator()
            .api()
            .cluster(async |mut c| c.status(v1::StatusRequest::default()).await)
            .await;
        asked.unwrap()
    };
    // The last entry that a new manager writes by itself.
    eventually("the next issuer", async || status().await.issuers.len() == 2).await;
    let before = log_index(&cluster).await;

    let (asked, ends) = (Arc::new(AtomicUsize::new(0)), Arc::new(AtomicBool::new(false)));
    let mut flood = JoinSet::new();
    for network in 0..NETWORKS {
        let channel = anonymous_from(&cluster, cluster.address(), [127, 9, network, 1]).await;
        let requests: Vec<_> =
            (0..KEYS).map(|number| request(&new_key(), &format!("n{network}-{number}"))).collect();
        for share in requests.chunks(KEYS / AT_ONCE) {
            let (mut client, share) = (BootstrapClient::new(channel.clone()), share.to_vec());
            let (asked, ends) = (asked.clone(), ends.clone());
            flood.spawn(async move {
                for request in share.iter().cycle().take_while(|_| !ends.load(Ordering::Relaxed)) {
                    // Most are refused.
                    let _ = client.login(request.clone()).await;
                    asked.fetch_add(1, Ordering::Relaxed);
                }
            });
        }
    }
    let count = || asked.load(Ordering::Relaxed);
    eventually("thousands ask", async || count() > 5_000).await;
    // From elsewhere, in the middle of it.
    let worker = cluster.worker("web-1").await;
    let joined = count();
    eventually("the flood goes on", async || count() > joined + 1_000).await;
    let written = log_index(&cluster).await - before;
    ends.store(true, Ordering::Relaxed);
    while let Some(one) = flood.join_next().await {
        one.unwrap();
    }
    // A token and a join, and perhaps some entry of the manager.
    assert!((2.0..10.0).contains(&written), "{written} entries for {} requests", count());
    let waiting =
        cluster.operator().api().cluster(async |mut c| c.list_waiting(v1::ListWaitingRequest {}).await);
    let waiting = waiting.await.unwrap().waiting.len();
    assert!((100..=1_000).contains(&waiting), "{waiting} wait: a bounded number, from many networks");
    worker.shutdown().await;
}
