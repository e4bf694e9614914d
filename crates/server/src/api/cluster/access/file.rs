//! Compares a cluster's file with the cluster, and applies it.

use std::collections::BTreeSet;

use certus_ca::store::{StoreError, View};
use certus_ca::{Command, FileStep, LifeCycleCommand, Reach, Task, access};
use certus_pki::{
    AccessChange, AccessRules, Diagnostic, Explain, Feature, Role, ServiceName, Sha256, SpiffeId, error_code,
};
use certus_raft::limits::COMMAND_BYTES;
use certus_server_core::state::features::{commands_to_use, use_features};
use certus_server_core::state::replicated_state::StateError;
use certus_wire::access::rules_from_wire;
use certus_wire::rpc::Incoming;
use certus_wire::{epoch_to_wire, v1};
use futures_util::future::try_join_all;
use prost::Message;
use tonic::Status;
use tracing::info;

use super::steps::{Sections, Steps};
use super::{Cluster, callers, plan};
use crate::api::refuse;

/// The largest encoded file. The rules of a worker must fit into one message.
const FILE_BYTES_MAX: usize = 4 << 20;
/// The room that a log entry needs beside its command.
const ENTRY_BYTES: usize = 1 << 10;
/// The most changed join rules and workloads. Each is a decision of its own, and other commands wait meanwhile.
const STEPS_MAX: usize = 200;

/// The difference between a file and the cluster.
struct Difference {
    base: Sha256,
    /// Empty if the file has no section `access`, as `changes`.
    wanted: AccessRules,
    changes: Vec<AccessChange>,
    is_withheld: bool,
    /// True if the section `access` has an effect even without changes.
    is_due: bool,
    steps: Steps,
}

impl Difference {
    fn read(
        view: &dyn View,
        rules: Option<&AccessRules>,
        sections: &Sections,
        by: &SpiffeId,
    ) -> Result<Difference, StoreError> {
        let mut steps = Steps::compare(view, sections, by)?;
        let (mut changes, mut is_withheld, mut is_due) = (Vec::new(), false, false);
        if let Some(wanted) = rules {
            let current = access::all_rules(view)?;
            steps.note_shrinking("access rule", current.count(), wanted.count());
            changes = current.changes_to(wanted);
            is_withheld = access::is_withheld(view)?;
            is_due = is_withheld || certus_ca::open_tasks(view)?.iter().any(|open| open.task == Task::Apply);
        }
        let (base, wanted) = (certus_ca::file_version(view)?, rules.cloned().unwrap_or_default());
        Ok(Difference { base, wanted, changes, is_withheld, is_due, steps })
    }

    /// Returns `None` if nothing differs. Fails if the changes do not fit into one entry of the log.
    fn command(&self, by: &SpiffeId) -> Result<Option<Command>, Status> {
        let access = (self.is_due || !self.changes.is_empty()).then(|| self.changes.clone());
        let steps = self.steps.steps.clone();
        let too_many = |allowed: String, actual: String| {
            let why = Diagnostic::new(error_code::CONFIGURATION, "the file changes too many rules at once");
            refuse(why.compared(allowed, actual).hint("apply a file with a part of the changes first"))
        };
        if steps.len() > STEPS_MAX {
            return Err(too_many(
                format!("at most {STEPS_MAX} changes of join rules and workloads"),
                steps.len().to_string(),
            ));
        }
        if access.is_none() && steps.is_empty() {
            return Ok(None);
        }
        let command =
            Command::from(LifeCycleCommand::Apply { base: self.base, access, steps, by: by.clone() });
        let bytes = certus_ca::format::encode_for_log(&command, None).map_err(refuse)?.len() + ENTRY_BYTES;
        if bytes > COMMAND_BYTES {
            let allowed = format!("at most {} KiB of added and removed rules", COMMAND_BYTES >> 10);
            return Err(too_many(allowed, format!("{} KiB", bytes.div_ceil(1 << 10))));
        }
        Ok(Some(command))
    }
}

impl Cluster {
    pub(in crate::api::cluster) async fn plan_file(
        &self,
        parts: Incoming<v1::FilePart>,
        by: &SpiffeId,
    ) -> Result<v1::FilePlan, Status> {
        let file = receive(parts).await?;
        let difference = self.compare(&file, by).await?;
        difference.command(by)?;
        // A reader must not make the manager call addresses of her choice.
        let is_admin = self.require_admin(by).is_ok();
        let notes = self.check_join_rules(&file, &difference.steps.steps, is_admin).await?;
        // A reader's dry run shows the effects of an admin's command.
        let effects =
            self.preview_steps(&difference.steps.steps, if is_admin { by } else { &self.context.identity })?;
        let Difference { base, wanted, changes, is_withheld, is_due, steps } = difference;
        let mut plan = v1::FilePlan {
            base: base.as_bytes().to_vec(),
            changes: Vec::new(),
            notes: [notes, steps.notes].concat(),
            shrinks: steps.shrinks,
            is_due,
            steps: steps.shown,
            effects,
            skipped: steps.skipped,
        };
        if changes.is_empty() && !is_withheld {
            plan.notes.extend(self.unconfirmed(None).await?);
            return Ok(plan);
        }
        // After a restore, workers may enforce other rules for any service.
        let services = changes.iter().filter(|_| !is_withheld).map(|change| change.to.service.to_string());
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
        plan.notes.extend(is_withheld.then(|| traffic.lost_in_restore(&wanted)).into_iter().flatten());
        Ok(plan)
    }

