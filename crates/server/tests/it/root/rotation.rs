//! Replacing the root of a running cluster: nobody needs another certificate, and no connection ends.

use std::fs;

use certus_node::{ApiError, ListenerSpec, Node, PeerSpec, Transport, admin};
use certus_pki::key::Passphrase;
use certus_pki::{
    CaPlan, Certificate, Explain, Issuer, Lifetime, PrivateKey, Serial, Sha256, defaults, error_code,
};
use certus_server::JoinOptions;
use certus_testkit::cluster::{Cluster, eventually, serial_of};
use certus_wire::v1;
use certus_wire::v1::rotate_root_request::Step;
use test_requirements::takes_access_back;
use tokio::net::TcpStream;

use crate::support::traffic::{Traffic, echo_service, echoes, is_reached};

async fn ask(cluster: &Cluster, request: v1::RotateRootRequest) -> Result<v1::RotateRootReply, ApiError> {
    // With a busy machine and an election, it may take longer than a user waits.
    let limit = std::time::Duration::from_secs(60);
    cluster.operator().api().cluster_within(limit, async |mut c| c.rotate_root(request).await).await
}

/// Carries out a step, and waits until every connected node follows.
pub(crate) async fn rotate(cluster: &Cluster, step: Step) -> v1::RotateRootReply {
    let overlap_secs = defaults::ROOT_OVERLAP.secs();
    let request = v1::RotateRootRequest { step: step.into(), overlap_secs, ..Default::default() };
    let reply = ask(cluster, request).await.unwrap_or_else(|error| panic!("{}", error.explain()));
    let request = v1::EnforcementRequest { epoch: reply.epoch, wait_ms: 30_000 };
    let limit = std::time::Duration::from_secs(40);
    let api = cluster.operator().api();
    let report = api.cluster_within(limit, async |mut c| c.enforcement(request).await).await.unwrap();
    assert!(report.pending.is_empty(), "{report:?}");
    assert!(report.cut == 0 || step == Step::Compromised, "planned work cuts no connection");
    reply
}

fn key_of(der: &[u8]) -> Sha256 {
    Certificate::from_der(der).unwrap().key_hash()
}

fn roots_of(node: &Node) -> Vec<Sha256> {
    node.credentials().current().bundle().roots().iter().map(certus_pki::Root::key_hash).collect()
}

/// The local ports of web-2, one for each transport to web-1.
type Entrances = [std::net::SocketAddr; 4];

/// A service that returns what it receives, behind web-1; web-2 opens connections to it over every transport.
async fn proxied(cluster: &Cluster) -> (Node, Node, Entrances) {
    let forward = echo_service().await;
    let any = || "127.0.0.1:0".to_owned();
    let id = |id: &str| format!("spiffe://prod/worker/{id}").parse::<certus_pki::SpiffeId>().unwrap();
    let mut first = cluster.worker_options("web-1", Some(cluster.token(|_| ()).await));
    let listener =
        |over: Transport| ListenerSpec::new(over.as_str(), over, any(), forward.clone(), id("web-2").into());
    first.settings.listeners = Transport::ALL.map(listener).into();
    let first = first.start().await.unwrap();
    let mut second = cluster.worker_options("web-2", Some(cluster.token(|_| ()).await));
    let peer = |over: Transport| {
        let address = first.bound(over.as_str()).unwrap().to_string();
        PeerSpec::new(over.as_str(), id("web-1"), over, address, any())
    };
    second.settings.peers = Transport::ALL.map(peer).into();
    let second = second.start().await.unwrap();
    let entrances = Transport::ALL.map(|over| second.bound(over.as_str()).unwrap());
    (first, second, entrances)
}

/// Opens a connection over each transport.
async fn open_all(entrances: &Entrances) -> Vec<TcpStream> {
    let mut open = Vec::new();
    for entrance in entrances {
        open.push(TcpStream::connect(entrance).await.unwrap());
    }
    assert!(all_echo(&mut open).await, "a new connection");
    open
}

async fn all_echo(open: &mut [TcpStream]) -> bool {
    for stream in open {
        if !echoes(stream).await {
            return false;
        }
    }
    true
}

