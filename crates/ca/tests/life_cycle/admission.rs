//! Admission rules, and the nodes that join and renew by them. Each node has its own rule and subject.

use certus_ca::{AdmissionRule, Credential, LifeCycleCommand, Refusal, RuleRequest, TokenSubject};
use certus_pki::{CertId, Grant, Lifetime, PublicKey, Sha256, UnixTime, defaults};

use crate::Checked;
use crate::events::fact;
use crate::matrix::Kind;
use crate::model::{Model, Name, Right, Status, admission_of};
use crate::population::role;
use crate::rows::{Habit, Slot, slots};
use crate::thief::LOOT;
use crate::world::{Manager, World, admin};

/// Longer than the cluster's shortened lifetime, and shorter than an outage.
const LIFETIME: Lifetime = Lifetime::from_days(50);

fn issuer(kind: Kind) -> String {
    if kind == Kind::RulePod { "kubernetes" } else { "https://login.test" }.to_owned()
}

impl World {
    /// Adds the rule that admits the node `name`.
    pub(crate) fn set_rule(&mut self, name: &str, by: &str) -> Checked {
        let (kind, own) = (self.parties[name].slot.kind, admission_of(name));
        let lifetime = Some(LIFETIME.min(self.model.lifetime_of(kind)));
        let rule = AdmissionRule {
            name: own.parse().unwrap(),
            issuer: issuer(kind).as_str().into(),
            roots: None,
            keys: None,
            audience: "spiffe://prod".to_owned(),
            login: None,
            claims: vec![certus_ca::Condition::new("sub", name)],
            token_lifetime_max: defaults::RULE_TOKEN_LIFETIME_MAX,
            role: role(kind).unwrap(),
            grant: if kind == Kind::RuleOperator { Grant::Admin } else { Grant::None },
            id: Some("{sub}".to_owned()),
            names: Vec::new(),
            groups: Vec::new(),
            lifetime,
        };
        let credential = Credential::Admission(AdmissionRule::id_of(&rule.name));
        self.apply(LifeCycleCommand::SetRule { rule, replace: false, by: self.identity_of(by) })?;
        self.model.record.rights.insert(own.clone(), Right { until: None, lifetime, ..self.right(by) });
        self.credentials.insert(own, (credential, Sha256::of(&[])));
        Ok(())
    }

    /// Returns true if a node runs, cannot renew, and may join by its rule. It does so without an operator.
    pub(crate) fn must_join_by_rule(&self, name: &str) -> bool {
        self.parties[name].slot.kind.is_by_rule()
            && self.is_present(name)
            && self.model.may_join(name)
            && !self.model.may_renew(name)
    }

    /// A worker replaces its predecessor, and an operator keeps her certificates.
    pub(crate) fn join_by_rule(&mut self, name: &str) -> Checked {
        if self.parties[name].slot.kind != Kind::RuleOperator {
            self.model.revoke_certs(name);
        }
        let key = self.public_key();
        self.admit_by_rule(name, self.rule_request(name, key, None), &self.signer(name))
    }

    pub(crate) fn renew_by_rule(&mut self, name: &str, key: PublicKey, signer: &Manager) -> Checked {
        let from = self.certs[self.model.holding[name]].id;
        self.admit_by_rule(name, self.rule_request(name, key, Some(from)), signer)
    }

    fn admit_by_rule(&mut self, name: &str, request: RuleRequest, signer: &Manager) -> Checked {
        let planned = certus_ca::plan_by_rule(&self.store, self.now(), &request).unwrap();
        let planned = planned.map_err(|why| format!("{name} is not admitted by its rule: {why}"))?;
        let (cert, der) = self.sign_node(name, planned, signer);
        self.apply(LifeCycleCommand::AdmitByRule {
            request,
            planned_at: self.now(),
            der,
            by: self.keeper(),
        })?;
        self.directed.remove(name);
        self.hold(cert, Some(admission_of(name)))
    }

