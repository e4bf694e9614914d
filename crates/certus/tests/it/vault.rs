//! Nodes with certificates from OpenBao, whose API is that of Vault.

mod changes;
mod import;
mod logins;
mod networks;
mod roles;

use std::collections::BTreeSet;
use std::process::{Child, Command, Stdio};

use rustix::process::Signal;
use test_requirements::{Bounded, invariant};
use test_requirements::{has_program, port_pair};

use crate::support::harness::{World, answers, is_reached, open, port, service, until};
use crate::support::standalone_agent::start;

/// A server that keeps everything in memory. It ends with this value.
pub(crate) struct Bao<'a> {
    world: &'a World,
    process: Child,
    pub(crate) port: u16,
    /// Where commands work. Empty is the root.
    pub(crate) namespace: &'static str,
}

/// What a node may do that gets its certificates from [`Bao::pki`].
pub(crate) const MAY_SIGN: &str = "path \"pki/sign/web\" { capabilities = [\"update\"] }";

impl Drop for Bao<'_> {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

impl Bao<'_> {
    pub(crate) fn start(world: &World) -> Bao<'_> {
        // Other members of its cluster would call the next port.
        Bao::at(world, port_pair())
    }

    pub(crate) fn at(world: &World, port: u16) -> Bao<'_> {
        std::fs::create_dir(world.path("bao")).unwrap();
        let mut command = Command::new("bao");
        command.args(["server", "-dev", "-dev-root-token-id=root", "-dev-no-store-token", "-dev-tls"]);
        command.arg("-dev-tls-cert-dir=bao").arg(format!("-dev-listen-address=127.0.0.1:{port}"));
        let log = std::fs::File::create(world.path("bao.log")).unwrap();
        command.current_dir(world.path("")).stdin(Stdio::null()).stderr(log.try_clone().unwrap()).stdout(log);
        let bao = Bao { world, process: command.spawn().unwrap(), port, namespace: "" };
        until("OpenBao runs", || bao.says("root", &["status"]).is_some(), || bao.log());
        bao
    }

    pub(crate) fn log(&self) -> String {
        std::fs::read_to_string(self.world.path("bao.log")).unwrap_or_default()
    }

    /// The output of a command, if it succeeds.
    pub(crate) fn says(&self, token: &str, words: &[&str]) -> Option<String> {
        let mut command = Command::new("bao");
        command.args(words).current_dir(self.world.path("")).env("BAO_TOKEN", token);
        command
            .env("BAO_ADDR", format!("https://127.0.0.1:{}", self.port))
            .env("BAO_CACERT", "bao/vault-ca.pem")
            .env("BAO_NAMESPACE", self.namespace);
        let output = command.stdin(Stdio::null()).bounded_output().unwrap();
        let text = String::from_utf8(output.stdout).unwrap().trim().to_owned();
        output.status.success().then_some(text)
    }

    pub(crate) fn run(&self, words: &[&str]) -> String {
        self.says("root", words).unwrap_or_else(|| panic!("{words:?}\n{}", self.log()))
    }

    /// Makes a CA whose role `web` signs certificates of an hour for names below `internal`.
    pub(crate) fn pki(&self) {
        self.run(&["secrets", "enable", "pki"]);
        self.run(&["write", "pki/root/generate/internal", "common_name=mesh", "ttl=700h"]);
        let names = ["allowed_domains=internal", "allow_subdomains=true"];
        self.run(&[&["write", "pki/roles/web", "max_ttl=1h", "key_type=ec"][..], &names].concat());
    }

    /// Makes a policy `node`.
    pub(crate) fn policy(&self, text: &str) {
        self.world.write("node.hcl", text);
        self.run(&["policy", "write", "node", "node.hcl"]);
    }

    /// Lets AppRole `node` do what `policy` says. Its secret is in `secret-id`.
    pub(crate) fn app_role(&self, policy: &str) -> String {
        self.policy(policy);
        self.run(&["auth", "enable", "approle"]);
        self.run(&["write", "auth/approle/role/node", "token_policies=node"]);
        let secret = self.run(&["write", "-f", "-field=secret_id", "auth/approle/role/node/secret-id"]);
        self.world.write_secret("secret-id", &secret);
        self.run(&["read", "-field=role_id", "auth/approle/role/node/role-id"])
    }

    /// Lets whoever has the token in `web.jwt` do what `policies` say.
    pub(crate) fn jwt_login(&self, policies: &str) {
        let world = self.world;
        world.run(&["key", "new", "--out", "login.key"]).ok();
        let mut public = Command::new("openssl");
        public.args(["pkey", "-in", "login.key", "-pubout", "-out", "login.pub"]).current_dir(world.path(""));
        assert!(public.bounded_status().unwrap().success());
        let create = ["jwt", "create", "--key", "login.key", "--issuer", "login", "--audience", "vault"];
        world.run(&[&create[..], &["--subject", "web", "--out", "web.jwt"]].concat()).ok();
        self.run(&["auth", "enable", "jwt"]);
        self.run(&["write", "auth/jwt/config", "jwt_validation_pubkeys=@login.pub", "bound_issuer=login"]);
        let policies = format!("token_policies={policies}");
        let role = ["role_type=jwt", "bound_audiences=vault", "user_claim=sub", &policies];
        self.run(&[&["write", "auth/jwt/role/web"][..], &role].concat());
    }

    /// The section `vault` for this server.
    pub(crate) fn section(&self, more: &str) -> String {
        format!("{{address: 'https://127.0.0.1:{}', ca: bao/vault-ca.pem, {more}}}", self.port)
    }
}

