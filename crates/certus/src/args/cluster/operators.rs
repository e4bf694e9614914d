//! `certus cluster operators` and `certus cluster set`.

use certus_pki::public_url::PublicUrlError;
use certus_pki::{Lifetime, PublicUrl};
use clap::{Args, Subcommand};

use crate::args::Operator;
use crate::args::login::GrantWord;
use crate::args::token::OrDefault;

/// `certus cluster operators`.
#[derive(Args)]
#[command(after_help = "`certus approve` and `certus cluster operators create` make operators.

Examples:
  certus cluster operators
  certus cluster operators grant ann operate
  certus cluster operators remove ann")]
pub(crate) struct Operators {
    #[command(subcommand)]
    pub(crate) command: Option<OperatorsCommand>,
}

/// The commands of `certus cluster operators`.
#[derive(Subcommand)]
pub(crate) enum OperatorsCommand {
    /// List the operators and what they may do
    #[command(after_help = "Examples:
  certus cluster operators list --json")]
    List,
    /// Create an operator's identity, on a manager's machine
    #[command(alias = "new")]
    Create(Operator),
    /// Change what an operator may do
    #[command(after_help = "Examples:
  certus cluster operators grant ann read")]
    Grant {
        /// Id of the operator
        #[arg(value_name = "ID")]
        id: String,
        /// What the operator may do
        #[arg(value_name = "GRANT")]
        grant: GrantWord,
        /// Show what it would do, and change nothing
        #[arg(long)]
        dry_run: bool,
    },
    /// Revoke an operator's certificates, close her open tokens, and block her
    #[command(after_help = "The nodes, operators and ACME accounts that she admitted stay, and are listed.

Examples:
  certus cluster operators remove ann
  certus cluster operators remove ann@example.org
  certus cluster operators remove ann --compromised --dry-run
      her key may be stolen: shows which operators would be revoked, and which accounts suspended")]
    Remove {
        /// Id of the operator, or the e-mail address that she logs in with
        #[arg(value_name = "ID|ADDRESS")]
        id: String,
        /// Her key may be stolen: also revoke the operators and suspend the ACME accounts that she created or changed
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

Lifetimes apply to the next certificate of each holder; `certus cert rotate --all` renews the nodes now.
Issuers must live three times as long as any certificate that they sign.

Examples:
  certus cluster set --leaf-lifetime 7d --operator-lifetime 30d
  certus cluster set --key-type rsa2048
      every manager replaces its issuers, for nodes and for services
  certus cluster set --node-subject role/id
      new certificates of nodes have the common name worker/web-1, not web-1
  certus cluster set --recover-within 7d
      a worker that was off for longer waits for `certus approve`
  certus cluster set --recover-within 1h --forget-after 1d
      for machines that exist for hours: they leave the lists by themselves
  certus cluster set --url http://ca.internal:7444
      certificates say where their revocation list is; --url '' ends that
  certus cluster set --notify-file webhook.txt
      the URL in this file gets each alarm when it begins and ends
  certus cluster set --notify-file webhook.txt --notify-format teams")]
pub(crate) struct SetPolicy {
    /// Lifetime of the certificates of nodes and services, unless their token has another
    #[arg(long, value_name = "TIME")]
    pub(crate) leaf_lifetime: Option<Lifetime>,
    /// Lifetime of the certificates of operators
    #[arg(long, value_name = "TIME|default")]
    pub(crate) operator_lifetime: Option<OrDefault>,
    /// Lifetime of new issuers
    #[arg(long, value_name = "TIME")]
    pub(crate) issuer_lifetime: Option<Lifetime>,
    /// Key type of issuers and managers; workers and services choose their own
    #[arg(long, value_name = "TYPE", value_parser = ["p256", "p384", "ed25519", "rsa2048", "rsa3072", "rsa4096"])]
    pub(crate) key_type: Option<String>,
    /// Common name of nodes and operators; other programs take a bare id for a user or a host
    #[arg(long, value_name = "FORM", value_parser = ["role/id", "id"])]
    pub(crate) node_subject: Option<String>,
    /// How long after its expiry a worker's certificate can still be renewed; `never` leaves that to you
    #[arg(long, value_name = "TIME|never", value_parser = recover_within)]
    pub(crate) recover_within: Option<Lifetime>,
    /// How long after its expiry a worker is removed; `never` leaves that to you
    #[arg(long, value_name = "TIME|never", value_parser = forget_after)]
    pub(crate) forget_after: Option<ForgetAfter>,
    /// Address of the managers for programs that check certificates, which new certificates contain
    #[arg(long, value_name = "http://HOST", value_parser = published_at)]
    pub(crate) url: Option<PublishedAt>,
    /// File with the URL of a webhook for alarms, and optionally its signing secret; `-` reads standard input
    #[arg(long, value_name = "FILE|-")]
    pub(crate) notify_file: Option<std::path::PathBuf>,
    /// Form of its messages [default: that of the chat service in the URL, else json]
    #[arg(long, value_name = "FORMAT", requires = "notify_file", value_parser = ["json", "slack", "teams", "google-chat"])]
    pub(crate) notify_format: Option<String>,
    /// Remove the webhook
    #[arg(long, conflicts_with = "notify_file")]
    pub(crate) no_notify: bool,
}

fn recover_within(text: &str) -> Result<Lifetime, certus_pki::time::LifetimeError> {
    if text == "never" { Ok(Lifetime::from_secs(0)) } else { text.parse() }
}

/// When expired workers are removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ForgetAfter(pub(crate) Option<Lifetime>);

fn forget_after(text: &str) -> Result<ForgetAfter, certus_pki::time::LifetimeError> {
    if text == "never" { Ok(ForgetAfter(None)) } else { text.parse().map(Some).map(ForgetAfter) }
}

/// The address in new certificates; `None` if they have none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PublishedAt(pub(crate) Option<PublicUrl>);

fn published_at(text: &str) -> Result<PublishedAt, PublicUrlError> {
    if text.is_empty() { Ok(PublishedAt(None)) } else { text.parse().map(Some).map(PublishedAt) }
}
