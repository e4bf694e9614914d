//! What happens by itself: nodes take changes of trust, the leader proposes its steps, holders renew, managers sign lists.

use std::collections::BTreeSet;
use std::sync::Arc;

use certus_ca::store::MemStore;
use certus_ca::{Command, Deltas, Holder, Presence, Usage};
use certus_pki::{Bundle, Change, Crl, Directive, Lifetime};

use crate::matrix::Kind;
use crate::model::Name;
use crate::population::role;
use crate::rows::Habit;
use crate::world::{ADMIN, World, describe};
use crate::{Checked, Variant};

/// The longest time in which holders do nothing, apart from an outage.
pub(crate) const MONTH: Lifetime = Lifetime::from_days(31);
/// More batches than the steps after any event need.
const BATCHES_MAX: usize = 4;

impl World {
    /// Lets everything happen that needs no operator.
    pub(crate) fn settle(&mut self) -> Checked {
        self.follow()?;
        for place in 0..self.managers.len() {
            let manager = self.managers[place].clone();
            let is_outdated = manager.for_services.root != self.model.record.signing;
            let above = self.model.roots_above(manager.for_services.root);
            let has_ended = !self.model.trusted().iter().any(|root| above.contains(root));
            if is_outdated
                && (self.model.held_root().is_none() || has_ended)
                && !self.is_root_offline()
                && self.off.as_ref() != Some(&manager.name)
            {
                self.managers[place].for_services =
                    self.add_service_issuer(&manager.name, Some(&manager.for_services))?;
            }
        }
        self.lead()?;
        // The admin comes first: she approves the others.
        let others = self.parties.keys().filter(|name| *name != ADMIN).cloned();
        let mut has_renewed = false;
        for name in [ADMIN.to_owned()].into_iter().chain(others).collect::<Vec<_>>() {
            if self.must_join_by_rule(&name) {
                self.join_by_rule(&name)?;
                has_renewed = true;
            } else if self.is_present(&name) && self.wants_certificate(&name) {
                match self.model.may_renew(&name) {
                    true => self.renew(&name)?,
                    false
                        if self.model.recorded(&name).is_none()
                            || self.parties[&name].slot.kind.is_by_rule()
                            || role(self.parties[&name].slot.kind).is_none() => {}
                    false => self.readmit(&name)?,
                }
                has_renewed = true;
            }
        }
        if has_renewed {
            self.lead()?;
        }
        self.sign_lists();
        Ok(())
    }

    /// Returns true if a holder runs, and has not ended.
    pub(crate) fn is_present(&self, name: &str) -> bool {
        self.parties[name].slot.habit != Habit::Gone
            && self.off.as_deref() != Some(name)
            && !self.has_ended(name)
    }

    fn wants_certificate(&self, name: &str) -> bool {
        let (slot, cert) = (self.parties[name].slot, self.model.holding[name]);
        if self.model.certs[cert].not_after <= self.now().plus(MONTH).plus(Lifetime::from_days(1)) {
            return true;
        }
        match slot.kind.plain() {
            _ if slot.habit != Habit::Listens => false,
            Kind::Worker | Kind::Pod | Kind::Manager => {
                self.directed.contains(name) || self.bundle.has_distrusted(&self.certs[cert].id.issuer)
            }
            Kind::Program | Kind::Workload => {
                let worker = self.identity_of(self.parties[name].parent.as_ref().unwrap());
                !certus_ca::dependents_to_renew(&self.store, &worker, &[self.certs[cert].id], self.now())
                    .unwrap()
                    .is_empty()
            }
            _ => self.holder_on_record(name).is_some_and(|holder| {
                certus_ca::standing(&self.store, &holder, self.now()).unwrap().renew_now.is_some()
            }),
        }
    }

    /// The product's record of a holder.
    pub(crate) fn holder_on_record(&self, name: &str) -> Option<Holder> {
        let (kind, cert) = (self.parties[name].slot.kind, self.certs[self.model.holding[name]].id);
        match role(kind) {
            Some(_) => certus_ca::node_holder(&self.store, &self.identity_of(name)).unwrap(),
            None if kind == Kind::Adopted => {
                certus_ca::adopted_cert(&self.store, &cert).unwrap().map(Holder::Adopted)
            }
            None => certus_ca::service_cert(&self.store, &cert).unwrap().map(Holder::Service),
        }
    }

    /// The connected nodes take what the managers send, and present the chains that lead to the new roots.
    pub(crate) fn follow(&mut self) -> Checked {
        let before = self.bundle.trusted_roots().clone();
        match certus_ca::deltas_since(&self.store, self.bundle.epoch(), usize::MAX).unwrap() {
            Deltas::UpToDate => return Ok(()),
            Deltas::TooOld => self.bundle = self.whole_bundle_after(&self.bundle)?,
            Deltas::Changed(deltas) => {
                for delta in deltas {
                    for change in &delta.changes {
                        match change {
                            Change::RootsReplaced(roots) => self.require_roots(&self.bundle, roots)?,
                            Change::Direct { node, directive: Directive::RenewNow } => {
                                self.directed.insert(node.id.to_string());
                            }
                            _ => {}
                        }
                    }
                    self.bundle.apply(&delta);
                }
            }
        }
        if before != *self.bundle.trusted_roots() {
            for (held, cert) in self.certs.iter_mut().zip(&self.model.certs) {
                if cert.follows && self.model.now <= cert.not_after {
                    held.chain = Arc::new(self.bundle.trusted_roots().chain_after(&held.issued, &held.chain));
                }
            }
        }
        Ok(())
    }

