//! `certus config …`.

pub(super) mod init;

use std::path::PathBuf;

use certus_config::NodeKind;
use clap::{Args, Subcommand, ValueEnum};

/// The subcommands of `certus config`.
#[derive(Subcommand)]
pub enum ConfigCommand {
    /// Check a configuration: print what it does, or its errors
    #[command(
        after_help = "Reads what a worker or an agent would read, including certificates, keys and the join token, but
starts nothing. Exits with 3 if a node would not start.

Examples:
  certus config check certus.yaml
  certus config check certus.yaml --role worker --json
  certus config check certus.yaml --no-files
      on another machine than the node's: does not check its files and addresses"
    )]
    Check(CheckConfig),
    /// Print the effective configuration, with all defaults and without secrets
    #[command(after_help = "Examples:
  certus config info certus.yaml
  certus config info certus.yaml --json")]
    #[command(aliases = ["inspect", "show"])]
    Info(Document),
    /// Print the JSON Schema of the configuration, for editors
    #[command(after_help = "Examples:
  certus config schema > certus.schema.json
      then, as the first line of certus.yaml: # yaml-language-server: $schema=certus.schema.json")]
    Schema,
}

/// `certus config check`.
#[derive(Args)]
pub struct CheckConfig {
    #[command(flatten)]
    pub document: Document,
    /// Do not open the files that the configuration names, or look for its addresses on this machine
    #[arg(long)]
    pub no_files: bool,
}

/// A configuration, and the kind of node that it is for.
#[derive(Args)]
pub struct Document {
    /// The configuration file
    #[arg(value_name = "FILE")]
    pub file: PathBuf,
    /// Kind of node [default: worker if the file names managers, a join token or SPIFFE IDs, else agent]
    #[arg(long)]
    role: Option<ConfigRole>,
}

/// The values of `--role`.
#[derive(Clone, Copy, Debug, ValueEnum)]
enum ConfigRole {
    Worker,
    Agent,
}

impl Document {
    /// The value of `--role`.
    pub fn node(&self) -> Option<NodeKind> {
        self.role.map(|role| match role {
            ConfigRole::Worker => NodeKind::Worker,
            ConfigRole::Agent => NodeKind::Agent,
        })
    }
}
