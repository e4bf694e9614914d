//! The commands of operators, and what their arguments tell the ledger. A refused command tells it nothing.

use certus_ca::{
    AdmissionRule, BlockTarget, Command, CreateServiceToken, CreateToken, IssueDecision, JoinRequest,
    LifeCycleCommand, Login, Presence, Refusal, Reply, Selection, ServiceCommand, Suspendable, Target, Terms,
};
use certus_pki::{Grant, Lifetime, Reason, Role, SpiffeId, TokenId, defaults};

use super::Cluster;
use super::company::{RootEvent, interleave};
use super::doors::{self, Door};
use crate::world::{admin, identity, mix};

/// A party that can be a node.
pub(super) struct Party {
    pub(super) role: Role,
    id: &'static str,
    /// The subject of its tokens.
    pub(super) sub: &'static str,
    /// The number of the rule that matches them.
    pub(super) rule: Option<usize>,
}

const fn party(role: Role, id: &'static str, sub: &'static str, rule: Option<usize>) -> Party {
    Party { role, id, sub, rule }
}

pub(super) const NODES: [Party; 8] = [
    party(Role::Client, "bob", "bob", None),
    party(Role::Worker, "web", "web", None),
    party(Role::Worker, "vm", "vm", Some(0)),
    party(Role::Worker, "pod", "pod", Some(1)),
    party(Role::Client, "ann", "ann", Some(2)),
    party(Role::Client, "ann-renamed", "ann", Some(2)),
    party(Role::Client, "job", "job", Some(3)),
    party(Role::Client, "eve", "eve", Some(4)),
];
const RULES: [&str; 5] = ["vms", "pods", "staff", "ci", "backdoor"];
/// The lifetime of the certificates by a rule.
const HOUR: Lifetime = Lifetime::from_hours(1);
/// Within a certificate by a rule, beyond it, beyond a token, and until a worker of a token is forgotten.
const WAITS: [Lifetime; 4] =
    [Lifetime::from_minutes(10), Lifetime::from_hours(2), Lifetime::from_days(2), Lifetime::from_days(100)];
const REASON: Reason = Reason::PrivilegeWithdrawn;

pub(super) fn node(n: usize) -> SpiffeId {
    identity(NODES[n].role, NODES[n].id)
}

pub(super) fn node_name(n: usize) -> String {
    format!("{}/{}", NODES[n].role, NODES[n].id)
}

pub(super) fn rule(number: usize) -> AdmissionRule {
    let name = RULES[number];
    let role = if number < 2 { Role::Worker } else { Role::Client };
    AdmissionRule {
        name: name.parse().unwrap(),
        issuer: if name == "pods" { "kubernetes" } else { "https://login.test" }.into(),
        roots: None,
        keys: None,
        audience: "spiffe://prod".to_owned(),
        login: (name == "staff").then(Login::default),
        claims: vec![certus_ca::Condition::new("team", name)],
        token_lifetime_max: defaults::RULE_TOKEN_LIFETIME_MAX,
        role,
        grant: if role == Role::Client && name != "ci" { Grant::Admin } else { Grant::None },
        id: Some("{name}".to_owned()),
        names: Vec::new(),
        groups: Vec::from_iter((role == Role::Client).then(|| certus_ca::GroupMapping {
            name: "dba".parse().unwrap(),
            condition: certus_ca::Condition::new("team", name),
        })),
        lifetime: Some(HOUR),
    }
}

fn target(n: usize, form: usize) -> BlockTarget {
    match form {
        1 if NODES[n].rule.is_some() => BlockTarget::Subject(doors::subject(n)),
        2 => BlockTarget::address(&doors::address(n).to_uppercase()),
        _ => BlockTarget::Id(node(n)),
    }
}

/// The operator who runs a command: one of [`NODES`], or else the admin whom no event removes.
type By = Option<usize>;

