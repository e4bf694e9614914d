//! Agents without a cluster: with no configuration, with their own certificates, and with proxies between
//! them, on every transport.

mod intermediaries;
mod reconfiguration;
mod strict_mesh;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use certus_node::{
    AgentKey, E2e, Failure, ListenerSpec, Node, NodeBuilder, PeerId, PeerSpec, Settings, TlsSpec, Transport,
};
use certus_pki::{AgentId, ErrorCode, error_code};
use tempfile::TempDir;
use tokio::io::AsyncReadExt;

use crate::support::authority::Authority;
use crate::support::world::{
    allow, ask, carried, is_refused, is_reset, listener, ping, service, shouting, tcp, to,
};

/// An agent in a directory of its own.
struct Agent {
    node: Node,
    /// Turns the text of a candidate into settings.
    parser: std::sync::Arc<parking_lot::Mutex<Option<Parser>>>,
    _dir: TempDir,
}

type Parser = Box<dyn Fn(&str) -> Settings + Send>;

impl Agent {
    /// One of which nothing is configured.
    async fn new() -> Agent {
        Agent::with(|_| {}).await
    }

    async fn with(options: impl FnOnce(&mut Settings)) -> Agent {
        let dir = tempfile::tempdir().unwrap();
        let mut told = Settings::default();
        options(&mut told);
        let parser = std::sync::Arc::new(parking_lot::Mutex::new(None::<Parser>));
        let shared = parser.clone();
        let agent =
            NodeBuilder::agent(dir.path()).parser(move |text, _| Ok(shared.lock().as_ref().unwrap()(text)));
        Agent { node: agent.settings(told).start().await.unwrap(), parser, _dir: dir }
    }

    fn port(&self) -> SocketAddr {
        self.node.bound("web").unwrap()
    }

    async fn listens(&self, spec: ListenerSpec) -> SocketAddr {
        self.node.reload(vec![spec], vec![]).await.unwrap();
        self.port()
    }

    async fn dials(&self, spec: PeerSpec) -> SocketAddr {
        self.node.reload(vec![], vec![spec]).await.unwrap();
        self.port()
    }

    async fn failed_with(&self, what: &str, code: ErrorCode) -> Failure {
        let last = || self.node.failures().last().0.into_iter().next();
        crate::support::until(&format!("{what}: {code}; the last is {:?}", last()), || {
            last().is_some_and(|failure| failure.why.code == code)
        })
        .await;
        last().unwrap()
    }
}

/// A listener as an agent has it where nothing is told but whom it allows.
fn open(transport: Transport, forward: SocketAddr, allowed: &str) -> ListenerSpec {
    let mut spec = listener(transport, tcp(forward), &[allowed]);
    spec.tls = TlsSpec::mesh();
    spec
}

/// A peer that is known by its id alone.
fn known(transport: Transport, id: AgentId, at: SocketAddr) -> PeerSpec {
    let mut spec = to(&Authority::new("none"), transport, "worker/none", at);
    (spec.id, spec.tls) = (PeerId::Agent(id), TlsSpec::mesh());
    spec
}

/// A service that counts the bytes that reach it.
async fn counting() -> (SocketAddr, Arc<AtomicUsize>) {
    let came = Arc::new(AtomicUsize::new(0));
    let counted = came.clone();
    let address = service(move |mut tcp| {
        let counted = counted.clone();
        async move {
            let mut buffer = [0; 100];
            loop {
                match tcp.read(&mut buffer).await? {
                    0 => return Ok(()),
                    count => counted.fetch_add(count, Ordering::SeqCst),
                };
            }
        }
    });
    (address.await, came)
}

#[tokio::test]
async fn two_agents_of_which_nothing_is_configured_carry() {
    for transport in Transport::ALL {
        let (one, two) = (Agent::new().await, Agent::new().await);
        let allowed = format!("agent:{}", two.node.agent_id());
        let at = one.listens(open(transport, shouting().await, &allowed)).await;
        let port = two.dials(known(transport, one.node.agent_id(), at)).await;
        let long = vec![b'a'; 1 << 20];
        assert_eq!(ask(port, &long).await.unwrap(), vec![b'A'; 1 << 20], "{transport}");
        assert_eq!(one.node.failures().last().1, 0, "{transport}");
        assert_eq!(two.node.failures().last().1, 0, "{transport}");
    }
}

