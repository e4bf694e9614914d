//! The metrics of what waits for an operator or a holder.

use certus_ca::{IssuerState, IssuerView, Outstanding};
use certus_pki::UnixTime;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use super::{ManagerMetrics, gauge};

#[derive(Default)]
pub(super) struct OutstandingValues {
    approvals: Gauge,
    finish_at: Gauge,
    finish_waits_for: Gauge,
    overdue_services: Gauge,
    suspended_accounts: Gauge,
    retiring_issuers: Gauge,
    suspended_rules: Gauge,
    suspended_admission: Gauge,
    due_by_hand: Gauge,
}

impl OutstandingValues {
    pub(super) fn register(&self, registry: &mut Registry) {
        let mut add = |name: &str, help: &str, value: &Gauge| registry.register(name, help, value.clone());
        add("approvals_waiting", "Requests that wait here for an operator's approval", &self.approvals);
        add(
            "rotation_finish_timestamp_seconds",
            "When the root rotation is due to finish; 0 if none is under way",
            &self.finish_at,
        );
        add("rotation_waits_for", "Certificates that need the previous root", &self.finish_waits_for);
        add(
            "services_overdue",
            "Certificates of ACME accounts that missed their renewal",
            &self.overdue_services,
        );
        add("accounts_suspended", "ACME accounts that wait for a confirmation", &self.suspended_accounts);
        add(
            "workload_rules_suspended",
            "Rules for workloads that wait for a confirmation",
            &self.suspended_rules,
        );
        add(
            "admission_rules_suspended",
            "Join rules that wait for a confirmation",
            &self.suspended_admission,
        );
        add(
            "manual_certificates_due",
            "Manually issued certificates that must be renewed soon",
            &self.due_by_hand,
        );
        add(
            "issuers_retiring",
            "Intermediate CAs of removed managers that are still trusted",
            &self.retiring_issuers,
        );
    }
}

impl ManagerMetrics {
    /// Sets the number of requests that wait at this manager.
    pub fn approvals(&self, waiting: usize) {
        self.0.outstanding.approvals.set(gauge(waiting as u64));
    }

    /// Sets the values that follow from the cluster's state.
    pub(crate) fn outstanding(&self, found: &Outstanding, issuers: &[IssuerView]) {
        let values = &self.0.outstanding;
        let retiring = issuers.iter().filter(|issuer| matches!(issuer.state, IssuerState::Retiring { .. }));
        values.finish_at.set(found.finish_at.map_or(0, UnixTime::secs));
        values.finish_waits_for.set(gauge(found.finish_waits_for.len() as u64));
        values.overdue_services.set(gauge(found.overdue_services.len() as u64));
        values.suspended_accounts.set(gauge(found.suspended_accounts.len() as u64));
        values.suspended_rules.set(gauge(found.suspended_rules.len() as u64));
        values.suspended_admission.set(gauge(found.suspended_admission_rules.len() as u64));
        values.due_by_hand.set(gauge(found.due_by_hand.len() as u64));
        values.retiring_issuers.set(gauge(retiring.count() as u64));
    }
}
