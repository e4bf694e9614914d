//! `certus node …`.

pub(super) mod deliver;

use std::path::PathBuf;

use certus_client::view::node_state::NodeState;
use certus_config::MtlsWord;
use certus_hsm::KeyPlace;
use certus_pki::token::Pin;
use certus_pki::{Lifetime, NodeId, Reason, Role, defaults};
use certus_server::AuditLog;
use clap::{Args, Subcommand, ValueEnum};

use super::options::keys::Unlock;
use super::options::oidc::SourceParser;
use super::options::public_port::PublicPort;
use super::options::service_accounts::ServiceAccounts;
use certus_sources::oidc::TokenSource;

/// The commands of `certus node`.
#[derive(Subcommand)]
pub(crate) enum NodeCommand {
    /// Run a manager, a worker or an agent in the foreground
    Start(Box<Start>),
    /// Give a locked manager on this machine its unlock key
    Unlock(Unlock),
    /// List the nodes of the cluster
    List(ListNodes),
    /// Show all that is on record about a node
    #[command(after_help = "Examples:
  certus node info web-1
  certus node info manager/m1 --json")]
    #[command(aliases = ["inspect", "show"])]
    Info {
        /// Node id, or ROLE/ID
        #[arg(value_name = "NODE")]
        id: String,
    },
    /// Remove a node from the cluster: revoke all its certificates, and block its id
    Remove(RemoveNode),
    /// Show the failed handshakes and streams of a node: of any by its id, or of the one on this machine
    #[command(after_help = "Examples:
  certus node failures web-1
      from its report to the managers: the last failure of each kind, and their number
  certus node failures --data-dir /var/lib/certus
  certus node failures --data-dir w1 --json")]
    Failures(Failures),
    /// Show the security events of a node on this machine: refused callers, cut connections and others
    #[command(after_help = "Reads DATA_DIR/audit.jsonl, with one JSON object a line; the node need not run.

Examples:
  certus node audit --data-dir /var/lib/certus/worker
  certus node audit --last 1000 --json | jq '.events[] | select(.code == \"CT-1108\")'")]
    Audit(Audit),
    /// Show the live connections of a node on this machine
    #[command(after_help = "Examples:
  certus node connections --data-dir w1")]
    Connections(LocalNode),
    /// Show clients that still connect in plaintext, to decide whether `mtls: true` is safe
    #[command(
        after_help = "Counts from the node's start, or from the reload that made a listener permissive. Exits
with 3 if a client connected in plaintext within the last day, or is still connected.

Examples:
  certus node strict --data-dir w1"
    )]
    Strict(LocalNode),
    /// Show which open connections other roots or another configuration would refuse; changes nothing
    #[command(
        after_help = "The running node reads the configuration as in a reload, with its own environment, and
changes nothing. Exits with 3 if a peer would be refused.

Examples:
  certus node shadow --bundle new.pem --data-dir w1
      is it safe to remove the old root?
  certus node shadow --config new.yaml --data-dir w1
      which connections would its allow, required_sans, key_types, mtls and ca refuse?"
    )]
    Shadow(Shadow),
}

/// `certus node list`.
#[derive(Args)]
#[command(
    after_help = "Sorted by role and id; pages are printed as they arrive. With --limit, the last line has
the cursor of the next page.

Examples:
  certus node list
  certus node list --role worker --offline
  certus node list --prefix web- --json
  certus node list --limit 100 --json | jq -r .next
      prints the cursor for --after"
)]
pub(crate) struct ListNodes {
    /// Only nodes with this role: manager, worker, client
    #[arg(long, value_name = "ROLE")]
    pub(crate) role: Option<Role>,
    /// Only nodes whose id begins with this text
    #[arg(long, value_name = "TEXT")]
    pub(crate) prefix: Option<String>,
    /// Only revoked nodes
    #[arg(long, conflicts_with = "active")]
    pub(crate) revoked: bool,
    /// Only nodes that are not revoked
    #[arg(long)]
    pub(crate) active: bool,
    /// Also workers that the cluster has forgotten: certus cluster set --forget-after
    #[arg(long)]
    pub(crate) all: bool,
    /// Only nodes that are connected to a manager
    #[arg(long, conflicts_with = "offline")]
    pub(crate) connected: bool,
    /// Only workers that are not connected
    #[arg(long, conflicts_with = "revoked")]
    pub(crate) offline: bool,
    /// Only nodes in this state, as --json names it: ok, away, overdue, expired, program_fails, …
    #[arg(long, value_name = "STATE", value_parser = node_state)]
    pub(crate) state: Option<NodeState>,
    /// Print at most this many
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) limit: Option<u32>,
    /// Continue after this cursor of an earlier list with the same options
    #[arg(long, value_name = "CURSOR")]
    pub(crate) after: Option<String>,
}

