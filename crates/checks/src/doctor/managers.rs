//! Queries every manager for its identity, its clock, and the status of the cluster.
//!
//! Each address gets its own connection, so that failover does not hide an offline manager.

use std::collections::BTreeSet;
use std::panic::resume_unwind;
use std::sync::Arc;
use std::time::Duration;

use certus_client::api::{Api, ApiError, is_dialable};
use certus_client::files::StoredInfo;
use certus_client::operator::PAGE;
use certus_pki::{Bundle, Diagnostic, Explain, Rejection, Role, UnixTime, defaults, error_code};
use certus_runtime::clock::system_clock;
use certus_runtime::net::lookup_timeout;
use certus_tls::{Clock, HandshakeError, Identity, Publisher, Snapshot};
use certus_wire::v1;
use futures_util::future::join_all;
use tracing::instrument::WithSubscriber;
use tracing::subscriber::NoSubscriber;

use super::Targets;

/// A healthy manager answers in milliseconds.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);
/// More managers than a cluster has.
const MANAGERS_MAX: usize = 32;

/// The reply of one address.
pub(super) struct ManagerReply {
    pub(super) address: String,
    /// The manager's information, or why it could not be fetched.
    pub(super) info: Result<v1::InfoReply, Diagnostic>,
    /// Seconds by which its clock is ahead of this machine's; may be known although the call failed.
    pub(super) ahead: Option<i64>,
    /// The list of managers that this one returned.
    pub(super) managers: Vec<v1::Manager>,
}

/// The replies of all managers.
pub(super) struct ManagerReplies {
    /// Why no manager was queried.
    pub(super) not_queried: Option<&'static str>,
    /// Whether the certificate with which the status would be read has expired.
    pub(super) is_expired: bool,
    /// Whether the command line names the addresses. Stored ones may be those of removed managers.
    pub(super) are_named: bool,
    pub(super) answers: Vec<ManagerReply>,
    /// How many addresses are not among the answers, because they resolve only inside Kubernetes.
    pub(super) inside_kubernetes: usize,
    /// The cluster's status, if the identity is permitted to read it.
    pub(super) status: Option<Result<v1::ClusterStatus, Diagnostic>>,
    /// The operators and programs with an identity.
    pub(super) clients: Vec<v1::NodeRecord>,
    /// The issuers of admission rules that the manager which answers cannot read.
    pub(super) issuer_faults: Vec<v1::Explanation>,
}

impl ManagerReplies {
    /// Queries all known managers, and those that they name.
    pub(super) async fn of(targets: &Targets) -> ManagerReplies {
        let none = |why| ManagerReplies {
            not_queried: Some(why),
            is_expired: false,
            are_named: false,
            answers: Vec::new(),
            inside_kubernetes: 0,
            status: None,
            clients: Vec::new(),
            issuer_faults: Vec::new(),
        };
        let Some(roots) = targets.usable().next() else {
            return none(
                "there is no identity of a cluster on this machine, so managers cannot be authenticated",
            );
        };
        if targets.addresses.is_empty() {
            return none("the managers' addresses are unknown: add --manager HOST:PORT");
        }
        // Managers refuse an expired certificate, and the check of the identities reports it.
        let is_expired = targets.caller().is_some_and(|caller| caller.leaf.not_after < targets.now);
        let caller = targets.caller().filter(|_| !is_expired).and_then(own).map(Arc::new);
        let query = Query { caller, bundle: Arc::new(roots.bundle.clone()), leaf: Arc::new(Leaf::of(roots)) };
        let mut answers = query.all(&targets.addresses).await;
        let asked: BTreeSet<String> = targets.addresses.iter().cloned().collect();
        let named = answers.iter().flat_map(|answer| &answer.managers).map(|manager| manager.address.clone());
        let fresh: BTreeSet<String> = named.filter(|one| is_dialable(one) && !asked.contains(one)).collect();
        answers.extend(query.all(&fresh.into_iter().collect::<Vec<_>>()).await);
        let named = if targets.are_named { &targets.addresses[..] } else { &[] };
        let inside_kubernetes = drop_names_of_kubernetes(&mut answers, named).await;
        // Other nodes have no grant, and the managers would record the refusal.
        let is_operator = targets.caller().is_some_and(|caller| caller.identity.role == Role::Client);
        let mut status = None;
        let mut clients = Vec::new();
        let mut issuer_faults = Vec::new();
        // All of them: the first may be cut off from a majority that works.
        let answering =
            Vec::from_iter(answers.iter().filter(|one| one.info.is_ok()).map(|one| one.address.clone()));
        if !answering.is_empty() && query.caller.is_some() {
            let api = query.api(answering, true, system_clock());
            let replied = match is_operator {
                true => {
                    let replied =
                        api.cluster(async |mut c| c.status(v1::StatusRequest::default()).await).await;
                    replied.map_err(Diagnostic::from)
                }
                false => {
                    Err(Diagnostic::new(error_code::PERMISSION_DENIED, "only operators read the status"))
                }
            };
            if replied.is_ok() {
                clients = clients_of(&api).await;
                let rules = api
                    .cluster(async |mut c| c.list_rules(v1::ListRulesRequest { check_issuers: true }).await)
                    .await;
                issuer_faults = rules.unwrap_or_default().issuer_faults;
            }
            status = Some(replied);
        }
        ManagerReplies {
            not_queried: None,
            is_expired,
            are_named: targets.are_named,
            answers,
            inside_kubernetes,
            status,
            clients,
            issuer_faults,
        }
    }

