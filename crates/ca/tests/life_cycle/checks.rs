//! Compares the product with the reference model: what verifiers accept, who can renew, and what commands report.

use std::collections::BTreeSet;

use certus_ca::{
    Acceptance, Command, Credential, Effects, IssuerState, JoinRequest, Outcome, Permit, Standings, Subject,
    Usage,
};
use certus_pki::{Bundle, CertId, Certificate, Lifetime, Purpose, Role, verify_peer};
use certus_subjects::apps::INDEXED;
use certus_subjects::store::View;
use certus_subjects::tables::{Overlay, Write};

use crate::Checked;
use crate::matrix::{Kind, Renewal, Verifiers};
use crate::model::{CertNumber, LONGEST, Model, Name, Status, rule_of};
use crate::rows::{Habit, credential_row, holder_row};
use crate::world::{World, describe};

impl World {
    /// Checks that everything entitled is accepted and can renew, and that everything that has ended is refused.
    pub(crate) fn check(&mut self) -> Checked {
        self.follow()?;
        let trusted = self.model.trusted().into_iter().map(|root| self.roots[root].0.issuer.key_hash());
        let actual = self.bundle.roots().iter().map(certus_pki::Root::key_hash);
        ensure!(actual.eq(trusted), "nodes do not trust the roots {:?}", self.model.trusted());
        for (number, cert) in self.model.certs.iter().enumerate() {
            if cert.kind.row().verifiers != Verifiers::Foreign && self.now() <= cert.not_after {
                self.check_peer("a connected node", &self.bundle, number)?;
            }
        }
        self.check_holders()?;
        self.check_indexes()?;
        self.credentials.keys().try_for_each(|name| self.check_credential(name))
    }

    /// Checks that the status is the same without the indexes, when it reads every certificate.
    fn check_indexes(&self) -> Checked {
        let mut unindexed = Overlay::new(&self.store);
        unindexed.write(vec![Write::Delete { table: INDEXED.table, key: INDEXED.key.to_vec() }]);
        let status = |view: &dyn View| certus_ca::outstanding(view, &Usage::default(), self.now()).unwrap();
        let (indexed, expected) = (status(&self.store), status(&unindexed));
        ensure!(indexed == expected, "the indexes give {indexed:?}, and the records {expected:?}");
        Ok(())
    }

    /// Checks what holds once everybody has reacted: nobody is left with a request to renew, or with a refused
    /// certificate. Issuers have retired in time.
    pub(crate) fn check_settled(&mut self) -> Checked {
        self.check()?;
        self.check_company()?;
        for (name, party) in self.parties.iter().filter(|(name, _)| self.is_present(name)) {
            let Some(status) = self.model.recorded(name).map(|entry| self.model.status(entry)) else {
                continue;
            };
            // Without the root's key, an issuer for services stays below the root that it has.
            let may_wait = party.slot.habit == Habit::Deaf
                || ((self.is_root_offline() || self.model.held_root().is_some())
                    && party.slot.kind.row().verifiers == Verifiers::Foreign)
                || (status == Status::Waits && self.model.held_root().is_some());
            ensure!(
                status == Status::Valid || (may_wait && status.is_accepted()),
                "{name} was left as {status:?}"
            );
        }
        for issuer in certus_ca::all_issuers(&self.store, self.now()).unwrap() {
            let manager = issuer.manager.map(|manager| manager.id.to_string());
            let Some(expected) = manager.as_ref().map(|name| &self.model.record.issuers[name]) else {
                continue;
            };
            let end = expected.retiring_since.map(|since| since.plus(LONGEST).plus(Lifetime::from_hours(1)));
            let is_retired = matches!(issuer.state, IssuerState::Retired | IssuerState::Distrusted)
                && !self.bundle.has_issuer(&issuer.key_hash);
            ensure!(
                is_retired || end.is_none_or(|end| self.now() < end),
                "an issuer of {manager:?} never retires"
            );
        }
        Ok(())
    }

    /// Checks that another node accepts the holders on record as a connected one does.
    pub(crate) fn check_other_node(&self, node: &str, bundle: &Bundle) -> Checked {
        let recorded = self.parties.keys().filter_map(|name| self.model.recorded(name));
        let mut of_nodes = recorded.filter(|entry| entry.kind.row().verifiers != Verifiers::Foreign);
        of_nodes.try_for_each(|entry| self.check_peer(node, bundle, entry.cert))
    }

    fn check_peer(&self, node: &str, bundle: &Bundle, number: CertNumber) -> Checked {
        let verdict = verify_peer(&self.certs[number].chain, bundle, self.now(), Purpose::Client);
        let cert = &self.model.certs[number];
        let (holder, issuer) = (&cert.holder, &cert.issuer);
        match (verdict, self.model.nodes_accept(number)) {
            (Ok(_), false) => Err(format!("{node} accepts {holder}, signed by {issuer}")),
            (Err(why), true) => {
                Err(format!("{node} refuses {holder} below {:?}: {why}", self.signers(number)))
            }
            _ => Ok(()),
        }
    }

