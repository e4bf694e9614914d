//! The managers on record: who they are, where they are reached, and requests that go to all of them.

pub mod membership_poll;

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use certus_ca::store::StoreError;
use certus_ca::{Holder, HolderKind, ManagerRecord, NodeState};
use certus_pki::{Peer, Role, SpiffeId};
use certus_raft::MemberId;
use certus_raft::storage::StateView;
use certus_tls::PinnedPeer;
use certus_wire::v1;
use futures_util::future::join_all;
use tokio::sync::watch;
use tonic::{Response, Status};

use crate::state::manager_clients::{KnownManager, ManagerClient};
use crate::state::replicated_state::{ReplicatedState, StateError};

/// The timeout of a call to another manager, which answers from memory.
pub const REPLY_WITHIN: Duration = Duration::from_secs(2);
/// The longest time that a manager that hangs delays the stop of another one.
const STOP_ANNOUNCED_WITHIN: Duration = Duration::from_millis(500);

/// All managers, this one included.
pub struct Managers {
    /// This manager.
    pub own: SpiffeId,
    pub state: Arc<ReplicatedState>,
    /// Their addresses on record. Nodes are sent each change.
    pub addresses: watch::Sender<Vec<String>>,
}

impl Managers {
    pub fn new(own: SpiffeId, state: Arc<ReplicatedState>) -> Managers {
        Managers { own, state, addresses: watch::Sender::new(Vec::new()) }
    }

    /// Returns the managers on record that were not removed, ordered by member number.
    pub fn present(&self) -> Result<Vec<ManagerRecord>, StateError> {
        self.state.read(|view| {
            let all = certus_ca::all_managers(view)?;
            Ok(all.into_iter().filter(|manager| manager.removed_at.is_none()).collect())
        })
    }

    /// Returns the present managers except this manager; empty if the record cannot be read.
    pub fn others(&self) -> Vec<ManagerRecord> {
        let mut others = self.present().unwrap_or_default();
        others.retain(|manager| manager.node != self.own);
        others
    }

    /// Returns the managers, each with its position in the log as far as this manager knows it.
    pub fn on_record(&self) -> Result<Vec<v1::Manager>, StateError> {
        let present = self.present()?;
        let members = self.state.replica.members();
        let status = self.state.replica.status();
        let has_leader = self.state.replica.has_leader();
        let last = status.last_log;
        let manager = |record: ManagerRecord| {
            let member = members.iter().find(|member| member.id == record.member);
            let matched = member.and_then(|member| member.matched);
            v1::Manager {
                member: record.member,
                node: record.node.to_string(),
                address: record.address,
                voter: member.is_some_and(|member| member.voter),
                // A leader that lost its majority is not shown as one.
                leader: member.is_some_and(|member| member.leader && has_leader),
                joined_at: record.joined_at.secs(),
                behind: last.zip(matched).map(|(last, matched)| last.saturating_sub(matched)),
                away_since: None,
                away: false,
                version: String::new(),
            }
        };
        Ok(present.into_iter().map(manager).collect())
    }

    /// Passes the managers on record to the clients and to the watch streams of nodes.
    pub fn refresh(&self) -> Result<(), StateError> {
        let present = self.present()?;
        if let Some(clients) = self.state.clients() {
            let known = |record: &ManagerRecord| {
                let known = KnownManager { node: Some(record.node.clone()), address: record.address.clone() };
                (record.member, known)
            };
            clients.update(present.iter().map(known).collect());
            clients.known_keys().know(self.state.read(known_keys)?);
        }
        let addresses: Vec<String> = present.into_iter().map(|record| record.address).collect();
        self.addresses.send_if_modified(|known| {
            let changed = *known != addresses && !addresses.is_empty();
            if changed {
                *known = addresses;
            }
            changed
        });
        Ok(())
    }

