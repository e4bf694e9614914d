//! The metrics of tasks whose failure stops no connection: `publish`, the certificates of other programs,
//! audit files, the webhook, reloads, and the CT watch.
//!
//! Every series exists before the first failure, because Prometheus sees no increase in a new series.

use certus_pki::UnixTime;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use super::{Metrics, NameLabel};
use crate::register;

/// A task whose failure stops no connection.
#[doc(hidden)]
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum SideTask {
    /// The file of `publish`, and its command.
    Publish,
    /// The audit events in a node's data directory.
    AuditFile,
    /// A manager's `--audit-log`.
    AuditLog,
    /// The delivery of alarms to the webhook.
    Webhook,
    /// The latest reload of the configuration.
    Reload,
    /// A manager's copy of the archive.
    Archive,
}

impl SideTask {
    const fn label(self) -> TaskLabel {
        let task = match self {
            SideTask::Publish => "publish",
            SideTask::AuditFile => "audit_file",
            SideTask::AuditLog => "audit_log",
            SideTask::Webhook => "webhook",
            SideTask::Reload => "reload",
            SideTask::Archive => "archive",
        };
        TaskLabel { task }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct TaskLabel {
    task: &'static str,
}

#[derive(Default)]
pub(super) struct SideTasks {
    failing: Family<TaskLabel, Gauge>,
    program_failing: Family<NameLabel, Gauge>,
    program_expiry: Family<NameLabel, Gauge>,
    sds_rejected: Counter,
    ct_unknown: Family<NameLabel, Counter>,
    ct_found: Family<NameLabel, Gauge>,
    ct_checked: Family<NameLabel, Gauge>,
}

impl SideTasks {
    pub(super) fn register(&self, registry: &mut Registry) {
        for task in
            [SideTask::Publish, SideTask::AuditFile, SideTask::AuditLog, SideTask::Webhook, SideTask::Reload]
        {
            let _ = self.failing.get_or_create(&task.label());
        }
        register!(registry, self, {
            failing as "task_failing": "1 while a task cannot write its output, its command fails, or a reload is refused";
            program_failing as "program_failing":
                "1 while an application or workload does not get or does not use its current certificate";
            program_expiry as "program_expiry_timestamp_seconds":
                "When the certificate that an application or workload uses expires, Unix time";
            sds_rejected as "sds_rejected": "Secrets that Envoy has rejected";
            ct_unknown as "ct_unknown_certificates": "Public certificates for watched names that somebody else got";
            ct_found as "ct_found_timestamp_seconds": "When the last such certificate was found, Unix time; 0 if none was";
            ct_checked as "ct_checked_timestamp_seconds":
                "When Certificate Transparency was searched for a name, Unix time; 0 if it never was";
        });
    }
}

impl Metrics {
    /// Sets whether the last try of a task failed.
    #[doc(hidden)]
    pub fn task_failing(&self, task: SideTask, is_failing: bool) {
        self.0.side_tasks.failing.get_or_create(&task.label()).set(i64::from(is_failing));
    }

    /// Sets the state of a program or workload for which this worker keeps a certificate.
    #[doc(hidden)]
    pub fn program(&self, name: &str, is_failing: bool, not_after: Option<UnixTime>) {
        let label = NameLabel { name: name.to_owned() };
        let all = &self.0.side_tasks;
        all.program_failing.get_or_create(&label).set(i64::from(is_failing));
        if let Some(not_after) = not_after {
            all.program_expiry.get_or_create(&label).set(not_after.secs());
        }
    }

    /// Removes the series of a program or workload.
    #[doc(hidden)]
    pub fn program_removed(&self, name: &str) {
        let label = NameLabel { name: name.to_owned() };
        self.0.side_tasks.program_failing.remove(&label);
        self.0.side_tasks.program_expiry.remove(&label);
    }

    /// Counts a secret that Envoy has rejected.
    #[doc(hidden)]
    pub fn sds_rejected(&self) {
        self.0.side_tasks.sds_rejected.inc();
    }

    /// Sets when a name was last searched, and when an unknown certificate was last found for it.
    #[doc(hidden)]
    pub fn ct_times(&self, name: &str, checked: UnixTime, found: UnixTime) {
        let label = NameLabel { name: name.to_owned() };
        let all = &self.0.side_tasks;
        let _ = all.ct_unknown.get_or_create(&label);
        all.ct_found.get_or_create(&label).set(found.secs());
        all.ct_checked.get_or_create(&label).set(checked.secs());
    }

    /// Counts a public certificate with an unknown key.
    #[doc(hidden)]
    pub fn ct_unknown(&self, name: &str) {
        self.0.side_tasks.ct_unknown.get_or_create(&NameLabel { name: name.to_owned() }).inc();
    }
}
