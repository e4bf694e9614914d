//! Runs the recipes for the proxy that need revocation lists or other programs.

use std::net::TcpStream;

use test_requirements::{has_program, port_pair};

use super::Reader;
use super::recipes::SERVICES;
use crate::interop::crl::postgresql::{self, Postgresql};
use crate::interop::haproxy::haproxy;
use crate::interop::nginx::{nginx, web_server};
use crate::support::agents::{agent_id, run, run_with};
use crate::support::apache::apache;
use crate::support::harness::{is_reached, until};
use crate::support::openssl::Server;
use crate::support::pages::block_with;
use crate::support::pebble::{pebble, pebble_log};
use crate::vault::Bao;

/// nginx's directives for the certificate of `Reader::create_files`.
const NGINX_CERTIFICATE: &str = "ssl_certificate tls/agent.crt; ssl_certificate_key tls/agent.key;
ssl_protocols TLSv1.3;";

const VAULT: &str = "vault.internal:8200";

const CURL: &str = "curl -sS --max-time 60 --noproxy *";

#[test]
fn an_agent_refuses_a_caller_with_another_name_as_written() {
    let reader = Reader::with_service(&["9443", "9080", "9081"]);
    reader.create_files();
    for name in ["web-2", "web-3"] {
        reader.output_of(&format!("certus cert agent {name} --dns {name}.internal --ca tls"));
    }
    let caller = |name: &str, listen: &str| {
        let config = format!(
            "tls: {{ca: tls/ca.crt, cert: tls/{name}.crt, key: tls/{name}.key, strict: true, mtls: true}}
peers: [{{id: by-name, transport: tcp, address: '127.0.0.1:9443', listen: '127.0.0.1:{listen}'}}]"
        );
        reader.start_with("agent start", name, &config)
    };
    let config = block_with("docs/agent-certificates.md", "allow: dns:web-2.internal");
    let by_name = config.replace("tls/web-1.", "tls/agent.");
    reader.output_of("certus ca crl --ca tls --output tls/all.crl");
    let server = reader.start_with("agent start", "server", &by_name);
    let (allowed, other) = (caller("web-2", "9080"), caller("web-3", "9081"));
    reader.reach("9080", &allowed);
    assert!(!is_reached(reader.port("9081")), "{}", other.log());
    server.wait_for_log("CT-1108");
}

#[test]
fn a_peer_verifies_nginx_by_name_as_written() {
    if !has_program("nginx") || !has_program("curl") {
        return;
    }
    let mut reader = Reader::with_service(&["6380", "6379"]);
    reader.substitute("cache.example.com", "127.0.0.1");
    reader.create_files();
    let site = format!("listen 127.0.0.1:6380 ssl; {NGINX_CERTIFICATE} return 200 hello;");
    let _nginx = nginx(&reader.world, reader.port("6380"), &web_server(&reader.here(&site)));
    let config = block_with(SERVICES, "cache.example.com");
    let call = || run(&reader.world, &reader.here(&format!("{CURL} http://127.0.0.1:6379")));
    let peer = reader.start_with("agent start", "peer", &config);
    assert_eq!(call(), (0, "hello".to_owned()), "{}", peer.log());
    assert_eq!(peer.end(), 0);

    let peer = reader.start_with("agent start", "peer", &config.replace("cache.example.com", "localhost"));
    assert_ne!(call().0, 0);
    peer.wait_for_log("CT-1213");
}

/// Calls a service through Apache as the web proxy, and then through the reverse proxy that `start` returns.
fn call_behind_reverse_proxy(start: impl Fn(&Reader) -> Server) {
    let mut reader = Reader::with_service(&["far.example.com:443", "proxy.internal:3128", "5432", "9443"]);
    reader.create_files();
    let caller = agent_id(&reader.world, "caller");
    let listener = "listeners:
  - {transport: ws, address: '127.0.0.1:9443', plaintext: true, forward: '127.0.0.1:8080', allow: 'agent:CALLER'}";
    reader.substitute_first("CALLER", &caller);
    reader.substitute_first(&format!("{:0<62}a2", "6a1c"), &agent_id(&reader.world, "server"));
    let _server = reader.start_with("agent start", "server", listener);
    let _reverse_proxy = start(&reader);

    let (address, target) = (reader.here("proxy.internal:3128"), reader.port("far.example.com:443"));
    let rules = format!("Listen {address}\nProxyRequests On\nAllowCONNECT {target}\n");
    let web_proxy = apache(&reader.world, &[], &["proxy", "proxy_connect"], &rules);
    until("Apache listens", || TcpStream::connect(&address).is_ok(), || web_proxy.log());

    let peer = reader.start_with("agent start", "caller", &block_with(SERVICES, "intermediary: true"));
    reader.reach("5432", &peer);
    // The peer does not go around the web proxy.
    drop(web_proxy);
    until("the service is out of reach", || !is_reached(reader.port("5432")), || peer.log());
}