/// The part of the section that logs in as AppRole `node`.
pub(crate) fn by_app_role(role_id: &str) -> String {
    format!("auth: {{approle: {{role_id: {role_id}, secret_id_file: secret-id}}}}")
}

/// A node that calls its own listener, so that both ends use the certificate.
pub(crate) fn config(section: &str, there: u16, here: u16, service: u16) -> String {
    format!(
        "tls: {{strict: true, mtls: true, vault: {section}}}
listeners:
  - {{transport: tcp, address: '127.0.0.1:{there}', forward: '127.0.0.1:{service}', allow: 'dns:web.internal'}}
peers:
  - {{id: by-name, transport: tcp, address: '127.0.0.1:{there}', server_name: web.internal, listen: '127.0.0.1:{here}'}}
"
    )
}

fn serial(world: &World, port: u16) -> String {
    let said = world.run(&["cert", "info", &format!("127.0.0.1:{port}"), "--json"]).ok().json();
    said["certificates"][0]["serial"].as_str().unwrap().to_owned()
}

#[test]
fn a_certificate_of_the_pki_engine_is_renewed_and_survives_a_sealed_server() {
    if !has_program("bao") {
        return;
    }
    let world = World::new();
    let bao = Bao::start(&world);
    bao.pki();
    let auth = by_app_role(&bao.app_role(MAY_SIGN));
    let service = service();
    let (there, here, other, its) = (port(), port(), port(), port());
    let section =
        |ttl: &str| bao.section(&format!("{auth}, pki: {{role: web, names: [web.internal], ttl: {ttl}}}"));
    world.write("short.yaml", &config(&section("12s"), there, here, service));
    // The role allows an hour.
    world.write("long.yaml", &config(&section("50h"), other, its, service));
    let (short, _) = start(&world, "short", Some("short.yaml"));
    let (long, _) = start(&world, "long", Some("long.yaml"));
    let both = || short.log() + &long.log() + &bao.log();
    until("both serve", || is_reached(here) && is_reached(its), both);
    let first = serial(&world, there);

    // Old connections stay, new ones use the new certificate, none fails.
    let (mut kept, mut serials) = (open(its), BTreeSet::from([serial(&world, other)]));
    for _ in 0..10 {
        long.signal(Signal::HUP);
        until(
            "a reload renews it",
            || {
                assert!(is_reached(its) && answers(&mut kept), "{}", both());
                serials.insert(serial(&world, other))
            },
            both,
        );
    }
    assert_eq!(long.log().matches("Vault warns").count(), 1, "{}", long.log());
    until("it renews by itself", || is_reached(here) && serial(&world, there) != first, both);

    // Sealed: what runs goes on, and what is stored is enough for a start.
    bao.run(&["operator", "seal"]);
    assert_eq!(long.end(), 0);
    let (long, _) = start(&world, "long", Some("long.yaml"));
    assert!(is_reached(its), "{}", long.log());
    short.wait_for_log("unseal the server");
    short.wait_for_log("the last good ones stay in force");
    // Also after the certificate has ended.
    until("it has ended", || !is_reached(here), || short.log());
    let last = serial(&world, there);
    let key =
        bao.log().lines().find_map(|line| line.strip_prefix("Unseal Key: ").map(str::to_owned)).unwrap();
    bao.run(&["operator", "unseal", key.trim()]);
    until("it is renewed", || serial(&world, there) != last, || short.log() + &bao.log());
    until("it serves", || is_reached(here), || short.log());
    assert_eq!((short.end(), long.end()), (0, 0));
    let secret = std::fs::read_to_string(world.path("secret-id")).unwrap();
    invariant!(!world.everything_said().contains(secret.trim()));
}

