//! The client against a real manager, also through a proxy that loses replies.

use std::time::Duration;

use certus_client::home::{Home, KnownCluster};
use certus_client::operator::{ManagerClient, is_renewal_due};
use certus_pki::{Reason, Role, error_code};
use certus_runtime::clock::system_clock;
use certus_testkit::proxy::{Proxy, ProxyMode};

use crate::commands::dev::cluster::DevCluster;

/// Repeats what happens at the end of a command until it has an effect: it waits for half a second at most,
/// and a busy machine may answer later.
async fn remembered(managers: &ManagerClient, home: &Home, is_kept: impl Fn() -> bool) {
    let begin = std::time::Instant::now();
    while !is_kept() {
        assert!(begin.elapsed() < Duration::from_secs(60), "nothing was saved");
        managers.remember(home).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn this_users_certificate_is_renewed_in_place() {
    let dir = tempfile::tempdir().unwrap();
    let dev = DevCluster::open(dir.path()).await.unwrap();
    let before = dev.home.require_identity().unwrap();
    assert!(!is_renewal_due(&before.leaf));
    let after = dev.managers.renew(&dev.home).await.unwrap();
    assert_eq!(after.identity, before.identity);
    assert_ne!(after.leaf.key_hash(), before.leaf.key_hash());
    ManagerClient::of(&dev.home, &[]).await.unwrap().status().await.unwrap();
    dev.shut_down().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn managers_addresses_are_saved_and_used_when_the_named_ones_are_gone() {
    let dir = tempfile::tempdir().unwrap();
    let dev = DevCluster::open(dir.path()).await.unwrap();
    let (home, address) = (&dev.home, dev.manager.address().to_string());
    let cluster = home.require_identity().unwrap().identity.cluster;
    let known = || home.known(&cluster).unwrap().unwrap();
    assert!(known().learned.is_empty());
    // No call was made yet, so there is nothing to save.
    let managers = ManagerClient::of(home, &[]).await.unwrap();
    managers.remember(home).await;
    assert!(known().learned.is_empty());
    managers.status().await.unwrap();
    remembered(&managers, home, || known().learned == std::slice::from_ref(&address)).await;
    let first = known();

    // The named address is gone; the learned one works.
    home.remember(KnownCluster { managers: vec!["127.0.0.1:1".into()], ..first.clone() }).unwrap();
    ManagerClient::of(home, &[]).await.unwrap().status().await.unwrap();
    // The learned address is gone and recent; the named one works. The addresses are fetched again after a
    // failure.
    let now = system_clock()();
    home.remember(KnownCluster {
        learned: vec!["127.0.0.1:1".into()],
        learned_at: Some(now.secs()),
        ..first
    })
    .unwrap();
    let managers = ManagerClient::of(home, &[]).await.unwrap();
    managers.status().await.unwrap();
    remembered(&managers, home, || known().learned == std::slice::from_ref(&address)).await;
    assert_eq!(known().managers, std::slice::from_ref(&address));
    // An address that is no longer valid is dropped by the next command, recent or not.
    home.remember(KnownCluster { learned: vec![address.clone(), "127.0.0.1:2".into()], ..known() }).unwrap();
    let managers = ManagerClient::of(home, &[]).await.unwrap();
    managers.status().await.unwrap();
    remembered(&managers, home, || known().learned == std::slice::from_ref(&address)).await;
    // Named managers replace all known ones.
    let named = ManagerClient::of(home, &["127.0.0.1:1".into()]).await.unwrap();
    assert_eq!(named.status().await.unwrap_err().code, error_code::UNREACHABLE);
    dev.shut_down().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revocation_is_saved_by_the_command_that_learns_of_it() {
    let dir = tempfile::tempdir().unwrap();
    let dev = DevCluster::open(dir.path()).await.unwrap();
    let (home, managers) = (&dev.home, &dev.managers);
    let token = dev.token("web-1", None, false).await.unwrap();
    let key = certus_pki::PrivateKey::generate(certus_pki::KeyType::P256).unwrap();
    let (address, id) = (dev.manager.address().to_string(), "web-1".parse().unwrap());
    certus_client::api::join(&address, &token, Role::Worker, &id, &key, &system_clock()).await.unwrap();
    let revoked = || home.require_identity().unwrap().bundle.revocations().len();
    let before = revoked();
    managers.revoke("web-1", Reason::Unspecified).await.unwrap();
    assert_eq!(revoked(), before);
    remembered(managers, home, || revoked() == before + 1).await;
    dev.shut_down().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revocation_whose_answer_was_lost_is_reported_as_done() {
    let dir = tempfile::tempdir().unwrap();
    let dev = DevCluster::open(dir.path()).await.unwrap();
    let address = dev.manager.address();
    let proxy = Proxy::to(address).await;
    let admit = async |id: &str| {
        let token = dev.token(id, None, false).await.unwrap();
        let key = certus_pki::PrivateKey::generate(certus_pki::KeyType::P256).unwrap();
        let id = id.parse().unwrap();
        certus_client::api::join(&address.to_string(), &token, Role::Worker, &id, &key, &system_clock())
            .await
            .unwrap()
    };
    let deaf = async || {
        proxy.set(ProxyMode::Forward);
        let managers = ManagerClient::of(&dev.home, &[proxy.address(), address.to_string()]).await.unwrap();
        managers.status().await.unwrap();
        proxy.set(ProxyMode::HoldReplies);
        managers
    };
    let is_revoked = async |id: &str| {
        let cert = dev.managers.cert(id).await.unwrap().remove(0);
        cert.revoked_at.is_some()
    };
    let joined = admit("web-7").await;
    let serial = certus_pki::Certificate::from_der(&joined.chain[0]).unwrap().serial;
    admit("web-8").await;
    for (name, id, node) in [
        ("web-8".to_owned(), "web-8", Some("spiffe://dev/worker/web-8".to_owned())),
        (serial.to_string(), "web-7", None),
    ] {
        let managers = deaf().await;
        let asked = name.clone();
        let revoking = tokio::spawn(async move { managers.revoke(&asked, Reason::Unspecified).await });
        certus_testkit::cluster::eventually("it is revoked", async || is_revoked(id).await).await;
        proxy.set(ProxyMode::Disconnect);
        let reply = revoking.await.unwrap().unwrap();
        assert_eq!((reply.node, reply.certs.len()), (node, 1), "{name}");
        assert!(reply.epoch.unwrap().revision > 0);
        // A repeated request reports that the revocation exists.
        let again = dev.managers.revoke(&name, Reason::Unspecified).await;
        assert_eq!(again.unwrap_err().code, error_code::ALREADY_REVOKED);
    }
    dev.shut_down().await;
}