#[test]
fn a_peer_reaches_an_agent_behind_nginx_as_written() {
    if !has_program("nginx") || !has_program("apache2") {
        return;
    }
    call_behind_reverse_proxy(|reader| {
        let site = format!(
            "listen far.example.com:443 ssl; {NGINX_CERTIFICATE}
location / {{
  proxy_pass http://127.0.0.1:9443;
  proxy_http_version 1.1;
  proxy_set_header Upgrade $http_upgrade;
  proxy_set_header Connection upgrade;
}}"
        );
        nginx(&reader.world, reader.port("far.example.com:443"), &web_server(&reader.here(&site)))
    });
}

#[test]
fn a_peer_reaches_an_agent_behind_haproxy_as_written() {
    if !has_program("haproxy") || !has_program("apache2") {
        return;
    }
    call_behind_reverse_proxy(|reader| {
        reader.output_of("cat tls/agent.crt tls/agent.key > proxy.pem");
        let proxy = "listen front
  mode http
  bind far.example.com:443 ssl crt proxy.pem
  server node 127.0.0.1:9443
";
        haproxy(&reader.world, "haproxy.cfg", reader.port("far.example.com:443"), &reader.here(proxy))
    });
}

#[test]
fn psql_and_postgresql_connect_through_an_agent_as_written() {
    let Some(programs) = postgresql::programs() else { return };
    let reader = Reader::with_service(&["6432", "5433"]);
    reader.create_files();
    reader.output_of("certus cert agent proxy.test --ip 127.0.0.1 --ca tls -o certs");
    for name in ["ann", "bob"] {
        reader.output_of(&format!("certus cert issue --role client {name} --ca tls -o tls"));
    }
    let psql = programs.join("psql");
    let database = Postgresql::with(&reader.world, programs, "host all all all trust", &[]);
    let config = block_with(SERVICES, "transport: postgres").replace("db.example.com", "127.0.0.1");
    let config = reader.here(&config).replace(":5432\n", &format!(":{}\n", database.port));
    reader.world.write("agent.yaml", &config);
    let agent = reader.start("exec certus agent start --config agent.yaml --data-dir agent", "agent");

    // Asks whether the server sees TLS.
    let ask = |port: &str, options: &str| {
        let url = format!("postgresql://postgres@127.0.0.1:{}/postgres?{options}", reader.port(port));
        let query = "SELECT ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid()";
        run_with(&reader.world, &format!("{} -wAt {url}", psql.display()), query)
    };
    for mode in ["sslmode=prefer", "sslmode=disable"] {
        assert_eq!(ask("5433", mode), (0, "t\n".to_owned()), "{}", agent.log());
    }
    let verified = "sslmode=verify-full&sslrootcert=tls/ca.crt";
    let client = |name| format!("{verified}&sslcert=tls/{name}.crt&sslkey=tls/{name}.key");
    assert_eq!(ask("6432", &client("ann")), (0, "f\n".to_owned()), "{}", agent.log());
    for refused in [&client("bob"), verified, "sslmode=disable"] {
        assert_ne!(ask("6432", refused).0, 0, "{refused}");
    }
}

#[test]
fn openssl_finds_the_revocation_list_by_the_url_as_written() {
    if !has_program("openssl") {
        return;
    }
    let reader = Reader::with_service(&["7443", "ca.internal:7444"]);
    let manager = reader.start_manager("--public-listen ca.internal:7444");
    reader.output_of(&block_with("docs/crl.md", "cluster set --url"));
    reader.output_of("certus cluster operators create --data-dir m1 --id bob --home bob");
    reader.output_of("certus cluster bundle --output roots.pem");
    let chain = "bob/certs/cli/client.crt";
    let line =
        format!("openssl verify -crl_download -crl_check -CAfile roots.pem -untrusted {chain} {chain}");
    let verify = || run(&reader.world, &line);
    until("OpenSSL accepts bob", || verify().0 == 0, || verify().1 + &manager.log());
    reader.output_of("certus cert revoke bob");
    until("OpenSSL refuses bob", || verify().1.contains("certificate revoked"), || verify().1);
}

#[test]
fn curl_trusts_the_certificate_of_an_acme_ca_as_written() {
    if !has_program("pebble") || !has_program("curl") {
        return;
    }
    let mut reader = Reader::with_service(&[]);
    let pebble = pebble(&reader.world, 3_600);
    let directory = format!("'{}', ca: web/ca.crt", pebble.directory);
    reader.substitute("'https://acme-v02.api.letsencrypt.org/directory'", &directory);
    reader.substitute("www.example.org", "localhost");
    reader.substitute(":443", &format!(":{}", pebble.tls));
    let config = block_with("docs/lets-encrypt.md", "acme:");
    assert!(reader.here(&config).contains(&directory), "the test must not call a public CA");
    let node = reader.start_with("agent start", "agent", &config);

    let root =
        format!("{CURL} --cacert web/ca.crt -o root.pem https://localhost:{}/roots/0", pebble.management);
    assert_eq!(run(&reader.world, &root), (0, String::new()));
    for version in ["1.2", "1.3"] {
        let line = format!("{CURL} --cacert root.pem --tls-max {version} https://localhost:{}", pebble.tls);
        let is_served = || run(&reader.world, &line) == (0, "hello".to_owned());
        until("curl gets an answer", is_served, || node.log() + &pebble_log(&reader.world));
    }
}

