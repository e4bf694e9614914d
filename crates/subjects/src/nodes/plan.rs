//! Plans certificates: decides whether a node gets one, and its content.
//!
//! Called twice: by the manager that signs the certificate, and by every replica when it applies the log
//! entry with the signed certificate.

use certus_pki::{CertId, Grant, LeafPlan, NodeId, PublicKey, Role, Sha256, SpiffeId, TokenId, UnixTime};

use super::{
    CERTS, CERTS_BY_KEY, CertRecord, NodeRecord, NodeState, REVOKED_KEY, cert, check_replaced, is_forgotten,
};
use crate::blocks::{self, Block, BlockTarget, ends_block};
use crate::cluster::{self, ClusterState, replay};
use crate::decision::{
    Abort, IssueDecision, Refusal, RenewalDenied, RuleRefusal, initialised_cluster, separate_refusal,
};
use crate::format::Persist;
use crate::journal::check_approved;
use crate::limits::CERTS_PER_NODE_MAX;
use crate::roots::check_company_names;
use crate::store::{StoreError, View};
use crate::tokens::{self, AnyToken, TokenRecord};
use crate::{rules, settings};

/// A permitted join.
pub(crate) enum Join {
    New(Box<NewJoin>),
    Existing(Box<CertRecord>),
}

/// A join that needs a new certificate.
pub(crate) struct NewJoin {
    pub(crate) plan: LeafPlan,
    pub(crate) token: TokenRecord,
    /// The token whose terms apply.
    pub(crate) origin: TokenId,
    pub(crate) grant: Grant,
    pub(crate) replaces: Option<NodeRecord>,
    /// The block that the join token removes.
    pub(crate) ends: Option<Block>,
}

/// A permitted renewal.
pub(crate) enum Renewal {
    New(Box<NewRenewal>),
    Existing(Box<CertRecord>),
}

/// A renewal that needs a new certificate.
pub(crate) struct NewRenewal {
    pub(crate) plan: LeafPlan,
    pub(crate) node: NodeRecord,
}

/// The request of a joining node.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
pub struct JoinRequest {
    /// The SHA-256 of the token's secret.
    pub secret_hash: Sha256,
    /// The requested role.
    pub role: Role,
    /// The requested id.
    pub id: NodeId,
    /// The node's public key, with proof of possession.
    pub public_key: PublicKey,
}

/// The request of a renewing node.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
pub struct RenewRequest {
    pub node: SpiffeId,
    /// The certificate that the node authenticated with.
    pub from: CertId,
    /// The node's new public key, with proof of possession.
    pub public_key: PublicKey,
}

/// Plans the certificate of a joining node at `at`.
///
/// The token determines role, SANs and grant, and the id if it names one. If the same token and key were
/// used before, the reply is the certificate issued then, as long as it is valid, even if the token has
/// expired or has no uses left. A revoked key is refused with every token, and a token for a node that was
/// revoked after the token's creation does not enrol that node again (I10). Nor does a token give more than its
/// creator may give now.
pub fn plan_join(
    view: &dyn View,
    at: UnixTime,
    request: &JoinRequest,
) -> Result<Result<IssueDecision, Refusal>, StoreError> {
    let planned = initialised_cluster(view).and_then(|cluster| {
        // Applying the entry does not repeat these checks, so nodes that an older version enrolled stay
        // enrolled (I2).
        let token = token_with_secret(view, request)?;
        if token.revoked_at.is_none()
            && let Some(at) = AnyToken::Node(token.clone()).withdrawn_since(view)?
        {
            return Err(Refusal::TokenRevoked { token: token.token, at }.into());
        }
        let join = planned_join(view, &cluster, at, at, request)?;
        if let Join::New(new) = &join
            && token.role != Role::Manager
        {
            check_company_names(view, at, &new.plan.sans)?;
        }
        if let Join::New(new) = &join
            && let Some(holder) = &new.replaces
        {
            check_replaced(view, holder, new.grant, &new.token.by)?;
        }
        Ok(join)
    });
    separate_refusal(planned.map(|join| match join {
        Join::New(join) => IssueDecision::New(join.plan),
        Join::Existing(record) => IssueDecision::Existing { der: record.der },
    }))
}

