//! The compromises. Before each, the thief takes what the stolen key gives. Afterwards all of it must be useless.

use certus_ca::{Command, LifeCycleCommand};
use certus_pki::{Role, Validity};

use crate::events::fact;
use crate::matrix::Kind;
use crate::model::{Issuers, LONGEST, Model, Name, Status};
use crate::rows::{Habit, Slot, slots};
use crate::world::{ADMIN, Ca, World, admin, identity, settings};
use crate::{Checked, Variant};

/// The prefix of the thief's holders and credentials.
pub(crate) const LOOT: &str = "thief";

impl World {
    /// A manager can write in any name, also in that of the admin who will report it.
    pub(crate) fn compromise_manager(&mut self) -> Checked {
        let name = self.exposed_manager()?;
        self.loot(ADMIN, Some(&name))?;
        let (key, keeper) = (self.public_key(), self.managers[0].clone());
        self.renew(ADMIN)?;
        let forged = self.next_cert(ADMIN, key, &keeper)?;
        self.model.forge(forged);
        self.leave(&name);
        let remove = Command::RemoveManager { node: self.identity_of(&name), compromised: true, by: admin() };
        self.report(&name, Some(remove))
    }

    pub(crate) fn compromise_removed(&mut self) -> Checked {
        let is_retiring = |(_, issuers): &(&Name, &Issuers)| {
            let has_certs = issuers.retiring_since.is_some_and(|since| self.now() < since.plus(LONGEST));
            has_certs && !issuers.is_distrusted && issuers.listed_at.is_some()
        };
        let name = match self.model.record.issuers.iter().find(is_retiring) {
            Some((name, _)) => name.clone(),
            None => self.remove_manager()?,
        };
        self.report(&name, None)
    }

    /// The thief signs a certificate below each certificate that the manager's issuers ever had. Then the admin acts.
    fn report(&mut self, name: &str, mut remove: Option<Command>) -> Checked {
        for issuer in self.issuers.clone().iter().filter(|issuer| issuer.owner == name) {
            self.forge(issuer);
        }
        let (node, cert) = (self.identity_of(name), self.certs[self.model.holding[ADMIN]].id);
        let report =
            LifeCycleCommand::ReportCompromise { node, salt: self.secret(), cert, by: admin() }.into();
        let accepted = self.bundle.kept().accepted.clone();
        let unknown = certus_ca::distrust_unknown(&self.store, self.now(), accepted, &admin()).unwrap();
        if let Some(remove) = remove.take_if(|_| self.variant == Variant::Interrupted && unknown.is_none()) {
            self.commit(vec![remove], |model| model.compromise_manager(name, ADMIN))?;
            self.check()?;
            return self.commit(vec![report], fact(|model| model.report(ADMIN))).map(drop);
        }
        let compromise = |model: &mut Model| {
            model.report(ADMIN);
            model.compromise_manager(name, ADMIN)
        };
        self.commit(remove.into_iter().chain([report]).chain(unknown).collect(), compromise).map(drop)
    }

    pub(crate) fn compromise_operator(&mut self) -> Checked {
        let name = self.deputy.clone();
        self.loot(&name, None)?;
        let command = LifeCycleCommand::ReportOperator { node: self.identity_of(&name), by: admin() };
        self.commit(vec![command.into()], |model| model.report_operator(&name, ADMIN)).map(drop)
    }

    /// No earlier backup is restored afterwards: it has the stolen root, which nodes refuse.
    pub(crate) fn compromise_root(&mut self) -> Checked {
        let name = self.name(LOOT);
        let issuer = self.new_issuer(&name);
        self.model.forge_issuer(&name);
        self.forge(&issuer);
        self.backups.clear();
        self.replace_root(true)?;
        let adopted = &self.adopted.issuer.certificate().subject_der;
        let chain = &self.certs[self.model.holding[ADMIN]].chain;
        let is_below = |der: &Vec<u8>| certus_pki::Certificate::from_der(der).unwrap().issuer_der == *adopted;
        ensure!(!chain.iter().any(is_below), "nodes still present the adopted CA's cross-certificate");
        Ok(())
    }

    /// Takes a holder and a token of each kind in the name of an operator, and as a manager those of pods.
    fn loot(&mut self, operator: &str, manager: Option<&str>) -> Checked {
        let mut kinds: Vec<Kind> = slots().into_iter().map(|slot| slot.kind).collect();
        kinds.dedup();
        for kind in kinds {
            let by = match kind {
                Kind::Worker
                | Kind::Operator
                | Kind::JoiningManager
                | Kind::Service
                | Kind::Workload
                | Kind::RuleWorker
                | Kind::RulePod
                | Kind::RuleOperator
                | Kind::Manual => Some(operator),
                Kind::Pod | Kind::PodCertificate | Kind::Program => manager,
                // The effects list them by name, and each has a command of its own.
                Kind::Manager | Kind::ManagerPort | Kind::Adopted => None,
            };
            if let Some(by) = by {
                self.enrol(
                    &format!("{LOOT}-{kind:?}"),
                    Slot { kind, habit: Habit::Gone, is_exposed: false },
                    by,
                )?;
            }
        }
        self.admit_and_remove_rule(operator)?;
        self.open_tokens(operator, LOOT, |_, _| false)
    }

    fn forge(&mut self, ca: &Ca) {
        let (name, now) = (self.name(&format!("{LOOT}-forged")), self.now());
        let (kind, leaf) = if ca.issuer.is_for_services() {
            (Kind::Service, self.sign_names(&name, ca, Validity::starting(now, LONGEST)))
        } else {
            let plan =
                settings(LONGEST).plan(identity(Role::Worker, &name), self.public_key(), Vec::new(), now);
            (
                Kind::Worker,
                ca.issuer.sign_leaf(certus_pki::NodeSubject::Id, &plan, self.serial(), &*ca.key).unwrap(),
            )
        };
        let above = self.model.roots_above(ca.root).into_iter().take(3);
        let crosses = above.filter_map(|root| self.roots[root].1.clone());
        self.signed(&name, kind, ca, [leaf, ca.der()].into_iter().chain(crosses).collect(), false);
    }

    /// Checks that the commands and their remedies have ended all that the thief has on record.
    pub(crate) fn check_loot(&self) -> Checked {
        for (name, status) in self.model.survey().into_iter().filter(|(name, _)| name.starts_with(LOOT)) {
            let is_useless = matches!(status, Status::Revoked | Status::Closed | Status::Expired);
            ensure!(is_useless, "{name} is {status:?}, and no report has listed it");
        }
        Ok(())
    }
}
