//! Admits and renews holders of every kind, as a manager does: it plans, signs and commits.

use certus_ca::{
    AccountId, AdoptCa, AdoptedCert, Command, CreateServiceToken, CreateToken, Credential, IssueDecision,
    JoinRequest, LifeCycleCommand, OrderId, RegisterManager, RenewRequest, Reply, RuleId, ServiceCommand,
    ServiceDecision, ServiceHolder, ServiceProfile, ServiceReply, ServiceRequest, Terms, TokenOptions,
};
use certus_pki::defaults::TOKEN_TTL_MAX;
use certus_pki::{
    AltName, CaPlan, CertPlan, Feature, Grant, Lifetime, Names, PublicKey, Role, San, Sha256, SpiffeId,
    Subject, TokenId, UnixTime, Usage, Validity,
};

use crate::Checked;
use crate::matrix::{Kind, Renewal};
use crate::model::{CertNumber, Name, Right, Status, admission_of, rule_of};
use crate::rows::{Habit, Slot, slots};
use crate::world::{ADMIN, Ca, ISSUER_LIFETIME, Manager, Party, World, admin, cluster, identity};

/// The terms of the workers that are gone.
const FORGET_AFTER: Lifetime = Lifetime::from_days(35);

/// The role of a holder that is a node.
pub(crate) fn role(kind: Kind) -> Option<Role> {
    match kind {
        Kind::Worker | Kind::Pod | Kind::RuleWorker | Kind::RulePod => Some(Role::Worker),
        Kind::Operator | Kind::RuleOperator => Some(Role::Client),
        Kind::Manager | Kind::JoiningManager => Some(Role::Manager),
        Kind::Service
        | Kind::PodCertificate
        | Kind::ManagerPort
        | Kind::Program
        | Kind::Workload
        | Kind::Manual
        | Kind::Adopted => None,
    }
}

/// The names of every worker, which cover those of its programs.
fn names_of_workers() -> Vec<San> {
    vec![San::Dns("*.test".to_owned())]
}

impl World {
    /// Fills every place whose holder or credential has ended. Without the root's key no manager can join.
    pub(crate) fn replenish(&mut self) -> Checked {
        while self.managers.len() < 3 && !self.is_root_offline() {
            let slot = Slot { kind: Kind::JoiningManager, habit: Habit::Gone, is_exposed: false };
            let name = self.enrol("manager", slot, ADMIN)?;
            self.enlist(&name)?;
        }
        if self.deputy.is_empty() || self.has_ended(&self.deputy) {
            let slot = Slot { kind: Kind::Operator, habit: Habit::Listens, is_exposed: true };
            self.deputy = self.enrol("deputy", slot, ADMIN)?;
        }
        slots().into_iter().try_for_each(|slot| self.fill(slot))?;
        let deputy = self.deputy.clone();
        let has_open = |world: &World, prefix: &str| {
            let mut own = world.model.record.rights.iter().filter(|(_, right)| right.by == deputy);
            own.any(|(name, _)| name.starts_with(prefix) && world.model.right(name) == Status::Valid)
        };
        self.open_tokens(&deputy, "open", has_open)
    }

    /// Creates an unused token of each kind, unless `has` finds one with its prefix.
    pub(crate) fn open_tokens(
        &mut self,
        by: &str,
        prefix: &str,
        has: impl Fn(&World, &str) -> bool,
    ) -> Checked {
        let worker = self.holder(Kind::Worker, Habit::Listens, true);
        let roles = [Role::Worker, Role::Client, Role::Manager].map(|role| (role.to_string(), role, None));
        for (word, role, id) in
            roles.into_iter().chain([("approval".to_owned(), Role::Worker, Some(&*worker))])
        {
            let prefix = format!("{prefix}-{word}");
            if !has(self, &prefix) {
                self.token(&prefix, role, id, by)?;
            }
        }
        let prefix = format!("{prefix}-service");
        if !has(self, &prefix) {
            self.service_token(&prefix, by)?;
        }
        Ok(())
    }

