//! The calls about access rules: the list, the plan for a file, and `apply`.

mod callers;
mod plan;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use certus_ca::store::{StoreError, View};
use certus_ca::{Command, LifeCycleCommand, Task, access};
use certus_client::view::format::{named, short_node};
use certus_pki::{AccessRules, Diagnostic, Epoch, Feature, Role, ServiceName, SpiffeId, error_code};
use certus_raft::limits::COMMAND_BYTES;
use certus_server_core::state::features::use_features;
use certus_server_core::state::group::REPLY_WITHIN;
use certus_server_core::state::manager_clients::ManagerClient;
use certus_server_core::state::replicated_state::StateError;
use certus_server_core::state::reports::sum_listeners;
use certus_wire::access::{rule_to_wire, rules_from_wire};
use certus_wire::rpc::Incoming;
use certus_wire::traffic::condition_to_wire;
use certus_wire::{epoch_to_wire, v1};
use prost::Message;
use tonic::Status;
use tracing::info;

use super::Cluster;
use crate::api::{enforcement, refuse};

/// The largest encoded file. The rules of a worker must fit into one message.
const FILE_BYTES_MAX: usize = 4 << 20;
/// The room that a log entry needs beside its command.
const ENTRY_BYTES: usize = 1 << 10;

/// The state that a file is compared with.
struct Current {
    rules: AccessRules,
    version: Epoch,
    is_withheld: bool,
    /// True if an `apply` without changes has an effect too.
    is_due: bool,
}

impl Current {
    fn read(view: &dyn View) -> Result<Current, StoreError> {
        let is_withheld = access::is_withheld(view)?;
        let is_due = is_withheld || certus_ca::open_tasks(view)?.iter().any(|open| open.task == Task::Apply);
        Ok(Current { rules: access::all_rules(view)?, version: access::version(view)?, is_withheld, is_due })
    }
}

impl Cluster {
    pub(super) async fn access_list(
        &self,
        request: &v1::ListAccessRequest,
    ) -> Result<v1::AccessList, Status> {
        let service = (!request.service.is_empty())
            .then(|| certus_wire::parsed::<ServiceName>("service", &request.service));
        let service = service.transpose()?;
        let state = &self.context.state;
        let is_current = !state.may_lag() || state.catch_up().await;
        let (rules, withheld) = state.scan(|view| {
            let rules = match &service {
                Some(service) => access::rules_of(view, std::slice::from_ref(service))?,
                None => access::all_rules(view)?,
            };
            Ok((rules, access::is_withheld(view)?))
        })?;
        let mut list = v1::AccessList {
            rules: rules.iter().map(rule_to_wire).collect(),
            withheld,
            ..Default::default()
        };
        list.notes.extend(
            (!is_current).then(|| "this manager has no quorum, so the rules may have changed".to_owned()),
        );
        if request.rules_only {
            return Ok(list);
        }
        let services = service.iter().map(ToString::to_string).collect();
        let (mut listeners, unconfirmed) = tokio::join!(
            self.listeners(services, request.suggest, &mut list.notes),
            self.unconfirmed(service.as_ref())
        );
        list.notes.extend(unconfirmed?);
        if request.suggest {
            // A listener that follows the rules has admitted nobody else, but its report may be older than they are.
            listeners.retain(|listener| withheld || !listener.follows_rules);
            let (cluster, now) = (&self.context.identity.cluster, state.now());
            let known = state.scan(|view| callers::identify(view, cluster, &listeners, now))?;
            let traffic = plan::Traffic { cluster, listeners: &listeners, known: &known, now };
            list.suggested = traffic.suggest(&rules, &mut list.notes).iter().map(rule_to_wire).collect();
        } else {
            list.listeners = listeners;
        }
        Ok(list)
    }

