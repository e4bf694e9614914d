//! `certus apply` and `certus access …`.

use std::path::PathBuf;

use certus_pki::{AccountName, LabelError, Lifetime, ServiceName, UnixTime};
use clap::builder::NonEmptyStringValueParser;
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
    - {to: service:db, as: deploy, from: group:sre}      # an SSH account on its workers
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
    #[command(
        after_help = "Shows the cluster's rules and grants, and `allow` of each connected worker's listeners.

Examples:
  certus access list
  certus access list --to service:db --json"
    )]
    List {
        /// Only this service
        #[arg(long, value_name = "SERVICE", value_parser = service)]
        to: Option<ServiceName>,
    },
    /// Give a person or a group access to a service for a limited time
    Grant(GrantAccess),
    /// End a grant early, and terminate its connections
    Revoke(RevokeAccess),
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

/// `certus access grant`.
#[derive(Args)]
#[command(
    after_help = "When the time is over, the service's workers terminate the connections, also without a manager. A new grant for the same caller and service replaces the earlier one. `certus apply` leaves grants alone. A listener with its own `allow` ignores them. The command needs the permission level admin.

Examples:
  certus access grant dana@example.org --to db --for 2h --reason INC-4711
  certus access grant group:sre --to payments --for 30m --reason 'failover drill'
  certus access grant dana@example.org --to db --as deploy --for 1h --reason INC-4711
      SSH, on the workers of db that have `ssh: {users: cluster}`"
)]
pub struct GrantAccess {
    /// An id, the e-mail address of a person with single sign-on, or a condition such as group:NAME
    #[arg(value_name = "WHO", value_parser = NonEmptyStringValueParser::new())]
    pub who: String,
    /// The service
    #[arg(long, value_name = "SERVICE", value_parser = service)]
    pub to: ServiceName,
    /// An SSH account on the workers of the service, instead of its listeners
    #[arg(long = "as", value_name = "ACCOUNT")]
    pub account: Option<AccountName>,
    /// How long the access lasts; at most 30d
    #[arg(long = "for", value_name = "TIME")]
    pub lifetime: Lifetime,
    /// Why, for the audit log and `certus access list`
    #[arg(long, value_name = "TEXT", value_parser = reason)]
    pub reason: String,
    /// Longest time to wait for the workers
    #[arg(long, value_name = "TIME", default_value = "30s")]
    pub timeout: Lifetime,
}

/// `certus access revoke`.
#[derive(Args)]
#[command(
    after_help = "The command returns when the connected workers enforce the change, and exits with 3 if one has not confirmed that. Other rules may still admit the caller; the command says so.

Examples:
  certus access revoke dana@example.org --to db
  certus access revoke dana@example.org
      all her grants"
)]
pub struct RevokeAccess {
    /// The caller, as in `certus access grant`
    #[arg(value_name = "WHO", value_parser = NonEmptyStringValueParser::new())]
    pub who: String,
    /// Only the grants for this service and its SSH accounts
    #[arg(long, value_name = "SERVICE", value_parser = service)]
    pub to: Option<ServiceName>,
    /// Only the grant for this SSH account
    #[arg(long = "as", value_name = "ACCOUNT", requires = "to")]
    pub account: Option<AccountName>,
    /// Longest time to wait for the workers
    #[arg(long, value_name = "TIME", default_value = "30s")]
    pub timeout: Lifetime,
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
    /// Only this caller, or the members of this service or group; it may end in *
    #[arg(long, value_name = "CALLER", value_parser = NonEmptyStringValueParser::new())]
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

fn reason(text: &str) -> Result<String, &'static str> {
    Some(text.trim().to_owned())
        .filter(|text| !text.is_empty())
        .ok_or("expected a text, such as a ticket's number")
}

fn callee(text: &str) -> Result<String, LabelError> {
    if text.contains("worker/") && !text.ends_with('/') {
        Ok(text.to_owned())
    } else {
        Ok(service(text)?.to_string())
    }
}

fn service(text: &str) -> Result<ServiceName, LabelError> {
    let text = text.trim().to_lowercase();
    text.strip_prefix(ServiceName::PREFIX).unwrap_or(&text).parse()
}