/// Plans the certificate of a renewing node at `at`.
///
/// A node renews with its newest certificate. Until it has stored the newest, it may also use the certificate with which it
/// requested the newest, so that a lost response does not lock it out. An older certificate is refused, because its key must
/// have been copied. The certificate used becomes the node's previous certificate. So if both owners of a copied
/// key renew, one of them is refused at its next renewal, which reveals the copy.
///
/// The certificate may have expired within `settings::recovery_window`: a node that was off for long must be
/// able to return. Managers authenticate it by its recorded key ([`super::last_certs`]). The previous
/// certificate cannot renew once it has expired, so that an old copy cannot lock the real node out.
///
/// The key must be new. With the key of the newest certificate, the reply is that certificate.
pub fn plan_renew(
    view: &dyn View,
    at: UnixTime,
    request: &RenewRequest,
) -> Result<Result<IssueDecision, Refusal>, StoreError> {
    let planned = initialised_cluster(view).and_then(|cluster| {
        let renewal = planned_renewal(view, &cluster, at, at, request)?;
        if let Renewal::New(new) = &renewal {
            check_expired_is_newest(view, &new.node, &request.from, at)?;
        }
        Ok(renewal)
    });
    separate_refusal(planned.map(|renewal| match renewal {
        Renewal::New(renewal) => IssueDecision::New(renewal.plan),
        Renewal::Existing(record) => IssueDecision::Existing { der: record.der },
    }))
}

/// Decides on a join at `at`; its certificate is planned for `planned_at`.
pub(super) fn planned_join(
    view: &dyn View,
    cluster: &ClusterState,
    at: UnixTime,
    planned_at: UnixTime,
    request: &JoinRequest,
) -> Result<Join, Abort> {
    let at = at.max(cluster.last_at);
    let token = token_with_secret(view, request)?;
    if let Some(at) = token.revoked_at {
        return Err(Refusal::TokenRevoked { token: token.token, at }.into());
    }
    let node = SpiffeId { cluster: cluster.name.clone(), role: request.role, id: request.id.clone() };
    if let Some(record) = issued_before(view, at, &node, request)? {
        return Ok(Join::Existing(Box::new(record)));
    }
    check_token(&token, at, request.role, &request.id)?;
    if token.replace && tokens::handed_over_to(view, &token.token)?.is_some() {
        return Err(Refusal::out_of_bounds(
            "use of this token",
            "a join by its subject through a join rule",
            "its secret",
        )
        .into());
    }
    let holder = super::node(view, &node)?;
    let is_free = holder.is_none() || (replay::has_life_cycle(cluster) && is_forgotten(view, &node)?);
    let origin = tokens::origin(view, &token.token)?;
    let ends = blocks::block(view, &BlockTarget::Id(node.clone()))?;
    if let Some(block) = &ends
        && !ends_block(view, &token, &node)?
    {
        return Err(block.refusal().into());
    }
    if let Some(holder) = holder.as_ref().filter(|_| !is_free) {
        // An approval does not take an id away from a key that got its certificate after the approval.
        let is_outdated = origin.is_some_and(|origin| origin.replaces != holder.newest);
        check_replacement(view, holder, &token, is_outdated, &request.public_key)?;
    }
    check_key_not_revoked(view, &node, &request.public_key)?;
    let grant = if request.role == Role::Client { token.grant } else { Grant::None };
    let origin = origin.map_or(token.token, |origin| origin.token);
    let (terms, sans) = tokens::terms_and_names(view, Some(origin), &token.sans)?;
    let plan = cluster.plan(node, request.public_key.clone(), sans, &terms, planned_at);
    Ok(Join::New(Box::new(NewJoin { plan, token, origin, grant, replaces: holder, ends })))
}

