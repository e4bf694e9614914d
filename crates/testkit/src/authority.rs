//! Clients of the real rules: they initialise a cluster, create tokens, join, renew and revoke, partly with
//! invalid requests.
//!
//! Keys are Ed25519 keys derived from seeds. Their signatures are deterministic, so that a run can be
//! repeated byte for byte. Never use them in a real cluster.

mod way_out;

use std::collections::BTreeSet;
use std::ops::Bound;

use certus_ca::format::decode_audit;
use certus_ca::store::{StoreError, Table, View};
use certus_ca::{
    CertFilter, Command, CreateToken, Event, Genesis, IssueDecision, IssuerRecord, JoinRequest, NodeFilter,
    NodeState, RenewRequest, RotateRoot, Settings, Target, plan_join, plan_renew,
};
use certus_pki::{
    CaPlan, CertId, Certificate, ClusterName, Directive, Features, Grant, Issuer, Lifetime, NodeId,
    NodeSubject, PrivateKey, Reason, Role, Serial, Sha256, Signer, SpiffeId, TokenId, UnixTime, Validity,
    defaults,
};
use certus_server::CaMachine;

use crate::rng::SeededRng;
use crate::sim::{Broken, Invariant, RootChanges, Subject, Workload};
use crate::trust_check::KnownBundles;

impl Subject for CaMachine {
    fn accepted(reply: &Self::Reply) -> bool {
        reply.is_ok()
    }

    fn is_audit(table: Table, key: &[u8]) -> bool {
        table == Table::Audit || (table == Table::Meta && key == b"audit")
    }
}

/// An operator and nodes, with the managers' issuers that sign their certificates.
pub struct Authority {
    cluster: ClusterName,
    /// Every root with its key. The state tells which one signs.
    roots: Vec<(Issuer, PrivateKey)>,
    /// The roots that were made because the one before was compromised.
    after_theft: BTreeSet<Sha256>,
    /// Every issuer with its key. The state tells which ones are accepted.
    issuers: Vec<(Issuer, PrivateKey)>,
    known_bundles: KnownBundles,
    genesis: Genesis,
    tokens: u64,
    last_serial: Serial,
}

impl Authority {
    /// Clients of a cluster that the first command initialises at `start` (Unix seconds).
    ///
    /// # Panics
    /// If the certificates cannot be created (a bug).
    pub fn new(seed: u64, start: i64) -> Authority {
        let mut rng = SeededRng::new(seed);
        let start = UnixTime::from_secs(start);
        let cluster: ClusterName = "prod".parse().expect("a name");
        let root_key = key(&mut rng);
        let issuer_key = key(&mut rng);
        let settings =
            Settings { leaf_lifetime: defaults::LEAF_LIFETIME, issuer_lifetime: defaults::ISSUER_LIFETIME };
        let plan = CaPlan::root(&cluster, Validity::starting(start, defaults::ROOT_LIFETIME));
        let root = Issuer::self_signed(&plan, serial(&mut rng), &root_key).expect("a root");
        let plan = CaPlan::issuer(&cluster, "m1", Validity::starting(start, settings.issuer_lifetime));
        let issuer = root.sign_ca(&plan, issuer_key.public_key(), serial(&mut rng), &root_key);
        let issuer = issuer.expect("an issuer");
        let mut leaf = |role, id: &str| {
            let identity = SpiffeId { cluster: cluster.clone(), role, id: id.parse().expect("an id") };
            let public_key = key(&mut rng).public_key().clone();
            let plan = settings.plan(identity, public_key, Vec::new(), start);
            issuer.sign_leaf(NodeSubject::RoleAndId, &plan, serial(&mut rng), &issuer_key).expect("a leaf")
        };
        let genesis = Genesis {
            cluster: cluster.clone(),
            settings,
            root_der: root.certificate().der.clone(),
            root_key_sealed: b"sealed".to_vec(),
            issuer_der: issuer.certificate().der.clone(),
            manager_der: leaf(Role::Manager, "m1"),
            operator_der: leaf(Role::Client, "operator"),
            generation: 0,
        };
        let last_serial = serial(&mut rng);
        Authority {
            cluster,
            roots: vec![(root, root_key)],
            after_theft: BTreeSet::new(),
            issuers: vec![(issuer, issuer_key)],
            known_bundles: KnownBundles::default(),
            genesis,
            tokens: 0,
            last_serial,
        }
    }