/// A number that is not an index of [`NODES`], [`RULES`] or [`WAITS`] chooses among the doors, from the newest.
#[derive(Clone, Copy, Debug)]
pub(super) enum Event {
    /// The party tries all its doors.
    Enter(usize),
    /// Every ACME client tries its doors.
    Order,
    Wait(usize),
    Token(By, usize),
    ReplaceToken(By, usize),
    ServiceToken(By),
    AddRule(By, usize),
    Allow(By),
    Remove(usize),
    RevokeSerial(usize),
    /// Revokes a certificate by its file or serial, as `key-compromise`.
    KeyStolen(usize),
    RevokeAll(usize),
    RemoveRule(usize, bool),
    Forbid,
    OperatorStolen(usize),
    ManagerStolen,
    /// Confirms all three kinds, with a time just before the last incident.
    Confirm,
    /// Confirms the admission rules with a time after the last incident, which must let nobody back.
    ConfirmLate,
    ConfirmAccount(usize),
    /// Confirms all three kinds for an incident that the command names.
    ConfirmIncident(usize),
    /// Blocks a party by its id (0), its subject (1) or its address (2).
    Block(usize, usize),
    Unblock(By, usize, usize),
    /// Lowers the grant of an operator.
    Demote(usize),
    /// Gives a token a shorter lifetime, and takes its names away if the number is odd.
    NarrowToken(usize),
    /// Gives a rule a shorter lifetime, a lower grant and no group.
    NarrowRule(usize),
    Root(RootEvent),
}

pub(super) const KINDS: [&str; 20] = [
    "Token",
    "ReplaceToken",
    "ServiceToken",
    "AddRule",
    "Allow",
    "Remove",
    "RevokeSerial",
    "KeyStolen",
    "RevokeAll",
    "RemoveRule",
    "Forbid",
    "OperatorStolen",
    "ManagerStolen",
    "Confirm",
    "ConfirmIncident",
    "Block",
    "Unblock",
    "Demote",
    "NarrowToken",
    "NarrowRule",
];

pub(super) const SET_UP: [Event; 9] = [
    Event::AddRule(None, 0),
    Event::AddRule(None, 1),
    Event::AddRule(None, 2),
    Event::AddRule(None, 3),
    Event::Allow(None),
    Event::Token(None, 0),
    Event::Enter(0),
    Event::Token(None, 1),
    Event::ServiceToken(None),
];

/// Returns a sequence in which most events concern two parties, and the rules that admit them.
pub(super) fn generate(seed: u64, length: usize) -> Vec<Event> {
    let mut state = seed;
    let mut below = |limit: usize| {
        state = mix(state);
        (state % limit as u64) as usize
    };
    let focus = [below(NODES.len()), below(NODES.len())];
    let event = |_| {
        let n = if below(5) == 0 { below(NODES.len()) } else { focus[below(2)] };
        let by = [None, Some(0), Some(focus[0])][below(3)].filter(|by| NODES[*by].role == Role::Client);
        let (rule, any) = (NODES[n].rule.unwrap_or(4), below(4));
        match below(35) {
            0..=4 => Event::Enter(n),
            5 => Event::Order,
            6 | 7 => Event::Wait(any),
            8 => Event::Token(by, n),
            9 => Event::ReplaceToken(by, n),
            10 => Event::ServiceToken(by),
            11 | 12 => Event::AddRule(by, rule),
            13 => [Event::Allow(by), Event::Forbid][any / 3],
            14 | 15 => Event::Remove(n),
            16 => Event::RevokeSerial(any),
            17 => Event::RevokeAll(any),
            18 => Event::RemoveRule(rule, any > 0),
            19 => Event::OperatorStolen(by.unwrap_or(0)),
            20 => Event::ManagerStolen,
            21 | 22 => Event::Confirm,
            23 => Event::ConfirmIncident(any),
            24 | 25 => Event::Block(n, any % 3),
            26 | 27 => Event::Unblock(by, n, any % 3),
            28 => Event::Demote(by.unwrap_or(0)),
            29 => Event::NarrowToken(any),
            30 => Event::NarrowRule(rule),
            31 => Event::ConfirmAccount(any),
            32 => Event::ConfirmLate,
            _ => Event::KeyStolen(any),
        }
    };
    interleave((0..length).map(event).collect(), seed)
}

impl Cluster {
    pub(super) fn apply(&mut self, command: impl Into<Command>) -> Option<Reply> {
        let now = self.world.now();
        certus_ca::apply(&mut self.world.store, now, &command.into()).unwrap().ok()
    }

