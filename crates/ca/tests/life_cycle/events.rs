//! The events, as an operator runs them: the commands, then the remedies that they print.

use std::sync::Arc;

use certus_ca::{
    BeginGeneration, Command, JournalRow, LifeCycleCommand, Outcome, Refusal, RotateRoot, RuleRefusal,
    ServiceCommand, Subject, Target, Withdrawal,
};
use certus_pki::defaults::ROOT_OVERLAP;
use certus_pki::{CaPlan, Grant, Lifetime, Reason, Role, Sha256, UnixTime};

use crate::checks::own_name;
use crate::matrix::{Event, Kind};
use crate::model::{CertNumber, LONGEST, Model, Name, Status, rule_of};
use crate::population::role;
use crate::rows::Habit::{Deaf, Gone, Listens};
use crate::rows::credential_row;
use crate::tasks::MONTH;
use crate::world::{ADMIN, Backup, Ca, World, admin, cluster, identity, settings};
use crate::{Checked, Variant};

/// Certificates that were signed 40 days before it expire meanwhile, and can still renew.
const OUTAGE: Lifetime = Lifetime::from_days(55);
/// A certificate that was signed 40 days ago outlives two of these.
const SHORT: Lifetime = Lifetime::from_days(33);

/// A fact after which the command need not list anybody.
pub(crate) fn fact(change: impl FnOnce(&mut Model)) -> impl FnOnce(&mut Model) -> Vec<Name> {
    |model| {
        change(model);
        Vec::new()
    }
}

impl World {
    /// A cluster that is 40 days old, with a backup of its first day. The first manager has replaced its issuer.
    pub(crate) fn populated(seed: u64, variant: Variant) -> Checked<World> {
        let mut world = World::initialised(seed, variant)?;
        let slot = crate::rows::Slot { kind: Kind::JoiningManager, habit: Gone, is_exposed: false };
        let keeper = world.enrol("keeper", slot, ADMIN)?;
        world.enlist(&keeper)?;
        world.managers.swap(0, 1);
        world.replenish()?;
        let founder = world.managers[1].name.clone();
        world.managers[1].for_nodes = world.new_issuer(&founder);
        world.apply(Command::AddIssuer {
            der: world.managers[1].for_nodes.der(),
            by: identity(Role::Manager, &founder),
        })?;
        world.follow()?;
        world.back_up();
        world.bundle_away = world.bundle.clone();
        world.wait(Lifetime::from_days(40));
        world.settle()?;
        world.replenish()?;
        world.check_settled()?;
        Ok(world)
    }

    /// Runs an event after a backup. Checks at once, and again when all have reacted and the remedies were tried.
    pub(crate) fn run(&mut self, event: Event) -> Checked {
        self.replenish()?;
        self.back_up();
        self.wait(Lifetime::from_minutes(10));
        if self.variant == Variant::ManagerOff && self.off.is_none() && self.managers.len() > 2 {
            let place = 1 + self.below(2);
            self.off = Some(self.managers[place].name.clone());
        }
        let began_at = self.now();
        self.committed.clear();
        self.cause(event)?;
        let has_row = self.committed.contains(&event)
            || matches!(
                event,
                Event::Outage
                    | Event::Month
                    | Event::RemoveOperator
                    | Event::AwaitSignature
                    | Event::FinishUnsigned
            );
        ensure!(has_row, "no command has this event as its row");
        self.check()?;
        self.settle()?;
        if !self.to_do.is_empty() {
            self.try_remedies(began_at)?;
            self.settle()?;
        }
        self.check_loot()?;
        self.check_settled()
    }

    /// Lets a month pass, after the manager that was off and the node that was away have come back.
    pub(crate) fn pass_month(&mut self) -> Checked {
        self.come_back()?;
        self.wait(MONTH);
        self.settle()
    }

    fn come_back(&mut self) -> Checked {
        if self.off.take().is_some() {
            self.settle()?;
        }
        if self.bundle_away.epoch() != self.bundle.epoch() {
            self.bundle_away = self.whole_bundle_after(&self.bundle_away)?;
            self.check_other_node("a node that was away", &self.bundle_away)?;
        }
        Ok(())
    }

