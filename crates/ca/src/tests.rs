//! An in-memory cluster for this crate's tests: fixed times, sequential serials, real certificates.

mod watched;

use std::cell::Cell;

use certus_pki::{
    CaPlan, CertId, ClusterName, Directive, Feature, Grant, Issuer, KeyType, Lifetime, NodeId, NodeSubject,
    PrivateKey, Reason, Role, Serial, Sha256, Signer, SpiffeId, TokenId, UnixTime, Validity, defaults,
};
use certus_subjects::cluster;
use certus_subjects::decision::{IssueDecision, Issued, Refusal, Reply};
use certus_subjects::managers::{self, RegisterManager};
use certus_subjects::nodes::{JoinRequest, RenewRequest, Target, plan_join, plan_renew};
use certus_subjects::settings::{self, Settings};
use certus_subjects::store::MemStore;
use certus_subjects::tokens::CreateToken;

use crate::command::{Command, Genesis};
use crate::decide::apply;
use watched::{Watched, traces_compromise};

/// A minimal manager: it plans, signs and applies.
pub(crate) struct World {
    pub(crate) store: MemStore,
    pub(crate) now: UnixTime,
    pub(crate) root: Issuer,
    pub(crate) root_key: PrivateKey,
    pub(crate) issuer: Issuer,
    pub(crate) issuer_key: PrivateKey,
    pub(crate) serials: u8,
    /// Every applied command, for replays.
    pub(crate) log: Vec<(UnixTime, Command)>,
}

/// A node that joined, with its certificate.
pub(crate) struct Node {
    pub(crate) identity: SpiffeId,
    pub(crate) cert: CertId,
}

impl World {
    /// A cluster with all features, initialised at [`START`].
    pub(crate) fn initialised() -> World {
        let mut world = World::empty();
        let genesis = world.genesis_as(NodeSubject::RoleAndId, settings());
        world.apply(&genesis).unwrap();
        world.use_features(Feature::KNOWN);
        world
    }

    pub(crate) fn use_features(&mut self, features: &[Feature]) {
        let members =
            Vec::from_iter(managers::all_managers(&self.store).unwrap().iter().map(|one| one.member));
        for feature in features.iter().map(|feature| feature.name().to_owned()) {
            self.apply(&Command::UseFeature { feature, members: members.clone(), by: manager("m1") })
                .unwrap();
        }
    }

    /// A cluster of 28845a9, which has no features: for tests of replay and migration.
    pub(crate) fn without_features() -> World {
        let mut world = World::empty();
        let genesis = world.genesis(settings());
        world.apply(&genesis).unwrap();
        world
    }

    /// The keys and CA certificates for a new cluster.
    pub(crate) fn empty() -> World {
        let (root_key, issuer_key) = (key(), key());
        let root = CaPlan::root(&cluster(), Validity::starting(START, defaults::ROOT_LIFETIME));
        let root = Issuer::self_signed(&root, Serial::from_random([1; 16]), &root_key).unwrap();
        let plan = CaPlan::issuer(&cluster(), "m1", Validity::starting(START, defaults::ISSUER_LIFETIME));
        let serial = Serial::from_random([2; 16]);
        let issuer = root.sign_ca(&plan, issuer_key.public_key(), serial, &root_key).unwrap();
        let store = MemStore::default();
        World { store, now: START, root, root_key, issuer, issuer_key, serials: 10, log: Vec::new() }
    }

    pub(crate) fn genesis(&mut self, settings: Settings) -> Command {
        self.genesis_as(NodeSubject::Id, settings)
    }

    fn genesis_as(&mut self, form: NodeSubject, settings: Settings) -> Command {
        let mut leaf = |identity: SpiffeId| {
            let plan = settings.plan(identity, key().public_key().clone(), Vec::new(), self.now);
            let serial = self.serial();
            self.issuer.sign_leaf(form, &plan, serial, &self.issuer_key).unwrap()
        };
        let manager_der = leaf(identity(Role::Manager, "m1"));
        let operator_der = leaf(operator());
        Command::Genesis(Genesis {
            cluster: cluster(),
            settings,
            root_der: self.root.certificate().der.clone(),
            root_key_sealed: b"sealed".to_vec(),
            issuer_der: self.issuer.certificate().der.clone(),
            manager_der,
            operator_der,
            generation: 0,
        })
    }

    pub(crate) fn serial(&mut self) -> Serial {
        self.serials += 1;
        Serial::from_random([self.serials; 16])
    }