    /// Runs a command as the command line does, and reads its report. Returns true after a success.
    fn report(&mut self, command: impl Into<Command>, incident: Option<String>) -> bool {
        let commands = certus_ca::plan_withdrawal(&self.world.store, command.into()).unwrap();
        let now = self.world.now();
        match certus_ca::preview(&self.world.store, now, &commands).unwrap() {
            Ok(effects) => {
                for command in commands {
                    self.apply(command).expect("the dry run has succeeded");
                }
                let number = incident.map(|name| self.ledger.incident(now, name));
                self.ledger.read(&effects, number);
                true
            }
            // `node remove` takes this for a success.
            Err(refusal) => matches!(refusal, Refusal::AlreadyRevoked { .. }),
        }
    }

    /// Returns true after a success.
    pub(super) fn cause(&mut self, event: Event) -> bool {
        self.world.wait(Lifetime::from_secs(2));
        let is_done = self.succeeds(event);
        if is_done {
            self.seen.insert(format!("{event:?}").split('(').next().unwrap().to_owned());
        }
        is_done
    }

    fn succeeds(&mut self, event: Event) -> bool {
        let operator = |by: By| by.map_or_else(admin, node);
        let (by, db) = (admin(), || identity(Role::Worker, "db").id);
        let mut withdraws = Vec::new();
        let mut incident = None;
        let mut lets_back = None;
        let command: Command = match event {
            Event::Enter(n) => return self.enter_all(|door| matches!(door, Door::Join(_, own) | Door::Rule(own) | Door::Renewal(own, _) | Door::Dependent(own, _) if *own == n)),
            Event::Order => return self.enter_all(|door| matches!(door, Door::NewAccount(_) | Door::Order(_))),
            Event::Root(event) => return self.change_root(event),
            Event::Wait(time) => return self.wait(WAITS[time]),
            Event::Token(by, n) | Event::ReplaceToken(by, n) => {
                let replace = matches!(event, Event::ReplaceToken(..));
                let create = self.token(node(n), replace, operator(by));
                self.doors.push(Door::Join(create.secret_hash, n));
                match replace {
                    true => self.disks.add_replacement(create.secret_hash.into(), n),
                    false => self.doors.push(Door::OtherId(create.secret_hash, create.role)),
                }
                Command::CreateToken(create)
            }
            Event::ServiceToken(by) => {
                let (token, names) = (TokenId::from(self.world.secret()), doors::names_of(Role::Worker));
                self.doors.push(Door::NewAccount(token));
                let (ttl, by) = (defaults::TOKEN_TTL_MAX, operator(by));
                Command::Service(ServiceCommand::CreateToken(CreateServiceToken { token, names, proven: true, ttl, uses: 2, by }))
            }
            Event::AddRule(by, number) => {
                lets_back = Some(format!("admission_rule {}", RULES[number]));
                LifeCycleCommand::SetRule { rule: rule(number), replace: true, by: operator(by) }.into()
            }
            Event::NarrowRule(number) => {
                lets_back = Some(format!("admission_rule {}", RULES[number]));
                let (grant, lifetime) = (rule(number).grant.min(Grant::Read), Some(Lifetime::from_minutes(30)));
                withdraws = self.client_certs(|n, cert, leaf| NODES[n].rule == Some(number) && self.is_by_rule(cert) && !leaf.sans.is_empty());
                LifeCycleCommand::SetRule { rule: AdmissionRule { grant, lifetime, groups: Vec::new(), ..rule(number) }, replace: true, by }.into()
            }
            Event::Demote(n) => Command::SetGrant { node: node(n), grant: Grant::Read, by },
            Event::NarrowToken(place) => {
                let Some(token) = self.pick(place / 2, |door| match door {
                    Door::Join(secret, n) if NODES[*n].role == Role::Worker => Some(TokenId::from(*secret)),
                    Door::NewAccount(token) => Some(*token),
                    _ => None,
                }) else { return false };
                let terms = Terms { leaf_lifetime: Some(Lifetime::from_days(3)), ..Terms::default() };
                let names = if place % 2 == 0 { doors::names_of(Role::Worker) } else { vec!["other.test".parse().unwrap()] };
                LifeCycleCommand::SetTerms { token, terms, names, by }.into()
            }
            Event::Allow(by) => {
                lets_back = Some("workload_rule db on *".to_owned());
                Command::Service(ServiceCommand::AllowWorkload { workload: db(), nodes: vec!["*".to_owned()], by: operator(by) })
            }
            Event::Remove(n) => {
                withdraws = self.disks.of_party(n);
                Command::Revoke { target: Target::Node(node(n)), reason: REASON, by }
            }
            Event::RevokeSerial(place) | Event::KeyStolen(place) => {
                let Some(cert) = self.pick(place, |door| match door {
                    Door::Handshake(_, cert, _) | Door::List(_, cert, _) => Some(*cert),
                    _ => None,
                }) else { return false };
                let reason = if matches!(event, Event::KeyStolen(_)) { Reason::KeyCompromise } else { REASON };
                withdraws = self.disks.of_certificate(&cert, reason);
                let target = Target::Cert(cert);
                let command = Command::Revoke { target, reason, by };
                if let [Command::LifeCycle(LifeCycleCommand::ReportOperator { node, .. })] = &certus_ca::plan_withdrawal(&self.world.store, command.clone()).unwrap()[..] {
                    incident = Some(format!("{}/{}", node.role, node.id));
                }
                command
            }
            Event::RevokeAll(place) => {
                let Some(selection) = self.pick(place, |door| match door {
                    Door::Join(secret, _) => Some(Selection::Token((*secret).into())),
                    Door::NewAccount(token) => Some(Selection::Token(*token)),
                    Door::Order(account) => Some(Selection::Account(*account)),
                    _ => None,
                }) else { return false };
                if let Selection::Account(account) = selection {
                    withdraws = self.disks.of_account(&account);
                }
                LifeCycleCommand::RevokeAll { selection, reason: REASON, by }.into()
            }
            Event::RemoveRule(number, revoke) => {
                withdraws = self.disks.of_rule(number, revoke);
                LifeCycleCommand::RemoveRule { name: rule(number).name, revoke, by }.into()
            }
            Event::Forbid => Command::Service(ServiceCommand::ForbidWorkload { workload: db(), nodes: Vec::new(), by }),
            Event::OperatorStolen(n) => {
                (withdraws, incident) = (self.disks.of_party(n), Some(node_name(n)));
                LifeCycleCommand::ReportOperator { node: node(n), by }.into()
            }
            Event::ManagerStolen => {
                let node = self.join_manager();
                let name = format!("manager/{}", node.id);
                (withdraws, incident) = (self.client_certs(|_, _, _| true), Some(name));
                Command::RemoveManager { node, compromised: true, by }
            }
            Event::ConfirmLate => LifeCycleCommand::ConfirmRules { unchanged_since: self.world.now(), by }.into(),
            Event::Confirm => return self.confirm(None),
            Event::ConfirmIncident(place) => return self.confirm(Some(place)),
            Event::ConfirmAccount(place) => {
                let Some(account) = self.pick(place, |door| if let Door::Order(account) = door { Some(*account) } else { None }) else { return false };
                lets_back = Some(format!("account {account}"));
                LifeCycleCommand::Confirm { account: Some(account), unchanged_since: None, by }.into()
            }
            Event::Block(n, form) => {
                let (target, message) = (target(n, form), String::new());
                withdraws = match target {
                    BlockTarget::Id(_) => self.disks.of_party(n),
                    _ => vec![format!("block {target}")],
                };
                LifeCycleCommand::Block { target, reason: REASON, message, by }.into()
            }
            Event::Unblock(by, n, form) => {
                let target = target(n, form);
                lets_back = Some(format!("block {target}"));
                LifeCycleCommand::Unblock { target, by: operator(by) }.into()
            }
        };
        let is_done = self.report(command, incident);
        if is_done {
            withdraws.into_iter().for_each(|name| self.ledger.withdraw(name));
            lets_back.into_iter().for_each(|name| self.ledger.let_back(&name));
        }
        is_done
    }

