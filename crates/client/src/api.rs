//! The client of the managers' API.
//!
//! Every call goes to a peer that has proved to be a manager of the node's cluster (I13). The addresses are
//! tried in turn; a working connection is kept until it breaks or the node's certificate changes. If a call
//! gets no answer, it is repeated at another manager, but only if it is safe to repeat (`retry_policy`).

mod address_book;
mod approval;
mod connections;
mod dial;
mod error;
mod failover;
pub mod former;
mod join;
mod journal;
pub mod manager_channel;
mod patience;
mod providers;
mod retry_policy;

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use certus_pki::{AcceptPolicy, IdPattern, Issuers, Role, Sha256, SpiffeId, defaults};
use certus_runtime::boxed;
use certus_runtime::clock::duration;
use certus_runtime::metrics::Metrics;
use certus_tls::{Client, ClientOptions, Credentials};
use certus_wire::rpc::Incoming;
use certus_wire::{MESSAGE_BYTES_MAX, v1};
use http::Uri;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Response, Status};

use address_book::AddressBook;
use connections::Connections;
use dial::Dialer;
use failover::Call;

pub use address_book::dialable;
pub use address_book::is_dialable;
pub use approval::{
    Approval, ApprovalProgress, ApprovalRequest, PendingApproval, ask_approval, await_approval,
};
pub use dial::queue_little;
pub use error::{ApiError, Tried};
pub use failover::Failover;
pub use former::{ask_to_give_way, is_manager_of};
pub use join::{ByRule, JoinParameters, KeySource, join_first, successor_root};
pub use join::{JoinError, Joined, is_manager_at, join, join_any};
pub use journal::return_journal;
pub use manager_channel::{ExpectedManager, channel_to_any_manager, manager_channel, never_sent};
pub use patience::until_answered;
pub use providers::{greet, redeem_code};

/// The generated client for the calls of nodes.
pub type NodeClient = v1::node_client::NodeClient<Failover>;
/// The generated client for the calls of operators.
pub type ClusterClient = v1::cluster_client::ClusterClient<Failover>;

/// Calls the managers of one cluster under one identity. Clones share the connection and the addresses.
#[derive(Clone)]
pub struct Api {
    connections: Arc<Connections>,
    is_hurried: bool,
    saw_outdated: Arc<AtomicBool>,
}

impl Api {
    /// Creates a client of the managers at `addresses` (`host:port`), which must belong to the cluster that
    /// `credentials` trust. The addresses are tried in this order, at the first call.
    pub fn new(addresses: Vec<String>, credentials: Credentials) -> Api {
        Api::over(AddressBook::new(addresses, &[], false), credentials, Metrics::new(), None)
    }

    /// Creates a client like [`Api::new`] that never calls `avoided`, a manager that may be compromised, nor
    /// any manager whose certificate was signed by its issuer.
    pub fn avoiding(avoided: SpiffeId, addresses: Vec<String>, credentials: Credentials) -> Api {
        Api::over(AddressBook::new(addresses, &[], false), credentials, Metrics::new(), Some(avoided))
    }

    /// Creates a client for a node. There may be thousands of nodes, so each starts at a random manager.
    /// `learned` are addresses that managers reported before; handshakes are counted in `metrics`.
    pub fn of_node(
        addresses: Vec<String>,
        learned: &[String],
        credentials: Credentials,
        metrics: Metrics,
    ) -> Api {
        Api::over(AddressBook::new(addresses, learned, true), credentials, metrics, None)
    }

    fn over(book: AddressBook, credentials: Credentials, metrics: Metrics, avoided: Option<SpiffeId>) -> Api {
        let cluster = credentials.current().bundle().cluster().cloned();
        // Without a cluster there are no managers, so no peer is accepted.
        let managers = cluster.map(|cluster| IdPattern::role(cluster, Role::Manager));
        let accept = AcceptPolicy::only(managers.into_iter().collect());
        let mut options = ClientOptions::new(accept);
        options.name = "managers".into();
        // A node that was offline when an issuer was added learns of it from a manager, whose own certificate
        // may be from that issuer. So managers are verified by root and role, as in the bootstrap connection
        // (I13).
        options.issuers = Issuers::AnyBelowRoot;
        options.alpn = vec![dial::ALPN.to_vec()];
        let client = Client::new(credentials, options);
        let dialer = Dialer { client, metrics, avoided, races_handshakes: !book.spread };
        let connections = Arc::new(Connections::new(book, dialer));
        Api { connections, is_hurried: false, saw_outdated: Arc::default() }
    }

    /// Returns a client whose calls have [`certus_wire::HURRY_HEADER`].
    pub(crate) fn hurried(&self) -> Api {
        Api { is_hurried: true, saw_outdated: Arc::default(), ..self.clone() }
    }

    /// Returns true if an answer had [`certus_wire::OUTDATED_HEADER`].
    pub(crate) fn saw_outdated(&self) -> bool {
        self.saw_outdated.load(Ordering::Relaxed)
    }