    fn cause(&mut self, event: Event) -> Checked {
        match event {
            Event::JoinManager => self.join_manager(),
            Event::RemoveManager => self.remove_manager().map(drop),
            Event::CompromiseManager => self.compromise_manager(),
            Event::CompromiseRemoved => self.compromise_removed(),
            Event::Rotate => self.finish().and_then(|()| self.replace_root(false)),
            Event::Finish => self.require_rotation().and_then(|()| self.finish()),
            Event::ForceFinish => {
                self.require_rotation()?;
                let command =
                    Command::FinishRootRotation { signing: self.root().issuer.key_hash(), by: admin() };
                self.commit(vec![command], fact(|model| model.record.former = None)).map(drop)
            }
            Event::SignRoot => self.sign_root(),
            Event::AwaitSignature => {
                self.finish()?;
                self.sign_root()?;
                self.settle()?;
                self.replace_root(false)
            }
            Event::FinishUnsigned => {
                self.cause(Event::AwaitSignature)?;
                self.settle()?;
                self.cause(Event::ForceFinish)
            }
            Event::ExpireSignature => self.expire_signature(),
            Event::RemoveSignature => self.remove_signature(),
            Event::Undo => {
                // Managers refuse to undo a root that the company has signed.
                if self.model.record.signatures.contains_key(&self.model.record.signing) {
                    self.finish()?;
                }
                self.require_rotation()?;
                let command =
                    Command::UndoRootRotation { signing: self.root().issuer.key_hash(), by: admin() };
                self.commit(vec![command], fact(Model::undo)).map(drop)
            }
            Event::CompromiseRoot => self.compromise_root(),
            Event::RootOffline => self.take_root_offline(),
            Event::Revoke => self.revoke_one_of_each(),
            Event::RevokeAll => self.revoke_by_credentials(),
            Event::RemoveOperator => self.revoke(&self.deputy.clone(), Reason::PrivilegeWithdrawn),
            Event::LowerOperator => {
                let deputy = std::mem::take(&mut self.deputy);
                let command =
                    Command::SetGrant { node: self.identity_of(&deputy), grant: Grant::Operate, by: admin() };
                self.commit(vec![command], fact(|model| model.lower(&deputy, Grant::Operate))).map(drop)
            }
            Event::CompromiseOperator => self.compromise_operator(),
            Event::ChangeTerms => self.change_terms(),
            Event::Outage => {
                self.come_back()?;
                self.wait(OUTAGE);
                self.leads_since = self.now();
                Ok(())
            }
            Event::Month => self.pass_month(),
            Event::Restore => self.restore(),
            Event::Recover => self.begin_generation(None),
        }
    }

    /// A manager joins, and signs for a worker and a service. No earlier backup has its issuers.
    fn join_manager(&mut self) -> Checked {
        self.bring_root_online()?;
        if self.managers.len() == 5 {
            self.remove_manager()?;
        }
        self.enlist(&self.holder(Kind::JoiningManager, Gone, true))?;
        let manager = self.managers.last().unwrap().clone();
        for kind in [Kind::Worker, Kind::Service] {
            let key = self.public_key();
            self.renew_at(&self.holder(kind, Listens, false), key, &manager)?;
        }
        Ok(())
    }

    pub(crate) fn remove_manager(&mut self) -> Checked<Name> {
        let name = self.exposed_manager()?;
        self.leave(&name);
        let command =
            Command::RemoveManager { node: self.identity_of(&name), compromised: false, by: admin() };
        self.commit(vec![command], fact(|model| model.remove_manager(&name)))?;
        Ok(name)
    }

    /// The manager that is removed next. It has signed its lists, unless it is off.
    pub(crate) fn exposed_manager(&mut self) -> Checked<Name> {
        if self.managers.len() == 1 {
            self.bring_root_online()?;
            self.replenish()?;
        }
        self.sign_lists();
        Ok(self.managers[1].name.clone())
    }

    pub(crate) fn leave(&mut self, name: &str) {
        self.managers.retain(|manager| manager.name != name);
        self.off.take_if(|off| off == name);
    }

    pub(crate) fn require_rotation(&mut self) -> Checked {
        if self.model.record.former.is_none() {
            self.replace_root(false)?;
            self.settle()?;
        }
        Ok(())
    }

    pub(crate) fn replace_root(&mut self, is_stolen: bool) -> Checked {
        self.sign_lists();
        let (command, finish_at) = (self.rotation(is_stolen), self.now().plus(ROOT_OVERLAP));
        self.commit(vec![command], fact(|model| model.replace_root((!is_stolen).then_some(finish_at))))
            .map(drop)
    }