    fn fill(&mut self, slot: Slot) -> Checked {
        let by = match slot.kind {
            Kind::Pod | Kind::PodCertificate | Kind::ManagerPort => self.managers[0].name.clone(),
            _ if slot.is_exposed => self.deputy.clone(),
            _ => ADMIN.to_owned(),
        };
        let known = self.parties.iter().find(|(_, party)| party.slot == slot && !party.is_extra);
        if let Some((name, party)) = known.map(|(name, party)| (name.clone(), party.clone())) {
            if party.by == by && !self.has_ended(&name) {
                let is_elsewhere =
                    self.model.certs[self.model.holding[&name]].issuer != self.signer(&name).name;
                let moves = slot.is_exposed && slot.habit == Habit::Listens && is_elsewhere;
                return if moves { self.renew(&name) } else { Ok(()) };
            }
            self.parties
                .insert(name, Party { slot: Slot { habit: Habit::Gone, ..slot }, is_extra: true, ..party });
        }
        let name = self.enrol(&format!("{:?}", slot.kind), slot, &by)?;
        self.parties.get_mut(&name).unwrap().is_extra = false;
        Ok(())
    }

    /// The holder of a place.
    pub(crate) fn holder(&self, kind: Kind, habit: Habit, is_exposed: bool) -> Name {
        let slot = Slot { kind, habit, is_exposed };
        self.parties.iter().find(|(_, party)| party.slot == slot && !party.is_extra).unwrap().0.clone()
    }

    /// Returns true if a holder was revoked or forgotten, or the managers know neither it nor its account.
    pub(crate) fn has_ended(&self, name: &str) -> bool {
        let (entry, party) = (self.model.record.holders.get(name), &self.parties[name]);
        let is_expired = self.model.certs[self.model.holding[name]].not_after < self.now();
        self.model.was_revoked(name)
            || entry.is_none_or(|entry| entry.is_revoked || entry.is_forgotten)
            || (party.slot.kind.is_by_rule()
                && party.slot.habit != Habit::Gone
                && self.model.right(&admission_of(name)) == Status::Revoked)
            || party.account.as_ref().is_some_and(|account| self.model.right(account) == Status::Revoked)
            || party.parent.as_ref().is_some_and(|parent| self.has_ended(parent))
            || (party.slot.habit == Habit::Gone && is_expired)
            || (party.slot.kind == Kind::JoiningManager && !self.model.may_renew(name))
    }

    /// Admits a new holder with a credential of its own, which `by` creates.
    pub(crate) fn enrol(&mut self, prefix: &str, slot: Slot, by: &str) -> Checked<Name> {
        let name = self.name(prefix);
        self.parties.insert(
            name.clone(),
            Party { slot, by: by.to_owned(), is_extra: true, account: None, parent: None },
        );
        match slot.kind {
            Kind::Worker | Kind::Pod | Kind::Operator | Kind::Manager | Kind::JoiningManager => {
                let token = self.token("used", role(slot.kind).unwrap(), None, by)?;
                if (slot.kind, slot.habit) == (Kind::Worker, Habit::Gone) {
                    self.set_terms(&token, None, Some(FORGET_AFTER))?;
                }
                self.join(&name, &token)?;
            }
            Kind::Service => {
                let account = self.account(prefix, by)?;
                self.parties.get_mut(&name).unwrap().account = Some(account);
                self.renew(&name)?;
            }
            Kind::Program | Kind::Workload => {
                let parent = self.holder(Kind::Worker, Habit::Listens, slot.is_exposed);
                self.parties.get_mut(&name).unwrap().parent = Some(parent);
                if slot.kind == Kind::Workload {
                    self.allow(&name, by)?;
                }
                self.renew(&name)?;
            }
            Kind::PodCertificate | Kind::ManagerPort | Kind::Manual => self.renew(&name)?,
            Kind::Adopted => self.adopt(&name)?,
            Kind::RuleWorker | Kind::RulePod | Kind::RuleOperator => {
                self.set_rule(&name, by)?;
                self.join_by_rule(&name)?;
            }
        }
        Ok(name)
    }

