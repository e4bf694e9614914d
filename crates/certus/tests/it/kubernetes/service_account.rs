//! Kubernetes pods that join with the token of their service account. The API server is a stand-in that shows the
//! same keys under the same conditions.

use base64ct::{Base64UrlUnpadded, Encoding};
use certus_pki::jwt::thumbprint;
use certus_pki::{PrivateKey, Signer};
use serde_json::{Value, json};
use test_requirements::has_program;

use crate::support::approvals::login_url;
use crate::support::harness::{Daemon, OtherServer, World, port, until};

/// Shows the file `keys.json` to callers with a token of the cluster, as an API server does. Forbids TokenReview.
const API_SERVER: &str = r#"
import http.server, ssl, sys

class Answer(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        known = self.headers.get("Authorization") == "Bearer manager"
        found = known and self.path == "/openid/v1/jwks"
        body = open("keys.json", "rb").read() if found else b"{}"
        self.send_response(200 if found else 403)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        self.do_GET()

server = http.server.ThreadingHTTPServer(("127.0.0.1", int(sys.argv[1])), Answer)
context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
context.load_cert_chain("api/127.0.0.1.crt", "api/127.0.0.1.key")
server.socket = context.wrap_socket(server.socket, server_side=True)
server.serve_forever()
"#;

/// Writes the token that kubelet would mount into a pod of the namespace `shop`. Each has its own id.
pub(crate) fn mount(world: &World, file: &str, account: &str, pod: &str) {
    mount_in("shop", world, file, account, pod);
}

/// The same in any namespace.
pub(super) fn mount_in(namespace: &str, world: &World, file: &str, account: &str, pod: &str) {
    let key = std::fs::read_to_string(world.path("accounts.key")).unwrap();
    let key = PrivateKey::from_pem(&key).unwrap();
    let now = jiff::Timestamp::now().as_second();
    let claims = json!({
        "aud": ["certus"], "exp": now + 3600, "iat": now, "nbf": now, "iss": "https://kubernetes.default.svc",
        "kubernetes.io": { "namespace": namespace, "pod": { "name": pod, "uid": pod },
            "serviceaccount": { "name": account, "uid": account } },
        "jti": file, "sub": format!("system:serviceaccount:{namespace}:{account}"),
    });
    let header = json!({ "alg": "RS256", "kid": thumbprint(key.public_key()) });
    let encode = |part: &Value| Base64UrlUnpadded::encode_string(part.to_string().as_bytes());
    let signed = format!("{}.{}", encode(&header), encode(&claims));
    let signature = Base64UrlUnpadded::encode_string(&key.sign(signed.as_bytes()).unwrap());
    world.write_secret(file, &format!("{signed}.{signature}"));
}

/// Starts an API server, and creates a cluster. Returns the server with its port.
fn kubernetes(world: &World) -> (OtherServer, u16) {
    world.run(&["cert", "ca", "--cn", "Kubernetes", "-o", "api"]).ok();
    world.run(&["cert", "issue", "--role", "server", "127.0.0.1", "--ca", "api"]).ok();
    world.run(&["key", "new", "--out", "accounts.key", "--key-type", "rsa2048"]).ok();
    world.write("keys.json", &world.run(&["jwt", "keys", "accounts.key"]).ok().stdout);
    world.write_secret("manager.jwt", "manager\n");
    let listen = format!("127.0.0.1:{}", port());
    let init = ["cluster", "init", "--name", "prod", "--data-dir", "m1", "--no-start", "--listen", &listen];
    world.run(&init).ok();
    let api_server = port();
    (world.python_server("api.py", API_SERVER, api_server), api_server)
}

/// Starts the manager `m1`, which admits the pods of the service account `shop/web`.
fn manager(world: &World, api_server: u16) -> Daemon {
    let keys = format!("certus://127.0.0.1:{api_server}?ca-bundle=api/ca.crt&jwt-file=manager.jwt");
    let start = ["manager", "start", "--data-dir", "m1", "--service-account", "shop/web=web.shop.svc"];
    let manager = world.daemon(&[&start[..], &["--service-account-keys", &keys]].concat());
    manager.ready(&world.path("m1"));
    manager
}

/// Starts a worker in a pod with this token and this volume.
fn pod<'a>(url: &'a str, token: &'a str, volume: &'a str) -> [&'a str; 8] {
    ["worker", "start", "--manager", url, "--service-account-token", token, "--data-dir", volume]
}

