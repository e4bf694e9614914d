//! Audit events about refused peers and refusals by peers, for subscribers and in the data directory, on
//! every transport.

use std::path::Path;

use certus_node::{
    AUDIT_FILES, AgentKey, AuditKind, NodeBuilder, PeerId, Settings, Side, TlsSpec, Transport,
};
use certus_pki::error_code;
use serde_json::Value;

use crate::support::authority::Authority;
use crate::support::world::{End, echo, is_refused, listener, tcp, to};

fn written(dir: &Path) -> Vec<Value> {
    let text = std::fs::read_to_string(dir.join(AUDIT_FILES[0])).unwrap_or_default();
    // The last line may be in the middle of being written.
    text.lines().filter_map(|line| serde_json::from_str(line).ok()).collect()
}

#[tokio::test]
async fn both_ends_of_a_refusal_have_an_event() {
    let authority = Authority::new("prod");
    for transport in Transport::ALL {
        let what = format!("{transport}");
        let spec = listener(transport, tcp(echo().await), &["spiffe://prod/worker/web-2"]);
        let one = End::new(authority.publisher("worker/web-1"), vec![spec], vec![]).await;
        let peer = to(&authority, transport, "worker/web-1", one.port());
        let two = End::new(authority.publisher("worker/web-3"), vec![], vec![peer]).await;
        let (mut here, mut there) = (one.carrier.audit(), two.carrier.audit());
        is_refused(&what, two.port()).await;
        let refused = crate::support::soon("an event at the listener", here.recv()).await.unwrap();
        assert_eq!((refused.kind, refused.side), (AuditKind::Refused, Some(Side::Server)), "{what}");
        assert_eq!((refused.name.as_str(), refused.transport), ("web", transport.as_str()));
        assert_eq!(refused.why.code, error_code::NOT_ALLOWED, "{what}");
        let rejected = crate::support::soon("an event at the dialler", there.recv()).await.unwrap();
        assert_eq!((rejected.kind, rejected.side), (AuditKind::RejectedByPeer, Some(Side::Client)), "{what}");
        assert_eq!(rejected.why.code, error_code::PEER_REJECTED_US, "{what}");
    }
}

#[tokio::test]
async fn a_cut_is_one_event_at_each_end() {
    let authority = Authority::new("prod");
    for transport in Transport::ALL {
        let what = format!("{transport}");
        let (mut one, two) = crate::support::world::pair(&authority, transport, echo().await).await;
        let (mut here, mut there) = (one.carrier.audit(), two.carrier.audit());
        let mut live = crate::support::world::carried(two.port()).await;
        let narrow = listener(transport, tcp(echo().await), &["spiffe://prod/worker/web-9"]);
        let narrow = certus_node::ListenerSpec { forward: None, ..narrow };
        assert_eq!(one.carrier.reload(vec![narrow], vec![]).await.unwrap().cut, 1, "{what}");
        crate::support::world::is_reset(&what, &mut live).await;
        let cut = crate::support::soon("the cut", here.recv()).await.unwrap();
        assert_eq!((cut.kind, cut.why.code), (AuditKind::Cut, error_code::NOT_ALLOWED), "{what}: {cut:?}");
        assert!(cut.peer.ends_with("worker/web-2"), "{what}: {cut:?}");
        one.carrier.shutdown().await;
        assert!(here.try_recv().is_err(), "{what}: told once");
        // The other end was not the one that lost trust.
        while let Ok(event) = there.try_recv() {
            assert_eq!(event.kind, AuditKind::RejectedByPeer, "{what}: {event:?}");
        }
    }
}

/// One line at once, and the rest of a burst in another with its count: all when the node ends.
#[tokio::test]
async fn i6_a_node_keeps_its_events_as_few_lines() {
    const STRANGERS: u64 = 20;
    let (dir, stranger) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let mut options = Settings::default();
    let allowed = format!("agent:{}", AgentKey::generate().unwrap().id());
    let mut spec = listener(Transport::Tcp, tcp(echo().await), &[&allowed]);
    spec.tls = TlsSpec::mesh();
    options.listeners = vec![spec];
    let node = NodeBuilder::agent(dir.path()).settings(options).start().await.unwrap();
    let mut peer = to(&Authority::new("none"), Transport::Tcp, "worker/none", node.bound("web").unwrap());
    (peer.id, peer.tls) = (PeerId::Agent(node.agent_id()), TlsSpec::mesh());
    let mut options = Settings::default();
    options.peers = vec![peer];
    let caller = NodeBuilder::agent(stranger.path()).settings(options).start().await.unwrap();
    is_refused("the first", caller.bound("web").unwrap()).await;
    crate::support::until("the first is written at once", || written(dir.path()).len() == 1).await;
    for _ in 1..STRANGERS {
        is_refused("a stranger", caller.bound("web").unwrap()).await;
    }
    crate::support::until("all are told", || node.failures().last().1 == STRANGERS).await;
    node.shutdown().await;
    let lines = written(dir.path());
    assert_eq!(lines.len(), 2, "{lines:?}");
    assert_eq!(lines.iter().map(|line| line["times"].as_u64().unwrap()).sum::<u64>(), STRANGERS);
    for field in ["at", "event", "name", "side", "transport", "remote", "peer", "code", "message"] {
        assert!(lines[0][field].is_string(), "{field} in {}", lines[0]);
    }
    assert_eq!((&lines[0]["event"], &lines[0]["code"]), (&"refused".into(), &"CT-1108".into()));
}
