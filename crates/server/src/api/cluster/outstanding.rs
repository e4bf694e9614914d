//! The part of the status that waits for an operator or a holder.

use std::collections::{BTreeMap, BTreeSet};

use certus_ca::{Circumstances, Holder, IssuerState, IssuerView, LifeCycleCommand, ServiceCert, Standings};
use certus_pki::{Diagnostic, SpiffeId, error_code};
use certus_server_core::state::view::{Connected, failures_of};
use certus_wire::v1;
use tonic::Status;

use super::Cluster;
use crate::api::refuse;
use crate::api::services::cert_to_wire;
use crate::effects::checklist_to_wire;

/// The maximum number of names of one kind in a status.
pub(super) const NAMES_MAX: usize = 20;

impl Cluster {
    pub(super) async fn outstanding(
        &self,
        waiting: &[v1::Waiting],
        connected: &Connected,
        circumstances: Circumstances,
    ) -> Result<(v1::Outstanding, v1::Checklist), Status> {
        let found = self.context.view.outstanding(connected)?;
        let gate = &self.context.issuance.gate;
        let catalogue = self.context.revocation_lists.last_catalogue();
        let lists_awaited = gate.awaited(connected, catalogue.as_ref().map_or(&[], |all| &all.cas)).await;

        let adopted_lists_due = self.context.revocation_lists.adopted_due().unwrap_or_default();
        let waiting: Vec<&v1::Waiting> = waiting.iter().filter(|one| one.approved_by.is_empty()).collect();
        let state = &self.context.state;
        let now = self.context.state.now();
        let read = state.scan(|view| {
            let standings = Standings::read(view, now)?;
            let first = |all: &[ServiceCert]| -> Result<Vec<_>, _> {
                all.iter().take(NAMES_MAX).map(|cert| cert_to_wire(&standings, cert.clone(), true)).collect()
            };
            let certs = [first(&found.due_by_hand)?, first(&found.expired_services)?];
            let steps = certus_ca::checklist(view, &found, circumstances, now)?;
            Ok((certs, steps, certus_ca::all_issuers(view, now)?))
        });
        let ([first_due_by_hand, last_expired_services], steps, issuers) = read?;
        let bare = state.scan(|view| certus_ca::bare_id_certs(view, now))?;
        let bare_ids: BTreeSet<_> = bare.iter().map(|(node, _)| &node.id).collect();
        let outstanding = v1::Outstanding {
            bare_ids: Some(names(&Vec::from_iter(bare_ids), ToString::to_string)),
            bare_ids_until: bare.last().map(|(_, not_after)| not_after.secs()),
            approvals: Some(names(&waiting, |one| format!("{}/{}", one.role, one.id))),
            finish_waits_for: Some(names(&found.finish_waits_for, Clone::clone)),
            overdue_services: Some(names(&found.overdue_services, Holder::name)),
            suspended_accounts: Some(names(&found.suspended_accounts, ToString::to_string)),
            lists_awaited: Some(names(&lists_awaited, Clone::clone)),
            adopted_lists_due: Some(names(&adopted_lists_due, Clone::clone)),
            programs_away: None,
            retiring: retiring(issuers),
            due_by_hand: found.due_by_hand.len() as u64,
            first_due_by_hand,
            expired_services: found.expired_services.len() as u64,
            last_expired_services,
            suspended_admission_rules: Some(names(&found.suspended_admission_rules, ToString::to_string)),
            suspended_rules: Some(names(&found.suspended_rules, ToString::to_string)),
        };
        Ok((outstanding, checklist_to_wire(steps)))
    }

    /// Returns the programs and workloads whose workers are not connected.
    pub(super) async fn programs_away(&self) -> Result<v1::Names, Status> {
        let connected = self.context.view.connected_everywhere().await;
        Ok(names(&self.context.issuance.gate.programs_away(&connected)?, Clone::clone))
    }

    /// Ends a step of the checklist, and returns the remaining ones.
    pub(super) async fn end_named_step(
        &self,
        v1::EndStepRequest { name, skip }: v1::EndStepRequest,
        by: SpiffeId,
    ) -> Result<v1::Checklist, Status> {
        let command = LifeCycleCommand::EndStep { name: name.clone(), skip, by }.into();
        let mut checklist = self.current_status().await?.checklist.unwrap_or_default();
        let state = &self.context.state;
        let is_refused =
            state.read(|view| Ok(certus_ca::decide(view, state.now(), &command)?.reply.is_err()));
        let step = checklist.steps.iter().find(|step| step.name == name);
        if step.is_none() || is_refused? {
            return Err(refuse(cannot_end(&name, step, skip, &checklist)));
        }
        self.propose(&command).await?;
        checklist.steps.retain(|step| step.name != name);
        // Other steps may have depended on this one.
        Ok(self.current_status().await.ok().and_then(|status| status.checklist).unwrap_or(checklist))
    }
}

fn cannot_end(name: &str, step: Option<&v1::Step>, skip: bool, all: &v1::Checklist) -> Diagnostic {
    let name = certus_pki::escape::shorten(name, 80);
    let Some(step) = step else {
        let open = Vec::from_iter(all.steps.iter().map(|step| &step.name[..]));
        return Diagnostic::new(error_code::STEPS_LEFT, format!("the checklist has no open task `{name}`"))
            .fact("left", if open.is_empty() { "none".to_owned() } else { open.join(", ") })
            .hint("certus cluster status");
    };
    let skipping = if skip || step.cause.is_empty() { "" } else { ". To leave it undone, add --skip" };
    Diagnostic::new(
        error_code::STEPS_LEFT,
        format!("the task `{name}` is not done yet; it leaves the checklist by itself when it is"),
    )
    .hint(format!("{}{skipping}", step.commands.join(", then ")))
}

pub(super) fn names<T>(all: &[T], name: impl Fn(&T) -> String) -> v1::Names {
    v1::Names { count: all.len() as u64, names: all.iter().take(NAMES_MAX).map(name).collect() }
}

/// Groups the retiring issuers by manager.
fn retiring(issuers: Vec<IssuerView>) -> Vec<v1::RetiringIssuers> {
    let mut by_manager = BTreeMap::<String, v1::RetiringIssuers>::new();
    for issuer in issuers {
        let IssuerState::Retiring { until } = issuer.state else { continue };
        let manager = issuer.manager.map(|manager| manager.to_string()).unwrap_or_default();
        let entry = by_manager
            .entry(manager.clone())
            .or_insert(v1::RetiringIssuers { manager, ..Default::default() });
        entry.until = entry.until.max(until.secs());
        entry.key_hashes.push(issuer.key_hash.as_bytes().to_vec());
    }
    by_manager.into_values().collect()
}

/// Returns the number of programs for which connected workers report a failure, and the first of them.
pub(super) fn program_failures(connected: &Connected) -> (u64, Vec<v1::ProgramFailure>) {
    let failing =
        connected.values().flat_map(|worker| &worker.dependents).map(|report| u64::from(report.failing));
    (failing.sum(), connected.values().flat_map(failures_of).take(NAMES_MAX).collect())
}
