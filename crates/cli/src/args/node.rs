//! `certus node …`.

pub(super) mod deliver;
pub(super) mod service;
pub(super) mod start;

use std::path::PathBuf;

use certus_client::view::node_state::NodeState;
use certus_pki::{Lifetime, Reason, Role};
use clap::{Args, Subcommand};

use super::options::keys::Unlock;

/// The commands of `certus node`.
#[derive(Subcommand)]
pub enum NodeCommand {
    /// Give a locked manager on this machine its unlock key
    Unlock(Unlock),
    /// List the nodes of the cluster
    List(ListNodes),
    /// Show everything that the cluster knows about a node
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
    /// Show the failed handshakes and streams of a node: any node by its id, or the node on this machine
    #[command(after_help = "Examples:
  certus node failures web-1
      from its report to the managers: the last failure of each kind, and their number
  certus node failures --data-dir /var/lib/certus
  certus node failures --data-dir w1 --json")]
    Failures(OneNode),
    /// Make a replica refuse new calls and finish the open ones, before a restart
    #[command(
        after_help = "It applies to the listeners that have `service` or `health`. New calls go to other replicas. The \
drain ends with `certus node undrain`, or when the worker restarts.

--wait lets open connections end by themselves, and closes idle ones in the last 7 s of the timeout. A call that \
pauses for 3 s looks idle, so choose a timeout well above your longest call. The command exits with 3 if connections are \
still open then, as those of a client that never pauses are.

Examples:
  certus node drain payments-2 --wait
  certus node drain --wait --data-dir /var/lib/certus/worker
      on the machine itself; needs no manager"
    )]
    Drain(Drain),
    /// Let a drained replica accept calls again
    #[command(after_help = "A replica whose service is down gets calls once that is up.

Examples:
  certus node undrain payments-2
  certus node undrain --data-dir /var/lib/certus/worker")]
    Undrain(OneNode),
    /// Show the security events of a node on this machine, such as refused callers and terminated connections
    #[command(
        after_help = "Reads DATA_DIR/audit.jsonl, with one JSON object per line; the node need not run.

Examples:
  certus node audit --data-dir /var/lib/certus/worker
  certus node audit --last 1000 --json | jq '.events[] | select(.code == \"CT-1108\")'"
    )]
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
    /// Make a worker or an agent on this machine read its configuration again, and wait for the result
    #[command(
        after_help = "The node applies the whole file, or nothing of it. If it refuses the file, the command fails with the
reason, and a worker raises an alarm until a later reload succeeds. Exits with 3 if a changed setting needs a restart.

Examples:
  certus node reload --data-dir w1
  systemctl reload certus-worker
      runs this command"
    )]
    Reload(LocalNode),
    /// Show which connections and recent callers other roots or another configuration would refuse; changes nothing
    #[command(
        after_help = "The running node reads the configuration as in a reload, with its own environment, and
changes nothing. It judges the open connections, and the peers of the last 24 hours since its start.
Exits with 3 if a peer would be refused, or if --config finds no connection to judge.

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
pub struct ListNodes {
    /// Only nodes with this role: manager, worker, client
    #[arg(long, value_name = "ROLE")]
    pub role: Option<Role>,
    /// Only nodes whose id begins with this text
    #[arg(long, value_name = "TEXT")]
    pub prefix: Option<String>,
    /// Only revoked nodes
    #[arg(long, conflicts_with = "active")]
    pub revoked: bool,
    /// Only nodes that are not revoked
    #[arg(long)]
    pub active: bool,
    /// Also list workers that were deleted after their expiry: certus cluster set --forget-after
    #[arg(long)]
    pub all: bool,
    /// Only nodes that are connected to a manager
    #[arg(long, conflicts_with = "offline")]
    pub connected: bool,
    /// Only workers that are not connected
    #[arg(long, conflicts_with = "revoked")]
    pub offline: bool,
    /// Only nodes in this state, as --json names it: ok, away, overdue, expired, program_fails, …
    #[arg(long, value_name = "STATE", value_parser = node_state)]
    pub state: Option<NodeState>,
    /// Print at most this many
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub limit: Option<u32>,
    /// Continue after this cursor of an earlier list with the same options
    #[arg(long, value_name = "CURSOR")]
    pub after: Option<String>,
}