    /// Returns the names of the chosen certificates of clients.
    fn client_certs(
        &self,
        is_chosen: impl Fn(usize, &certus_pki::CertId, &certus_pki::Certificate) -> bool,
    ) -> Vec<String> {
        let name = |door: &Door| match door {
            Door::Handshake(n, cert, chain) if NODES[*n].role == Role::Client => {
                let leaf = certus_pki::Certificate::from_der(&chain.0[0]).unwrap();
                is_chosen(*n, cert, &leaf).then(|| format!("certificate {}", cert.serial))
            }
            _ => None,
        };
        self.doors.iter().filter_map(name).collect()
    }

    fn pick<T>(&self, place: usize, of: impl Fn(&Door) -> Option<T>) -> Option<T> {
        self.doors.iter().rev().filter_map(of).take(place + 1).last()
    }

    /// Enters by the newest doors first, and then by those of a worker's programs.
    fn enter_all(&mut self, is_chosen: impl Fn(&Door) -> bool) -> bool {
        let mut chosen: Vec<Door> = self.doors.iter().rev().filter(|door| is_chosen(door)).cloned().collect();
        chosen.sort_by_key(|door| matches!(door, Door::Dependent(..)));
        let mut has_certificate = false;
        for door in chosen {
            let (before, is_node) =
                (self.doors.len(), matches!(door, Door::Join(..) | Door::Rule(_) | Door::Renewal(..)));
            if !(is_node && has_certificate) {
                self.enter(&door);
                has_certificate |= is_node && self.doors.len() > before;
            }
        }
        true
    }