    fn operator(&self) -> SpiffeId {
        self.identity(Role::Client, "operator".parse().expect("an id"))
    }

    fn identity(&self, role: Role, id: NodeId) -> SpiffeId {
        SpiffeId { cluster: self.cluster.clone(), role, id }
    }

    fn create_token(&mut self, rng: &mut SeededRng, known: &dyn View) -> Command {
        let root = certus_ca::signing_root(known).expect("a state that can be read");
        self.tokens += u64::from(!rng.once_in(10));
        Command::CreateToken(CreateToken {
            secret_hash: secret(self.tokens),
            root: root.map_or_else(|| self.roots[0].0.key_hash(), |root| root.key_hash),
            role: Role::Worker,
            id: None,
            sans: Vec::new(),
            ttl: Lifetime::from_secs(600 + u32::try_from(rng.below(6_000)).unwrap_or(0)),
            uses: 1 + u32::from(rng.once_in(3)),
            replace: false,
            grant: Grant::None,
            by: self.operator(),
        })
    }

    fn admit(&mut self, rng: &mut SeededRng, known: &dyn View, at: UnixTime) -> Command {
        let token = self.tokens.saturating_sub(rng.below(TOKENS_BACK));
        let id = format!("web-{}", rng.below(NODES + self.tokens));
        let ask = JoinRequest {
            secret_hash: secret(token),
            role: Role::Worker,
            id: id.parse().expect("an id"),
            public_key: key(rng).public_key().clone(),
        };
        let planned = plan_join(known, at, &ask).expect("a state that can be read");
        let identity = self.identity(Role::Worker, ask.id.clone());
        let der = self.sign(rng, known, planned.ok(), identity, ask.public_key.clone(), at);
        Command::Admit { request: ask, planned_at: at, der }
    }

    /// Renews with the newest certificate; sometimes with an older one or with that of another node.
    fn renew(&mut self, rng: &mut SeededRng, known: &dyn View, at: UnixTime) -> Option<Command> {
        let node = pick(rng, nodes(known))?;
        let certs = certs(known);
        let from = match rng.once_in(5) {
            true => pick(rng, certs)?.cert,
            false => node.newest,
        };
        let ask =
            RenewRequest { node: node.identity.clone(), from, public_key: key(rng).public_key().clone() };
        let planned = plan_renew(known, at, &ask).expect("a state that can be read");
        let der = self.sign(rng, known, planned.ok(), node.identity, ask.public_key.clone(), at);
        Some(Command::Renew { request: ask, planned_at: at, der })
    }

    /// The root that signs, with its key.
    fn signing_root(&self, known: &dyn View) -> &(Issuer, PrivateKey) {
        let signing = certus_ca::signing_root(known).expect("a state that can be read").expect("a root");
        let found = self.roots.iter().find(|(root, _)| root.key_hash() == signing.key_hash);
        found.expect("every root is known here")
    }

    /// Replaces the root, or finishes or undoes that. It also does so at the wrong time.
    fn rotate_root(&mut self, rng: &mut SeededRng, known: &dyn View, at: UnixTime) -> Command {
        let by = self.operator();
        let signing = self.signing_root(known).0.key_hash();
        match rng.below(4) {
            0 => return Command::FinishRootRotation { signing, by },
            1 => return Command::UndoRootRotation { signing, by },
            _ => {}
        }
        let compromised = rng.once_in(4);
        self.replace_root(rng, known, at, compromised)
    }

