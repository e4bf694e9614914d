//! Finds the steps that make the join rules, the workloads and the settings match a file.

use std::collections::{BTreeMap, BTreeSet};

use certus_ca::store::{StoreError, View};
use certus_ca::{AdmissionRule, Barrier, FileStep, Setting};
use certus_client::view::format::{count, named};
use certus_client::view::join_rule::{self, options};
use certus_pki::{NodeId, Role, SpiffeId};
use certus_wire::{parsed, v1};
use tonic::Status;

use super::{Cluster, provider_keys};
use crate::api::cluster::{rules, settings};

/// The patterns of each workload.
type Workloads = BTreeMap<NodeId, BTreeSet<String>>;

/// The sections of a file beside `access`.
pub(super) struct Sections {
    admit: Option<BTreeMap<NodeId, AdmissionRule>>,
    workloads: Option<Workloads>,
    settings: Vec<Setting>,
    /// The cluster's settings. One that follows a default is there twice: with its value, and then without.
    in_force: Vec<Setting>,
}

/// The changes, and what a plan says of them.
#[derive(Default)]
pub(super) struct Steps {
    pub(super) steps: Vec<FileStep>,
    pub(super) shown: Vec<v1::PlannedStep>,
    pub(super) skipped: Vec<String>,
    pub(super) notes: Vec<String>,
    pub(super) shrinks: Vec<String>,
}

impl Cluster {
    pub(super) fn sections(&self, file: &v1::FilePart) -> Result<Sections, Status> {
        let (mut admit, mut workloads) = (BTreeMap::new(), Workloads::new());
        for request in &file.admit {
            let rule =
                rules::from_wire(request.rule.clone().unwrap_or_default(), &self.context.identity.cluster)?;
            admit.insert(rule.name.clone(), rule);
        }
        for request in &file.workloads {
            workloads
                .entry(parsed("workload", &request.workload)?)
                .or_default()
                .extend(request.nodes.iter().cloned());
        }
        Ok(Sections {
            admit: file.has_admit.then_some(admit),
            workloads: file.has_workloads.then_some(workloads),
            settings: settings::read_patch(&file.settings.clone().unwrap_or_default())?,
            in_force: self.settings_in_force()?,
        })
    }
}

impl Steps {
    /// The settings come first, because they limit the lifetimes of join rules.
    pub(super) fn compare(view: &dyn View, file: &Sections, by: &SpiffeId) -> Result<Steps, StoreError> {
        let mut all = Steps::default();
        all.settings(&file.settings, &file.in_force);
        file.workloads.iter().try_for_each(|wanted| all.workloads(view, wanted))?;
        file.admit.iter().try_for_each(|wanted| all.join_rules(view, wanted, by))?;
        Ok(all)
    }

    /// A file that was cut short is still valid YAML.
    pub(super) fn note_shrinking(&mut self, what: &str, before: usize, after: usize) {
        if 2 * after < before {
            self.shrinks
                .push(format!("the file has {}, and the cluster has {before}", count(after as u64, what)));
        }
    }

    fn show(&mut self, section: &str, name: impl ToString, before: Option<String>, after: Option<String>) {
        self.shown.push(v1::PlannedStep {
            section: section.to_owned(),
            name: name.to_string(),
            before,
            after,
        });
    }

    fn skip(&mut self, rule: &str, barrier: Barrier, [confirm, add]: [&str; 2]) {
        self.skipped.push(match barrier {
            Barrier::Suspended => format!("{rule} is suspended after a compromise; review it, then use: {confirm}"),
             Barrier::Revoked => format!("{rule} was removed and its certificates revoked; remove it from the file, or bring it back with: {add}"),
            Barrier::Restored => format!("{rule} may have been withdrawn before a restore; if it is right, confirm it with: {add}"),
            Barrier::Unapproved => format!("{rule} waits until the restore is approved; see: certus cluster status"),
        });
    }

