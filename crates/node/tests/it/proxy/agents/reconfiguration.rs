//! The configuration of a running agent changes, including its certificate and roots.

use certus_forge::Ca;
use certus_node::{MaterialSpec, NodeBuilder, Reloaded, Settings, admin};
use certus_tls::Action;
use serde_json::Value;

use super::strict_mesh::{agent, client, material, server, strict};
use super::*;
use crate::support::world::{echo, is_reset};

/// What an agent with one listener is told.
fn told(material: &MaterialSpec, spec: &ListenerSpec) -> Settings {
    let (material, listeners) = (material.clone(), vec![spec.clone()]);
    settings(material, listeners, Vec::new())
}

fn settings(material: MaterialSpec, listeners: Vec<ListenerSpec>, peers: Vec<PeerSpec>) -> Settings {
    let mut settings = Settings::default();
    (settings.material, settings.listeners, settings.peers) = (material, listeners, peers);
    settings
}

/// A caller with a certificate of `ca`, who takes the servers of all of `trusted`.
async fn caller(ca: &Ca, trusted: &[&Ca], dir: &std::path::Path) -> Agent {
    let material = material(dir, ca, &client());
    std::fs::write(dir.join("ca.crt"), trusted.iter().map(|ca| ca.pem.as_str()).collect::<String>()).unwrap();
    agent(material).await
}

#[tokio::test]
async fn other_roots_and_another_certificate_are_taken_over_by_the_rules() {
    for transport in Transport::ALL {
        for action in [Action::Cut, Action::Keep] {
            let what = format!("{transport}, {action:?}");
            let [a, b, c, d] = [(); 4].map(|()| tempfile::tempdir().unwrap());
            let (old, new) = (Ca::root("old"), Ca::root("new"));
            let first = material(a.path(), &old, &server());
            let one = agent(first.clone()).await;
            let mut spec = open(transport, echo().await, "dns:web.mesh");
            spec.tls = strict();
            // Neither is a matter of revocation.
            spec.tls.lifecycle.on_revocation = Action::Keep;
            (spec.tls.lifecycle.on_policy_change, spec.tls.lifecycle.on_rotation) = (action, Action::Keep);
            let at = one.listens(spec.clone()).await;
            let mut peer = known(transport, one.node.agent_id(), at);
            (peer.tls, peer.id) = (strict(), PeerId::ByName);
            let two = caller(&old, &[&old, &new], b.path()).await;
            let three = caller(&new, &[&old, &new], c.path()).await;
            let port = two.dials(peer.clone()).await;
            let mut live = carried(port).await;

            // The same is nothing.
            assert_eq!(one.node.apply(told(&first, &spec)).await.unwrap(), Reloaded::default(), "{what}");
            let next = material(d.path(), &new, &server());
            let done = one.node.apply(told(&next, &spec)).await.unwrap();
            assert!(done.own && done.changed == 0, "{what}: {done:?}");
            assert_eq!(done.cut > 0, action == Action::Cut, "{what}: {done:?}");
            match action {
                Action::Keep => ping(&mut live).await.unwrap(),
                _ => is_reset(&what, &mut live).await,
            }
            ping(&mut carried(three.dials(peer.clone()).await).await).await.unwrap();
            // One of its own, which shows whom the listener takes now.
            let again = tempfile::tempdir().unwrap();
            let again = caller(&old, &[&old, &new], again.path()).await;
            is_refused(&what, again.dials(peer).await).await;
            one.failed_with(&what, error_code::UNKNOWN_AUTHORITY).await;
        }
    }
}

#[tokio::test]
async fn another_certificate_ends_connections_where_the_rule_for_rotations_says_so() {
    for action in [Action::Cut, Action::Keep] {
        let [a, b, c] = [(); 3].map(|()| tempfile::tempdir().unwrap());
        let ca = Ca::root("mesh");
        let one = agent(material(a.path(), &ca, &server())).await;
        let mut spec = open(Transport::Tcp, echo().await, "dns:web.mesh");
        spec.tls = strict();
        spec.tls.lifecycle.on_rotation = action;
        let at = one.listens(spec.clone()).await;
        let mut peer = known(Transport::Tcp, one.node.agent_id(), at);
        (peer.tls, peer.id) = (strict(), PeerId::ByName);
        let two = caller(&ca, &[&ca], b.path()).await;
        let mut live = carried(two.dials(peer).await).await;
        let done = one.node.apply(told(&material(c.path(), &ca, &server()), &spec)).await.unwrap();
        assert_eq!((done.own, done.cut), (true, usize::from(action == Action::Cut)), "{action:?}");
        if action == Action::Keep {
            ping(&mut live).await.unwrap();
        }
    }
}

/// What cannot be used changes nothing, and what moves from the node to a listener disturbs nobody.
#[tokio::test]
async fn a_wrong_certificate_changes_nothing_and_roots_that_move_disturb_nobody() {
    let [a, b, c] = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let (old, new) = (Ca::root("old"), Ca::root("new"));
    let first = material(a.path(), &old, &server());
    let one = agent(first.clone()).await;
    let mut spec = open(Transport::Tcp, echo().await, "dns:web.mesh");
    spec.tls = strict();
    let at = one.listens(spec.clone()).await;
    let mut peer = known(Transport::Tcp, one.node.agent_id(), at);
    (peer.tls, peer.id) = (strict(), PeerId::ByName);
    let two = caller(&old, &[&old, &new], b.path()).await;
    let port = two.dials(peer).await;
    let mut live = carried(port).await;

    let mut next = material(c.path(), &new, &server());
    std::fs::write(c.path().join("tls.key"), "nothing").unwrap();
    let mut other = spec.clone();
    other.allow = allow(&["dns:nobody.mesh"]);
    let error = one.node.apply(told(&next, &other)).await.unwrap_err();
    assert!(error.to_string().contains("tls"), "{error}");
    ping(&mut live).await.unwrap();
    ping(&mut carried(port).await).await.unwrap();

    // The node trusts the new root only, its listener goes on with the old one, by a name of its own.
    next = material(c.path(), &new, &server());
    spec.tls.material.ca = first.ca.clone();
    let done = one.node.apply(told(&next, &spec)).await.unwrap();
    assert_eq!((done.own, done.changed, done.cut), (true, 1, 0));
    ping(&mut live).await.unwrap();
    ping(&mut carried(port).await).await.unwrap();
    // And back: the other way round.
    spec.tls.material.ca = None;
    let done = one.node.apply(told(&first, &spec)).await.unwrap();
    assert_eq!((done.own, done.changed, done.cut), (true, 1, 0));
    ping(&mut live).await.unwrap();
}

