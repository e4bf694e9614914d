//! Initialises a cluster: root, issuer, first manager and operator, all or nothing.
//!
//! Everything is written to `manager.unfinished`, which a rename turns into `manager`. An interrupted
//! initialisation leaves no directory that looks like a manager's.

mod adopt;

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use certus_ca::archive::ArchiveStep;
use certus_ca::{Command, Genesis, LifeCycleCommand, Refusal, Reply, Settings};
use certus_client::files::{KeyLock, NewCredentials, NodeDir};
use certus_hsm::{CaKey, KeyPlace};
use certus_os::files::FileError;
use certus_pki::defaults::{ARCHIVE_AFTER, ROOT_LIFETIME};
use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::issue::IssueError;
use certus_pki::key::{KeyError, Passphrase};
use certus_pki::{
    Bundle, CaPlan, ClusterName, Issuer, KeyType, LeafPlan, Lifetime, NodeId, NodeSubject, PrivateKey,
    PublicUrl, Role, Sha256, Signer, SpiffeId, Subject, UnixTime, Validity, error_code,
};
use certus_raft::storage::{Storage, StorageError};
use certus_raft::{InitializeReplicaError, OpenError, Replica};
use certus_tls::Clock;

pub use self::adopt::{AdoptedList, CaInFiles, CrossSign, ListSource};
use crate::keys::sealing::SealingKey;
use crate::keys::signing_key::SigningKey;
use crate::keys::{IssuingKey, KeysError, ManagerDir, fresh_serial};
use crate::state::replicated_state::baseline;
use crate::state::replicated_state::{CaMachine, ReplicatedState, StateError};

/// The options of a new cluster.
#[derive(Clone)]
#[non_exhaustive]
pub struct InitOptions {
    /// Its name, which is also its trust domain.
    pub cluster: ClusterName,
    /// The data directory of its first manager.
    pub data_dir: PathBuf,
    /// The address where the manager will listen; later starts use it too.
    pub listen: SocketAddr,
    /// The address where others will reach the manager, HOST:PORT. By default that follows from `listen`.
    pub advertise: Option<String>,
    /// The id of the first manager.
    pub manager_id: NodeId,
    /// The id of the first operator.
    pub operator_id: NodeId,
    /// Lifetime of nodes' certificates.
    pub leaf_lifetime: Lifetime,
    /// Lifetime of issuers.
    pub issuer_lifetime: Lifetime,
    /// The type of the root's key.
    pub root_key_type: KeyType,
    /// The type of all other keys.
    pub key_type: KeyType,
    /// The place of the root's key.
    pub root_key: KeyPlace,
    /// The place of the keys of the manager's issuers.
    pub issuer_key: KeyPlace,
    /// Encrypts the manager's cluster key. Without it the key is in a plain file of mode 0600.
    pub autolock: Option<Arc<Passphrase>>,
    /// A CA in files whose certificates the nodes will accept.
    pub adopt: Option<CaInFiles>,
    /// Where the cluster publishes its revocation lists. All certificates but the root contain this address.
    pub url: Option<PublicUrl>,
}

impl InitOptions {
    /// Creates the options with the lifetimes of `pki::defaults`, and P-256 keys.
    pub fn new(
        cluster: ClusterName,
        data_dir: PathBuf,
        listen: SocketAddr,
        manager_id: NodeId,
        operator_id: NodeId,
    ) -> InitOptions {
        InitOptions {
            cluster,
            data_dir,
            listen,
            advertise: None,
            manager_id,
            operator_id,
            leaf_lifetime: certus_pki::defaults::LEAF_LIFETIME,
            issuer_lifetime: certus_pki::defaults::ISSUER_LIFETIME,
            root_key_type: KeyType::P256,
            key_type: KeyType::P256,
            root_key: KeyPlace::File,
            issuer_key: KeyPlace::File,
            autolock: None,
            adopt: None,
            url: None,
        }
    }
}

/// A new cluster, and the operator's credentials, which are stored nowhere else.
pub struct InitResult {
    /// The first manager.
    pub manager: SpiffeId,
    /// The hash of the root's key, which tokens pin.
    pub root: Sha256,
    /// When the root expires.
    pub root_not_after: UnixTime,
    /// The credentials of the operator's commands.
    pub operator: OperatorIdentity,
}

/// The operator's credentials.
pub struct OperatorIdentity {
    /// The operator's identity.
    pub identity: SpiffeId,
    /// The private key.
    pub key: PrivateKey,
    /// The certificate, then its issuer.
    pub chain: Vec<Vec<u8>>,
    /// The roots and issuers that it trusts.
    pub bundle: Bundle,
}

