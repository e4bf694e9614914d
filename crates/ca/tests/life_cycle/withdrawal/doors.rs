//! The ways into the cluster. Each lists the names that it rests on, as commands and reports spell them.

use certus_ca::{
    AccountId, Command, IssueDecision, JoinRequest, LifeCycleCommand, OrderId, RenewRequest, Reply,
    RuleRequest, ServiceCommand, ServiceDecision, ServiceHolder, ServiceProfile, ServiceReply,
    ServiceRequest, TokenSubject,
};
use certus_pki::{
    Bundle, CertId, Lifetime, PublicKey, Purpose, Role, San, Sha256, SpiffeId, TokenId, UnixTime, verify_peer,
};

use super::Cluster;
use super::events::{NODES, node, node_name, rule};
use crate::world::identity;

pub(super) const KINDS: [&str; 9] =
    ["join", "rule", "renewal", "handshake", "new account", "order", "dependent", "list", "other id"];

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Door {
    /// A join with this token, as one of [`NODES`].
    Join(Sha256, usize),
    /// A join with this token, under an id that nobody has had.
    OtherId(Sha256, Role),
    /// A join or a login by a rule, with a fresh token.
    Rule(usize),
    /// A renewal with this certificate.
    Renewal(usize, CertId),
    /// A node verifies this chain of a node, or of its workload.
    Handshake(usize, CertId, Chain),
    NewAccount(TokenId),
    Order(AccountId),
    /// A worker requests a certificate for its workload, or else for a program.
    Dependent(usize, bool),
    /// Another program looks for this certificate in the lists. It may be that of a worker's program.
    List(Option<usize>, CertId, UnixTime),
}

#[derive(Clone, PartialEq)]
pub(super) struct Chain(pub(super) Vec<Vec<u8>>);

impl std::fmt::Debug for Chain {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("chain")
    }
}

impl Door {
    pub(super) fn kind(&self) -> &'static str {
        KINDS[match self {
            Door::Join(..) => 0,
            Door::Rule(_) => 1,
            Door::Renewal(..) => 2,
            Door::Handshake(..) => 3,
            Door::NewAccount(_) => 4,
            Door::Order(_) => 5,
            Door::Dependent(..) => 6,
            Door::List(..) => 7,
            Door::OtherId(..) => 8,
        }]
    }
}

/// The doors that need nothing of the cluster.
pub(super) fn of_rules() -> Vec<Door> {
    let workers = (0..NODES.len()).filter(|n| NODES[*n].role == Role::Worker);
    let rules = (0..NODES.len()).filter(|n| NODES[*n].rule.is_some()).map(Door::Rule);
    rules.chain(workers.flat_map(|n| [Door::Dependent(n, true), Door::Dependent(n, false)])).collect()
}

pub(super) fn subject(n: usize) -> TokenSubject {
    rule(NODES[n].rule.unwrap()).issuer.subject(NODES[n].sub)
}

pub(super) fn address(n: usize) -> String {
    format!("{}@example.org", NODES[n].sub)
}

impl Cluster {
    pub(super) fn names_at(&self, door: &Door) -> Vec<String> {
        let id = |n: usize| format!("block {}", node_name(n));
        let cert = |cert: &CertId| format!("certificate {}", cert.serial);
        let by_rule = |n: usize| {
            let Some(name) = NODES[n].rule.map(|number| rule(number).name) else { return Vec::new() };
            let TokenSubject { issuer, sub } = subject(n);
            vec![
                format!("admission_rule {name}"),
                format!("block {sub} of {issuer}"),
                format!("block {}", address(n)),
            ]
        };
        // A person is the same party under each id that she has had last.
        let aliases = |n: usize| {
            let has_had = |m: &usize| {
                let last = self.doors.iter().rfind(|door| matches!(door, Door::Renewal(own, _) if own == m));
                matches!(last, Some(Door::Renewal(_, cert)) if self.is_by_rule(cert))
            };
            (0..NODES.len()).filter(|m| NODES[*m].sub == NODES[n].sub).filter(has_had).map(id).collect()
        };
        match door {
            Door::Join(secret, n) if !self.disks.is_replacement(&TokenId::from(*secret)) => {
                vec![format!("token {}", TokenId::from(*secret)), id(*n)]
            }
            Door::Join(secret, _) | Door::OtherId(secret, _) => {
                vec![format!("token {}", TokenId::from(*secret))]
            }
            Door::Rule(n) => [vec![id(*n)], by_rule(*n), aliases(*n)].concat(),
            Door::Renewal(n, from) if self.is_by_rule(from) => {
                [vec![id(*n), cert(from)], by_rule(*n)].concat()
            }
            Door::Handshake(n, own, _) if self.is_by_rule(own) => {
                [vec![id(*n), cert(own)], by_rule(*n).split_off(1)].concat()
            }
            Door::Renewal(n, own) | Door::Handshake(n, own, _) => vec![id(*n), cert(own)],
            Door::NewAccount(token) => vec![format!("service_token {token}")],
            Door::Order(account) => vec![format!("account {account}")],
            Door::Dependent(n, true) => vec![id(*n), "workload_rule db on *".to_owned()],
            Door::Dependent(n, false) => vec![id(*n)],
            Door::List(parent, own, _) => parent.map(id).into_iter().chain([cert(own)]).collect(),
        }
    }

