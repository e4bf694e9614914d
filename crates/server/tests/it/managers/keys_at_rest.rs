//! The stored keys of a manager: locked and unlocked, and with the root key offline when it is needed.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use certus_node::admin;
use certus_pki::key::Passphrase;
use certus_pki::{Certificate, Explain, Lifetime, PrivateKey, Signer, error_code};
use certus_server::init_cluster;
use certus_server::{InitOptions, Manager, ManagerOptions};
use certus_testkit::cluster::{eventually, leaf_of};
use certus_tls::Clock;
use serde_json::Value;

fn options(data_dir: &Path) -> InitOptions {
    let id = |id: &str| id.parse().unwrap();
    let listen = test_requirements::free_address();
    InitOptions::new("prod".parse().unwrap(), data_dir.to_owned(), listen, id("m1"), id("op"))
}

fn passphrase(text: &str) -> Arc<Passphrase> {
    Arc::new(Passphrase::new(text.to_owned()))
}

/// Returns the HTTP status and the JSON reply.
async fn request(data_dir: &Path, route: &str, body: &str) -> (u16, Value) {
    let socket = certus_node::files::admin_socket(data_dir);
    let (status, answer) = admin::post(&socket, route, body.to_owned()).await.unwrap();
    (status.as_u16(), serde_json::from_str(&answer).unwrap())
}