    /// Succeeds if the cluster already matches the file, so that a client can repeat the call.
    pub(in crate::api::cluster) async fn apply_file(
        &self,
        parts: Incoming<v1::FilePart>,
        by: SpiffeId,
    ) -> Result<v1::EventReply, Status> {
        let (file, state) = (receive(parts).await?, &self.context.state);
        let difference = self.compare(&file, &by).await?;
        let Some(command) = difference.command(&by)? else {
            let epoch = Some(epoch_to_wire(state.read(|view| certus_ca::epoch(view))?));
            return Ok(v1::EventReply { epoch, ..Default::default() });
        };
        if file.base != difference.base.as_bytes() {
            return Err(refuse(certus_ca::Refusal::PlanOutdated));
        }
        let steps = &difference.steps.steps;
        self.check_join_rules(&file, steps, true).await?;
        let patch = steps
            .iter()
            .find_map(|step| if let FileStep::Settings(patch) = step { Some(patch) } else { None });
        let issuers = patch.map(|patch| self.before_settings(patch)).transpose()?;
        // Before the preview, which needs it too.
        use_features(&self.context.managers, Feature::SafeDefaults).await?;
        let commands = Vec::from_iter(steps.iter().map(|step| step.command(&by)));
        let effects = if steps.is_empty() { None } else { state.preview(&commands).await.ok() };
        let certus_ca::Reply::Done { revision } = self.propose(&command).await? else {
            return Err(crate::api::cluster::unexpected_reply());
        };
        info!(%by, services = difference.changes.len(), other_changes = steps.len(), "a file was applied");
        if let Some(issuers) = issuers {
            self.after_settings(issuers).await?;
        }
        Ok(self.event_reply(revision, effects.unwrap_or_default()).await)
    }

    /// Compares with every change that is committed.
    async fn compare(&self, file: &v1::FilePart, by: &SpiffeId) -> Result<Difference, Status> {
        let rules = file.has_access.then(|| rules_from_wire(&file.access)).transpose()?;
        rules.iter().try_for_each(AccessRules::check).map_err(refuse)?;
        let state = &self.context.state;
        if state.may_lag() && !state.catch_up().await {
            self.context.managers.require_majority().await?;
            return Err(StateError::Behind.into());
        }
        let sections = self.sections(file)?;
        Ok(state.scan(|view| Difference::read(view, rules.as_ref(), &sections, by))?)
    }

    /// Checks the changed join rules as `admit add` does. Returns a note for each that may admit strangers.
    async fn check_join_rules(
        &self,
        file: &v1::FilePart,
        steps: &[FileStep],
        may_call: bool,
    ) -> Result<Vec<String>, Status> {
        let is_set = |name: &str| {
            steps.iter().any(|step| matches!(step, FileStep::SetRule(rule) if rule.name.as_str() == name))
        };
        let changed = file
            .admit
            .iter()
            .filter_map(|request| Some((request, request.rule.as_ref().filter(|rule| is_set(&rule.name))?)));
        let checks = changed.map(async |(request, rule)| {
            let checked = self.checked_rule(request, may_call).await;
            let (_, reach) = checked.map_err(|why| {
                let hint = why.hint.as_ref().map(|hint| hint.replace("--force", "`force: true`"));
                refuse(Diagnostic { hint, ..why }.fact("join rule", &rule.name))
            })?;
            let doubt = || format!("join rule {}: {}", rule.name, certus_client::view::join_rule::whom(rule));
            Ok::<_, Status>((reach == Reach::Unknown).then(doubt))
        });
        Ok(try_join_all(Vec::from_iter(checks)).await?.into_iter().flatten().collect())
    }

    /// Returns the effects of the steps. A refusal names the step.
    fn preview_steps(&self, steps: &[FileStep], by: &SpiffeId) -> Result<Vec<v1::Effect>, Status> {
        if steps.is_empty() {
            return Ok(Vec::new());
        }
        let state = &self.context.state;
        let adoption =
            state.read(|view| commands_to_use(view, Feature::SafeDefaults, &self.context.identity))?;
        let preview = |count: usize| {
            let commands = Vec::from_iter(
                adoption.iter().cloned().chain(steps[..count].iter().map(|step| step.command(by))),
            );
            state.scan(|view| certus_ca::preview(view, state.now(), &commands))
        };
        let refusal = match preview(steps.len())? {
            Ok(effects) => return Ok(self.effects_to_wire(&effects)),
            Err(refusal) => refusal.explain(),
        };
        let counts = Vec::from_iter(1..steps.len());
        let first = counts.partition_point(|count| matches!(preview(*count), Ok(Ok(_))));
        Err(refuse(match &steps[first] {
            FileStep::SetRule(rule) => refusal.fact("join rule", &rule.name),
            FileStep::RemoveRule(name) => refusal.fact("join rule", name),
            FileStep::AllowWorkload { workload, .. } | FileStep::ForbidWorkload { workload, .. } => {
                refusal.fact("workload", workload)
            }
            FileStep::Settings(_) => refusal.fact("section", "settings"),
        }))
    }
}

/// Returns the whole file.
async fn receive(mut parts: Incoming<v1::FilePart>) -> Result<v1::FilePart, Status> {
    let (mut access, mut admit, mut workloads, mut bytes) = (Vec::new(), Vec::new(), Vec::new(), 0);
    while let Some(mut part) = parts.message().await? {
        bytes += part.encoded_len();
        if bytes > FILE_BYTES_MAX {
            let message = format!("the rules are larger than {} MiB", FILE_BYTES_MAX >> 20);
            return Err(refuse(Diagnostic::new(error_code::CONFIGURATION, message)));
        }
        access.append(&mut part.access);
        admit.append(&mut part.admit);
        workloads.append(&mut part.workloads);
        if part.is_last {
            return Ok(v1::FilePart { access, admit, workloads, ..part });
        }
    }
    Err(refuse(Diagnostic::new(error_code::BAD_MESSAGE, "the upload has ended before its last part")))
}
