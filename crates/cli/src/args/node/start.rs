//! `certus manager start`, `certus worker start` and `certus agent start`.

use std::path::PathBuf;

use certus_config::MtlsWord;
use certus_hsm::KeyPlace;
use certus_node::admin::{AdminPorts, MetricsTls};
use certus_pki::token::Pin;
use certus_pki::{Lifetime, NodeId, defaults};
use certus_server::AuditLog;
use certus_sources::oidc::TokenSource;
use clap::{Args, Subcommand};

use super::{HealthPort, MtlsFlag};
use crate::args::options::oidc::SourceParser;
use crate::args::options::public_port::PublicPort;
use crate::args::options::service_accounts::ServiceAccounts;

/// The commands of `certus worker`.
#[derive(Subcommand)]
pub enum WorkerCommand {
    /// Run a worker; at its first start it joins a cluster
    Start(Box<StartWorker>),
}

/// The commands of `certus agent`.
#[derive(Subcommand)]
pub enum AgentCommand {
    /// Run an agent: a node without a cluster
    Start(Box<StartAgent>),
}

/// `certus manager start`.
#[derive(Args)]
#[command(after_help = "Examples:
  certus manager start --data-dir m1
  certus manager start --data-dir m1 --passphrase-file unlock.key
      unlocks the manager at start, without `certus node unlock`
  certus manager start --data-dir m1 --listen 10.0.9.1:7443 --manager 10.0.9.2:7443,10.0.9.3:7443
      after the managers moved: the addresses of the others
  certus manager start --data-dir m1 --service-account shop/web
      lets the Kubernetes pods with this service account join as workers")]
pub struct StartManager {
    #[command(flatten)]
    pub daemon: DaemonArgs,
    #[command(flatten)]
    pub metrics: MetricsFor,
    /// New address to listen on
    #[arg(long, value_name = "IP:PORT")]
    pub listen: Option<std::net::SocketAddr>,
    /// New address at which other machines reach it
    #[arg(long, value_name = "HOST:PORT")]
    pub advertise: Option<String>,
    /// PKCS#11 token for the keys of its intermediate CAs, or the word `file`; intermediates with keys elsewhere
    /// are replaced [default: as before]
    #[arg(long, value_name = "URI|file", env = "CERTUS_ISSUER_KEY", hide_env_values = true)]
    pub issuer_key: Option<KeyPlace>,
    /// File with the unlock key; `-` reads standard input [env: CERTUS_PASSPHRASE; default:
    /// wait for `certus node unlock`]
    #[arg(long, value_name = "FILE|-")]
    pub passphrase_file: Option<PathBuf>,
    /// Also write the cluster's audit log to this file, one JSON object per line, or to `syslog`
    #[arg(long, value_name = "FILE|syslog")]
    pub audit_log: Option<AuditLog>,
    /// Trust this machine's clock although it is far ahead of the last log entry
    #[arg(long)]
    pub accept_clock: bool,
    #[command(flatten)]
    pub public_port: PublicPort,
    #[command(flatten)]
    pub service_accounts: ServiceAccounts,
    #[command(flatten)]
    _mtls: MtlsFlag,
}

/// `certus worker start`.
#[derive(Args)]
#[command(after_help = "Examples:
  certus worker start --manager 10.0.0.7:7443 --token-file web-1.token --id web-1 --data-dir w1
      joins and runs
  certus worker start --data-dir w1 --config certus.yaml
      starts again: needs no join token and remembers the managers' addresses
  certus token create --role worker | certus worker start --manager 10.0.0.7:7443 --token-file -
  certus worker start --manager certus://10.0.0.7:7443#b8ed0c1f5f4a4a3d9a0c7d2b6e1f0a9c --id web-2
      no join token: an operator approves the code that the worker logs
  certus worker start --manager certus://ADDR#PIN --oidc gcp
      through an OIDC join rule; every start needs --oidc, because each renewal needs a JWT
  certus worker start --manager certus://ADDR#PIN --service-account-token /run/certus/token
      in a pod: a projected token with the audience `certus`; the node is called POD.NAMESPACE")]