fn node_state(text: &str) -> Result<NodeState, String> {
    let found = NodeState::ALL.into_iter().find(|state| state.name() == text.replace([' ', '-'], "_"));
    found.ok_or_else(|| format!("expected one of: {}", NodeState::ALL.map(NodeState::name).join(", ")))
}

/// `certus node remove`.
#[derive(Args)]
#[command(
    after_help = "All certificates of the node are revoked in one step. Connected nodes reject it and cut its
connections, it can neither renew nor join again with this id, and it stops when it learns of the
removal. Its record is kept. To remove a manager, use `certus manager remove`.

Examples:
  certus node remove web-2
      asks for confirmation; --yes does not
  certus node remove web-2 --yes --wait
      returns when all connected nodes reject it
  certus node remove --expired 1d --yes
      removes temporary workers that are gone, such as pods; for a timer"
)]
pub(crate) struct RemoveNode {
    /// Node id, or ROLE/ID
    #[arg(value_name = "NODE", required_unless_present = "expired")]
    pub(crate) id: Option<String>,
    /// Instead of one node: all workers that are not connected and whose certificate expired this long ago
    #[arg(long, value_name = "TIME", conflicts_with_all = ["id", "wait"])]
    pub(crate) expired: Option<Lifetime>,
    /// Reason of the revocation
    #[arg(long, value_name = "REASON", default_value = "cessation-of-operation")]
    pub(crate) reason: Reason,
    /// Do not ask for confirmation
    #[arg(long)]
    pub(crate) yes: bool,
    /// Wait until every connected node reports that it rejects the node
    #[arg(long)]
    pub(crate) wait: bool,
    /// Longest time to wait
    #[arg(long, value_name = "TIME", default_value = "30s")]
    pub(crate) timeout: Lifetime,
    /// Show what it would do, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
}

/// A node on this machine.
#[derive(Args)]
pub(crate) struct LocalNode {
    /// The node's data directory [default: $CERTUS_HOME/worker, or $CERTUS_HOME/agent if only that exists]
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,
}

/// `certus node failures`.
#[derive(Args)]
pub(crate) struct Failures {
    /// Node id, or ROLE/ID [default: the node on this machine]
    #[arg(value_name = "NODE", conflicts_with = "data_dir")]
    pub(crate) id: Option<String>,
    #[command(flatten)]
    pub(crate) node: LocalNode,
}

/// `certus node audit`.
#[derive(Args)]
pub(crate) struct Audit {
    #[command(flatten)]
    pub(crate) node: LocalNode,
    /// Show this many events, the newest
    #[arg(long, value_name = "N", default_value_t = 50)]
    pub(crate) last: usize,
}

/// `certus node shadow`.
#[derive(Args)]
pub(crate) struct Shadow {
    /// Roots that would replace the node's own, in PEM
    #[arg(long, value_name = "FILE", required_unless_present = "config", conflicts_with = "config")]
    pub(crate) bundle: Option<PathBuf>,
    /// Configuration that would replace the current one, in YAML
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) node: LocalNode,
}

/// The roles in which a node can be started.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum NodeRole {
    Manager,
    Worker,
    Agent,
}

/// The description and the examples of `certus manager start`.
pub(super) const MANAGER: (&str, &str) = (
    "Run a manager that `certus cluster init` or `certus manager join` has created",
    "Examples:
  certus manager start --data-dir m1
  certus manager start --data-dir m1 --passphrase-file unlock.key
      unlocks the manager at start, without `certus node unlock`
  certus manager start --data-dir m1 --listen 10.0.9.1:7443 --manager 10.0.9.2:7443,10.0.9.3:7443
      after the managers moved: the addresses of the others
  certus manager start --data-dir m1 --service-account shop/web
      admits the Kubernetes pods with this service account as workers",
);

/// The same for `certus worker start`.
pub(super) const WORKER: (&str, &str) = (
    "Run a worker; at its first start it joins a cluster",
    "Examples:
  certus worker start --manager 10.0.0.7:7443 --token-file web-1.token --id web-1 --data-dir w1
      joins and runs
  certus worker start --data-dir w1 --config certus.yaml
      starts again: needs no token and remembers the managers' addresses
  certus token create --role worker | certus worker start --manager 10.0.0.7:7443 --token-file -
  certus worker start --manager certus://10.0.0.7:7443#b8ed0c1f5f4a4a3d9a0c7d2b6e1f0a9c --id web-2
      no token: an operator approves the code in the log
  certus worker start --manager certus://ADDR#PIN --oidc gcp
      by an admission rule; every start needs --oidc, because the worker renews with it
  certus worker start --manager certus://ADDR#PIN --service-account-token /run/certus/token
      in a pod: a projected token with the audience `certus`; the node is called POD.NAMESPACE",
);