    /// Lets time pass, in which the leader forgets whoever is due.
    fn wait(&mut self, time: Lifetime) -> bool {
        let (leader, leads_since) = (self.world.keeper(), self.world.now());
        let (connected, waiting, directed, usage) = Default::default();
        let presence = Presence { leader, leads_since, connected, waiting, directed, usage };
        let policy =
            certus_ca::Policy { forget_after: Some(HOUR), recover_within: HOUR, archive_after: None };
        self.apply(Command::SetPolicy { policy, by: admin() }).unwrap();
        self.world.wait(time);
        for step in certus_ca::next_steps(&self.world.store, &presence, self.world.now()).unwrap() {
            self.apply(step);
        }
        true
    }

    fn token(&mut self, node: SpiffeId, replace: bool, by: SpiffeId) -> CreateToken {
        CreateToken {
            secret_hash: self.world.secret(),
            root: self.world.root().issuer.key_hash(),
            role: node.role,
            id: replace.then_some(node.id),
            sans: doors::names_of(node.role),
            ttl: defaults::TOKEN_TTL,
            uses: if replace { 1 } else { 3 },
            replace,
            grant: if node.role == Role::Client { Grant::Admin } else { Grant::None },
            by,
        }
    }

    /// Admits a manager that signs nothing.
    fn join_manager(&mut self) -> SpiffeId {
        let node = identity(Role::Manager, &self.world.name("m"));
        let create = self.token(node.clone(), false, admin());
        let (secret_hash, public_key, planned_at) =
            (create.secret_hash, self.world.public_key(), self.world.now());
        self.apply(Command::CreateToken(create)).unwrap();
        let request = JoinRequest { secret_hash, role: node.role, id: node.id.clone(), public_key };
        let planned = certus_ca::plan_join(&self.world.store, planned_at, &request).unwrap().unwrap();
        let IssueDecision::New(plan) = planned else { panic!("the key is new") };
        let (ca, serial) = (self.world.managers[0].for_nodes.clone(), self.world.serial());
        let der = ca.issuer.sign_leaf(certus_pki::NodeSubject::Id, &plan, serial, &*ca.key).unwrap();
        self.apply(Command::Admit { request, planned_at, der }).unwrap();
        node
    }

    /// Runs the runbook's three commands for the last incident, or names one.
    fn confirm(&mut self, place: Option<usize>) -> bool {
        let Some(last) = self.ledger.incidents.len().checked_sub(1) else { return false };
        let incident = place.map_or(last, |place| place % (last + 1));
        let (at, name) = self.ledger.incidents[incident].clone();
        let unchanged_since = at.minus(Lifetime::from_secs(1));
        let kinds = [
            ("admission_rule", Suspendable::AdmissionRules),
            ("workload_rule", Suspendable::WorkloadRules),
            ("account", Suspendable::Accounts),
        ];
        kinds.into_iter().all(|(noun, kind)| {
            let (incidents, by) = (vec![name.clone()], admin());
            let command = match kind {
                _ if place.is_some() => {
                    LifeCycleCommand::ConfirmIncidents { kind, incidents, unchanged_since, by }.into()
                }
                Suspendable::AdmissionRules => LifeCycleCommand::ConfirmRules { unchanged_since, by }.into(),
                Suspendable::WorkloadRules => {
                    Command::Service(ServiceCommand::ConfirmRules { unchanged_since, by })
                }
                Suspendable::Accounts => {
                    LifeCycleCommand::Confirm { account: None, unchanged_since: Some(unchanged_since), by }
                        .into()
                }
            };
            let is_done = self.report(command, None);
            if is_done {
                self.ledger.confirm(incident, noun);
            }
            is_done
        })
    }
}
