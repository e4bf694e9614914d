//! `certus cluster backup`, `restore` and `recover`.

use std::net::SocketAddr;
use std::path::PathBuf;

use certus_hsm::KeyPlace;
use certus_pki::NodeId;
use clap::Args;

/// `certus cluster backup`.
#[derive(Args)]
#[command(
    after_help = "Run it as the manager's user on the manager's machine, while the manager runs. The backup
contains the cluster's state and this manager's keys, encrypted with the passphrase. It is written
to a temporary file, read back completely, and then renamed.

Examples:
  certus cluster backup prod.backup --data-dir m1 --passphrase-file backup.pass
  certus cluster backup /mnt/safe/prod-$(date +%F).backup --passphrase-file backup.pass --json
      for a timer: prints revision, generation, rows, bytes, sha256 and duration
  certus cluster backup /mnt/safe --keep 14 --passphrase-file backup.pass
      writes a new file, and keeps this manager's 13 previous backups"
)]
pub struct Backup {
    /// File to write, or a directory: the file name then has the time, the cluster and the manager
    #[arg(value_name = "FILE|DIR")]
    pub file: PathBuf,
    /// Keep only this many backups of this manager in the directory; older ones are removed once the new one is complete
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub keep: Option<u32>,
    /// The manager's data directory [default: $CERTUS_HOME/manager]
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    /// File with the passphrase in its first line; `-` reads standard input [default: prompt]
    #[arg(long, value_name = "FILE")]
    pub passphrase_file: Option<PathBuf>,
    /// Replace an existing file
    #[arg(long)]
    pub force: bool,
}

/// `certus cluster restore`.
#[derive(Args)]
#[command(
    after_help = "Takes the cluster back to the time of the backup, as a new generation with one manager. Nodes keep
serving, and send it the revocations and blocks from after the backup. The intermediate CAs of the
other managers are retired, and all join tokens become invalid. Join rules, workload rules and ACME
accounts are suspended until you run `certus approve --restored`.

A dry run restores into a directory below $TMPDIR, and removes it again.

Examples:
  certus cluster restore prod.backup --verify --passphrase-file backup.pass
      passes only if the restore would, and shows the content; changes nothing
  certus cluster restore prod.backup --data-dir m1 --passphrase-file backup.pass --dry-run
  certus cluster restore prod.backup --data-dir m1 --passphrase-file backup.pass --distrust m3
      m3 is compromised
  certus cluster restore prod.backup --drill --data-dir drill --passphrase-file backup.pass
      a drill beside the running cluster"
)]
pub struct Restore {
    /// Backup file, or a directory with one cluster's backups: the newest by the time in its name is used
    #[arg(value_name = "FILE|DIR")]
    pub file: PathBuf,
    /// Data directory of the restored manager; must be empty or absent [default: $CERTUS_HOME/manager]
    #[arg(long, value_name = "DIR", conflicts_with = "verify")]
    pub data_dir: Option<PathBuf>,
    /// A dry run without a data directory, which also shows the backup's content
    #[arg(long)]
    pub verify: bool,
    /// Show what the restore would do, and change nothing
    #[arg(long, conflicts_with = "verify")]
    pub dry_run: bool,
    /// Practise a restore: the manager listens on loopback only, has no webhook, and serves no node of the real cluster
    #[arg(long, requires = "data_dir")]
    pub drill: bool,
    /// Distrust the intermediate CAs of this manager, because it may be compromised; may be repeated
    #[arg(long, value_name = "ID")]
    pub distrust: Vec<NodeId>,
    /// Number of the new generation, if a clock was wrong: `cluster status` shows which to use [default: the time
    /// in seconds]
    #[arg(long, value_name = "N")]
    pub generation: Option<u64>,
    /// Bring the offline root's key online from this file or PKCS#11 URI; needed if the backup's intermediate CAs
    /// are too old
    #[arg(long, value_name = "FILE|URI")]
    pub root_key: Option<PathBuf>,
    /// File with the passphrase of the root's key [default: $CERTUS_PASSPHRASE, or prompt]
    #[arg(long, value_name = "FILE", requires = "root_key")]
    pub root_passphrase_file: Option<PathBuf>,
    /// Address where the restored manager listens [default: the one in the backup; for a drill 127.0.0.1:17443]
    #[arg(long, value_name = "IP:PORT", conflicts_with = "verify")]
    pub listen: Option<SocketAddr>,
    /// File with the passphrase in its first line; `-` reads standard input [default: prompt]
    #[arg(long, value_name = "FILE")]
    pub passphrase_file: Option<PathBuf>,
    /// File with the unlock key for the restored manager [default with autolock: the backup's passphrase]
    #[arg(long, value_name = "FILE")]
    pub unlock_file: Option<PathBuf>,
    /// PKCS#11 token for the keys of the intermediate CAs, or the word `file` [default: as in the backup]
    #[arg(long, value_name = "URI|file")]
    pub issuer_key: Option<KeyPlace>,
}

/// `certus cluster recover`.
#[derive(Args)]
#[command(
    after_help = "Use it if the cluster has permanently lost its quorum: half of its managers or more. Stop the
remaining managers, and compare their Raft logs with --dry-run. Then run the command on the manager
with the highest term; if terms are equal, on the one with the highest log entry. Entries that only
the lost managers had are gone.

If a lost manager started again, you would have two clusters with one name. So the command refuses
while one of them answers. If a lost machine may boot again, run `systemctl disable --now
certus-manager` there.

Examples:
  certus cluster recover --data-dir m1
      shows what would be lost, and asks for confirmation
  certus cluster recover --data-dir m1 --dry-run
  certus cluster recover --data-dir m1 --yes
  certus manager start --data-dir m1"
)]
pub struct Recover {
    /// Data directory of the remaining manager [default: $CERTUS_HOME/manager]
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    /// Show what the recovery would do, and change nothing
    #[arg(long)]
    pub dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    pub yes: bool,
    /// Continue although this manager still answers; until you stop it, it runs as a second cluster with the same
    /// name; may be repeated
    #[arg(long, value_name = "ID")]
    pub abandon: Vec<String>,
}
