//! A cluster without processes: the tables, the keys of its CAs, and what its holders have.
//!
//! Keys are Ed25519 keys from the seed, so a run can be repeated byte for byte.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use certus_ca::store::MemStore;
use certus_ca::{Command, Credential, Effect, Genesis, Reply, ServiceCommand, Settings};
use certus_pki::{
    Bundle, CaPlan, CertId, Certificate, ClusterName, Crl, Feature, Issuer, Lifetime, PrivateKey, PublicKey,
    Role, Serial, Sha256, Signer, SpiffeId, Subject, UnixTime, Validity, defaults,
};

use crate::matrix::{Event, Kind};
use crate::model::{Cert, CertNumber, Issuers, LONGEST, Model, Name, Record, RootNumber};
use crate::rows::{Habit, Place, Slot, command_row};
use crate::{Checked, Variant};

/// The operator who runs the commands. No event removes her.
pub(crate) const ADMIN: &str = "admin";
/// Longer than any walk, so that no issuer expires.
pub(crate) const ISSUER_LIFETIME: Lifetime = Lifetime::from_days(5 * 365);
/// 2026-11-22 00:00:00Z.
const START: UnixTime = UnixTime::from_secs(1_795_305_600);

#[derive(Clone)]
pub(crate) struct World {
    pub(crate) variant: Variant,
    random: u64,
    pub(crate) store: MemStore,
    pub(crate) model: Model,
    /// By number, each with its certificate from the root before.
    pub(crate) roots: Vec<(Arc<Ca>, Option<Vec<u8>>)>,
    /// Every certificate that an issuer ever had.
    pub(crate) issuers: Vec<Arc<Ca>>,
    pub(crate) adopted: Arc<Ca>,
    /// The members. The first one makes the backups, and no event removes it. The second one is removed next.
    pub(crate) managers: Vec<Manager>,
    pub(crate) off: Option<Name>,
    pub(crate) leads_since: UnixTime,
    /// The long lists that the managers serve.
    pub(crate) lists: BTreeMap<Sha256, Arc<Crl>>,
    /// By the numbers of the model.
    pub(crate) certs: Vec<Held>,
    pub(crate) parties: BTreeMap<Name, Party>,
    /// With the hash of a token's secret.
    pub(crate) credentials: BTreeMap<Name, (Credential, Sha256)>,
    /// The second admin, whom events remove.
    pub(crate) deputy: Name,
    /// The bundle of a connected node, and of one that is away until the next month.
    pub(crate) bundle: Bundle,
    pub(crate) bundle_away: Bundle,
    /// The nodes that have received a directive to renew.
    pub(crate) directed: BTreeSet<Name>,
    /// The reported effects whose remedies have not been tried yet.
    pub(crate) to_do: Vec<Effect>,
    pub(crate) backups: Vec<Arc<Backup>>,
    /// The events whose commands were committed during the current one.
    pub(crate) committed: Vec<Event>,
    /// For requests that are only planned.
    pub(crate) spare_key: PublicKey,
}

/// One certificate of a CA, with its key.
pub(crate) struct Ca {
    pub(crate) issuer: Issuer,
    pub(crate) key: Arc<PrivateKey>,
    /// Its manager; empty for a root.
    pub(crate) owner: Name,
    pub(crate) root: RootNumber,
}

impl Ca {
    pub(crate) fn der(&self) -> Vec<u8> {
        self.issuer.certificate().der.clone()
    }
}

#[derive(Clone)]
pub(crate) struct Manager {
    pub(crate) name: Name,
    pub(crate) for_nodes: Arc<Ca>,
    pub(crate) for_services: Arc<Ca>,
}

/// A certificate, with the chain that its holder presents.
#[derive(Clone)]
pub(crate) struct Held {
    pub(crate) id: CertId,
    pub(crate) chain: Arc<Vec<Vec<u8>>>,
    /// The chain that it came with.
    pub(crate) issued: Arc<Vec<Vec<u8>>>,
}

/// A holder.
#[derive(Clone)]
pub(crate) struct Party {
    pub(crate) slot: Slot,
    /// The operator or manager that admitted it.
    pub(crate) by: Name,
    /// Another holder has its place, or it never had one.
    pub(crate) is_extra: bool,
    /// Its ACME account, or its rule.
    pub(crate) account: Option<Name>,
    /// The worker that requests its certificates.
    pub(crate) parent: Option<Name>,
}

pub(crate) struct Backup {
    pub(crate) made_at: UnixTime,
    pub(crate) store: MemStore,
    pub(crate) record: Record,
    pub(crate) lists: BTreeMap<Sha256, Arc<Crl>>,
    pub(crate) keeper: Manager,
}

pub(crate) fn cluster() -> ClusterName {
    "prod".parse().unwrap()
}

pub(crate) fn identity(role: Role, name: &str) -> SpiffeId {
    SpiffeId { cluster: cluster(), role, id: name.parse().unwrap() }
}

pub(crate) fn admin() -> SpiffeId {
    identity(Role::Client, ADMIN)
}