    /// Selects a manager anew: the next call opens a connection. Open streams continue.
    pub fn move_on(&self) {
        self.connections.book.choose_anew();
        self.connections.redial();
    }

    /// Returns the managers' addresses in the order in which the next call tries them.
    pub fn addresses(&self) -> Vec<String> {
        self.connections.order()
    }

    /// Replaces the configured addresses. Those that managers reported stay.
    pub fn configure(&self, addresses: Vec<String>) {
        self.connections.book.configure(addresses);
    }

    /// Stores the managers' addresses that a manager reported. Returns true if they changed. Configured
    /// addresses stay. Invalid addresses are dropped; a list without a valid address changes nothing.
    pub fn learn(&self, addresses: &[String]) -> bool {
        self.connections.book.learn(addresses)
    }

    /// Returns the addresses that managers reported last.
    pub fn learned(&self) -> Vec<String> {
        self.connections.book.learned()
    }

    /// Returns the address of the manager that answered last, unless it has failed since.
    pub fn working(&self) -> Option<String> {
        self.connections.book.working()
    }

    /// Returns the key hash of the issuer of the connected manager's certificate.
    pub fn manager_issuer(&self) -> Option<Sha256> {
        self.connections.manager_issuer()
    }

    /// Returns true if any address has failed since the client was created.
    pub fn has_failed(&self) -> bool {
        self.connections.book.has_failed()
    }

    /// Makes one call within [`defaults::CALL_TIMEOUT`]. If the connection fails and the call is safe to
    /// repeat, the next manager is tried within the same time.
    ///
    /// # Errors
    /// An [`ApiError`], whose variants tell who must act next.
    pub async fn node<T, F>(&self, call: impl FnOnce(NodeClient) -> F) -> Result<T, ApiError>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let failover = self.failover(duration(defaults::CALL_TIMEOUT));
        within(&failover, call(node_client(failover.clone()))).await
    }

    /// Makes one call of an operator, like [`Api::node`].
    ///
    /// ```no_run
    /// # use certus_wire::v1;
    /// # async fn f(api: certus_client::api::Api) -> Result<(), certus_client::api::ApiError> {
    /// let status = api.cluster(async |mut c| c.status(v1::StatusRequest::default()).await).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// An [`ApiError`], whose variants tell who must act next.
    pub async fn cluster<T, F>(&self, call: impl FnOnce(ClusterClient) -> F) -> Result<T, ApiError>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        self.cluster_within(duration(defaults::CALL_TIMEOUT), call).await
    }

    /// Makes a call like [`Api::cluster`] with its own deadline, for long polls. The time beyond
    /// [`defaults::CALL_TIMEOUT`] is the intended wait.
    pub async fn cluster_within<T, F>(
        &self,
        limit: Duration,
        call: impl FnOnce(ClusterClient) -> F,
    ) -> Result<T, ApiError>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let failover = self.failover(limit);
        within(&failover, call(cluster_client(failover.clone()))).await
    }

    /// Returns the manager's identity, version and time. The only call that needs no client certificate.
    ///
    /// # Errors
    /// An [`ApiError`], whose variants tell who must act next.
    #[boxed]
    pub async fn info(&self) -> Result<v1::InfoReply, ApiError> {
        let failover = self.failover(duration(defaults::CALL_TIMEOUT));
        let mut client = v1::bootstrap_client::BootstrapClient::with_origin(failover.clone(), origin());
        within(&failover, client.info(v1::InfoRequest {})).await
    }

    /// Requests a certificate. The second value is the key of the issuer of the manager that answered.
    #[doc(hidden)]
    pub async fn renew(
        &self,
        request: v1::RenewRequest,
    ) -> Result<(v1::Credentials, Option<Sha256>), ApiError> {
        let failover = self.failover(duration(defaults::CALL_TIMEOUT));
        let answer = within(&failover, node_client(failover.clone()).renew(request)).await?;
        Ok((answer, failover.call.connection().and_then(|connection| connection.issuer)))
    }

    /// Opens the watch stream at the first manager that accepts it.
    #[doc(hidden)]
    pub async fn watch(&self, reports: ReceiverStream<v1::WatchReport>) -> Result<WatchStream, ApiError> {
        let failover = self.failover(duration(defaults::CALL_TIMEOUT));
        let mut client = node_client(failover.clone());
        match within(&failover, client.watch(reports)).await {
            Ok(updates) => Ok(WatchStream { updates, failover }),
            Err(error) => {
                // The next attempt starts at another manager.
                if let Some(connection) = failover.call.connection().filter(|_| error.is_passing()) {
                    failover.connections.mark_silent(&connection, "it did not open the watch stream");
                }
                Err(error)
            }
        }
    }

    /// Drops the kept connection. The next call connects under the identity in force then. Open streams
    /// continue.
    pub fn redial(&self) {
        self.connections.redial();
    }

    fn failover(&self, limit: Duration) -> Failover {
        let Api { connections, is_hurried, saw_outdated } = self.clone();
        Failover { connections, call: Arc::new(Call::within(limit)), is_hurried, saw_outdated }
    }
}

