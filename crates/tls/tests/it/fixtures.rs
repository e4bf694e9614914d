//! Fixtures: a CA with real keys and certificates, a clock that tests advance, and connections in memory.
//! The unit tests of this crate include this file too.

#![allow(dead_code)]

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use certus_pki::{
    AcceptPolicy, Bundle, CaPlan, CertId, ClusterName, Epoch, IdPattern, Issuer, IssuerRef, KeyType,
    LeafPlan, Lifetime, PrivateKey, Reason, Revocation, Root, Serial, Signer, UnixTime, Validity,
};
use certus_tls::{
    Client, ClientOptions, Clock, HandshakeError, Identity, Publisher, Server, ServerOptions, Snapshot,
    TlsStream,
};
use test_requirements::takes_access_back;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};

pub(crate) const START: UnixTime = UnixTime::from_secs(1_800_000_000);
pub(crate) const DAY: Lifetime = Lifetime::from_days(1);

/// A root with an issuer below it.
pub(crate) struct Authority {
    pub(crate) root: Issuer,
    pub(crate) issuer: Issuer,
    pub(crate) root_key: PrivateKey,
    pub(crate) issuer_key: PrivateKey,
}

impl Authority {
    pub(crate) fn new(cluster: &str) -> Authority {
        let cluster: ClusterName = cluster.parse().unwrap();
        let [root_key, issuer_key] = [key(), key()];
        let plan = CaPlan::root(&cluster, Validity::starting(START, Lifetime::from_days(100)));
        let root = Issuer::self_signed(&plan, serial(), &root_key).unwrap();
        let plan = CaPlan::issuer(&cluster, "issuer", Validity::starting(START, Lifetime::from_days(50)));
        let issuer = root.sign_ca(&plan, issuer_key.public_key(), serial(), &root_key).unwrap();
        Authority { root, issuer, root_key, issuer_key }
    }

    /// The same root with another issuer.
    pub(crate) fn with_another_issuer(&self) -> Authority {
        let cluster: ClusterName = "prod".parse().unwrap();
        let (issuer_key, validity) = (key(), Validity::starting(START, Lifetime::from_days(50)));
        let plan = CaPlan::issuer(&cluster, "issuer 2", validity);
        let issuer = self.root.sign_ca(&plan, issuer_key.public_key(), serial(), &self.root_key).unwrap();
        let root_key = PrivateKey::from_pkcs8_der(&self.root_key.to_pkcs8_der().ok().unwrap()).ok().unwrap();
        Authority { root: self.root.clone(), issuer, root_key, issuer_key }
    }

    /// The identity `spiffe://…` for `lifetime` from the start.
    pub(crate) fn identity_for(&self, id: &str, lifetime: Lifetime) -> Arc<Identity> {
        let key = key();
        Arc::new(Identity::new(&key, self.chain(id, &key, lifetime)).ok().unwrap())
    }

    pub(crate) fn identity(&self, id: &str) -> Arc<Identity> {
        self.identity_for(id, DAY)
    }

    /// The identity `spiffe://…` that is not valid yet.
    pub(crate) fn identity_from(&self, id: &str, not_before: UnixTime) -> Arc<Identity> {
        let (key, validity) = (key(), Validity { not_before, not_after: not_before.plus(DAY) });
        Arc::new(Identity::new(&key, self.chain_valid(id, &key, validity)).ok().unwrap())
    }

    pub(crate) fn chain(&self, id: &str, key: &PrivateKey, lifetime: Lifetime) -> Vec<Vec<u8>> {
        self.chain_valid(id, key, Validity::starting(START, lifetime))
    }

    fn chain_valid(&self, id: &str, key: &PrivateKey, validity: Validity) -> Vec<Vec<u8>> {
        let (identity, public_key) = (id.parse().unwrap(), key.public_key().clone());
        let plan = LeafPlan { identity, public_key, sans: Vec::new(), validity };
        let leaf =
            self.issuer.sign_leaf(certus_pki::NodeSubject::Id, &plan, serial(), &self.issuer_key).unwrap();
        vec![leaf, self.issuer.certificate().der.clone()]
    }

    pub(crate) fn root(&self) -> Root {
        Root::from_der(&self.root.certificate().der).unwrap()
    }

    pub(crate) fn issuer_ref(&self) -> IssuerRef {
        IssuerRef { key_hash: self.issuer.key_hash(), not_after: self.issuer.certificate().not_after }
    }

