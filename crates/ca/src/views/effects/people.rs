//! Reports the access rules and join rules that name a blocked person, and the grants that end or outlast their author.

use std::collections::BTreeSet;

use certus_pki::{AccessTarget, Allow, ServiceName};
use certus_subjects::access::{self, GRANTS};
use certus_subjects::blocks::{self, BLOCKS, Block, BlockTarget};
use certus_subjects::rules;
use certus_subjects::store::StoreError;

use super::{Comparison, Suspects};
use crate::views::report::{Outcome, Subject};

impl Comparison<'_> {
    pub(super) fn new_blocks(&self) -> Result<Vec<Block>, StoreError> {
        let mut new = Vec::new();
        for block in self.written(BLOCKS)? {
            if blocks::block(self.before, &block.target)?.is_none() {
                new.push(block);
            }
        }
        Ok(new)
    }

    pub(super) fn access_of_people(&mut self, suspects: &Suspects) -> Result<(), StoreError> {
        if self.after.has_written(GRANTS.span()) || !suspects.operators.is_empty() {
            let left = access::all_grants(self.after)?;
            for grant in access::all_grants(self.before)?.into_iter().filter(|grant| self.now < grant.until) {
                let outcome =
                    match left.iter().any(|other| (&other.to, &other.from) == (&grant.to, &grant.from)) {
                        true => suspects.operators.contains(&grant.by).then_some(Outcome::Listed),
                        false => Some(Outcome::Revoked),
                    };
                outcome.into_iter().for_each(|outcome| {
                    self.report.add(
                        Subject::AccessGrant,
                        outcome,
                        rule_name(&grant.from, &grant.to),
                        grant.at,
                    )
                });
            }
        }
        let (mut ids, mut values) = (Vec::new(), BTreeSet::new());
        for block in self.new_blocks()? {
            ids.extend(blocks::blocked_clients(self.before, &block)?.into_iter().map(Allow::from));
            if let BlockTarget::Address(address) = &block.target {
                values.insert(address.clone());
            }
            for subject in block.subjects.iter().filter(|_| block.is_person) {
                values.extend(blocks::addresses(self.before, subject)?);
            }
        }
        if !ids.is_empty() {
            self.access_naming(&ids)?;
        }
        if !values.is_empty() {
            self.join_rules_naming(&values)?;
        }
        Ok(())
    }

    fn access_naming(&mut self, ids: &[Allow]) -> Result<(), StoreError> {
        let is_named = |from: &Allow| from.conditions().into_iter().any(|condition| ids.contains(condition));
        for (to, rule) in access::all_rules(self.after)?.iter() {
            if rule.is_valid_at(self.now) && is_named(&rule.from) {
                self.report.add(
                    Subject::AccessRule,
                    Outcome::NamesBlocked,
                    rule_name(&rule.from, to),
                    self.now,
                );
            }
        }
        for grant in access::all_grants(self.after)? {
            if self.now < grant.until && is_named(&grant.from) {
                self.report.add(
                    Subject::AccessGrant,
                    Outcome::NamesBlocked,
                    rule_name(&grant.from, &grant.to),
                    grant.at,
                );
            }
        }
        Ok(())
    }

    fn join_rules_naming(&mut self, addresses: &BTreeSet<String>) -> Result<(), StoreError> {
        for record in rules::admission_rules(self.after)? {
            let conditions =
                record.rule.claims.iter().chain(record.rule.groups.iter().map(|group| &group.condition));
            if conditions
                .flat_map(|condition| &condition.values)
                .any(|value| addresses.contains(&value.to_lowercase()))
            {
                self.report.add(
                    Subject::AdmissionRule,
                    Outcome::NamesBlocked,
                    &record.rule.name,
                    record.set_at,
                );
            }
        }
        Ok(())
    }
}

fn rule_name(from: &Allow, to: &AccessTarget) -> String {
    format!("{from} -> {}{to}", ServiceName::PREFIX)
}
