//! No session outlives trust (I11), for TLS 1.2, TLS 1.3 and QUIC: a client that is not ours keeps every
//! session, and tries each after every kind of change.

use certus_pki::{Change, Delta, Epoch, Lifetime, Revocation};
use certus_tls::{HandshakeError, Publisher, ServerOptions, Versions};
use test_requirements::takes_access_back;

use crate::fixtures::*;
use crate::foreign_client::{ForeignClient, PROTOCOLS, Protocol};
use crate::listener::Listener;

const M1: &str = "spiffe://prod/manager/m1";
const FIRST: &str = "spiffe://prod/worker/web-1";
const SECOND: &str = "spiffe://prod/worker/web-2";
const WORKERS: &[&str] = &["spiffe://prod/worker/*"];
/// For the second client and the server: longer than any session.
const LONG: Lifetime = Lifetime::from_days(9);

/// A manager that trusts two roots, and a client under each.
struct Scene {
    clock: TestClock,
    old: Authority,
    new: Authority,
    manager: Publisher,
    listener: Listener,
    first: ForeignClient,
    second: ForeignClient,
}

fn options() -> ServerOptions {
    ServerOptions { versions: Versions::Tls12AndUp, ..ServerOptions::new(only(WORKERS)) }
}

impl Scene {
    /// Both clients have connected and resumed, and have unused sessions left.
    async fn new(protocol: Protocol) -> Scene {
        let clock = TestClock::new();
        let [old, new] = [Authority::new("prod"), Authority::new("prod")];
        let trust = bundle("prod", 1, &[&old, &new], &[]);
        let manager = node(&new.identity_for(M1, LONG), &trust, &clock);
        let listener = Listener::new(&manager, options());
        let first = ForeignClient::new(protocol, &old, FIRST, Lifetime::from_hours(1));
        let second = ForeignClient::new(protocol, &new, SECOND, LONG);
        let scene = Scene { clock, old, new, manager, listener, first, second };
        for caller in [&scene.first, &scene.second] {
            assert!(!caller.connect(&scene.listener, None).await.unwrap().resumed());
            assert!(!caller.connect(&scene.listener, None).await.unwrap().resumed());
            assert!(
                caller.connect(&scene.listener, Some(0)).await.unwrap().resumed(),
                "{protocol:?} resumes"
            );
        }
        scene
    }

    /// The first client is rejected with each of its sessions.
    async fn first_is_rejected(&self, label: &str) {
        let results = self.first.connect_with_each(&self.listener).await;
        assert!(results.len() >= 2);
        for outcome in results {
            let Some(HandshakeError::Rejected(rejection)) = outcome.err() else { panic!("accepted") };
            assert_eq!(rejection.label(), label);
        }
    }

    /// The second client resumes a session.
    async fn second_resumes(&self) {
        let last = self.second.sessions() - 1;
        assert!(self.second.connect(&self.listener, Some(last)).await.unwrap().resumed());
    }

    /// The second client is accepted, but none of its earlier sessions is valid.
    async fn second_starts_new_session(&self) {
        assert_starts_new_session(&self.second, &self.listener).await;
    }

    fn revoke(&self, authority: &Authority, caller: &ForeignClient) -> Revocation {
        takes_access_back();
        let (issuer, leaf) = (authority.issuer.key_hash(), &caller.leaf);
        let cert = certus_pki::CertId { issuer, serial: leaf.serial };
        let reason = certus_pki::Reason::KeyCompromise;
        Revocation { cert, at: START, reason, not_after: leaf.not_after }
    }
}

async fn assert_starts_new_session(caller: &ForeignClient, listener: &Listener) {
    let held = caller.sessions();
    for number in 0..held {
        assert!(
            !caller.connect(listener, Some(number)).await.unwrap().resumed(),
            "session {number} of {held}"
        );
    }
    let last = caller.sessions() - 1;
    assert!(last >= held);
    assert!(caller.connect(listener, Some(last)).await.unwrap().resumed(), "and then it resumes again");
}

#[tokio::test]
async fn i11_a_revoked_client_cannot_resume_and_others_can() {
    for protocol in PROTOCOLS {
        let scene = Scene::new(protocol).await;
        let revoked = scene.revoke(&scene.old, &scene.first);
        scene.manager.publish_bundle(bundle("prod", 2, &[&scene.old, &scene.new], &[revoked])).unwrap();
        scene.first_is_rejected("revoked").await;
        scene.second_resumes().await;
    }
}

#[tokio::test]
async fn i11_an_expired_client_cannot_resume_and_others_can() {
    for protocol in PROTOCOLS {
        let scene = Scene::new(protocol).await;
        scene.clock.advance(Lifetime::from_hours(1));
        scene.clock.advance(Lifetime::from_secs(1));
        scene.first_is_rejected("expired").await;
        scene.second_resumes().await;
    }
}

#[tokio::test]
async fn i11_clients_of_a_distrusted_issuer_cannot_resume_and_others_can() {
    for protocol in PROTOCOLS {
        let scene = Scene::new(protocol).await;
        let epoch = Epoch { generation: 1, revision: 2 };
        let changes = vec![Change::IssuerRemoved(scene.old.issuer.key_hash())];
        scene.manager.apply(&Delta { epoch, changes }).unwrap();
        scene.first_is_rejected("issuer_not_active").await;
        scene.second_resumes().await;
    }
}

#[tokio::test]
async fn i11_no_session_outlives_a_removed_root() {
    for protocol in PROTOCOLS {
        let scene = Scene::new(protocol).await;
        scene.manager.publish_bundle(bundle("prod", 2, &[&scene.new], &[])).unwrap();
        scene.first_is_rejected("unknown_authority").await;
        scene.second_starts_new_session().await;
    }
}

#[tokio::test]
async fn i11_no_session_outlives_a_change_of_policy() {
    for protocol in PROTOCOLS {
        let scene = Scene::new(protocol).await;
        scene.listener.server.set_accept(only(&[SECOND]));
        scene.first_is_rejected("not_allowed").await;
        scene.second_starts_new_session().await;
    }
}

#[tokio::test]
async fn i11_no_session_outlives_our_own_renewal_or_a_day() {
    for protocol in PROTOCOLS {
        let scene = Scene::new(protocol).await;
        scene.manager.publish_identity(scene.new.identity_for(M1, LONG)).unwrap();
        scene.second_starts_new_session().await;
        scene.clock.advance(Lifetime::from_hours(25));
        scene.second_starts_new_session().await;
    }
}

#[tokio::test]
async fn i11_a_session_of_one_listener_is_not_valid_at_another() {
    for protocol in PROTOCOLS {
        let scene = Scene::new(protocol).await;
        // The same process, the same policy.
        let other = Listener::new(&scene.manager, options());
        assert_starts_new_session(&scene.second, &other).await;
    }
}

/// A TLS 1.2 session can be used more than once, so each use is checked.
#[tokio::test]
async fn i11_a_session_used_twice_is_checked_twice() {
    let scene = Scene::new(Protocol::Tls12).await;
    for _ in 0..2 {
        assert!(scene.first.connect(&scene.listener, Some(1)).await.unwrap().resumed());
    }
    let revoked = scene.revoke(&scene.old, &scene.first);
    scene.manager.publish_bundle(bundle("prod", 2, &[&scene.old, &scene.new], &[revoked])).unwrap();
    let rejected = scene.first.connect(&scene.listener, Some(1)).await.err().unwrap();
    assert_eq!(rejected.label(), "revoked");
}