    fn replace_root(
        &mut self,
        rng: &mut SeededRng,
        known: &dyn View,
        at: UnixTime,
        compromised: bool,
    ) -> Command {
        let by = self.operator();
        let (former, former_key) = self.signing_root(known);
        let signing = former.key_hash();
        let new_key = key(rng);
        let plan = CaPlan::root(&self.cluster, Validity::starting(at, defaults::ROOT_LIFETIME));
        let plan = CaPlan { common_name: format!("prod root {}", self.roots.len() + 1), ..plan };
        let new = Issuer::self_signed(&plan, serial(rng), &new_key).expect("a root");
        let again =
            |of: &Certificate, by: &Issuer| CaPlan::same_as(of, &self.cluster, by.certificate().not_after);
        let cross =
            former.sign_ca(&again(new.certificate(), former), new_key.public_key(), serial(rng), former_key);
        let cross = cross.expect("a cross-certificate").certificate().der.clone();
        let mut issuers = Vec::new();
        for record in active_issuers(known) {
            let issuer = Certificate::from_der(&record.der).expect("a certificate on record");
            let signed = new.sign_ca(&again(&issuer, &new), &issuer.public_key, serial(rng), &new_key);
            issuers.push(signed.expect("an issuer").certificate().der.clone());
        }
        let command = Command::RotateRoot(RotateRoot {
            replaces: signing,
            root_der: new.certificate().der.clone(),
            key_sealed: b"sealed".to_vec(),
            has_new_data_key: compromised,
            cross: (!compromised).then_some(cross),
            issuers,
            finish_at: at,
            by,
        });
        if compromised {
            self.after_theft.insert(new.key_hash());
        }
        self.roots.push((new, new_key));
        command
    }

    /// A further issuer of one of two managers. The issuers of a manager have the same name.
    fn add_issuer(&mut self, rng: &mut SeededRng, known: &dyn View, at: UnixTime) -> Command {
        let (root, root_key) = self.signing_root(known);
        let issuer_key = key(rng);
        let validity = Validity::starting(at, self.genesis.settings.issuer_lifetime);
        let plan = CaPlan::issuer(&self.cluster, &format!("m{}", 1 + rng.below(2)), validity);
        let issuer = root.sign_ca(&plan, issuer_key.public_key(), serial(rng), root_key).expect("an issuer");
        let der = issuer.certificate().der.clone();
        self.issuers.push((issuer, issuer_key));
        Command::AddIssuer { der, by: self.operator() }
    }

    fn revoke(&self, rng: &mut SeededRng, known: &dyn View) -> Option<Command> {
        let target = match rng.once_in(2) {
            true => Target::Node(pick(rng, workers(known))?.identity),
            false => Target::Cert(pick(rng, worker_certs(known))?),
        };
        Some(Command::Revoke { target, reason: Reason::KeyCompromise, by: self.operator() })
    }

    /// Signs the certificate as planned, with any issuer that is accepted. If the plan was refused, it signs
    /// nevertheless: `apply` has to refuse it.
    fn sign(
        &mut self,
        rng: &mut SeededRng,
        known: &dyn View,
        planned: Option<IssueDecision>,
        identity: SpiffeId,
        public_key: certus_pki::PublicKey,
        at: UnixTime,
    ) -> Vec<u8> {
        let plan = match planned {
            Some(IssueDecision::Existing { der }) => return der,
            Some(IssueDecision::New(plan)) => plan,
            None => self.genesis.settings.plan(identity, public_key, Vec::new(), at),
        };
        if !rng.once_in(20) {
            self.last_serial = serial(rng);
        }
        let accepted = pick(rng, active_issuers(known)).map(|issuer| issuer.key_hash);
        let signer = self.issuers.iter().find(|(issuer, _)| Some(issuer.key_hash()) == accepted);
        let (issuer, issuer_key) = signer.unwrap_or(&self.issuers[0]);
        // A clock that is far ahead plans beyond the issuer's end.
        issuer.sign_leaf(NodeSubject::RoleAndId, &plan, self.last_serial, issuer_key).unwrap_or_default()
    }
}

impl Workload for Authority {
    type Machine = CaMachine;

    /// A new cluster enables all features.
    fn setup(&self, known: &dyn View) -> Vec<Command> {
        if certus_ca::cluster_state(known).expect("a state that can be read").is_none() {
            return Vec::new();
        }
        let in_use = certus_ca::features(known).expect("a state that can be read");
        let by = self.identity(Role::Manager, "m1".parse().expect("an id"));
        let missing = Features::own_names().into_iter().filter(|name| !in_use.contains(name));
        missing.map(|feature| Command::UseFeature { feature, members: Vec::new(), by: by.clone() }).collect()
    }

