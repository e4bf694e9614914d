//! The model's rules for a company above the root.

use certus_pki::UnixTime;

use super::{Model, RootNumber};
use crate::matrix::Kind;

impl Model {
    /// The root from which chains go on to the company.
    pub(crate) fn signed_root(&self) -> Option<RootNumber> {
        let reaches = |(depth, root): &(u16, RootNumber)| {
            self.record
                .signatures
                .get(root)
                .is_some_and(|(_, room)| room >= depth || self.trusted().contains(root))
        };
        let (_, root) = (0..).zip(self.roots_above(self.record.signing)).find(reaches)?;
        (self.now <= self.record.signatures[&root].0).then_some(root)
    }

    /// The former root, while a rotation waits for the company.
    pub(crate) fn held_root(&self) -> Option<RootNumber> {
        let is_signed = |root: &RootNumber| self.record.signatures.contains_key(root);
        self.record
            .former
            .map(|(root, _)| root)
            .filter(|root| is_signed(root) && !is_signed(&self.record.signing))
    }

    /// The operator has confirmed that all programs have the root that signs.
    pub(crate) fn sign_root(&mut self, until: UnixTime, room: u16) {
        let signing = self.record.signing;
        // A person must replace what outlives the signature in its chain. A rotation waits for that anyway.
        if !self.record.signatures.is_empty() && self.held_root().is_none() {
            let ends = self.record.signatures.get(&signing).map_or(self.now, |(ends, _)| *ends);
            let by_hand = self
                .record
                .holders
                .values()
                .filter(|entry| entry.kind == Kind::Manual)
                .map(|entry| entry.cert);
            self.record
                .requested
                .extend(by_hand.filter(|cert| ends < self.certs[*cert].not_after.min(until)));
        }
        self.record.signatures.retain(|_, (until, _)| self.now <= *until);
        self.record.expired_signatures.remove(&signing);
        self.record.signatures.insert(signing, (until, room));
        self.replaced_files.extend((0..self.parents.len()).filter(|root| *root != signing));
        self.request_new_chains();
    }

    pub(crate) fn remove_signatures(&mut self) {
        self.record.signatures.clear();
        self.request_new_chains();
    }

    /// Chains lose a signature that has expired.
    pub(crate) fn expire_signatures(&mut self) {
        let expired = self.record.signatures.iter().filter(|(_, (until, _))| *until < self.now);
        if expired.filter(|(root, _)| self.record.expired_signatures.insert(**root)).count() > 0
            && self.signed_root().is_none()
        {
            self.request_new_chains();
        }
    }

    fn request_new_chains(&mut self) {
        let told = self
            .record
            .holders
            .values()
            .filter(|entry| matches!(entry.kind, Kind::Service | Kind::Program | Kind::Workload));
        self.record.requested.extend(told.map(|entry| entry.cert));
    }
}