    /// Makes a root that signs the issuers for nodes. The former root signs it, unless that one was stolen.
    pub(crate) fn rotation(&mut self, is_stolen: bool) -> Command {
        let (former, new) = (self.root(), self.new_root());
        let sign = |of: &Ca, by: &Ca| {
            let plan =
                CaPlan::same_as(of.issuer.certificate(), &cluster(), by.issuer.certificate().not_after);
            let serial = certus_pki::Sha256::of(&[of.der(), by.der()].concat());
            let serial = certus_pki::Serial::from_random(*serial.as_bytes().first_chunk().unwrap());
            let issuer =
                by.issuer.cross_sign(of.issuer.certificate(), plan.validity, serial, &*by.key).unwrap();
            Ca { issuer, key: of.key.clone(), owner: of.owner.clone(), root: by.root }
        };
        let cross = (!is_stolen).then(|| sign(&new, &former).der());
        let mut issuers = Vec::new();
        for record in certus_ca::node_issuers(&self.store).unwrap().into_iter().filter(|issuer| issuer.active)
        {
            let known = self.issuers.iter().find(|known| known.issuer.key_hash() == record.key_hash).unwrap();
            issuers.push(self.keep(sign(&known.clone(), &new)).der());
        }
        let finish_at = self.now().plus(ROOT_OVERLAP);
        let command = Command::RotateRoot(RotateRoot {
            replaces: former.issuer.key_hash(),
            root_der: new.der(),
            key_sealed: b"sealed".to_vec(),
            has_new_data_key: is_stolen || self.is_root_offline(),
            cross: cross.clone(),
            issuers,
            finish_at,
            by: admin(),
        });
        self.roots.push((new, cross));
        command
    }

    /// Finishes an unfinished rotation. It must wait for the holders below the former root, until they have renewed.
    pub(crate) fn finish(&mut self) -> Checked {
        let Some((former, due)) = self.model.record.former else { return Ok(()) };
        let command = LifeCycleCommand::FinishSoon { signing: self.root().issuer.key_hash(), by: admin() };
        self.commit(
            vec![command.into()],
            fact(|model| model.record.former = Some((former, due.min(model.now)))),
        )?;
        self.settle()?;
        self.sign_if_awaited()?;
        let waited_for = self.model.waited_for();
        let named = certus_ca::finish_waits_for(&self.store, &self.usage(), self.now()).unwrap();
        let mut named: Vec<Name> = named.iter().map(|holder| own_name(&holder.name())).collect();
        named.sort();
        // A program of an absent worker may still use any of its earlier certificates.
        named.dedup();
        ensure!(named == waited_for, "the rotation waits for {named:?}, and not for {waited_for:?}");
        ensure!(self.bundle.roots().len() == self.model.trusted().len(), "the rotation did not wait");
        for name in waited_for {
            match self.is_present(&name) {
                true => self.renew(&name)?,
                false => {
                    self.revoke_on_record(&name, Reason::CessationOfOperation)?;
                    self.revoke_earlier_certs(&name)?;
                }
            }
        }
        self.settle()?;
        ensure!(self.model.record.former.is_none(), "the rotation does not finish");
        let rotation = certus_ca::root_rotation(&self.store).unwrap().unwrap();
        ensure!(rotation.replaced.is_none(), "the rotation finishes only in the model");
        Ok(())
    }

    /// Revokes the other certificates of an absent holder that the rotation waits for.
    fn revoke_earlier_certs(&mut self, name: &str) -> Checked {
        for holder in certus_ca::finish_waits_for(&self.store, &self.usage(), self.now()).unwrap() {
            if own_name(&holder.name()) == name
                && let certus_ca::Holder::Service(record) = holder
            {
                let cert = self.certs.iter().position(|cert| cert.id == record.cert).unwrap();
                let (target, reason) = (Target::Cert(record.cert), Reason::Superseded);
                self.commit(
                    vec![Command::Revoke { target, reason, by: admin() }],
                    fact(|model| model.revoke_cert(cert)),
                )?;
            }
        }
        Ok(())
    }

    /// It must be refused while a manager that is off still needs the root's signature.
    fn take_root_offline(&mut self) -> Checked {
        self.finish()?;
        self.bring_root_online()?;
        self.settle()?;
        let command = Command::TakeRootOffline { root: self.root().issuer.key_hash(), by: admin() };
        if self.managers.iter().any(|manager| manager.for_services.root != self.model.record.signing) {
            let reply = certus_ca::decide(&self.store, self.now(), &command).unwrap().reply;
            ensure!(reply.is_err(), "the root goes offline while a manager issues below a former one");
            self.come_back()?;
        }
        self.place_root()?;
        self.commit(vec![command], fact(|model| model.record.offline.extend([model.record.signing])))
            .map(drop)
    }