#[test]
fn a_secret_of_the_kv_engine_stays_in_force_when_it_is_deleted() {
    if !has_program("bao") {
        return;
    }
    let world = World::new();
    let bao = Bao::start(&world);
    let role = bao.app_role("path \"secret/data/tls\" { capabilities = [\"read\"] }");
    world.run(&["ca", "init", "--preset", "mesh", "-o", "c"]).ok();
    let put = || {
        let issue = ["cert", "issue", "--role", "agent", "web.internal", "--ca", "c", "-o", "c", "--force"];
        world.run(&issue).ok();
        let [cert, key] = ["cert=@c/web.internal.crt", "key=@c/web.internal.key"];
        bao.run(&["kv", "put", "secret/tls", cert, key, "ca=@c/ca.crt"]);
    };
    let (there, here) = (port(), port());
    let section = bao.section(&format!("{}, kv: {{path: secret/data/tls}}", by_app_role(&role)));
    world
        .write("kv.yaml", &config(&section.replace("bao/vault-ca.pem", "roots.pem"), there, here, service()));
    std::fs::copy(world.path("bao/vault-ca.pem"), world.path("roots.pem")).unwrap();
    put();
    // Corrected in the server, it works: nothing unusable is stored.
    bao.run(&["kv", "put", "secret/tls", "cert=@c/web.internal.crt", "key=@c/web.internal.key"]);
    let start_it = ["agent", "start", "--data-dir", "kv", "--config", "kv.yaml"];
    let said = world.run(&start_it).failed(1, "CT-3122");
    assert!(said.stderr.contains("no trusted root"), "{}", said.stderr);
    put();
    let (node, _) = start(&world, "kv", Some("kv.yaml"));
    until("it serves", || is_reached(here), || node.log());
    let mut last = serial(&world, there);

    // A reload asks at once.
    let replace = |last: &mut String| {
        put();
        node.signal(Signal::HUP);
        until("the next version is in force", || serial(&world, there) != *last, || node.log());
        *last = serial(&world, there);
    };
    replace(&mut last);

    // The server gets a certificate of another CA: its roots are read at each login.
    std::fs::copy(world.path("c/ca.crt"), world.path("roots.pem")).unwrap();
    node.signal(Signal::HUP);
    until(
        "the server is unknown",
        || node.log().contains("name the root of the Vault server"),
        || node.log(),
    );
    std::fs::copy(world.path("bao/vault-ca.pem"), world.path("roots.pem")).unwrap();
    replace(&mut last);

    bao.run(&["kv", "delete", "secret/tls"]);
    node.signal(Signal::HUP);
    node.wait_for_log("the secret was deleted");
    assert_eq!(serial(&world, there), last);
    assert!(is_reached(here), "{}", node.log());
    assert_eq!(node.end(), 0);
    let (node, _) = start(&world, "kv", Some("kv.yaml"));
    assert_eq!(serial(&world, there), last, "{}", node.log());
    assert_eq!(node.end(), 0);
}

