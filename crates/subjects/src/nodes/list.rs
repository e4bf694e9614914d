//! Paged lists of nodes and certificates. A filter without an index reads a limited number of rows for each page, so a page
//! with a cursor may be short or even empty.

use std::collections::BTreeSet;

use certus_pki::{NodeId, Role, Serial, SerialPart, Sha256, SpiffeId, UnixTime};

use super::{
    CERTS, CERTS_BY_EXPIRY, CERTS_BY_NODE, CertRecord, DUE, DueNode, NODES, NodeRecord, NodeState,
    active_of_role, cert, is_forgotten, live_certs, node, revocations_by_expiry,
};
use crate::cluster;
use crate::issuers::{self, ISSUERS};
use crate::store::{StoreError, Table, View};
use crate::tables::{Cursor, Nul, Page, Rows, Slash, Span, deadline_and_node, decode, page};

/// A filter for nodes. The default selects all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeFilter {
    /// Only nodes of this role.
    pub role: Option<Role>,
    /// Only nodes whose id has this prefix, ignoring case.
    pub id_prefix: Option<String>,
    /// Only active nodes.
    pub active: bool,
    /// Only revoked nodes.
    pub revoked: bool,
    /// Excludes nodes that the managers deleted automatically
    /// ([`Policy::forget_after`](crate::settings::Policy::forget_after)).
    pub without_forgotten: bool,
}

/// A filter for certificates. The default selects all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CertFilter {
    /// Only certificates of this node.
    pub node: Option<SpiffeId>,
    /// Only certificates of nodes of this role.
    pub role: Option<Role>,
    /// Only certificates of nodes whose id has this prefix, ignoring case.
    pub id_prefix: Option<String>,
    /// Only certificates of these issuers.
    pub issuers: Option<Vec<Sha256>>,
    /// Only certificates that expire before this time.
    pub expiring_before: Option<UnixTime>,
    /// Only certificates that expire at this time or later.
    pub expiring_after: Option<UnixTime>,
    /// Only certificates that are neither revoked nor expired at this time. With `newest`, also expired ones
    /// of active managers and workers, which have missed their renewal.
    pub live_at: Option<UnixTime>,
    /// Only the newest certificate of each node. With `live_at`, older valid ones too: if the newest is revoked, or
    /// if the filter names the node and no expiry.
    pub newest: bool,
    /// Only revoked certificates.
    pub revoked: bool,
    pub order: CertOrder,
}

/// The order of a list of certificates. Each order has an index.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CertOrder {
    /// For one node by time of issue, otherwise by expiry.
    #[default]
    Usual,
    /// By expiry, earliest first.
    Expiry,
    /// By node, then by time of issue.
    Node,
}

impl CertFilter {
    fn uses_node_index(&self) -> bool {
        match self.order {
            CertOrder::Usual => self.node.is_some(),
            CertOrder::Expiry => false,
            CertOrder::Node => true,
        }
    }

    /// Returns true if the filter matches `record`, apart from `newest`.
    fn matches(&self, record: &CertRecord) -> bool {
        self.node.as_ref().is_none_or(|node| record.node == *node)
            && matches_name(self.role, self.id_prefix.as_deref(), &record.node)
            && self.issuers.as_ref().is_none_or(|issuers| issuers.contains(&record.cert.issuer))
            && self.live_at.is_none_or(|at| self.newest || record.is_live(at))
            && self.expiring_before.is_none_or(|before| record.not_after < before)
            && self.expiring_after.is_none_or(|after| record.not_after >= after)
            && (!self.revoked || record.revoked.is_some())
    }

    fn has_all_valid(&self) -> bool {
        self.node.is_some() && self.live_at.is_some() && self.expiring_before.is_none()
    }

    /// Returns true if a filter with `newest` matches `record`.
    fn matches_current(&self, view: &dyn View, record: &CertRecord) -> Result<bool, StoreError> {
        let Some(node) = node(view, &record.node)? else { return Ok(false) };
        if node.newest == record.cert {
            return Ok(self.matches_newest(record, &node));
        }
        Ok(self.matches(record)
            && self.live_at.is_some_and(|at| record.is_live(at))
            && (self.has_all_valid()
                || cert(view, &node.newest)?.is_some_and(|newest| newest.revoked.is_some())))
    }

    /// Returns true if the filter matches `record`, the newest certificate of `node`.
    fn matches_newest(&self, record: &CertRecord, node: &NodeRecord) -> bool {
        // Clients renew only when they are used, so an expired client certificate is normal.
        let is_missed =
            record.revoked.is_none() && node.state == NodeState::Active && node.identity.role != Role::Client;
        self.matches(record) && self.live_at.is_none_or(|at| is_missed || record.is_live(at))
    }
}