    /// The names of the CAs that have signed the chain of a certificate.
    pub(crate) fn signers(&self, number: CertNumber) -> Vec<String> {
        self.certs[number].chain.iter().map(|der| Certificate::from_der(der).unwrap().issuer).collect()
    }

    fn check_holders(&self) -> Checked {
        let (view, now) = (&self.store, self.now());
        let standings = Standings::read(view, now).unwrap();
        let open_token = self
            .credentials
            .iter()
            .find(|(name, _)| name.starts_with("open-worker") && self.model.right(name) == Status::Valid);
        for (name, party) in &self.parties {
            let key = self.spare_key.clone();
            let refusal = match party.slot.kind.row().renewal {
                Renewal::Within(_) | Renewal::ByRecord => {
                    certus_ca::plan_renew(view, now, &self.renew_request(name, key)).unwrap().err()
                }
                Renewal::ByRule(_) => self.check_by_rule(name)?,
                Renewal::ByAccount | Renewal::ByParent | Renewal::Always => {
                    certus_ca::plan_service(view, now, &self.service_request(name, key)).unwrap().err()
                }
                Renewal::Enlists => self.refusal_to_enlist(name),
                Renewal::Never => None,
            };
            let may_renew = self.model.may_renew(name);
            let is_right = party.slot.kind == Kind::Adopted || refusal.is_none() == may_renew;
            ensure!(is_right, "{name} may renew: {may_renew}, but its refusal is {refusal:?}");
            let Some(entry) = self.model.recorded(name) else { continue };
            if entry.is_forgotten && entry.kind.is_by_rule() {
                ensure!(self.holder_on_record(name).is_none(), "{name} has expired, and stays on record");
                continue;
            }
            let holder = self.holder_on_record(name).ok_or_else(|| format!("{name} is not on record"))?;
            let (standing, status) = (standings.of(&holder).unwrap(), self.model.status(entry));
            let is_right = holder_row(holder.kind()).0 == entry.kind.plain()
                && (standing.acceptance == Acceptance::Accepted) == status.is_accepted()
                && (standing.acceptance == Acceptance::Forgotten) == entry.is_forgotten
                && (standing.may_renew == may_renew || entry.kind == Kind::JoiningManager);
            ensure!(is_right, "{name} is {status:?}, but as {:?} it has {standing:?}", holder.kind());
            if let (Some((_, (_, secret_hash))), Kind::Worker | Kind::Pod) = (open_token, entry.kind.plain())
            {
                let (id, public_key) = (name.parse().unwrap(), self.spare_key.clone());
                let request = JoinRequest { secret_hash: *secret_hash, role: Role::Worker, id, public_key };
                let is_free = certus_ca::plan_join(view, now, &request).unwrap().is_ok();
                ensure!(
                    is_free == (entry.is_forgotten && !entry.is_blocked()),
                    "{name} is {status:?}, and its name is free: {is_free}"
                );
            }
        }
        Ok(())
    }

    /// Why a joining manager cannot enlist. Its issuer is checked last, so a known one shows whether it could.
    fn refusal_to_enlist(&self, name: &str) -> Option<certus_ca::Refusal> {
        use certus_ca::Refusal::{AlreadyExists, PlanMismatch};
        let command = self.registration(name, &self.managers[0].for_nodes);
        let refusal = certus_ca::decide(&self.store, self.now(), &command).unwrap().reply.err();
        refusal.filter(|refusal| !matches!(refusal, AlreadyExists { .. } | PlanMismatch { .. }))
    }

    /// Uses a credential, without committing anything.
    fn check_credential(&self, name: &str) -> Checked {
        let (view, now, (credential, secret_hash)) = (&self.store, self.now(), self.credentials[name]);
        let (status, public_key) = (self.model.right(name), self.spare_key.clone());
        let permit = certus_ca::permits(view, credential, now).unwrap();
        let works = match credential {
            _ if name.starts_with("used") => permit == Permit::Open,
            Credential::Token(id) => certus_ca::token(view, &id).unwrap().is_some_and(|token| {
                let id = token.id.unwrap_or_else(|| "newcomer".parse().unwrap());
                let request = JoinRequest { secret_hash, role: token.role, id, public_key };
                certus_ca::plan_join(view, now, &request).unwrap().is_ok()
            }),
            Credential::ServiceToken(id) => {
                certus_ca::decide(view, now, &self.create_account(id, public_key)).unwrap().reply.is_ok()
            }
            Credential::Account(id) => certus_ca::open_service_account(view, &id).unwrap().is_ok(),
            // `check_holders` tries it out with its holder.
            Credential::Rule(_) | Credential::Admission(_) => permit == Permit::Open,
        };
        let is_right = works == (status == Status::Valid)
            && works == (permit == Permit::Open)
            && matches!(permit, Permit::Suspended { .. }) == (status == Status::Suspended);
        ensure!(is_right, "{name} is {status:?}, but it has {permit:?}, and works: {works}");
        Ok(())
    }