/// Every worker exchanges data before, during and after each step.
#[tokio::test(flavor = "multi_thread")]
async fn the_root_is_replaced_twice_while_twenty_workers_exchange_data() {
    let mut cluster = Cluster::start().await;
    cluster.join_manager("m2").await;
    cluster.join_manager("m3").await;
    cluster.voters(3).await;
    let traffic = Traffic::start(&cluster, 20).await;
    let away = cluster.worker("away-1").await;
    let (old_serial, first_root) = (serial_of(&away), roots_of(&away)[0]);
    away.shutdown().await;
    let old_token = cluster.token(|_| ()).await;
    let certs = cluster.certs().await;

    for round in 0..2 {
        let begun = rotate(&cluster, Step::Begin).await;
        let both = [key_of(&begun.root), key_of(&begun.former)];
        assert!(traffic.workers.iter().all(|node| roots_of(node) == both));
        traffic.goes_on().await;
        // Its token pins the new root, and its bundle has both.
        cluster.worker(&format!("new-{round}")).await.shutdown().await;
        rotate(&cluster, Step::Finish).await;
        assert!(traffic.workers.iter().all(|node| roots_of(node) == both[..1]));
        traffic.goes_on().await;
    }
    let mut later = cluster.certs().await;
    later.retain(|cert| !cert.node.contains("/new-"));
    assert_eq!(later, certs, "no certificate was issued again");
    let workers = traffic.stop().await;

    // A node that was away during both rotations, and one whose token is older than both.
    let back = cluster.try_worker("away-1", None).await.unwrap();
    eventually("it trusts the new root", async || roots_of(&back) == roots_of(&workers[0])).await;
    assert!(!roots_of(&back).contains(&first_root));
    assert_eq!(serial_of(&back), old_serial);
    back.renew_now().await.unwrap();
    let late = cluster.try_worker("late-1", Some(old_token)).await;
    let late = late.unwrap_or_else(|error| panic!("{}", error.explain()));
    assert_eq!(roots_of(&late), roots_of(&workers[0]));

    // Every manager signs issuers below the new root, also after a restart.
    cluster.stop_other("m2").await;
    cluster.start_other("m2").await;
    let before = cluster.addresses();
    cluster.join_manager("m4").await;
    cluster.voters(4).await;
    let at_the_new_one = |options: &mut JoinOptions| options.managers.retain(|one| !before.contains(one));
    let newest = cluster.try_join_manager("m5", at_the_new_one).await;
    newest.unwrap_or_else(|error| panic!("{}", error.explain()));
    workers[0].renew_now().await.unwrap();
    for worker in &workers[1..] {
        assert!(is_reached(worker.bound("web-1").unwrap()).await, "{}", worker.name());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rotation_can_be_undone_and_begun_again() {
    let cluster = Cluster::start().await;
    let (first, _second, entrances) = proxied(&cluster).await;
    let before = roots_of(&first);
    let begun = rotate(&cluster, Step::Begin).await;
    let pinned = cluster.token(|_| ()).await;
    first.renew_now().await.unwrap();
    let unfinished = v1::RotateRootRequest { step: Step::Begin.into(), ..Default::default() };
    let refused = ask(&cluster, unfinished).await.err().unwrap().explain();
    assert_eq!(refused.code, error_code::ROOT_ROTATION, "{refused}");

    let undone = rotate(&cluster, Step::Undo).await;
    assert_eq!((undone.tokens, roots_of(&first)), (1, before.clone()));
    open_all(&entrances).await;
    let refused = cluster.try_worker("web-3", Some(pinned)).await.err().unwrap().explain();
    assert_eq!(refused.code, error_code::WRONG_PIN, "{refused}");
    first.renew_now().await.unwrap();

    let again = rotate(&cluster, Step::Begin).await;
    assert_ne!(key_of(&again.root), key_of(&begun.root));
    assert_eq!(key_of(&again.former), before[0]);
    open_all(&entrances).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_compromised_root_ends_at_once_and_nodes_that_were_away_follow() {
    let mut cluster = Cluster::start().await;
    cluster.join_manager("m2").await;
    cluster.join_manager("m3").await;
    cluster.voters(3).await;
    let (first, second, entrances) = proxied(&cluster).await;
    let away = cluster.worker("web-3").await;
    let stolen = roots_of(&away)[0];
    away.shutdown().await;
    let token = cluster.token(|_| ()).await;
    let mut open = open_all(&entrances).await;

    // A planned rotation just before does not help the thief, and locks nobody out.
    rotate(&cluster, Step::Begin).await;
    cluster.stop_other("m3").await;
    let replaced = rotate(&cluster, Step::Compromised).await;
    assert_eq!(replaced.tokens, 1);
    // It may have been connected to the manager that was stopped.
    eventually("nodes follow", async || roots_of(&first) == [key_of(&replaced.root)]).await;
    cluster.start_other("m3").await;
    // The backup with the root's key has those of the nodes' issuers too.
    assert!(!all_echo(&mut open).await);
    eventually("the nodes have renewed", async || {
        [&first, &second].iter().all(|node| node.credentials().current().check(cluster.now()).is_ok())
    })
    .await;
    open_all(&entrances).await;
    let refused = cluster.try_worker("web-4", Some(token)).await.err().unwrap().explain();
    assert_eq!(refused.code, error_code::WRONG_PIN, "{refused}");
    // It recognises the managers by the issuers of their own certificates, which are not shared.
    let back = cluster.try_worker("web-3", None).await.unwrap();
    eventually("it trusts the new root only", async || roots_of(&back) == roots_of(&first)).await;
    assert!(!roots_of(&back).contains(&stolen));
    // All managers hold the new root's key.
    cluster.join_manager("m4").await;
    rotate(&cluster, Step::Begin).await;
}

/// The runbook's order: first the manager that was broken into, then the root. A node that was away has a
/// certificate of that manager, which the new root never signed.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_of_a_compromised_manager_renews_after_the_root_was_replaced() {
    let mut cluster = Cluster::start().await;
    cluster.join_manager("m2").await;
    cluster.join_manager("m3").await;
    cluster.voters(3).await;
    let token = cluster.token(|_| ()).await;
    let mut options = cluster.worker_options("web-1", Some(token));
    options.settings.managers = vec![cluster.other("m2").address().to_string()];
    let node = options.start().await.unwrap();
    let before = serial_of(&node);
    node.shutdown().await;
    let remove = v1::RemoveManagerRequest { name: "m2".to_owned(), compromised: true, unrecorded: false };
    takes_access_back();
    cluster.operator().api().cluster(async |mut c| c.remove_manager(remove).await).await.unwrap();
    cluster.stop_other("m2").await;
    let replaced = rotate(&cluster, Step::Compromised).await;
    let node = cluster.try_worker("web-1", None).await.unwrap();
    eventually("it has a new certificate", async || serial_of(&node) != before).await;
    assert_eq!(roots_of(&node), [key_of(&replaced.root)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_offline_root_signs_the_next_one_outside_the_cluster() {
    let cluster = Cluster::start().await;
    let (first, _second, entrances) = proxied(&cluster).await;
    let socket = certus_node::files::admin_socket(&cluster.data_dir("m1"));
    let post = async |route: &str, body: &str| {
        let (status, answer) = admin::post(&socket, route, body.to_owned()).await.unwrap();
        assert!(status.is_success(), "{answer}");
        serde_json::from_str::<serde_json::Value>(&answer).unwrap()
    };
    let exported = post("/root/export", "pass").await;
    let key = exported["key"].as_str().unwrap();
    eventually("an issuer is signed ahead", async || {
        cluster.data_dir("m1").join("manager/issuer-next.crt").exists()
    })
    .await;
    post("/root/take-offline", exported["root"].as_str().unwrap()).await;
    let overlap_secs = Lifetime::from_days(1).secs();
    let step = Step::Begin.into();
    let begin = |cross| v1::RotateRootRequest { step, cross, overlap_secs, ..Default::default() };
    let refused = ask(&cluster, begin(Vec::new())).await.err().unwrap().explain();
    assert_eq!(refused.code, error_code::ROOT_OFFLINE, "{refused}");

    let prepare = v1::RotateRootRequest { step: Step::Prepare.into(), ..Default::default() };
    let prepared = ask(&cluster, prepare).await.unwrap();
    let key = PrivateKey::from_pem_with(key, Some(&Passphrase::new("pass".to_owned()))).ok().unwrap();
    let (next, former) = (Certificate::from_der(&prepared.root).unwrap(), prepared.former);
    let former = Issuer::from_der(&former).unwrap();
    let plan = CaPlan::same_as(&next, &"prod".parse().unwrap(), former.certificate().not_after);
    let cross = former.cross_sign(&next, plan.validity, Serial::from_random([7; 16]), &key).unwrap();
    ask(&cluster, begin(cross.certificate().der.clone())).await.unwrap_or_else(|e| panic!("{}", e.explain()));
    eventually("nodes follow", async || roots_of(&first)[0] == next.key_hash()).await;
    open_all(&entrances).await;
    // The new root's key is online: it signs issuers, and the next rotation needs no file.
    rotate(&cluster, Step::Finish).await;
    rotate(&cluster, Step::Begin).await;
}

/// Replacing a compromised root makes another data key. Its file is written before the log decides, and takes
/// the place of the former one afterwards. The manager can stop in between.
#[tokio::test(flavor = "multi_thread")]
async fn a_manager_that_stops_between_two_data_keys_has_the_root_that_signs() {
    let mut cluster = Cluster::start().await;
    let dir = cluster.data_dir("m1").join("manager");
    let [current, next, kept] =
        ["root-data-key.sealed", "root-data-key-next.sealed", "kept"].map(|name| dir.join(name));
    fs::copy(&current, &kept).unwrap();
    rotate(&cluster, Step::Compromised).await;
    assert!(!next.exists());

    // The log has the new root, and the files are as before.
    cluster.stop_manager().await;
    fs::rename(&current, &next).unwrap();
    fs::copy(&kept, &current).unwrap();
    cluster.start_manager().await;
    rotate(&cluster, Step::Begin).await;

    // The new data key is written, and its root never came.
    cluster.stop_manager().await;
    fs::rename(&next, &current).unwrap();
    fs::rename(&kept, &next).unwrap();
    cluster.start_manager().await;
    rotate(&cluster, Step::Compromised).await;
    assert!(!next.exists(), "another one has taken the place of both");
    cluster.join_manager("m2").await;
}
