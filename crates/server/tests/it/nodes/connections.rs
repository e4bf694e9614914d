//! Open connections last as long as the identities of their peers, through renewals of the certificates.

use std::net::SocketAddr;
use std::time::Duration;

use certus_node::{Backend, ListenerSpec, Node, PeerSpec, Transport};
use certus_pki::{AcceptPolicy, Allow, Features, IdPattern, Lifetime, Reason, UnixTime};
use certus_testkit::cluster::{Cluster, eventually, leaf_of};
use certus_tls::{Action, Client, ClientOptions};
use certus_wire::v1::watch_update::Kind;
use certus_wire::{cert_id_to_wire, v1};
use test_requirements::takes_access_back;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::support::scripted_node::{Idle, next_change};

/// The time before an expiry, and after it, that a test watches in real time. Nodes check their peers each second.
const WATCHED: Lifetime = Lifetime::from_secs(3);

/// Gives later certificates a lifetime of half an hour. Running nodes keep theirs.
async fn shorten_lifetime(cluster: &Cluster) {
    let request = v1::SetSettingsRequest { leaf_lifetime_secs: Some(1800), ..Default::default() };
    cluster.operator().api().cluster(async |mut c| c.set_settings(request).await).await.unwrap();
}

/// Moves the clock to [`WATCHED`] before `expiry`.
fn approach(cluster: &Cluster, expiry: UnixTime) {
    let left = expiry.minus(WATCHED).secs_since(cluster.now());
    cluster.advance_clock(Lifetime::from_secs(left.try_into().unwrap()));
}

/// Echoes every byte at once.
async fn echo() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((mut tcp, _)) = listener.accept().await {
            tokio::spawn(async move {
                let (mut from, mut to) = tcp.split();
                let _ = tokio::io::copy(&mut from, &mut to).await;
            });
        }
    });
    address
}

fn workers() -> Allow {
    Allow::Id("spiffe://prod/worker/*".parse::<IdPattern>().unwrap())
}

fn listener(name: &str, transport: Transport, service: SocketAddr) -> ListenerSpec {
    ListenerSpec::new(name, transport, "127.0.0.1:0", Backend::Tcp(service.to_string()), workers())
}

async fn replies(stream: &mut TcpStream) -> bool {
    let mut answer = [0];
    let talk = async { stream.write_all(b"x").await.is_ok() && stream.read_exact(&mut answer).await.is_ok() };
    tokio::time::timeout(Duration::from_secs(30), talk).await.expect("neither a reply nor an end")
}

/// A node that serves an echo, and one that connects to it over each transport, and once with connections
/// that end with the certificate.
async fn pair(cluster: &Cluster) -> (Node, Node, Vec<(String, TcpStream)>) {
    let service = echo().await;
    let mut options = cluster.worker_options("web-1", Some(cluster.token(|_| ()).await));
    let transports = Transport::ALL.map(|transport| (transport.to_string(), transport));
    options
        .settings
        .listeners
        .extend(transports.iter().map(|(name, transport)| listener(name, *transport, service)));
    let mut cutting = listener("cutting", Transport::Tcp, service);
    cutting.tls.lifecycle.on_expiry = Action::Cut;
    options.settings.listeners.push(cutting);
    let one = options.start().await.unwrap();

    let mut options = cluster.worker_options("web-2", Some(cluster.token(|_| ()).await));
    let names = transports.into_iter().chain([("cutting".to_owned(), Transport::Tcp)]);
    for (name, transport) in names.clone() {
        let (id, at) = ("spiffe://prod/worker/web-1".parse().unwrap(), one.bound(&name).unwrap());
        options.settings.peers.push(PeerSpec::new(name, id, transport, at.to_string(), "127.0.0.1:0"));
    }
    let two = options.start().await.unwrap();
    let mut streams = Vec::new();
    for (name, _) in names {
        let mut stream = TcpStream::connect(two.bound(&name).unwrap()).await.unwrap();
        assert!(replies(&mut stream).await, "{name}");
        streams.push((name, stream));
    }
    (one, two, streams)
}

