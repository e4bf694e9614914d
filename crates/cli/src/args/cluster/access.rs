//! `certus apply` and `certus access …`.

use std::path::PathBuf;

use certus_pki::{Lifetime, ServiceName, ServiceNameError};
use clap::{ArgGroup, Args, Subcommand};

/// `certus apply`.
#[derive(Args)]
#[command(group(ArgGroup::new("what").required(true).args(["file", "export", "schema"])))]
#[command(after_help = "The file lists who may call which service. Rules that it lacks are removed:

  access:
    - {to: service:payments, from: [service:api, service:refunds]}
    - {to: service:db, from: service:batch, until: 2027-02-01}

A listener with `service` and without `allow` follows these rules. The command returns when the
connected workers enforce them, and exits with 3 if one has not confirmed that.

Examples:
  certus apply cluster.yaml --dry-run
      exits with 3 if the cluster differs from the file
  certus apply cluster.yaml
  certus apply --export > cluster.yaml")]
pub struct Apply {
    /// The cluster's file
    #[arg(value_name = "FILE")]
    pub file: Option<PathBuf>,
    /// Show the difference, and the callers that it concerns; change nothing
    #[arg(long, conflicts_with_all = ["export", "schema"])]
    pub dry_run: bool,
    /// Do not ask, even if less than half as many rules remain
    #[arg(long, conflicts_with_all = ["export", "schema"])]
    pub yes: bool,
    /// Longest time to wait for the workers
    #[arg(long, value_name = "TIME", default_value = "30s")]
    pub timeout: Lifetime,
    /// Print the cluster's current state as such a file
    #[arg(long)]
    pub export: bool,
    /// Print the JSON Schema of the file, for editors
    #[arg(long)]
    pub schema: bool,
}

/// The commands of `certus access`.
#[derive(Subcommand)]
pub enum AccessCommand {
    /// List who may call each service or listener
    #[command(after_help = "Shows the cluster's rules, and `allow` of each connected worker's listeners.

Examples:
  certus access list
  certus access list --to service:db --json")]
    List {
        /// Only this service
        #[arg(long, value_name = "SERVICE", value_parser = service)]
        to: Option<ServiceName>,
    },
    /// Print a file for `certus apply` that admits the callers of the last 24 hours
    #[command(
        after_help = "The file has the cluster's rules, and one more for each caller that they lack. A worker forgets its
callers when it restarts, so add those that call seldom.

Examples:
  certus access suggest > cluster.yaml"
    )]
    Suggest,
}

fn service(text: &str) -> Result<ServiceName, ServiceNameError> {
    let text = text.trim().to_lowercase();
    text.strip_prefix(ServiceName::PREFIX).unwrap_or(&text).parse()
}
