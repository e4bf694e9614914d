//! `certus cluster operators` and `certus cluster set`.

use certus_pki::public_url::PublicUrlError;
use certus_pki::{Lifetime, PublicUrl};
use clap::{Args, Subcommand};

use crate::args::Operator;
use crate::args::login::GrantWord;
use crate::args::token::OrDefault;

/// `certus cluster operators`.
#[derive(Args)]
#[command(after_help = "`certus approve` and `certus cluster operators create` add operators.

Examples:
  certus cluster operators
  certus cluster operators grant ann operate
  certus cluster operators remove ann")]
pub struct Operators {
    #[command(subcommand)]
    pub command: Option<OperatorsCommand>,
}

/// The commands of `certus cluster operators`.
#[derive(Subcommand)]
pub enum OperatorsCommand {
    /// List the operators and their permission levels
    #[command(after_help = "Examples:
  certus cluster operators list --json")]
    List,
    /// Create an operator's identity, on a manager's machine
    #[command(alias = "new")]
    Create(Operator),
    /// Change an operator's permission level
    #[command(after_help = "Examples:
  certus cluster operators grant ann read")]
    Grant {
        /// Id of the operator
        #[arg(value_name = "ID")]
        id: String,
        /// The new permission level
        #[arg(value_name = "GRANT")]
        grant: GrantWord,
        /// Show what it would do, and change nothing
        #[arg(long)]
        dry_run: bool,
    },
    /// Revoke an operator's certificates and usable join tokens, and block the operator
    #[command(
        after_help = "The nodes, operators and ACME accounts that she enrolled keep their access. The command lists them.

Examples:
  certus cluster operators remove ann
  certus cluster operators remove ann@example.org
  certus cluster operators remove ann --compromised --dry-run
      shows which operators it would revoke, and which ACME accounts it would suspend"
    )]
    Remove {
        /// Id of the operator, or the e-mail address that she logs in with
        #[arg(value_name = "ID|ADDRESS")]
        id: String,
        /// The operator's key may be compromised: also revoke the operators and suspend the ACME accounts that she
        /// created or changed
        #[arg(long, alias = "emergency")]
        compromised: bool,
        /// Show what it would do, and change nothing
        #[arg(long)]
        dry_run: bool,
        #[command(flatten)]
        no_question: crate::args::options::withdrawal::NoQuestion,
    },
}

/// `certus cluster set`.
#[derive(Args)]
#[command(after_help = "Without options it shows the settings.

A new lifetime applies from each certificate's next renewal; `certus cert rotate --all` renews the
nodes now. Intermediate CAs must live three times as long as any certificate that they sign.

Examples:
  certus cluster set --leaf-lifetime 7d --operator-lifetime 30d
  certus cluster set --key-type rsa2048
      every manager replaces its intermediate CAs, for nodes and for applications
  certus cluster set --node-subject role/id
      new certificates of nodes have the common name worker/web-1, not web-1
  certus cluster set --recover-within 7d
      a worker whose certificate expired longer ago waits for `certus approve`
  certus cluster set --recover-within 1h --forget-after 1d
      for short-lived machines: they are removed automatically
  certus cluster set --url http://ca.internal:7444
      new certificates contain the URL of their CRL; --url '' turns that off
  certus cluster set --notify-file webhook.txt
      calls the webhook in this file when an alarm begins and when it ends
  certus cluster set --notify-file webhook.txt --notify-format teams")]
pub struct SetPolicy {
    /// Lifetime of node and application certificates, unless their token's settings have another
    #[arg(long, value_name = "TIME")]
    pub leaf_lifetime: Option<Lifetime>,
    /// Lifetime of the certificates of operators
    #[arg(long, value_name = "TIME|default")]
    pub operator_lifetime: Option<OrDefault>,
    /// Lifetime of new intermediate CAs
    #[arg(long, value_name = "TIME")]
    pub issuer_lifetime: Option<Lifetime>,
    /// Key type of intermediate CAs and managers; workers and applications choose their own
    #[arg(long, value_name = "TYPE", value_parser = ["p256", "p384", "ed25519", "rsa2048", "rsa3072", "rsa4096"])]
    pub key_type: Option<String>,
    /// Form of the common name of nodes and operators; applications may mistake a bare id for a user or host name
    #[arg(long, value_name = "FORM", value_parser = ["role/id", "id"])]
    pub node_subject: Option<String>,
    /// How long after its expiry a worker's certificate can still be renewed; with `never`, an operator must approve
    #[arg(long, value_name = "TIME|never", value_parser = recover_within)]
    pub recover_within: Option<Lifetime>,
    /// How long after its certificate expires a worker is removed; with `never`, you remove workers yourself
    #[arg(long, value_name = "TIME|never", value_parser = or_never)]
    pub forget_after: Option<OrNever>,
    /// Age at which audit entries and expired certificates move from the database to the archive; at least 7d
    #[arg(long, value_name = "TIME|never", value_parser = or_never)]
    pub archive_after: Option<OrNever>,
    /// Base URL of the managers' CRLs and OCSP responder, which new certificates contain
    #[arg(long, value_name = "http://HOST", value_parser = published_at)]
    pub url: Option<PublishedAt>,
    /// File with the URL of a webhook for alarms, and optionally its signing secret; `-` reads standard input
    #[arg(long, value_name = "FILE|-")]
    pub notify_file: Option<std::path::PathBuf>,
    /// Format of the webhook's messages [default: that of the chat service in the URL, else json]
    #[arg(long, value_name = "FORMAT", requires = "notify_file", value_parser = ["json", "slack", "teams", "google-chat"])]
    pub notify_format: Option<String>,
    /// Remove the webhook
    #[arg(long, conflicts_with = "notify_file")]
    pub no_notify: bool,
}

fn recover_within(text: &str) -> Result<Lifetime, certus_pki::time::LifetimeError> {
    if text == "never" { Ok(Lifetime::from_secs(0)) } else { text.parse() }
}

/// A time; `None` for `never`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OrNever(pub Option<Lifetime>);

fn or_never(text: &str) -> Result<OrNever, certus_pki::time::LifetimeError> {
    if text == "never" { Ok(OrNever(None)) } else { text.parse().map(Some).map(OrNever) }
}

/// The address in new certificates; `None` if they have none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PublishedAt(pub Option<PublicUrl>);

fn published_at(text: &str) -> Result<PublishedAt, PublicUrlError> {
    if text.is_empty() { Ok(PublishedAt(None)) } else { text.parse().map(Some).map(PublishedAt) }
}
