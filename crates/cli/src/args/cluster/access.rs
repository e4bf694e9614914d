//! `certus apply` and `certus access …`.

use std::path::PathBuf;

use certus_pki::{Lifetime, ServiceName, ServiceNameError, UnixTime};
use clap::{ArgGroup, Args, Subcommand};

/// `certus apply`.
#[derive(Args)]
#[command(group(ArgGroup::new("what").required(true).args(["file", "export", "schema"])))]
#[command(
    after_help = "The file has up to four sections. One that it lacks is left alone, and so is a setting. Within
the others, the rules that it lacks are removed:

  access:                            # who may call which service
    - {to: service:payments, from: [service:api, service:refunds]}
    - {to: service:db, from: service:batch, until: 2027-02-01}
  admit:                             # join rules, with the options of `admit add`
    shop: {service_account: shop/*, member_of: shop}
  workloads: {db: [db-*]}            # as with `workload allow`
  settings: {leaf_lifetime: 7d}      # the options of `cluster set`

A listener with `service` and without `allow` follows the access rules. The command returns when the
connected workers enforce the change. It exits with 3 if one has not confirmed that, or if it has
skipped a rule that is suspended or was revoked.

Examples:
  certus apply cluster.yaml --dry-run
      exits with 3 if the cluster differs from the file
  certus apply cluster.yaml
  certus apply --export > cluster.yaml"
)]
pub struct Apply {
    /// The cluster's file
    #[arg(value_name = "FILE")]
    pub file: Option<PathBuf>,
    /// Show the difference, and the callers that it concerns; change nothing
    #[arg(long, conflicts_with_all = ["export", "schema"])]
    pub dry_run: bool,
    /// Do not ask, even if a section loses most of its rules, or a join rule loses a claim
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
    /// Show who has called each service or listener, for up to 90 days
    Log(Box<AccessLog>),
    /// Print a file for `certus apply` that admits the callers of the last 24 hours
    #[command(
        after_help = "The file has the cluster's rules, and one more for each caller that they lack. Add those that call
less often than daily; `certus access log --since 90d` shows them.

Examples:
  certus access suggest > cluster.yaml"
    )]
    Suggest,
}

/// `certus access log`.
#[derive(Args)]
#[command(
    after_help = "Shows the callers that the workers' listeners have accepted, in whole hours, and names the hours
that may be incomplete. The probes of a caller's worker count as connections. `certus node audit`
has the refused callers.

Examples:
  certus access log --to service:db
  certus access log --from ann@example.org --since 90d --hourly
  certus access log --since 2027-01-01 --until 2027-02-01 --csv > january.csv"
)]
pub struct AccessLog {
    /// Only calls to this service, or to a worker as worker/ID
    #[arg(long, value_name = "SERVICE", value_parser = callee)]
    pub to: Option<String>,
    /// Only this caller, or the members of this service; it may end in *
    #[arg(long, value_name = "CALLER", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub from: Option<String>,
    /// From this time on; `3d` means three days ago
    #[arg(long, value_name = "TIME", default_value = "7d", value_parser = crate::args::acme::time_or_age)]
    pub since: UnixTime,
    /// Before this time [default: now]
    #[arg(long, value_name = "TIME", value_parser = crate::args::acme::time_or_age)]
    pub until: Option<UnixTime>,
    /// One row for each hour, instead of one for the whole period
    #[arg(long)]
    pub hourly: bool,
    /// Print CSV
    #[arg(long)]
    pub csv: bool,
}

fn callee(text: &str) -> Result<String, ServiceNameError> {
    if text.contains("worker/") && !text.ends_with('/') {
        Ok(text.to_owned())
    } else {
        Ok(service(text)?.to_string())
    }
}

fn service(text: &str) -> Result<ServiceName, ServiceNameError> {
    let text = text.trim().to_lowercase();
    text.strip_prefix(ServiceName::PREFIX).unwrap_or(&text).parse()
}
