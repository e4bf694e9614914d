//! `certus cluster autolock …`, `certus cluster root …` and `certus node unlock`: a manager's keys at rest.

use std::path::PathBuf;

use certus_hsm::KeyPlace;
use certus_pki::{Lifetime, NodeId, Subject, defaults};
use clap::{Args, Subcommand};

use super::company::{CompleteRoot, RemoveSignature, RequestRoot};

/// The commands of `certus cluster autolock`.
#[derive(Subcommand)]
pub enum AutolockCommand {
    /// Encrypt the cluster key with an unlock key, which is printed once
    #[command(
        after_help = "Run it as the manager's user, while the manager runs. It changes only this manager:
each manager has its own lock.

Examples:
  certus cluster autolock on --data-dir m1
      prints CERTUSKEY-1-…: store it away from this machine
  certus cluster autolock on --data-dir m1 --passphrase-file pass
      uses your own passphrase; nothing is printed
  certus cluster autolock on --json | jq -r .unlock_key | vault kv put secret/m1 key=-"
    )]
    On(UnlockKeyArgs),
    /// Store the cluster key in a plain file of mode 0600 again
    #[command(after_help = "Examples:
  certus cluster autolock off --data-dir m1")]
    Off(LocalManagerArgs),
    /// Replace the unlock key; the old one no longer unlocks the manager
    #[command(
        after_help = "CERTUS_PASSPHRASE is ignored here, because it would be the old key. The manager gets
the new key only after it is printed. Backups need neither key.

Examples:
  certus cluster autolock rotate --data-dir m1 > m1-$(date +%F).key
      a new file, because the shell empties an existing one before the command runs
  certus cluster autolock rotate --data-dir m1 --ask"
    )]
    Rotate(UnlockKeyArgs),
    /// Show whether the cluster key is encrypted on disk
    #[command(after_help = "Examples:
  certus cluster autolock status --data-dir m1 --json")]
    Status(LocalManagerArgs),
}

/// The commands of `certus cluster root`.
#[derive(Subcommand)]
pub enum RootCommand {
    /// Write the root's key to an encrypted file or a PKCS#11 token, and delete it from the cluster
    TakeOffline(TakeOffline),
    /// Give the managers the root's key again, and sign the next intermediate CAs
    BringOnline(BringOnline),
    /// Replace the root while the cluster runs
    Rotate(RotateRoot),
    /// Write a CSR, so that an external root CA can sign the cluster's root
    Request(RequestRoot),
    /// Install the certificate that the external CA signed: applications that trust that CA then accept the cluster
    Complete(CompleteRoot),
    /// Stop presenting the certificate that the external CA signed
    RemoveSignature(RemoveSignature),
    /// Stop accepting certificates of the CA that `cluster init --from-ca` imported
    DistrustAdopted(DistrustAdopted),
}

/// `certus cluster root distrust-adopted`.
#[derive(Args)]
#[command(
    after_help = "Connections of clients with such a certificate are terminated. Applications that trust only the
imported CA no longer accept the cluster's nodes.

Examples:
  certus cert list --adopted
      shows which certificates are still valid
  certus cluster root distrust-adopted --yes"
)]
pub struct DistrustAdopted {
    /// Confirm that the certificates of the imported CA are no longer needed
    #[arg(long, required = true)]
    pub yes: bool,
    /// How long to wait until all connected nodes reject them
    #[arg(long, value_name = "TIME", default_value = "30s")]
    pub timeout: Lifetime,
}

/// `certus cluster root rotate`.
#[derive(Args)]
#[command(
    after_help = "Connected nodes trust the new root within seconds, and offline nodes when they reconnect.
Connections stay open. The previous root stays trusted for --overlap, so that you can undo the
rotation and update the files of applications; `certus cluster status` shows until when.

