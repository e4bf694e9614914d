//! `certus cert renew`.

use certus_pki::KeyType;
use clap::{ArgGroup, Args};

use crate::args::options::files::{CaSelection, LifetimeArgs, SanArgs};

/// `certus cert renew`.
#[derive(Args)]
#[command(group(ArgGroup::new("which").required(true).args(["objects", "all", "due"])))]
#[command(
    after_help = "This command is for a file-based CA. Nodes of a cluster renew automatically, or at once with `certus
cert rotate`.

The new certificate has the subject, SANs, role, extensions, lifetime and key type of the old one.
Its files are replaced and keep their owner, mode and ACL. It gets a new key, unless the old key is
encrypted or not beside the certificate. The old certificate stays valid until it expires, unless
you give --revoke. If several intermediate CAs are in use, each renews its own certificates; --ca
FILE selects another one.

Exits with 0 if everything was renewed or nothing was due, with 3 if a renewal failed. With --due it
also exits with 3 if certificates will soon expire with their CA, and prints how to replace the CA.

Examples:
  certus cert renew host-a --ca certs
  certus cert renew host-a --ip 10.0.0.9 --ca certs
      adds an IP SAN; to remove SANs, use `certus cert issue --force`
  certus cert renew --due --ca certs
      past two thirds of their lifetime, or issued by a CA that was replaced; run it once a day
  certus cert renew --all --ca certs
      after `certus ca rotate --compromised`
  certus cert renew --due --ca certs --dry-run"
)]
pub struct Renew {
    /// Names, files or serials of certificates
    #[arg(value_name = "NAME|FILE|SERIAL")]
    pub objects: Vec<String>,
    /// Renew all certificates in use
    #[arg(long)]
    pub all: bool,
    /// Renew those past two thirds of their lifetime, and those of a CA that was replaced
    #[arg(long)]
    pub due: bool,
    /// Only show what would be renewed
    #[arg(long)]
    pub dry_run: bool,
    /// Keep the key
    #[arg(long, conflicts_with = "key_type")]
    pub keep_key: bool,
    /// Change the key type: p256, p384, ed25519, rsa2048, rsa3072, rsa4096
    #[arg(long, value_name = "TYPE")]
    pub key_type: Option<KeyType>,
    /// Revoke the previous certificates, and update all.crl if the CA has that file
    #[arg(long)]
    pub revoke: bool,
    #[command(flatten)]
    pub names: SanArgs,
    #[command(flatten)]
    pub ca_args: CaSelection,
    #[command(flatten)]
    pub lifetime: LifetimeArgs,
}
