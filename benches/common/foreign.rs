//! nginx, HAProxy, stunnel and Envoy as TCP proxies, with the same certificates as Certus.
//!
//! Each is one process with one worker thread (stunnel: one for each connection), configured for TLS 1.3 with
//! client certificates, with default settings otherwise. Envoy also matches the SPIFFE ID of its peer, as Certus
//! does. None of them checks revocation.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use super::Failure;
use super::authority::CLUSTER;
use super::child::{Child, free_port, is_installed, on_first_core};

/// Debian has this module in a separate package.
const STREAM_MODULE: &str = "/usr/lib/nginx/modules/ngx_stream_module.so";

/// The first suite of Certus and Envoy. OpenSSL prefers a slower one.
const SUITE: &str = "TLS_AES_128_GCM_SHA256";

/// A third-party program.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Program {
    Nginx,
    Haproxy,
    Stunnel,
    Envoy,
}

/// What it does.
#[derive(Clone, Copy)]
enum Job {
    /// Terminates TLS and forwards.
    Listen(SocketAddr),
    /// Accepts plaintext and connects with TLS.
    Dial(SocketAddr),
}

/// Makes Envoy check its upstream each second, and choose the least busy endpoint.
const ENVOY_CHECKS: &str =
    "lb_policy: LEAST_REQUEST, health_checks: [{timeout: 5s, interval: 1s, no_traffic_interval: 1s,
    unhealthy_threshold: 1, healthy_threshold: 1, tcp_health_check: {}}],";

impl Program {
    pub(crate) const ALL: [Program; 4] = [Program::Nginx, Program::Haproxy, Program::Stunnel, Program::Envoy];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Program::Nginx => "nginx",
            Program::Haproxy => "HAProxy",
            Program::Stunnel => "stunnel",
            Program::Envoy => "Envoy",
        }
    }

    /// Returns whether the program is installed, and prints a line if it is not.
    pub(crate) fn is_here(self) -> bool {
        let is_here = is_installed(&self.name().to_lowercase());
        if !is_here {
            println!("{} is not installed: omitted", self.name());
        }
        is_here
    }

    /// A listener in front of `backend`, on the first core.
    pub(crate) fn listener(self, dir: &Path, backend: SocketAddr) -> Result<Child, Failure> {
        self.start(dir, Job::Listen(backend), true)
    }

    /// A tunnel pair to `backend`: listener, then dialer.
    pub(crate) fn pair(self, dir: &Path, backend: SocketAddr) -> Result<Vec<Child>, Failure> {
        let listener = self.end(dir, true, backend)?;
        let dialer = self.end(dir, false, listener.address)?;
        Ok(vec![listener, dialer])
    }

    /// The listener or the dialer of a pair, which connects to `to`.
    pub(crate) fn end(self, dir: &Path, listens: bool, to: SocketAddr) -> Result<Child, Failure> {
        self.start(dir, if listens { Job::Listen(to) } else { Job::Dial(to) }, false)
    }

    fn start(self, dir: &Path, job: Job, pinned: bool) -> Result<Child, Failure> {
        let address = free_port()?;
        let place = dir.join(format!("{}-{}", self.name(), address.port()));
        std::fs::create_dir_all(&place)?;
        let file = place.join(if self == Program::Envoy { "config.yaml" } else { "config" });
        let text = match self {
            Program::Nginx => nginx(dir, &place, address, job),
            Program::Haproxy => haproxy(dir, address, job),
            Program::Stunnel => stunnel(dir, address, job),
            Program::Envoy => {
                envoy(dir, address, job, if super::name() == "services" { ENVOY_CHECKS } else { "" })
            }
        };
        std::fs::write(&file, text)?;
        let program = self.name().to_lowercase();
        let mut command = if pinned { on_first_core(program) } else { Command::new(program) };
        match self {
            Program::Nginx => command.arg("-p").arg(&place).arg("-e").arg("stderr").arg("-c").arg(&file),
            Program::Haproxy => command.arg("-q").arg("-db").arg("-f").arg(&file),
            Program::Stunnel => command.arg(&file),
            Program::Envoy => command.args(["--concurrency", "1", "--disable-hot-restart", "-c"]).arg(&file),
        };
        Child::program(command, address)
    }
}

