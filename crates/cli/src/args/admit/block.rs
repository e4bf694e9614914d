//! `certus block …`.

use certus_pki::{Lifetime, Reason};
use certus_wire::v1::{self, block_target::Kind};
use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};

use crate::args::options::withdrawal::NoQuestion;

/// The commands of `certus block`.
#[derive(Subcommand)]
pub enum BlockCommand {
    /// Block a node, a person or an OIDC subject, and revoke its certificates
    Add(AddBlock),
    /// List all blocks, with who set them and why
    #[command(after_help = "`node remove`, `cert revoke NODE` and `cluster operators remove` set blocks too.

Examples:
  certus block list
  certus block list --json")]
    List,
    /// Remove a block; revoked certificates stay revoked
    #[command(
        after_help = "The node or person can then join again, through a join rule or with a join token.

Examples:
  certus block remove worker/vm-7
  certus block remove ann@example.org --dry-run"
    )]
    Remove {
        #[command(flatten)]
        party: Party,
        /// Show what it would do, and change nothing
        #[arg(long)]
        dry_run: bool,
        #[command(flatten)]
        no_question: NoQuestion,
    },
}

/// `certus block add`.
#[derive(Args)]
#[command(
    after_help = "You can block a node or person that is active, revoked, expired or deleted, or has not joined yet.
Blocking a worker's id needs the permission level operate. Blocking an e-mail address or a subject
needs admin.

Examples:
  certus block add worker/vm-7 --reason key-compromise --message 'ticket 4711' --wait
  certus block add ann@example.org
      a person leaves: ends her logins and join tokens, and lists what she made
  certus block add --issuer https://gitlab.com --subject project_path:shop/web:ref_type:branch:ref:main
      blocks all nodes whose JWTs have this `iss` and `sub`; `certus node info` shows both"
)]
pub struct AddBlock {
    #[command(flatten)]
    pub party: Party,
    /// Has no effect; scripts for 0.1.0 give it
    #[arg(long = "as", value_name = "CLAIM", hide = true)]
    pub claims: Vec<String>,
    /// Reason of the revocations
    #[arg(long, value_name = "REASON", default_value = "privilege-withdrawn")]
    pub reason: Reason,
    /// A note for `certus block list`; the blocked node or person does not see it
    #[arg(long, value_name = "TEXT")]
    pub message: Option<String>,
    /// Wait until every connected node reports that it rejects the certificates
    #[arg(long)]
    pub wait: bool,
    /// Longest time to wait
    #[arg(long, value_name = "TIME", default_value = "30s")]
    pub timeout: Lifetime,
    /// Show what it would do, and change nothing
    #[arg(long)]
    pub dry_run: bool,
    #[command(flatten)]
    pub(crate) no_question: NoQuestion,
}

/// The party of a block.
#[derive(Args)]
pub struct Party {
    /// Node id, ROLE/ID, or a person's e-mail address
    #[arg(value_name = "NODE|ADDRESS", required_unless_present = "subject", conflicts_with_all = ["issuer", "subject"])]
    pub name: Option<String>,
    /// The `iss` claim of the subject's JWTs; `kubernetes` for pods
    #[arg(long, value_name = "URL", requires = "subject", value_parser = NonEmptyStringValueParser::new())]
    pub issuer: Option<String>,
    /// Block an OIDC subject instead of a node id: the exact `sub` claim of its JWTs
    #[arg(long, value_name = "TEXT", requires = "issuer", value_parser = NonEmptyStringValueParser::new())]
    pub subject: Option<String>,
}

impl Party {
    /// Returns the party with this id or address.
    pub fn named(name: &str) -> Party {
        Party { name: Some(name.to_owned()), issuer: None, subject: None }
    }

    pub fn to_wire(&self) -> v1::BlockTarget {
        let kind = match self.name.clone() {
            Some(name) if name.contains('@') => Kind::Address(name),
            Some(name) => Kind::Node(name),
            None => Kind::Subject(v1::TokenSubject {
                issuer: self.issuer.clone().unwrap_or_default(),
                subject: self.subject.clone().unwrap_or_default(),
            }),
        };
        v1::BlockTarget { kind: Some(kind) }
    }
}