    pub(crate) fn bring_root_online(&mut self) -> Checked {
        if self.model.record.offline.remove(&self.model.record.signing) {
            let (root, key_sealed) = (self.root().issuer.key_hash(), b"sealed".to_vec());
            self.apply(Command::BringRootOnline { root, key_sealed, by: admin() })?;
        }
        Ok(())
    }

    fn revoke_one_of_each(&mut self) -> Checked {
        // A service that keeps its key: the theft of the key ends both certificates.
        let (service, key, keeper) =
            (self.holder(Kind::Service, Listens, false), self.public_key(), self.managers[0].clone());
        self.renew_at(&service, key.clone(), &keeper)?;
        self.renew_at(&service, key, &keeper)?;
        self.steal_service(&service)?;
        for slot in crate::rows::slots() {
            let is_target = match slot.kind {
                Kind::Worker | Kind::Pod => slot.habit == Listens && slot.is_exposed,
                Kind::Service => slot.habit == Deaf,
                // The others end with their worker.
                Kind::Program | Kind::Workload => !slot.is_exposed,
                _ => true,
            };
            if is_target {
                self.revoke(
                    &self.holder(slot.kind, slot.habit, slot.is_exposed),
                    Reason::PrivilegeWithdrawn,
                )?;
            }
        }
        Ok(())
    }

    /// Reports the key of a service as stolen, which suspends its account. The admin then lets that account back.
    fn steal_service(&mut self, name: &str) -> Checked {
        let account = self.parties[name].account.clone().unwrap();
        let set = |model: &mut crate::model::Model, status| {
            model.record.rights.get_mut(&account).unwrap().status = status
        };
        let target = Target::Cert(self.certs[self.model.holding[name]].id);
        let stolen = fact(|model| {
            model.revoke_certs(name);
            set(model, Status::Suspended);
        });
        let earlier = self.to_do.len();
        self.commit(vec![Command::Revoke { target, reason: Reason::KeyCompromise, by: admin() }], stolen)?;
        self.to_do.truncate(earlier);
        let certus_ca::Credential::Account(id) = self.credentials[&account].0 else { panic!("{account}") };
        let (kind, incidents) = (certus_ca::Suspendable::Accounts, vec![id.to_string()]);
        let by_time =
            LifeCycleCommand::ConfirmIncidents { kind, incidents, unchanged_since: self.now(), by: admin() };
        ensure!(
            certus_ca::preview(&self.store, self.now(), &[by_time.into()]).unwrap().is_err(),
            "a time confirms {account}"
        );
        let confirm = LifeCycleCommand::Confirm { account: Some(id), unchanged_since: None, by: admin() };
        self.commit(vec![confirm.into()], fact(|model| set(model, Status::Valid))).map(drop)
    }

    /// Revokes a node, or the certificate that another holder uses.
    pub(crate) fn revoke(&mut self, name: &str, reason: Reason) -> Checked {
        if role(self.parties[name].slot.kind).is_some() || self.model.recorded(name).is_some() {
            return self.revoke_on_record(name, reason);
        }
        // It was signed after the restored backup was made. No verifier accepts it if its root is gone.
        let cert = self.model.holding[name];
        if self.model.programs_accept(cert, &self.model.trusted()) == Some(true) {
            let command =
                LifeCycleCommand::RevokeChain { chain: self.certs[cert].chain.to_vec(), reason, by: admin() };
            self.commit(vec![command.into()], fact(|model| model.revoke_cert(cert)))?;
        }
        Ok(())
    }