/// Fails if the directory has a manager's data already.
///
/// # Errors
/// [`InitError::Exists`], or the directory cannot be read.
pub fn refuse_existing_manager(data_dir: &Path) -> Result<(), InitError> {
    let manager_dir = ManagerDir::of(data_dir);
    match manager_dir.exists().map_err(InitError::Keys)? {
        true => Err(InitError::Exists { path: manager_dir.path().to_owned() }),
        false => Ok(()),
    }
}

/// Deletes the manager of a cluster that nobody else knows.
///
/// # Errors
/// Another process uses the directory, or a file cannot be deleted. Call it again then.
pub fn discard_cluster(data_dir: &Path, manager: &NodeId) -> Result<(), InitError> {
    let node_dir = NodeDir::open(data_dir).map_err(InitError::Files)?;
    // The manager's directory last: as long as it exists, an interrupted call can be repeated.
    node_dir.identity(Role::Manager, manager).forget().map_err(InitError::Files)?;
    discard(ManagerDir::of(data_dir).path())
}

/// Initialises a cluster.
///
/// # Errors
/// The directory has a manager's data already, the lifetimes do not fit together, or a file cannot be
/// written. Then no manager exists.
pub async fn init_cluster(options: &InitOptions, clock: Clock) -> Result<InitResult, InitError> {
    init_cluster_with(options, clock, |_| Ok(())).await
}

/// Initialises a cluster like [`init_cluster`], and calls `store` to store the operator's credentials before
/// the cluster exists: nobody could operate the cluster without them.
///
/// # Errors
/// As [`init_cluster`], or the error of `store`.
pub async fn init_cluster_with(
    options: &InitOptions,
    clock: Clock,
    store: impl FnOnce(&InitResult) -> Result<(), Diagnostic> + Send,
) -> Result<InitResult, InitError> {
    init_cluster_boxed(options, clock, Box::new(store)).await
}

/// Stores the operator's credentials.
type StoreOperator<'a> = Box<dyn FnOnce(&InitResult) -> Result<(), Diagnostic> + Send + 'a>;

async fn init_cluster_boxed<'a>(
    options: &'a InitOptions,
    clock: Clock,
    store: StoreOperator<'a>,
) -> Result<InitResult, InitError> {
    let settings =
        Settings { leaf_lifetime: options.leaf_lifetime, issuer_lifetime: options.issuer_lifetime };
    certus_ca::check_settings(&settings).map_err(InitError::Settings)?;
    let manager_dir = ManagerDir::of(&options.data_dir);
    refuse_existing_manager(&options.data_dir)?;
    let node_dir = NodeDir::open(&options.data_dir).map_err(InitError::Files)?;
    // Again under the lock: another process may have finished meanwhile.
    refuse_existing_manager(&options.data_dir)?;
    let unfinished = ManagerDir::unfinished(&options.data_dir);
    discard(unfinished.path())?;
    unfinished.create().map_err(InitError::Keys)?;

    unfinished.load_issuer_place(Some(&options.issuer_key)).map_err(InitError::Keys)?;
    let new = NewCluster::make(options, &unfinished, settings, clock())?;
    unfinished
        .write(
            &options.cluster,
            &new.cluster_key,
            &new.root.key_hash(),
            &new.root_data_key,
            &new.issuing,
            options.autolock.as_deref(),
        )
        .and_then(|()| unfinished.write_listen(options.listen))
        .and_then(|()| options.advertise.iter().try_for_each(|address| unfinished.write_advertise(address)))
        .map_err(InitError::Keys)?;
    options.adopt.iter().try_for_each(|ca| ca.write_final_lists(&unfinished))?;
    let bundle = new.commit(&unfinished.store(), clock, options).await?;
    let manager = NewCredentials { key: &new.manager.key, chain: &new.manager.chain, bundle: &bundle };
    let lock = new.cluster_key.passphrase(&options.cluster);
    let lock = lock.map_err(|error| InitError::Keys(KeysError::Seal(error)))?;
    let lock = KeyLock::new(lock, options.autolock.is_some());
    let files = node_dir.identity(Role::Manager, &options.manager_id).under(lock);
    files.store(&manager).map_err(InitError::Files)?;
    let result = InitResult {
        manager: new.manager.plan.identity.clone(),
        root: new.root.key_hash(),
        root_not_after: new.root.certificate().not_after,
        operator: OperatorIdentity {
            identity: new.operator.plan.identity.clone(),
            key: new.operator.key,
            chain: new.operator.chain,
            bundle,
        },
    };
    store(&result).map_err(InitError::NotKept)?;
    // From here on the manager exists.
    let moved = unfinished.rename_to(&manager_dir);
    moved.map_err(|error| InitError::io("put in place", manager_dir.path(), error))?;
    Ok(result)
}