    /// Admits a node again whose certificate does not renew. A pod asks with its service account, and the admin at a
    /// manager's socket. The admin approves all others.
    pub(crate) fn readmit(&mut self, name: &str) -> Checked {
        let kind = self.parties[name].slot.kind;
        let by =
            if kind == Kind::Pod || name == ADMIN { self.managers[0].name.clone() } else { ADMIN.to_owned() };
        let token = self.token("used", role(kind).unwrap(), Some(name), &by)?;
        self.model.revoke_certs(name);
        self.join(name, &token)
    }

    /// Makes a joining manager a member.
    pub(crate) fn enlist(&mut self, name: &str) -> Checked {
        let for_nodes = self.new_issuer(name);
        self.apply(self.registration(name, &for_nodes))?;
        self.model.enlist(name);
        let for_services = self.add_service_issuer(name, None)?;
        self.managers.push(Manager { name: name.to_owned(), for_nodes, for_services });
        let party = self.parties.get_mut(name).unwrap();
        (party.slot.kind, party.slot.habit, party.is_extra) = (Kind::Manager, Habit::Listens, true);
        self.follow()
    }

    pub(crate) fn registration(&self, name: &str, issuer: &Ca) -> Command {
        let (node, address) = (identity(Role::Manager, name), format!("{name}:7443"));
        let registration =
            RegisterManager { node, address, issuer_der: issuer.der(), voter: true, by: self.keeper() };
        let features = Feature::KNOWN.iter().map(|feature| feature.name().to_owned()).collect::<Vec<_>>();
        Command::RegisterManagerWithFeatures { registration, features }
    }

    pub(crate) fn renew(&mut self, name: &str) -> Checked {
        let (key, signer) = (self.public_key(), self.signer(name));
        self.renew_at(name, key, &signer)
    }

    pub(crate) fn renew_at(&mut self, name: &str, key: PublicKey, signer: &Manager) -> Checked {
        let kind = self.parties[name].slot.kind;
        let former = self.model.record.holders.get(name).filter(|_| kind == Kind::Manual).cloned();
        // The admin revokes a certificate by hand when she has installed its successor.
        if let Some(former) =
            former.filter(|former| !matches!(self.model.status(former), Status::Revoked | Status::Expired))
        {
            let target = certus_ca::Target::Cert(self.certs[former.cert].id);
            self.apply(Command::Revoke { target, reason: certus_pki::Reason::Superseded, by: admin() })?;
            self.model.revoke_cert(former.cert);
        }
        let cert = match role(kind) {
            Some(_) if kind.is_by_rule() => return self.renew_by_rule(name, key, signer),
            Some(_) => self.next_cert(name, key, signer)?,
            None => self.order(name, key, signer)?,
        };
        self.directed.remove(name);
        self.hold(cert, self.parties[name].account.clone())
    }

    /// Commits the next certificate of a node.
    pub(crate) fn next_cert(&mut self, name: &str, key: PublicKey, signer: &Manager) -> Checked<CertNumber> {
        let (request, now) = (self.renew_request(name, key), self.now());
        let planned = certus_ca::plan_renew(&self.store, now, &request).unwrap();
        let (cert, der) =
            self.sign_node(name, planned.map_err(|why| format!("{name} cannot renew: {why}"))?, signer);
        self.apply(Command::Renew { request, planned_at: now, der })?;
        Ok(cert)
    }

    pub(crate) fn renew_request(&self, name: &str, public_key: PublicKey) -> RenewRequest {
        RenewRequest {
            node: self.identity_of(name),
            from: self.certs[self.model.holding[name]].id,
            public_key,
        }
    }

    pub(crate) fn identity_of(&self, name: &str) -> SpiffeId {
        identity(role(self.parties[name].slot.kind).unwrap(), name)
    }

    /// The manager at which a holder renews.
    pub(crate) fn signer(&self, name: &str) -> Manager {
        let is_on = |manager: &&Manager| Some(&manager.name) != self.off.as_ref();
        let exposed = self.managers[1..].iter().find(is_on).filter(|_| self.parties[name].slot.is_exposed);
        let own = self.managers.iter().find(|manager| manager.name == name);
        own.or(exposed).unwrap_or(&self.managers[0]).clone()
    }