    pub(crate) fn apply(&mut self, command: &Command) -> Result<Reply, Refusal> {
        self.log.push((self.now, command.clone()));
        let is_migration = matches!(command, Command::UseFeature { .. });
        let is_replayed = cluster::features(&self.store).unwrap().len() < Feature::KNOWN.len();
        let mut store = Watched { store: &mut self.store, has_read_audit: Cell::new(false) };
        let reply = apply(&mut store, self.now, command).unwrap();
        let may_read = is_migration || is_replayed || traces_compromise(command);
        assert!(may_read || !store.has_read_audit.get(), "a decision has read the audit log: {command:?}");
        reply
    }

    pub(crate) fn wait(&mut self, time: Lifetime) {
        self.now = self.now.plus(time);
    }

    /// A token for any one worker.
    pub(crate) fn token(&self, number: u8) -> CreateToken {
        CreateToken {
            secret_hash: secret(number),
            root: self.root.key_hash(),
            role: Role::Worker,
            id: None,
            sans: Vec::new(),
            ttl: defaults::TOKEN_TTL,
            uses: 1,
            replace: false,
            grant: Grant::None,
            by: operator(),
        }
    }

    pub(crate) fn create(&mut self, token: CreateToken) -> Result<TokenId, Refusal> {
        match self.apply(&Command::CreateToken(token))? {
            Reply::TokenCreated { token, .. } => Ok(token),
            other => panic!("{other:?}"),
        }
    }

    pub(crate) fn request(&self, token: u8, name: &str, key: &PrivateKey) -> JoinRequest {
        let public_key = key.public_key().clone();
        JoinRequest { secret_hash: secret(token), role: Role::Worker, id: id(name), public_key }
    }

    /// Plans a join and signs the certificate with the next serial. An existing certificate is reused.
    pub(crate) fn admit(&mut self, request: &JoinRequest) -> Result<Command, Refusal> {
        let admission = plan_join(&self.store, self.now, request).unwrap()?;
        let der = self.sign(admission);
        Ok(Command::Admit { request: request.clone(), planned_at: self.now, der })
    }

    pub(crate) fn renewal(&mut self, request: &RenewRequest) -> Result<Command, Refusal> {
        let admission = plan_renew(&self.store, self.now, request).unwrap()?;
        let der = self.sign(admission);
        Ok(Command::Renew { request: request.clone(), planned_at: self.now, der })
    }

    fn sign(&mut self, admission: IssueDecision) -> Vec<u8> {
        match admission {
            IssueDecision::New(plan) => {
                let serial = self.serial();
                let form = settings::node_subject(&self.store).unwrap();
                self.issuer.sign_leaf(form, &plan, serial, &self.issuer_key).unwrap()
            }
            IssueDecision::Existing { der } => der,
        }
    }

    pub(crate) fn join(&mut self, token: u8, name: &str, key: &PrivateKey) -> Result<Issued, Refusal> {
        let request = self.request(token, name, key);
        let command = self.admit(&request)?;
        match self.apply(&command)? {
            Reply::Admitted(issued) => Ok(issued),
            other => panic!("{other:?}"),
        }
    }

    pub(crate) fn renew(
        &mut self,
        node: &SpiffeId,
        from: CertId,
        key: &PrivateKey,
    ) -> Result<Issued, Refusal> {
        let request = RenewRequest { node: node.clone(), from, public_key: key.public_key().clone() };
        let command = self.renewal(&request)?;
        match self.apply(&command)? {
            Reply::Renewed(issued) => Ok(issued),
            other => panic!("{other:?}"),
        }
    }

    /// Joins a worker with its own token, number `token`.
    pub(crate) fn worker(&mut self, token: u8, name: &str) -> Node {
        let create = self.token(token);
        self.create(create).unwrap();
        let issued = self.join(token, name, &key()).unwrap();
        Node { identity: issued.node, cert: issued.cert }
    }

    /// Joins a worker under an existing id, as on another machine.
    pub(crate) fn replacement(&mut self, token: u8, name: &str) -> Node {
        let create = CreateToken { id: Some(id(name)), replace: true, ..self.token(token) };
        self.create(create).unwrap();
        let issued = self.join(token, name, &key()).unwrap();
        Node { identity: issued.node, cert: issued.cert }
    }

    /// Joins a second admin.
    pub(crate) fn admin(&mut self, token: u8, name: &str) {
        let create = CreateToken { role: Role::Client, grant: Grant::Admin, ..self.token(token) };
        self.create(create).unwrap();
        let request = JoinRequest { role: Role::Client, ..self.request(token, name, &key()) };
        let command = self.admit(&request).unwrap();
        self.apply(&command).unwrap();
    }