/// The same for `certus agent start`.
pub(super) const AGENT: (&str, &str) = (
    "Run an agent: a node without a cluster",
    "It prints its id, which is the hash of its key. `certus init` writes a first configuration.

Examples:
  certus agent start --config certus.yaml
  certus agent start --config certus.yaml --data-dir /var/lib/certus/agent --metrics-listen 127.0.0.1:9744",
);

/// `certus node start`. The help of each role has the options whose heading names that role.
#[derive(Args)]
#[command(
    after_help = "`certus manager start`, `certus worker start` and `certus agent start` set the role, and have
more examples.

Examples:
  certus node start --role worker --data-dir w1 --config certus.yaml"
)]
pub(crate) struct Start {
    /// Role of the node
    #[arg(long)]
    pub(crate) role: NodeRole,
    /// Directory for the node's keys and state [default: $CERTUS_HOME/ROLE]
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,
    /// Also serve metrics, health and readiness over HTTP, on a loopback address
    #[arg(long, value_name = "IP:PORT")]
    pub(crate) metrics_listen: Option<std::net::SocketAddr>,
    #[command(flatten)]
    pub(crate) health: HealthPort,
    /// YAML configuration: listeners, peers and more
    #[arg(long, help_heading = "Workers and agents", value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// Roots for peers whose address is a URL that names none [env: CERTUS_CA_BUNDLE; default: the system's]
    #[arg(long, help_heading = "Workers and agents", value_name = "FILE")]
    pub(crate) ca_bundle: Option<PathBuf>,
    /// Whether clients of listeners must have a certificate; replaces `mtls` of the configuration
    #[arg(long, help_heading = "Workers and agents", value_name = "true|false|permissive", num_args = 0..=1, require_equals = true,
        default_missing_value = "true", value_parser = mtls_word)]
    pub(crate) enable_mtls: Option<MtlsWord>,
    /// Replace the running process of this data directory. It hands over its
    /// listeners, and exits when its connections are closed
    #[arg(long, help_heading = "Workers and agents")]
    pub(crate) take_over: bool,
    /// Leave the files of `certificates` and `publish` to `certus deliver`, which has this --delivery-dir [env: CERTUS_DELIVERY_DIR]
    #[arg(long, help_heading = "Workers", value_name = "DIR", env = "CERTUS_DELIVERY_DIR", hide_env = true)]
    pub(crate) delivery_dir: Option<PathBuf>,
    /// File with the join token; `-` reads standard input [env: CERTUS_TOKEN; default: prompt]
    #[arg(long, help_heading = "Workers", value_name = "FILE|-", conflicts_with = "token")]
    pub(crate) token_file: Option<PathBuf>,
    /// The token itself; other users of this machine can see it in the process list
    #[arg(long, help_heading = "Workers", value_name = "TOKEN")]
    pub(crate) token: Option<String>,
    /// Join without a token: pin of the cluster, or --manager certus://HOST:PORT#PIN; an operator approves
    #[arg(long, help_heading = "Workers", value_name = "HEX", conflicts_with_all = ["token", "token_file"])]
    pub(crate) pin: Option<Pin>,
    /// Join with the token of this Kubernetes pod's service account; needs the pin of the cluster too
    #[arg(long, help_heading = "Workers", value_name = "FILE", conflicts_with_all = ["token", "token_file", "id"])]
    pub(crate) service_account_token: Option<PathBuf>,
    /// Join and renew with a token from file:PATH, env:NAME, command:LINE, github, gcp or azure; needs the pin too. The rule gives the id [env: CERTUS_OIDC]
    #[arg(long, env = "CERTUS_OIDC", hide_env = true, help_heading = "Workers", value_name = "SOURCE", value_parser = SourceParser, conflicts_with_all = ["token", "token_file", "id", "service_account_token"])]
    pub(crate) oidc: Option<TokenSource>,
    /// Audience of the tokens to request [env: CERTUS_OIDC_AUDIENCE; default: spiffe://CLUSTER]
    #[arg(
        long,
        env = "CERTUS_OIDC_AUDIENCE",
        hide_env = true,
        help_heading = "Workers",
        value_name = "AUDIENCE",
        requires = "oidc"
    )]
    pub(crate) oidc_audience: Option<String>,
    /// The admission rule, if several match the token [env: CERTUS_RULE]
    #[arg(
        long,
        env = "CERTUS_RULE",
        hide_env = true,
        help_heading = "Workers",
        value_name = "NAME",
        requires = "oidc"
    )]
    pub(crate) rule: Option<NodeId>,
    /// Answer kubelet's probes and hooks of a service on loopback, at port 7446: PORT, PORT/PATH, https:PORT/PATH or grpc:PORT/SERVICE; may be repeated
    #[arg(long, help_heading = "Workers", value_name = "PORT[/PATH]")]
    pub(crate) probe: Vec<certus_kubernetes::probes::Probe>,
    /// Id of the node [default: the host name]
    #[arg(long, help_heading = "Workers", visible_alias = "name", value_name = "ID")]
    pub(crate) id: Option<NodeId>,
    /// Warn after this time without a manager; replaces the configuration's value
    #[arg(long, help_heading = "Workers", value_name = "TIME")]
    pub(crate) revocation_stale_after: Option<String>,
    /// Accept (open) or refuse (closed) new connections after that time
    #[arg(long, help_heading = "Workers", value_name = "open|closed")]
    pub(crate) on_revocation_stale: Option<String>,
    /// How long to wait at the first start for a manager that does not answer yet [env: CERTUS_JOIN_TIMEOUT]
    #[arg(long, help_heading = "Workers", value_name = "TIME", env = "CERTUS_JOIN_TIMEOUT", hide_env = true, default_value_t = defaults::JOIN_TIMEOUT)]
    pub(crate) join_timeout: Lifetime,
    /// New address to listen on
    #[arg(long, help_heading = "Managers", value_name = "IP:PORT")]
    pub(crate) listen: Option<std::net::SocketAddr>,
    /// New address at which other machines reach it
    #[arg(long, help_heading = "Managers", value_name = "HOST:PORT")]
    pub(crate) advertise: Option<String>,
    /// Manager: PKCS#11 token for its issuers' keys, or the word `file`; issuers elsewhere are replaced [default: as before]
    #[arg(long, value_name = "URI|file", env = "CERTUS_ISSUER_KEY", hide_env_values = true)]
    pub(crate) issuer_key: Option<KeyPlace>,
    /// File with the unlock key; `-` reads standard input [env: CERTUS_PASSPHRASE; default:
    /// wait for `certus node unlock`]
    #[arg(long, help_heading = "Managers", value_name = "FILE|-")]
    pub(crate) passphrase_file: Option<PathBuf>,
    /// Also write the cluster's audit log to this file, one JSON object a line, or to `syslog`
    #[arg(long, help_heading = "Managers", value_name = "FILE|syslog")]
    pub(crate) audit_log: Option<AuditLog>,
    /// Trust this machine's clock although it is far ahead of the last log entry
    #[arg(long, help_heading = "Managers")]
    pub(crate) accept_clock: bool,
    #[command(flatten, next_help_heading = "Managers")]
    pub(crate) public_port: PublicPort,
    #[command(flatten, next_help_heading = "Managers")]
    pub(crate) service_accounts: ServiceAccounts,
}