/// Keys and certificates of a new cluster, before anything is written.
struct NewCluster {
    genesis: Genesis,
    cluster_key: SealingKey,
    root_data_key: SealingKey,
    root: Issuer,
    issuing: IssuingKey,
    manager: Member,
    operator: Member,
}

/// The first manager or the operator.
struct Member {
    plan: LeafPlan,
    key: PrivateKey,
    chain: Vec<Vec<u8>>,
}

impl NewCluster {
    fn make(
        options: &InitOptions,
        dir: &ManagerDir,
        settings: Settings,
        now: UnixTime,
    ) -> Result<NewCluster, InitError> {
        let cluster = &options.cluster;
        let keys = InitError::Keys;
        let issue = |error| keys(KeysError::Issuer(error));
        let root_key = CaKey::create(&options.root_key, options.root_key_type).map_err(KeysError::Explained);
        let root_key = SigningKey::from(root_key.map_err(keys)?);
        let plan = CaPlan::root(cluster, Validity::starting(now, ROOT_LIFETIME));
        let serial = fresh_serial().map_err(keys)?;
        let root = root_key.sign(|key| Issuer::cluster_root(&plan, None, serial, key)).map_err(keys)?;

        let issuer_key = dir.new_issuer_key(options.key_type, vec![root.key_hash()]).map_err(keys)?;
        let tag = CaPlan::issuer_tag(&options.manager_id);
        let plan = CaPlan::issuer(cluster, &tag, Validity::starting(now, options.issuer_lifetime));
        // `complete` enables the feature `DistinctIssuers`, which this subject needs.
        let subject = Subject::of_ca(&plan.common_name, &issuer_key.public_key().hash());
        let subject = subject.map_err(|error| issue(IssueError::Subject(error)))?;
        let serial = fresh_serial().map_err(keys)?;
        let signer = root.clone().published_at(options.url.clone());
        let issuer = root_key
            .sign(|key| signer.sign_ca_as(&subject, &plan, issuer_key.public_key(), serial, key))
            .map_err(keys)?;
        let issuing = IssuingKey { issuer, key: issuer_key };

        let member = |role, id: &NodeId| -> Result<Member, InitError> {
            let key = PrivateKey::generate(options.key_type).map_err(InitError::Key)?;
            let identity = SpiffeId { cluster: cluster.clone(), role, id: id.clone() };
            let plan = settings.plan(identity, key.public_key().clone(), Vec::new(), now);
            let leaf = issuing.sign(&plan, NodeSubject::RoleAndId, options.url.clone()).map_err(keys)?;
            Ok(Member { plan, key, chain: vec![leaf, issuing.issuer.certificate().der.clone()] })
        };
        let manager = member(Role::Manager, &options.manager_id)?;
        let operator = member(Role::Client, &options.operator_id)?;

        let seal = |error| keys(KeysError::Seal(error));
        let root_data_key = SealingKey::generate().map_err(seal)?;

        let genesis = Genesis {
            cluster: cluster.clone(),
            settings,
            root_der: root.certificate().der.clone(),
            root_key_sealed: dir.seal_root(cluster, &root_key, &root_data_key).map_err(keys)?,
            issuer_der: issuing.issuer.certificate().der.clone(),
            manager_der: manager.chain[0].clone(),
            operator_der: operator.chain[0].clone(),
            generation: 0,
        };
        let cluster_key = SealingKey::generate().map_err(seal)?;
        Ok(NewCluster { genesis, cluster_key, root_data_key, root, issuing, manager, operator })
    }

