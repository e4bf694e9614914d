//! `certus key …`.

use std::path::PathBuf;

use certus_pki::KeyType;
use clap::{Args, Subcommand};

/// The commands of `certus key`.
#[derive(Subcommand)]
pub enum KeyCommand {
    /// Create a private key
    #[command(alias = "new")]
    Create(KeyNew),
    /// Show the type and hash of a private key, never the key itself
    #[command(after_help = "Examples:
  certus key info web-1.key
  certus key info ca.key --passphrase-file - < passphrase")]
    #[command(aliases = ["inspect", "show"])]
    Info(KeyInspect),
    /// Encrypt a private key with a passphrase, change the passphrase, or remove it
    ChangePassphrase(ChangePassphrase),
}

/// `certus key create`.
#[derive(Args)]
#[command(after_help = "Examples:
  certus key create --output web-1.key
  certus key create --key-type rsa3072 --output - | ssh host 'umask 077; cat > web.key'")]
pub struct KeyNew {
    /// Key type: p256, p384, ed25519, rsa2048, rsa3072, rsa4096
    #[arg(long, value_name = "TYPE", default_value = "p256")]
    pub key_type: KeyType,
    /// Output file, mode 0600; `-` is standard output
    #[arg(long = "output", short = 'o', alias = "out", value_name = "FILE|-")]
    pub out: PathBuf,
    /// Encrypt the key with the passphrase in this file; `-` reads standard input
    #[arg(long, value_name = "FILE|-")]
    pub passphrase_file: Option<PathBuf>,
    /// Replace an existing file
    #[arg(long)]
    pub force: bool,
}

/// `certus key info`.
#[derive(Args)]
pub struct KeyInspect {
    /// Key file; `-` reads standard input
    #[arg(value_name = "FILE|-")]
    pub file: PathBuf,
    /// File with the passphrase of the key
    #[arg(long, value_name = "FILE|-")]
    pub passphrase_file: Option<PathBuf>,
}

/// `certus key change-passphrase`.
#[derive(Args)]
#[command(after_help = "Examples:
  certus key change-passphrase certs/ca.key --new-passphrase-file new
  certus key change-passphrase certs/ca.key --passphrase-file old --new-passphrase-file new
  certus key change-passphrase certs/ca.key --passphrase-file old --none")]
pub struct ChangePassphrase {
    /// Key file, which is replaced
    #[arg(value_name = "FILE")]
    pub file: PathBuf,
    /// File with the current passphrase
    #[arg(long, value_name = "FILE|-")]
    pub passphrase_file: Option<PathBuf>,
    /// File with the new passphrase
    #[arg(long, value_name = "FILE|-", required_unless_present = "none", conflicts_with = "none")]
    pub new_passphrase_file: Option<PathBuf>,
    /// Store the key without encryption
    #[arg(long)]
    pub none: bool,
}