    /// Counts the valid certificates of other holders that `node` signed, also under former numbers.
    pub fn leaves_of(&self, node: &SpiffeId) -> Result<u64, StateError> {
        let now = self.state.now();
        self.state.scan(|view| {
            let mut issuers = certus_ca::all_issuers(view, now)?;
            issuers.retain(|issuer| issuer.manager.as_ref() == Some(node));
            let mut count = 0;
            for holder in certus_ca::holders(view, now)? {
                let is_counted = match &holder {
                    Holder::Node(_, other) if other.identity == *node => false,
                    Holder::Node(_, other) => {
                        certus_ca::cert(view, &other.newest)?.is_some_and(|cert| cert.is_live(now))
                    }
                    Holder::Service(cert) => {
                        cert.replaced_by.is_none() && holder.kind() != HolderKind::ManagerPort
                    }
                    Holder::Adopted(_) => false,
                };
                count += u64::from(
                    is_counted && issuers.iter().any(|issuer| issuer.key_hash == holder.cert().issuer),
                );
            }
            Ok(count)
        })
    }

    /// Returns true if the root is online, so that every manager can decrypt its key.
    pub fn root_is_online(&self) -> Result<bool, StateError> {
        let roots = self.state.read(|view| certus_ca::all_roots(view))?;
        Ok(roots.iter().any(|root| root.active && !root.key_sealed.is_empty()))
    }

    /// Returns the connected, copied and rejected nodes of each other manager that answers.
    pub(crate) async fn connected_elsewhere(&self) -> Vec<(MemberId, v1::ConnectedList)> {
        let request = |mut client: ManagerClient| async move {
            client.connected(v1::ConnectedRequest::default()).await
        };
        self.request_those(|_| true, request, REPLY_WITHIN).await
    }

    /// Asks the other managers which of the nodes in `here` also watch there.
    pub(crate) async fn copies_elsewhere(&self, here: Vec<v1::Presence>) -> Vec<v1::ConnectedList> {
        let message = v1::ConnectedRequest { elsewhere: here };
        let request = |mut client: ManagerClient| {
            let message = message.clone();
            async move { client.connected(message).await }
        };
        // Twice the timeout, because the other managers probe those nodes first.
        self.request_others(request, REPLY_WITHIN * 2).await
    }

    /// Returns the requests for approval at the other managers. Refuses the request with the code `refuse`,
    /// if there is one.
    pub async fn waiting_elsewhere(&self, refuse: String) -> v1::WaitingList {
        let message = v1::WaitingRequest { refuse };
        let request = |mut client: ManagerClient| {
            let message = message.clone();
            async move { client.waiting(message).await }
        };
        let (lists, managers_missing) = self.request_except(&[], request, REPLY_WITHIN).await;
        v1::WaitingList {
            waiting: lists.into_iter().flat_map(|list| list.waiting).collect(),
            managers_missing,
        }
    }

    /// Returns what nodes have reported to the other managers as lost in a restore.
    pub async fn restored_elsewhere(&self) -> Vec<v1::Restored> {
        let request =
            |mut client: ManagerClient| async move { client.restored_here(v1::RestoredRequest {}).await };
        self.request_others(request, REPLY_WITHIN).await
    }

    /// Asks these other managers how many of their nodes enforce an epoch.
    pub async fn enforcement_elsewhere(
        &self,
        members: &[MemberId],
        request: &v1::EnforcementRequest,
    ) -> Vec<v1::EnforcementReply> {
        let timeout = Duration::from_millis(request.wait_ms.into()) * 2 + REPLY_WITHIN;
        let request = *request;
        let call = |mut client: ManagerClient| async move { client.enforcement_here(request).await };
        let replies = self.request_those(|member| members.contains(&member), call, timeout).await;
        replies.into_iter().map(|(_, reply)| reply).collect()
    }

    /// Tells the other managers that this one stops, and which `nodes` they should expect.
    pub async fn announce_stop(&self, nodes: Vec<String>) {
        let message = v1::StoppingRequest { nodes };
        let request = |mut client: ManagerClient| {
            let message = message.clone();
            async move { client.stopping(message).await }
        };
        self.request_others(request, STOP_ANNOUNCED_WITHIN).await;
    }

    /// Sends every other manager the same request. Leaves out those that do not answer in time.
    pub async fn request_others<T, F>(&self, request: impl Fn(ManagerClient) -> F, within: Duration) -> Vec<T>
    where
        T: Send + 'static,
        F: Future<Output = Result<Response<T>, Status>> + Send,
    {
        self.request_those(|_| true, request, within).await.into_iter().map(|(_, reply)| reply).collect()
    }