    /// A request with a token that no other key has used.
    fn rule_request(&self, name: &str, public_key: PublicKey, from: Option<CertId>) -> RuleRequest {
        let rule = admission_of(name).parse().unwrap();
        let version = certus_ca::admission_rule(&self.store, &rule).unwrap().map_or(0, |rule| rule.version);
        RuleRequest {
            rule: Some((rule, version)),
            subject: TokenSubject { issuer: issuer(self.parties[name].slot.kind), sub: name.to_owned() },
            token: public_key.hash(),
            token_expires_at: self.now().plus(Lifetime::from_minutes(5)),
            node: self.identity_of(name),
            names: Vec::new(),
            public_key,
            from,
        }
    }

    /// Tries a join, and a renewal without a token. Returns the refusal of a renewal with a token.
    pub(crate) fn check_by_rule(&self, name: &str) -> Checked<Option<Refusal>> {
        let (view, now) = (&self.store, self.now());
        let plain = self.renew_request(name, self.spare_key.clone());
        ensure!(certus_ca::plan_renew(view, now, &plain).unwrap().is_err(), "{name} renews without a token");
        let join = self.rule_request(name, plain.public_key, None);
        let refusal = certus_ca::plan_by_rule(view, now, &join).unwrap().err();
        let may_join = self.model.may_join(name);
        ensure!(refusal.is_none() == may_join, "{name} may join: {may_join}, but its refusal is {refusal:?}");
        Ok(certus_ca::plan_by_rule(view, now, &RuleRequest { from: Some(plain.from), ..join }).unwrap().err())
    }

    /// Removes the rules of the population. The seed chooses one whose node is not revoked.
    pub(crate) fn remove_rules(&mut self) -> Checked {
        let spared = self.below(3);
        for (place, slot) in slots().into_iter().filter(|slot| slot.kind.is_by_rule()).enumerate() {
            let name = self.holder(slot.kind, slot.habit, slot.is_exposed);
            self.remove_rule(&admission_of(&name), place != spared)?;
        }
        Ok(())
    }

    fn remove_rule(&mut self, rule: &str, revoke: bool) -> Checked {
        let command = LifeCycleCommand::RemoveRule { name: rule.parse().unwrap(), revoke, by: admin() };
        let is_for_operators =
            self.parties[rule.trim_end_matches(&admission_of(""))].slot.kind == Kind::RuleOperator;
        let removed = |model: &mut Model| match revoke || is_for_operators {
            true => model.revoke_all(rule),
            false => model.record.rights.get_mut(rule).unwrap().status = Status::Revoked,
        };
        self.commit(vec![command.into()], fact(removed)).map(drop)
    }

    /// The thief admits a worker, and removes its rule so that no list of rules shows it.
    pub(crate) fn admit_and_remove_rule(&mut self, operator: &str) -> Checked {
        let slot = Slot { kind: Kind::RuleWorker, habit: Habit::Gone, is_exposed: false };
        let rule = admission_of(&self.enrol(&format!("{LOOT}-hidden"), slot, operator)?);
        let by = self.identity_of(operator);
        self.apply(LifeCycleCommand::RemoveRule { name: rule.parse().unwrap(), revoke: false, by })?;
        self.model.record.rights.get_mut(&rule).unwrap().status = Status::Revoked;
        Ok(())
    }

    /// Confirms the rules that are older than the event, and removes those of the thief with their nodes.
    pub(crate) fn review_rules(&mut self, loot: &[Name], unchanged_since: UnixTime) -> Checked {
        let confirmed = |model: &mut Model| {
            for (name, rule) in &mut model.record.rights {
                let is_own = name.ends_with(&admission_of("")) && !name.starts_with(LOOT);
                if is_own && rule.status == Status::Suspended {
                    rule.status = Status::Valid;
                }
            }
        };
        let command = LifeCycleCommand::ConfirmRules { unchanged_since, by: admin() };
        self.commit(vec![command.into()], fact(confirmed))?;
        self.check()?;
        for rule in loot {
            if self.model.right(rule) == Status::Suspended {
                self.remove_rule(rule, true)?;
            }
        }
        Ok(())
    }
}