    pub(super) fn is_by_rule(&self, cert: &CertId) -> bool {
        self.by_rule.contains(cert)
    }

    /// Tries a door without changing anything.
    pub(super) fn is_open(&self, door: &Door, bundle: &Bundle) -> bool {
        let (view, now, key) = (&self.world.store, self.world.now(), self.world.spare_key.clone());
        match door {
            Door::Handshake(_, _, chain) => verify_peer(&chain.0, bundle, now, Purpose::Client).is_ok(),
            Door::List(_, cert, not_after) => {
                now <= *not_after && certus_ca::revocation(view, cert).unwrap().is_none()
            }
            Door::OtherId(secret_hash, role) => {
                let (secret_hash, role, id) = (*secret_hash, *role, identity(*role, "stranger").id);
                certus_ca::plan_join(view, now, &JoinRequest { secret_hash, role, id, public_key: key })
                    .unwrap()
                    .is_ok()
            }
            Door::NewAccount(token) => {
                certus_ca::decide(view, now, &self.world.create_account(*token, key)).unwrap().reply.is_ok()
            }
            Door::Order(_) | Door::Dependent(..) => {
                certus_ca::plan_service(view, now, &self.service_request(door, key)).unwrap().is_ok()
            }
            Door::Join(..) | Door::Rule(_) | Door::Renewal(..) => self.plan_node(door, key).is_some(),
        }
    }

    /// Records the address in a party's token, as a manager does before it plans.
    pub(super) fn show_token(&mut self, n: usize) {
        let (subject, addresses, by) = (subject(n), vec![address(n)], self.world.keeper());
        self.apply(LifeCycleCommand::RecordAddresses { subject, addresses, by }).unwrap();
    }

    /// Goes through a door, if it is open. What the party gets opens further doors.
    pub(super) fn enter(&mut self, door: &Door) {
        let (now, key, serial) = (self.world.now(), self.world.public_key(), self.world.serial());
        let (manager, by) = (self.world.managers[0].clone(), self.world.keeper());
        match *door {
            Door::Handshake(..) | Door::List(..) | Door::OtherId(..) => {}
            Door::NewAccount(token) => {
                if let Some(Reply::Service(ServiceReply::Account { account, .. })) =
                    self.apply(self.world.create_account(token, key))
                {
                    self.doors.push(Door::Order(account));
                }
            }
            Door::Order(_) | Door::Dependent(..) => {
                let request = self.service_request(door, key);
                let planned = certus_ca::plan_service(&self.world.store, now, &request).unwrap();
                let Ok(ServiceDecision::New(plan)) = planned else { return };
                let is_workload = matches!(door, Door::Dependent(_, true));
                let ca = if is_workload { &manager.for_nodes } else { &manager.for_services };
                let der = ca.issuer.sign_cert(&plan, &request.public_key, serial, &*ca.key).unwrap();
                let (cert, chain) =
                    (CertId { issuer: ca.issuer.key_hash(), serial }, vec![der.clone(), ca.der()]);
                self.apply(Command::Service(ServiceCommand::Issue { request, planned_at: now, der, by }))
                    .unwrap();
                if let Door::Order(account) = *door {
                    self.disks.ordered(account, cert);
                }
                self.doors.push(match *door {
                    Door::Dependent(n, true) => Door::Handshake(n, cert, Chain(chain)),
                    Door::Dependent(n, false) => Door::List(Some(n), cert, plan.validity.not_after),
                    _ => Door::List(None, cert, plan.validity.not_after),
                });
            }
            Door::Join(_, n) | Door::Rule(n) | Door::Renewal(n, _) => {
                let Some((IssueDecision::New(plan), command)) = self.plan_node(door, key) else { return };
                let ca = &manager.for_nodes;
                let der = ca.issuer.sign_leaf(certus_pki::NodeSubject::Id, &plan, serial, &*ca.key).unwrap();
                let command = command(der.clone());
                let cert = CertId { issuer: ca.issuer.key_hash(), serial };
                self.ledger.came_back.insert(node_name(n));
                match *door {
                    Door::Join(secret, _) => self.disks.joined(n, Some(secret.into()), cert),
                    Door::Rule(_) => self.disks.joined(n, None, cert),
                    _ => self.disks.renewed(n, cert),
                }
                // Only the holder of the secret ends the block.
                if matches!(*door, Door::Join(secret, _) if self.disks.is_replacement(&secret.into())) {
                    self.ledger.let_back(&format!("block {}", node_name(n)));
                }
                self.by_rule.extend(matches!(command, Command::LifeCycle(_)).then_some(cert));
                self.apply(command).unwrap();
                self.doors
                    .extend([Door::Renewal(n, cert), Door::Handshake(n, cert, Chain(vec![der, ca.der()]))]);
            }
        }
    }

