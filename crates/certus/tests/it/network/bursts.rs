//! Many clients at once wait for their turn, up to limits that errors name.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};

use test_requirements::has_python_module;

use crate::support::agents::{TLS, agent, world};
use crate::support::harness::{PUBLIC_PORT, World, answers, is_reached, open, port, service};

/// Returns a listener at `at`, and a peer at `local` that dials `dialed`.
fn pair(transport: &str, [at, dialed, local]: [u16; 3], [listener, peer]: [&str; 2]) -> String {
    format!(
        "{TLS}listeners: [{{transport: {transport}, address: '127.0.0.1:{at}', forward: {}, allow: any, limits: {{{listener}}}}}]
peers: [{{transport: {transport}, id: by-name, address: '127.0.0.1:{dialed}', listen: {local}, limits: {{{peer}}}}}]",
        service()
    )
}

#[test]
fn a_burst_is_served_up_to_the_limit_that_the_error_names() {
    let world = world();
    for transport in ["tcp", "h2", "quic"] {
        let (at, local) = (port(), port());
        // With one stream each, the clients need more than the 64 connections that were the limit once.
        let config = pair(transport, [at, at, local], ["streams: 1", "handshakes: 4, connections: 100"]);
        let (agent, _) = agent(&world, transport, &config);
        let mut clients: Vec<TcpStream> = (0..100).map(|_| open(local)).collect();
        assert!(clients.iter_mut().all(answers), "{transport}: {}", agent.log());
        assert!(!is_reached(local));
        let failures = world.run(&["node", "failures", "--data-dir", transport]).ok().stdout;
        assert!(failures.contains("`limits.connections` in this peer"), "{failures}");
    }
}

#[test]
fn a_handshake_that_is_cut_off_is_tried_again() {
    let world = world();
    let (front, at, local) = (TcpListener::bind("127.0.0.1:0").unwrap(), port(), port());
    let (agent, _) =
        agent(&world, "a", &pair("tcp", [at, front.local_addr().unwrap().port(), local], ["", ""]));
    std::thread::spawn(move || {
        let near = front.incoming().nth(2).unwrap().unwrap();
        let far = open(at);
        std::thread::scope(|both| {
            for (mut from, mut to) in [(&near, &far), (&far, &near)] {
                both.spawn(move || {
                    (std::io::copy(&mut from, &mut to).and_then(|_| to.flush()), to.shutdown(Shutdown::Both))
                });
            }
        });
    });
    assert!(is_reached(local), "{}", agent.log());
}

/// Speaks first, accepts slowly, and has a backlog of five.
const SLOW_SERVICE: &str = "
import socket, sys, time
server = socket.create_server(('127.0.0.1', int(sys.argv[1])), backlog=5)
while True:
    with server.accept()[0] as client:
        try: client.sendall(b'hello')
        except OSError: pass
    time.sleep(0.002)
";

#[test]
fn a_burst_waits_for_a_service_with_a_small_backlog() {
    let (world, at, local, service) = (world(), port(), port(), port());
    let _service = world.python_server("service.py", SLOW_SERVICE, service);
    let config = format!(
        "{TLS}listeners: [{{transport: h2, address: '127.0.0.1:{at}', forward: {service}, allow: any}}]
peers: [{{transport: h2, id: by-name, address: '127.0.0.1:{at}', listen: {local}}}]"
    );
    let (agent, _) = agent(&world, "a", &config);
    for mut client in Vec::from_iter((0..300).map(|_| open(local))) {
        assert!(client.read_exact(&mut [0; 5]).is_ok(), "{}", agent.log());
    }
}

const ACME_CLIENT: &str = r#"
import base64, hmac, http.client, json, ssl, sys
from jwt.algorithms import ECAlgorithm
from cryptography.hazmat.primitives.asymmetric import ec
host, token, key = sys.argv[1], json.load(open("token.json")), ec.generate_private_key(ec.SECP256R1())
link = http.client.HTTPSConnection(host, context=ssl._create_unverified_context())
encode = lambda data: base64.urlsafe_b64encode(data).rstrip(b"=").decode()
def send(method, url, body=None):
    link.request(method, url.removeprefix("https://" + host), body, {"Content-Type": "application/jose+json"})
    answer = link.getresponse()
    answer.read()
    return answer
def jws(header, payload, sign):
    parts = [encode(json.dumps(header).encode()), encode(json.dumps(payload).encode()) if payload else ""]
    return {"protected": parts[0], "payload": parts[1], "signature": encode(sign(".".join(parts).encode()))}
def post(url, sender, before, payload=None):
    header = {"alg": "ES256", "url": url, "nonce": before.headers["Replay-Nonce"], **sender}
    return send("POST", url, json.dumps(jws(header, payload, lambda data: ECAlgorithm(ECAlgorithm.SHA256).sign(data, key))))
jwk, url = ECAlgorithm.to_jwk(key.public_key(), as_dict=True), f"https://{host}/acme/new-account"
secret = base64.urlsafe_b64decode(token["hmac_key"] + "==")
binding = jws({"alg": "HS256", "kid": token["id"], "url": url}, jwk, lambda data: hmac.digest(secret, data, "sha256"))
account = post(url, {"jwk": jwk}, send("HEAD", "/acme/new-nonce"), {"externalAccountBinding": binding}).headers["Location"]
for _ in range(500):
    nonce = send("HEAD", "/acme/new-nonce")
    answer = post(account, {"kid": account}, nonce)
    assert (nonce.status, answer.status) == (200, 200), (nonce.status, answer.status)
assert any(post(account, {"kid": account[:-1] + "x"}, answer).status == 429 for _ in range(5000))
assert post(account, {"kid": account}, answer).status == 200
"#;

#[test]
fn an_acme_account_is_not_limited_like_a_stranger() {
    if !has_python_module("jwt") || !has_python_module("cryptography") {
        return;
    }
    let (mut world, public) = (World::new(), port());
    world.set_variable(PUBLIC_PORT, public.to_string());
    let _manager = world.manager();
    let token = world.line("token create --service --proven --san web.test --json").ok().stdout;
    world.write("token.json", &token);
    world.write("client.py", ACME_CLIENT);
    world.shell(&format!("python3 client.py 127.0.0.1:{public}")).ok();
}