    /// Returns the number of managers among the replies: one manager can have several addresses.
    pub(super) fn managers_that<'a>(answers: impl Iterator<Item = &'a ManagerReply>) -> usize {
        let who = answers.map(|answer| match &answer.info {
            Ok(info) => info.node.as_str(),
            Err(_) => answer.address.as_str(),
        });
        who.collect::<BTreeSet<_>>().len()
    }

    /// Returns whether the manager `node` answered at any address.
    pub(super) fn has_answered(&self, node: &str) -> bool {
        self.answers.iter().any(|answer| answer.info.as_ref().is_ok_and(|info| info.node == node))
    }

    /// Returns the most complete list of managers: only the leader knows how far the others are behind.
    pub(super) fn managers(&self) -> &[v1::Manager] {
        let known = |answer: &&ManagerReply| {
            // A former leader that is cut off still has its last figures.
            let has_leader = answer.managers.iter().any(|one| one.leader);
            (has_leader, answer.managers.iter().filter(|one| one.behind.is_some()).count())
        };
        let best = self.answers.iter().filter(|answer| !answer.managers.is_empty()).max_by_key(known);
        best.map_or(&[], |answer| &answer.managers)
    }
}

/// Drops the failures at in-cluster Kubernetes names that do not resolve here, if a manager answered at another
/// address: a forwarded port or a load balancer. The check of the quorum still reports managers that are down.
/// Addresses that the user has `named` stay. Returns how many were dropped.
async fn drop_names_of_kubernetes(answers: &mut Vec<ManagerReply>, named: &[String]) -> usize {
    let is_service =
        |answer: &ManagerReply| answer.address.contains(".svc:") || answer.address.contains(".svc.");
    if !answers.iter().any(|answer| answer.info.is_ok() && !is_service(answer)) {
        return 0;
    }
    let failed =
        answers.iter().filter(|one| one.info.is_err() && is_service(one) && !named.contains(&one.address));
    let lookups = failed.map(|answer| answer.address.clone()).map(|address| async move {
        certus_runtime::net::resolve::resolve(&address).await.is_err().then_some(address)
    });
    let unresolved: Vec<String> = join_all(lookups).await.into_iter().flatten().collect();
    answers.retain(|answer| !unresolved.contains(&answer.address));
    unresolved.len()
}

/// The validity period of the local certificate.
#[derive(Clone, Copy)]
struct Leaf {
    from: UnixTime,
    until: UnixTime,
}

impl Leaf {
    fn of(stored: &StoredInfo) -> Leaf {
        Leaf { from: stored.leaf.not_before.plus(defaults::BACKDATE), until: stored.leaf.not_after }
    }
}

#[derive(Clone)]
struct Query {
    caller: Option<Arc<Identity>>,
    bundle: Arc<Bundle>,
    leaf: Arc<Leaf>,
}

