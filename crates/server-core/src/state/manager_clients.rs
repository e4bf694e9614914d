//! Clients of the other managers: one gRPC connection over mutual TLS to each.
//!
//! It carries Raft's messages, and the requests of managers to each other. Each connection accepts only the
//! manager that has the number on record, whichever server answers at the address.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use async_trait::async_trait;
use certus_client::api::{ExpectedManager, manager_channel};
use certus_pki::{SpiffeId, error_code};
use certus_raft::{Member, MemberId, Outgoing, PeerError, Peers};
use certus_runtime::metrics::Metrics;
use certus_tls::{Credentials, PinnedPeerKeys};
use certus_wire::v1::cluster_client::ClusterClient;
use certus_wire::v1::node_client::NodeClient;
use certus_wire::v1::quorum_client::QuorumClient;
use certus_wire::{MESSAGE_BYTES_MAX, v1};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use tonic::{Code, Status};

use crate::metrics::ManagerMetrics;

/// Chunks of a snapshot that are read ahead of the network, a quarter of a MiB each.
const CHUNKS_QUEUED: usize = 4;

/// The client of another manager.
pub type ManagerClient = QuorumClient<Channel>;

/// The connections to the other managers. Clones share them.
#[derive(Clone)]
pub struct ManagerClients {
    inner: Arc<Inner>,
}

struct Inner {
    credentials: Credentials,
    known_keys: PinnedPeerKeys,
    metrics: Metrics,
    manager_metrics: ManagerMetrics,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    known: BTreeMap<MemberId, KnownManager>,
    /// Managers that reported a new address: their address on record at that time, and the new one.
    moved: HashMap<SpiffeId, (String, String)>,
    channels: HashMap<MemberId, (KnownManager, Channel)>,
    /// Set while this manager leaves the cluster: it starts no further call.
    is_silent: bool,
}

/// The identity and address of a manager, as far as they are known.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KnownManager {
    pub node: Option<SpiffeId>,
    pub address: String,
}

impl ManagerClients {
    pub fn new(
        credentials: Credentials,
        metrics: Metrics,
        manager_metrics: ManagerMetrics,
    ) -> ManagerClients {
        let known_keys = PinnedPeerKeys::default();
        let state = Mutex::default();
        ManagerClients { inner: Arc::new(Inner { credentials, known_keys, metrics, manager_metrics, state }) }
    }

    /// Returns the metrics of this manager.
    pub(crate) fn metrics(&self) -> &ManagerMetrics {
        &self.inner.manager_metrics
    }

    /// Returns the keys by which managers are recognised after their certificates expired.
    pub fn known_keys(&self) -> &PinnedPeerKeys {
        &self.inner.known_keys
    }

    /// Uses a new address for `node`, which reported it itself. Recording the address may need that manager's
    /// vote.
    pub fn moved(&self, node: &SpiffeId, address: &str) {
        let mut state = self.inner.state.lock();
        let Some(known) = state.known.values_mut().find(|known| known.node.as_ref() == Some(node)) else {
            return;
        };
        let before = std::mem::replace(&mut known.address, address.to_owned());
        let before = state.moved.get(node).map_or(before, |(before, _)| before.clone());
        state.moved.insert(node.clone(), (before, address.to_owned()));
    }

    /// Replaces the known managers by those on record.
    pub(crate) fn update(&self, mut known: BTreeMap<MemberId, KnownManager>) {
        let mut state = self.inner.state.lock();
        // A reported address counts until the record changes.
        state.moved.retain(|node, (before, address)| {
            let moved = known.values_mut().find(|known| known.node.as_ref() == Some(node));
            let moved = moved.filter(|known| known.address == *before);
            moved.map(|known| known.address.clone_from(address)).is_some()
        });
        state.channels.retain(|member, (peer, _)| known.get(member) == Some(peer));
        state.known = known;
    }

    /// Returns the address of the manager with this number, if it is known.
    pub fn address(&self, member: MemberId) -> Option<String> {
        let state = self.inner.state.lock();
        let known = state.known.get(&member).map(|known| known.address.clone());
        known.filter(|address| !address.is_empty())
    }

    /// Returns the managers with a known address.
    pub fn known(&self) -> Vec<KnownManager> {
        let state = self.inner.state.lock();
        state.known.values().filter(|known| !known.address.is_empty()).cloned().collect()
    }

    /// Stops or resumes giving out clients. A manager that leaves must not call with its revoked certificate.
    pub fn set_silent(&self, is_silent: bool) {
        self.inner.state.lock().is_silent = is_silent;
    }

    /// Drops every connection. The next calls connect again, with the current certificate.
    pub(crate) fn reconnect(&self) {
        self.inner.state.lock().channels.clear();
    }