    /// If other programs cannot learn of the revocation, the report must say so.
    fn revoke_on_record(&mut self, name: &str, reason: Reason) -> Checked {
        let (kind, cert) = (self.parties[name].slot.kind, self.model.record.holders[name].cert);
        let is_node = role(kind).is_some();
        let target =
            if is_node { Target::Node(self.identity_of(name)) } else { Target::Cert(self.certs[cert].id) };
        let expected = match self.model.record.issuers.get(&self.model.certs[cert].issuer) {
            None if kind == Kind::Adopted => Some(Outcome::NoList),
            None => Some(Outcome::ListCannotGrow),
            Some(issuers) if issuers.is_distrusted || self.model.certs[cert].not_after < self.now() => None,
            Some(issuers) if issuers.retiring_since.is_some() => {
                (role(kind) != Some(Role::Manager)).then_some(Outcome::ListCannotGrow)
            }
            Some(_) => Some(Outcome::Revoked),
        };
        let revoke = fact(|model| if is_node { model.revoke(name) } else { model.revoke_cert(cert) });
        let effects = self.commit(vec![Command::Revoke { target, reason, by: admin() }], revoke)?;
        let is_said = expected.is_none_or(|outcome| effects.find(Subject::Verifier, outcome).is_some());
        ensure!(is_said, "the revocation of {name} does not report {expected:?} for other programs");
        Ok(())
    }

    fn revoke_by_credentials(&mut self) -> Checked {
        let credential =
            |kind, habit| self.model.record.holders[&self.holder(kind, habit, true)].admitted_by.clone();
        let service_token = credential(Kind::Service, Deaf)
            .and_then(|account| self.model.record.rights[&account].token.clone());
        let credentials =
            [credential(Kind::Worker, Listens), credential(Kind::Service, Listens), service_token];
        credentials.into_iter().flatten().try_for_each(|name| self.revoke_all(&name))?;
        self.revoke_all(&rule_of(&self.holder(Kind::Workload, Listens, false)))?;
        self.remove_rules()?;
        let is_open =
            |name: &&Name| name.starts_with("open-client") && self.model.right(name) == Status::Valid;
        let name = self.credentials.keys().find(is_open).unwrap().clone();
        let command = Command::RevokeToken { token: self.credentials[&name].1.into(), by: admin() };
        self.commit(vec![command], fact(|model| model.revoke_all(&name))).map(drop)
    }

    pub(crate) fn revoke_all(&mut self, name: &str) -> Checked {
        let command = match credential_row(self.credentials[name].0) {
            Some((_, _, selection)) => {
                LifeCycleCommand::RevokeAll { selection, reason: Reason::PrivilegeWithdrawn, by: admin() }
                    .into()
            }
            None => {
                let workload = name.trim_end_matches(&rule_of("")).parse().unwrap();
                Command::Service(ServiceCommand::ForbidWorkload { workload, nodes: Vec::new(), by: admin() })
            }
        };
        self.commit(vec![command], fact(|model| model.revoke_all(name))).map(drop)
    }

    /// Shortens the lifetime of the cluster, or lengthens it again. One token gets a lifetime of its own.
    fn change_terms(&mut self) -> Checked {
        let lifetime = if self.model.record.lifetime == Some(SHORT) { LONGEST } else { SHORT };
        let command = LifeCycleCommand::SetSettings {
            settings: settings(lifetime),
            operator_lifetime: None,
            key_type: None,
            by: admin(),
        };
        self.commit(vec![command.into()], fact(|model| model.record.lifetime = Some(lifetime)))?;
        let worker = self.holder(Kind::Worker, Listens, true);
        let Some(token) = self.model.record.holders[&worker].admitted_by.clone() else { return Ok(()) };
        self.set_terms(&token, Some(Lifetime::from_days(45)), None)?;
        let command = LifeCycleCommand::RenewAll {
            selection: credential_row(self.credentials[&token].0).unwrap().2,
            by: admin(),
        };
        self.commit(vec![command.into()], fact(|model| model.request_renewal(&token))).map(drop)
    }

    fn back_up(&mut self) {
        self.sign_lists();
        self.backups.push(Arc::new(Backup {
            made_at: self.now(),
            store: self.store.clone(),
            record: self.model.record.clone(),
            lists: self.lists.clone(),
            keeper: self.managers[0].clone(),
        }));
    }