    fn join(&mut self, name: &str, token: &str) -> Checked {
        let (node, now, secret_hash) = (self.identity_of(name), self.now(), self.credentials[token].1);
        let request =
            JoinRequest { secret_hash, role: node.role, id: node.id, public_key: self.public_key() };
        let planned = certus_ca::plan_join(&self.store, now, &request).unwrap();
        let planned = planned.map_err(|why| format!("{name} cannot join: {why}"))?;
        let (cert, der) = self.sign_node(name, planned, &self.signer(name));
        self.apply(Command::Admit { request, planned_at: now, der })?;
        self.model.record.rights.get_mut(token).unwrap().status = Status::Closed;
        self.hold(cert, Some(token.to_owned()))
    }

    pub(crate) fn sign_node(
        &mut self,
        name: &str,
        planned: IssueDecision,
        signer: &Manager,
    ) -> (CertNumber, Vec<u8>) {
        let IssueDecision::New(plan) = planned else { panic!("the key of {name} is new") };
        let ca = &signer.for_nodes;
        let der = ca.issuer.sign_leaf(certus_pki::NodeSubject::Id, &plan, self.serial(), &*ca.key).unwrap();
        (self.signed(name, self.parties[name].slot.kind, ca, vec![der.clone(), ca.der()], true), der)
    }

    /// Hands a certificate to its holder, and checks that the terms gave it its lifetime.
    pub(crate) fn hold(&mut self, cert: CertNumber, credential: Option<Name>) -> Checked {
        self.model.hold(cert, credential);
        let (lifetime, cert) = (self.model.lifetime(cert), &self.model.certs[cert]);
        let is_right =
            cert.kind.row().renewal == Renewal::Never || cert.not_after == self.now().plus(lifetime);
        ensure!(is_right, "{} is valid until {}, and not for {lifetime}", cert.holder, cert.not_after);
        Ok(())
    }

    /// Commits the certificate of a holder that is not a node.
    fn order(&mut self, name: &str, key: PublicKey, signer: &Manager) -> Checked<CertNumber> {
        let (request, now, kind) =
            (self.service_request(name, key), self.now(), self.parties[name].slot.kind);
        let ca = if kind == Kind::Workload { &signer.for_nodes } else { &signer.for_services };
        let planned = certus_ca::plan_service(&self.store, now, &request).unwrap();
        let planned = planned.map_err(|why| format!("{name} cannot order: {why}"))?;
        let ServiceDecision::New(plan) = planned else { panic!("the order of {name} is new") };
        let der = ca.issuer.sign_cert(&plan, &request.public_key, self.serial(), &*ca.key).unwrap();
        let chain = [vec![der.clone()], certus_ca::issuer_chain(&self.store, &ca.der()).unwrap()].concat();
        let requester = request.holder.requester().map(|by| by.id.to_string());
        let by = identity(Role::Manager, &signer.name);
        self.apply(Command::Service(ServiceCommand::Issue { request, planned_at: now, der, by }))?;
        let cert = self.signed(name, kind, ca, chain, false);
        self.model.requesters.extend(requester.map(|by| (cert, by)));
        // Each new root signs the issuers for nodes again. The former root has not signed that of a new manager.
        if kind == Kind::Workload && ca.root != self.model.record.signing {
            self.model.certs[cert].root = self.model.held_root().unwrap_or(self.model.record.signing);
            self.model.certs[cert].undone = Some(ca.root).filter(|root| *root > self.model.record.signing);
        }
        Ok(cert)
    }

    /// Creates or confirms the rule that allows a workload on its worker.
    pub(crate) fn allow(&mut self, name: &str, by: &str) -> Checked {
        let (workload, nodes) = (name.parse().unwrap(), self.parties[name].parent.clone().unwrap());
        let (rule, id) = (rule_of(name), RuleId::of(&workload, &nodes));
        self.apply(Command::Service(ServiceCommand::AllowWorkload {
            workload,
            nodes: vec![nodes],
            by: self.identity_of(by),
        }))?;
        self.model.record.rights.insert(rule.clone(), Right { until: None, ..self.right(by) });
        self.credentials.insert(rule.clone(), (Credential::Rule(id), Sha256::of(&[])));
        self.parties.get_mut(name).unwrap().account = Some(rule);
        Ok(())
    }

