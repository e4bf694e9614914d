//! `certus ca import`.

use std::path::PathBuf;

use clap::Args;

/// `certus ca import`.
#[derive(Args)]
#[command(
    after_help = "The source is only read. A second import into the same directory adds what is new. The import stops
if it finds no record of the revocations of one of the CAs.

Examples:
  certus ca import easy-rsa/pki --output-dir pki --dry-run
  certus ca import \"$(mkcert -CAROOT)\" --output-dir pki --certs ~/projects
  certus ca import ~/.step --output-dir pki --passphrase-file password.txt --crl step.crl
  certus ca import https://vault.example.com:8200/pki --output-dir pki
  certus cluster init --name prod --from-ca pki"
)]
pub struct CaImport {
    /// Directory or certificate of a CA of easy-rsa, openssl, cfssl, mkcert, step-ca or Caddy; or URL of Vault or OpenBao
    #[arg(value_name = "SOURCE")]
    pub source: PathBuf,
    /// CA directory to create, or to add to
    #[arg(short = 'o', long, value_name = "DIR")]
    pub output_dir: PathBuf,
    /// Only show what would be imported
    #[arg(long)]
    pub dry_run: bool,
    /// Additional certificates of this CA; may be repeated
    #[arg(long, value_name = "DIR|FILE")]
    pub certs: Vec<PathBuf>,
    /// Additional CRLs of this CA; may be repeated
    #[arg(long, value_name = "FILE")]
    pub crl: Vec<PathBuf>,
    /// Database of `openssl ca`, if it is not in the source; may be repeated
    #[arg(long, value_name = "FILE")]
    pub index: Vec<PathBuf>,
    /// Import CAs even if the source has no record of their revocations; certificates that they revoked become
    /// valid again
    #[arg(long)]
    pub accept_unknown_revocations: bool,
    /// Root certificate, if the source has none or several
    #[arg(long, value_name = "FILE")]
    pub root: Option<PathBuf>,
    /// Key of the CA, if it is not beside its certificate
    #[arg(long, value_name = "FILE|URI")]
    pub ca_key: Option<PathBuf>,
    /// File with the passphrase of the CA's keys, which also encrypts their copies; `-` reads standard input
    #[arg(long, value_name = "FILE|-")]
    pub passphrase_file: Option<PathBuf>,
    /// File with a Vault token that may list MOUNT/certs [default: VAULT_TOKEN, BAO_TOKEN, ~/.vault-token]
    #[arg(long, value_name = "FILE|-")]
    pub token_file: Option<PathBuf>,
    /// Roots that verify the Vault server [default: VAULT_CACERT, BAO_CACERT, the system's]
    #[arg(long, value_name = "FILE")]
    pub vault_ca: Option<PathBuf>,
}