/// What a candidate would do to live connections, asked at the socket, for listeners and peers.
#[tokio::test]
async fn a_candidate_tells_whom_it_would_refuse_and_cuts_nobody() {
    for transport in Transport::ALL {
        let what = format!("{transport}");
        let [a, b] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let (ca, other) = (Ca::root("mesh"), Ca::root("other"));
        let own = material(a.path(), &ca, &server());
        let one = agent(own.clone()).await;
        let mut spec = open(transport, echo().await, "dns:web.mesh");
        spec.tls = strict();
        let at = one.listens(spec.clone()).await;
        let mut peer = known(transport, one.node.agent_id(), at);
        (peer.tls, peer.id) = (strict(), PeerId::ByName);
        let two = caller(&ca, &[&ca], b.path()).await;
        let mut live = carried(two.dials(peer.clone()).await).await;

        let mut narrower = spec.clone();
        narrower.allow = allow(&["dns:other.mesh"]);
        let mut trusting = spec.clone();
        trusting.tls.material.ca = Some(certus_node::Pem::Text(other.pem.clone().into()));
        let mut named = spec.clone();
        named.tls.required_sans = vec![".example".parse().unwrap()];
        let candidates = [
            ("same", vec![spec.clone()], None),
            ("narrower", vec![narrower], Some(error_code::NOT_ALLOWED)),
            ("trusting", vec![trusting], Some(error_code::UNKNOWN_AUTHORITY)),
            ("named", vec![named], Some(error_code::NAME_MISSING)),
            ("none", vec![], Some(error_code::CONFIGURATION)),
        ];
        let known = candidates.clone();
        *one.parser.lock() = Some(Box::new(move |text| {
            let (_, listeners, _) = known.iter().find(|(name, ..)| *name == text).unwrap().clone();
            settings(own.clone(), listeners, Vec::new())
        }));
        for (name, _, expected) in candidates {
            let shadow = shadow(&one, name).await;
            assert_eq!(shadow["live"], 1, "{what}, {name}: {shadow}");
            let refused = shadow["refused"].as_array().unwrap();
            let code = expected.map(|code| code.to_string());
            let came = refused.first().map(|one| one["why"]["code"].as_str().unwrap().to_owned());
            assert_eq!(
                (refused.len(), came),
                (usize::from(code.is_some()), code),
                "{what}, {name}: {shadow}"
            );
        }
        ping(&mut live).await.unwrap();
        assert_eq!(one.node.registry().live(), 1, "{what}");

        // The end that dialled asks about its peers.
        let file = |name| Some(certus_node::Pem::File(b.path().join(name)));
        let material = MaterialSpec { cert: file("tls.crt"), key: file("tls.key"), ca: file("ca.crt") };
        *two.parser.lock() = Some(Box::new(move |text| {
            let mut peer = peer.clone();
            peer.server_name = Some(text.parse().unwrap());
            settings(material.clone(), Vec::new(), vec![peer])
        }));
        assert_eq!(shadow(&two, "db.mesh").await["refused"], Value::Array(vec![]), "{what}");
        let refused = shadow(&two, "cache.mesh").await;
        assert_eq!(
            refused["refused"][0]["why"]["code"],
            error_code::WRONG_NAME.to_string(),
            "{what}: {refused}"
        );
        ping(&mut live).await.unwrap();
    }
}

async fn shadow(agent: &Agent, text: &str) -> Value {
    let socket = agent._dir.path().join("admin.sock");
    let body = admin::candidate_of(std::path::Path::new("new.yaml"), text);
    let (status, answer) = admin::post(&socket, "/shadow/config", body).await.unwrap();
    assert!(status.is_success(), "{answer}");
    serde_json::from_str(&answer).unwrap()
}

#[tokio::test]
async fn one_value_starts_a_node_and_reloads_it_whole_or_not_at_all() {
    let dir = tempfile::tempdir().unwrap();
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let taken = taken.local_addr().unwrap().to_string();
    let at = |name: &str, address: &str| {
        let forward = certus_node::Backend::Tcp(taken.clone());
        ListenerSpec::new(name, Transport::Tcp, address, forward, allow(&["dns:a.mesh"]))
    };
    let mut settings = Settings::default();
    settings.material = material(dir.path(), &Ca::root("old"), &server());
    settings.listeners = vec![at("first", "127.0.0.1:0")];
    let node = NodeBuilder::agent(dir.path().join("data")).settings(settings.clone()).start().await.unwrap();
    let first = node.bound("first").unwrap();
    assert_eq!(node.apply(settings.clone()).await.unwrap(), Reloaded::default());

    settings.listeners = vec![at("second", &taken)];
    node.apply(settings.clone()).await.unwrap_err();
    assert_eq!((node.bound("first"), node.bound("second")), (Some(first), None));
    settings.listeners.clear();
    assert_eq!(node.apply(settings).await.unwrap().removed, 1);
}