Examples:
  certus cluster root rotate
  certus cluster root rotate --finish
      trusts only the new root, once all ACME clients and pods have renewed; --force does not wait
  certus cluster root rotate --root-key-type p384 --dry-run
      shows who is affected
  certus cluster root rotate --undo
      the previous root signs again
  certus cluster root rotate --root-key /media/safe/prod-root.key
      if the root's key is offline: signs the new root on this machine; the key stays offline
  certus cluster root rotate --new-root-key 'pkcs11:token=safe;object=root?pin-source=pin' --data-dir m1
      generates the new root's key in a PKCS#11 token of this manager
  certus cluster root rotate --compromised --yes
      if an attacker has the root's key: distrusts that root, and invalidates its join tokens"
)]
#[command(group(clap::ArgGroup::new("confirmed").args(["yes", "dry_run"]).multiple(true)))]
pub struct RotateRoot {
    /// Trust only the new root, as soon as no application or pod needs the previous one
    #[arg(long, conflicts_with_all = ["undo", "compromised", "root_key"])]
    pub finish: bool,
    /// With --finish: do not wait for applications and pods, which are refused until they renew, or for the
    /// external CA's signature
    #[arg(long, requires = "finish")]
    pub force: bool,
    /// Key type of the new root: p256, p384, ed25519, rsa2048, rsa3072 or rsa4096 [default: that of the current root]
    #[arg(long, value_name = "TYPE", conflicts_with_all = ["finish", "undo"], value_parser = key_type_name)]
    pub root_key_type: Option<String>,
    /// PKCS#11 URI of the new root's key, or the word `file`; required if the current key is in an HSM and is
    /// offline or compromised [default: where the current key is]
    #[arg(long, value_name = "URI|file", conflicts_with_all = ["finish", "undo"])]
    pub new_root_key: Option<KeyPlace>,
    /// With --new-root-key: data directory of the manager on this machine that has the HSM [default:
    /// $CERTUS_HOME/manager]
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    /// Subject of the new root, if an external CA prescribes one: 'CN=prod root 2,O=Example'
    #[arg(long, value_name = "DN", conflicts_with_all = ["finish", "undo"])]
    pub subject: Option<Subject>,
    /// Encode the subject with UTF8Strings, if the external CA does
    #[arg(long, requires = "subject")]
    pub utf8: bool,
    /// Let the previous root sign again
    #[arg(long, conflicts_with_all = ["compromised", "root_key"])]
    pub undo: bool,
    /// Replace the root at once, because its key is compromised
    #[arg(long, alias = "emergency", requires = "confirmed", conflicts_with = "root_key")]
    pub compromised: bool,
    /// Confirm that applications must get the new root now
    #[arg(long)]
    pub yes: bool,
    /// How long the previous root stays trusted
    #[arg(long, value_name = "TIME", default_value_t = defaults::ROOT_OVERLAP)]
    pub overlap: Lifetime,
    /// The offline root's key: the file that `take-offline` wrote, or a PKCS#11 URI
    #[arg(long, value_name = "FILE|URI")]
    pub root_key: Option<PathBuf>,
    /// File with the passphrase of the key; `-` reads standard input [env: CERTUS_PASSPHRASE; default:
    /// prompt]
    #[arg(long, value_name = "FILE|-", requires = "root_key")]
    pub passphrase_file: Option<PathBuf>,
    /// How long to wait for applications, and then for the nodes
    #[arg(long, value_name = "TIME", default_value = "30s")]
    pub timeout: Lifetime,
    /// Show what it would do, and change nothing
    #[arg(long)]
    pub dry_run: bool,
}

/// A manager on this machine.
#[derive(Args)]
pub struct LocalManagerArgs {
    /// The manager's data directory [default: $CERTUS_HOME/manager]
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
}

/// `certus cluster autolock on` and `rotate`.
#[derive(Args)]
pub struct UnlockKeyArgs {
    #[command(flatten)]
    pub manager: LocalManagerArgs,
    /// File with your own passphrase, instead of a generated key; `-` reads standard input
    #[arg(long, value_name = "FILE|-")]
    pub passphrase_file: Option<PathBuf>,
    /// Prompt for your own passphrase
    #[arg(long, conflicts_with = "passphrase_file")]
    pub ask: bool,
}

