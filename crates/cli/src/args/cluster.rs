//! `certus cluster …`.

pub(super) mod access;
pub(super) mod backup;
pub(super) mod operators;

use std::net::SocketAddr;
use std::path::PathBuf;

use certus_hsm::KeyPlace;
use certus_pki::{ClusterName, KeyType, Lifetime, NodeId, PublicUrl, defaults};
use clap::{Args, Subcommand, ValueEnum};

use super::node::MtlsFlag;
use super::options::keys::{AutolockCommand, RootCommand};
use super::options::public_port::PublicPort;
use backup::{Backup, Recover, Restore};
use operators::{Operators, SetPolicy};

/// The commands of `certus cluster`.
#[derive(Subcommand)]
pub enum ClusterCommand {
    /// Create a cluster and run its first manager
    Init(Box<Init>),
    /// Show the health of the cluster, its managers and its intermediate CAs
    #[command(
        after_help = "Exits with 3 if the cluster has no quorum, or if no manager could issue a certificate.

Examples:
  certus cluster status
  certus cluster status --json"
    )]
    Status,
    /// Show who talks to whom, and who is refused
    Connections(ClusterConnections),
    /// Show the audit log: who changed what, when, and from where
    Audit(ClusterAudit),
    /// Print the root certificates, for applications
    Bundle(Bundle),
    /// Print the CRLs, for applications
    Crl(ClusterCrl),
    /// List, create or remove operators, or change their permission levels
    Operators(Operators),
    /// Show or change lifetimes, the key type, the policy for expired workers, the URL in certificates, and the webhook
    Set(SetPolicy),
    /// Protect a manager's keys with an unlock key that is needed after each restart
    #[command(subcommand, arg_required_else_help = true)]
    Autolock(AutolockCommand),
    /// Rotate the root, or take its key offline and bring it back
    #[command(subcommand, arg_required_else_help = true)]
    Root(RootCommand),
    /// Write an encrypted backup of the cluster
    Backup(Backup),
    /// Create a manager from a backup, or only check the backup
    Restore(Restore),
    /// Continue with one manager after the quorum was lost for good
    Recover(Recover),
    /// Mark a task as done in the checklist that `certus cluster status` shows after an incident or a root rotation
    #[command(
        after_help = "Certus detects when most tasks are done. Use this command for those that it cannot check.

Examples:
  certus cluster done root-files
  certus cluster done join-m3 --skip"
    )]
    Done(Done),
    /// Show the managers' clocks, or confirm that they are correct
    #[command(
        after_help = "Exits with 3 if a clock is wrong, or if the cluster's time is ahead of the clocks.

Examples:
  certus cluster clock
  certus cluster clock --accept
  certus cluster clock --accept --data-dir /var/lib/certus/manager"
    )]
    Clock(Clock),
}

/// `certus cluster done`.
#[derive(Args)]
pub struct Done {
    /// Name of the task
    pub step: String,
    /// Skip a task that is not done, such as the join of a manager that you will not replace
    #[arg(long)]
    pub skip: bool,
}

/// `certus cluster clock`.
#[derive(Args)]
pub struct Clock {
    /// Confirm that the clocks are correct: stop waiting after a clock jump, and set the cluster's time back if it
    /// is ahead of them. Join tokens that expired by the later time stay expired
    #[arg(long)]
    pub accept: bool,
    /// Use the manager with this data directory, on its machine. Needed if operators cannot connect, or a single
    /// manager does not start
    #[arg(long, value_name = "DIR", requires = "accept")]
    pub data_dir: Option<PathBuf>,
}

/// `certus cluster connections`.
#[derive(Args)]
#[command(
    after_help = "Workers report their connections to the managers, within 10 s. If only one end reports a connection,
nothing confirms that row. If the ends disagree, both numbers are shown: 2/3 means that the caller
reports 2 and the server 3.

Examples:
  certus cluster connections
  certus cluster connections --node db-1
      its callers, and the servers that it calls
  certus cluster connections --node 'web-*' --by node
  certus cluster connections --failed --json"
)]
pub struct ClusterConnections {
    /// Only connections of this node, or of a group of nodes such as `web-*`
    #[arg(long, value_name = "NODE")]
    pub node: Option<String>,
    /// Only rows with refused or failed connections
    #[arg(long)]
    pub failed: bool,
    /// One row for each pair of nodes, or of node groups (`service`) [default: service above 16 nodes]
    #[arg(long, value_name = "UNIT")]
    pub by: Option<FlowUnit>,
}

/// The parties of a row of connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum FlowUnit {
    Node,
    /// Groups of nodes whose ids differ only in a trailing number or the suffix of a pod
    Service,
}

