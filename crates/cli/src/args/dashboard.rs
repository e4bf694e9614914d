//! `certus dashboard`.

use clap::Args;

/// `certus dashboard`.
#[derive(Args)]
#[command(
    after_help = "Serves the pages on loopback, and asks the managers with your identity. The printed link works
once, for one browser. The command ends at ctrl-c, or after 12 hours.

Examples:
  certus dashboard --open
  certus dashboard --write
      also approve, revoke, rotate and create tokens, as far as your permission level allows
  certus dashboard --port 7446
      on another machine, after: ssh -L 7446:127.0.0.1:7446 HOST"
)]
pub struct Dashboard {
    /// Allow changes; each shows its dry run first
    #[arg(long)]
    pub write: bool,
    /// Port on 127.0.0.1 [default: 7446, or any free one]
    #[arg(long, value_name = "PORT")]
    pub port: Option<u16>,
    /// Open the link in your browser
    #[arg(long)]
    pub open: bool,
}
