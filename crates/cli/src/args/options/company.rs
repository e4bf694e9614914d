//! `certus cluster root request`, `complete` and `remove-signature`: a cluster below a company's root.

use std::path::PathBuf;

use certus_pki::Lifetime;
use clap::Args;

/// `certus cluster root request`.
#[derive(Args)]
#[command(
    after_help = "The CSR is for the cluster's active root, and contains no secret. The command changes nothing.

Examples:
  certus cluster root request --output prod.csr
      also prints what to ask of the external CA
  certus cluster root request --output prod.csr --root-key /media/safe/prod-root.key
      if the root's key is offline: signs the CSR on this machine"
)]
pub struct RequestRoot {
    /// Output file for the CSR; `-` is standard output
    #[arg(short, long, alias = "out", value_name = "FILE|-", default_value = "-")]
    pub output: PathBuf,
    /// The offline root's key: the file that `take-offline` wrote, or a PKCS#11 URI
    #[arg(long, value_name = "FILE|URI")]
    pub root_key: Option<PathBuf>,
    /// File with the passphrase of the key; `-` reads standard input [env: CERTUS_PASSPHRASE; default: prompt]
    #[arg(long, value_name = "FILE|-", requires = "root_key")]
    pub passphrase_file: Option<PathBuf>,
    /// Replace an existing file
    #[arg(long)]
    pub force: bool,
}

/// `certus cluster root complete`.
#[derive(Args)]
#[command(
    after_help = "Nodes present the longer chain within seconds, and applications after their next renewal. Nodes
still trust only the cluster's root. The command refuses a certificate that OpenSSL, GnuTLS, Java or
Go would refuse.

Examples:
  certus cluster root complete prod.crt --root company.pem
  certus cluster root complete answer.p7b --dry-run
      checks a file that has the whole chain"
)]
pub struct CompleteRoot {
    /// The certificate that the external CA signed, as PEM, DER or PKCS#7; `-` reads standard input
    #[arg(value_name = "FILE|-")]
    pub cert: PathBuf,
    /// File with the external root CA or its intermediates, if the first file lacks them; may be repeated
    #[arg(long, value_name = "FILE")]
    pub root: Vec<PathBuf>,
    /// Keep issuing for SANs outside the external CA's name constraints; applications that trust only that CA
    /// refuse those certificates
    #[arg(long)]
    pub allow_other_names: bool,
    /// Confirm that no application depends on a root that the new chains no longer lead to
    #[arg(long)]
    pub yes: bool,
    /// How long to wait until all connected nodes present the chain
    #[arg(long, value_name = "TIME", default_value = "30s")]
    pub timeout: Lifetime,
    /// Check the certificate, and change nothing
    #[arg(long)]
    pub dry_run: bool,
}

/// `certus cluster root remove-signature`.
#[derive(Args)]
#[command(
    after_help = "Applications that trust only the external root CA then refuse the cluster's certificates, and that
CA's name constraints no longer apply. The certificate that it signed stays valid until it revokes
that certificate.

Examples:
  certus cluster root remove-signature --yes"
)]
pub struct RemoveSignature {
    /// Confirm that no application needs the signature
    #[arg(long, required = true)]
    pub yes: bool,
    /// How long to wait until no connected node presents it
    #[arg(long, value_name = "TIME", default_value = "30s")]
    pub timeout: Lifetime,
}