    pub(super) async fn plan_file(&self, parts: Incoming<v1::FilePart>) -> Result<v1::FilePlan, Status> {
        let (wanted, _) = receive(parts).await?;
        let current = self.current_access().await?;
        let changes = current.rules.changes_to(&wanted);
        command(current.version, &changes, &self.context.identity)?;
        let mut plan = v1::FilePlan {
            base: Some(epoch_to_wire(current.version)),
            rules_before: current.rules.count() as u64,
            is_due: current.is_due,
            ..Default::default()
        };
        if changes.is_empty() && !current.is_withheld {
            plan.notes = self.unconfirmed(None).await?;
            return Ok(plan);
        }
        // After a restore, workers may enforce other rules for any service.
        let services =
            changes.iter().filter(|_| !current.is_withheld).map(|change| change.service.to_string());
        let listeners = self.listeners(services.collect(), true, &mut plan.notes).await;
        let (cluster, now) = (&self.context.identity.cluster, self.context.state.now());
        let (known, services) = self.context.state.scan(|view| {
            let workers = certus_ca::active_of_role(view, Role::Worker)?;
            let services =
                BTreeSet::from_iter(workers.iter().flat_map(|worker| ServiceName::all_in(&worker.sans)));
            Ok((callers::identify(view, cluster, &listeners, now)?, services))
        })?;
        let traffic = plan::Traffic { cluster, listeners: &listeners, known: &known, now };
        plan.changes = traffic.effects(&changes, &wanted);
        plan.notes.extend(traffic.notes(&changes, &wanted, &services));
        plan.notes
            .extend(current.is_withheld.then(|| traffic.lost_in_restore(&wanted)).into_iter().flatten());
        Ok(plan)
    }

    /// Succeeds if the cluster already matches the file, so that a client can repeat the call.
    pub(super) async fn apply_file(
        &self,
        parts: Incoming<v1::FilePart>,
        by: SpiffeId,
    ) -> Result<v1::ApplyReply, Status> {
        let (wanted, base) = receive(parts).await?;
        let current = self.current_access().await?;
        let changes = current.rules.changes_to(&wanted);
        let state = &self.context.state;
        if changes.is_empty() && !current.is_due {
            return Ok(v1::ApplyReply {
                epoch: Some(epoch_to_wire(state.read(|view| certus_ca::epoch(view))?)),
            });
        }
        if base != current.version {
            return Err(refuse(certus_ca::Refusal::PlanOutdated));
        }
        use_features(&self.context.managers, Feature::SafeDefaults).await?;
        let reply = self.propose(&command(base, &changes, &by)?).await?;
        info!(%by, services = changes.len(), "the access rules were changed");
        let mut epoch = state.read(|view| certus_ca::epoch(view))?;
        if let certus_ca::Reply::Done { revision } = reply {
            epoch.revision = revision;
        }
        Ok(v1::ApplyReply { epoch: Some(epoch_to_wire(epoch)) })
    }

    /// Returns a note for the members of services, or of `service`, that may enforce earlier rules.
    async fn unconfirmed(&self, service: Option<&ServiceName>) -> Result<Vec<String>, Status> {
        let state = &self.context.state;
        let Some(applied) = state.read(|view| access::last_applied(view))? else { return Ok(Vec::new()) };
        let request = v1::EnforcementRequest { epoch: Some(epoch_to_wire(applied.epoch)), wait_ms: 0 };
        let Ok(reply) = enforcement::cluster_wide(&self.context, request).await else {
            return Ok(vec!["the managers cannot tell which workers enforce these rules".to_owned()]);
        };
        let offline = reply.offline.into_iter().map(|offline| offline.node).collect();
        let mut notes = Vec::new();
        for (nodes, why) in [(offline, "offline"), (reply.pending, "not confirmed yet")] {
            let mut members = Vec::new();
            for node in nodes.iter().filter_map(|node| node.parse::<SpiffeId>().ok()) {
                let names = state
                    .read(|view| certus_ca::node(view, &node))?
                    .map(|record| record.sans)
                    .unwrap_or_default();
                let is_member =
                    ServiceName::all_in(&names).any(|own| service.is_none_or(|service| own == *service));
                members.extend(is_member.then(|| node.id.to_string()));
            }
            notes.extend(
                (!members.is_empty())
                    .then(|| format!("{} may enforce earlier rules: {why}", named(&members))),
            );
        }
        Ok(notes)
    }