    pub(crate) fn service_request(&self, name: &str, public_key: PublicKey) -> ServiceRequest {
        let party = &self.parties[name];
        let node = || self.identity_of(party.parent.as_ref().unwrap());
        let holder = match party.account.as_ref().map(|account| self.credentials[account].0) {
            Some(Credential::Rule(_)) => {
                ServiceHolder::Workload { node: node(), workload: name.parse().unwrap() }
            }
            _ if party.slot.kind == Kind::Program => {
                ServiceHolder::Program { node: node(), entry: name.to_owned() }
            }
            // The admin renews what others have requested.
            _ if party.slot.kind == Kind::Manual => ServiceHolder::Manual {
                emails: Vec::new(),
                operator: self.identity_of(if self.model.holding.contains_key(name) {
                    ADMIN
                } else {
                    &party.by
                }),
                subject: Subject::common_name(name).unwrap().der().to_vec(),
            },
            Some(Credential::Account(account)) => {
                ServiceHolder::Account { account, order: OrderId((self.certs.len() as u128).to_be_bytes()) }
            }
            _ if party.slot.kind == Kind::ManagerPort => ServiceHolder::Manager(self.keeper()),
            _ => ServiceHolder::Pod { pod: name.to_owned(), service_account: "shop/web".to_owned() },
        };
        let has_names = party.slot.kind != Kind::Workload;
        let (names, profile) =
            (Vec::from_iter(has_names.then(|| San::Dns(format!("{name}.test")))), ServiceProfile::Mutual);
        ServiceRequest { holder, names, profile, public_key, not_after: None, replaces: None }
    }

    /// Creates a token. One with an id replaces that node: it is an approval, unless a manager creates it.
    fn token(&mut self, prefix: &str, role: Role, id: Option<&str>, by: &str) -> Checked<Name> {
        let (name, secret_hash, root) = (self.name(prefix), self.secret(), self.root());
        let create = CreateToken {
            secret_hash,
            root: root.issuer.key_hash(),
            role,
            id: id.map(|id| id.parse().unwrap()),
            sans: if role == Role::Worker { names_of_workers() } else { Vec::new() },
            ttl: TOKEN_TTL_MAX,
            uses: 1,
            replace: id.is_some(),
            grant: if role == Role::Client { Grant::Admin } else { Grant::None },
            by: self.identity_of(by),
        };
        let is_approval = id.is_some() && create.by.role == Role::Client;
        self.apply(if is_approval {
            LifeCycleCommand::Readmit(create).into()
        } else {
            Command::CreateToken(create)
        })?;
        let needs = if role == Role::Worker { Grant::Operate } else { Grant::Admin };
        let right = Right { needs, pins: Some(root.root), names: id.map(str::to_owned), ..self.right(by) };
        self.model.record.rights.insert(name.clone(), right);
        self.credentials.insert(name.clone(), (Credential::Token(secret_hash.into()), secret_hash));
        Ok(name)
    }

    /// Creates a token for services. The seed decides whether it has a secret URL and lasts until it is revoked.
    fn service_token(&mut self, prefix: &str, by: &str) -> Checked<(Name, TokenId)> {
        let (name, secret) = (self.name(prefix), self.secret());
        let (token, names) = (TokenId::from(secret), vec![San::Dns("*.test".to_owned())]);
        let create = CreateServiceToken {
            token,
            names,
            proven: true,
            ttl: TOKEN_TTL_MAX,
            uses: 1,
            by: self.identity_of(by),
        };
        let (command, right) = if token.as_bytes()[0].is_multiple_of(2) {
            (ServiceCommand::CreateToken(create), self.right(by))
        } else {
            let options = TokenOptions { ranges: vec!["10.0.0.0/24".parse().unwrap()], has_secret_url: true };
            let right = Right { until: Some(UnixTime::NO_END), ..self.right(by) };
            (ServiceCommand::CreateTokenWith { create, options, until_revoked: true }, right)
        };
        self.apply(Command::Service(command))?;
        self.model.record.rights.insert(name.clone(), right);
        self.credentials.insert(name.clone(), (Credential::ServiceToken(token), secret));
        Ok((name, token))
    }