    /// The bundle of a node that had `former`, and receives the whole bundle.
    pub(crate) fn whole_bundle_after(&self, former: &Bundle) -> Checked<Bundle> {
        let sent = certus_ca::bundle(&self.store).unwrap().unwrap();
        self.require_roots(former, sent.trusted_roots())?;
        Ok(if sent.epoch() > former.epoch() { sent.succeeding(former, self.now()) } else { former.clone() })
    }

    fn require_roots(&self, bundle: &Bundle, roots: &certus_pki::TrustedRoots) -> Checked {
        let issuer = self.managers[0].for_nodes.issuer.key_hash();
        let may = bundle.may_replace_roots(roots, Some(&issuer), self.now());
        ensure!(may, "a node at {} rejects the managers' roots", bundle.epoch());
        Ok(())
    }

    fn connected(&self) -> BTreeSet<Name> {
        let is_connected = |name: &&Name| {
            matches!(self.parties[*name].slot.kind.plain(), Kind::Worker | Kind::Pod | Kind::Manager)
                && self.is_present(name)
                && self.model.recorded(name).is_some()
        };
        self.parties.keys().filter(is_connected).cloned().collect()
    }

    /// What the connected workers report: their programs and workloads use each new certificate at once.
    pub(crate) fn usage(&self) -> Usage {
        let in_use = |worker: &Name| {
            let dependents = self.parties.iter().filter(|(_, party)| party.parent.as_ref() == Some(worker));
            dependents.map(|(name, _)| self.certs[self.model.holding[name]].id).collect()
        };
        let connected = self.connected();
        let reported = connected.iter().map(|worker| (self.identity_of(worker), in_use(worker))).collect();
        Usage { reported, without_root: BTreeSet::new() }
    }

    /// The leader proposes its steps until none is left. If it is interrupted, the result must be the same.
    fn lead(&mut self) -> Checked {
        let connected = self.connected();
        let presence = Presence {
            usage: self.usage(),
            leader: self.keeper(),
            leads_since: self.leads_since,
            connected: connected.iter().map(|name| self.identity_of(name)).collect(),
            waiting: BTreeSet::new(),
            directed: BTreeSet::new(),
        };
        let now = self.now();
        let mut first = certus_ca::next_steps(&self.store, &presence, now).unwrap();
        if self.variant == Variant::Interrupted && !first.is_empty() {
            let mut uninterrupted = self.clone();
            uninterrupted.propose_steps(presence.clone())?;
            let late = first.split_off(self.below(first.len()));
            first.into_iter().try_for_each(|step| self.apply(step).map(drop))?;
            self.propose_steps(presence)?;
            // The rest of the batch arrives after the next leader has done the same.
            late.iter().for_each(|step| drop(certus_ca::apply(&mut self.store, now, step).unwrap()));
            let result = |store: &MemStore| {
                let (issuers, roots) = (certus_ca::all_issuers(store, now), certus_ca::root_rotation(store));
                (certus_ca::holders(store, now), issuers, roots)
            };
            ensure!(
                result(&self.store) == result(&uninterrupted.store),
                "an interruption changes the result"
            );
        } else if !first.is_empty() {
            self.propose_steps(presence)?;
        }
        self.model.expire_signatures();
        self.model.lead(now < self.leads_since.plus(Lifetime::from_hours(1)), &connected);
        self.follow()
    }

    fn propose_steps(&mut self, mut presence: Presence) -> Checked {
        for batch in 0.. {
            let steps = certus_ca::next_steps(&self.store, &presence, self.now()).unwrap();
            let Some(first) = steps.first() else { break };
            ensure!(batch < BATCHES_MAX, "the leader's steps do not end: {}", describe(first));
            for step in steps {
                if let Command::Direct { node, .. } = &step {
                    presence.directed.insert(node.clone());
                }
                self.apply(step)?;
            }
        }
        Ok(())
    }

    /// Each manager that runs signs the lists that are due, and whose keys it has. Other lists are served as they are.
    pub(crate) fn sign_lists(&mut self) {
        let (now, cluster) = (self.now(), certus_ca::cluster_state(&self.store).unwrap().unwrap());
        let cas = certus_ca::listing_cas(&self.store, now).unwrap();
        self.lists.retain(|key, _| cas.iter().any(|ca| ca.key_hash == *key));
        let running =
            self.managers.iter().map(|manager| &manager.name).filter(|name| Some(*name) != self.off.as_ref());
        let running: Vec<Name> = running.cloned().collect();
        for ca in cas {
            let last = self.lists.get(&ca.key_hash);
            if last.is_some_and(|last| !certus_ca::list_is_due(&ca, &cluster, last, now)) {
                continue;
            }
            let is_online =
                || certus_ca::root(&self.store, &ca.key_hash).unwrap().is_some_and(|root| !root.is_offline());
            let roots = self.roots.iter().map(|(root, _)| root).filter(|_| ca.is_root && is_online());
            let mut keys = roots.chain(self.issuers.iter().filter(|issuer| running.contains(&issuer.owner)));
            if let Some(own) =
                keys.find(|own| own.issuer.certificate().public_key == ca.certificate.public_key)
            {
                let plan = certus_ca::plan_lists(&ca, &cluster, None, now).long;
                let list = Crl::from_der(&own.issuer.sign_crl(&plan, &*own.key).unwrap()).unwrap();
                self.lists.insert(ca.key_hash, Arc::new(list));
            }
        }
        running.iter().for_each(|manager| self.model.sign_lists(manager));
    }
}