    /// Puts the current rules into the report of a connected worker, whose own copy can be seconds older.
    pub(super) fn with_current_rules(
        &self,
        mut report: v1::NodeReport,
    ) -> Result<v1::NodeReport, StateError> {
        let (state, is_connected) = (&self.context.state, report.left_at.is_none());
        for endpoint in report.traffic.iter_mut().flat_map(|traffic| &mut traffic.endpoints) {
            let Some(settings) = endpoint.settings.as_mut().filter(|one| is_connected && one.follows_rules)
            else {
                continue;
            };
            let Ok(service) = settings.service.parse::<ServiceName>() else { continue };
            state.read(|view| {
                let Some(applied) = access::last_applied(view)? else { return Ok(()) };
                let allow =
                    access::rules_of(view, std::slice::from_ref(&service))?.allow(&service, state.now());
                let allow = Some(condition_to_wire(&if settings.uses_tokens {
                    allow.requiring_tokens()
                } else {
                    allow
                }));
                if allow != endpoint.allow && !access::is_withheld(view)? {
                    (endpoint.allow, settings.since) = (allow, settings.since.max(applied.at.secs()));
                }
                Ok(())
            })?;
        }
        Ok(report)
    }

    /// Reads the rules with every change that is committed.
    async fn current_access(&self) -> Result<Current, Status> {
        let state = &self.context.state;
        if state.may_lag() && !state.catch_up().await {
            self.context.managers.require_majority().await?;
            return Err(StateError::Behind.into());
        }
        Ok(state.scan(|view| Current::read(view))?)
    }

    /// Returns the listeners at all managers, and adds to `notes` which ones are missing.
    async fn listeners(
        &self,
        services: Vec<String>,
        with_callers: bool,
        notes: &mut Vec<String>,
    ) -> Vec<v1::ListenerUse> {
        let request = v1::ListenersRequest { services, with_callers };
        let call = |mut client: ManagerClient| {
            let request = request.clone();
            async move { client.listeners_here(request).await }
        };
        let (mut lists, missing) = self.context.managers.request_except(&[], call, REPLY_WITHIN).await;
        lists.push(certus_raft::storage::blocking(|| self.context.reports.listeners(&request)));
        let v1::ListenerList { listeners, unknown } = sum_listeners(lists);
        for (nodes, whose) in [
            (missing, "the workers of the managers that do not answer"),
            (unknown, "the workers whose reports are off or incomplete"),
        ] {
            let nodes = Vec::from_iter(nodes.iter().map(|node| short_node(node)));
            notes.extend(
                (!nodes.is_empty())
                    .then(|| format!("listeners and callers may be missing for {whose}: {}", named(&nodes))),
            );
        }
        listeners
    }
}

/// Returns the rules of a file, and the version on which its plan is based.
async fn receive(mut parts: Incoming<v1::FilePart>) -> Result<(AccessRules, Epoch), Status> {
    let (mut rules, mut bytes) = (Vec::new(), 0);
    while let Some(part) = parts.message().await? {
        bytes += part.encoded_len();
        if bytes > FILE_BYTES_MAX {
            let message = format!("the rules are larger than {} MiB", FILE_BYTES_MAX >> 20);
            return Err(refuse(Diagnostic::new(error_code::CONFIGURATION, message)));
        }
        rules.extend(part.access);
        if part.is_last {
            let rules = rules_from_wire(&rules)?;
            rules.check().map_err(refuse)?;
            return Ok((rules, certus_wire::epoch(part.base.as_ref())));
        }
    }
    Err(refuse(Diagnostic::new(error_code::BAD_MESSAGE, "the upload has ended before its last part")))
}

/// Fails if the changes do not fit into one entry of the log.
fn command(base: Epoch, changes: &[certus_pki::AccessChange], by: &SpiffeId) -> Result<Command, Status> {
    let command = Command::from(LifeCycleCommand::Apply { base, access: changes.to_vec(), by: by.clone() });
    let bytes = certus_ca::format::encode_for_log(&command, None).map_err(refuse)?.len() + ENTRY_BYTES;
    if bytes > COMMAND_BYTES {
        let why = Diagnostic::new(error_code::CONFIGURATION, "the file changes too many rules at once")
            .compared(
                format!("at most {} KiB of added and removed rules", COMMAND_BYTES >> 10),
                format!("{} KiB", bytes.div_ceil(1 << 10)),
            );
        return Err(refuse(why.hint("apply a file with a part of the changes first")));
    }
    Ok(command)
}