/// Decides on a renewal at `at`; its certificate is planned for `planned_at`.
pub(super) fn planned_renewal(
    view: &dyn View,
    cluster: &ClusterState,
    at: UnixTime,
    planned_at: UnixTime,
    request: &RenewRequest,
) -> Result<Renewal, Abort> {
    let renewal = renew_with_proof(view, cluster, at, planned_at, request)?;
    if matches!(renewal, Renewal::New(_)) && rules::admission(view, &request.node)?.is_some() {
        return Err(RuleRefusal::NeedsToken { node: request.node.clone() }.into());
    }
    Ok(renewal)
}

/// Decides on a renewal whose caller has presented a JWT, if the node needs one.
pub(crate) fn renew_with_proof(
    view: &dyn View,
    cluster: &ClusterState,
    at: UnixTime,
    planned_at: UnixTime,
    request: &RenewRequest,
) -> Result<Renewal, Abort> {
    let at = at.max(cluster.last_at);
    let unknown = || Refusal::UnknownNode { node: request.node.clone() };
    let node = super::node(view, &request.node)?.ok_or_else(unknown)?;
    let deny = |why| Refusal::RenewalRefused { node: request.node.clone(), why };
    if let NodeState::Revoked { at, reason } = node.state {
        // A worker deleted by policy was not revoked by an operator, so it may request approval.
        if replay::has_life_cycle(cluster)
            && is_forgotten(view, &node.identity)?
            && let Some(newest) = cert(view, &node.newest)?.filter(|newest| newest.revoked.is_none())
        {
            return Err(deny(RenewalDenied::CertExpired { not_after: newest.not_after }).into());
        }
        return Err(deny(RenewalDenied::NodeRevoked { at, reason }).into());
    }
    let from = cert(view, &request.from)?.ok_or_else(|| deny(RenewalDenied::NotOnRecord))?;
    if from.node != request.node {
        return Err(deny(RenewalDenied::CertOfOtherNode).into());
    }
    if let Some((at, reason)) = from.revoked {
        return Err(deny(RenewalDenied::CertRevoked { at, reason }).into());
    }
    let window = settings::recovery_window(view, node.identity.role)?;
    if window.is_some_and(|window| at > from.not_after.plus(window)) {
        return Err(deny(RenewalDenied::CertExpired { not_after: from.not_after }).into());
    }
    // Nodes no longer keep the revocation of an expired certificate.
    if from.not_after < at && node.identity.role == Role::Worker {
        check_approved(view, cluster)?;
    }
    let newest = CERTS.at(node.newest).required(view)?;
    if from.cert != node.newest && node.previous != Some(from.cert) {
        return Err(deny(RenewalDenied::OutdatedCert { newest_at: newest.issued_at }).into());
    }
    let key_hash = request.public_key.hash();
    // The node has rejected a certificate that is not valid yet, and asks again.
    let is_mistimed = key_hash == newest.key_hash && cluster::is_from_future(&newest.der, at);
    if key_hash == newest.key_hash && newest.is_live(at) && !is_mistimed {
        return Ok(Renewal::Existing(Box::new(newest)));
    }
    if key_hash == from.key_hash || (key_hash == newest.key_hash && !is_mistimed) {
        return Err(deny(RenewalDenied::KeyReused).into());
    }
    check_key_not_revoked(view, &request.node, &request.public_key)?;
    if replay::has_life_cycle(cluster) {
        check_expired_is_newest(view, &node, &request.from, at)?;
    }
    if node.window_count >= CERTS_PER_NODE_MAX && !window_is_over(&node, cluster, at) {
        let lifetime = cluster.lifetime_of(node.identity.role);
        let allowed = format!("at most {CERTS_PER_NODE_MAX} in {lifetime}");
        let actual = format!("already {}", node.window_count);
        return Err(Refusal::out_of_bounds("number of certificates for one node", allowed, actual).into());
    }
    let (terms, sans) = tokens::terms_and_names(view, node.admitted_by, &node.sans)?;
    let plan = cluster.plan(node.identity.clone(), request.public_key.clone(), sans, &terms, planned_at);
    Ok(Renewal::New(Box::new(NewRenewal { plan, node })))
}

