//! Which peers are accepted, and the errors on both sides.

use certus_pki::{Explain, Lifetime, Rejection, error_code};
use certus_tls::{
    Client, ClientCertificate, ClientOptions, HandshakeError, Identity, Publisher, Server, ServerOptions,
    Snapshot, Versions, explain_read_error, explain_source,
};

use crate::fixtures::*;

const WEB_1: &str = "spiffe://prod/worker/web-1";
const WEB_2: &str = "spiffe://prod/worker/web-2";

#[tokio::test]
async fn both_ends_authenticate_each_other() {
    let (prod, clock) = (Authority::new("prod"), TestClock::new());
    let trust = bundle("prod", 4, &[&prod], &[]);
    let [one, two] = [WEB_1, WEB_2].map(|id| node(&prod.identity(id), &trust, &clock));
    let options = ServerOptions { alpn: vec![b"h2".to_vec()], ..ServerOptions::new(only(&[WEB_2])) };
    let server = Server::new(one.credentials(), options);
    let options = ClientOptions { alpn: vec![b"h2".to_vec()], ..ClientOptions::new(only(&[WEB_1])) };
    let client = Client::new(two.credentials(), options);
    let (served, dialed) = connect(&server, &client).await;
    assert_eq!(served.peer().unwrap().peer.identity, WEB_2.parse().ok());
    assert_eq!(dialed.peer().unwrap().peer.identity, WEB_1.parse().ok());
    assert_eq!((served.epoch(), served.alpn()), (trust.epoch(), Some(&b"h2"[..])));
    assert!(!served.resumed() && served.cut().is_none());
    let exported = served.exporter(b"certus test", b"context");
    assert!(exported.is_some() && exported == dialed.exporter(b"certus test", b"context"));
    assert_ne!(exported, dialed.exporter(b"certus test", b"another"));
    let listed = one.registry().connections();
    assert_eq!(listed.len(), 1);
    assert_eq!(listed[0].peer.as_ref(), served.peer());
}

/// The errors of the server and of the client when `caller` connects to a server of web-1.
async fn rejection_and_alert(
    caller: Publisher,
    prod: &Authority,
    accept: &[&str],
    clock: &TestClock,
) -> (HandshakeError, HandshakeError) {
    let trust = bundle("prod", 1, &[prod], &[]);
    let one = node(&prod.identity_for(WEB_1, Lifetime::from_days(9)), &trust, clock);
    let server = server(&one, accept);
    let client = client(&caller, &[WEB_1]);
    let (served, dialed) = try_connect(&server, &client).await;
    let peer_error = match dialed {
        Ok(mut dialed) => {
            let error = read_error(&mut dialed).await;
            let explained = explain_read_error(&error).unwrap_or_else(|| panic!("unexplained: {error:?}"));
            assert_eq!(explain_source(&error), Some(explained.explain()));
            explained
        }
        Err(peer_error) => peer_error,
    };
    (rejected(served), peer_error)
}

#[tokio::test]
async fn the_rejected_side_gets_the_alert_for_the_reason() {
    let (prod, clock) = (Authority::new("prod"), TestClock::new());
    let foreign = Authority::new("prod");
    let trust = bundle("prod", 1, &[&prod], &[]);
    let alert = |peer_error: &HandshakeError| match peer_error {
        HandshakeError::PeerRejectedUs { alert, .. } => *alert,
        other => panic!("{other:?}"),
    };

    let anonymous = Publisher::new(Snapshot::new(None, trust.clone()), clock.as_clock());
    let (said, peer_error) = rejection_and_alert(anonymous, &prod, &[WEB_2], &clock).await;
    assert_eq!(said, HandshakeError::Rejected(Rejection::NoCertificate));
    assert_eq!(alert(&peer_error), "certificate_required");
    assert_eq!(peer_error.explain().code, error_code::PEER_REJECTED_US);

    // It trusts us, but another CA issued its certificate.
    let untrusted = node(&foreign.identity(WEB_2), &trust, &clock);
    let (said, peer_error) = rejection_and_alert(untrusted, &prod, &[WEB_2], &clock).await;
    assert!(matches!(said, HandshakeError::Rejected(Rejection::UnknownAuthority { .. })), "{said:?}");
    assert_eq!(alert(&peer_error), "unknown_ca");

    let other = node(&prod.identity("spiffe://prod/worker/web-3"), &trust, &clock);
    let (said, peer_error) =
        rejection_and_alert(other, &prod, &[WEB_2, "spiffe://prod/manager/*"], &clock).await;
    assert!(matches!(said, HandshakeError::Rejected(Rejection::NotAllowed { .. })), "{said:?}");
    assert_eq!((said.label(), alert(&peer_error)), ("not_allowed", "access_denied"));

    let late = node(&prod.identity_for(WEB_2, Lifetime::from_hours(1)), &trust, &clock);
    clock.advance(Lifetime::from_hours(2));
    let (said, peer_error) = rejection_and_alert(late, &prod, &[WEB_2], &clock).await;
    assert!(matches!(said, HandshakeError::Rejected(Rejection::Expired { .. })), "{said:?}");
    assert_eq!(alert(&peer_error), "certificate_expired");
}

