//! Joins a cluster as a manager: first as a node like any other, then with an issuer of its own, the
//! cluster's keys and a number.
//!
//! The issuer's key is generated here and stays here. Everything is written to `manager.unfinished`, which a
//! rename turns into `manager`. An interrupted join can be repeated.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use certus_ca::IssuerPurpose;
use certus_client::api::{ExpectedManager, manager_channel};
use certus_client::files::{KeyLock, NodeDir, Stored};
use certus_hsm::KeyPlace;
use certus_node::{EnrolError, EnrolOptions};
use certus_os::files::FileError;
use certus_pki::csr::CsrError;
use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::key::{KeyError, Passphrase};
use certus_pki::{Csr, Features, Issuer, JoinToken, KeyType, NodeId, Role, Signer, SpiffeId, error_code};
use certus_raft::storage::{Storage, StorageError};
use certus_runtime::metrics::Metrics;
use certus_server_core::issuing::init::{InitError, discard, refuse_existing_manager};
use certus_server_core::keys::cluster_keys::{Receiver, TransferError};
use certus_server_core::keys::sealing::SealingKey;
use certus_server_core::keys::signing_key::SigningKey;
use certus_server_core::keys::tokens::new_issuer_key;
use certus_server_core::keys::{IssuingKey, KeysError, ManagerDir};
use certus_tls::{Clock, Identity, IdentityError, Publisher, Snapshot};
use certus_wire::v1;
use tonic::{Code, Status};
use tracing::{info, warn};

use crate::error::cannot_listen;
use crate::managers::announce::dialable;
use crate::managers::remove::distrusted::DISTRUSTED_FOR;

pub(crate) use certus_node::enrol;

/// The options of a join.
#[derive(Clone)]
#[non_exhaustive]
pub struct JoinOptions {
    /// The data directory of the new manager.
    pub data_dir: PathBuf,
    /// The addresses of managers of the cluster, `host:port`.
    pub managers: Vec<String>,
    /// The join token for a manager. An interrupted join may not need it again.
    pub token: Option<JoinToken>,
    /// Its id.
    pub id: NodeId,
    /// The address where it will listen.
    pub listen: SocketAddr,
    /// The address where the other managers, workers and operators reach it, `host:port`.
    pub advertise: String,
    /// If true, the manager votes as soon as it has caught up.
    pub voter: bool,
    /// The type of its issuer's key; by default that of the manager that admits it.
    pub key_type: Option<KeyType>,
    /// The place of its issuers' keys.
    pub issuer_key: KeyPlace,
    /// The storage of the cluster key on the manager's disk.
    pub keeps_key: ClusterKeyStorage,
    /// Its clock.
    pub clock: Clock,
}

/// The form in which a manager stores the cluster key on its disk.
#[derive(Clone, Default)]
pub enum ClusterKeyStorage {
    /// Not decided: a plain file. The join fails if other managers lock theirs.
    #[default]
    Unspecified,
    /// In a plain file, even if other managers lock theirs.
    Plain,
    /// Encrypted with this passphrase.
    Locked(Arc<Passphrase>),
}

impl ClusterKeyStorage {
    fn lock(&self) -> Option<&Passphrase> {
        match self {
            ClusterKeyStorage::Locked(passphrase) => Some(passphrase),
            ClusterKeyStorage::Unspecified | ClusterKeyStorage::Plain => None,
        }
    }

    /// Returns the autolock setting for the request; `None` if the operator did not choose.
    fn autolock(&self) -> Option<bool> {
        match self {
            ClusterKeyStorage::Unspecified => None,
            ClusterKeyStorage::Plain => Some(false),
            ClusterKeyStorage::Locked(_) => Some(true),
        }
    }
}

impl JoinOptions {
    /// Creates the options for a voter with the system clock, and defaults for the rest.
    pub fn new(data_dir: PathBuf, managers: Vec<String>, id: NodeId, listen: SocketAddr) -> JoinOptions {
        JoinOptions {
            data_dir,
            managers,
            token: None,
            id,
            advertise: dialable(listen),
            listen,
            voter: true,
            key_type: None,
            issuer_key: KeyPlace::File,
            keeps_key: ClusterKeyStorage::default(),
            clock: certus_runtime::clock::system_clock(),
        }
    }
}