async fn is_locked(data_dir: &Path) -> bool {
    let socket = certus_node::files::admin_socket(data_dir);
    let answer = admin::get_from(&socket, "/ready").await;
    answer.is_ok_and(|(status, answer)| status.as_u16() == 503 && answer.contains("CT-4120"))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_locked_manager_accepts_only_its_unlock_key() {
    let dir = tempfile::tempdir().unwrap();
    let data_dir = dir.path().join("m1");
    let mut founding = options(&data_dir);
    founding.autolock = Some(passphrase("correct horse"));
    init_cluster(&founding, certus_node::system_clock()).await.ok().unwrap();

    let mut starting = ManagerOptions::new(data_dir.clone());
    starting.passphrase = Some(passphrase("battery staple"));
    let refused = Manager::start(starting.clone()).await.err().unwrap().explain();
    assert_eq!(refused.code, error_code::WRONG_PASSPHRASE, "{refused}");

    starting.passphrase = None;
    let manager = tokio::spawn(Manager::start(starting.clone()));
    eventually("the manager reports that it is locked", async || is_locked(&data_dir).await).await;
    let (status, answer) = request(&data_dir, "/operator/ann", "").await;
    assert_eq!((status, &answer["error"]["code"]), (503, &Value::from(4120)), "it serves no other request");
    let (status, answer) = request(&data_dir, "/unlock", "battery staple").await;
    assert_eq!((status, &answer["error"]["code"]), (409, &Value::from(1207)));
    let (status, answer) = request(&data_dir, "/unlock", "correct horse").await;
    assert_eq!((status, &answer["error"]["code"]), (429, &Value::from(2210)), "the right key is limited too");
    assert!(is_locked(&data_dir).await);
    eventually("the right key is accepted", async || {
        request(&data_dir, "/unlock", "correct horse").await
            == (200, serde_json::json!({ "was_locked": true }))
    })
    .await;
    let manager = manager.await.unwrap().unwrap_or_else(|error| panic!("{}", error.explain()));
    assert_eq!(request(&data_dir, "/unlock", "any").await, (200, serde_json::json!({ "was_locked": false })));
    // Operations that need the cluster key work as usual, with the key in memory.
    assert_eq!(request(&data_dir, "/root/export", "pass").await.0, 200);
    manager.shutdown().await.unwrap();

    starting.passphrase = Some(passphrase("correct horse"));
    Manager::start(starting).await.ok().unwrap().shutdown().await.unwrap();
}

/// The start is cancelled while the manager is locked, as by SIGTERM: the directory and the socket are free
/// again.
#[tokio::test(flavor = "multi_thread")]
async fn stopping_a_locked_manager_leaves_nothing_behind() {
    let dir = tempfile::tempdir().unwrap();
    let data_dir = dir.path().join("m1");
    let mut founding = options(&data_dir);
    founding.autolock = Some(passphrase("correct horse"));
    init_cluster(&founding, certus_node::system_clock()).await.ok().unwrap();
    for _ in 0..2 {
        let manager = tokio::spawn(Manager::start(ManagerOptions::new(data_dir.clone())));
        eventually("the manager reports that it is locked", async || is_locked(&data_dir).await).await;
        manager.abort();
        assert!(manager.await.is_err());
        eventually("nobody answers", async || !is_locked(&data_dir).await).await;
    }
}

/// A clock that the test sets.
fn clock() -> (Clock, Arc<AtomicI64>) {
    let ahead = Arc::new(AtomicI64::new(0));
    let (real, moved) = (certus_node::system_clock(), ahead.clone());
    let clock = move || certus_pki::UnixTime::from_secs(real().secs() + moved.load(Ordering::Relaxed));
    (Arc::new(clock), ahead)
}

fn issuer_of(manager: &Manager) -> Certificate {
    let chain = manager.credentials().current().identity().unwrap().chain()[1].clone();
    Certificate::from_der(&chain).unwrap()
}

/// Initialises and starts a manager, waits for the next issuer, and takes the root offline. Returns its
/// encrypted key.
async fn without_root(data_dir: &Path, starting: &ManagerOptions) -> String {
    init_cluster(&options(data_dir), starting.clock.clone()).await.ok().unwrap();
    let manager = Manager::start(starting.clone()).await.ok().unwrap();
    let (status, exported) = request(data_dir, "/root/export", "pass").await;
    assert_eq!(status, 200, "{exported}");
    let root = exported["root"].as_str().unwrap();
    let (_, wrong) = request(data_dir, "/root/take-offline", &"ab".repeat(32)).await;
    assert_eq!(wrong["error"]["code"], 1201, "{wrong}");
    let (status, taken) = request(data_dir, "/root/take-offline", root).await;
    assert_eq!((status, &taken["offline"]), (200, &Value::Bool(true)), "{taken}");
    assert!(!data_dir.join("manager/root-data-key.sealed").exists());
    assert!(data_dir.join("manager/issuer-next.crt").exists(), "the next issuer was signed first");
    let (_, again) = request(data_dir, "/root/take-offline", root).await;
    assert_eq!(again["error"]["code"], 4122);
    let (_, gone) = request(data_dir, "/root/export", "pass").await;
    assert_eq!(
        (&gone["error"]["code"], &gone["error"]["hint"]),
        (
            &Value::from(4122),
            &Value::from("on a manager's machine: certus cluster root bring-online FILE|URI --data-dir DIR")
        )
    );
    manager.shutdown().await.unwrap();
    exported["key"].as_str().unwrap().to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_manager_with_an_expired_issuer_uses_the_next_one() {
    let dir = tempfile::tempdir().unwrap();
    let data_dir = dir.path().join("m1");
    let (clock, ahead) = clock();
    let mut starting = ManagerOptions::new(data_dir.clone());
    starting.clock = clock.clone();
    starting.accept_clock = true;
    without_root(&data_dir, &starting).await;
    // Issuers are valid for 365 days; the next one is signed on day 185.
    ahead.store(Lifetime::from_days(400).secs().into(), Ordering::Relaxed);
    let manager = Manager::start(starting).await.unwrap_or_else(|error| panic!("{}", error.explain()));
    manager.credentials().current().check(clock()).unwrap();
    assert!(issuer_of(&manager).not_after > clock());
    assert!(leaf_of(&manager.credentials()).not_after > clock());
    manager.shutdown().await.unwrap();
}

/// From day 185 on its issuer should be replaced, but it can still sign for a long time.
#[tokio::test(flavor = "multi_thread")]
async fn a_valid_issuer_signs_after_a_long_stop_without_the_root() {
    let dir = tempfile::tempdir().unwrap();
    let data_dir = dir.path().join("m1");
    let (clock, ahead) = clock();
    let mut starting = ManagerOptions::new(data_dir.clone());
    starting.clock = clock.clone();
    starting.accept_clock = true;
    without_root(&data_dir, &starting).await;
    std::fs::remove_file(data_dir.join("manager/issuer-next.crt")).unwrap();
    ahead.store(Lifetime::from_days(200).secs().into(), Ordering::Relaxed);
    let manager = Manager::start(starting).await.unwrap_or_else(|error| panic!("{}", error.explain()));
    manager.credentials().current().check(clock()).unwrap();
    manager.shutdown().await.unwrap();
}

/// The manager crashed between the record and the deletion, or was off at that time.
#[tokio::test(flavor = "multi_thread")]
async fn the_key_of_the_root_is_deleted_after_the_next_start() {
    let dir = tempfile::tempdir().unwrap();
    let data_dir = dir.path().join("m1");
    let starting = ManagerOptions::new(data_dir.clone());
    let file = data_dir.join("manager/root-data-key.sealed");
    init_cluster(&options(&data_dir), starting.clock.clone()).await.ok().unwrap();
    let before = std::fs::read(&file).unwrap();
    let manager = Manager::start(starting.clone()).await.ok().unwrap();
    let root = request(&data_dir, "/root/export", "pass").await.1["root"].as_str().unwrap().to_owned();
    assert_eq!(request(&data_dir, "/root/take-offline", &root).await.0, 200);
    manager.shutdown().await.unwrap();
    assert!(!file.exists());

    std::fs::write(&file, before).unwrap();
    std::fs::set_permissions(&file, std::os::unix::fs::PermissionsExt::from_mode(0o600)).unwrap();
    let manager = Manager::start(starting).await.ok().unwrap();
    eventually("the file is deleted", async || !file.exists()).await;
    manager.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_manager_without_a_valid_issuer_waits_for_the_root() {
    let dir = tempfile::tempdir().unwrap();
    let data_dir = dir.path().join("m1");
    let (clock, ahead) = clock();
    let mut starting = ManagerOptions::new(data_dir.clone());
    starting.clock = clock.clone();
    starting.accept_clock = true;
    let key = without_root(&data_dir, &starting).await;
    ahead.store(Lifetime::from_days(600).secs().into(), Ordering::Relaxed);
    let manager = tokio::spawn(Manager::start(starting.clone()));
    let socket = certus_node::files::admin_socket(&data_dir);
    eventually("it reports what it waits for", async || {
        let answer = admin::get_from(&socket, "/ready").await;
        answer.is_ok_and(|(_, answer)| answer.contains("CT-4122") && answer.contains("bring-online"))
    })
    .await;

    let (_, wrong) = request(&data_dir, "/root/bring-online", &format!("other\n{key}")).await;
    assert_eq!(wrong["error"]["code"], 1207, "{wrong}");
    let foreign = PrivateKey::generate(certus_pki::KeyType::P256).ok().unwrap();
    let foreign = foreign.to_encrypted_pem(&Passphrase::new("pass".to_owned())).unwrap();
    let (_, wrong) = request(&data_dir, "/root/bring-online", &format!("pass\n{foreign}")).await;
    assert_eq!(wrong["error"]["code"], 1201, "{wrong}");
    assert!(!manager.is_finished());

    let (status, brought) = request(&data_dir, "/root/bring-online", &format!("pass\n{key}")).await;
    assert_eq!((status, &brought["offline"]), (200, &Value::Bool(false)), "{brought}");
    let manager = manager.await.unwrap().unwrap_or_else(|error| panic!("{}", error.explain()));
    manager.credentials().current().check(clock()).unwrap();
    assert!(data_dir.join("manager/root-data-key.sealed").exists());
    let (_, again) = request(&data_dir, "/root/bring-online", &format!("pass\n{key}")).await;
    assert_eq!(again["error"]["code"], 4123);
    // The key can be decrypted with the new data key, also after a restart.
    manager.shutdown().await.unwrap();
    let manager = Manager::start(starting).await.ok().unwrap();
    let (status, exported) = request(&data_dir, "/root/export", "pass").await;
    assert_eq!(status, 200, "{exported}");
    let pass = Passphrase::new("pass".to_owned());
    let opened = |pem: &str| PrivateKey::from_pem_with(pem, Some(&pass)).ok().unwrap();
    let same = opened(&key).public_key() == opened(exported["key"].as_str().unwrap()).public_key();
    assert!(same);
    manager.shutdown().await.unwrap();
}
