//! The list of nodes, and the record of one with what the managers see of it.

use std::collections::HashSet;

use certus_ca::store::{StoreError, View};
use certus_ca::{CertRecord, Cursor, NodeFilter, NodeRecord, NodeState, Standings};
use certus_client::view::judgement;
use certus_pki::{Role, SpiffeId, UnixTime};
use certus_server_core::state::view::{Seen, failures_of};
use certus_wire::{cert_id_to_wire, parsed, v1};
use tonic::Status;

use super::cluster::Cluster;
use super::enforcement::{gaps_of, later_generation};
use super::page::{cursor, page_of};
use super::refuse;

/// The first byte of a cursor with `worst_first`: among the nodes that need attention, or among the others.
const FIRST: u8 = 1;
const REST: u8 = 2;
/// The most nodes that one such request reads.
const READ_MAX: usize = 100_000;

/// One request for nodes.
struct Listing<'a> {
    view: &'a dyn View,
    request: &'a v1::ListNodesRequest,
    filter: &'a NodeFilter,
    seen: &'a Seen,
    standings: Standings<'a>,
    now: UnixTime,
}

impl Cluster {
    pub(super) async fn nodes(&self, request: &v1::ListNodesRequest) -> Result<v1::NodeList, Status> {
        let filter = &NodeFilter {
            role: role(request.role.as_deref())?,
            id_prefix: non_empty(request.id_prefix.clone()),
            active: request.revoked == Some(false) || request.connected == Some(false),
            revoked: request.revoked == Some(true),
            without_forgotten: request.without_forgotten,
        };
        let seen = &self.context.view.seen_everywhere().await;
        let now = self.context.state.now();
        let read = self.context.state.scan(|view| {
            let listing =
                Listing { view, request, filter, seen, standings: Standings::read(view, now)?, now };
            if request.worst_first { listing.worst_first() } else { listing.by_id() }
        });
        read.map_err(refuse)
    }
}

impl Listing<'_> {
    fn by_id(&self) -> Result<v1::NodeList, StoreError> {
        let (after, limit) = page_of(&self.request.after, self.request.limit);
        let page = certus_ca::list_nodes(self.view, self.filter, after.as_ref(), limit)?;
        let nodes = page.items.iter().filter_map(|node| self.record(node).transpose());
        Ok(v1::NodeList { nodes: nodes.collect::<Result<_, _>>()?, next: cursor(page.next) })
    }

    /// Goes through the nodes twice. A page may have up to twice its limit.
    fn worst_first(&self) -> Result<v1::NodeList, StoreError> {
        let (mut part, after) =
            self.request.after.split_first().map_or((FIRST, &[][..]), |(part, rest)| (*part, rest));
        let (mut after, limit) = page_of(after, self.request.limit);
        let late = certus_ca::due(self.view, self.now, READ_MAX, |due| Ok(Some(due.node)))?;
        let late: HashSet<SpiffeId> = late.into_iter().collect();
        let mut nodes = Vec::new();
        for _ in 0..READ_MAX / limit {
            let page = certus_ca::list_nodes(self.view, self.filter, after.as_ref(), limit)?;
            for node in &page.items {
                let is_suspect = late.contains(&node.identity) || self.is_suspect(node);
                if part == FIRST && !is_suspect {
                    continue;
                }
                let is_first =
                    |record: &_| is_suspect && judgement::NodeState::of(record, self.now).needs_attention();
                nodes.extend(self.record(node)?.filter(|record| is_first(record) == (part == FIRST)));
            }
            after = page.next;
            match (&after, part) {
                (None, FIRST) => part = REST,
                (None, _) => return Ok(v1::NodeList { nodes, next: Vec::new() }),
                (Some(_), _) => {}
            }
            if nodes.len() >= limit {
                break;
            }
        }
        Ok(v1::NodeList {
            nodes,
            next: [&[part][..], after.as_ref().map_or(&[][..], Cursor::as_bytes)].concat(),
        })
    }

    /// Returns false for most nodes that are well, without reading their certificates.
    fn is_suspect(&self, node: &NodeRecord) -> bool {
        let is_quiet = self.seen.connected.get(&node.identity).is_some_and(|presence| {
            failures_of(presence).next().is_none()
                && presence.gaps.as_ref().is_none_or(|gaps| *gaps == v1::Gaps::default())
                && later_generation(presence, self.seen.generation).is_none()
                && !self.seen.copied.contains_key(&presence.node)
        });
        node.state == NodeState::Active && !(is_quiet && self.standings.trusts(&node.newest.issuer))
    }

    /// Returns the record of `node` if the request wants it.
    fn record(&self, node: &NodeRecord) -> Result<Option<v1::NodeRecord>, StoreError> {
        let request = self.request;
        let hides_ended = request.without_forgotten && request.id_prefix.is_empty();
        let is_connected = self.seen.connected.contains_key(&node.identity);
        // Only workers hold a watch stream: managers read the log, and clients connect only for their calls.
        let is_wanted = match request.connected {
            None => is_connected || !hides_ended || !certus_ca::is_transient(self.view, &node.identity)?,
            Some(true) => is_connected,
            Some(false) => !is_connected && node.identity.role == Role::Worker,
        };
        is_wanted
            .then(|| node_record(self.view, &self.standings, node, self.seen, request.without_der))
            .transpose()
    }
}