    /// Returns the plan of a node's certificate, and the command for that certificate.
    pub(super) fn plan_node(&self, door: &Door, public_key: PublicKey) -> Option<(IssueDecision, Record)> {
        let (view, planned_at, by) = (&self.world.store, self.world.now(), self.world.keeper());
        let (n, from) = match *door {
            Door::Join(secret_hash, n) => {
                let SpiffeId { role, id, .. } = node(n);
                let request = JoinRequest { secret_hash, role, id, public_key };
                let plan = certus_ca::plan_join(view, planned_at, &request).unwrap().ok()?;
                return Some((plan, Box::new(move |der| Command::Admit { request, planned_at, der })));
            }
            Door::Renewal(n, from) if !self.is_by_rule(&from) => {
                let request = RenewRequest { node: node(n), from, public_key };
                let plan = certus_ca::plan_renew(view, planned_at, &request).unwrap().ok()?;
                return Some((plan, Box::new(move |der| Command::Renew { request, planned_at, der })));
            }
            Door::Renewal(n, from) => (n, Some(from)),
            Door::Rule(n) => (n, None),
            _ => unreachable!("{door:?} gives no certificate of a node"),
        };
        let name = rule(NODES[n].rule?).name;
        let certus_ca::RuleRecord { version, rule, .. } = certus_ca::admission_rule(view, &name).unwrap()?;
        let request = RuleRequest {
            rule: Some((name, version)),
            subject: subject(n),
            token: public_key.hash(),
            token_expires_at: planned_at.plus(Lifetime::from_minutes(5)),
            node: node(n),
            names: names_of(NODES[n].role)
                .into_iter()
                .chain(rule.groups.iter().map(|group| group.name.san()))
                .collect(),
            public_key,
            from,
        };
        let plan = certus_ca::plan_by_rule(view, planned_at, &request).unwrap().ok()?;
        Some((
            plan,
            Box::new(move |der| LifeCycleCommand::AdmitByRule { request, planned_at, der, by }.into()),
        ))
    }

    pub(super) fn service_request(&self, door: &Door, public_key: PublicKey) -> ServiceRequest {
        let (holder, names) = match *door {
            Door::Order(account) => {
                let order = OrderId(*public_key.hash().as_bytes().first_chunk().unwrap());
                (ServiceHolder::Account { account, order }, names_of(Role::Worker))
            }
            Door::Dependent(n, true) => (
                ServiceHolder::Workload { node: node(n), workload: identity(Role::Worker, "db").id },
                Vec::new(),
            ),
            Door::Dependent(n, false) => {
                (ServiceHolder::Program { node: node(n), entry: "tls".to_owned() }, names_of(Role::Worker))
            }
            _ => unreachable!("{door:?} gives no certificate of a service"),
        };
        ServiceRequest {
            holder,
            names,
            profile: ServiceProfile::Mutual,
            public_key,
            not_after: None,
            replaces: None,
        }
    }
}

/// Makes the command that records a signed certificate.
pub(super) type Record = Box<dyn FnOnce(Vec<u8>) -> Command>;

pub(super) fn names_of(role: Role) -> Vec<San> {
    Vec::from_iter((role == Role::Worker).then(|| San::Dns("db.test".to_owned())))
}
