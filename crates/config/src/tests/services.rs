//! Services and lists of addresses: their defaults, and the keys that contradict them.

use certus_node::{Balance, HealthSpec};

use super::*;

#[test]
fn a_service_needs_only_its_name_and_its_ports() {
    let config = parse(
        "listeners: [{service: pay, address: 9443, forward: 8080, allow: 'service:api', advertise: 'fd00::7'}]
peers: [{service: db, listen: 9001}, {id: by-name, transport: tcp, address: ['a:1', 'b:2, a:1'], listen: 9002}]",
    )
    .unwrap();
    let (listener, peers) = (&config.listeners[0], &config.peers);
    assert_eq!(
        (config.node, listener.name.as_str(), listener.transport),
        (NodeKind::Worker, "pay", Transport::H2)
    );
    assert_eq!(
        (listener.advertise.as_deref(), &listener.health),
        (Some("[fd00::7]:9443"), &Some(HealthSpec::default()))
    );
    assert_eq!(peers[0], PeerSpec::of_service("db".parse().unwrap(), "127.0.0.1:9001"));
    assert_eq!(
        (Vec::from_iter(peers[1].addresses()), peers[1].balance),
        (vec!["a:1", "b:2"], Balance::First)
    );
}

#[test]
fn keys_that_contradict_a_service_are_refused() {
    let listener = |keys: &str| format!("listeners: [{{address: 9443, {keys}}}]");
    let peer = |keys: &str| format!("peers: [{{listen: 9001, {keys}}}]");
    for (text, expected) in [
        (listener("forward: 80"), "transport: the key has no value, or is missing"),
        (listener("service: pay"), "needs `forward`"),
        (listener("service: Pay, forward: 80"), "lower-case"),
        (listener("service: pay, forward: 80, plaintext: true"), "not with `plaintext"),
        (listener("service: pay, forward: 80, transport: postgres"), "not with `transport: postgres`"),
        (listener("service: pay, forward: 80, advertise: 0.0.0.0"), "not an address that callers can dial"),
        (listener("service: pay, forward: 80, advertise: 9443"), "not an address that callers can dial"),
        (listener("service: pay, forward: 80, health: {http: healthz}"), "not the path of a URL"),
        (listener("service: pay, forward: 80, health: {http: /, interval: off}"), "turns this check off"),
        (listener("transport: tcp, forward: 80, advertise: a"), "only the replica of a `service`"),
        (peer("service: pay, id: spiffe://prod/worker/pay-1"), "contradicts `service`"),
        (peer("service: pay, id: 'service:db'"), "contradicts `service`"),
        (peer("service: pay, server_name: pay.internal"), "not with `server_name`"),
        (peer("service: pay, tls: {strict: false}"), "strict"),
        (peer("id: 'service:pay'"), "a service has its own key"),
        (peer("transport: tcp, address: 'a:1'"), "id: the key has no value, or is missing"),
        (peer("transport: tcp, id: by-name"), "address: the key has no value, or is missing"),
        (peer("transport: tcp, id: by-name, address: []"), "the list is empty"),
        (peer("transport: tcp, id: by-name, address: ['a:1', b]"), "not an address"),
        (
            peer("transport: tcp, id: by-name, address: ['a:1', '127.0.0.1:9001']"),
            "the address that the peer connects to",
        ),
    ] {
        let why = parse_as(NodeKind::Worker, &text).err().unwrap_or_else(|| panic!("{text}")).to_string();
        assert!(why.contains(expected), "{text}: {why}");
    }
    for text in [peer("service: pay"), listener("transport: tcp, forward: 80, allow: 'service:api'")] {
        assert!(parse_as(NodeKind::Agent, &text).is_err(), "{text}");
    }
}