fn nginx(dir: &Path, place: &Path, address: SocketAddr, job: Job) -> String {
    let (dir, place) = (dir.display(), place.display());
    let ends_tls = format!(
        "listen {address} ssl; ssl_certificate {dir}/server.chain.pem;
         ssl_certificate_key {dir}/server.key.pem; ssl_client_certificate {dir}/root.pem;
         ssl_verify_client on; ssl_verify_depth 3; ssl_protocols TLSv1.3;
         ssl_session_cache shared:S:10m; ssl_conf_command Ciphersuites {SUITE};"
    );
    let head = format!(
        "daemon off; master_process off; pid {place}/pid; error_log stderr crit;
         events {{ worker_connections 8192; }}\n"
    );
    let load = if Path::new(STREAM_MODULE).exists() {
        format!("load_module {STREAM_MODULE};\n")
    } else {
        String::new()
    };
    match job {
        Job::Listen(backend) => {
            format!("{load}{head} stream {{ server {{ {ends_tls} proxy_pass {backend}; }} }}")
        }
        Job::Dial(to) => format!(
            "{load}{head} stream {{ server {{ listen {address}; proxy_pass {to}; proxy_ssl on;
             proxy_ssl_certificate {dir}/client.chain.pem; proxy_ssl_certificate_key {dir}/client.key.pem;
             proxy_ssl_trusted_certificate {dir}/root.pem; proxy_ssl_verify on; proxy_ssl_verify_depth 3;
             proxy_ssl_name localhost; proxy_ssl_server_name on; proxy_ssl_protocols TLSv1.3; }} }}"
        ),
    }
}

fn haproxy(dir: &Path, address: SocketAddr, job: Job) -> String {
    let dir = dir.display();
    let head = "global\n nbthread 1\n maxconn 8000\ndefaults\n mode tcp\n timeout connect 10s
 timeout client 100s\n timeout server 100s\nfrontend f\n";
    let ends_tls = format!(
        " bind {address} ssl crt {dir}/server.both.pem ca-file {dir}/root.pem verify required ssl-min-ver TLSv1.3 \
         ciphersuites {SUITE}\n"
    );
    match job {
        Job::Listen(backend) => {
            format!("{head}{ends_tls} default_backend b\nbackend b\n server s {backend}\n")
        }
        Job::Dial(to) => format!(
            "{head} bind {address}\n default_backend b\nbackend b\n server s {to} ssl \
             crt {dir}/client.both.pem ca-file {dir}/root.pem verify required verifyhost localhost \
             sni str(localhost) ssl-min-ver TLSv1.3\n"
        ),
    }
}

fn stunnel(dir: &Path, address: SocketAddr, job: Job) -> String {
    let dir = dir.display();
    let (client, name, to) = match job {
        Job::Listen(to) => ("no\nrequireCert = yes", "server", to),
        Job::Dial(to) => ("yes\ncheckHost = localhost", "client", to),
    };
    format!(
        "foreground = yes\npid =\ndebug = 2\n[s]\naccept = {address}\nconnect = {to}\n\
         client = {client}\ncert = {dir}/{name}.both.pem\nCAfile = {dir}/root.pem\n\
         verifyChain = yes\nsslVersionMin = TLSv1.3\nciphersuites = {SUITE}\n"
    )
}

fn envoy(dir: &Path, address: SocketAddr, job: Job, checks: &str) -> String {
    let dir = dir.display();
    let typed = |name: &str, fields: &str| {
        format!(
            "{{name: x, typed_config: {{'@type': type.googleapis.com/envoy.extensions.{name}, {fields}}}}}"
        )
    };
    let socket = |at: SocketAddr| {
        format!("address: {{socket_address: {{address: {}, port_value: {}}}}}", at.ip(), at.port())
    };
    let tls = |side: &str, name: &str, peer: &str, field: &str| {
        let fields = format!(
            "{field}, common_tls_context: {{validation_context: {{trusted_ca: {{filename: {dir}/root.pem}},
                 match_typed_subject_alt_names: [{{san_type: URI, matcher: {{{peer}}}}}]}},
             tls_params: {{tls_minimum_protocol_version: TLSv1_3, tls_maximum_protocol_version: TLSv1_3}},
             tls_certificates: [{{certificate_chain: {{filename: {dir}/{name}.chain.pem}},
                                  private_key: {{filename: {dir}/{name}.key.pem}}}}]}}"
        );
        format!(
            "transport_socket: {},",
            typed(&format!("transport_sockets.tls.v3.{side}TlsContext"), &fields)
        )
    };
    let any_worker = format!("prefix: 'spiffe://{CLUSTER}/worker/'");
    let the_server = format!("exact: 'spiffe://{CLUSTER}/worker/server'");
    let ends_tls = tls("Downstream", "server", &any_worker, "require_client_certificate: true");
    let forward = typed("filters.network.tcp_proxy.v3.TcpProxy", "stat_prefix: x, cluster: x");
    let (near, far, to) = match job {
        Job::Listen(to) => (ends_tls, String::new(), to),
        Job::Dial(to) => (String::new(), tls("Upstream", "client", &the_server, "sni: localhost"), to),
    };
    format!(
        "{{static_resources: {{listeners: [{{{}, filter_chains: [{{{near} filters: [{forward}]}}]}}],
         clusters: [{{name: x, {far} {checks} circuit_breakers: {{thresholds: [{{max_connections: 20000}}]}},
         load_assignment: {{cluster_name: x, endpoints: [{{lb_endpoints: [{{endpoint: {{{}}}}}]}}]}}}}]}}}}",
        socket(address),
        socket(to)
    )
}