/// `certus node unlock`.
#[derive(Args)]
#[command(
    after_help = "The key is read from --passphrase-file, else from CERTUS_PASSPHRASE, else from a prompt. It
is never an argument, because other users can read those. To start a manager without this step,
use `certus manager start --passphrase-file FILE`; with systemd, set LoadCredential=unlock:/path
and use --passphrase-file ${CREDENTIALS_DIRECTORY}/unlock.

Examples:
  certus node unlock --data-dir m1
      prompts for the key, and returns when the manager is ready
  certus node unlock --data-dir m1 --passphrase-file - < unlock.key"
)]
pub struct Unlock {
    #[command(flatten)]
    pub manager: LocalManagerArgs,
    /// File with the unlock key or passphrase; `-` reads standard input
    #[arg(long, value_name = "FILE|-")]
    pub passphrase_file: Option<PathBuf>,
}

/// `certus cluster root take-offline`.
#[derive(Args)]
#[command(
    after_help = "The file is PKCS#8, encrypted with a passphrase; `certus key` and openssl can read it. It is read
back before the key is deleted from the cluster. Intermediate CAs that were signed in advance keep
working: `certus cluster status` shows until when, and the manager logs a warning in time. Run the
command as the manager's user, while the manager runs.

The cluster stores the root's key encrypted, and each manager must delete its copy of the encryption
key. So all managers must be online, except those in --leave-key-at.

Examples:
  certus cluster root take-offline /media/safe/prod-root.key --data-dir m1
      prompts for a passphrase
  certus cluster root take-offline prod-root.key --data-dir m1 --passphrase-file pass
  certus key info prod-root.key --passphrase-file pass
  certus cluster root take-offline 'pkcs11:token=safe;object=root' --data-dir m1
      copies the key into a PKCS#11 token, from which it cannot be exported"
)]
pub struct TakeOffline {
    /// Output file for the root's key, mode 0600, or its PKCS#11 URI; not needed if the key is already in an HSM
    #[arg(value_name = "FILE|URI")]
    pub file: Option<PathBuf>,
    #[command(flatten)]
    pub manager: LocalManagerArgs,
    /// File with the passphrase for the output; `-` reads standard input [env: CERTUS_PASSPHRASE; default:
    /// prompt]
    #[arg(long, value_name = "FILE|-")]
    pub passphrase_file: Option<PathBuf>,
    /// Continue although these managers are offline; until they are back, their disks can still decrypt the
    /// root's key
    #[arg(long, value_name = "ID,…", value_delimiter = ',')]
    pub leave_key_at: Vec<NodeId>,
    /// Replace an existing file
    #[arg(long)]
    pub force: bool,
}

/// `certus cluster root bring-online`.
#[derive(Args)]
#[command(after_help = "Accepts only the key of the active root. The file is not deleted: keep it.

Examples:
  certus cluster root bring-online /media/safe/prod-root.key --data-dir m1
  certus cluster root bring-online prod-root.key --data-dir m1 --passphrase-file pass --json
  certus cluster root bring-online 'pkcs11:token=safe;object=root?pin-source=pin' --data-dir m1
      the key stays in the HSM; this manager signs with it for the other managers")]
pub struct BringOnline {
    /// File that `take-offline` wrote, or a PKCS#11 URI; `-` reads standard input
    #[arg(value_name = "FILE|URI|-")]
    pub file: PathBuf,
    #[command(flatten)]
    pub manager: LocalManagerArgs,
    /// File with the passphrase of the key; `-` reads standard input [env: CERTUS_PASSPHRASE; default:
    /// prompt]
    #[arg(long, value_name = "FILE|-")]
    pub passphrase_file: Option<PathBuf>,
}

fn key_type_name(text: &str) -> Result<String, certus_pki::key::KeyError> {
    text.parse::<certus_pki::KeyType>().map(|_| text.to_owned())
}