/// `certus cluster audit`.
#[derive(Args)]
#[command(
    after_help = "Every change, join and renewal is an entry, also a refused one. The log is replicated and
part of backups. Each entry has the hash of the one before it. The command exits with 3 if an entry
is missing or was changed. `certus manager start --audit-log` writes the entries to a file or to syslog.

Examples:
  certus cluster audit
  certus cluster audit --node web-1
      who revoked it, and when
  certus cluster audit --refused --since 1d
  certus cluster audit --follow --json >> audit.jsonl"
)]
pub struct ClusterAudit {
    /// Show the newest N entries
    #[arg(long, value_name = "N", default_value_t = 50, value_parser = clap::value_parser!(u64).range(1..))]
    pub last: u64,
    /// Show all entries
    #[arg(long, conflicts_with = "last")]
    pub all: bool,
    /// Only entries by or about this node, workload, or name of an application certificate; ignores case
    #[arg(long, value_name = "NODE")]
    pub node: Option<String>,
    /// Only this kind of entry, as `node_revoked`; an unknown one lists all kinds
    #[arg(long, value_name = "EVENT", value_parser = certus_client::view::audit::event_named)]
    pub event: Option<String>,
    /// Only refused attempts
    #[arg(long)]
    pub refused: bool,
    /// Only entries that are at most this old, such as 1d
    #[arg(long, value_name = "TIME")]
    pub since: Option<Lifetime>,
    /// Keep printing new entries until ctrl-c; with --json, one object per line
    #[arg(long, short, conflicts_with = "all")]
    pub follow: bool,
}

/// `certus cluster bundle`.
#[derive(Args)]
#[command(after_help = "Examples:
  certus cluster bundle > prod-roots.pem
  certus cluster bundle --output prod-roots.pem
      replaces the file atomically: for a job that keeps it current
  certus cluster bundle --format der --output root.der
  curl --cacert prod-roots.pem https://…")]
pub struct Bundle {
    /// Output format: PEM, or DER if there is only one root
    #[arg(long, value_name = "FORM", default_value = "pem")]
    pub format: BundleForm,
    /// Write to this file instead of standard output
    #[arg(long, alias = "out", short, value_name = "FILE")]
    pub output: Option<PathBuf>,
    /// Replace the file even if it contains something other than roots of this cluster
    #[arg(long)]
    pub force: bool,
}

/// The output format of roots.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum BundleForm {
    Pem,
    Der,
}

/// `certus cluster crl`.
#[derive(Args)]
#[command(
    after_help = "Applications that verify certificates themselves, such as nginx, need these CRLs to refuse revoked
certificates. The file has one CRL for each CA of the cluster. To let a worker keep such a file
current, set `publish` in its configuration.

Examples:
  certus cluster crl --output /etc/nginx/certus.crl --force
      nginx: ssl_crl /etc/nginx/certus.crl;
  certus cluster crl | openssl crl -noout -text
      shows the first CRL
  certus cluster crl --add root.crl
      publishes a new CRL of an imported CA whose key is not in the cluster"
)]
pub struct ClusterCrl {
    /// Write to this file instead of standard output
    #[arg(long, alias = "out", short, value_name = "FILE")]
    pub output: Option<PathBuf>,
    /// Replace an existing file
    #[arg(long)]
    pub force: bool,
    /// Publish the CRLs in this file, and revoke the certificates on them; for imported CAs whose keys the cluster
    /// lacks
    #[arg(long, value_name = "FILE", conflicts_with_all = ["output", "force"])]
    pub add: Option<PathBuf>,
}

/// `certus cluster operators create`.
#[derive(Args)]
#[command(
    after_help = "Use it for a new operator, or if an identity was lost or compromised, or has expired.
Run it as the manager's user on the manager's machine, while the manager runs. Without --force, it
replaces only your own current identity, or one that no longer works.

Examples:
  certus cluster operators create --data-dir m1
      replaces the identity of the user who runs this command
  certus cluster operators create --data-dir m1 --force
      the same if its key is lost: that key is revoked
  certus cluster operators create --data-dir m1 --id ann --home ann
      for another person: copy the directory to ~/.certus on that person's machine"
)]
pub struct Operator {
    /// The manager's data directory [default: $CERTUS_HOME/manager]
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    /// Id of the operator [default: cli-USER-MACHINE]
    #[arg(long, value_name = "ID")]
    pub id: Option<NodeId>,
    /// Also revoke another key of this id, remove a block of the id, and replace any identity in this user's home
    #[arg(long)]
    pub force: bool,
}