    /// Writes genesis as the first command of a new log. Returns the bundle.
    async fn commit(&self, store: &Path, clock: Clock, options: &InitOptions) -> Result<Bundle, InitError> {
        let storage = Storage::in_directory(store).map_err(InitError::Storage)?;
        let seconds = clock.clone();
        let replica = Replica::<CaMachine>::open(storage, Arc::new(move || seconds().secs()));
        let replica = replica.await.map_err(InitError::Open)?;
        replica.initialize().await.map_err(InitError::Initialize)?;
        let state = ReplicatedState::alone(replica, clock);
        let initialised = match state.propose(&Command::Genesis(self.genesis.clone())).await {
            Ok(Reply::Initialised { .. }) => self.complete(&state, options).await,
            Ok(_) => Err(StateError::Mismatched { request: "initialisation" }),
            Err(error) => Err(error),
        };
        let bundle = initialised.and_then(|()| state.read(|view| certus_ca::bundle(view)));
        state.replica.shutdown().await.map_err(InitError::Storage)?;
        let bundle = bundle.map_err(InitError::StateError)?;
        bundle.ok_or(InitError::StateError(StateError::Mismatched { request: "initialisation" }))
    }
}

impl NewCluster {
    /// Records the features, the public URL and the adopted CA, after genesis.
    async fn complete(&self, state: &ReplicatedState, options: &InitOptions) -> Result<(), StateError> {
        for feature in baseline::log_features() {
            let (feature, by) = (feature.name().to_owned(), self.manager.plan.identity.clone());
            state.propose(&Command::UseFeature { feature, members: Vec::new(), by }).await?;
        }
        let (step, by) = (ArchiveStep::Begin(ARCHIVE_AFTER), self.manager.plan.identity.clone());
        state.propose(&LifeCycleCommand::Archive { step, by }.into()).await?;
        if options.url.is_some() {
            let url = options.url.clone();
            let by = self.operator.plan.identity.clone();
            state.propose(&Command::SetPublicUrl { url, by }).await?;
        }
        match &options.adopt {
            Some(ca) => self.adopt(state, ca).await,
            None => Ok(()),
        }
    }
}

pub fn discard(path: &Path) -> Result<(), InitError> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            Err(InitError::io("remove", path, error))
        }
        _ => Ok(()),
    }
}

/// A cluster was not initialised.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum InitError {
    /// The directory has a manager's data already.
    #[error("{} exists: a cluster was initialised or joined here before", .path.display())]
    Exists {
        /// The directory.
        path: PathBuf,
    },
    /// The lifetimes do not fit together.
    #[error(transparent)]
    Settings(Refusal),
    /// A file or directory cannot be used.
    #[error("could not {what} {}", .path.display())]
    Io {
        /// The action that failed.
        what: &'static str,
        /// The path.
        path: PathBuf,
        /// The system's error.
        #[source]
        error: std::io::Error,
    },
    /// The node's files cannot be used.
    #[error(transparent)]
    Files(FileError),
    /// The manager's secrets cannot be written.
    #[error(transparent)]
    Keys(KeysError),
    /// A key could not be generated.
    #[error("a key could not be generated")]
    Key(#[source] KeyError),
    /// The store cannot be created.
    #[error("the manager's store cannot be created")]
    Storage(#[source] StorageError),
    /// The log cannot be opened.
    #[error("the manager's log cannot be opened")]
    Open(#[source] OpenError),
    /// The log cannot be initialised.
    #[error("the manager's log cannot be initialised")]
    Initialize(#[source] InitializeReplicaError),
    /// Genesis was not committed.
    #[error(transparent)]
    StateError(StateError),
    /// The operator's credentials were not stored.
    #[error("the operator's credentials could not be stored: {}", .0.message)]
    NotKept(Diagnostic),
}

impl InitError {
    fn io(what: &'static str, path: &Path, error: std::io::Error) -> InitError {
        InitError::Io { what, path: path.to_owned(), error }
    }
}

impl Explain for InitError {
    fn explain(&self) -> Diagnostic {
        let store = |error: &dyn std::error::Error| {
            Diagnostic::new(error_code::STORE, self.to_string()).fact("because", error)
        };
        match self {
            InitError::Exists { path } => Diagnostic::new(error_code::ALREADY_EXISTS, self.to_string())
                .compared("no manager's data", path.display())
                .hint(
                    "to run this manager: certus manager start. For a new manager, use an empty --data-dir",
                ),
            InitError::Settings(refusal) => refusal.explain(),
            InitError::Io { error, .. } => {
                Diagnostic::new(error_code::FILE, self.to_string()).fact("because", error)
            }
            InitError::Files(error) => error.explain(),
            InitError::Keys(error) => error.explain(),
            InitError::Key(error) => error.explain(),
            InitError::Storage(error) => store(error),
            InitError::Open(error) => store(error),
            InitError::Initialize(error) => store(error),
            InitError::StateError(error) => error.explain(),
            InitError::NotKept(why) => why.clone(),
        }
    }
}

certus_pki::into_diagnostic!(InitError);