fn node_state(text: &str) -> Result<NodeState, String> {
    let found = NodeState::ALL.into_iter().find(|state| state.name() == text.replace([' ', '-'], "_"));
    found.ok_or_else(|| format!("expected one of: {}", NodeState::ALL.map(NodeState::name).join(", ")))
}

/// `certus node remove`.
#[derive(Args)]
#[command(
    after_help = "All certificates of the node are revoked in one step. Connected nodes reject it and terminate its
connections. The node can neither renew nor join again with this id, and stops when it learns of the
removal. It stays in the database. To remove a manager, use `certus manager remove`.

Examples:
  certus node remove web-2
      asks for confirmation; --yes does not
  certus node remove web-2 --yes --wait
      returns when all connected nodes reject it
  certus node remove --expired 1d --yes
      removes temporary workers that are gone, such as pods; for a timer"
)]
pub struct RemoveNode {
    /// Node id, or ROLE/ID
    #[arg(value_name = "NODE", required_unless_present = "expired")]
    pub id: Option<String>,
    /// Instead of one node: all workers that are not connected and whose certificate expired at least this long ago
    #[arg(long, value_name = "TIME", conflicts_with_all = ["id", "wait"])]
    pub expired: Option<Lifetime>,
    /// Reason of the revocation
    #[arg(long, value_name = "REASON", default_value = "cessation-of-operation")]
    pub reason: Reason,
    /// Do not ask for confirmation
    #[arg(long)]
    pub yes: bool,
    /// Wait until every connected node reports that it rejects the node
    #[arg(long)]
    pub wait: bool,
    /// Longest time to wait
    #[arg(long, value_name = "TIME", default_value = "30s")]
    pub timeout: Lifetime,
    /// Show what it would do, and change nothing
    #[arg(long)]
    pub dry_run: bool,
}

/// A node on this machine.
#[derive(Args, Clone)]
pub struct LocalNode {
    /// The node's data directory [default: $CERTUS_HOME/worker, or $CERTUS_HOME/agent if only that exists]
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
}

/// `certus node drain`.
#[derive(Args)]
pub struct Drain {
    #[command(flatten)]
    pub node: OneNode,
    /// Wait until its connections have ended
    #[arg(long)]
    pub wait: bool,
    /// Longest time to wait
    #[arg(long, value_name = "TIME", default_value = "30s")]
    pub timeout: Lifetime,
}

/// A node of the cluster, or the node on this machine.
#[derive(Args)]
pub struct OneNode {
    /// Node id, or ROLE/ID [default: the node on this machine]
    #[arg(value_name = "NODE", conflicts_with = "data_dir")]
    pub id: Option<String>,
    #[command(flatten)]
    pub node: LocalNode,
}

/// `certus node audit`.
#[derive(Args)]
pub struct Audit {
    #[command(flatten)]
    pub node: LocalNode,
    /// Show the newest N events
    #[arg(long, value_name = "N", default_value_t = 50)]
    pub last: usize,
}

/// `certus node shadow`.
#[derive(Args)]
pub struct Shadow {
    /// Roots that would replace the node's own, in PEM
    #[arg(long, value_name = "FILE", required_unless_present = "config", conflicts_with = "config")]
    pub bundle: Option<PathBuf>,
    /// Configuration that would replace the current one, in YAML
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    #[command(flatten)]
    pub node: LocalNode,
}

/// Ports that other machines can reach.
#[derive(Args, Clone, Copy)]
pub struct HealthPort {
    /// Allow --metrics-listen on an address other than loopback; the metrics are not encrypted
    #[arg(long, requires = "metrics_listen")]
    pub metrics_open: bool,
    /// Serve /health, /ready and /started over HTTP for probes, on any address; the answers contain no details
    #[arg(long, value_name = "IP:PORT")]
    pub health_listen: Option<std::net::SocketAddr>,
}

/// `--enable-mtls` for managers, which accept no other value than true.
#[derive(Args)]
pub struct MtlsFlag {
    /// Accepted for scripts; managers always use mutual TLS
    #[arg(long = "enable-mtls", value_name = "true", num_args = 0..=1, require_equals = true,
        default_missing_value = "true", value_parser = always, hide_possible_values = true)]
    _always: Option<bool>,
}

fn always(text: &str) -> Result<bool, String> {
    if text == "true" { Ok(true) } else { Err(MTLS_REQUIRED.to_owned()) }
}

/// The error for a manager with `--enable-mtls=false`.
const MTLS_REQUIRED: &str = "managers always use mutual TLS; `mtls: false` is for listeners of workers";