pub(crate) fn settings(leaf_lifetime: Lifetime) -> Settings {
    Settings { leaf_lifetime, issuer_lifetime: ISSUER_LIFETIME }
}

impl World {
    /// A new cluster with one manager and its admin, which uses all features.
    pub(crate) fn initialised(seed: u64, variant: Variant) -> Checked<World> {
        let adopted = root("adopted", START, Sha256::of(&seed.to_be_bytes()), 0);
        let bundle = Bundle::of_authorities(certus_pki::Epoch::default(), Vec::new(), []);
        let mut world = World {
            variant,
            random: seed ^ ((variant as u64) << 32),
            store: MemStore::default(),
            model: Model::default(),
            roots: Vec::new(),
            issuers: Vec::new(),
            spare_key: key(Sha256::of(b"spare")).public_key().clone(),
            adopted,
            managers: Vec::new(),
            off: None,
            leads_since: START,
            lists: BTreeMap::new(),
            certs: Vec::new(),
            parties: BTreeMap::new(),
            credentials: BTreeMap::new(),
            deputy: Name::new(),
            bundle_away: bundle.clone(),
            bundle,
            directed: BTreeSet::new(),
            to_do: Vec::new(),
            backups: Vec::new(),
            committed: Vec::new(),
        };
        world.model.now = START;
        let first = world.new_root();
        world.roots.push((first, None));
        world.model.replace_root(None);
        world.genesis("founder")?;
        Ok(world)
    }

    fn genesis(&mut self, name: &str) -> Checked {
        let for_nodes = self.new_issuer(name);
        self.model.record.issuers.insert(name.to_owned(), Issuers::default());
        let mut leaf = |kind, role, name: &str| {
            let plan = settings(LONGEST).plan(identity(role, name), self.public_key(), Vec::new(), START);
            let der = for_nodes
                .issuer
                .sign_leaf(certus_pki::NodeSubject::Id, &plan, self.serial(), &*for_nodes.key)
                .unwrap();
            let cert = self.signed(name, kind, &for_nodes, vec![der.clone(), for_nodes.der()], true);
            self.model.hold(cert, None);
            let slot = Slot { kind, habit: Habit::Listens, is_exposed: false };
            self.parties.insert(
                name.to_owned(),
                Party { slot, by: Name::new(), is_extra: true, account: None, parent: None },
            );
            der
        };
        let manager_der = leaf(Kind::Manager, Role::Manager, name);
        let operator_der = leaf(Kind::Operator, Role::Client, ADMIN);
        self.apply(Command::Genesis(Genesis {
            cluster: cluster(),
            settings: settings(LONGEST),
            root_der: self.roots[0].0.der(),
            root_key_sealed: b"sealed".to_vec(),
            issuer_der: for_nodes.der(),
            manager_der,
            operator_der,
            generation: 0,
        }))?;
        let by = identity(Role::Manager, name);
        for feature in Feature::KNOWN.iter().map(|feature| feature.name().to_owned()) {
            self.apply(Command::UseFeature { feature, members: Vec::new(), by: by.clone() })?;
        }
        self.apply(Command::SetManagerAddress { node: by, address: format!("{name}:7443") })?;
        let for_services = self.add_service_issuer(name, None)?;
        self.managers.push(Manager { name: name.to_owned(), for_nodes, for_services });
        self.bundle = certus_ca::bundle(&self.store).unwrap().unwrap();
        self.bundle_away = self.bundle.clone();
        Ok(())
    }

    /// Commits a command that must not be refused.
    pub(crate) fn apply(&mut self, command: impl Into<Command>) -> Checked<Reply> {
        let command = command.into();
        match command_row(&command) {
            Place::Event(event) => self.committed.push(event),
            Place::Routine => {}
            Place::Absent(why) => return Err(format!("{command:?} has no row: {why}")),
        }
        let reply = certus_ca::apply(&mut self.store, self.model.now, &command).unwrap();
        reply.map_err(|refusal| format!("{} was refused: {refusal}", describe(&command)))
    }

    pub(crate) fn now(&self) -> UnixTime {
        self.model.now
    }

    pub(crate) fn wait(&mut self, time: Lifetime) {
        self.model.now = self.model.now.plus(time);
    }

    pub(crate) fn keeper(&self) -> SpiffeId {
        identity(Role::Manager, &self.managers[0].name)
    }

    /// The root that signs.
    pub(crate) fn root(&self) -> Arc<Ca> {
        self.roots[self.model.record.signing].0.clone()
    }

    pub(crate) fn is_root_offline(&self) -> bool {
        self.model.record.offline.contains(&self.model.record.signing)
    }

    /// Takes note of a signed certificate.
    pub(crate) fn signed(
        &mut self,
        name: &str,
        kind: Kind,
        by: &Ca,
        chain: Vec<Vec<u8>>,
        follows: bool,
    ) -> CertNumber {
        let leaf = Certificate::from_der(&chain[0]).unwrap();
        let id = CertId { issuer: by.issuer.key_hash(), serial: leaf.serial };
        let issued = Arc::new(chain);
        let chain =
            if follows { Arc::new(self.bundle.trusted_roots().chain_for(&issued)) } else { issued.clone() };
        self.certs.push(Held { id, chain, issued });

        let (holder, issuer) = (name.to_owned(), by.owner.clone());
        self.model.sign(Cert {
            holder,
            kind,
            issuer,
            root: by.root,
            follows,
            signed_at: self.now(),
            not_after: leaf.not_after,
            undone: None,
            company_at: self.model.signed_root().filter(|_| !follows),
        })
    }