/// An open watch stream.
pub struct WatchStream {
    updates: Incoming<v1::WatchUpdate>,
    failover: Failover,
}

impl WatchStream {
    /// Returns the next update. None if the manager ended the stream.
    pub(crate) async fn next(&mut self) -> Result<Option<v1::WatchUpdate>, ApiError> {
        let next = self.updates.message().await;
        next.map_err(|status| match self.failover.call.connection() {
            Some(connection) => {
                error::of_status(&status, self.failover.connections.mark_ended(&connection, &status))
            }
            None => error::of_status(&status, Vec::new()),
        })
    }

    /// Waits for the next update like `next`, but returns `None` if the manager was silent for `limit`. A
    /// large update may take longer while data arrive.
    pub async fn next_within(
        &mut self,
        limit: Duration,
    ) -> Option<Result<Option<v1::WatchUpdate>, ApiError>> {
        let connection = self.failover.call.connection();
        let received = || connection.as_ref().map_or(0, |connection| connection.received());
        next_while_receiving(limit, received, self.next()).await
    }

    /// Returns the address of the manager.
    pub fn address(&self) -> String {
        self.failover.call.connection().map(|connection| connection.address.clone()).unwrap_or_default()
    }

    /// Returns the key hash of the issuer of the manager's certificate.
    pub fn issuer(&self) -> Option<Sha256> {
        self.failover.call.connection().and_then(|connection| connection.issuer)
    }

    /// Marks the manager as failed, so that the next stream starts at another.
    pub fn leave(&self, why: &str) {
        if let Some(connection) = self.failover.call.connection() {
            self.failover.connections.mark_silent(&connection, why);
        }
    }
}

/// Waits for `next`. Returns none if fewer than [`PROGRESS_BYTES_MIN`] arrived within `limit`.
async fn next_while_receiving<T>(
    limit: Duration,
    received: impl Fn() -> u64,
    next: impl Future<Output = T>,
) -> Option<T> {
    let mut next = std::pin::pin!(next);
    loop {
        let before = received();
        match tokio::time::timeout(limit, next.as_mut()).await {
            Ok(next) => return Some(next),
            Err(_) if received().saturating_sub(before) >= PROGRESS_BYTES_MIN => {}
            Err(_) => return None,
        }
    }
}

/// The fewest received bytes that count as progress: more than the pings and other calls of an otherwise
/// silent connection; 17 kbit/s.
const PROGRESS_BYTES_MIN: u64 = 64 << 10;

fn node_client(failover: Failover) -> NodeClient {
    NodeClient::with_origin(failover, origin())
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX)
}

fn cluster_client(failover: Failover) -> ClusterClient {
    ClusterClient::with_origin(failover, origin())
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX)
}

/// Returns the URI of the channel. The TLS layer below verifies the peer; this name is never resolved.
fn origin() -> Uri {
    Uri::from_static("http://certus")
}

async fn within<T>(
    failover: &Failover,
    call: impl Future<Output = Result<Response<T>, Status>>,
) -> Result<T, ApiError> {
    match failover.call.begun.timeout(failover.call.limit, call).await {
        Ok(Ok(answer)) => Ok(answer.into_inner()),
        Ok(Err(status)) => Err(failed(failover, &status)),
        Err(_) => Err(timed_out(failover)),
    }
}

fn failed(failover: &Failover, status: &Status) -> ApiError {
    let was_sent = failover.call.is_repeated();
    let mut error = failover.call.take_error().unwrap_or_else(|| error::of_answer(status, was_sent));
    if let ApiError::Unreachable { tried } = &mut error {
        tried.iter_mut().for_each(|one| one.was_sent = was_sent);
    }
    error
}

fn timed_out(failover: &Failover) -> ApiError {
    // A silent manager may be gone, so the next call must not wait for it again.
    if let Some(connection) = failover.call.connection() {
        failover.connections.mark_silent(&connection, "no answer in time");
    }
    ApiError::Deadline { limit: failover.call.limit, addresses: failover.connections.all() }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use tokio::time::{Instant, sleep};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_large_update_may_take_longer_than_silence() {
        let limit = Duration::from_secs(30);
        // 10 MB at 100 kB/s, then pings only.
        for (bytes_a_second, comes) in [(100_000, true), (10, false)] {
            let (began, seconds) = (Instant::now(), Cell::new(0));
            let update = async {
                while seconds.get() < 100 {
                    sleep(Duration::from_secs(1)).await;
                    seconds.set(seconds.get() + 1);
                }
            };
            let result = next_while_receiving(limit, || seconds.get() * bytes_a_second, update).await;
            assert_eq!(result.is_some(), comes);
            assert_eq!(began.elapsed().as_secs(), if comes { 100 } else { 30 });
        }
    }
}
