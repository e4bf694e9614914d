//! Registers a node of role manager as a manager: signs its issuer, records it, and sends it the cluster's
//! keys.

use std::sync::Arc;

use certus_ca::{Command, Refusal, RegisterManager, Reply};
use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::{Issuer, PublicKey, SpiffeId, error_code};
use certus_server_core::issuing::issuer_keeper::{IssuerPlan, RootSigner, validity_under};
use certus_server_core::keys::ManagerDir;
use certus_server_core::keys::cluster_keys::{ClusterKeys, TransferError};
use certus_server_core::keys::signing_root::signing_root;
use certus_server_core::state::group::Managers;
use certus_server_core::state::replicated_state::StateError;
use certus_wire::v1;
use tracing::info;

use crate::root::data_key::RootDataKey;

/// The request of a new manager.
pub(crate) struct RegistrationRequest {
    /// Its identity.
    pub(crate) node: SpiffeId,
    /// The address where the other managers reach it.
    pub(crate) address: String,
    /// Its issuer's key, of which it proved possession.
    pub(crate) issuer_key: PublicKey,
    /// The key that the cluster's keys are sealed to.
    pub(crate) sealing_key: Vec<u8>,
    /// True if the new manager is to be a voter.
    pub(crate) voter: bool,
    /// True if the new manager will encrypt the cluster key on its disk; `None` if its operator did not
    /// choose.
    pub(crate) autolock: Option<bool>,
    /// The names of the features that it knows.
    pub(crate) understands: Vec<String>,
}

/// Registers managers.
pub(crate) struct Registration {
    pub(crate) managers: Arc<Managers>,
    pub(crate) dir: ManagerDir,
    pub(crate) root_data_key: Arc<RootDataKey>,
}

impl Registration {
    /// Gives a new manager its issuer, its number and the cluster's keys. Records them first (I4).
    pub(crate) async fn register(
        &self,
        request: RegistrationRequest,
    ) -> Result<v1::EnlistReply, RegisterError> {
        let state = &self.managers.state;
        let own = &self.managers.own;
        if request.autolock.is_none() {
            // A single plaintext file would expose the cluster key that all other managers encrypt.
            let poll = self.managers.poll().await?;
            let locked = poll.key_storage(own, self.dir.autolock()).locked;
            if !locked.is_empty() {
                return Err(RegisterError::NotLocked { locked });
            }
        }
        self.root_data_key.fetch_if_missing().await?;
        certus_server_core::state::company::require_room_for_issuer(state)?;
        let mut features = state.read(|view| certus_ca::features(view))?;
        if let Some(unknown) = features.iter().position(|feature| !request.understands.contains(feature)) {
            let node = request.node;
            let feature = features.swap_remove(unknown);
            return Err(StateError::Refused(Refusal::FeatureUnknown { node, feature }).into());
        }
        // Before anything is signed: this fails now if the receiver's key is invalid.
        let (keys, data_key_root) = ClusterKeys::read(state, &self.dir, &own.cluster)?;
        keys.seal(&request.sealing_key, &own.cluster, &request.node, 0)?;
        let issuer = self.sign_issuer(&request.node, &request.issuer_key)?;
        let der = issuer.certificate().der.clone();
        let enlist = RegisterManager {
            node: request.node.clone(),
            address: request.address.clone(),
            issuer_der: der.clone(),
            voter: request.voter,
            by: own.clone(),
        };
        let command = Command::RegisterManagerWithFeatures { registration: enlist, features };
        let Reply::ManagerRegistered { member, .. } = state.propose(&command).await? else {
            return Err(StateError::Mismatched { request: "registration of a manager" }.into());
        };
        let (encapsulated, sealed) = keys.seal(&request.sealing_key, &own.cluster, &request.node, member)?;
        info!(node = %request.node, member, address = request.address, "manager registered");
        let managers = self.managers.on_record()?;
        let data_key_root = data_key_root.as_bytes().to_vec();
        Ok(v1::EnlistReply { member, issuer: der, encapsulated, sealed, managers, data_key_root })
    }

    /// Seals the cluster's keys to a manager on record that was away when the root's key came back.
    pub(crate) fn keys_for(
        &self,
        node: &SpiffeId,
        public_key: &[u8],
    ) -> Result<(Vec<u8>, Vec<u8>), TransferError> {
        let state = &self.managers.state;
        let cluster = &self.managers.own.cluster;
        let known = state.read(|view| certus_ca::manager(view, node)).map_err(TransferError::State)?;
        let member = known.ok_or(TransferError::NoRoot)?.member;
        ClusterKeys::read(state, &self.dir, cluster)?.0.seal(public_key, cluster, node, member)
    }

    /// Signs an issuer for another manager. Decrypts the root's key for this signature.
    fn sign_issuer(&self, node: &SpiffeId, key: &PublicKey) -> Result<Issuer, TransferError> {
        let state = &self.managers.state;
        let read = state.read(|view| signing_root(view)).map_err(TransferError::State)?;
        let (cluster, root) = read.ok_or(TransferError::NoRoot)?;
        state.check_clock().map_err(TransferError::State)?;
        let validity = validity_under(&root, state.now(), cluster.settings.issuer_lifetime);
        let plan = IssuerPlan::for_nodes(node, validity);
        let signer = RootSigner::open(&self.dir, &cluster, &root).map_err(TransferError::Keys)?;
        signer.sign(&plan, key).map_err(TransferError::Keys)
    }
}

/// A node was not registered as a manager.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RegisterError {
    /// The rules refuse it, or the state is not available.
    #[error(transparent)]
    State(#[from] StateError),
    /// The cluster's keys cannot be sent.
    #[error(transparent)]
    Transfer(#[from] TransferError),
    /// The other managers encrypt the cluster key, and the operator did not decide it for the new one.
    #[error(
        "the managers lock the cluster key on their disks, and the new one would keep it in a plain file"
    )]
    NotLocked {
        /// The managers that lock it.
        locked: Vec<String>,
    },
}

impl Explain for RegisterError {
    fn explain(&self) -> Diagnostic {
        match self {
            RegisterError::State(error) => error.explain(),
            RegisterError::Transfer(error) => error.explain(),
            RegisterError::NotLocked { locked } => Diagnostic::new(error_code::NOT_LOCKED, self.to_string())
                .fact("locked", locked.join(", "))
                .hint("run the command again with --autolock, or with --no-autolock if a plain file is intended"),
        }
    }
}

certus_pki::into_diagnostic!(RegisterError);