    /// Like [`Managers::request_others`], but does not ask the managers in `skipped`. Also returns the identities of
    /// those without a reply.
    pub async fn request_except<T, F>(
        &self,
        skipped: &[String],
        request: impl Fn(ManagerClient) -> F,
        within: Duration,
    ) -> (Vec<T>, Vec<String>)
    where
        T: Send + 'static,
        F: Future<Output = Result<Response<T>, Status>> + Send,
    {
        let mut others =
            BTreeMap::from_iter(self.others().into_iter().map(|one| (one.member, one.node.to_string())));
        let is_asked = |member| others.get(&member).is_some_and(|name| !skipped.contains(name));
        let (answered, replies): (Vec<_>, _) =
            self.request_those(is_asked, request, within).await.into_iter().unzip();
        others.retain(|member, _| !answered.contains(member));
        (replies, others.into_values().collect())
    }

    async fn request_those<T, F>(
        &self,
        is_asked: impl Fn(MemberId) -> bool,
        request: impl Fn(ManagerClient) -> F,
        within: Duration,
    ) -> Vec<(MemberId, T)>
    where
        T: Send + 'static,
        F: Future<Output = Result<Response<T>, Status>> + Send,
    {
        let Some(clients) = self.state.clients() else { return Vec::new() };
        let others =
            self.others().into_iter().filter(|record| is_asked(record.member)).filter_map(|record| {
                Some((record.member, clients.client(record.member, Some(&record.address))?))
            });
        let others: Vec<(MemberId, ManagerClient)> = others.collect();
        let replies = others.into_iter().map(|(member, client)| {
            let reply = request(client.clone());
            async move {
                let reply = self.state.slow.reply(member, &client, within, reply).await?;
                let reply = reply.inspect_err(
                    |status| tracing::debug!(member, %status, "another manager does not answer"),
                );
                Some((member, reply.ok()?.into_inner()))
            }
        });
        join_all(replies).await.into_iter().flatten().collect()
    }
}

/// Returns the key by which a worker is recognised after its certificate expired, so that it can renew;
/// `None` if it expired too long ago. Any of its certificates counts: the renewal itself detects a clone with
/// an older key.
pub fn expired_worker(state: &ReplicatedState, peer: &Peer) -> Option<PinnedPeer> {
    let node = peer.identity.as_ref().filter(|node| node.role == Role::Worker)?;
    let now = state.now();
    let read = state.read(|view| {
        // A forgotten worker is told that it has expired, and asks for approval.
        let record = if certus_ca::is_forgotten(view, node)? { None } else { certus_ca::node(view, node)? };
        let cert = certus_ca::cert(view, &peer.cert)?;
        let window = certus_ca::policy(view)?.recover_within;
        Ok(record.zip(cert.filter(|cert| cert.node == *node)).and_then(|(record, cert)| {
            let revoked = match record.state {
                NodeState::Revoked { at, reason } => Some((at, reason)),
                NodeState::Active => cert.revoked,
            };
            let is_recent = now <= cert.not_after.plus(window);
            (is_recent || revoked.is_some()).then(|| PinnedPeer { keys: vec![cert.key_hash], revoked })
        }))
    });
    read.ok().flatten()
}

/// Returns the keys by which managers are recognised after their certificates expired, including those of
/// revoked managers (I10).
fn known_keys(view: &StateView) -> Result<BTreeMap<SpiffeId, PinnedPeer>, StoreError> {
    let mut known = BTreeMap::new();
    for manager in certus_ca::all_managers(view)? {
        let Some(record) = certus_ca::node(view, &manager.node)? else { continue };
        let last = certus_ca::last_certs(view, &record)?.into_iter();
        let peer = match record.state {
            NodeState::Revoked { at, reason } => {
                PinnedPeer { keys: last.map(|cert| cert.key_hash).collect(), revoked: Some((at, reason)) }
            }
            NodeState::Active if manager.removed_at.is_none() => {
                let keys = last.filter(|cert| cert.revoked.is_none()).map(|cert| cert.key_hash).collect();
                PinnedPeer { keys, revoked: None }
            }
            // It joined again, and is on record under another number too.
            NodeState::Active => continue,
        };
        known.insert(manager.node, peer);
    }
    Ok(known)
}