    fn settings(&mut self, wanted: &[Setting], in_force: &[Setting]) {
        let mut patch = Vec::from_iter(wanted.iter().filter(|setting| !in_force.contains(setting)).cloned());
        for setting in &patch {
            let before = in_force.iter().find(|own| own.fact().0 == setting.fact().0).map(|own| own.fact().1);
            let (name, after) = setting.fact();
            let name = if matches!(setting, Setting::RoleInSubject(_)) {
                "node_subject".to_owned()
            } else {
                name.replace(' ', "_")
            };
            let [before, after] = [before.unwrap_or_else(|| "mixed".to_owned()), after]
                .map(|value| Some(if value == "0s" { "never".to_owned() } else { value }));
            self.show("settings", name, before, after);
        }
        // The default lifetime of operators follows the other lifetimes.
        if patch
            .iter()
            .any(|setting| matches!(setting, Setting::LeafLifetime(_) | Setting::IssuerLifetime(_)))
        {
            patch.extend(wanted.iter().filter(|one| matches!(one, Setting::OperatorLifetime(_))).cloned());
        }
        self.steps.extend((!patch.is_empty()).then_some(FileStep::Settings(patch)));
    }

    fn workloads(&mut self, view: &dyn View, wanted: &Workloads) -> Result<(), StoreError> {
        let mut current = Workloads::new();
        for rule in certus_ca::workload_rules(view, None)? {
            current.entry(rule.workload).or_default().insert(rule.nodes);
        }
        let rules = |all: &Workloads| all.values().map(BTreeSet::len).sum();
        self.note_shrinking("workload rule", rules(&current), rules(wanted));
        let none = BTreeSet::new();
        for workload in BTreeSet::from_iter(current.keys().chain(wanted.keys())) {
            let [current, wanted] = [&current, wanted].map(|all| all.get(workload).unwrap_or(&none));
            let mut added = Vec::new();
            for nodes in wanted {
                match certus_ca::workload_barrier(view, workload, nodes)? {
                    Some(barrier) => {
                        let add = format!("certus workload allow {workload} --on '{nodes}'");
                        self.skip(&format!("the workload {workload} on {nodes}"), barrier, [&add, &add]);
                    }
                    None => added.extend((!current.contains(nodes)).then(|| nodes.clone())),
                }
            }
            // In this order, a worker that both patterns cover keeps its certificate.
            if !added.is_empty() {
                self.show("workloads", workload, None, Some(format!("on {}", added.join(", "))));
                self.steps.push(FileStep::AllowWorkload { workload: workload.clone(), nodes: added });
            }
            let removed = Vec::from_iter(current.difference(wanted).cloned());
            if !removed.is_empty() {
                self.show("workloads", workload, Some(format!("on {}", removed.join(", "))), None);
                self.steps.push(FileStep::ForbidWorkload { workload: workload.clone(), nodes: removed });
            }
        }
        Ok(())
    }