pub(super) fn node_record(
    view: &dyn View,
    standings: &Standings<'_>,
    node: &NodeRecord,
    seen: &Seen,
    without_der: bool,
) -> Result<v1::NodeRecord, StoreError> {
    let identity = node.identity.to_string();
    let presence = seen.connected.get(&node.identity);
    Ok(v1::NodeRecord {
        rule: certus_ca::admission(view, &node.identity)?
            .and_then(|one| one.rule)
            .map(|rule| rule.to_string()),
        version: presence.map(|presence| presence.version.clone()).unwrap_or_default(),
        connected_since: presence.map(|presence| presence.since),
        grant: node.grant.to_string(),
        revoked: node.state != NodeState::Active,
        admitted_at: node.admitted_at.secs(),
        sans: node.sans.iter().map(ToString::to_string).collect(),
        newest: certus_ca::cert(view, &node.newest)?
            .map(|cert| certificate(standings, cert, true, without_der)),
        copied: seen.copied.get(&identity).cloned(),
        refused: seen.refused.get(&identity).cloned(),
        later_generation: presence.and_then(|presence| later_generation(presence, seen.generation)),
        is_silent: seen.silent.contains(&node.identity),
        program_failures: presence.into_iter().flat_map(failures_of).collect(),
        gaps: presence.map(|presence| gaps_of(view, presence)).transpose()?.flatten(),
        identity,
    })
}

pub(super) fn role(text: Option<&str>) -> Result<Option<Role>, Status> {
    text.map(|role| parsed("role", role)).transpose().map_err(refuse)
}

pub(super) fn non_empty(text: String) -> Option<String> {
    (!text.is_empty()).then_some(text)
}

pub(super) fn certificate(
    standings: &Standings<'_>,
    cert: CertRecord,
    newest: bool,
    without_der: bool,
) -> v1::Cert {
    v1::Cert {
        id: Some(cert_id_to_wire(cert.cert)),
        node: cert.node.to_string(),
        issued_at: cert.issued_at.secs(),
        not_after: cert.not_after.secs(),
        renew_by: cert.renew_by.secs(),
        key_hash: cert.key_hash.as_bytes().to_vec(),
        how: match cert.how {
            certus_ca::IssueReason::Initialised => "founded",
            certus_ca::IssueReason::Joined => "joined",
            certus_ca::IssueReason::Renewed => "renewed",
            certus_ca::IssueReason::Unrecorded => "unrecorded",
        }
        .to_owned(),
        revoked_at: cert.revoked.map(|(at, _)| at.secs()),
        reason: cert.revoked.map_or(0, |(_, reason)| reason.number().into()),
        newest,
        untrusted: !standings.trusts(&cert.cert.issuer),
        fault: None,
        der: if without_der { Vec::new() } else { cert.der },
    }
}
