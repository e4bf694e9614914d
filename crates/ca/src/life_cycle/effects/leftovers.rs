//! Lists what stays in force although an intruder may use it: open tokens, the files of programs, and changed terms and settings.

use std::collections::{BTreeMap, BTreeSet};

use certus_pki::{Role, SpiffeId};

use super::{Comparison, Suspects};
use crate::life_cycle::report::{Outcome, Subject};
use crate::read::{self, AnyToken, Holder, Permit};
use crate::record::{
    Event, LifeCycleEvent, NodeRecord, NodeState, ServiceAccount, ServiceCert, ServiceHolder,
};
use crate::store::{StoreError, Table};
use crate::tables::{META_SERVICE_ACCOUNT, META_SERVICE_CERT};

impl Comparison<'_> {
    /// Reports the open tokens with which revoked workers or ended accounts were admitted. Their machines may
    /// still have them.
    pub(super) fn open_tokens_of_revoked(&mut self) -> Result<(), StoreError> {
        let nodes = self.written::<NodeRecord>(Table::Nodes, &[])?.into_iter();
        let nodes =
            nodes.filter(|node| node.state != NodeState::Active && node.identity.role != Role::Manager);
        let mut tokens: BTreeSet<_> = nodes.filter_map(|node| node.admitted_by).collect();
        let accounts = self.written::<ServiceAccount>(Table::Meta, META_SERVICE_ACCOUNT)?.into_iter();
        tokens.extend(
            accounts.filter(|account| account.deactivated_at.is_some()).map(|account| account.id.token),
        );
        for id in tokens {
            if let Some(token) = AnyToken::read(self.after, &id)?
                && read::permits(self.after, token.credential(), self.now)? == Permit::Open
            {
                self.report.add(subject_of(&token), Outcome::StillOpen, id, self.now);
            }
        }
        Ok(())
    }

    /// Reports the programs of revoked workers. They run on with their last CRLs and roots.
    pub(super) fn programs_of_revoked(&mut self) -> Result<(), StoreError> {
        for cert in self.written::<ServiceCert>(Table::Meta, META_SERVICE_CERT)? {
            if let ServiceHolder::Program { node, .. } = &cert.holder
                && cert.replaced_by.is_none()
                && read::active_parent(self.after, node)?.is_none()
            {
                let program = Holder::Service(cert);
                self.report.add(Subject::Verifier, Outcome::LosesWorker, program.name(), program.since());
            }
        }
        Ok(())
    }

    /// Returns the nodes that rules admitted while one of `operators` had set them last. Only the audit log has the
    /// rules that were removed or replaced since.
    pub(super) fn admitted_by_rules_of(
        &self,
        operators: &BTreeSet<SpiffeId>,
    ) -> Result<BTreeSet<SpiffeId>, StoreError> {
        let mut rules = BTreeSet::new();
        let mut nodes = BTreeSet::new();
        read::each_change(self.before, |record| match record.event {
            Event::LifeCycle(LifeCycleEvent::RuleSet { rule }) => {
                rules.remove(&rule.name);
                rules.extend(record.by.is_some_and(|by| operators.contains(&by)).then_some(rule.name));
            }
            Event::LifeCycle(LifeCycleEvent::AdmittedByRule { node, rule: Some(rule), .. })
                if rules.contains(&rule) =>
            {
                nodes.insert(node);
            }
            _ => {}
        })?;
        Ok(nodes)
    }

    /// Reports the tokens and settings that an intruder may have changed. Only a compromise reads the audit
    /// log for this.
    pub(super) fn changes_of_intruder(&mut self, suspects: &Suspects) -> Result<(), StoreError> {
        if suspects.since.is_none() && !suspects.is_compromise {
            return Ok(());
        }
        let mut tokens = BTreeMap::new();
        let mut settings = BTreeMap::new();
        read::each_change(self.before, |record| {
            let is_suspect = suspects.since.is_some_and(|since| record.at >= since)
                || record.by.is_some_and(|by| suspects.operators.contains(&by));
            match record.event {
                _ if !is_suspect => None,
                Event::LifeCycle(
                    LifeCycleEvent::TermsChanged { token, .. }
                    | LifeCycleEvent::TermsAndRangesChanged { token, .. },
                ) => tokens.insert(token, record.at),
                Event::LifeCycle(LifeCycleEvent::SettingsChanged { .. }) => {
                    settings.insert("lifetimes and key type", record.at)
                }
                Event::PolicyChanged { .. } => {
                    settings.insert("--recover-within and --forget-after", record.at)
                }
                Event::LifeCycle(
                    LifeCycleEvent::RootSigned { .. } | LifeCycleEvent::RootSignatureRemoved,
                ) => settings.insert("the company's signature in `cluster status`", record.at),
                Event::LifeCycle(LifeCycleEvent::NodeSubjectSet { .. }) => {
                    settings.insert("--node-subject", record.at)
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
