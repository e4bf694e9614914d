//! `certus acme …`.

use certus_client::view::selection::ACCOUNT_STATES;
use certus_pki::{Lifetime, UnixTime};
use clap::{Args, Subcommand};

use super::node::LocalNode;

/// The commands of `certus acme`.
#[derive(Subcommand)]
pub enum AcmeCommand {
    /// Show the certificates that a node on this machine gets from ACME CAs
    #[command(after_help = "Exits with 3 if a certificate is missing, or its renewal fails.

Examples:
  certus acme status --data-dir /var/lib/certus/worker")]
    Status(LocalNode),
    /// Renew a certificate now, or retry a failed renewal at once
    #[command(after_help = "Examples:
  certus acme renew www.example.org")]
    Renew(AcmeRenew),
    /// List the accounts of ACME clients that get certificates from the cluster
    #[command(
        after_help = "`certus token create --service` creates the EAB credentials with which clients register.

Examples:
  certus acme accounts
  certus acme accounts --state suspended --json"
    )]
    Accounts {
        /// Only accounts in this state
        #[arg(long, value_name = "STATE", value_parser = ACCOUNT_STATES)]
        state: Option<String>,
        /// Only accounts with a permitted SAN that contains this text
        #[arg(long, value_name = "TEXT")]
        name: Option<String>,
    },
    /// Reactivate ACME accounts that were suspended after a compromise
    Confirm(AcmeConfirm),
    /// Deactivate an ACME account; its certificates stay valid
    #[command(
        after_help = "To deactivate all accounts of the same EAB credentials, use `certus token revoke`.

Examples:
  certus acme deactivate 3f09c1a2b4d5-1"
    )]
    Deactivate {
        /// Id of the account, as `certus acme accounts` shows it
        #[arg(value_name = "ID")]
        id: String,
        #[command(flatten)]
        no_question: super::options::withdrawal::NoQuestion,
    },
}

/// `certus acme renew`.
#[derive(Args)]
pub struct AcmeRenew {
    /// A name of the certificate [default: all certificates]
    #[arg(value_name = "NAME")]
    pub name: Option<String>,
    #[command(flatten)]
    pub node: LocalNode,
}

/// `certus acme confirm`.
#[derive(Args)]
#[command(
    after_help = "An attacker may have created or changed any account. Deactivate those that you do not recognise with
`certus acme deactivate`.

Examples:
  certus acme confirm 3f09c1a2b4d5-1
  certus acme confirm --unchanged-since 2026-11-20T08:00:00Z
      all accounts from before the intrusion; also lists the workers that joined later"
)]
pub struct AcmeConfirm {
    /// Id of the account, as `certus acme accounts` shows it
    #[arg(value_name = "ID", required_unless_present = "unchanged_since", conflicts_with = "incident")]
    pub id: Option<String>,
    /// All accounts that were last created or changed before this time; `3d` means three days ago
    #[arg(long, value_name = "TIME", conflicts_with = "id", value_parser = time_or_age)]
    pub unchanged_since: Option<UnixTime>,
    #[command(flatten)]
    pub incidents: super::options::withdrawal::Incidents,
    /// Only show what it would do
    #[arg(long)]
    pub dry_run: bool,
}

pub(super) fn time_or_age(text: &str) -> Result<UnixTime, certus_pki::time::TimeError> {
    text.parse::<Lifetime>()
        .map(|age| certus_runtime::clock::system_clock()().minus(age))
        .or_else(|_| text.parse())
}