    /// Commits the commands of an operator. Their dry run must report what the model expects after `fact`, which
    /// returns the holders to be listed, and nothing worse.
    pub(crate) fn commit(
        &mut self,
        commands: Vec<Command>,
        fact: impl FnOnce(&mut Model) -> Vec<Name>,
    ) -> Checked<Effects> {
        self.wait(Lifetime::from_secs(1));
        let what = describe(&commands[0]);
        let effects = certus_ca::preview(&self.store, self.now(), &commands).unwrap();
        let effects = effects.map_err(|why| format!("the dry run of {what} is refused: {why}"))?;
        let (before, revoked_before) = (self.model.survey(), self.revoked());
        commands.into_iter().try_for_each(|command| self.apply(command).map(drop))?;
        let on_record = self.model.record.revoked.clone();
        let listed = fact(&mut self.model);
        let (after, reported) = (self.model.survey(), self.reported(&effects));
        let is_reported = |name: &Name, outcome| reported.contains(&(name.clone(), outcome));
        for (name, status) in
            after.iter().filter(|(name, status)| before.get(*name).is_some_and(|was| was != *status))
        {
            let is_right = match status {
                Status::Valid | Status::Expired => true,
                Status::Renews if before[name] != Status::Valid => true,
                Status::Renews => {
                    is_reported(name, Outcome::Renews) || is_reported(name, Outcome::BelowFormerRoot)
                }
                Status::Waits => is_reported(name, Outcome::BelowFormerRoot),
                Status::Refused => is_reported(name, Outcome::Distrusted),
                Status::Revoked => is_reported(name, Outcome::Revoked),
                Status::Closed => is_reported(name, Outcome::Closed),
                Status::Suspended => is_reported(name, Outcome::Suspended),
            };
            ensure!(is_right, "{name} becomes {status:?}, but the report does not say so: {what}");
        }
        for name in listed {
            ensure!(is_reported(&name, Outcome::Listed), "{name} stays, and is not listed: {what}");
        }
        // Each certificate of a service is reported by itself, also one that has a successor.
        let has_lost_one = |name: &Name| {
            let mut certs =
                self.model.record.revoked.difference(&on_record).map(|cert| &self.model.certs[*cert]);
            certs.any(|cert| cert.holder == *name && cert.kind.row().verifiers == Verifiers::Foreign)
        };
        for (name, outcome) in &reported {
            let expected = match outcome {
                Outcome::Revoked if has_lost_one(name) => continue,
                Outcome::Revoked => Status::Revoked,
                Outcome::Distrusted => Status::Refused,
                Outcome::Closed => Status::Closed,
                Outcome::BelowFormerRoot if self.parties[name].slot.kind != Kind::ManagerPort => {
                    Status::Waits
                }
                _ => continue,
            };
            ensure!(
                after[name] == expected,
                "{name} is {:?}, but is reported as {outcome:?}: {what}",
                after[name]
            );
        }
        let revoked: BTreeSet<CertId> = self.revoked().difference(&revoked_before).copied().collect();
        let announced: BTreeSet<CertId> = effects.revoked.iter().copied().collect();
        ensure!(revoked.is_subset(&announced), "the dry run lacks revoked certificates: {what}");
        self.to_do.extend(effects.effects.iter().filter(|effect| effect.describe().1.is_some()).cloned());
        self.follow()?;
        Ok(effects)
    }

    fn revoked(&self) -> BTreeSet<CertId> {
        let bundle = certus_ca::bundle(&self.store).unwrap().unwrap();
        bundle.revocations().map(|revocation| revocation.cert).collect()
    }

    /// The holders and credentials that effects name.
    fn reported(&self, effects: &Effects) -> BTreeSet<(Name, Outcome)> {
        let names = |effect| self.names_in(effect).into_iter().map(move |name| (name, effect.outcome));
        effects.effects.iter().flat_map(names).collect()
    }

    pub(crate) fn names_in(&self, effect: &certus_ca::Effect) -> Vec<Name> {
        match effect.subject {
            Subject::Holder(_) => effect.names.iter().map(|name| own_name(name)).collect(),
            Subject::Rule => effect.names.iter().map(|name| rule_of(&own_name(name))).collect(),
            Subject::AdmissionRule => effect.names.clone(),
            Subject::Token | Subject::ServiceToken | Subject::Account => {
                let is_named = |credential| {
                    credential_row(credential).is_some_and(|(subject, id, _)| {
                        subject == effect.subject && effect.names.contains(&id)
                    })
                };
                let named = self.credentials.iter().filter(|(_, (credential, _))| is_named(*credential));
                named.map(|(name, _)| name.clone()).collect()
            }
            Subject::Block
            | Subject::AccessRule
            | Subject::AccessGrant
            | Subject::Issuer
            | Subject::AdoptedCa
            | Subject::Setting
            | Subject::Certificate
            | Subject::Verifier => Vec::new(),
        }
    }
}

/// The test's name for a holder that the product calls `NAME.test`, `NAME.test on WORKER` or
/// `workload/NAME on WORKER`.
pub(crate) fn own_name(reported: &str) -> Name {
    reported.trim_start_matches("workload/").split([' ', '.']).next().unwrap().to_owned()
}
