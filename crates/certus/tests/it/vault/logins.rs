//! The ways to log in to Vault: each gets a node its certificate.

#[allow(dead_code, unreachable_pub, reason = "an example is a program of its own")]
#[path = "../../../../../examples/vault_source.rs"]
mod vault_source;

use std::collections::BTreeSet;

use test_requirements::{has_program, invariant};

use crate::support::harness::{DEADLINE, World, is_reached, port, service, until};
use crate::support::standalone_agent::start;
use crate::vault::{Bao, MAY_SIGN, by_app_role, config};

const PKI: &str = "pki: {role: web, names: [web.internal]}";

/// Writes the token of a pod to `pod.jwt`, and answers as the API server of Kubernetes when it is asked whose it is.
const TOKEN_REVIEWS: &str = "
import base64, http.server, json, os, ssl, sys
part = lambda value: base64.urlsafe_b64encode(json.dumps(value).encode()).decode().rstrip('=')
account = {'namespace': 'shop', 'serviceaccount': {'name': 'web', 'uid': '1'}}
token = '.'.join([part({'alg': 'ES256'}), part({'aud': ['vault'], 'kubernetes.io': account}), part('signed')])
os.umask(0o077)
open('pod.jwt', 'w').write(token)
class Handler(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        review = json.loads(self.rfile.read(int(self.headers['Content-Length'])))
        known = self.path == '/apis/authentication.k8s.io/v1/tokenreviews' and review['spec']['token'] == token
        user = {'username': 'system:serviceaccount:shop:web', 'uid': '1'}
        review['status'] = {'authenticated': known, 'audiences': review['spec'].get('audiences'), 'user': user}
        body = json.dumps(review).encode()
        self.send_response(201)
        self.send_header('Content-Type', 'application/json')
        self.send_header('Content-Length', str(len(body)))
        self.end_headers()
        self.wfile.write(body)
server = http.server.HTTPServer(('127.0.0.1', int(sys.argv[1])), Handler)
context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
context.load_cert_chain('c/localhost.crt', 'c/localhost.key')
server.socket = context.wrap_socket(server.socket, server_side=True)
server.serve_forever()
";

/// Checks that a node with this section gets a certificate that its peers accept.
fn serves(world: &World, section: &str) {
    let (there, here) = (port(), port());
    world.write("node.yaml", &config(section, there, here, service()));
    let (node, _) = start(world, &format!("node-{there}"), Some("node.yaml"));
    until("the service is reached", || is_reached(here), || node.log());
    // The lifetime is the role's own, which is no surprise.
    assert!(!node.log().contains("Vault warns"), "{}", node.log());
    assert_eq!(node.end(), 0);
}

#[test]
fn a_node_logs_in_by_token_by_jwt_as_a_pod_and_in_a_namespace() {
    if !has_program("bao") || !has_program("python3") || !has_program("openssl") {
        return;
    }
    let world = World::new();
    let mut bao = Bao::start(&world);
    bao.pki();
    bao.policy(MAY_SIGN);

    world.write_secret("token", &bao.run(&["token", "create", "-policy=node", "-field=token"]));
    serves(&world, &bao.section(&format!("auth: {{token_file: token}}, {PKI}")));

    bao.jwt_login("node");
    serves(&world, &bao.section(&format!("auth: {{jwt: web, jwt_file: web.jwt}}, {PKI}")));

    world.run(&["ca", "init", "--preset", "mesh", "-o", "c"]).ok();
    world.run(&["cert", "issue", "--role", "server", "localhost", "--ca", "c", "-o", "c"]).ok();
    let reviews = port();
    let _reviews = world.python_server("reviews.py", TOKEN_REVIEWS, reviews);
    bao.run(&["auth", "enable", "kubernetes"]);
    let host = format!("kubernetes_host=https://localhost:{reviews}");
    let reviewer =
        ["kubernetes_ca_cert=@c/ca.crt", "token_reviewer_jwt=reviewer", "disable_local_ca_jwt=true"];
    bao.run(&[&["write", "auth/kubernetes/config", &host][..], &reviewer].concat());
    let account = ["bound_service_account_names=web", "bound_service_account_namespaces=shop"];
    bao.run(&[&["write", "auth/kubernetes/role/web", "token_policies=node"][..], &account].concat());
    serves(&world, &bao.section(&format!("auth: {{kubernetes: web, jwt_file: pod.jwt}}, {PKI}")));

    // A namespace has its own engines, policies and logins.
    bao.run(&["namespace", "create", "team"]);
    bao.namespace = "team";
    bao.pki();
    let auth = by_app_role(&bao.app_role(MAY_SIGN));
    serves(&world, &bao.section(&format!("namespace: team, {auth}, {PKI}")));

    let said = world.everything_said();
    for file in ["token", "web.jwt", "pod.jwt", "secret-id"] {
        let secret = std::fs::read_to_string(world.path(file)).unwrap();
        invariant!(!said.contains(secret.trim()), "{file} was logged");
    }
}

#[test]
fn the_token_in_a_file_is_extended_while_the_node_runs() {
    if !has_program("bao") {
        return;
    }
    let world = World::new();
    let bao = Bao::start(&world);
    bao.pki();
    bao.policy(MAY_SIGN);
    let token = bao.run(&["token", "create", "-policy=node", "-ttl=9s", "-field=token"]);
    world.write_secret("token", &token);
    let section = bao.section(&format!("auth: {{token_file: token}}, {PKI}"));
    world.write("node.yaml", &config(&section, port(), port(), service()));
    let (node, _) = start(&world, "node", Some("node.yaml"));
    let extended_at = || bao.says("root", &["token", "lookup", "-field=last_renewal_time", &token]);
    let mut times = BTreeSet::new();
    until(
        "the token is extended again",
        || {
            times.extend(extended_at());
            times.len() >= 2
        },
        || node.log() + &bao.log(),
    );
    assert!(!node.log().contains("was not extended"), "{}", node.log());
    assert_eq!(node.end(), 0);
}

#[test]
fn an_endpoint_of_the_library_gets_its_certificate_from_vault() {
    if !has_program("bao") {
        return;
    }
    let world = World::new();
    let bao = Bao::start(&world);
    bao.pki();
    let (url, token) = (format!("https://127.0.0.1:{}", bao.port), world.write_secret("token", "root"));
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let check = async {
        let endpoint =
            vault_source::endpoint(&url, world.path("bao/vault-ca.pem"), token, world.path("certs"))
                .await
                .unwrap();
        let mut listener = endpoint.listen("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().to_string();
        let connector = endpoint.connector().server_name("web.internal".parse().unwrap());
        let (called, caller) = tokio::join!(connector.connect(&address), listener.accept());
        assert_eq!(called.unwrap().peer().name(), "web.internal");
        assert_eq!(caller.peer().name(), "web.internal");
        // A reload asks for another one.
        let mut status = endpoint.status().unwrap();
        endpoint.reload();
        status.wait_for(|status| status.reloads > 0).await.unwrap();
    };
    runtime.block_on(async { tokio::time::timeout(DEADLINE, check).await }).unwrap();
}