impl Query {
    async fn all(&self, addresses: &[String]) -> Vec<ManagerReply> {
        let ask = |address: &String| {
            let this = self.clone();
            let address = address.clone();
            tokio::spawn(async move { this.one(address).await })
        };
        let asked: Vec<_> = addresses.iter().take(MANAGERS_MAX).map(ask).collect();
        let mut answers = Vec::new();
        for answer in asked {
            answers.push(answer.await.unwrap_or_else(|failed| resume_unwind(failed.into_panic())));
        }
        answers
    }

    async fn one(&self, address: String) -> ManagerReply {
        let api = self.api(vec![address.clone()], true, system_clock());
        let (info, ahead) = info_and_clock(&api).await;
        match info {
            Ok(info) => {
                let ask = v1::ListManagersRequest::default();
                let list = api.cluster_within(ANSWER_WITHIN, async |mut c| c.list_managers(ask).await);
                let managers = list.await.map(|list| list.managers).unwrap_or_default();
                ManagerReply { address, info: Ok(info), ahead, managers }
            }
            Err(error) => {
                // These handshakes use guessed times, so their failures are not logged.
                let ahead = self.clock_alone(&address, &error).with_subscriber(NoSubscriber::new()).await;
                ManagerReply { address, info: Err(error.explain()), ahead, managers: Vec::new() }
            }
        }
    }

    /// Returns a manager's clock if one of the clocks is so wrong that a certificate looks invalid. Connects
    /// without a certificate, with times at which the manager's may be valid. Only the returned time is used.
    async fn clock_alone(&self, address: &str, error: &ApiError) -> Option<i64> {
        let ApiError::Handshake { error, .. } = error else { return None };
        let first = match error {
            HandshakeError::Rejected(Rejection::Expired { not_after, .. }) => *not_after,
            HandshakeError::Rejected(Rejection::NotYetValid { not_before, .. }) => *not_before,
            // The manager's certificate is valid by this machine's clock.
            HandshakeError::PeerRejectedUs { .. } => system_clock()(),
            _ => return None,
        };
        let Leaf { from, until } = *self.leaf;
        let middle = UnixTime::from_secs(from.secs().midpoint(until.secs()));
        for at in [first, until, middle, from] {
            let (_, ahead) =
                info_and_clock(&self.api(vec![address.to_owned()], false, Arc::new(move || at))).await;
            if ahead.is_some() {
                return ahead;
            }
        }
        None
    }

    fn api(&self, addresses: Vec<String>, known: bool, clock: Clock) -> Api {
        let identity = self.caller.clone().filter(|_| known);
        let publisher = Publisher::new(Snapshot::new(identity, self.bundle.clone()), clock);
        Api::new(addresses, publisher.credentials())
    }
}

/// Returns the active clients; a cluster has few. An incomplete list is better than none.
async fn clients_of(api: &Api) -> Vec<v1::NodeRecord> {
    let mut found = Vec::new();
    let mut after = Vec::new();
    loop {
        let request = v1::ListNodesRequest {
            after,
            limit: PAGE,
            role: Some(Role::Client.to_string()),
            revoked: Some(false),
            without_der: true,
            ..v1::ListNodesRequest::default()
        };
        let Ok(page) = api.cluster(async |mut c| c.list_nodes(request).await).await else { return found };
        found.extend(page.nodes);
        after = page.next;
        if after.is_empty() {
            return found;
        }
    }
}

/// Returns the identity of the stored key and certificate.
fn own(stored: &StoredInfo) -> Option<Identity> {
    Identity::new(stored.key.as_ref()?, stored.chain.clone()).ok()
}

async fn info_and_clock(api: &Api) -> (Result<v1::InfoReply, ApiError>, Option<i64>) {
    let clock = system_clock();
    let before = clock();
    let late = || ApiError::Deadline { limit: ANSWER_WITHIN, addresses: api.addresses() };
    let info = lookup_timeout::timeout(ANSWER_WITHIN, api.info()).await.unwrap_or_else(|_| Err(late()));
    // The clock has a resolution of one second. The midpoint of the call is the best estimate.
    let middle = before.secs() + clock().secs_since(before) / 2;
    let ahead = info.as_ref().ok().map(|info| info.now - middle);
    (info, ahead)
}
