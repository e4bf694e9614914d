//! A company that signs the root, and the verdict of a program that has only the company's root.

use std::collections::BTreeSet;
use std::sync::Arc;

use certus_ca::{LifeCycleCommand, RootSignature};
use certus_pki::chain::check_signed_root;
use certus_pki::issue::AuthorityPlan;
use certus_pki::{ChainQuery, Lifetime, Sha256, Subject, Validity, accept_chain};

use crate::Checked;
use crate::events::fact;
use crate::matrix::Kind;
use crate::model::Model;
use crate::rows::Habit;
use crate::world::{Ca, World, admin, root};

impl World {
    /// Checks that a due rotation has waited for the company, and lets it sign.
    pub(crate) fn sign_if_awaited(&mut self) -> Checked {
        if self.model.held_root().is_some() {
            ensure!(self.bundle.roots().len() == 2, "the rotation did not wait for the company");
            self.sign_root()?;
            self.settle()?;
        }
        Ok(())
    }

    /// Records that the root's key is in a token.
    pub(crate) fn place_root(&mut self) -> Checked {
        let place = certus_ca::RootPlace {
            root: self.root().issuer.key_hash(),
            uri: "pkcs11:token=safe;object=root".to_owned(),
        };
        self.apply(LifeCycleCommand::PlaceRoot { place, by: self.keeper() })?;
        Ok(())
    }

    fn company(&self) -> Arc<Ca> {
        root("company", self.roots[0].0.issuer.certificate().not_before, Sha256::of(b"company"), 0)
    }

    /// Returns the company's answer for the root that signs.
    pub(crate) fn answer(&mut self, lifetime: Lifetime) -> RootSignature {
        let (company, root) = (self.company(), self.root());
        let root = root.issuer.certificate();
        let validity = Validity::starting(self.now(), lifetime);
        let subject = Subject::from_der(&root.subject_der).unwrap();
        let plan = AuthorityPlan::new(subject, [Some(1), None][self.below(2)], validity);
        let answer = company
            .issuer
            .sign_authority_as(&plan, &root.public_key, &root.key_id(), self.serial(), &*company.key)
            .unwrap();
        let signed = check_signed_root(
            root,
            &[answer.certificate().clone(), company.issuer.certificate().clone()],
            self.now(),
        )
        .unwrap();
        let (not_after, room) = (signed.not_after, signed.room);
        let path = signed.path.into_iter().map(|ca| ca.der).collect();
        RootSignature { root: root.key_hash(), path, not_after, room, limits_names: false }
    }

    pub(crate) fn sign_root(&mut self) -> Checked {
        let days = [50, 1000][self.below(2)];
        self.sign_root_for(Lifetime::from_days(days))
    }

    pub(crate) fn expire_signature(&mut self) -> Checked {
        self.sign_root_for(Lifetime::from_days(20))?;
        self.settle()?;
        self.pass_month()
    }

    fn sign_root_for(&mut self, lifetime: Lifetime) -> Checked {
        let signature = self.answer(lifetime);
        let (not_after, room) = (signature.not_after, signature.room);
        let command = LifeCycleCommand::SetRootSignature { signature: Some(signature), by: admin() };
        let effects = self.commit(vec![command.into()], fact(|model| model.sign_root(not_after, room)))?;
        let is_called_revoked =
            effects.effects.iter().any(|effect| effect.outcome == certus_ca::Outcome::NoList);
        ensure!(!is_called_revoked, "the report advises to revoke the company's signature");
        Ok(())
    }

    pub(crate) fn remove_signature(&mut self) -> Checked {
        if self.model.signed_root().is_none() {
            self.sign_root()?;
            self.settle()?;
        }
        let command = LifeCycleCommand::SetRootSignature { signature: None, by: admin() };
        self.commit(vec![command.into()], fact(Model::remove_signatures)).map(drop)
    }

    /// Checks that the company's programs accept the holders that follow the managers, exactly while a signature holds.
    pub(crate) fn check_company(&self) -> Checked {
        let (model, company) = (&self.model, self.company().der());
        let signed = model.signed_root();
        let is_presented =
            certus_ca::company(&self.store, self.now()).unwrap().is_some_and(|found| found.is_presented());
        ensure!(
            is_presented == signed.is_some(),
            "the company has signed {signed:?}, and the status differs"
        );
        let mut seen = BTreeSet::new();
        for (name, party) in self
            .parties
            .iter()
            .filter(|(name, party)| self.is_present(name) && party.slot.habit == Habit::Listens)
        {
            let Some(entry) = model.recorded(name).filter(|entry| model.status(entry).is_accepted()) else {
                continue;
            };
            let (cert, chain) = (&model.certs[entry.cert], &self.certs[entry.cert].chain);
            // With the path length 1, managers let no later root sign a new manager's issuer.
            let is_too_far =
                signed.is_some_and(|root| model.record.signatures[&root].1 == 0 && cert.root > root);
            let is_told = cert.follows
                || (matches!(party.slot.kind, Kind::Service | Kind::Program)
                    && signed.is_none_or(|root| cert.root == root));
            if is_too_far || !is_told || !seen.insert(&chain[1..]) {
                continue;
            }
            let intermediates: Vec<&[u8]> = chain[1..].iter().map(Vec::as_slice).collect();
            let verdict = accept_chain(
                &chain[0],
                &ChainQuery { intermediates: &intermediates, ..ChainQuery::at(self.now(), &[&company]) },
            );
            ensure!(
                verdict.is_ok() == signed.is_some(),
                "the company has signed {signed:?}, and its verdict on {name} is {:?}",
                verdict.err()
            );
        }
        Ok(())
    }
}