    pub(crate) fn revoke(&self, identity: &Identity) -> Revocation {
        takes_access_back();
        Revocation {
            cert: CertId { issuer: self.issuer.key_hash(), serial: identity.leaf().serial },
            at: START,
            reason: Reason::KeyCompromise,
            not_after: identity.leaf().not_after,
        }
    }
}

/// The bundle of `cluster` at `revision`.
pub(crate) fn bundle(
    cluster: &str,
    revision: u64,
    authorities: &[&Authority],
    revoked: &[Revocation],
) -> Arc<Bundle> {
    Arc::new(Bundle::new(
        cluster.parse().unwrap(),
        Epoch { generation: 1, revision },
        authorities.iter().map(|authority| authority.root()).collect(),
        authorities.iter().map(|authority| authority.issuer_ref()),
        revoked.iter().copied(),
    ))
}

/// A clock that a test advances.
#[derive(Clone)]
pub(crate) struct TestClock(Arc<AtomicI64>);

impl TestClock {
    pub(crate) fn new() -> TestClock {
        TestClock(Arc::new(AtomicI64::new(START.secs())))
    }

    pub(crate) fn advance(&self, by: Lifetime) {
        self.0.fetch_add(by.secs().into(), Ordering::SeqCst);
    }

    pub(crate) fn now(&self) -> UnixTime {
        UnixTime::from_secs(self.0.load(Ordering::SeqCst))
    }

    pub(crate) fn as_clock(&self) -> Clock {
        let clock = self.clone();
        Arc::new(move || clock.now())
    }
}

/// The publisher of one process.
pub(crate) fn node(identity: &Arc<Identity>, trust: &Arc<Bundle>, clock: &TestClock) -> Publisher {
    Publisher::new(Snapshot::new(Some(identity.clone()), trust.clone()), clock.as_clock())
}

pub(crate) fn only(patterns: &[&str]) -> AcceptPolicy {
    AcceptPolicy::only(patterns.iter().map(|pattern| pattern.parse::<IdPattern>().unwrap()).collect())
}

pub(crate) fn server(node: &Publisher, accept: &[&str]) -> Server {
    Server::new(node.credentials(), ServerOptions::new(only(accept)))
}

pub(crate) fn client(node: &Publisher, accept: &[&str]) -> Client {
    Client::new(node.credentials(), ClientOptions::new(only(accept)))
}

pub(crate) type Outcome = Result<TlsStream<DuplexStream>, HandshakeError>;

/// Connects a client to a server, and returns the result of both sides.
pub(crate) async fn try_connect(server: &Server, client: &Client) -> (Outcome, Outcome) {
    let (near, far) = tokio::io::duplex(64 << 10);
    tokio::join!(async { server.accept(far).await.map_err(|failed| failed.cause) }, client.connect(near))
}

/// Both ends of a connection that must succeed, after an exchange of data.
pub(crate) async fn connect(
    server: &Server,
    client: &Client,
) -> (TlsStream<DuplexStream>, TlsStream<DuplexStream>) {
    let (served, dialed) = try_connect(server, client).await;
    let (mut served, mut dialed) = (served.ok().unwrap(), dialed.ok().unwrap());
    exchange(&mut served, &mut dialed).await;
    (served, dialed)
}

/// Sends data in each direction, so that the client has also read the session tickets.
pub(crate) async fn exchange(served: &mut TlsStream<DuplexStream>, dialed: &mut TlsStream<DuplexStream>) {
    let mut word = [0; 4];
    served.write_all(b"ping").await.unwrap();
    // A write returns once rustls has buffered the data.
    served.flush().await.unwrap();
    dialed.read_exact(&mut word).await.unwrap();
    dialed.write_all(b"pong").await.unwrap();
    dialed.flush().await.unwrap();
    served.read_exact(&mut word).await.unwrap();
    assert_eq!(&word, b"pong");
}

/// The error of the next read.
pub(crate) async fn read_error(stream: &mut TlsStream<DuplexStream>) -> std::io::Error {
    stream.read(&mut [0; 16]).await.expect_err("the read should fail")
}

pub(crate) fn rejected(outcome: Outcome) -> HandshakeError {
    outcome.err().expect("the handshake should fail")
}

pub(crate) fn key() -> PrivateKey {
    PrivateKey::generate(KeyType::P256).ok().unwrap()
}

fn serial() -> Serial {
    use std::sync::atomic::AtomicU64;
    static NEXT: AtomicU64 = AtomicU64::new(1);
    let mut bytes = [7; 16];
    bytes[8..].copy_from_slice(&NEXT.fetch_add(1, Ordering::SeqCst).to_be_bytes());
    Serial::from_random(bytes)
}
