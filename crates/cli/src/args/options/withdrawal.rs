//! The options that the commands for withdrawals and confirmations share.

use clap::Args;

/// Lets scripts pass `--yes` to every command that withdraws access, also to those that ask nothing.
#[derive(Args)]
pub struct NoQuestion {
    /// Has no effect: this command asks nothing
    #[arg(long = "yes")]
    _yes: bool,
}

/// The incidents that a confirmation is for.
#[derive(Args)]
pub struct Incidents {
    /// The incident that TIME refers to: its number, or the id of the compromised manager or operator; may be
    /// repeated [default: the last one]
    #[arg(long, value_name = "NUMBER|ID", value_delimiter = ',', requires = "unchanged_since")]
    pub incident: Vec<String>,
}