/// `certus cluster init`.
#[derive(Args)]
#[command(after_help = "Examples:
  certus cluster init
      creates a cluster with a generated name, in ~/.certus/manager
  certus cluster init --name prod --data-dir m1 --listen 127.0.0.1:7443
      creates the cluster and runs its first manager until ctrl-c;
      `certus manager start --data-dir m1` starts it again
  certus cluster init --name prod --data-dir m1 --no-start
      only creates the cluster
  certus cluster init --name lab --leaf-lifetime 2m
      nodes renew about every 80 seconds
  certus cluster init --name prod --data-dir m1 --autolock
      prints an unlock key that is needed after every restart, so the disk alone reveals no key
  certus cluster init --name prod --data-dir m1 --from-ca certs
      imports the CA in certs/: listeners can allow its certificates by their names")]
pub struct Init {
    /// Name of the cluster, which cannot change: a-z 0-9 . - _ [default: generated, as cluster-3f09ac]
    #[arg(long, alias = "cn", value_name = "NAME")]
    pub name: Option<ClusterName>,
    /// The manager's data directory [default: $CERTUS_HOME/manager]
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    /// Address where the manager listens; commands on this machine connect to it
    #[arg(long, value_name = "IP:PORT", default_value = defaults::API_LISTEN)]
    pub listen: SocketAddr,
    /// Address at which other machines reach this manager [default: the listen address, or the host name]
    #[arg(long, value_name = "HOST:PORT")]
    pub advertise: Option<String>,
    /// Id of this manager [default: the host name]
    #[arg(long, value_name = "ID")]
    pub id: Option<NodeId>,
    /// Only create the cluster; `certus manager start` runs the manager
    #[arg(long)]
    pub no_start: bool,
    /// Lifetime of node certificates
    #[arg(long, value_name = "TIME", default_value_t = defaults::LEAF_LIFETIME)]
    pub leaf_lifetime: Lifetime,
    /// Lifetime of the managers' intermediate CAs
    #[arg(long, value_name = "TIME", default_value_t = defaults::ISSUER_LIFETIME)]
    pub issuer_lifetime: Lifetime,
    /// Key type of the root: p256, p384, ed25519, rsa2048, rsa3072, rsa4096
    #[arg(long, value_name = "TYPE", default_value = "p256")]
    pub root_key_type: KeyType,
    /// PKCS#11 URI of the root's key; it is generated unless it exists
    #[arg(long, value_name = "URI")]
    pub root_key: Option<KeyPlace>,
    /// PKCS#11 token in which the manager generates the keys of its intermediate CAs; `object` is the prefix of
    /// their labels
    #[arg(long, value_name = "URI", env = "CERTUS_ISSUER_KEY", hide_env_values = true)]
    pub issuer_key: Option<KeyPlace>,
    /// Key type of the intermediate CAs, the first manager and the first operator
    #[arg(long, value_name = "TYPE", default_value = "p256")]
    pub key_type: KeyType,
    /// Encrypt the cluster key with an unlock key, which is printed once and needed after every restart
    #[arg(long)]
    pub autolock: bool,
    /// With --autolock: file with your own passphrase; `-` reads standard input [env: CERTUS_PASSPHRASE]
    #[arg(long, value_name = "FILE|-", requires = "autolock")]
    pub passphrase_file: Option<PathBuf>,
    /// Replace this user's existing identity, which belongs to another cluster
    #[arg(long)]
    pub force: bool,
    /// Import a file-based CA: its certificates stay valid, its clients accept the cluster's nodes, and the cluster
    /// signs its CRLs
    #[arg(long, value_name = "DIR|FILE")]
    pub from_ca: Option<PathBuf>,
    /// With --from-ca: key of that CA, if it is not in the CA directory
    #[arg(long, value_name = "FILE|URI", requires = "from_ca")]
    pub ca_key: Option<PathBuf>,
    /// With --from-ca: file with the passphrase of that key; `-` reads standard input
    #[arg(long, value_name = "FILE|-", requires = "from_ca")]
    pub ca_passphrase_file: Option<PathBuf>,
    /// With --from-ca: do not import that CA's keys. The cluster can then never update that CA's CRLs
    #[arg(long, requires = "from_ca")]
    pub without_ca_keys: bool,
    /// Base URL of the managers' CRLs and OCSP responder, which all certificates contain
    #[arg(long, value_name = "http://HOST")]
    pub url: Option<PublicUrl>,
    #[command(flatten)]
    pub public_port: PublicPort,
    #[command(flatten)]
    pub mutual: MtlsFlag,
}
