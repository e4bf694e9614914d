//! Announces this manager's address to the others at start. A new manager serves only after it has caught up
//! with the log.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use certus_ca::Command;
use certus_client::api::{channel_to_any_manager, is_dialable};
use certus_client::files::IdentityDir;
use certus_pki::diagnostic::Explain;
use certus_pki::{SpiffeId, host_port};
use certus_raft::OpenError;
use certus_runtime::metrics::Metrics;
use certus_runtime::renewal_schedule::retry_after;
use certus_server_core::keys::{KeysError, ManagerDir};
use certus_server_core::state::group::Managers;
use certus_server_core::state::manager_clients::{KnownManager, ManagerClients};
use certus_tls::Publisher;
use certus_wire::v1;
use certus_wire::v1::proposed::Kind;
use certus_wire::v1::quorum_client::QuorumClient;
use futures_util::future::join_all;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::error::StartError;

/// The timeout of an announcement. The leader commits the address within it; a follower answers at once.
const REPLY_WITHIN: Duration = Duration::from_secs(3);
/// How many times a follower may refer to another leader.
const REFERRALS_MAX: usize = 4;
/// The time that a majority may need to find each other and to elect a leader.
const ELECTED_WITHIN: Duration = Duration::from_secs(20);
/// The maximum number of addresses that are tried: more than a cluster has managers.
const ADDRESSES_MAX: usize = 32;
/// The longest pause between two attempts: other managers may start at any time.
const RETRY_MAX: Duration = Duration::from_secs(10);
/// The wait for the cluster's state before a warning is logged. The leader adds a new manager within a few
/// seconds.
const STATE_WARNING_AFTER: Duration = Duration::from_secs(10);
const NEW_ADDRESSES_HINT: &str = "start the others. If they have new addresses too, name those: \
                                  certus manager start --manager HOST:PORT,HOST:PORT";

/// Announces this manager's address.
pub(crate) struct Announcement {
    pub(crate) managers: Arc<Managers>,
    pub(crate) publisher: Arc<Publisher>,
    pub(crate) files: IdentityDir,
    pub(crate) metrics: Metrics,
    /// The address where the others reach this manager.
    pub(crate) address: String,
    /// Addresses of other managers from the operator: needed if all have new addresses.
    pub(crate) known_addresses: Vec<String>,
}

impl Announcement {
    /// Announces the address until it is on record.
    pub(crate) async fn announce(&self) {
        let state = &self.managers.state;
        let own = &self.managers.own;
        let address = &self.address;
        let mut failures = 0;
        let began = Instant::now();
        loop {
            let known = state.read(|view| certus_ca::manager(view, own));
            if known.is_ok_and(|known| known.is_some_and(|manager| manager.address == *address)) {
                return;
            }
            let command = Command::SetManagerAddress { node: own.clone(), address: address.clone() };
            // The leader still sends to the old address, so this manager may not know the leader.
            if !state.replica.leads() && self.announce_to_others(&command).await {
                return;
            }
            match state.propose(&command).await {
                Ok(_) => return,
                Err(failed) => {
                    failures += 1;
                    let hint = if began.elapsed() < ELECTED_WITHIN {
                        "it is tried again"
                    } else {
                        NEW_ADDRESSES_HINT
                    };
                    warn!(address, explanation = %failed.explain(), hint, "this manager could not announce its address");
                    tokio::time::sleep(retry_after(failures, None, state.now(), 0).min(RETRY_MAX)).await;
                }
            }
        }
    }

    /// Announces this manager's address to each address that the operator gave, until a manager answers
    /// there. A manager that starts later may know no other.
    pub(crate) async fn announce_to_known(&self) {
        let node = self.managers.own.clone();
        let command = Command::SetManagerAddress { node, address: self.address.clone() };
        let request = v1::ProposeRequest { commands: vec![certus_ca::format::encode_command(&command)] };
        let mut remaining: Vec<String> =
            self.known_addresses.iter().filter(|address| **address != self.address).cloned().collect();
        let mut failures = 0;
        while !remaining.is_empty() {
            let answers = self.send_to_all(remaining.clone(), &request).await;
            remaining.retain(|address| answers.iter().all(|answer| answer.address != *address));
            failures += 1;
            tokio::time::sleep(retry_after(failures, None, self.managers.state.now(), 0)).await;
        }
    }

    /// Sends this manager's address to the other managers. Returns true if the leader recorded it. Followers
    /// refer to the leader.
    async fn announce_to_others(&self, command: &Command) -> bool {
        let request = v1::ProposeRequest { commands: vec![certus_ca::format::encode_command(command)] };
        let mut contacted = BTreeSet::from([self.address.clone()]);
        let mut next = self.addresses_of_others();
        for _ in 0..REFERRALS_MAX {
            next.retain(|address| contacted.insert(address.clone()));
            let answers = self.send_to_all(next, &request).await;
            let is_committed = |answer: &Answer| match &answer.kind {
                Kind::Committed(done) => {
                    matches!(certus_ca::format::decode_outcome(&done.outcome), Ok(Ok(_)))
                }
                _ => false,
            };
            if answers.iter().any(is_committed) {
                return true;
            }
            let leader = |answer: Answer| match answer.kind {
                Kind::NotLeading(known) => Some(known.address).filter(|address| is_dialable(address)),
                _ => None,
            };
            next = answers.into_iter().filter_map(leader).collect();
            if next.is_empty() {
                return false;
            }
        }
        false
    }