#[tokio::test]
async fn the_id_stays_the_same_in_the_same_directory() {
    let dir = tempfile::tempdir().unwrap();
    let first = NodeBuilder::agent(dir.path()).start().await.unwrap();
    let id = first.agent_id();
    first.shutdown().await;
    let again = NodeBuilder::agent(dir.path()).start().await.unwrap();
    assert_eq!(again.agent_id(), id);
    assert_eq!(again.name(), id.to_string());
}

#[tokio::test]
async fn another_agent_than_the_one_that_was_meant_gets_not_a_byte() {
    for transport in Transport::ALL {
        let (one, two) = (Agent::new().await, Agent::new().await);
        let (service, came) = counting().await;
        let allowed = format!("agent:{}", two.node.agent_id());
        let at = one.listens(open(transport, service, &allowed)).await;
        let meant = AgentKey::generate().unwrap().id();
        let port = two.dials(known(transport, meant, at)).await;
        is_refused(&format!("{transport}"), port).await;
        let why = two.failed_with(&format!("{transport}"), error_code::E2E_WRONG_PEER).await.why;
        assert!(why.to_string().contains(&meant.to_string()), "{transport}: {why}");
        one.failed_with(&format!("{transport}"), error_code::E2E_FAILED).await;
        assert_eq!(came.load(Ordering::SeqCst), 0, "{transport}");
    }
}

#[tokio::test]
async fn an_agent_that_is_not_allowed_is_refused_and_told() {
    for transport in Transport::ALL {
        let (one, two) = (Agent::new().await, Agent::new().await);
        let (service, came) = counting().await;
        let allowed = format!("agent:{}", AgentKey::generate().unwrap().id());
        let at = one.listens(open(transport, service, &allowed)).await;
        let port = two.dials(known(transport, one.node.agent_id(), at)).await;
        is_refused(&format!("{transport}"), port).await;
        let why = two.failed_with(&format!("{transport}"), error_code::E2E_REFUSED).await.why;
        assert!(why.to_string().contains("CT-1108"), "{transport}: {why}");
        one.failed_with(&format!("{transport}"), error_code::NOT_ALLOWED).await;
        assert_eq!(came.load(Ordering::SeqCst), 0, "{transport}");
    }
}

/// Each stream of one connection is judged for itself: one that comes without a session takes nothing
/// from those that have one.
#[tokio::test]
async fn without_a_session_nobody_is_known_and_others_go_on() {
    for transport in Transport::ALL {
        let what = format!("{transport}");
        let (one, two, bare) = (Agent::new().await, Agent::new().await, Agent::new().await);
        let allowed = format!("agent:{}", two.node.agent_id());
        let at = one.listens(open(transport, crate::support::world::echo().await, &allowed)).await;
        let port = two.dials(known(transport, one.node.agent_id(), at)).await;
        let mut live = carried(port).await;
        let mut spec = known(transport, one.node.agent_id(), at);
        spec.id = PeerId::ByName;
        is_refused(&what, bare.dials(spec).await).await;
        one.failed_with(&what, error_code::NO_CERTIFICATE).await;
        ping(&mut live).await.unwrap();
        ping(&mut carried(port).await).await.unwrap();
    }
}

#[tokio::test]
async fn a_listener_that_never_has_sessions_says_so() {
    for transport in Transport::ALL {
        let what = format!("{transport}");
        let (one, two) = (Agent::new().await, Agent::new().await);
        let mut spec = open(transport, shouting().await, "any");
        spec.e2e = E2e::Never;
        let at = one.listens(spec).await;
        let port = two.dials(known(transport, one.node.agent_id(), at)).await;
        is_refused(&what, port).await;
        let code =
            if transport == Transport::Ws { error_code::STREAM_REFUSED } else { error_code::E2E_FAILED };
        two.failed_with(&what, code).await;
        // Who asks for none is served: the service is public.
        let mut spec = known(transport, one.node.agent_id(), at);
        spec.id = PeerId::ByName;
        assert_eq!(ask(two.dials(spec).await, b"hello").await.unwrap(), b"HELLO", "{what}");
    }
}