pub struct StartWorker {
    #[command(flatten)]
    pub daemon: DaemonArgs,
    #[command(flatten)]
    pub proxy: ProxyArgs,
    #[command(flatten)]
    pub metrics: MetricsFor,
    /// Let `certus deliver` write the files of `certificates` and `publish`; give both the same --delivery-dir
    /// [env: CERTUS_DELIVERY_DIR]
    #[arg(long, value_name = "DIR", env = "CERTUS_DELIVERY_DIR", hide_env = true)]
    pub delivery_dir: Option<PathBuf>,
    /// File with the join token; `-` reads standard input [env: CERTUS_TOKEN; default: prompt]
    #[arg(long, value_name = "FILE|-", conflicts_with = "token")]
    pub token_file: Option<PathBuf>,
    /// The join token itself; other users of this machine can see it in the process list
    #[arg(long, value_name = "TOKEN")]
    pub token: Option<String>,
    /// Root fingerprint of the cluster, to join by an operator's approval instead of a join token; the same as
    /// --manager certus://HOST:PORT#PIN
    #[arg(long, value_name = "HEX", conflicts_with_all = ["token", "token_file"])]
    pub pin: Option<Pin>,
    /// Join with the JWT of this Kubernetes pod's service account; also needs the root fingerprint
    #[arg(long, value_name = "FILE", conflicts_with_all = ["token", "token_file", "id"])]
    pub service_account_token: Option<PathBuf>,
    /// Join and renew with a JWT from file:PATH, env:NAME, command:LINE, github, gcp or azure; also needs the root
    /// fingerprint. The join rule sets the id [env: CERTUS_OIDC]
    #[arg(long, env = "CERTUS_OIDC", hide_env = true, value_name = "SOURCE", value_parser = SourceParser, conflicts_with_all = ["token", "token_file", "id", "service_account_token"])]
    pub oidc: Option<TokenSource>,
    /// Audience of the JWTs to request [env: CERTUS_OIDC_AUDIENCE; default: spiffe://CLUSTER]
    #[arg(long, env = "CERTUS_OIDC_AUDIENCE", hide_env = true, value_name = "AUDIENCE", requires = "oidc")]
    pub oidc_audience: Option<String>,
    /// The OIDC join rule to use, if several match the JWT [env: CERTUS_RULE]
    #[arg(long, env = "CERTUS_RULE", hide_env = true, value_name = "NAME", requires = "oidc")]
    pub rule: Option<NodeId>,
    /// Relay the kubelet's probes and hooks from port 7446 to a service on loopback: PORT, PORT/PATH,
    /// https:PORT/PATH or grpc:PORT/SERVICE; may be repeated
    #[arg(long, value_name = "PORT[/PATH]")]
    pub probe: Vec<certus_kubernetes::probes::Probe>,
    /// Id of the node [default: the id in the join token, or the host name]
    #[arg(long, visible_alias = "name", value_name = "ID")]
    pub id: Option<NodeId>,
    /// Warn after this time without a manager; replaces the configuration's value
    #[arg(long, value_name = "TIME")]
    pub revocation_stale_after: Option<String>,
    /// Accept (open) or refuse (closed) new connections after that time
    #[arg(long, value_name = "open|closed")]
    pub on_revocation_stale: Option<String>,
    /// How long to wait at the first start for a manager that does not answer yet [env: CERTUS_JOIN_TIMEOUT]
    #[arg(long, value_name = "TIME", env = "CERTUS_JOIN_TIMEOUT", hide_env = true, default_value_t = defaults::JOIN_TIMEOUT)]
    pub join_timeout: Lifetime,
}

/// `certus agent start`.
#[derive(Args)]
#[command(
    after_help = "It prints its id, which is the hash of its key. `certus init` writes a first configuration.

Examples:
  certus agent start --config certus.yaml
  certus agent start --config certus.yaml --data-dir /var/lib/certus/agent --metrics-listen 127.0.0.1:9744"
)]
pub struct StartAgent {
    #[command(flatten)]
    pub daemon: DaemonArgs,
    #[command(flatten)]
    pub proxy: ProxyArgs,
    /// Name in a certificate that the agent generates [default: certus-agent]
    #[arg(long, alias = "name", value_name = "ID")]
    pub id: Option<NodeId>,
}

/// The options of all three roles.
#[derive(Args)]
pub struct DaemonArgs {
    /// Directory for the node's keys and state [default: $CERTUS_HOME/ROLE]
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    /// Also serve metrics, health and readiness over HTTP, on a loopback address
    #[arg(long, value_name = "IP:PORT")]
    pub metrics_listen: Option<std::net::SocketAddr>,
    #[command(flatten)]
    pub health: HealthPort,
}

impl DaemonArgs {
    pub fn admin_ports(&self) -> AdminPorts {
        AdminPorts::new(self.metrics_listen, self.health.metrics_open, self.health.health_listen)
    }
}

/// Metrics over mutual TLS, for managers and workers.
#[derive(Args)]
pub struct MetricsFor {
    /// Serve metrics over mutual TLS to the workers with these ids, which run beside Prometheus [env: CERTUS_METRICS_FOR]
    #[arg(long, value_name = "WORKER", value_delimiter = ',', env = "CERTUS_METRICS_FOR", hide_env = true)]
    metrics_for: Vec<NodeId>,
    /// Address for --metrics-for [env: CERTUS_METRICS_TLS_LISTEN; default: port 9753 beside a manager's API, port 9754 on
    /// all addresses of a worker]
    #[arg(
        long,
        value_name = "IP:PORT",
        requires = "metrics_for",
        env = "CERTUS_METRICS_TLS_LISTEN",
        hide_env = true
    )]
    metrics_tls_listen: Option<std::net::SocketAddr>,
}

impl MetricsFor {
    pub fn port(&self) -> Option<MetricsTls> {
        (!self.metrics_for.is_empty())
            .then(|| MetricsTls { scrapers: self.metrics_for.clone(), listen: self.metrics_tls_listen })
    }
}

/// The options of workers and agents.
#[derive(Args)]
pub struct ProxyArgs {
    /// YAML configuration: listeners, peers and more
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Roots for peers whose address is a URL that names no roots [env: CERTUS_CA_BUNDLE; default: the system's]
    #[arg(long, value_name = "FILE")]
    pub ca_bundle: Option<PathBuf>,
    /// Whether clients of listeners must have a certificate; replaces `mtls` of the configuration
    #[arg(long, value_name = "true|false|permissive", num_args = 0..=1, require_equals = true,
        default_missing_value = "true", value_parser = mtls_word)]
    pub enable_mtls: Option<MtlsWord>,
    /// Replace the running process of this data directory. It hands over its
    /// listeners, and exits when its connections are closed
    #[arg(long)]
    pub take_over: bool,
}

fn mtls_word(text: &str) -> Result<MtlsWord, String> {
    let found = MtlsWord::WORDS.iter().find(|(word, _)| *word == text);
    found.map(|(_, word)| *word).ok_or_else(|| "expected true, false or permissive".to_owned())
}