    /// Restores the backup from before the previous event. After an interruption, the seed chooses any whose roots
    /// nodes still know.
    fn restore(&mut self) -> Checked {
        self.backups.retain(|backup| !self.model.has_forgotten_root_of(&backup.record));
        let count = self.backups.len();
        let place =
            if self.variant == Variant::Interrupted { self.below(count) } else { count.saturating_sub(2) };
        let (backup, journal) =
            (self.backups[place].clone(), certus_ca::journal::after(&self.store, 0).unwrap());
        (self.store, self.lists) = (backup.store.clone(), backup.lists.clone());
        self.managers[0] = backup.keeper.clone();
        self.model.go_back(backup.record.clone(), &backup.keeper.name, backup.made_at);
        self.begin_generation(Some(backup.made_at))?;
        self.renew(&backup.keeper.name)?;
        // No node has reported yet: traffic goes on, and what was revoked stays out.
        self.apply(LifeCycleCommand::ApproveRestore { by: self.keeper() })?;
        self.check()?;
        if !self.model.may_renew(ADMIN) {
            self.readmit(ADMIN)?;
            self.follow()?;
        }
        let kept = certus_ca::unconfirmed(&self.store, self.now(), self.bundle.kept()).unwrap();
        let (revocations, distrusted) = (kept.revocations, kept.distrusted);
        let command = LifeCycleCommand::ConfirmKept { revocations, distrusted, by: admin() };
        self.commit(vec![command.into()], fact(Model::confirm_kept))?;
        self.return_entries_on_cas(journal);
        self.approve_restored()?;
        self.check_other_node("a node that joins now", &certus_ca::bundle(&self.store).unwrap().unwrap())
    }

    /// Nodes return what the roots' lists depend on. The property of two worlds has the other entries.
    fn return_entries_on_cas(&mut self, journal: Vec<JournalRow>) {
        for JournalRow { entry, .. } in journal {
            if matches!(entry.withdrawal, Withdrawal::Issuer { .. } | Withdrawal::Signed { .. }) {
                let (entry, salt, by) = (Box::new(entry), Sha256::of(b"salt"), self.keeper());
                let command = LifeCycleCommand::RecoverWithdrawal { entry, reporter: by.clone(), salt, by };
                // An entry that the backup has is refused.
                drop(certus_ca::apply(&mut self.store, self.model.now, &command.into()).unwrap());
            }
        }
    }

    /// Approves the workers and operators whose certificates are not on record. All others join again by themselves.
    fn approve_restored(&mut self) -> Checked {
        for (name, party) in self.parties.clone() {
            let cert = self.model.holding[&name];
            if self.must_join_by_rule(&name) {
                self.join_by_rule(&name)?;
            }
            let is_node = matches!(party.slot.kind, Kind::Worker | Kind::Pod | Kind::Operator);
            if !is_node || self.model.recorded(&name).is_some() {
                continue;
            }
            let chain = self.certs[cert].chain.to_vec();
            if !self.model.nodes_accept(cert) {
                let is_refused = certus_ca::check_chain(&self.store, self.now(), &chain).unwrap().is_err();
                ensure!(is_refused, "{name} has ended, and can be approved");
                if self.is_present(&name) {
                    self.readmit(&name)?;
                }
            } else if party.slot.habit != Gone && (party.slot.kind == Kind::Pod || self.lacks_origin(cert)) {
                self.readmit(&name)?;
            } else if party.slot.habit != Gone {
                // A former deputy who is still accepted was lowered.
                let is_lowered = name.starts_with("deputy") && name != self.deputy;
                let grant = if is_lowered { Grant::Operate } else { Grant::Admin };
                self.apply(LifeCycleCommand::RecordChain { chain, grant, by: admin() })?;
                self.model.approve(cert, self.signers(cert)[1] == self.root().issuer.certificate().subject);
            }
        }
        self.follow()
    }

    /// These nodes return no receipts. Without one, a certificate that is shorter than the cluster's needs a token.
    fn lacks_origin(&self, cert: CertNumber) -> bool {
        let refusal = certus_ca::check_chain(&self.store, self.now(), &self.certs[cert].chain).unwrap().err();
        self.model.is_short(cert) && matches!(refusal, Some(Refusal::Rule(RuleRefusal::OriginUnknown { .. })))
    }

    fn begin_generation(&mut self, backup_made_at: Option<UnixTime>) -> Checked {
        self.managers.truncate(1);
        (self.off, self.leads_since) = (None, self.now());
        let (command, keeper) = (
            BeginGeneration { backup_made_at, generation: None, by: self.keeper() },
            self.managers[0].name.clone(),
        );
        let known = self.bundle.epoch();
        self.commit(
            vec![command.into()],
            fact(|model| model.begin_generation(&keeper, backup_made_at.is_some())),
        )?;
        let epoch = certus_ca::epoch(&self.store).unwrap();
        ensure!(
            epoch.generation > known.generation,
            "nodes are at {known}, and the managers begin at {epoch}"
        );
        Ok(())
    }
}