/// Ports that other machines can reach.
#[derive(Args, Clone, Copy)]
pub(crate) struct HealthPort {
    /// Allow another address than loopback for --metrics-listen; HTTP does not encrypt the metrics
    #[arg(long, requires = "metrics_listen")]
    pub(crate) metrics_open: bool,
    /// Serve /health and /ready over HTTP without reasons, on any address, for probes
    #[arg(long, value_name = "IP:PORT")]
    pub(crate) health_listen: Option<std::net::SocketAddr>,
}

/// `--enable-mtls` for managers, which accept no other value than true.
#[derive(Args)]
pub(crate) struct MtlsFlag {
    /// Accepted for scripts; managers always use mutual TLS
    #[arg(long = "enable-mtls", value_name = "true", num_args = 0..=1, require_equals = true,
        default_missing_value = "true", value_parser = always, hide_possible_values = true)]
    _always: Option<bool>,
}

fn always(text: &str) -> Result<bool, String> {
    if text == "true" { Ok(true) } else { Err(MTLS_REQUIRED.to_owned()) }
}

/// The error for a manager with `--enable-mtls=false`.
pub(crate) const MTLS_REQUIRED: &str =
    "managers always use mutual TLS; `mtls: false` is for listeners of workers";

fn mtls_word(text: &str) -> Result<MtlsWord, String> {
    let found = MtlsWord::WORDS.iter().find(|(word, _)| *word == text);
    found.map(|(_, word)| *word).ok_or_else(|| "expected true, false or permissive".to_owned())
}