fn matches_name(role: Option<Role>, prefix: Option<&str>, node: &SpiffeId) -> bool {
    role.is_none_or(|role| node.role == role)
        && prefix.is_none_or(|prefix| {
            node.id.as_str().get(..prefix.len()).is_some_and(|start| start.eq_ignore_ascii_case(prefix))
        })
}

/// Lists nodes by role and id.
pub fn list_nodes(
    view: &dyn View,
    filter: &NodeFilter,
    after: Option<&Cursor>,
    limit: usize,
) -> Result<Page<NodeRecord>, StoreError> {
    let ranges = spans_of_nodes(view, NODES, filter.role, filter.id_prefix.as_deref())?;
    page(view, &ranges, after, limit, |_, value| {
        let record: NodeRecord = decode(Table::Nodes, value)?;
        let is_active = record.state == NodeState::Active;
        let wanted = matches_name(filter.role, filter.id_prefix.as_deref(), &record.identity)
            && (!filter.active || is_active)
            && (!filter.revoked || !is_active)
            && (is_active || !filter.without_forgotten || !is_forgotten(view, &record.identity)?);
        Ok(wanted.then_some(record))
    })
}

/// Returns the number of active nodes. Each active manager and worker has one deadline, so counting the
/// deadlines avoids reading the nodes. Clients are few.
pub fn active_nodes(view: &dyn View) -> Result<u64, StoreError> {
    let clients = active_of_role(view, Role::Client)?;
    Ok(view.rows(Table::Due)? + clients.len() as u64)
}

/// Returns the nodes with this id in any role.
pub fn find_node(view: &dyn View, id: &NodeId) -> Result<Vec<NodeRecord>, StoreError> {
    let Some(cluster) = cluster::cluster_state(view)? else { return Ok(Vec::new()) };
    let mut found = Vec::new();
    for role in Role::ALL {
        let identity = SpiffeId { cluster: cluster.name.clone(), role, id: id.clone() };
        found.extend(node(view, &identity)?);
    }
    Ok(found)
}

/// Lists certificates in one of the indexed orders.
pub fn list_certs(
    view: &dyn View,
    filter: &CertFilter,
    after: Option<&Cursor>,
    limit: usize,
) -> Result<Page<CertRecord>, StoreError> {
    let (role, prefix) = (filter.role, filter.id_prefix.as_deref());
    if filter.uses_node_index() && filter.newest && !filter.has_all_valid() {
        // One row for each node, regardless of its number of certificates.
        let spans = match &filter.node {
            Some(node) => vec![NODES.at(node).span()],
            None => spans_of_nodes(view, NODES, role, prefix)?,
        };
        return page(view, &spans, after, limit, |_, value| {
            let node: NodeRecord = decode(Table::Nodes, value)?;
            let record = CERTS.at(node.newest).required(view)?;
            match filter.live_at.filter(|_| record.revoked.is_some() && node.state == NodeState::Active) {
                Some(at) => {
                    Ok(live_certs(view, &node.identity, at)?.pop().filter(|older| filter.matches(older)))
                }
                None => Ok(filter.matches_newest(&record, &node).then_some(record)),
            }
        });
    }
    if let (true, Some(at)) =
        (filter.newest && !filter.uses_node_index() && filter.expiring_after.is_none(), filter.live_at)
        && let Some(page) = expired_page(view, filter, at, after, limit)?
    {
        return Ok(page);
    }
    if filter.revoked
        && filter.expiring_after.is_some()
        && !filter.newest
        && !filter.uses_node_index()
        && let Some(revoked) = revocations_by_expiry(view)?
    {
        let span = revoked.between(filter.expiring_after, filter.expiring_before);
        return page(view, &[span], after, limit, |row, _| {
            Ok(cert(view, &row.cert()?)?.filter(|cert| filter.matches(cert)))
        });
    }
    let spans = match &filter.node {
        _ if !filter.uses_node_index() => vec![
            CERTS_BY_EXPIRY.span().between(filter.live_at.max(filter.expiring_after), filter.expiring_before),
        ],
        Some(node) => vec![CERTS_BY_NODE.under(Nul(node))],
        None => spans_of_nodes(view, CERTS_BY_NODE, role, prefix)?,
    };
    let mut found = page(view, &spans, after, limit, |row, _| {
        let record = CERTS.at(row.cert()?).required(view)?;
        let wanted = filter.matches(&record) && (!filter.newest || filter.matches_current(view, &record)?);
        Ok(wanted.then_some(record))
    })?;
    // Callers assume that a node's first certificate is the one in use.
    if let Some(last) = found.items.last().filter(|_| filter.newest && filter.has_all_valid()) {
        let newest = node(view, &last.node)?.map(|node| node.newest);
        found.items.sort_by_key(|cert| Some(cert.cert) != newest);
    }
    Ok(found)
}