#[test]
fn pods_join_with_the_token_of_their_service_account() {
    if !has_program("python3") {
        return;
    }
    let world = World::new();
    let (_api_server, api_server) = kubernetes(&world);
    let manager = manager(&world, api_server);
    let url = login_url(&world);
    let runs = |token, volume| {
        let worker = world.daemon(&pod(&url, token, volume));
        worker.ready(&world.path(volume));
        assert_eq!(worker.end(), 0);
    };
    let refused = |token, volume, code| world.run(&pod(&url, token, volume)).failed(1, code).stderr;

    mount(&world, "first.jwt", "web", "web-0");
    runs("first.jwt", "w1");
    let audit = world.run(&["cluster", "audit", "--event", "node_joined"]).ok().stdout;
    assert!(audit.contains("web-0.shop"), "{audit}");
    // Callers know it by the name of its Service.
    let shown = world.run(&["cert", "info", "web-0.shop", "--json"]).ok().stdout;
    assert!(shown.contains("web.shop.svc"), "{shown}");
    // Its container is restarted.
    runs("first.jwt", "w1");
    // A thief of the token, or the same pod without its volume.
    let used = refused("first.jwt", "w2", "CT-2104");
    assert!(used.contains("emptyDir"), "{used}");
    // A StatefulSet replaces the pod by one with the same name.
    mount(&world, "second.jwt", "web", "web-0");
    runs("second.jwt", "w3");

    // Nobody takes the place of a pod that runs, with a token that the pod did not need.
    mount(&world, "stolen.jwt", "web", "web-0");
    let running = world.daemon(&pod(&url, "second.jwt", "w3"));
    running.ready(&world.path("w3"));
    let status = || world.run(&["cluster", "status", "--json"]).ok().json();
    until("the pod is connected", || status()["connected"].to_string().contains("web-0"), || running.log());
    let words = [&pod(&url, "stolen.jwt", "w8")[..], &["--join-timeout", "1s"]].concat();
    let stolen = world.run(&words).failed(1, "CT-2212").stderr;
    assert!(stolen.contains("web-0.shop is connected"), "{stolen}");
    assert_eq!(running.end(), 0);

    mount(&world, "other.jwt", "batch", "batch-0");
    let other = refused("other.jwt", "w4", "CT-2201");
    assert!(other.contains("--service-account shop/batch"), "{other}");
    // No pod takes the place of another kind of node, or of one that an operator removed.
    world.token("machine.token", &["--id", "db-0.shop"]);
    let (address, machine) =
        (world.manager_address(), ["--token-file", "machine.token", "--id", "db-0.shop"]);
    let start = ["worker", "start", "--manager", &address, "--data-dir", "w5"];
    let worker = world.daemon(&[&start[..], &machine].concat());
    worker.ready(&world.path("w5"));
    assert_eq!(worker.end(), 0);
    mount(&world, "db.jwt", "web", "db-0");
    refused("db.jwt", "w6", "CT-2106");
    world.run(&["node", "remove", "web-0.shop", "--yes"]).ok();
    mount(&world, "third.jwt", "web", "web-0");
    refused("third.jwt", "w7", "CT-2106");
    assert_eq!(manager.end(), 0);
}

#[test]
fn pods_that_a_restored_cluster_does_not_know_go_on_after_the_approval() {
    if !has_program("python3") {
        return;
    }
    let world = World::new();
    let (_api_server, api_server) = kubernetes(&world);
    let lost = manager(&world, api_server);
    let url = login_url(&world);
    let runs = |name: &str| {
        let token = format!("{name}.jwt");
        mount(&world, &token, "web", name);
        let worker = world.daemon(&pod(&url, &token, name));
        worker.wait_for_log("watching the managers");
        worker
    };
    let renewed = runs("web-0");
    world.write_secret("pass", "a passphrase for this test\n");
    let files = ["backup", "--data-dir", "m1", "--passphrase-file", "pass"];
    world.run(&[&["cluster", "backup"][..], &files].concat()).ok();
    let later = runs("web-1");
    world.run(&["cert", "rotate", "web-0.shop"]).ok();
    renewed.wait_for_log("renewed with a new key");
    // Kubelet has replaced the token with which it joined.
    mount(&world, "next.jwt", "web", "web-0");
    std::fs::rename(world.path("next.jwt"), world.path("web-0.jwt")).unwrap();

    assert_eq!(lost.end(), 0);
    std::fs::remove_dir_all(world.path("m1")).unwrap();
    world.run(&[&["cluster", "restore"][..], &files, &["--listen", &world.manager_address()]].concat()).ok();
    let _manager = manager(&world, api_server);
    let is_connected = |id: &str| world.run(&["node", "list", "--connected"]).ok().stdout.contains(id);
    until("the pod that renewed is connected", || is_connected("web-0.shop"), || renewed.log());
    later.wait_for_log("suspended until an admin approves");
    world.run(&["approve", "--restored", "--yes"]).ok();
    for (worker, id) in [(later, "web-1.shop"), (renewed, "web-0.shop")] {
        until("the pod is connected", || is_connected(id), || worker.log());
        world.run(&["cert", "rotate", "--data-dir", id.trim_end_matches(".shop")]).ok();
        assert_eq!(worker.end(), 0);
    }
}