/// Refuses a worker's expired certificate if a newer certificate is still valid. Managers are exempt:
/// nobody could approve them if all of them had lost a response.
fn check_expired_is_newest(
    view: &dyn View,
    node: &NodeRecord,
    from: &CertId,
    at: UnixTime,
) -> Result<(), Abort> {
    if *from == node.newest || node.identity.role != Role::Worker {
        return Ok(());
    }
    let from = CERTS.at(from).required(view)?;
    let newest = CERTS.at(node.newest).required(view)?;
    if from.not_after < at && newest.is_live(at) && !cluster::is_from_future(&newest.der, at) {
        let why = RenewalDenied::OutdatedCert { newest_at: newest.issued_at };
        return Err(Refusal::RenewalRefused { node: node.identity.clone(), why }.into());
    }
    Ok(())
}

/// Returns true if the window that limits the node's number of certificates has ended at `at`.
pub(crate) fn window_is_over(node: &NodeRecord, cluster: &ClusterState, at: UnixTime) -> bool {
    at >= node.window_from.plus(cluster.lifetime_of(node.identity.role))
}

fn token_with_secret(view: &dyn View, request: &JoinRequest) -> Result<TokenRecord, Abort> {
    let id = TokenId::from(request.secret_hash);
    let token = tokens::token(view, &id)?.filter(|token| token.secret_hash == request.secret_hash);
    token.ok_or_else(|| Refusal::UnknownToken { token: id }.into())
}

/// Finds the valid certificate that was issued for this token and key before.
fn issued_before(
    view: &dyn View,
    at: UnixTime,
    node: &SpiffeId,
    request: &JoinRequest,
) -> Result<Option<CertRecord>, StoreError> {
    let row = CERTS_BY_KEY.at((request.secret_hash, request.public_key.hash()));
    let Some(id) = row.get(view)? else { return Ok(None) };
    Ok(cert(view, &id)?.filter(|record| {
        record.node == *node && record.is_live(at) && !cluster::is_from_future(&record.der, at)
    }))
}

fn check_token(token: &TokenRecord, at: UnixTime, role: Role, id: &NodeId) -> Result<(), Refusal> {
    if at >= token.expires_at {
        return Err(Refusal::TokenExpired {
            now: at,
            created_at: token.created_at,
            expired_at: token.expires_at,
            by: token.by.clone(),
            role,
            id: id.clone(),
        });
    }
    if token.role != role {
        return Err(Refusal::TokenWrongRole { expected: token.role, actual: role });
    }
    if let Some(expected) = token.id.as_ref().filter(|expected| *expected != id) {
        return Err(Refusal::TokenWrongId { expected: expected.clone(), actual: id.clone() });
    }
    if token.used >= token.uses {
        return Err(Refusal::TokenUsedUp { uses: token.uses, role, id: id.clone() });
    }
    Ok(())
}

/// Checks that an id in use passes to a new key only by a token that permits the replacement.
fn check_replacement(
    view: &dyn View,
    holder: &NodeRecord,
    token: &TokenRecord,
    is_outdated: bool,
    key: &PublicKey,
) -> Result<(), Abort> {
    let newest = CERTS.at(holder.newest).required(view)?;
    let node = holder.identity.clone();
    if is_outdated || !token.replace || token.id.as_ref() != Some(&node.id) {
        return Err(Refusal::IdInUse { node, since: holder.admitted_at, key: newest.key_hash }.into());
    }
    if newest.key_hash == key.hash() && newest.revoked.is_none() {
        return Err(Refusal::RenewalRefused { node, why: RenewalDenied::KeyReused }.into());
    }
    Ok(())
}

/// Checks that `key` is not revoked. A revoked key is refused under every id.
pub fn check_key_not_revoked(view: &dyn View, node: &SpiffeId, key: &PublicKey) -> Result<(), Abort> {
    let Some(id) = CERTS_BY_KEY.at((REVOKED_KEY, key.hash())).get(view)? else { return Ok(()) };
    let record = CERTS.at(&id).required(view)?;
    match record.revoked {
        Some((at, reason)) => {
            Err(Refusal::RenewalRefused { node: node.clone(), why: RenewalDenied::KeyRevoked { at, reason } }
                .into())
        }
        None => Ok(()),
    }
}