    fn join_rules(
        &mut self,
        view: &dyn View,
        wanted: &BTreeMap<NodeId, AdmissionRule>,
        by: &SpiffeId,
    ) -> Result<(), StoreError> {
        let records = certus_ca::admission_rules(view)?;
        let current = BTreeMap::from_iter(records.iter().map(|record| (&record.rule.name, record)));
        self.note_shrinking("join rule", current.len(), wanted.len());
        let options = |rule: &AdmissionRule| {
            let lifetime_secs = rule.lifetime.map_or(0, |lifetime| lifetime.secs());
            let rule = v1::AdmissionRule {
                lifetime_secs,
                has_own_lifetime: lifetime_secs > 0,
                ..rules::to_wire(sorted(rule))
            };
            options(&rule, &by.cluster)
        };
        let in_force =
            records.iter().filter(|record| record.suspended_at.is_none()).map(|record| &record.rule);
        let retired = provider_keys::retired(&certus_ca::rule_versions(view)?, in_force);
        let mut steps = Vec::new();
        for (name, record) in current.iter().filter(|(name, _)| !wanted.contains_key(**name)) {
            // Its removal would close the checklist's task, and leave an attacker's workers running.
            if record.suspended_at.is_some() {
                self.skipped.push(format!("the join rule {name} is suspended after a compromise, and not in the file; remove it with its nodes: certus admit remove {name} --revoke"));
                continue;
            }
            self.show("admit", name, Some(join_rule::differing(&options(&record.rule), &[])), None);
            steps.push((*name, FileStep::RemoveRule((*name).clone())));
        }
        for (name, rule) in wanted {
            let record = current.get(name);
            if record
                .is_some_and(|record| record.suspended_at.is_none() && sorted(&record.rule) == sorted(rule))
            {
                continue;
            }
            let add = format!("certus admit add {name} --replace --reset …");
            if let Some(barrier) = certus_ca::join_rule_barrier(view, name)? {
                self.skip(
                    &format!("the join rule {name}"),
                    barrier,
                    ["certus admit confirm --unchanged-since TIME", &add],
                );
                continue;
            }
            let (before, after) = (record.map(|record| options(&record.rule)), options(rule));
            let new = join_rule::differing(&after, before.as_deref().unwrap_or_default());
            if !retired.is_disjoint(&provider_keys::of(rule)) {
                self.skipped.push(format!("the join rule {name} would accept a key or root again that was taken out; update the file, or set {new} with: {add}"));
                continue;
            }
            self.show("admit", name, before.map(|before| join_rule::differing(&before, &after)), Some(new));
            self.doubt(view, record.map(|record| &record.rule), rule)?;
            steps.push((name, FileStep::SetRule(Box::new(rule.clone()))));
        }
        // A change of the caller's own rule can log her out, which would refuse the steps after it.
        let own = certus_ca::admission(view, by)?.and_then(|admission| admission.rule);
        steps.sort_by_key(|(name, _)| Some(*name) == own.as_ref());
        self.steps.extend(steps.into_iter().map(|(_, step)| step));
        Ok(())
    }

    /// Notes how a changed join rule may admit more or fewer than its author expects.
    fn doubt(
        &mut self,
        view: &dyn View,
        before: Option<&AdmissionRule>,
        rule: &AdmissionRule,
    ) -> Result<(), StoreError> {
        let (name, conditions) = (&rule.name, |rule: &AdmissionRule, claim: &str| {
            rule.claims.iter().filter(|one| one.claim == claim).count()
        });
        if let Some(one) = rule.claims.iter().find(|one| conditions(rule, &one.claim) > 1) {
            self.notes.push(format!(
                "join rule {name}: a JWT must have all values of {}; if one is enough, use `claim_any`",
                one.claim
            ));
        }
        let Some(before) = before else { return Ok(()) };
        if let Some(one) =
            before.claims.iter().find(|one| conditions(rule, &one.claim) < conditions(before, &one.claim))
        {
            self.shrinks.push(format!("the join rule {name} loses a condition on the claim {}", one.claim));
        }
        let [was, is] = [before, rule].map(sorted).map(|rule| (rule.issuer, rule.audience, rule.claims));
        if was != is {
            let own = certus_ca::admitted(view)?.into_iter().filter(|(node, admission)| {
                node.identity.role == Role::Worker && admission.rule.as_ref() == Some(name)
            });
            let workers = Vec::from_iter(own.map(|(node, _)| node.identity.id.to_string()));
            self.notes.extend((!workers.is_empty()).then(|| {
                format!(
                    "join rule {name}: its workers renew only if their JWT matches the new rule: {}",
                    named(&workers)
                )
            }));
        }
        Ok(())
    }
}

/// The order of claims, names and groups means nothing.
fn sorted(rule: &AdmissionRule) -> AdmissionRule {
    let mut rule = rule.clone();
    rule.claims.iter_mut().for_each(|condition| condition.values.sort());
    rule.claims.sort_by(|first, second| (&first.claim, &first.values).cmp(&(&second.claim, &second.values)));
    rule.names.sort();
    rule.names.dedup();
    rule.groups.sort_by_cached_key(|group| {
        (group.name.clone(), group.condition.claim.clone(), group.condition.values.clone())
    });
    rule.groups.dedup();
    rule.login.iter_mut().for_each(|login| login.has_all_user_names = false);
    rule
}
