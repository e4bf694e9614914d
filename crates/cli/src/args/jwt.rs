//! `certus jwt …`.

use std::path::PathBuf;

use certus_pki::{Lifetime, defaults};
use clap::{Args, Subcommand};

/// The commands of `certus jwt`.
#[derive(Subcommand)]
pub enum JwtCommand {
    /// Create a JWT, which authenticates a caller that has no certificate
    #[command(alias = "new")]
    Create(JwtCreate),
    /// Verify a JWT, and show its claims
    #[command(after_help = "Examples:
  certus jwt verify reports.jwt --keys keys.json --issuer sso --audience db
  certus jwt verify reports.jwt --issuer https://login.internal --audience db
      fetch the keys from the issuer")]
    Verify(JwtVerify),
    /// Print public keys as a JWK set, for listeners and applications that verify JWTs
    #[command(after_help = "Examples:
  certus jwt keys login.key > keys.json
  certus jwt keys login.key next.key > keys.json
      publish the next key before it signs")]
    Keys(JwtKeysArgs),
}

/// `certus jwt create`.
#[derive(Args)]
#[command(
    after_help = "A JWT cannot be revoked, so keep its lifetime short. Listeners with `bearer:` accept it.

Examples:
  certus key create --output login.key
  certus jwt create --key login.key --issuer sso --subject reports --audience db --output reports.jwt"
)]
pub struct JwtCreate {
    /// Private key that signs the JWT; `-` reads standard input
    #[arg(long, value_name = "FILE|-")]
    pub key: PathBuf,
    /// File with the passphrase of the key, if it is encrypted
    #[arg(long, value_name = "FILE|-")]
    pub passphrase_file: Option<PathBuf>,
    /// Issuer of the JWT (`iss`)
    #[arg(long, value_name = "NAME")]
    pub issuer: String,
    /// Subject of the JWT (`sub`), which `allow: jwt:NAME` matches
    #[arg(long, value_name = "NAME")]
    pub subject: String,
    /// Audience (`aud`): the service that accepts the JWT; may be repeated
    #[arg(long, value_name = "NAME", required = true)]
    pub audience: Vec<String>,
    /// Lifetime of the JWT
    #[arg(long = "lifetime", alias = "ttl", value_name = "TIME", default_value = "1h")]
    pub ttl: Lifetime,
    /// Output file, mode 0600; `-` is standard output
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

/// `certus jwt verify`.
#[derive(Args)]
pub struct JwtVerify {
    /// File with the JWT; `-` reads standard input
    #[arg(value_name = "FILE|-")]
    pub file: PathBuf,
    /// Public keys, as in `bearer.keys`; may be repeated [default: by discovery at the issuer]
    #[arg(long, value_name = "FILE|DIR|URL")]
    pub keys: Vec<PathBuf>,
    /// Roots of the server that has the keys [default: the system's]
    #[arg(long, value_name = "FILE")]
    pub ca: Option<PathBuf>,
    /// The longest accepted lifetime
    #[arg(long, value_name = "TIME", default_value_t = defaults::BEARER_LIFETIME_MAX)]
    pub max_lifetime: Lifetime,
    /// Size limit of the JWT, in bytes
    #[arg(long, value_name = "NUMBER", default_value_t = defaults::BEARER_BYTES_MAX)]
    pub max_bytes: usize,
    /// Required issuer (`iss`)
    #[arg(long, value_name = "NAME")]
    pub issuer: String,
    /// Required audience (`aud`)
    #[arg(long, value_name = "NAME")]
    pub audience: String,
}

/// `certus jwt keys`.
#[derive(Args)]
pub struct JwtKeysArgs {
    /// Private or public keys, or certificates
    #[arg(value_name = "FILE", required = true)]
    pub files: Vec<PathBuf>,
    /// File with the passphrase of the private keys
    #[arg(long, value_name = "FILE|-")]
    pub passphrase_file: Option<PathBuf>,
}