/// Returns the first part of a list by expiry: the newest certificates that expired before `at`, longest
/// overdue first. They are found by their deadlines, because the replaced and expired certificates are many.
/// Returns `None` if there are none, or if the cursor is beyond them.
fn expired_page(
    view: &dyn View,
    filter: &CertFilter,
    at: UnixTime,
    after: Option<&Cursor>,
    limit: usize,
) -> Result<Option<Page<CertRecord>>, StoreError> {
    let within = after.map(|cursor| cursor.0.split_first());
    let after = match within {
        None => None,
        Some(Some((&ENDED, row))) => Some(Cursor(row.to_vec())),
        Some(_) => return Ok(None),
    };
    let Some(cluster) = cluster::cluster_state(view)? else { return Ok(None) };
    let page = page(view, &[DUE.span().before(at)], after.as_ref(), limit, |row, _| {
        let (_, identity) = deadline_and_node(&cluster.name, row.suffix())?;
        let Some(node) = node(view, &identity)? else { return Ok(None) };
        let record = CERTS.at(node.newest).required(view)?;
        Ok((record.not_after < at && filter.matches_newest(&record, &node)).then_some(record))
    })?;
    let next = match page.next {
        Some(Cursor(row)) => [&[ENDED][..], &row].concat(),
        None if page.items.is_empty() && after.is_none() => return Ok(None),
        None => CERTS_BY_EXPIRY.span().since(at).from,
    };
    Ok(Some(Page { items: page.items, next: Some(Cursor(next)) }))
}

/// The first byte of the cursors of `expired_page`. Other cursors begin with a time, whose first byte is never zero.
const ENDED: u8 = 0;

/// Returns the certificates with this serial, one for each issuer that used it. By I5 there is at most one.
pub fn certs_by_serial(view: &dyn View, serial: &Serial) -> Result<Vec<CertRecord>, StoreError> {
    let mut found = Vec::new();
    for issuer in ISSUERS.span().keys(view) {
        found.extend(CERTS.raw((issuer?.suffix(), serial)).get(view)?);
    }
    Ok(found)
}

/// Returns the first certificates whose serial matches `part`, at most `limit`.
pub fn certs_like(view: &dyn View, part: &SerialPart, limit: usize) -> Result<Vec<CertRecord>, StoreError> {
    let mut found = Vec::new();
    for issuer in issuers::node_issuers(view)? {
        for row in CERTS.like(view, &issuer.key_hash, part).take(limit) {
            found.push(row?.required(view)?);
        }
    }
    found.truncate(limit);
    Ok(found)
}

/// Returns the results of `select` for the managers and workers whose renewal deadline is before `before`,
/// longest overdue first. At most `limit` results; nodes without a result do not count. Clients have no deadline:
/// they renew when they are used.
pub fn due<T>(
    view: &dyn View,
    before: UnixTime,
    limit: usize,
    mut select: impl FnMut(DueNode) -> Result<Option<T>, StoreError>,
) -> Result<Vec<T>, StoreError> {
    let Some(cluster) = cluster::cluster_state(view)? else { return Ok(Vec::new()) };
    let mut selected = Vec::new();
    for row in DUE.span().before(before).keys(view) {
        if selected.len() == limit {
            break;
        }
        let (renew_by, node) = deadline_and_node(&cluster.name, row?.suffix())?;
        selected.extend(select(DueNode { node, renew_by })?);
    }
    Ok(selected)
}

/// Returns the rows of the nodes with this role and id prefix, ignoring case. The keys of `rows` begin with a node.
fn spans_of_nodes<K, V>(
    view: &dyn View,
    rows: Rows<K, V>,
    role: Option<Role>,
    prefix: Option<&str>,
) -> Result<Vec<Span<V>>, StoreError> {
    let mut spans = Vec::new();
    for role in Role::ALL.into_iter().filter(|candidate| role.is_none_or(|role| role == *candidate)) {
        let under = |start: &str| rows.under((Slash(role.as_str()), start));
        // Keys keep their case. Extending only the spellings that exist avoids both a scan and 2^n lookups.
        let mut spellings = vec![String::new()];
        for letter in prefix.unwrap_or_default().chars() {
            let cases = BTreeSet::from([letter.to_ascii_lowercase(), letter.to_ascii_uppercase()]);
            for start in std::mem::take(&mut spellings) {
                for longer in cases.iter().map(|case| format!("{start}{case}")) {
                    if !under(&longer).scan(view, None, 1)?.is_empty() {
                        spellings.push(longer);
                    }
                }
            }
        }
        spans.extend(spellings.iter().map(|start| under(start)));
    }
    spans.sort_by(|first, second| first.from.cmp(&second.from));
    Ok(spans)
}