/// TLS proves nothing of an agent's id, and an id that nothing proves is not taken for proven.
#[tokio::test]
async fn an_id_without_a_session_reaches_nobody() {
    for transport in Transport::ALL {
        let (one, two) = (Agent::new().await, Agent::new().await);
        let mut spec = open(transport, shouting().await, "any");
        spec.e2e = E2e::Never;
        let mut peer = known(transport, one.node.agent_id(), one.listens(spec).await);
        peer.e2e = E2e::Never;
        is_refused(&format!("{transport}"), two.dials(peer).await).await;
        two.failed_with(&format!("{transport}"), error_code::NOT_ALLOWED).await;
    }
}

/// A session that its node ended in the middle is not taken for complete.
#[tokio::test]
async fn a_session_does_not_look_complete_where_its_node_ends() {
    for transport in Transport::ALL {
        let (one, two) = (Agent::new().await, Agent::new().await);
        let allowed = format!("agent:{}", two.node.agent_id());
        let at = one.listens(open(transport, crate::support::world::echo().await, &allowed)).await;
        let port = two.dials(known(transport, one.node.agent_id(), at)).await;
        let mut live = carried(port).await;
        crate::support::soon("the end", one.node.shutdown_within(std::time::Duration::ZERO)).await;
        is_reset(&format!("{transport}"), &mut live).await;
    }
}

/// `any` is any agent, also where TLS ends before the listener; not somebody who proves nothing.
#[tokio::test]
async fn anybody_may_come_who_says_who_it_is() {
    for transport in Transport::ALL {
        for plaintext in [false, true] {
            if plaintext && transport == Transport::Quic {
                continue;
            }
            let what = format!("{transport}, plaintext {plaintext}");
            let (one, two) = (Agent::new().await, Agent::new().await);
            let mut spec = open(transport, shouting().await, "any");
            spec.plaintext = plaintext;
            let mut peer = known(transport, one.node.agent_id(), one.listens(spec).await);
            peer.plaintext = plaintext;
            assert_eq!(ask(two.dials(peer.clone()).await, b"hello").await.unwrap(), b"HELLO", "{what}");
            if !plaintext {
                peer.e2e = E2e::Never;
                is_refused(&what, two.dials(peer).await).await;
                one.failed_with(&what, error_code::NO_CERTIFICATE).await;
            }
        }
    }
}

/// Where nobody is allowed the caller learns that, and the listener whom it refused.
#[tokio::test]
async fn a_listener_that_allows_nobody_says_so_inside_the_session() {
    for transport in Transport::ALL {
        let what = format!("{transport}");
        let (one, two) = (Agent::new().await, Agent::new().await);
        let mut spec = open(transport, shouting().await, "any");
        spec.allow = allow(&[]);
        let at = one.listens(spec).await;
        is_refused(&what, two.dials(known(transport, one.node.agent_id(), at)).await).await;
        two.failed_with(&what, error_code::E2E_REFUSED).await;
        let why = one.failed_with(&what, error_code::NOT_ALLOWED).await.why.to_string();
        assert!(
            why.contains(&two.node.agent_id().to_string()) && why.contains("no peer is allowed"),
            "{what}: {why}"
        );
    }
}

/// What a session says of a connection stands in the place of what TLS does not say.
#[tokio::test]
async fn a_connection_with_a_session_inside_is_counted_once() {
    for transport in Transport::ALL {
        let (one, two) = (Agent::new().await, Agent::new().await);
        let allowed = format!("agent:{}", two.node.agent_id());
        let mut spec = open(transport, crate::support::world::echo().await, &allowed);
        let at = one.listens(spec.clone()).await;
        let port = two.dials(known(transport, one.node.agent_id(), at)).await;
        let _live = [carried(port).await, carried(port).await, carried(port).await];
        for (end, other) in [(&one, &two), (&two, &one)] {
            let seen = end.node.registry().connections();
            let agents: Vec<_> = seen.iter().map(|one| one.agent).collect();
            assert_eq!(agents, [Some(other.node.agent_id()); 3], "{transport}");
            assert_eq!(end.node.registry().live(), 3, "{transport}");
        }
        spec.allow = allow(&[]);
        assert_eq!(one.node.reload(vec![spec], vec![]).await.unwrap().cut, 3, "{transport}");
    }
}