    /// Returns the possible addresses of the other managers: those on record or reported since, those stored
    /// when this manager joined, and those from the operator.
    fn addresses_of_others(&self) -> Vec<String> {
        let known = self.managers.state.clients().map(ManagerClients::known).unwrap_or_default();
        let others = known.into_iter().filter(|known| known.node.as_ref() != Some(&self.managers.own));
        let mut addresses: Vec<String> = others.map(|known| known.address).collect();
        addresses.extend(self.files.managers().unwrap_or_default());
        addresses.extend(self.known_addresses.iter().cloned());
        addresses.truncate(ADDRESSES_MAX);
        addresses
    }

    /// Sends `request` to all `addresses`. Returns the answers, and notes managers that answered at new
    /// addresses.
    async fn send_to_all(&self, addresses: Vec<String>, request: &v1::ProposeRequest) -> Vec<Answer> {
        let answers = join_all(addresses.into_iter().map(|address| self.send(address, request))).await;
        let answers: Vec<Answer> = answers.into_iter().flatten().collect();
        self.note_moved(&answers);
        answers
    }

    async fn send(&self, address: String, request: &v1::ProposeRequest) -> Option<Answer> {
        let credentials = self.publisher.credentials();
        let (channel, peer) = channel_to_any_manager(address.clone(), credentials, self.metrics.clone());
        let mut client = QuorumClient::new(channel);
        let reply = tokio::time::timeout(REPLY_WITHIN, client.propose(request.clone())).await;
        let kind = reply.ok()?.ok()?.into_inner().proposed.into_iter().next()?.kind?;
        Some(Answer { node: peer.get().cloned()?, address, kind })
    }

    /// Uses the new address of a manager that answered there, unless it also answered at its known address.
    fn note_moved(&self, answers: &[Answer]) {
        let Some(clients) = self.managers.state.clients() else { return };
        for KnownManager { node, address } in clients.known() {
            let Some(node) = node.filter(|node| *node != self.managers.own) else { continue };
            let mut found = answers.iter().filter(|answer| answer.node == node).peekable();
            if let Some(new) = found.peek().map(|answer| answer.address.clone())
                && found.all(|answer| answer.address != address)
            {
                info!(manager = %node, address = new, "found a manager at another address");
                clients.moved(&node, &new);
            }
        }
    }
}

/// The answer of another manager to the announcement.
struct Answer {
    /// The manager that answered, by its certificate.
    node: SpiffeId,
    address: String,
    kind: Kind,
}

/// Waits until a new manager has everything that was committed before it joined. Returns at once for others.
pub(crate) async fn catch_up(
    managers: &Managers,
    address: &str,
    stopping: &CancellationToken,
) -> Result<(), StartError> {
    let replica = &managers.state.replica;
    let is_known = || {
        let cluster = managers.state.read(|view| certus_ca::cluster_state(view));
        cluster.map(|cluster| cluster.is_some()).map_err(StartError::State)
    };
    if replica.is_member() && is_known()? {
        return Ok(());
    }
    info!(address, "waiting for the managers to send the state of the cluster");
    let warn_if_silent = async {
        tokio::time::sleep(STATE_WARNING_AFTER).await;
        let hint =
            "if they cannot reach it there, name another address: certus manager start --advertise HOST:PORT";
        warn!(address, hint, "the other managers have sent nothing yet to the address of this one");
        std::future::pending().await
    };
    tokio::select! {
        is_member = replica.wait_member() => if !is_member || !is_known()? {
            return Err(StartError::NotCaughtUp);
        },
        failure = replica.failed() => return Err(StartError::Open(OpenError::Failed(failure))),
        () = stopping.cancelled() => return Err(StartError::NotCaughtUp),
        never = warn_if_silent => never,
    }
    info!("the state of the cluster is here");
    managers.refresh().map_err(StartError::State)
}

/// Warns if the address of this manager does not resolve on its own machine. Often it is the name of the
/// machine, which no name server knows.
pub(crate) async fn check_resolves(address: String) {
    if let Err(error) = certus_runtime::net::resolve::resolve(&address).await {
        let hint = "certus manager start --advertise HOST:PORT names one that other machines can reach";
        warn!(address, %error, hint, "the address of this manager cannot be resolved");
    }
}

/// Returns this manager's advertised address: `configured`, that of the last start, or the listen address.
/// Must run before the new listen address is written.
pub(crate) fn advertised_address(
    dir: &ManagerDir,
    configured: Option<&String>,
    listens: SocketAddr,
) -> Result<String, KeysError> {
    if let Some(configured) = configured {
        dir.write_advertise(configured)?;
        return Ok(configured.clone());
    }
    let listened = dir.listen().ok().map(dialable);
    match dir.advertise() {
        Some(before) if Some(&before) != listened.as_ref() => Ok(before),
        // The last advertised address was the listen address of that time, so it follows the listen address.
        Some(_) => {
            let listens = dialable(listens);
            dir.write_advertise(&listens)?;
            Ok(listens)
        }
        None => Ok(dialable(listens)),
    }
}

/// Returns the address where others reach a manager that listens on `listens`. The unspecified address cannot
/// be dialled, so the machine's name replaces it.
pub(crate) fn dialable(listens: SocketAddr) -> String {
    host_port::of_listener(listens, &certus_os::system::host_name())
}
