//! `certus ca …`: intermediates of other tools, and a CA below another CA's root.

use std::path::PathBuf;

use certus_hsm::KeyPlace;
use certus_pki::name_constraints::Subtree;
use certus_pki::{KeyType, Subject};
use clap::Args;

use crate::args::options::files::{CaSelection, LifetimeArgs};

/// `certus ca sign-intermediate`.
#[derive(Args)]
#[command(
    after_help = "Signs the CSR of another CA, such as Vault, step, cfssl or `certus ca request`. The newest
intermediate CA signs it if its path length allows that; otherwise the root does. The certificate is
recorded in the ledger and can be revoked.

Examples:
  certus ca sign-intermediate vault.csr --ca pki --output vault.crt
  certus ca sign-intermediate vault.csr --ca pki --ca-key usb/ca.key --permit apps.example.com --output vault.crt
  certus cert revoke vault.crt --ca pki"
)]
pub struct SignIntermediate {
    /// CSR, as PEM or DER; `-` reads standard input
    #[arg(value_name = "CSR|-")]
    pub csr: PathBuf,
    #[command(flatten)]
    pub ca_args: CaSelection,
    /// Common name that replaces the CSR's subject
    #[arg(long, visible_alias = "name", value_name = "NAME", conflicts_with = "subject")]
    pub cn: Option<String>,
    /// Whole subject that replaces the CSR's
    #[arg(long, value_name = "SUBJECT")]
    pub subject: Option<Subject>,
    #[command(flatten)]
    pub lifetime: LifetimeArgs,
    /// Number of CAs allowed in a chain below it (path length)
    #[arg(long, value_name = "N", default_value = "0")]
    pub path_length: u8,
    /// Limit it to these names (name constraints): example.com, .example.com, ip:10.0.0.0/8,
    /// email:example.com
    #[arg(long, value_name = "NAMES,…", value_delimiter = ',')]
    pub permit: Vec<Subtree>,
    /// Forbid these names (name constraints)
    #[arg(long, value_name = "NAMES,…", value_delimiter = ',')]
    pub exclude: Vec<Subtree>,
    /// File for the certificate and its chain [default: standard output]
    #[arg(
        long = "output",
        short = 'o',
        alias = "out",
        value_name = "FILE|-",
        default_value = "-",
        hide_default_value = true
    )]
    pub out: PathBuf,
    /// URL of the CRL to put into the certificate, http://…
    #[arg(long, value_name = "URL")]
    pub crl_url: Vec<String>,
    /// Replace existing files
    #[arg(long)]
    pub force: bool,
}

/// `certus ca request`.
#[derive(Args)]
#[command(
    after_help = "Creates intermediate.key and intermediate.csr in the directory. Have the other CA sign the CSR as a
CA certificate, then run `certus ca complete` to install it. If the directory already holds a CA,
the CSR is for its next intermediate CA.

Examples:
  certus ca request --output-dir team --cn 'Team CA'
  certus ca complete signed.crt --root company.crt --output-dir team
      after the other CA has signed it"
)]
pub struct RequestIssuer {
    /// CA directory, created if it does not exist [default: certs]
    #[arg(
        short = 'o',
        long,
        alias = "ca",
        value_name = "DIR",
        default_value = "certs",
        hide_default_value = true
    )]
    pub output_dir: PathBuf,
    /// Common name
    #[arg(long, visible_alias = "name", value_name = "NAME", required_unless_present = "subject")]
    pub cn: Option<String>,
    /// Whole subject
    #[arg(long, value_name = "SUBJECT", conflicts_with = "cn")]
    pub subject: Option<Subject>,
    /// Key type: p256, p384, ed25519, rsa2048, rsa3072, rsa4096
    #[arg(long, value_name = "TYPE", default_value = "p256")]
    pub key_type: KeyType,
    /// PKCS#11 URI of the new intermediate CA's key, or the word `file` [default: where the previous key is]
    #[arg(long, value_name = "URI|file")]
    pub issuer_key: Option<KeyPlace>,
    /// Encrypt the key with the passphrase in this file; `-` reads standard input
    #[arg(long, value_name = "FILE|-")]
    pub passphrase_file: Option<PathBuf>,
    /// Replace a pending CSR and its key
    #[arg(long)]
    pub force: bool,
}

/// `certus ca complete`.
#[derive(Args)]
#[command(after_help = "Examples:
  certus ca complete signed.crt --root company.crt --output-dir team
  certus cert issue --role server web-1 --ca team
      now the CA can issue: hosts that trust company.crt accept its certificates")]
pub struct CompleteIssuer {
    /// Signed certificate, PEM or DER, with or without its chain; `-` reads standard input
    #[arg(value_name = "FILE|-")]
    pub cert: PathBuf,
    /// File with the root and its intermediate CAs, if the first file does not contain them
    #[arg(long, value_name = "FILE")]
    pub root: Vec<PathBuf>,
    /// CA directory with the CSR [default: certs]
    #[arg(
        short = 'o',
        long,
        alias = "ca",
        value_name = "DIR",
        default_value = "certs",
        hide_default_value = true
    )]
    pub output_dir: PathBuf,
}