#[tokio::test(flavor = "multi_thread")]
async fn connections_survive_renewals_and_end_with_a_revocation() {
    let cluster = Cluster::start().await;
    shorten_lifetime(&cluster).await;
    let (one, two, mut streams) = pair(&cluster).await;
    let (_, mut cutting) = streams.pop().unwrap();
    let mut expiry = leaf_of(&two.credentials()).not_after;
    cluster.advance_clock(Lifetime::from_minutes(15));
    // In each round both nodes renew, and then their former certificates expire.
    for _ in 0..2 {
        one.renew_now().await.unwrap();
        two.renew_now().await.unwrap();
        let next_expiry = leaf_of(&two.credentials()).not_after;
        approach(&cluster, expiry);
        eventually("the former certificates have expired", async || {
            let is_over = cluster.now() > expiry.plus(WATCHED);
            for (name, stream) in &mut streams {
                assert!(replies(stream).await, "{name} broke");
            }
            is_over
        })
        .await;
        expiry = next_expiry;
    }
    assert!(!replies(&mut cutting).await, "this one should have ended with the certificate");

    let request = v1::RevokeRequest { name: "web-1".into(), reason: Reason::KeyCompromise.number().into() };
    takes_access_back();
    cluster.operator().api().cluster(async |mut c| c.revoke(request).await).await.unwrap();
    for (name, stream) in &mut streams {
        eventually(&format!("{name} ends"), async || !replies(stream).await).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connection_ends_when_the_identity_expires() {
    let cluster = Cluster::start().await;
    let mut options = cluster.worker_options("web-1", Some(cluster.token(|_| ()).await));
    options.settings.listeners.push(listener("web", Transport::Tcp, echo().await));
    let one = options.start().await.unwrap();
    shorten_lifetime(&cluster).await;
    let idle = Idle::join(&cluster, "idle").await;
    let mut options = ClientOptions::new(AcceptPolicy::new(workers()));
    options.alpn = vec![b"certus/1".to_vec()];
    let client = Client::new(idle.publisher.credentials(), options);
    let socket = TcpStream::connect(one.bound("web").unwrap()).await.unwrap();
    let mut stream = client.connect(socket).await.unwrap();
    let not_after = leaf_of(&idle.publisher.credentials()).not_after;
    let mut answer = [0];
    stream.write_all(b"x").await.unwrap();
    stream.flush().await.unwrap();
    stream.read_exact(&mut answer).await.unwrap();
    approach(&cluster, not_after);
    while stream.write_all(b"x").await.is_ok() && stream.flush().await.is_ok() {
        if stream.read_exact(&mut answer).await.is_err() {
            break;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
        assert!(
            cluster.now() < not_after.plus(Lifetime::from_minutes(1)),
            "it continues without an identity"
        );
    }
    assert!(cluster.now() > not_after, "it ended before its identity expired");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_without_the_baseline_is_refused_by_name_until_it_is_upgraded() {
    let cluster = Cluster::start().await;
    let idle = Idle::join(&cluster, "idle").await;
    let refused = async || {
        let status = cluster
            .operator()
            .api()
            .cluster(async |mut c| c.status(v1::StatusRequest::default()).await)
            .await;
        Vec::from_iter(status.unwrap().refused.into_iter().map(|refused| refused.node))
    };
    for features in [0, 26] {
        let refusal = idle.watch(&cluster, Features::own_names()[..features].to_vec()).await.err().unwrap();
        assert!(refusal.message().starts_with("CT-3304"), "{refusal}");
        assert_eq!(refused().await, ["spiffe://prod/worker/idle"]);
    }
    let (reports, mut updates) = idle.watch(&cluster, Features::own_names()[..27].to_vec()).await.unwrap();
    assert_eq!(updates.message().await.unwrap().unwrap().understands, Features::own_names());
    assert!(refused().await.is_empty());
    let holders = vec![cert_id_to_wire(idle.cert)];
    reports.send(v1::WatchReport { holders, ..Default::default() }).await.unwrap();
    let answer = loop {
        if let Kind::Holders(mut answer) = next_change(&mut updates).await {
            break answer.holders.remove(0);
        }
    };
    assert_eq!((&answer.chain[0], answer.revoked_at), (&leaf_of(&idle.publisher.credentials()).der, None));
}

/// An answer that the peer has no valid certificate would cut its connections, although it may have renewed since the backup.
#[tokio::test(flavor = "multi_thread")]
async fn before_a_restore_is_approved_nodes_hear_only_of_valid_and_revoked_peers() {
    let mut cluster = Cluster::start().await;
    let (idle, revoked) = (Idle::join(&cluster, "idle").await, Idle::join(&cluster, "revoked").await);
    let reason = Reason::Superseded;
    crate::acme::status::revoke(&cluster, &leaf_of(&revoked.publisher.credentials()), reason).await;
    let file = crate::backup::backed_up(&cluster, "prod.backup").await;
    let later = Idle::join(&cluster, "later").await;
    cluster.stop_manager().await;
    let (_, manager) = crate::backup::restored(&cluster, &file, "restored").await;

    let (reports, mut updates) = idle.watch(&cluster, Features::own_names()).await.unwrap();
    let [valid, revoked, lost] = [idle.cert, revoked.cert, later.cert].map(cert_id_to_wire);
    let holders = vec![valid.clone(), revoked.clone(), lost];
    reports.send(v1::WatchReport { holders, ..Default::default() }).await.unwrap();
    let answers = loop {
        if let Kind::Holders(answer) = next_change(&mut updates).await {
            break Vec::from_iter(
                answer.holders.into_iter().map(|one| (one.cert.unwrap(), one.revoked_at.is_some())),
            );
        }
    };
    assert_eq!(answers, [(valid, false), (revoked, true)]);
    manager.shutdown().await.unwrap();
}