    pub(crate) fn new_root(&mut self) -> Arc<Ca> {
        let number = self.roots.len();
        root(&format!("prod root {number}"), self.now(), self.secret(), number)
    }

    /// An issuer for nodes below the root that signs.
    pub(crate) fn new_issuer(&mut self, owner: &str) -> Arc<Ca> {
        let (root, key) = (self.root(), Arc::new(key(self.secret())));
        let validity = Validity::starting(self.now(), ISSUER_LIFETIME).capped(&root.issuer);
        let plan = CaPlan::issuer(&cluster(), &format!("{owner} {}", self.issuers.len()), validity);
        let issuer = root.issuer.sign_ca(&plan, key.public_key(), self.serial(), &*root.key).unwrap();
        self.keep(Ca { issuer, key, owner: owner.to_owned(), root: root.root })
    }

    /// Has the root sign a manager's issuer for services, with the key of `known` or a new one.
    pub(crate) fn add_service_issuer(&mut self, owner: &str, known: Option<&Ca>) -> Checked<Arc<Ca>> {
        let root = self.root();
        let key = known.map_or_else(|| Arc::new(key(self.secret())), |known| known.key.clone());
        let subject = Subject::common_name(&format!("services {owner}")).unwrap();
        let validity = Validity::starting(self.now(), ISSUER_LIFETIME).capped(&root.issuer);
        let issuer =
            root.issuer.sign_service_issuer(&subject, key.public_key(), validity, self.serial(), &*root.key);
        let ca = self.keep(Ca { issuer: issuer.unwrap(), key, owner: owner.to_owned(), root: root.root });
        self.model.record.service_roots.insert(owner.to_owned(), root.root);
        let by = identity(Role::Manager, owner);
        self.apply(Command::Service(ServiceCommand::AddIssuer { der: ca.der(), by }))?;
        Ok(ca)
    }

    pub(crate) fn keep(&mut self, ca: Ca) -> Arc<Ca> {
        let ca = Arc::new(ca);
        self.issuers.push(ca.clone());
        ca
    }

    /// A name that was never used.
    pub(crate) fn name(&mut self, prefix: &str) -> Name {
        format!("{prefix}-{:x}", self.draw() >> 40).to_lowercase()
    }

    pub(crate) fn public_key(&mut self) -> PublicKey {
        key(self.secret()).public_key().clone()
    }

    pub(crate) fn serial(&mut self) -> Serial {
        Serial::from_random(*self.secret().as_bytes().first_chunk().unwrap())
    }

    pub(crate) fn secret(&mut self) -> Sha256 {
        Sha256::of(&self.draw().to_be_bytes())
    }

    pub(crate) fn below(&mut self, limit: usize) -> usize {
        (self.draw() % limit as u64) as usize
    }

    /// Continues with other keys and names than its clones.
    pub(crate) fn diverge(&mut self) {
        self.random = mix(!self.random ^ self.now().secs().cast_unsigned());
    }

    fn draw(&mut self) -> u64 {
        self.random = mix(self.random);
        self.random
    }
}

/// The next number of a sequence that looks random.
pub(crate) fn mix(number: u64) -> u64 {
    u64::from_be_bytes(*Sha256::of(&number.to_le_bytes()).as_bytes().first_chunk().unwrap())
}

/// The beginning of a command: certificates make the rest long.
pub(crate) fn describe(command: &Command) -> String {
    format!("{command:?}").chars().take(160).collect()
}

pub(crate) fn root(name: &str, now: UnixTime, seed: Sha256, number: RootNumber) -> Arc<Ca> {
    let key = key(seed);
    let plan = CaPlan::root(&cluster(), Validity::starting(now, defaults::ROOT_LIFETIME));
    let serial = Serial::from_random(*seed.as_bytes().first_chunk().unwrap());
    let plan = CaPlan { common_name: name.to_owned(), ..plan };
    // The first root has the key identifier of earlier versions.
    let issuer = if number == 0 {
        Issuer::self_signed(&plan, serial, &key)
    } else {
        Issuer::cluster_root(&plan, None, serial, &key)
    }
    .unwrap();
    Arc::new(Ca { issuer, key: Arc::new(key), owner: Name::new(), root: number })
}

fn key(seed: Sha256) -> PrivateKey {
    // RFC 8410 7: a PKCS#8 version 1 structure around a seed.
    let head =
        [0x30, 0x2e, 0x02, 0x01, 0x00, 0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70, 0x04, 0x22, 0x04, 0x20];
    PrivateKey::from_pkcs8_der(&[&head[..], seed.as_bytes()].concat()).unwrap()
}