    fn command(&mut self, rng: &mut SeededRng, known: &dyn View, now: i64) -> Command {
        let cluster = certus_ca::cluster_state(known).expect("a state that can be read");
        let Some(cluster) = cluster else { return Command::Genesis(self.genesis.clone()) };
        // A manager whose clock went back uses the cluster's time, except for one in ten.
        let now = UnixTime::from_secs(now);
        let at = if rng.once_in(10) { now } else { now.max(cluster.last_at) };
        if rng.once_in(ROTATIONS) {
            return self.rotate_root(rng, known, at);
        }
        if rng.once_in(NEW_ISSUERS) && active_issuers(known).len() < ISSUERS_MAX {
            return self.add_issuer(rng, known, at);
        }
        let command = match rng.below(16) {
            0 => Some(Command::Genesis(self.genesis.clone())),
            1..=4 => None,
            5..=8 => Some(self.admit(rng, known, at)),
            9..=12 => self.renew(rng, known, at),
            13 => self.revoke(rng, known),
            14 => {
                let number = self.tokens.saturating_sub(rng.below(TOKENS_BACK));
                let token = TokenId::from(secret(number));
                Some(Command::RevokeToken { token, by: self.operator() })
            }
            _ => pick(rng, nodes(known)).map(|node| Command::Direct {
                node: node.identity,
                directive: Directive::RenewNow,
                by: self.operator(),
            }),
        };
        command.unwrap_or_else(|| self.create_token(rng, known))
    }

    fn check(&self, before: &dyn View, after: &dyn View) -> Result<(), Broken> {
        self.known_bundles.check(before, after, &self.after_theft)?;
        let tables = [Table::Certs, Table::Nodes, Table::Tokens];
        if tables.into_iter().all(|table| rows(before, table) == rows(after, table)) {
            return Ok(());
        }
        check_certs(before, after)?;
        check_nodes(before, after)?;
        check_tokens(before, after)
    }

    fn toward_join(
        &mut self,
        rng: &mut SeededRng,
        known: &dyn View,
        now: i64,
        log_time: i64,
    ) -> Result<Option<Command>, Broken> {
        self.next_toward_join(rng, known, UnixTime::from_secs(now), UnixTime::from_secs(log_time))
    }

    fn root_changes(&self, state: &dyn View) -> RootChanges {
        let later_leaves = self.known_bundles.later_leaves();
        let mut changes = RootChanges { later_leaves, ..RootChanges::default() };
        for (_, value) in rows(state, Table::Audit) {
            let record = decode_audit(&value).expect("a record that can be read");
            let counter = match record.event {
                _ if record.refused.is_some() => continue,
                Event::RootReplaced { compromised: true, .. } => &mut changes.compromised,
                Event::RootReplaced { .. } => &mut changes.begun,
                Event::RootRotationFinished { .. } => &mut changes.finished,
                Event::RootRotationUndone { .. } => &mut changes.undone,
                _ => continue,
            };
            *counter += 1;
        }
        changes
    }
}

fn check_certs(before: &dyn View, after: &dyn View) -> Result<(), Broken> {
    for was in certs(before) {
        let now = certus_ca::cert(after, &was.cert).map_err(unreadable)?;
        let now = now.ok_or_else(|| (Invariant::I4, format!("{:?} is on record no more", was.cert)))?;
        if now.der != was.der {
            let what = format!("{:?} was {}'s, is another of {}", was.cert, was.node, now.node);
            return Err((Invariant::I5, what));
        }
        // A correction of the time moves that of a revocation back.
        if was.revoked.is_some_and(|was| now.revoked.is_none_or(|now| now.1 != was.1 || now.0 > was.0)) {
            let what = format!("{:?} was revoked {:?}, is {:?}", was.cert, was.revoked, now.revoked);
            return Err((Invariant::I10, what));
        }
    }
    Ok(())
}

fn check_nodes(before: &dyn View, after: &dyn View) -> Result<(), Broken> {
    for was in nodes(before) {
        let now = certus_ca::node(after, &was.identity).map_err(unreadable)?;
        let renewed = now.as_ref().filter(|now| now.newest != was.newest);
        if let Some(from) = renewed.and_then(|now| now.previous) {
            let from = certus_ca::cert(before, &from).map_err(unreadable)?;
            if let Some((at, reason)) = from.and_then(|from| from.revoked) {
                let what = format!("{} renewed with what was revoked {at}: {reason:?}", was.identity);
                return Err((Invariant::I10, what));
            }
        }
        let now = now.map(|now| (now.state, now.newest));
        let barred = matches!(was.state, NodeState::Revoked { .. });
        let stays_out = |(state, newest)| matches!(state, NodeState::Revoked { .. }) && newest == was.newest;
        if now.is_none_or(|now| barred && !stays_out(now)) {
            let what = format!("{} was {:?}, is {now:?}", was.identity, was.state);
            return Err((Invariant::I10, what));
        }
    }
    Ok(())
}

