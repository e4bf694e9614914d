//! Persistence: state across restarts, certificates across renewals, and nodes while the manager is down.

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use certus_pki::{Explain, Lifetime, UnixTime, error_code};
use certus_server::init_cluster;
use certus_server::{InitOptions, InitResult, ManagerOptions, OperatorIdentity};
use certus_testkit::cluster::{Cluster, Operator, eventually, leaf_of, serial_of};
use certus_wire::v1;

#[tokio::test(flavor = "multi_thread")]
async fn an_existing_cluster_is_not_initialised_again() {
    let cluster = Cluster::start().await;
    let id = |id: &str| id.parse().unwrap();
    let listen = test_requirements::free_address();
    let options =
        InitOptions::new("prod".parse().unwrap(), cluster.data_dir("m1"), listen, id("m1"), id("op"));
    let error = init_cluster(&options, certus_node::system_clock()).await.err().unwrap();
    assert_eq!(error.explain().code, error_code::ALREADY_EXISTS);

    let nowhere = ManagerOptions::new(cluster.data_dir("nothing"));
    let error = certus_server::Manager::start(nowhere).await.err().unwrap();
    assert_eq!(error.explain().code, error_code::NO_MANAGER_DATA);
}

#[tokio::test(flavor = "multi_thread")]
async fn i4_a_manager_with_a_missing_file_does_not_start_afresh() {
    let mut cluster = Cluster::start().await;
    cluster.join_manager("m2").await;
    cluster.stop_other("m2").await;
    let refused = async |data_dir: PathBuf| {
        let started = certus_server::Manager::start(ManagerOptions::new(data_dir)).await;
        started.err().unwrap().explain()
    };
    // With its old member number it would vote as if it had never acknowledged anything.
    fs::remove_dir_all(cluster.data_dir("m2").join("manager/store")).unwrap();
    let error = refused(cluster.data_dir("m2")).await;
    assert!(error.code == error_code::STORE && error.hint.unwrap().contains("certus manager join"));

    cluster.stop_manager().await;
    for (name, damage, code) in [
        ("store/log.redb", "", error_code::STORE),
        ("store/state.redb", "", error_code::STORE),
        ("listen", "garbage", error_code::FILE),
    ] {
        let file = cluster.data_dir("m1").join("manager").join(name);
        let before = fs::read(&file).unwrap();
        fs::write(&file, damage).unwrap();
        let error = refused(cluster.data_dir("m1")).await;
        assert!(error.code == code && error.to_string().contains(name), "{error}");
        fs::write(&file, before).unwrap();
    }
    cluster.start_manager().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_issuer_that_cannot_outlive_its_leaves_three_times_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let id = |id: &str| id.parse().unwrap();
    let listen = test_requirements::free_address();
    let mut options =
        InitOptions::new("prod".parse().unwrap(), dir.path().join("m1"), listen, id("m1"), id("op"));
    options.leaf_lifetime = Lifetime::from_days(90);
    options.issuer_lifetime = Lifetime::from_days(269);
    let error = init_cluster(&options, certus_node::system_clock()).await.err().unwrap();
    assert_eq!(error.explain().code, error_code::ISSUER_TOO_SHORT);
    assert!(!certus_server::has_manager(&options.data_dir));
    options.issuer_lifetime = Lifetime::from_days(270);
    init_cluster(&options, certus_node::system_clock()).await.ok().unwrap();
    assert!(certus_server::has_manager(&options.data_dir));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_state_survives_a_restart() {
    let mut cluster = Cluster::start().await;
    let node = cluster.worker("web-1").await;
    let serial = serial_of(&node);
    let before = cluster.certs().await;
    cluster.stop_manager().await;
    cluster.start_manager().await;
    assert_eq!(cluster.certs().await, before);
    assert!(before.iter().any(|cert| cert.id.as_ref().unwrap().serial == serial.significant()));
    node.renew_now().await.unwrap();
    assert_ne!(serial_of(&node), serial);
}

#[tokio::test(flavor = "multi_thread")]
async fn i9_a_node_serves_while_the_manager_is_down_and_recovers() {
    let mut cluster = Cluster::start().await;
    let node = cluster.worker("web-1").await;
    let serial = serial_of(&node);
    cluster.stop_manager().await;
    let error = node.renew_now().await.err().unwrap();
    assert_eq!(error.explain().code, error_code::UNREACHABLE, "{error:?}");
    assert_eq!(serial_of(&node), serial, "the last valid credentials are kept");
    cluster.start_manager().await;
    eventually("the node renews once the manager runs again", async || serial_of(&node) != serial).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn short_lived_certificates_are_renewed_with_new_keys() {
    let cluster = Cluster::with_leaf_lifetime(Lifetime::from_secs(12)).await;
    let node = cluster.worker("web-1").await;
    let first = leaf_of(&node.credentials());
    let manager = leaf_of(&cluster.manager().credentials());
    eventually("the node renewed twice", async || node.metrics().renewals().0 >= 2).await;
    eventually("the manager renewed", async || {
        leaf_of(&cluster.manager().credentials()).serial != manager.serial
    })
    .await;
    let now = leaf_of(&node.credentials());
    assert_ne!(now.key_hash(), first.key_hash());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_renewal_directive_is_carried_out_at_once() {
    let cluster = Cluster::start().await;
    let node = cluster.worker("web-1").await;
    let serial = serial_of(&node);
    eventually("the node has a watch stream", async || {
        let status = cluster
            .operator()
            .api()
            .cluster(async |mut c| c.status(v1::StatusRequest::default()).await)
            .await;
        !status.unwrap().connected.is_empty()
    })
    .await;
    let request = v1::RotateRequest { name: "web-1".into() };
    let reply = cluster.operator().api().cluster(async |mut c| c.rotate(request).await).await.unwrap();
    assert!(reply.connected);
    tokio::time::timeout(Duration::from_secs(20), async {
        eventually("it renewed", async || serial_of(&node) != serial).await;
    })
    .await
    .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn two_managers_cannot_share_a_data_directory() {
    let cluster = Cluster::start().await;
    let options = ManagerOptions::new(cluster.data_dir("m1"));
    let error = certus_server::Manager::start(options).await.err().unwrap().explain();
    assert!(error.message.contains("another process"), "{error}");
}

/// A manager that starts after its certificate or its issuer has expired, with no other manager to help it.
#[tokio::test(flavor = "multi_thread")]
async fn a_single_manager_with_an_expired_certificate_renews_it() {
    for (days, issuers) in [(91, 1), (200, 2), (400, 1)] {
        let dir = tempfile::tempdir().unwrap();
        let id = |id: &str| id.parse().unwrap();
        let listen = test_requirements::free_address();
        let data_dir = dir.path().join("m1");
        let options = InitOptions::new("prod".parse().unwrap(), data_dir.clone(), listen, id("m1"), id("op"));
        let now = certus_node::system_clock();
        let then = now.clone();
        init_cluster(&options, std::sync::Arc::new(move || then().minus(Lifetime::from_days(days))))
            .await
            .ok()
            .unwrap();
        for _ in 0..2 {
            let mut options = ManagerOptions::new(data_dir.clone());
            options.accept_clock = true;
            let manager = certus_server::Manager::start(options).await;
            let manager = manager.unwrap_or_else(|error| panic!("after {days} d: {}", error.explain()));
            assert!(leaf_of(&manager.credentials()).not_after > now());
            manager.credentials().current().check(now()).unwrap();
            let trusted = manager.credentials().current().bundle().issuers().len();
            // The next issuer may exist already.
            assert!((issuers..=issuers + 1).contains(&trusted), "after {days} d: {trusted}");
            manager.shutdown().await.unwrap();
        }
    }
}

/// Certificates of ten seconds under issuers of thirty, for two lifetimes of an issuer: none expires without
/// a successor.
#[tokio::test(flavor = "multi_thread")]
async fn issuers_follow_each_other_without_a_gap() {
    let cluster = Cluster::with_lifetimes(Lifetime::from_secs(10), Lifetime::from_secs(30)).await;
    let node = cluster.worker("web-1").await;
    let mut seen = std::collections::BTreeSet::new();
    let begin = std::time::Instant::now();
    while begin.elapsed() < Duration::from_secs(45) {
        for credentials in [node.credentials(), cluster.manager().credentials()] {
            let now = certus_node::system_clock()();
            credentials.current().check(now).unwrap_or_else(|error| panic!("{}", error.explain()));
        }
        let issuer = node.credentials().current().identity().unwrap().chain()[1].clone();
        seen.insert(certus_pki::Certificate::from_der(&issuer).unwrap().key_hash());
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    assert!(seen.len() >= 3, "the node's certificates came from {} issuers", seen.len());
    let trusted = node.credentials().current().bundle().issuers().len();
    // One signs, one is next, two still cover their last leaf certificates, and one may have expired
    // meanwhile.
    assert!(trusted <= 5, "{trusted} issuers are trusted: expired ones are not removed");
    // On a busy machine an attempt may fail and be repeated; it matters only that nothing expired.
    assert!(node.metrics().renewals().0 >= 5);
}

/// Nodes and managers that were off while the issuer was replaced.
#[tokio::test(flavor = "multi_thread")]
async fn nodes_reconnect_after_the_issuer_was_replaced_meanwhile() {
    let mut cluster = Cluster::with_lifetimes(Lifetime::from_hours(20), Lifetime::from_hours(60)).await;
    // The next issuer is created after a third of the lifetime; a certificate issued shortly before outlives
    // that.
    cluster.advance_clock(Lifetime::from_hours(11));
    let node = cluster.worker("web-1").await;
    let first = node.credentials().current().identity().unwrap().chain()[1].clone();
    let first = certus_pki::Certificate::from_der(&first).unwrap().key_hash();
    node.shutdown().await;
    cluster.stop_manager().await;
    cluster.advance_clock(Lifetime::from_hours(10));
    cluster.start_manager().await;
    let own = || cluster.manager().credentials().current().identity().unwrap().chain()[1].clone();
    eventually("a new issuer signed the manager's own certificate", async || {
        certus_pki::Certificate::from_der(&own()).unwrap().key_hash() != first
    })
    .await;
    let node = cluster.try_worker("web-1", None).await.unwrap();
    eventually("it has received the new issuer", async || {
        node.credentials().current().bundle().issuers().len() > 1
    })
    .await;
    node.renew_now().await.unwrap();
    // It signs revocations until its certificates have expired.
    let key = cluster.data_dir("m1").join(format!("manager/{first}.issuer-key.sealed"));
    assert!(key.exists());
    cluster.advance_clock(Lifetime::from_hours(40));
    eventually("the key of the first issuer is deleted", async || !key.exists()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn initialisation_is_undone_if_the_operator_cannot_be_stored() {
    let dir = tempfile::tempdir().unwrap();
    let id = |id: &str| id.parse().unwrap();
    let listen = test_requirements::free_address();
    let data_dir = dir.path().join("m1");
    let options = InitOptions::new("prod".parse().unwrap(), data_dir.clone(), listen, id("m1"), id("op"));
    let full = || certus_pki::Diagnostic::new(error_code::FILE, "the disk is full");
    let clock = certus_node::system_clock();
    let failed =
        certus_server::init_cluster_with(&options, clock.clone(), |_| Err(full())).await.err().unwrap();
    assert_eq!(failed.explain().message, "the disk is full");
    assert!(!certus_server::has_manager(&data_dir));
    init_cluster(&options, clock).await.ok().unwrap();
    assert!(certus_server::refuse_existing_manager(&data_dir).is_err());
}

/// A single manager can detect a wrong clock only by the time of the last change.
#[tokio::test(flavor = "multi_thread")]
async fn i5_a_single_manager_refuses_an_implausible_clock() {
    let dir = tempfile::tempdir().unwrap();
    let id = |id: &str| id.parse().unwrap();
    let data_dir = dir.path().join("m1");
    let listen = test_requirements::free_address();
    let options = InitOptions::new("prod".parse().unwrap(), data_dir.clone(), listen, id("m1"), id("op"));
    let off = Arc::new(AtomicI64::new(0));
    // The clock stands still, so that the duration of the test has no influence.
    let clock: certus_tls::Clock = {
        let (off, begun) = (off.clone(), certus_node::system_clock()().secs());
        Arc::new(move || UnixTime::from_secs(begun + off.load(Ordering::Relaxed)))
    };
    let InitResult { operator, .. } = init_cluster(&options, clock.clone()).await.ok().unwrap();
    let start = async |secs: i64, accept_clock: bool| {
        off.store(secs, Ordering::Relaxed);
        let mut options = ManagerOptions::new(data_dir.clone());
        (options.clock, options.accept_clock) = (clock.clone(), accept_clock);
        certus_server::Manager::start(options).await
    };
    let day = 86_400;
    for (secs, text) in [(-120, "120 s behind"), (-3 * day, "3 d behind"), (31 * day, "31 d ahead")] {
        let why = start(secs, false).await.err().unwrap().explain();
        assert_eq!(why.code, certus_pki::error_code::CLOCK_OFF);
        assert!(why.message.contains(text), "{why}");
        let both = why.facts.iter().any(|(what, _)| what.contains("last change"))
            && why.facts.iter().any(|(what, _)| what.contains("clock"));
        assert!(both && why.hint.is_some(), "{why:?}");
    }
    // The option permits only clocks that are ahead: time never goes back.
    assert!(start(-120, true).await.is_err());
    // Small differences and a few days off are accepted; a refused start changed nothing.
    for secs in [-30, 0] {
        start(secs, false)
            .await
            .unwrap_or_else(|error| panic!("{secs}: {}", error.explain()))
            .shutdown()
            .await
            .unwrap();
    }

    // If the clock jumps while the manager runs, no change is committed with the new time.
    let manager = start(0, false).await.ok().unwrap();
    let OperatorIdentity { key, chain, bundle, .. } = operator;
    let operator = Operator::new(&key, chain, bundle, manager.address());
    let token =
        || v1::CreateTokenRequest { role: "worker".into(), ttl_secs: 60, uses: 1, ..Default::default() };
    let create_token = async || operator.api().cluster(async |mut c| c.create_token(token()).await).await;
    create_token().await.unwrap();
    off.store(40 * day, Ordering::Relaxed);
    let refused = create_token().await.err().unwrap().explain();
    assert!(refused.to_string().contains("cannot commit"), "{refused}");
    off.store(0, Ordering::Relaxed);
    create_token().await.unwrap();
    manager.shutdown().await.unwrap();
    start(0, false).await.ok().unwrap().shutdown().await.unwrap();

    // A few days off need no option; a longer time does.
    start(29 * day, false).await.ok().unwrap().shutdown().await.unwrap();
    start(400 * day, true).await.ok().unwrap().shutdown().await.unwrap();
}
