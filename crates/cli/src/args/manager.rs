//! `certus manager …`.

use std::net::SocketAddr;
use std::path::PathBuf;

use certus_hsm::KeyPlace;
use certus_pki::{KeyType, Lifetime, NodeId, defaults};
use clap::{Args, Subcommand};

use super::node::MtlsFlag;
use super::options::keys::LocalManagerArgs;
use super::options::public_port::PublicPort;

/// The commands of `certus manager`.
#[derive(Subcommand)]
pub enum ManagerCommand {
    /// Run a manager that `certus cluster init` or `certus manager join` has created
    Start(Box<super::StartManager>),
    /// Join a cluster as another manager, and run it
    Join(Box<Join>),
    /// List the managers of the cluster and show the leader
    #[command(after_help = "Examples:
  certus manager list
  certus manager list --json")]
    List,
    /// Promote a learner, which only replicates the log, to a voting manager
    #[command(after_help = "`certus node promote` is the same. A joined manager gets a vote automatically
when it has the whole log; use this for one that joined with --learner.

Examples:
  certus manager promote m2")]
    Promote {
        /// Id of the manager, as `certus manager list` shows it
        #[arg(value_name = "ID")]
        id: String,
    },
    /// Remove a manager from the cluster, and retire its intermediate CAs
    Remove(Remove),
    /// Let the manager on this machine leave the cluster, while it runs
    #[command(after_help = "Run it as the manager's user on the manager's machine.

Examples:
  certus manager leave --data-dir m2")]
    Leave {
        /// The manager's data directory [default: $CERTUS_HOME/manager]
        #[arg(long, value_name = "DIR")]
        data_dir: Option<PathBuf>,
        /// Show what it would do, and change nothing
        #[arg(long)]
        dry_run: bool,
    },
    /// Let an operator read from the manager on this machine while it has no quorum
    AllowReads(AllowReads),
}

/// `certus manager allow-reads`.
#[derive(Args)]
#[command(
    after_help = "A manager without a quorum cannot know whether the others have removed an operator, so it refuses
all reads. Name only an operator who you know has not been removed. She can then use the full
status, lists, most dry runs and the dashboard on this manager, but can change nothing.

The permission also ends when the manager reaches a leader, learns of her removal, or restarts.
Run it as the manager's user on the manager's machine.

Examples:
  certus manager allow-reads ann --data-dir m1
  certus manager allow-reads ann --data-dir m1 --end"
)]
pub struct AllowReads {
    /// Id of the operator
    #[arg(value_name = "ID")]
    pub id: NodeId,
    #[command(flatten)]
    pub manager: LocalManagerArgs,
    /// How long she may read, at most 24h
    #[arg(long = "for", value_name = "TIME", default_value = "1h")]
    pub period: Lifetime,
    /// End the permission now
    #[arg(long, conflicts_with = "period")]
    pub end: bool,
}

/// `certus manager join`.
#[derive(Args)]
#[command(
    after_help = "The new manager creates its own key and intermediate CA, receives the cluster's keys encrypted,
copies the log, and then gets a vote. It runs until ctrl-c; `certus manager start --data-dir m2`
starts it again, without a join token.

A cluster of two managers stops if either one fails: add a third.

Autolock is set for each manager. If another manager uses it, choose --autolock or --no-autolock.

Examples:
  certus token create --role manager --id m2 > m2.token
  certus manager join --manager 10.0.0.7:7443 --token-file m2.token --data-dir m2 --listen 10.0.0.8:7443
  certus manager join --manager 10.0.0.7:7443 --token-file - --id m3 --listen 0.0.0.0:7443 \\
      --advertise m3.internal:7443
  certus manager join --learner …
      copies the log and signs, but has no vote until `certus manager promote`"
)]
pub struct Join {
    /// File with the join token; `-` reads standard input [env: CERTUS_TOKEN; default: prompt]
    #[arg(long, value_name = "FILE|-", conflicts_with = "token")]
    pub token_file: Option<PathBuf>,
    /// The join token itself; other users of this machine can see it in the process list
    #[arg(long, value_name = "TOKEN")]
    pub token: Option<String>,
    /// Id of the manager [default: the id in the join token, or the host name]
    #[arg(long, visible_alias = "name", value_name = "ID")]
    pub id: Option<NodeId>,
    /// The manager's data directory [default: $CERTUS_HOME/manager]
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    /// Address where the manager listens
    #[arg(long, value_name = "IP:PORT", default_value = defaults::API_LISTEN)]
    pub listen: SocketAddr,
    /// Address at which other machines reach it [default: the listen address, or the host name]
    #[arg(long, value_name = "HOST:PORT")]
    pub advertise: Option<String>,
    /// Join as a learner: replicate the log without a vote
    #[arg(long)]
    pub learner: bool,
    /// Key type of its intermediate CA: p256, p384, ed25519, rsa2048, rsa3072, rsa4096 [default: that of the other
    /// manager]
    #[arg(long, value_name = "TYPE")]
    pub key_type: Option<KeyType>,
    /// PKCS#11 token in which the manager generates the keys of its intermediate CAs; `object` is the prefix of
    /// their labels
    #[arg(long, value_name = "URI", env = "CERTUS_ISSUER_KEY", hide_env_values = true)]
    pub issuer_key: Option<KeyPlace>,
    /// Encrypt the cluster key with an unlock key, which is printed once and needed after every restart
    #[arg(long)]
    pub autolock: bool,
    /// Store the cluster key in a plain file, although other managers encrypt theirs
    #[arg(long, conflicts_with = "autolock")]
    pub no_autolock: bool,
    /// With --autolock: file with your own passphrase; `-` reads standard input [env: CERTUS_PASSPHRASE]
    #[arg(long, value_name = "FILE|-", requires = "autolock")]
    pub passphrase_file: Option<PathBuf>,
    /// How long to wait for the other manager if it does not answer yet [env: CERTUS_JOIN_TIMEOUT]
    #[arg(long, value_name = "TIME", env = "CERTUS_JOIN_TIMEOUT", hide_env = true, default_value_t = defaults::JOIN_TIMEOUT)]
    pub join_timeout: Lifetime,
    /// Only join; `certus manager start` runs the manager
    #[arg(long)]
    pub no_start: bool,
    #[command(flatten)]
    pub public_port: PublicPort,
    #[command(flatten)]
    pub mutual: MtlsFlag,
}

/// `certus manager remove`.
#[derive(Args)]
#[command(
    after_help = "All nodes reject the manager at once. Nodes whose certificates it signed renew with the other
managers. The manager need not be running; if it is, prefer `certus manager leave` on its machine.

If an attacker may have the manager's keys, use --compromised, even if the manager was removed
earlier. Another manager must be running. The command then distrusts the manager's intermediate CAs
at once, and those for applications of all managers, because managers share their keys. It also revokes
all join tokens, suspends all ACME accounts, and revokes all operators except you.

Examples:
  certus manager remove m2
      asks for confirmation; --yes does not
  certus manager remove m2 --dry-run
      shows who is affected
  certus manager remove m2 --compromised --yes
      an attacker may have its keys"
)]
pub struct Remove {
    /// Id of the manager, as `certus manager list` shows it
    #[arg(value_name = "ID")]
    pub id: String,
    /// Its keys may be compromised: revoke everything that it could have created
    #[arg(long, alias = "emergency")]
    pub compromised: bool,
    /// The manager is not in the database, because it joined after the backup that was restored
    #[arg(long, requires = "compromised")]
    pub unrecorded: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    pub yes: bool,
    /// Show what it would do, and change nothing
    #[arg(long)]
    pub dry_run: bool,
}