    fn account(&mut self, prefix: &str, by: &str) -> Checked<Name> {
        let (name, (token, id)) = (self.name(&format!("{prefix}-account")), self.service_token("used", by)?);
        let public_key = self.public_key();
        let reply = self.apply(self.create_account(id, public_key))?;
        let account = AccountId { token: id, number: 1 };
        ensure!(reply == Reply::Service(ServiceReply::Account { account, created: true }), "{reply:?}");
        self.model.record.rights.get_mut(&token).unwrap().status = Status::Closed;
        self.credentials.insert(name.clone(), (Credential::Account(account), self.credentials[&token].1));
        self.model
            .record
            .rights
            .insert(name.clone(), Right { until: None, token: Some(token), ..self.right(by) });
        Ok(name)
    }

    pub(crate) fn create_account(&self, token: TokenId, public_key: PublicKey) -> Command {
        Command::Service(ServiceCommand::CreateAccount {
            token,
            public_key,
            contacts: Vec::new(),
            by: self.keeper(),
        })
    }

    /// A new token for services, as the model has it.
    pub(crate) fn right(&self, by: &str) -> Right {
        Right {
            status: Status::Valid,
            by: by.to_owned(),
            needs: Grant::Operate,
            until: Some(self.now().plus(TOKEN_TTL_MAX)),
            token: None,
            pins: None,
            names: None,
            lifetime: None,
            forget_after: None,
        }
    }

    /// Sets the terms of a token for workers.
    pub(crate) fn set_terms(
        &mut self,
        name: &str,
        lifetime: Option<Lifetime>,
        forget_after: Option<Lifetime>,
    ) -> Checked {
        let terms = Terms { leaf_lifetime: lifetime, forget_after, ..Terms::default() };
        let token = self.credentials[name].1.into();
        self.apply(LifeCycleCommand::SetTerms { token, terms, names: names_of_workers(), by: admin() })?;
        let right = self.model.record.rights.get_mut(name).unwrap();
        (right.lifetime, right.forget_after) = (lifetime, forget_after);
        Ok(())
    }

    /// Records a certificate of the adopted CA. The seed decides whether that CA signs the cluster's first root.
    fn adopt(&mut self, name: &str) -> Checked {
        let (ca, root, now) = (self.adopted.clone(), self.root(), self.now());
        let validity = Validity::starting(now, ISSUER_LIFETIME).capped(&ca.issuer);
        let der = self.sign_names(name, &ca, validity);
        let cert = self.signed(name, Kind::Adopted, &ca, vec![der], false);
        let record = AdoptedCert {
            cert: self.certs[cert].id,
            name: name.to_owned(),
            names: Vec::new(),
            issued_at: now,
            not_after: validity.not_after,
            revoked: None,
        };
        let cross = (self.bundle.adopted().is_empty() && self.below(2) == 0).then(|| {
            let plan =
                CaPlan::same_as(root.issuer.certificate(), &cluster(), ca.issuer.certificate().not_after);
            let cross =
                ca.issuer.cross_sign(root.issuer.certificate(), plan.validity, self.serial(), &*ca.key);
            cross.unwrap().certificate().der.clone()
        });
        self.apply(Command::AdoptCa(AdoptCa {
            root_der: ca.der(),
            cross,
            certs: vec![record],
            by: admin(),
        }))?;
        self.hold(cert, None)?;
        self.follow()
    }

    /// Signs a certificate with a name only, which no manager has planned.
    pub(crate) fn sign_names(&mut self, name: &str, ca: &Ca, validity: Validity) -> Vec<u8> {
        let names = Names::new([AltName::from(San::Dns(format!("{name}.test")))]).unwrap();
        let plan = CertPlan::new(Subject::common_name(name).unwrap(), names, Usage::ANY, validity);
        ca.issuer.sign_cert(&plan, &self.public_key(), self.serial(), &*ca.key).unwrap()
    }
}