fn check_tokens(before: &dyn View, after: &dyn View) -> Result<(), Broken> {
    for was in certus_ca::list_tokens(before, None, PAGE).map_err(unreadable)?.items {
        let now = certus_ca::token(after, &was.token).map_err(unreadable)?;
        let kept = now.as_ref().is_some_and(|now| {
            let void =
                was.revoked_at.is_none() || (now.revoked_at.is_some() && now.revoked_at <= was.revoked_at);
            void && now.used >= was.used && now.used <= now.uses
        });
        if !kept {
            return Err((Invariant::I10, format!("a token was {was:?}, is {now:?}")));
        }
        // The index by token and key shows how many nodes a token has admitted: never more than it has uses.
        let admitted = rows(after, Table::ByKey);
        let admitted = admitted.iter().filter(|(key, _)| key.starts_with(was.secret_hash.as_bytes()));
        let admitted = admitted.count();
        if admitted > was.uses as usize {
            let what = format!("token {} has {} uses and admitted {admitted} keys", was.token, was.uses);
            return Err((Invariant::I10, what));
        }
    }
    Ok(())
}

fn unreadable(fault: StoreError) -> Broken {
    (Invariant::Alive, fault.to_string())
}

fn nodes(view: &dyn View) -> Vec<certus_ca::NodeRecord> {
    let page = certus_ca::list_nodes(view, &NodeFilter::default(), None, PAGE);
    page.expect("a state that can be read").items
}

fn workers(view: &dyn View) -> Vec<certus_ca::NodeRecord> {
    nodes(view).into_iter().filter(|node| node.identity.role == Role::Worker).collect()
}

fn certs(view: &dyn View) -> Vec<certus_ca::CertRecord> {
    let page = certus_ca::list_certs(view, &CertFilter::default(), None, PAGE);
    page.expect("a state that can be read").items
}

fn worker_certs(view: &dyn View) -> Vec<CertId> {
    certs(view).into_iter().filter(|cert| cert.node.role == Role::Worker).map(|cert| cert.cert).collect()
}

fn active_issuers(view: &dyn View) -> Vec<IssuerRecord> {
    let issuers = certus_ca::node_issuers(view).expect("a state that can be read");
    issuers.into_iter().filter(|issuer| issuer.active).collect()
}

fn rows(view: &dyn View, table: Table) -> Vec<certus_ca::store::Row> {
    view.scan(table, Bound::Unbounded, Bound::Unbounded, usize::MAX).unwrap_or_default()
}

fn pick<T>(rng: &mut SeededRng, from: Vec<T>) -> Option<T> {
    let place = usize::try_from(rng.below(from.len() as u64)).ok()?;
    from.into_iter().nth(place)
}

fn secret(number: u64) -> Sha256 {
    Sha256::of(&number.to_be_bytes())
}

fn serial(rng: &mut SeededRng) -> Serial {
    let mut random = [0; 16];
    random[..8].copy_from_slice(&rng.draw().to_be_bytes());
    random[8..].copy_from_slice(&rng.draw().to_be_bytes());
    Serial::from_random(random)
}

fn key(rng: &mut SeededRng) -> PrivateKey {
    // RFC 8410 7: a PKCS#8 version 1 structure around a seed.
    let mut der =
        vec![0x30, 0x2e, 0x02, 0x01, 0x00, 0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70, 0x04, 0x22, 0x04, 0x20];
    der.extend((0..4).flat_map(|_| rng.draw().to_be_bytes()));
    PrivateKey::from_pkcs8_der(&der).expect("a key")
}

/// One in this many commands is about the root.
const ROTATIONS: u64 = 30;
/// One in this many commands adds an issuer, until there are [`ISSUERS_MAX`].
const NEW_ISSUERS: u64 = 30;
const ISSUERS_MAX: usize = 3;
/// The initial number of nodes; it grows with the tokens.
const NODES: u64 = 6;
/// The range of recent tokens to use: some are used up or revoked.
const TOKENS_BACK: u64 = 6;
/// More than the records of a run, so that one page is enough.
const PAGE: usize = 1_000;