/// The result of a join. [`crate::Manager::start`] starts the manager.
#[derive(Clone, Debug)]
pub struct ManagerJoined {
    /// The manager's identity.
    pub identity: SpiffeId,
    /// Its number in Raft's membership.
    pub member: u64,
}

/// Joins a cluster as a manager. It replicates and signs once it is started.
///
/// # Errors
/// No manager admitted it, or a file cannot be written. Then the directory has no manager's data.
pub async fn join(options: &JoinOptions) -> Result<ManagerJoined, JoinManagerError> {
    refuse_existing_manager(&options.data_dir).map_err(JoinManagerError::Place)?;
    // Checked before the others record this address.
    let address = options.listen;
    certus_runtime::net::listen::listen(address)
        .await
        .map_err(|error| JoinManagerError::Listen { address, error })?;
    let node_dir = NodeDir::open(&options.data_dir).map_err(JoinManagerError::Files)?;
    refuse_existing_manager(&options.data_dir).map_err(JoinManagerError::Place)?;
    let mut node = EnrolOptions::new(Role::Manager);
    node.id = Some(options.id.clone());
    node.token = options.token.clone();
    node.clock = options.clock.clone();
    let enrolled = enrol(&node_dir, &node, &options.managers).await.map_err(JoinManagerError::Enrol)?;
    let stored = enrolled.stored;
    let identity = stored.identity.clone();
    let registering = Registering { options, stored: &stored, identity: &identity };
    let (member, cluster_key) = registering.run().await?;
    let unfinished = ManagerDir::unfinished(&options.data_dir);
    let manager_dir = ManagerDir::of(&options.data_dir);
    let key = cluster_key.passphrase(&identity.cluster);
    let key = key.map_err(|error| JoinManagerError::Keys(KeysError::Seal(error)))?;
    let moved = unfinished.rename_to(&manager_dir);
    moved.map_err(|error| JoinManagerError::Io { path: manager_dir.path().to_owned(), error })?;
    if options.keeps_key.lock().is_some() {
        // Lock the TLS key too: it authenticates the manager, so its holder can get the cluster's keys from
        // the other managers.
        let files = node_dir.identity(Role::Manager, &options.id).under(KeyLock::new(key, true));
        if let Err(failed) = files.set_lock(true) {
            // The manager has joined: an error would hide the unlock key that the next start needs.
            let why = failed.explain();
            warn!(explanation = %why, "the manager's own key is not locked yet: its next start does it");
        }
    }
    Ok(ManagerJoined { identity, member })
}

/// A node of role manager that registers as a manager.
struct Registering<'a> {
    options: &'a JoinOptions,
    stored: &'a Stored,
    identity: &'a SpiffeId,
}

/// Returns true if a manager refuses this id because of a recent report of its theft. That also meets a
/// replacement which was admitted in the second of the report, and ends after [`DISTRUSTED_FOR`].
fn is_still_distrusted(status: &Status) -> bool {
    status.code() == Code::FailedPrecondition
        && certus_wire::status::from_status(status).code == error_code::PERMISSION_DENIED
}