    /// Returns the client of the manager with this number. `address` is used if no other address is known.
    pub fn client(&self, member: MemberId, address: Option<&str>) -> Option<ManagerClient> {
        let client = QuorumClient::new(self.channel(member, address)?);
        Some(client.max_decoding_message_size(MESSAGE_BYTES_MAX).max_encoding_message_size(MESSAGE_BYTES_MAX))
    }

    /// Returns the client for the renewal of this manager's own certificate, over the same connection.
    pub(crate) fn renewal_client(&self, member: MemberId) -> Option<NodeClient<Channel>> {
        self.channel(member, None).map(NodeClient::new)
    }

    /// Returns the client for another manager's CRLs, over the same connection.
    pub fn cluster_client(&self, member: MemberId) -> Option<ClusterClient<Channel>> {
        let client = ClusterClient::new(self.channel(member, None)?);
        Some(client.max_decoding_message_size(MESSAGE_BYTES_MAX))
    }

    fn channel(&self, member: MemberId, address: Option<&str>) -> Option<Channel> {
        let mut state = self.inner.state.lock();
        let mut known = state.known.get(&member).cloned().unwrap_or_default();
        if let Some(address) = address.filter(|address| known.address.is_empty() && !address.is_empty()) {
            address.clone_into(&mut known.address);
        }
        if known.address.is_empty() || state.is_silent {
            return None;
        }
        if let Some((peer, channel)) = state.channels.get(&member)
            && *peer == known
        {
            return Some(channel.clone());
        }
        let credentials = self.inner.credentials.clone();
        let metrics = self.inner.metrics.clone();
        let expected =
            ExpectedManager { node: known.node.clone(), known_keys: Some(self.inner.known_keys.clone()) };
        let channel = manager_channel(known.address.clone(), expected, credentials, metrics);
        state.channels.insert(member, (known, channel.clone()));
        Some(channel)
    }

    fn peer(&self, target: MemberId, member: &Member) -> Result<ManagerClient, PeerError> {
        let unknown = || PeerError::Unreachable(format!("the address of manager {target} is not known"));
        self.client(target, Some(&member.address)).ok_or_else(unknown)
    }
}

#[async_trait]
impl Peers for ManagerClients {
    async fn call(&self, target: MemberId, member: &Member, message: Vec<u8>) -> Result<Vec<u8>, PeerError> {
        let mut client = self.peer(target, member)?;
        let call = client.replicate(v1::ReplicaMessage { body: message });
        call.await.map(|answer| answer.into_inner().body).map_err(|status| peer_error(&status))
    }

    async fn send_snapshot(
        &self,
        target: MemberId,
        member: &Member,
        head: Vec<u8>,
        mut outgoing: Outgoing,
    ) -> Result<Vec<u8>, PeerError> {
        let mut client = self.peer(target, member)?;
        let (parts, receiver) = mpsc::channel(CHUNKS_QUEUED);
        let reading = spawn_blocking(move || {
            if parts.blocking_send(v1::ReplicaMessage { body: head }).is_err() {
                return Ok(());
            }
            while let Some(body) = outgoing.next_chunk()? {
                if parts.blocking_send(v1::ReplicaMessage { body }).is_err() {
                    return Ok(());
                }
            }
            Ok::<_, certus_raft::SnapshotError>(())
        });
        let answered = client.snapshot(ReceiverStream::new(receiver)).await;
        self.inner.manager_metrics.snapshot_sent(answered.is_ok());
        match reading.await {
            Ok(Err(error)) => return Err(PeerError::Refused(error.to_string())),
            Err(error) => return Err(PeerError::Refused(error.to_string())),
            Ok(Ok(())) => {}
        }
        answered.map(|answer| answer.into_inner().body).map_err(|status| peer_error(&status))
    }
}

/// Classifies a failed call: the peer is unreachable, or it refuses.
fn peer_error(status: &Status) -> PeerError {
    match status.code() {
        Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled | Code::Unknown => {
            PeerError::Unreachable(with_causes(status))
        }
        _ => PeerError::Refused(status.message().to_owned()),
    }
}

/// Returns true if another manager says that this manager's certificate was revoked.
pub fn says_revoked(status: &Status) -> bool {
    let revoked = certus_wire::status::from_status(status).code == error_code::REVOKED;
    // HTTP/2 keeps only the text of a failed read, so the alert is compared in that form.
    let alert = rustls::Error::AlertReceived(rustls::AlertDescription::CertificateRevoked);
    let alert = certus_tls::explain_read_error(&std::io::Error::new(std::io::ErrorKind::InvalidData, alert));
    revoked || alert.is_some_and(|alert| with_causes(status).contains(&alert.to_string()))
}

/// Returns the status message with those of all its sources: tonic says "transport error" and keeps the
/// reason in the source.
pub fn with_causes(status: &Status) -> String {
    let mut message = status.message().to_owned();
    let mut cause = std::error::Error::source(status);
    while let Some(error) = cause {
        message = format!("{message}: {error}");
        cause = error.source();
    }
    message
}
