//! `certus service …`.

use clap::Subcommand;

/// The commands of `certus service`.
#[derive(Subcommand)]
pub enum ServiceCommand {
    /// List the services that connected workers offer or call
    #[command(
        after_help = "A worker becomes a member of a service by `--member-of` of its join token or join rule.
It is a replica once a listener has `service: NAME`.

Examples:
  certus service list
  certus service list --json | jq '.services[] | select(.up == 0) | .name'"
    )]
    List,
    /// Show the replicas and the callers of a service
    #[command(aliases = ["inspect", "show"], after_help = "Exits with 3 if no replica accepts calls.

Examples:
  certus service info payments
  certus service info payments --json")]
    Info {
        /// Name of the service
        #[arg(value_name = "SERVICE")]
        name: String,
    },
}
