//! `certus cluster root request`, `complete` and `remove-signature`: a cluster below a company's root.

use std::path::PathBuf;

use certus_pki::Lifetime;
use clap::Args;

/// `certus cluster root request`.
#[derive(Args)]
#[command(
    after_help = "The request is for the root that signs now. It changes nothing, and contains no secret.

Examples:
  certus cluster root request --output prod.csr
      also prints what to ask the company for
  certus cluster root request --output prod.csr --root-key /media/safe/prod-root.key
      the root's key is offline: it signs the request here"
)]
pub(crate) struct RequestRoot {
    /// Output file for the request; `-` is standard output
    #[arg(short, long, alias = "out", value_name = "FILE|-", default_value = "-")]
    pub(crate) output: PathBuf,
    /// The offline root's key: the file that `take-offline` wrote, or a PKCS#11 URI
    #[arg(long, value_name = "FILE|URI")]
    pub(crate) root_key: Option<PathBuf>,
    /// File with the passphrase of the key; `-` reads standard input [env: CERTUS_PASSPHRASE; default: prompt]
    #[arg(long, value_name = "FILE|-", requires = "root_key")]
    pub(crate) passphrase_file: Option<PathBuf>,
    /// Replace an existing file
    #[arg(long)]
    pub(crate) force: bool,
}

/// `certus cluster root complete`.
#[derive(Args)]
#[command(
    after_help = "Nodes present the longer chain within seconds, and services after their next renewal. Nodes still trust
only the cluster's root. An answer that OpenSSL, GnuTLS, Java or Go would refuse is refused.

Examples:
  certus cluster root complete prod.crt --root company.pem
  certus cluster root complete answer.p7b --dry-run
      checks a file that has the whole chain"
)]
pub(crate) struct CompleteRoot {
    /// The company's answer, as PEM, DER or PKCS#7; `-` reads standard input
    #[arg(value_name = "FILE|-")]
    pub(crate) cert: PathBuf,
    /// File with the company's root or intermediates, unless the answer has them; can be repeated
    #[arg(long, value_name = "FILE")]
    pub(crate) root: Vec<PathBuf>,
    /// Go on issuing for names outside the company's name constraints; its programs refuse those certificates
    #[arg(long)]
    pub(crate) allow_other_names: bool,
    /// Confirm that no program has only a root that it no longer finds in the chains
    #[arg(long)]
    pub(crate) yes: bool,
    /// How long to wait until all connected nodes present the chain
    #[arg(long, value_name = "TIME", default_value = "30s")]
    pub(crate) timeout: Lifetime,
    /// Check the answer, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
}

/// `certus cluster root remove-signature`.
#[derive(Args)]
#[command(
    after_help = "Programs that trust only the company no longer accept the cluster, and its name constraints no longer
apply. The company's certificate stays valid until the company revokes it.

Examples:
  certus cluster root remove-signature --yes"
)]
pub(crate) struct RemoveSignature {
    /// Confirm that no program needs the signature
    #[arg(long, required = true)]
    pub(crate) yes: bool,
    /// How long to wait until no connected node presents it
    #[arg(long, value_name = "TIME", default_value = "30s")]
    pub(crate) timeout: Lifetime,
}