impl Registering<'_> {
    /// Sends the request to the managers in turn, and writes the answer. Returns the number and the cluster
    /// key.
    async fn run(&self) -> Result<(u64, SealingKey), JoinManagerError> {
        // The node's own key has the type of the manager that admitted it.
        let key_type = self.options.key_type.unwrap_or_else(|| self.stored.key.public_key().key_type());
        // Only the cluster knows which of the keys that were made ahead it has had.
        let mut used = Vec::new();
        loop {
            let key = new_issuer_key(self.options.issuer_key.uri(), key_type, used.clone())
                .map_err(JoinManagerError::Keys)?;
            let (hash, is_made_ahead) =
                (key.public_key().hash(), key.location().is_some_and(|uri| !uri.is_numbered()));
            match self.enlist(key).await {
                Err(JoinManagerError::Refused(why))
                    if is_made_ahead
                        && why.code == error_code::ALREADY_EXISTS
                        && why.message.contains(&hash.short()) =>
                {
                    used.push(hash)
                }
                enlisted => return enlisted,
            }
        }
    }

    async fn enlist(&self, issuer_key: SigningKey) -> Result<(u64, SealingKey), JoinManagerError> {
        let own = Identity::new(&self.stored.key, self.stored.chain.clone());
        let own = own.map_err(JoinManagerError::Identity)?;
        let bundle = Arc::new(self.stored.bundle.clone());
        let snapshot = Snapshot::new(Some(Arc::new(own)), bundle);
        let publisher = Publisher::new(snapshot, self.options.clock.clone());
        let csr = issuer_key
            .with(|key| Csr::make(key, self.options.id.as_str()))
            .map_err(JoinManagerError::Keys)?;
        let csr = csr.map_err(JoinManagerError::Request)?;
        let receiver = Receiver::generate().map_err(JoinManagerError::transfer)?;
        let request = v1::EnlistRequest {
            issuer_csr: csr,
            address: self.options.advertise.clone(),
            public_key: receiver.public(),
            voter: self.options.voter,
            autolock: self.options.keeps_key.autolock(),
            understands: Features::own_names(),
        };
        let mut last = None;
        for address in &self.options.managers {
            let credentials = publisher.credentials();
            let channel =
                manager_channel(address.clone(), ExpectedManager::default(), credentials, Metrics::new());
            let mut client = v1::quorum_client::QuorumClient::new(channel);
            let until = Instant::now() + 2 * DISTRUSTED_FOR;
            let mut answer = client.enlist(request.clone()).await;
            while answer.as_ref().is_err_and(is_still_distrusted) && Instant::now() < until {
                info!(manager = %address, "this id was just reported as compromised; trying again");
                tokio::time::sleep(Duration::from_secs(1)).await;
                answer = client.enlist(request.clone()).await;
            }
            match answer {
                Ok(reply) => return self.store_reply(&reply.into_inner(), &receiver, issuer_key),
                // If a reply is lost, its member number is never used, and the next reply has a new number.
                Err(status) => {
                    let refusal = certus_wire::status::from_status(&status);
                    // Every manager asks the same token for the root's signature.
                    if refusal.code == error_code::HARDWARE_UNAVAILABLE
                        || !matches!(status.code(), Code::Unavailable | Code::Unknown)
                    {
                        return Err(JoinManagerError::Refused(refusal));
                    }
                    let why = Diagnostic::new(error_code::UNREACHABLE, "no manager answered");
                    let cause = certus_server_core::state::manager_clients::with_causes(&status);
                    let why = why.fact("manager", address).fact("because", cause);
                    last = Some(why.hint("repeat this command when the manager runs: it continues the join"));
                }
            }
        }
        let no_address = || Diagnostic::new(error_code::UNREACHABLE, "no manager's address is known");
        Err(JoinManagerError::Refused(last.unwrap_or_else(no_address)))
    }

    /// Checks the answer, and writes it.
    fn store_reply(
        &self,
        reply: &v1::EnlistReply,
        receiver: &Receiver,
        issuer_key: SigningKey,
    ) -> Result<(u64, SealingKey), JoinManagerError> {
        let cluster = &self.identity.cluster;
        let keys = receiver.open(&reply.encapsulated, &reply.sealed, cluster, self.identity, reply.member);
        let keys = keys.map_err(JoinManagerError::transfer)?;
        let issuer = Issuer::from_der(&reply.issuer)
            .map_err(|error| JoinManagerError::Keys(KeysError::Issuer(error)))?;
        if issuer.key_hash() != issuer_key.public_key().hash() {
            return Err(JoinManagerError::AnotherKey);
        }
        let root =
            certus_wire::hash("data_key_root", &reply.data_key_root).or(Err(JoinManagerError::AnotherKey))?;
        let unfinished = ManagerDir::unfinished(&self.options.data_dir);
        discard(unfinished.path()).map_err(JoinManagerError::Place)?;
        let issuing = IssuingKey { issuer, key: issuer_key };
        let write = || -> Result<(), KeysError> {
            unfinished.create()?;
            unfinished.load_issuer_place(Some(&self.options.issuer_key))?;
            unfinished.write_cluster_key(cluster, &keys.cluster_key, self.options.keeps_key.lock())?;
            if let Some(root_data_key) = &keys.root_data_key {
                unfinished.write_root_data_key(cluster, &keys.cluster_key, &root, root_data_key)?;
            }
            unfinished.write_issuer(IssuerPurpose::Nodes, cluster, &keys.cluster_key, &issuing, &[])?;
            unfinished.write_listen(self.options.listen)?;
            unfinished.write_advertise(&self.options.advertise)?;
            unfinished.write_member(reply.member)
        };
        write().map_err(JoinManagerError::Keys)?;
        // Created here and never at a start, which could not distinguish a new store from a lost one.
        Storage::in_directory(&unfinished.store()).map_err(JoinManagerError::Storage)?.close();
        Ok((reply.member, keys.cluster_key))
    }
}

