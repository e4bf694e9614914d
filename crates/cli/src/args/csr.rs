//! `certus csr …`.

use std::path::PathBuf;

use certus_pki::Subject;
use clap::{Args, Subcommand};

use super::options::files::SanArgs;

/// The commands of `certus csr`.
#[derive(Subcommand)]
pub enum CsrCommand {
    /// Create a certificate signing request for a key
    #[command(alias = "new")]
    Create(CsrNew),
    /// Show what a CSR contains, and check its signature
    #[command(after_help = "Examples:
  certus csr info web.csr
  openssl req -new -key web.key -subj /CN=web | certus csr info -")]
    #[command(aliases = ["inspect", "show"])]
    Info(CsrInfo),
}

/// `certus csr create`.
#[derive(Args)]
#[command(after_help = "Examples:
  certus csr create --key web-1.key --cn web-1 --dns web-1.internal --output web-1.csr
  certus csr create --key web-1.key --subject 'CN=web-1,O=Example' | ssh ca certus cert sign - --role server …")]
pub struct CsrNew {
    /// Private key; `-` reads standard input
    #[arg(long, value_name = "FILE|-")]
    pub key: PathBuf,
    /// File with the passphrase of the key, if it is encrypted
    #[arg(long, value_name = "FILE|-")]
    pub passphrase_file: Option<PathBuf>,
    /// Common name
    #[arg(long, visible_aliases = ["name", "id"], value_name = "NAME", required_unless_present = "subject")]
    pub cn: Option<String>,
    /// Whole subject
    #[arg(long, value_name = "SUBJECT", conflicts_with = "cn")]
    pub subject: Option<Subject>,
    #[command(flatten)]
    pub names: SanArgs,
    /// Output file [default: standard output]
    #[arg(
        long = "output",
        short = 'o',
        alias = "out",
        value_name = "FILE|-",
        default_value = "-",
        hide_default_value = true
    )]
    pub out: PathBuf,
    /// Replace an existing file
    #[arg(long)]
    pub force: bool,
}

/// `certus csr info`.
#[derive(Args)]
pub struct CsrInfo {
    /// CSR, as PEM or DER; `-` reads standard input
    #[arg(value_name = "FILE|-")]
    pub file: PathBuf,
}
