//! Carries out the remedies that the report of an event prints.

use certus_ca::{Command, HolderKind, LifeCycleCommand, Outcome, ServiceCommand, Subject};
use certus_pki::{Reason, UnixTime};

use crate::Checked;
use crate::events::fact;
use crate::model::{Model, Name, Status, rule_of};
use crate::thief::LOOT;
use crate::world::{ADMIN, World, admin};

impl World {
    /// Does what the reports said. The admin knows her own holders and accounts, and when the event began.
    pub(crate) fn try_remedies(&mut self, began_at: UnixTime) -> Checked {
        while !self.to_do.is_empty() {
            // A service can renew only after its account was confirmed. The slowest remedy comes last.
            self.to_do.sort_by_key(|effect| {
                (
                    !matches!(effect.subject, Subject::Account | Subject::Rule | Subject::AdmissionRule),
                    effect.outcome == Outcome::NeedsNewRoot,
                )
            });
            let effect = self.to_do.remove(0);
            let (loot, own): (Vec<Name>, Vec<Name>) =
                self.names_in(&effect).into_iter().partition(|name| name.starts_with(LOOT));
            match (effect.subject, effect.outcome) {
                (Subject::Account, Outcome::Suspended) => {
                    self.confirm(&own, began_at)?;
                    loot.iter().try_for_each(|account| self.revoke_all(account))?;
                }
                (Subject::Rule, Outcome::Suspended) => {
                    if self.below(2) == 0 {
                        self.confirm_rules(began_at)?;
                    }
                    for rule in loot.iter().chain(&own) {
                        match self.model.right(rule) {
                            Status::Suspended if loot.contains(rule) => self.revoke_all(rule)?,
                            Status::Suspended => self.allow(rule.trim_end_matches(&rule_of("")), ADMIN)?,
                            _ => {}
                        }
                    }
                }
                (Subject::AdmissionRule, Outcome::Suspended) => self.review_rules(&loot, began_at)?,
                (Subject::Holder(_), Outcome::Listed) => {
                    for name in loot {
                        if !self.has_ended(&name) {
                            self.revoke(&name, Reason::PrivilegeWithdrawn)?;
                        }
                    }
                }
                (
                    Subject::Holder(HolderKind::Service | HolderKind::PodCertificate | HolderKind::Manual),
                    Outcome::Distrusted | Outcome::Renews,
                ) => {
                    for name in own {
                        if self.is_present(&name) && self.model.may_renew(&name) {
                            self.renew(&name)?;
                        }
                    }
                }
                (Subject::Verifier, Outcome::ReplacesRoot | Outcome::ReplacesFormerRoot) => {
                    self.model.replace_files()
                }
                (Subject::Verifier, Outcome::NeedsNewRoot) => {
                    self.require_rotation()?;
                    self.finish()?;
                    self.model.replace_files();
                }
                (Subject::Verifier, Outcome::RootOffline) => self.bring_root_online()?,
                // The thief of this test neither changes terms nor steals a machine, and no worker keeps a verifier's files.
                (_, Outcome::Changed | Outcome::StillOpen | Outcome::LosesWorker | Outcome::Unrecorded) => {}
                // Its nodes have no addresses, and its chains have room for all roots but an undone one.
                (Subject::Holder(HolderKind::Manager), Outcome::Revoked) | (_, Outcome::LosesRoot) => {}
                // A list of an adopted CA is a file of the managers, not a row. The tests of `cluster crl --add` try this remedy.
                (Subject::Verifier, Outcome::NoList) => {}
                // The model distrusts all issuers of a manager together. The tests of `cert revoke --intermediate` try this remedy.
                (Subject::Verifier, Outcome::ListCannotGrow | Outcome::ManagerUnlisted) => {}
                // `withdrawal/company.rs` tries this remedy.
                (Subject::Verifier, Outcome::TrustsSignature) => {}
                // `finish` tries this remedy.
                (Subject::Holder(HolderKind::Service | HolderKind::Manual), Outcome::BelowFormerRoot) => {}
                (
                    Subject::Account
                    | Subject::Rule
                    | Subject::AdmissionRule
                    | Subject::Issuer
                    | Subject::AdoptedCa,
                    Outcome::Listed,
                ) if loot.is_empty() => {}
                _ => return Err(format!("the remedy of {effect:?} has no row")),
            }
        }
        Ok(())
    }

    /// Confirms the rules that are older than the event by their time.
    fn confirm_rules(&mut self, unchanged_since: UnixTime) -> Checked {
        let confirmed = |model: &mut Model| {
            let own = model
                .record
                .rights
                .iter_mut()
                .filter(|(name, _)| name.ends_with(&rule_of("")) && !name.starts_with(LOOT));
            own.filter(|(_, rule)| rule.status == Status::Suspended)
                .for_each(|(_, rule)| rule.status = Status::Valid);
        };
        let command = Command::Service(ServiceCommand::ConfirmRules { unchanged_since, by: admin() });
        self.commit(vec![command], fact(confirmed)).map(drop)
    }

    /// Confirms the accounts that are older than the event: one by one, or all by their time.
    fn confirm(&mut self, accounts: &[Name], began_at: UnixTime) -> Checked {
        let confirm = |account, unchanged_since| {
            LifeCycleCommand::Confirm { account, unchanged_since, by: admin() }.into()
        };
        let singly = accounts.iter().filter_map(|name| match self.credentials[name].0 {
            certus_ca::Credential::Account(account) => Some(confirm(Some(account), None)),
            _ => None,
        });
        let mut commands: Vec<Command> = singly.collect();
        if commands.is_empty() || self.below(2) == 0 {
            commands = vec![confirm(None, Some(began_at))];
        }
        let confirmed = |model: &mut Model| {
            accounts
                .iter()
                .for_each(|name| model.record.rights.get_mut(name).unwrap().status = Status::Valid);
        };
        self.commit(commands, fact(confirmed)).map(drop)
    }
}
