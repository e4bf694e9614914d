//! The options that the commands for withdrawals and confirmations share.

use clap::Args;

/// Lets scripts pass `--yes` to every command that withdraws access, also to those that ask nothing.
#[derive(Args)]
pub(crate) struct NoQuestion {
    /// Has no effect: this command asks nothing
    #[arg(long = "yes")]
    _yes: bool,
}

/// The incidents that a confirmation is for.
#[derive(Args)]
pub(crate) struct Incidents {
    /// The compromise that TIME belongs to: its number, or the id of its manager or operator; may be repeated [default: the last one]
    #[arg(long, value_name = "NUMBER|ID", value_delimiter = ',', requires = "unchanged_since")]
    pub(crate) incident: Vec<String>,
}