#[tokio::test]
async fn the_client_rejects_servers_too() {
    let (prod, clock) = (Authority::new("prod"), TestClock::new());
    let trust = bundle("prod", 1, &[&prod], &[]);
    let two = node(&prod.identity(WEB_2), &trust, &clock);
    // A worker where a manager is expected.
    let one = node(&prod.identity(WEB_1), &trust, &clock);
    let (served, dialed) =
        try_connect(&server(&one, &[WEB_2]), &client(&two, &["spiffe://prod/manager/*"])).await;
    assert!(matches!(rejected(dialed), HandshakeError::Rejected(Rejection::NotAllowed { .. })));
    assert!(matches!(rejected(served), HandshakeError::PeerRejectedUs { alert: "access_denied", .. }));
    // A client-only certificate cannot serve.
    let ann = node(&prod.identity("spiffe://prod/client/ann"), &trust, &clock);
    let (_, dialed) = try_connect(&server(&ann, &[WEB_2]), &client(&two, &["spiffe://prod/*"])).await;
    assert!(matches!(rejected(dialed), HandshakeError::Rejected(Rejection::WrongPurpose { .. })));
    // An empty list accepts no peer.
    let (_, dialed) = try_connect(&server(&one, &[WEB_2]), &client(&two, &[])).await;
    assert!(matches!(rejected(dialed), HandshakeError::Rejected(Rejection::NotAllowed { .. })));
}

#[tokio::test]
async fn clients_without_a_certificate_are_accepted_only_if_configured() {
    let (prod, clock) = (Authority::new("prod"), TestClock::new());
    let trust = bundle("prod", 1, &[&prod], &[]);
    let one = node(&prod.identity("spiffe://prod/manager/m1"), &trust, &clock);
    let mut options = ServerOptions::new(only(&["spiffe://prod/*"]));
    options.client_certificate = ClientCertificate::Optional;
    options.versions = Versions::Tls12AndUp;
    let server = Server::new(one.credentials(), options);
    let anonymous = Publisher::new(Snapshot::new(None, trust.clone()), clock.as_clock());
    let anonymous = client(&anonymous, &["spiffe://prod/manager/*"]);
    let (served, _) = connect(&server, &anonymous).await;
    assert_eq!((served.peer(), one.registry().live()), (None, 1));
    let (served, _) = connect(&server, &anonymous).await;
    assert!(served.resumed() && served.peer().is_none());
    // A certificate that is shown must still be trusted.
    let untrusted = node(&Authority::new("prod").identity(WEB_2), &trust, &clock);
    let (served, _) = try_connect(&server, &client(&untrusted, &["spiffe://prod/manager/*"])).await;
    assert!(matches!(rejected(served), HandshakeError::Rejected(Rejection::UnknownAuthority { .. })));
    let known = node(&prod.identity(WEB_2), &trust, &clock);
    let (served, _) = connect(&server, &client(&known, &["spiffe://prod/manager/*"])).await;
    assert!(served.peer().is_some());
}

#[tokio::test]
async fn a_peer_that_does_not_speak_tls_is_reported() {
    let (prod, clock) = (Authority::new("prod"), TestClock::new());
    let one = node(&prod.identity(WEB_1), &bundle("prod", 1, &[&prod], &[]), &clock);
    let server = server(&one, &[WEB_2]);
    let speaks = |bytes: &'static [u8]| {
        let (mut near, far) = tokio::io::duplex(1024);
        let said = async move { tokio::io::AsyncWriteExt::write_all(&mut near, bytes).await };
        let server = &server;
        async move { tokio::join!(async { server.accept(far).await.map_err(|failed| failed.cause) }, said).0 }
    };
    let http = rejected(speaks(b"GET / HTTP/1.1\r\n\r\n").await);
    assert_eq!((http.label(), http.explain().code), ("tls", error_code::HANDSHAKE_FAILED));
    assert_eq!(rejected(speaks(b"").await).label(), "io");
    let anonymous = Publisher::new(Snapshot::new(None, one.current().bundle().clone()), clock.as_clock());
    let server = crate::fixtures::server(&anonymous, &[WEB_2]);
    let (_, far) = tokio::io::duplex(64);
    assert_eq!(rejected(server.accept(far).await.map_err(|failed| failed.cause)), HandshakeError::NoIdentity);
}