    /// An issuer below the root that the cluster does not know yet.
    pub(crate) fn fresh_issuer(&mut self, name: &str) -> (Issuer, PrivateKey) {
        let (key, serial) = (key(), self.serial());
        let validity = Validity::starting(self.now, defaults::ISSUER_LIFETIME);
        let plan = CaPlan::issuer(&cluster(), name, validity);
        (self.root.sign_ca(&plan, key.public_key(), serial, &self.root_key).unwrap(), key)
    }

    /// Joins and registers a second manager with token `token`, after the first one has set its address.
    pub(crate) fn second_manager(&mut self, token: u8) -> (SpiffeId, Issuer, PrivateKey) {
        let (m1, address) = (manager("m1"), "m1.internal:7443".to_owned());
        self.apply(&Command::SetManagerAddress { node: m1.clone(), address }).unwrap();
        self.join_manager(token);
        let (issuer, key) = self.fresh_issuer("m2");
        let registration = self.registration("m2", &issuer);
        self.register(registration).unwrap();
        (manager("m2"), issuer, key)
    }

    pub(crate) fn register(&mut self, registration: RegisterManager) -> Result<Reply, Refusal> {
        let features = cluster::features(&self.store).unwrap();
        self.apply(&Command::RegisterManagerWithFeatures { registration, features })
    }

    /// Joins the node `m2` of role manager, without registering it.
    pub(crate) fn join_manager(&mut self, token: u8) {
        let create = CreateToken { role: Role::Manager, id: Some(id("m2")), ..self.token(token) };
        self.create(create).unwrap();
        let request = JoinRequest { role: Role::Manager, ..self.request(token, "m2", &key()) };
        let command = self.admit(&request).unwrap();
        self.apply(&command).unwrap();
    }

    pub(crate) fn registration(&self, name: &str, issuer: &Issuer) -> RegisterManager {
        RegisterManager {
            node: manager(name),
            address: format!("{name}.internal:7443"),
            issuer_der: issuer.certificate().der.clone(),
            voter: true,
            by: manager("m1"),
        }
    }

    pub(crate) fn revoke(&mut self, target: Target) -> Result<Reply, Refusal> {
        self.apply(&Command::Revoke { target, reason: Reason::KeyCompromise, by: operator() })
    }

    pub(crate) fn direct(&mut self, node: &SpiffeId) -> Result<Reply, Refusal> {
        let directive = Directive::RenewNow;
        self.apply(&Command::Direct { node: node.clone(), directive, by: operator() })
    }

    pub(crate) fn add_issuer(&mut self, lifetime: Lifetime) -> Result<(Issuer, PrivateKey), Refusal> {
        let (key, serial) = (key(), self.serial());
        let plan = CaPlan::issuer(&cluster(), "m2", Validity::starting(self.now, lifetime));
        let issuer = self.root.sign_ca(&plan, key.public_key(), serial, &self.root_key).unwrap();
        let der = issuer.certificate().der.clone();
        self.apply(&Command::AddIssuer { der, by: operator() })?;
        Ok((issuer, key))
    }
}

/// 2026-11-22 00:00:00Z.
pub(crate) const START: UnixTime = UnixTime::from_secs(1_795_305_600);

pub(crate) fn key() -> PrivateKey {
    PrivateKey::generate(KeyType::P256).ok().unwrap()
}

pub(crate) fn id(text: &str) -> NodeId {
    text.parse().unwrap()
}

pub(crate) fn identity(role: Role, name: &str) -> SpiffeId {
    SpiffeId { cluster: cluster(), role, id: id(name) }
}

pub(crate) fn worker(name: &str) -> SpiffeId {
    identity(Role::Worker, name)
}

pub(crate) fn manager(name: &str) -> SpiffeId {
    identity(Role::Manager, name)
}

pub(crate) fn operator() -> SpiffeId {
    identity(Role::Client, "operator")
}

pub(crate) fn cluster() -> ClusterName {
    "prod".parse().unwrap()
}

pub(crate) fn secret(number: u8) -> Sha256 {
    Sha256::of(&[b's', number])
}

pub(crate) fn settings() -> Settings {
    Settings { leaf_lifetime: defaults::LEAF_LIFETIME, issuer_lifetime: defaults::ISSUER_LIFETIME }
}
