//! `certus dev`.

use std::path::PathBuf;

use clap::Args;

/// `certus dev`.
#[derive(Args)]
#[command(after_help = "Examples:
  certus dev
      one manager, four workers and their services on loopback, until ctrl-c
  certus dev --tour
      shows joining, proxying, renewal and revocation step by step; exits with 0 only if every step worked
  certus dev --dir lab
      in a directory that is kept")]
pub struct Dev {
    /// Use and keep this directory [default: a temporary one, removed at the end]
    #[arg(long, value_name = "DIR")]
    pub dir: Option<PathBuf>,
    /// Run a demonstration in steps, then exit
    #[arg(long)]
    pub tour: bool,
}
