//! `certus workload …`.

use certus_pki::{Lifetime, UnixTime};
use clap::{Args, Subcommand};

/// The commands of `certus workload`.
#[derive(Subcommand)]
pub enum WorkloadCommand {
    /// Let workers get the certificate of a workload, or confirm suspended rules
    Allow(AllowWorkload),
    /// Remove rules of a workload, and revoke its certificates on those workers
    Forbid(ForbidWorkload),
    /// List the rules, and the workers that have a certificate through each
    #[command(after_help = "Examples:
  certus workload list
  certus workload list --json")]
    List,
    /// Reactivate workload rules that were suspended after a compromise
    #[command(
        after_help = "An attacker may have created any rule. Remove those that you do not recognise with `certus workload
forbid`.

Examples:
  certus workload confirm --unchanged-since 2026-11-20T08:00:00Z"
    )]
    Confirm {
        /// All rules that were last created or changed before this time; `3d` means three days ago
        #[arg(long, value_name = "TIME", value_parser = super::acme::time_or_age)]
        unchanged_since: UnixTime,
        #[command(flatten)]
        incidents: super::options::withdrawal::Incidents,
        /// Show what it would do, and change nothing
        #[arg(long)]
        dry_run: bool,
    },
}

/// `certus workload allow`.
#[derive(Args)]
#[command(after_help = "A worker serves the workload once `workloads` in its configuration names it.

Examples:
  certus workload allow db --on db-1
      the worker db-1 gets certificates for spiffe://CLUSTER/workload/db
  certus workload allow shop --on 'web-*' 'edge-*'")]
pub struct AllowWorkload {
    /// The last part of spiffe://CLUSTER/workload/NAME
    #[arg(value_name = "NAME")]
    pub name: String,
    /// Workers: db-1, 'db-*', 'worker/db-*' or 'spiffe://CLUSTER/worker/db-*'
    #[arg(long, value_name = "PATTERN", required = true, num_args = 1.., value_delimiter = ',')]
    pub on: Vec<String>,
}

/// `certus workload forbid`.
#[derive(Args)]
#[command(after_help = "Examples:
  certus workload forbid db --wait
      on all workers; returns when all connected nodes reject its certificates
  certus workload forbid shop --on 'edge-*' --dry-run")]
pub struct ForbidWorkload {
    /// The last part of spiffe://CLUSTER/workload/NAME
    #[arg(value_name = "NAME")]
    pub name: String,
    /// Patterns of the rules to remove, as `certus workload list` shows them [default: all]
    #[arg(long, value_name = "PATTERN", num_args = 1.., value_delimiter = ',')]
    pub on: Vec<String>,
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
    pub(crate) no_question: super::options::withdrawal::NoQuestion,
}