/// A node did not become a manager.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum JoinManagerError {
    /// The directory has a manager's data already, or the files of an earlier attempt cannot be removed.
    #[error(transparent)]
    Place(InitError),
    /// The address cannot be used.
    #[error("cannot listen on {address}")]
    Listen {
        /// The address.
        address: SocketAddr,
        /// The system's error.
        #[source]
        error: io::Error,
    },
    /// The node's files cannot be used.
    #[error(transparent)]
    Files(FileError),
    /// It was not admitted as a node.
    #[error(transparent)]
    Enrol(EnrolError),
    /// Its own certificate cannot be used.
    #[error(transparent)]
    Identity(IdentityError),
    /// A key could not be generated.
    #[error("a key could not be generated")]
    Key(#[source] KeyError),
    /// The request for an issuer could not be created.
    #[error("the request for an intermediate CA could not be created")]
    Request(#[source] CsrError),
    /// A manager refused the request, or none answered.
    #[error("{}", .0.message)]
    Refused(Diagnostic),
    /// The keys in the answer are not for this manager.
    #[error("{}", .0.message)]
    Transfer(Diagnostic),
    /// The issuer in the answer is over another key.
    #[error("the intermediate CA that the manager sent does not match the key that was generated here")]
    AnotherKey,
    /// The manager's secrets cannot be written.
    #[error(transparent)]
    Keys(KeysError),
    /// The store cannot be created.
    #[error("the manager's store cannot be created")]
    Storage(#[source] StorageError),
    /// The directory could not be renamed.
    #[error("could not rename the new directory to {}", .path.display())]
    Io {
        /// The new name.
        path: PathBuf,
        /// The system's error.
        #[source]
        error: io::Error,
    },
}

impl JoinManagerError {
    /// Returns true if the error is transient: the same join may succeed later.
    pub fn is_passing(&self) -> bool {
        match self {
            JoinManagerError::Enrol(EnrolError::Join(error)) => error.is_passing(),
            JoinManagerError::Refused(why) => certus_wire::status::is_passing(why),
            _ => false,
        }
    }

    #[allow(clippy::needless_pass_by_value, reason = "map_err passes it by value")]
    fn transfer(error: TransferError) -> JoinManagerError {
        JoinManagerError::Transfer(error.explain())
    }
}

impl Explain for JoinManagerError {
    fn explain(&self) -> Diagnostic {
        match self {
            JoinManagerError::Place(error) => error.explain(),
            JoinManagerError::Listen { address, error } => cannot_listen(self.to_string(), *address, error),
            JoinManagerError::Files(error) => error.explain(),
            JoinManagerError::Enrol(error) => error.explain(),
            JoinManagerError::Identity(error) => error.explain(),
            JoinManagerError::Key(error) => error.explain(),
            JoinManagerError::Request(error) => error.explain(),
            JoinManagerError::Refused(why) | JoinManagerError::Transfer(why) => why.clone(),
            JoinManagerError::AnotherKey => Diagnostic::new(error_code::BAD_MESSAGE, self.to_string())
                .hint("run certus manager join again"),
            JoinManagerError::Keys(error) => error.explain(),
            JoinManagerError::Storage(error) => error.explain(),
            JoinManagerError::Io { error, .. } => {
                Diagnostic::new(error_code::FILE, self.to_string()).fact("because", error)
            }
        }
    }
}

certus_pki::into_diagnostic!(JoinManagerError);