impl Reader {
    /// Returns a reader whose command `vault` calls the server of [`Reader::start_vault`].
    fn with_vault(ports: &[&str]) -> Reader {
        let mut reader = Reader::with_service(ports);
        reader.substitute(VAULT, &format!("127.0.0.1:{}", port_pair()));
        reader.substitute("vault-ca.crt", "bao/vault-ca.pem");
        let variables = format!("BAO_ADDR=https://{VAULT} BAO_CACERT=vault-ca.crt BAO_TOKEN=root");
        let state =
            reader.here(&format!("unset ${{!VAULT_@}}; export {variables}; vault() {{ bao \"$@\"; }}\n"));
        reader.state.push_str(&state);
        reader
    }

    /// Starts OpenBao with a root in the mount `pki`.
    fn start_vault(&self) -> Bao<'_> {
        let bao = Bao::at(&self.world, self.port(VAULT));
        bao.run(&["secrets", "enable", "-max-lease-ttl=87600h", "pki"]);
        bao.run(&["write", "pki/root/generate/internal", "common_name=root", "key_type=ec", "ttl=87600h"]);
        bao
    }
}

#[test]
fn an_agent_gets_its_certificate_from_vault_as_written() {
    if !has_program("bao") {
        return;
    }
    let reader = Reader::with_vault(&["9443", "9080"]);
    let bao = reader.start_vault();
    bao.run(&["auth", "enable", "approle"]);
    reader.output_of(&block_with("docs/vault.md", "vault write pki/roles"));
    let secret = bao.run(&["write", "-f", "-field=secret_id", "auth/approle/role/certus/secret-id"]);
    reader.world.write_secret("secret-id", &secret);
    let role_id = bao.run(&["read", "-field=role_id", "auth/approle/role/certus/role-id"]);

    // The agent calls its own listener, so that both ends use the certificate.
    let both_ends = "
listeners:
  - {transport: tcp, address: '127.0.0.1:9443', forward: '127.0.0.1:8080', allow: 'dns:web.example.internal'}
peers:
  - {id: by-name, transport: tcp, address: '127.0.0.1:9443', server_name: web.example.internal, listen: '127.0.0.1:9080'}
";
    let tls = block_with("docs/vault.md", "approle:").split("\nlisteners:").next().unwrap().to_owned();
    let config = reader.here(&(tls + both_ends)).replace("5d1f…", &role_id);
    reader.world.write("agent.yaml", &config);
    let agent = reader.start("exec certus agent start --config agent.yaml --data-dir agent", "agent");
    reader.reach("9080", &agent);

    // The role signs no name outside its domain.
    reader.world.write("other.yaml", &config.replace("example.internal", "other.internal"));
    assert_eq!(agent.end(), 0);
    reader
        .world
        .run(&["agent", "start", "--config", "other.yaml", "--data-dir", "other"])
        .failed(1, "CT-3122");
}

#[test]
fn nginx_with_the_files_of_a_worker_admits_only_the_named_client_until_it_is_revoked() {
    if !has_program("nginx") || !has_program("curl") {
        return;
    }
    let mut reader = Reader::with_service(&["7443", "8443", "ca.internal:7444"]);
    reader.substitute("/etc/nginx/", &reader.world.path("").display().to_string());
    let _manager = reader.start_manager("--public-listen ca.internal:7444");
    reader.output_of("umask 077; certus token create --san localhost > token");
    reader.output_of("for one in ann bob; do certus cert issue --cluster --role client $one; done");
    let start = "worker start --id web-1 --manager 127.0.0.1:7443 --token-file token";
    let worker = reader.start_with(start, "w1", "certificates: [{names: [localhost], dir: /etc/nginx/tls}]");
    let by_list = block_with("docs/programs.md", "ssl_verify_client");
    let by_ocsp = by_list.replace("ssl_crl", "# ssl_crl") + &block_with("docs/crl.md", "ssl_ocsp");
    let status = |own: &str| {
        [&by_list, &by_ocsp].map(|rules| {
            let site = format!("listen 127.0.0.1:8443 ssl;\n{rules}\nlocation / {{ return 200; }}");
            let _nginx = nginx(&reader.world, reader.port("8443"), &web_server(&reader.here(&site)));
            let line = format!(
                "{CURL} --cacert tls/ca.crt {own} -o answer -w %{{http_code}} https://localhost:8443"
            );
            run(&reader.world, &reader.here(&line)).1
        })
    };
    let ann = "--cert ann.crt --key ann.key";
    until("nginx accepts ann", || status(ann) == ["200"; 2], || status(ann).join(" "));
    assert_eq!([status("--cert bob.crt --key bob.key"), status("")], [["403"; 2], ["400"; 2]]);
    reader.output_of("certus cert revoke service/ann");
    until("nginx refuses ann", || status(ann) == ["400"; 2], || worker.log());
}