#[test]
fn an_identity_needs_the_key_of_its_certificate() {
    let prod = Authority::new("prod");
    let chain = prod.chain(WEB_1, &key(), DAY);
    let label = |outcome: Result<Identity, certus_tls::IdentityError>| outcome.err().unwrap().explain().code;
    assert_eq!(label(Identity::new(&key(), chain)), error_code::KEY_MISMATCH);
    assert_eq!(label(Identity::new(&key(), Vec::new())), error_code::MALFORMED_CERTIFICATE);
    assert_eq!(label(Identity::new(&key(), vec![b"nonsense".to_vec()])), error_code::MALFORMED_CERTIFICATE);
    let ca = vec![prod.issuer.certificate().der.clone()];
    assert_eq!(label(Identity::new(&prod.issuer_key, ca)), error_code::NO_IDENTITY);
}

/// Compiles only while none of these types can be printed.
#[test]
fn i7_secrets_cannot_be_printed() {
    trait Printable<Marker> {
        fn is() {}
    }
    struct ByDebug;
    struct ByDisplay;
    impl<T: ?Sized> Printable<()> for T {}
    impl<T: ?Sized + std::fmt::Debug> Printable<ByDebug> for T {}
    impl<T: ?Sized + std::fmt::Display> Printable<ByDisplay> for T {}
    // With a second implementation the marker could not be inferred.
    <Identity as Printable<_>>::is();
    <Snapshot as Printable<_>>::is();
    <certus_pki::PrivateKey as Printable<_>>::is();
    <certus_pki::JoinToken as Printable<_>>::is();
}

/// The message names what the peer did, without details of a library.
#[tokio::test]
async fn a_peer_that_closes_the_connection_is_reported() {
    let (prod, clock) = (Authority::new("prod"), TestClock::new());
    let trust = bundle("prod", 1, &[&prod], &[]);
    let [one, two] = [WEB_1, WEB_2].map(|id| node(&prod.identity(id), &trust, &clock));
    let (server, client) = (server(&one, &[WEB_2]), client(&two, &[WEB_1]));

    let (near, far) = tokio::io::duplex(64 << 10);
    drop(far);
    let error = rejected(client.connect(near).await).to_string();
    assert!(error.ends_with("the peer closed the connection"), "{error}");
    let (near, far) = tokio::io::duplex(64 << 10);
    let hangs_up = async {
        use tokio::io::AsyncReadExt;
        let mut far = far;
        let _ = far.read(&mut [0; 64]).await;
    };
    let (error, ()) = tokio::join!(client.connect(near), hangs_up);
    let error = rejected(error).to_string();
    assert!(error.ends_with("the peer closed the connection"), "{error}");

    let (served, mut dialed) = connect(&server, &client).await;
    drop(served);
    assert_eq!(read_error(&mut dialed).await.to_string(), "the peer closed the connection");
}

/// A client of managers verifies them by their root only, because its bundle may be old.
#[tokio::test]
async fn i13_a_client_can_accept_issuers_that_are_not_in_its_bundle() {
    let (prod, clock) = (Authority::new("prod"), TestClock::new());
    let trust = bundle("prod", 1, &[&prod], &[]);
    let later = prod.with_another_issuer();
    let newer = bundle("prod", 2, &[&prod, &later], &[]);
    let one = node(&later.identity(WEB_1), &newer, &clock);
    let two = node(&prod.identity(WEB_2), &trust, &clock);
    let server = server(&one, &[WEB_2]);
    let (_, dialed) = try_connect(&server, &client(&two, &[WEB_1])).await;
    assert!(matches!(rejected(dialed), HandshakeError::Rejected(Rejection::IssuerNotActive { .. })));
    let options =
        ClientOptions { issuers: certus_pki::Issuers::AnyBelowRoot, ..ClientOptions::new(only(&[WEB_1])) };
    let dialer = Client::new(two.credentials(), options);
    connect(&server, &dialer).await;
    assert!(connect(&server, &dialer).await.1.resumed());
}