#[test]
fn who_cannot_log_in_is_told_why() {
    if !has_program("bao") {
        return;
    }
    let world = World::new();
    let bao = Bao::start(&world);
    let role = bao.app_role("path \"none\" { capabilities = [\"read\"] }");
    let refused = |section: &str, expected: &str| {
        world.write("wrong.yaml", &config(section, port(), port(), 1));
        let said = world.run(&["agent", "start", "--data-dir", "wrong", "--config", "wrong.yaml"]);
        let said = said.failed(1, "CT-3122");
        assert!(said.stderr.contains(expected), "{}", said.stderr);
    };
    let section = bao.section(&format!("{}, pki: {{role: web, names: [web.internal]}}", by_app_role(&role)));
    refused(&section, "its policy does not allow this path");
    std::fs::remove_file(world.path("secret-id")).unwrap();
    let said = world.run(&["config", "check", "wrong.yaml"]);
    assert!(said.code == 3 && said.stderr.contains("secret_id_file"), "{}", said.stderr);
    world.write_secret("secret-id", "wrong");
    refused(&section, "Vault refused the login");
}

/// Tokens of `certus jwt create` open Vault, and those that Vault signs open a listener.
#[test]
fn bearer_tokens_are_understood_both_ways() {
    if !has_program("bao") || !has_program("curl") || !has_program("openssl") {
        return;
    }
    let world = World::new();
    let bao = Bao::start(&world);
    bao.policy("path \"identity/oidc/token/*\" { capabilities = [\"read\"] }");
    bao.jwt_login("node");
    let token = bao.run(&["write", "-field=token", "auth/jwt/login", "role=web", "jwt=@web.jwt"]);
    bao.run(&["write", "identity/oidc/key/k", "allowed_client_ids=*"]);
    bao.run(&["write", "identity/oidc/role/web", "key=k", "client_id=db"]);
    let issuer = format!("https://127.0.0.1:{}/v1/identity/oidc", bao.port);
    let mut curl = Command::new("curl");
    curl.args(["-s", "--cacert"]).arg(world.path("bao/vault-ca.pem"));
    let keys = curl.arg(format!("{issuer}/.well-known/keys")).bounded_output().unwrap().stdout;
    world.write("keys.json", &String::from_utf8(keys).unwrap());
    let jwt = || bao.says(&token, &["read", "-field=token", "identity/oidc/token/web"]).unwrap();
    world.write_secret("theirs.jwt", &jwt());
    let verify = ["jwt", "verify", "theirs.jwt", "--keys", "keys.json", "--issuer", &issuer];
    let claims = world.run(&[&verify[..], &["--audience", "db", "--json"]].concat()).ok().json();
    let subject = claims["subject"].as_str().unwrap();

    world.run(&["ca", "init", "--preset", "mesh", "-o", "c"]).ok();
    world.run(&["cert", "issue", "--role", "server", "localhost", "--ca", "c", "-o", "c"]).ok();
    let (there, service) = (port(), service());
    let listener = format!(
        "tls: {{cert: c/localhost.crt, key: c/localhost.key}}
listeners:
  - {{transport: h2, address: '127.0.0.1:{there}', forward: '127.0.0.1:{service}', allow: 'jwt:{subject}',
     bearer: {{keys: keys.json, issuer: '{issuer}', audience: db}}}}
"
    );
    world.write("server.yaml", &listener);
    let (server, _) = start(&world, "server", Some("server.yaml"));
    for is_rotated in [false, true] {
        if is_rotated {
            // The next key was published beforehand, so the listener knows it.
            bao.run(&["write", "-f", "identity/oidc/key/k/rotate"]);
            world.write_secret("theirs.jwt", &jwt());
        }
        let here = port();
        let url = format!("certus://localhost:{there}?ca-bundle=c/ca.crt&jwt-file=theirs.jwt");
        let peer = format!("{{id: by-name, transport: h2, address: '{url}', listen: '127.0.0.1:{here}'}}");
        world.write("caller.yaml", &format!("peers: [{peer}]\n"));
        let (caller, _) = start(&world, "caller", Some("caller.yaml"));
        until("the token is accepted", || is_reached(here), || server.log() + &caller.log());
        assert_eq!(caller.end(), 0);
    }
    assert_eq!(server.end(), 0);
}
