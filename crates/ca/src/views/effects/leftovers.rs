//! Reports what stays valid although an attacker may use it: open tokens, applications' files, changed terms and settings.

use std::collections::{BTreeMap, BTreeSet};

use certus_pki::{Role, SpiffeId};
use certus_subjects::apps::{self, ACCOUNTS, SERVICE_CERTS, ServiceHolder};
use certus_subjects::audit::{self, Event, LifeCycleEvent};
use certus_subjects::blocks::{self, BLOCKS, BlockTarget};
use certus_subjects::checklist::Task;
use certus_subjects::cluster;
use certus_subjects::history::History;
use certus_subjects::journal::{self, Restore};
use certus_subjects::nodes::{self, CERTS, Holder, HolderKind, NODES, NodeState, Target};
use certus_subjects::rules::{self, AdmissionRule};
use certus_subjects::store::StoreError;
use certus_subjects::suspensions::{self, Credential, Permit};
use certus_subjects::tokens::{self, AnyToken, Selection};

use super::{Comparison, Suspects};
use crate::command::Command;
use crate::command::life_cycle::LifeCycleCommand;
use crate::command::service::ServiceCommand;
use crate::views::report::{Outcome, Subject};

impl Comparison<'_> {
    /// Reports the open tokens that enrolled revoked workers or deactivated accounts. Their machines may still
    /// have those tokens. Such a token stays open only while a manager lacks the feature `safe-defaults`.
    pub(super) fn open_tokens_of_revoked(&mut self) -> Result<(), StoreError> {
        if cluster::uses(self.after, certus_pki::Feature::SafeDefaults)? {
            return Ok(());
        }
        let nodes = self.written(NODES)?.into_iter();
        let nodes = nodes.filter(|node| {
            matches!(node.state, NodeState::Revoked { reason, .. } if !tokens::is_planned(reason))
                && node.identity.role != Role::Manager
        });
        let mut tokens: BTreeSet<_> = nodes.filter_map(|node| node.admitted_by).collect();
        let accounts = self.written(ACCOUNTS)?.into_iter();
        tokens.extend(
            accounts.filter(|account| account.deactivated_at.is_some()).map(|account| account.id.token),
        );
        for id in tokens {
            if let Some(token) = AnyToken::read(self.after, &id)?
                && suspensions::permits(self.after, token.credential(), self.now)? == Permit::Open
            {
                self.report.add(subject_of(&token), Outcome::StillOpen, id, self.now);
            }
        }
        Ok(())
    }

    /// Reports the operators of a revoked join token who stay active: the caller, and those who have joined again. After a
    /// compromise, also reports those whom an approval has recorded: a restore may have lost the suspect's token for them.
    pub(super) fn former_holders_of_revoked(&mut self, commands: &[Command]) -> Result<(), StoreError> {
        let mut former = BTreeSet::new();
        for command in commands {
            if let Command::LifeCycle(LifeCycleCommand::ReportOperator { node, .. }) = command
                && let Some(restore) = self.first_restore_of(node)?
            {
                let recorded = journal::recorded_since(self.before, restore.at)?.into_iter();
                let recorded = recorded.filter_map(|(subject, _)| subject.parse::<SpiffeId>().ok());
                former.extend(recorded.filter(|node| node.role == Role::Client));
            }
            let Command::LifeCycle(LifeCycleCommand::RevokeAll { selection: Selection::Token(id), .. }) =
                command
            else {
                continue;
            };
            if tokens::token(self.before, id)?.is_some_and(|token| token.role == Role::Client) {
                former
                    .extend(History::of(self.before)?.enrolled_by(id)?.into_iter().map(|node| node.identity));
            }
        }
        for node in former {
            if nodes::node(self.after, &node)?.is_some_and(|record| record.state == NodeState::Active)
                && let Some(holder) = nodes::node_holder(self.after, &node)?
            {
                self.add_staying(&holder);
            }
        }
        Ok(())
    }

    fn add_staying(&mut self, holder: &Holder) {
        self.report.add(Subject::Holder(holder.kind()), Outcome::StillOpen, holder.name(), holder.since());
    }

    /// Returns the first restore that may have lost changes of `operator`.
    fn first_restore_of(&self, operator: &SpiffeId) -> Result<Option<Restore>, StoreError> {
        let record = nodes::node(self.before, operator)?;
        let joined_at = record.and_then(|record| record.admitted_by.map(|_| record.admitted_at));
        let mut restores = journal::restores(self.before)?.into_iter();
        Ok(restores.find(|restore| joined_at.is_none_or(|at| at <= restore.at)))
    }

    /// Reports the accounts and rules through which the owners of revoked certificates can get new certificates.
    pub(super) fn sources_of_revoked(&mut self) -> Result<(), StoreError> {
        let mut open = BTreeSet::new();
        for cert in self.written(SERVICE_CERTS)? {
            match &cert.holder {
                _ if cert.revoked.is_none() => {}
                ServiceHolder::Account { account, .. } => {
                    open.insert((Subject::Account, Credential::Account(*account), account.to_string()));
                }
                ServiceHolder::Workload { node, workload }
                    if apps::active_parent(self.after, node)?.is_some() =>
                {
                    let rules = apps::workload_rules(self.after, Some(workload))?.into_iter();
                    let rules = rules.filter(|rule| rule.matches(&node.id));
                    open.extend(
                        rules.map(|rule| (Subject::Rule, Credential::Rule(rule.id()), rule.to_string())),
                    );
                }
                _ => {}
            }
        }
        for cert in self.written(CERTS)?.into_iter().filter(|cert| cert.revoked.is_some()) {
            let is_active =
                nodes::node(self.after, &cert.node)?.is_some_and(|node| node.state == NodeState::Active);
            if let Some(rule) = rules::admission(self.after, &cert.node)?
                .and_then(|admission| admission.rule)
                .filter(|_| is_active)
            {
                open.insert((
                    Subject::AdmissionRule,
                    Credential::Admission(AdmissionRule::id_of(&rule)),
                    rule.to_string(),
                ));
            }
        }
        for (subject, credential, name) in open {
            if suspensions::permits(self.after, credential, self.now)? == Permit::Open {
                self.report.add(subject, Outcome::StillOpen, name, self.now);
            }
        }
        Ok(())
    }

    /// Reports the nodes that still have a valid certificate with the id or a SAN of a revoked certificate.
    pub(super) fn nodes_with_revoked_names(&mut self) -> Result<(), StoreError> {
        let certs = self.written(CERTS)?.into_iter();
        let mut nodes: BTreeSet<SpiffeId> =
            certs.filter(|cert| cert.revoked.is_some()).map(|cert| cert.node).collect();
        let mut names = Vec::new();
        for cert in self.written(SERVICE_CERTS)? {
            // Revoking a worker is not aimed at the SANs of its applications.
            let is_with_worker = match &cert.holder {
                ServiceHolder::Program { node, .. } => apps::active_parent(self.after, node)?.is_none(),
                _ => false,
            };
            names.extend(cert.names.into_iter().filter(|_| cert.revoked.is_some() && !is_with_worker));
        }
        if !names.is_empty() {
            let workers = nodes::active_of_role(self.after, Role::Worker)?.into_iter();
            nodes.extend(
                workers
                    .filter(|node| node.sans.iter().any(|name| names.contains(name)))
                    .map(|node| node.identity),
            );
        }
        for node in nodes {
            if !nodes::live_certs(self.after, &node, self.now)?.is_empty()
                && let Some(holder) = nodes::node_holder(self.before, &node)?
            {
                self.add_staying(&holder);
            }
        }
        Ok(())
    }

    /// Reports the applications of revoked workers. They keep running with their last CRLs and roots.
    pub(super) fn programs_of_revoked(&mut self) -> Result<(), StoreError> {
        for cert in self.written(SERVICE_CERTS)? {
            if let ServiceHolder::Program { node, .. } = &cert.holder
                && cert.replaced_by.is_none()
                && apps::active_parent(self.after, node)?.is_none()
            {
                let program = Holder::Service(cert);
                self.report.add(Subject::Verifier, Outcome::LosesWorker, program.name(), program.since());
            }
        }
        Ok(())
    }

    /// Reports the revoked or blocked parties that may have valid certificates from between a backup and its restore.
    pub(super) fn lost_certificates_of_revoked(&mut self, commands: &[Command]) -> Result<(), StoreError> {
        let longest = cluster::cluster_state(self.before)?.map(|cluster| cluster.longest_lifetime());
        let Some((restore, longest)) = journal::restores(self.before)?.pop().zip(longest) else {
            return Ok(());
        };
        let until = restore.at.plus(longest);
        if until < self.now {
            return Ok(());
        }
        let mut holders = Vec::new();
        for node in self.written(NODES)? {
            let Some(holder) = nodes::node_holder(self.before, &node.identity)? else { continue };
            let was_active = matches!(&holder, Holder::Node(_, was) if was.state == NodeState::Active);
            // A worker that has reported its journal has reported its receipts. A worker that has joined since has none.
            let is_known = restore.at < node.admitted_at
                || journal::has_returned(self.before, &node.identity, restore.generation)?;
            if was_active
                && node.state != NodeState::Active
                && node.identity.role != Role::Manager
                && !is_known
            {
                holders.push((holder.kind(), holder.name()));
            }
        }
        for account in self.written(ACCOUNTS)? {
            if account.deactivated_at.is_some() && account.created_at < restore.at {
                holders.push((HolderKind::Service, account.id.to_string()));
            }
        }
        for block in self.written(BLOCKS)? {
            let kind = match &block.target {
                BlockTarget::Subject(_) => HolderKind::Worker,
                BlockTarget::Address(_) if blocks::block(self.before, &block.target)?.is_some() => continue,
                BlockTarget::Address(_) => HolderKind::Operator,
                BlockTarget::Id(id) => {
                    // The first loop has handled the nodes that have a record.
                    let was = nodes::node(self.before, id)?;
                    if id.role == Role::Manager
                        || was
                            .is_some_and(|was| was.state == NodeState::Active || restore.at < was.admitted_at)
                    {
                        continue;
                    }
                    if id.role == Role::Client { HolderKind::Operator } else { HolderKind::Worker }
                }
            };
            holders.push((kind, block.target.to_string()));
        }
        for command in commands {
            holders.extend(self.lost_holders(command, &restore)?);
        }
        let absent = self.absent_workers(commands, &restore)?;
        holders.extend(absent.into_iter().map(|worker| (HolderKind::Program, format!("on {}", worker.id))));
        for (kind, name) in holders {
            self.report.add(Subject::Holder(kind), Outcome::Unrecorded, name, self.now);
            self.report.extend_until(Subject::Holder(kind), Outcome::Unrecorded, until);
        }
        Ok(())
    }

    /// Describes the owners that `command` revokes by their origin. The database lacks those enrolled after the backup.
    fn lost_holders(
        &self,
        command: &Command,
        restore: &Restore,
    ) -> Result<Option<(HolderKind, String)>, StoreError> {
        let kind_of = |role| if role == Role::Client { HolderKind::Operator } else { HolderKind::Worker };
        let Command::LifeCycle(command) = command else { return Ok(None) };
        Ok(match command {
            LifeCycleCommand::RemoveRule { name, revoke, .. } => {
                let role =
                    rules::admission_rule(self.before, name)?.map_or(Role::Worker, |record| record.rule.role);
                (*revoke || role == Role::Client).then(|| (kind_of(role), format!("by the rule {name}")))
            }
            LifeCycleCommand::RevokeAll { selection: Selection::Token(id), .. } => {
                let kind = match AnyToken::read(self.before, id)? {
                    Some(AnyToken::Node(token)) if token.role != Role::Manager => {
                        journal::first_lost_use(self.before, &token)?.map(|_| kind_of(token.role))
                    }
                    Some(AnyToken::Service(token)) => {
                        (token.created_at <= restore.at).then_some(HolderKind::Service)
                    }
                    _ => None,
                };
                kind.map(|kind| (kind, format!("by the token {id}")))
            }
            LifeCycleCommand::ReportOperator { node, .. } => self
                .first_restore_of(node)?
                .map(|_| (HolderKind::Operator, format!("enrolled by {}", node.id))),
            LifeCycleCommand::RevokeAll { selection: Selection::Services, .. } => {
                Some((HolderKind::Service, "of any account".to_owned()))
            }
            _ => None,
        })
    }

    /// Returns the workers with unreported receipts whose applications or workloads lose a right by `commands`.
    fn absent_workers(&self, commands: &[Command], restore: &Restore) -> Result<Vec<SpiffeId>, StoreError> {
        let (mut parents, mut rules, mut tokens) = (BTreeSet::new(), Vec::new(), Vec::new());
        for command in commands {
            match command {
                Command::Revoke { target: Target::Cert(cert), .. } => parents.extend(
                    apps::service_cert(self.before, cert)?.and_then(|cert| cert.holder.parent().cloned()),
                ),
                Command::Service(ServiceCommand::RevokeNamed { name, .. }) => {
                    let certs = apps::service_certs_meant_by(self.before, name, self.now)?;
                    parents.extend(certs.iter().filter_map(|cert| cert.holder.parent().cloned()));
                }
                Command::Service(ServiceCommand::ForbidWorkload { workload, nodes, .. }) => {
                    let all = apps::workload_rules(self.before, Some(workload))?.into_iter();
                    rules.extend(all.filter(|rule| nodes.is_empty() || nodes.contains(&rule.nodes)));
                }
                Command::LifeCycle(LifeCycleCommand::SetTerms { token, .. }) => tokens.push(*token),
                _ => {}
            }
        }
        let mut absent = Vec::new();
        if parents.len() + rules.len() + tokens.len() > 0 {
            for worker in journal::not_returned(self.before, restore)? {
                let token = nodes::node(self.before, &worker)?.and_then(|record| record.admitted_by);
                if parents.contains(&worker)
                    || rules.iter().any(|rule| rule.matches(&worker.id))
                    || token.is_some_and(|token| tokens.contains(&token))
                {
                    absent.push(worker);
                }
            }
        }
        Ok(absent)
    }

    /// Returns the nodes enrolled by join rules that one of `operators` had set last, or by those operators' hand-overs.
    /// Only the audit log has the rules that were removed or replaced since.
    pub(super) fn admitted_by_rules_of(
        &self,
        operators: &BTreeSet<SpiffeId>,
    ) -> Result<BTreeSet<SpiffeId>, StoreError> {
        let mut rules = BTreeSet::new();
        let mut nodes = BTreeSet::new();
        audit::each_change(self.before, |record| match record.event {
            Event::LifeCycle(LifeCycleEvent::RuleSet { rule }) => {
                rules.remove(&rule.name);
                rules.extend(record.by.is_some_and(|by| operators.contains(&by)).then_some(rule.name));
            }
            Event::LifeCycle(LifeCycleEvent::AdmittedByRule { node, rule: Some(rule), .. })
                if rules.contains(&rule) =>
            {
                nodes.insert(node);
            }
            Event::LifeCycle(LifeCycleEvent::HandedOver { node, .. }) => {
                nodes.extend(record.by.is_some_and(|by| operators.contains(&by)).then_some(node));
            }
            _ => {}
        })?;
        Ok(nodes)
    }

    /// Reports the tokens and settings that an attacker may have changed. Reads the audit log, but only after
    /// a compromise.
    pub(super) fn changes_of_intruder(&mut self, suspects: &Suspects) -> Result<(), StoreError> {
        if suspects.since.is_none() && !suspects.is_compromise {
            return Ok(());
        }
        let mut tokens = BTreeMap::new();
        let mut settings = BTreeMap::new();
        audit::each_change(self.before, |record| {
            let is_suspect = suspects.includes(&record);
            match record.event {
                _ if !is_suspect => None,
                Event::LifeCycle(
                    LifeCycleEvent::TermsChanged { token, .. }
                    | LifeCycleEvent::TermsAndRangesChanged { token, .. },
                ) => tokens.insert(token, record.at),
                Event::LifeCycle(LifeCycleEvent::SettingsChanged { .. }) => {
                    settings.insert("lifetimes and key type", record.at)
                }
                Event::PolicyChanged { .. } | Event::PolicySet(_) => {
                    settings.insert("--recover-within, --forget-after and --archive-after", record.at)
                }
                Event::LifeCycle(
                    LifeCycleEvent::RootSigned { .. } | LifeCycleEvent::RootSignatureRemoved,
                ) => settings.insert("the external CA's signature in `cluster status`", record.at),
                Event::LifeCycle(LifeCycleEvent::NodeSubjectSet { .. }) => {
                    settings.insert("--node-subject", record.at)
                }
                Event::LifeCycle(LifeCycleEvent::StepEnded { name, .. })
                    if name == Task::RevokeSignatures.name() =>
                {
                    settings.insert(
                        "the task revoke-signatures: ask the external CA what it has revoked",
                        record.at,
                    )
                }
                Event::PublicUrlChanged { .. } => settings.insert("--url", record.at),
                Event::LifeCycle(LifeCycleEvent::WebhookChanged { .. }) => {
                    settings.insert("--notify-file", record.at)
                }
                _ => None,
            };
        })?;
        for (id, at) in tokens {
            if let Some(token) = AnyToken::read(self.after, &id)? {
                self.report.add(subject_of(&token), Outcome::Changed, id, at);
            }
        }
        settings
            .into_iter()
            .for_each(|(name, at)| self.report.add(Subject::Setting, Outcome::Changed, name, at));
        Ok(())
    }
}

fn subject_of(token: &AnyToken) -> Subject {
    match token {
        AnyToken::Node(_) => Subject::Token,
        AnyToken::Service(_) => Subject::ServiceToken,
    }
}
