//! Plans the certificate of a node whose JWT matches a join rule.

use certus_pki::{
    CertId, Feature, Grant, GroupName, LeafPlan, NodeId, PublicKey, Role, San, Sha256, SpiffeId, UnixTime,
    defaults,
};

use super::{Admission, TokenSubject, USED_TOKENS, UsedToken, admission_rule, revoked_clients};
use crate::blocks::{self, Block, Consent, TokenUsers};
use crate::cluster::{self, ClusterState, replay};
use crate::decision::{
    Abort, IssueDecision, Refusal, RenewalDenied, RuleRefusal, initialised_cluster, separate_refusal,
};
use crate::format::Persist;
use crate::journal::check_approved;
use crate::limits::{CERTS_PER_NODE_MAX, TOKEN_REMEMBERED};
use crate::nodes::{
    self, CertRecord, NodeRecord, NodeState, RenewRequest, Renewal, check_key_not_revoked, check_replaced,
    renew_with_proof, window_is_over,
};
use crate::roots::check_company_names;
use crate::store::{StoreError, View};
use crate::tokens::{Terms, TokenRecord};

/// A permitted request.
pub(crate) enum ByRule {
    New(Box<NewByRule>),
    Existing(Box<CertRecord>),
}

/// A request that needs a new certificate.
pub(crate) struct NewByRule {
    pub(crate) plan: LeafPlan,
    pub(crate) grant: Grant,
    pub(crate) admission: Admission,
    pub(crate) former: Former,
    /// The join token by which the node gets an id that it could not take otherwise.
    pub(crate) token: Option<TokenRecord>,
    /// The blocks to remove, each with the join token by which an operator has consented.
    pub(crate) ends: Vec<(Block, TokenRecord)>,
    /// Replaces `ends` without the feature `withdrawals`: the person's other blocked ids.
    pub(crate) released: Vec<(SpiffeId, TokenRecord)>,
}

/// The node that currently has the id.
pub(crate) enum Former {
    None,
    /// The node gets another certificate, and keeps its existing certificates.
    Continues(NodeRecord),
    /// The node's certificates are revoked.
    Replaced(NodeRecord),
}

/// The request of a node whose JWT matches a join rule.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
pub struct RuleRequest {
    /// The rule and its version; `None` for a service account in the manager's options.
    pub rule: Option<(NodeId, u64)>,
    pub subject: TokenSubject,
    /// The hash of the JWT's signed part.
    pub token: Sha256,
    /// The JWT's expiry.
    pub token_expires_at: UnixTime,
    /// The identity that the rule gives.
    pub node: SpiffeId,
    /// The SANs that the rule gives.
    pub names: Vec<San>,
    /// The node's new key.
    pub public_key: PublicKey,
    /// For a renewal, the certificate that authenticated the call.
    pub from: Option<CertId>,
}

/// Plans the certificate of a node that joins or renews through a rule at `at`.
///
/// A JWT enrols only one key unless its rule is shared. That key may reuse the JWT. An id stays with its current subject.
/// A worker has one key at a time; a client may be logged in at several places.
pub fn plan_by_rule(
    view: &dyn View,
    at: UnixTime,
    request: &RuleRequest,
) -> Result<Result<IssueDecision, Refusal>, StoreError> {
    let planned = initialised_cluster(view)
        .and_then(|cluster| by_rule(view, &cluster, at, at, request, TokenUsers::Named));
    separate_refusal(planned.map(|planned| match planned {
        ByRule::New(new) => IssueDecision::New(new.plan),
        ByRule::Existing(record) => IssueDecision::Existing { der: record.der },
    }))
}

/// Decides on a request at `at`; its certificate is planned for `planned_at`.
pub(super) fn by_rule(
    view: &dyn View,
    cluster: &ClusterState,
    at: UnixTime,
    planned_at: UnixTime,
    request: &RuleRequest,
    users: TokenUsers,
) -> Result<ByRule, Abort> {
    let at = at.max(cluster.last_at);
    let RuleRequest { node, subject, .. } = request;
    let admission = Admission {
        rule: request.rule.clone().map(|(name, _)| name),
        subject: subject.clone(),
        is_released: false,
    };
    let (grant, terms) = terms_of(view, cluster, request, &admission)?;
    check_company_names(view, at, &request.names)?;
    if request.token_expires_at.plus(TOKEN_REMEMBERED) <= at {
        return Err(RuleRefusal::Outdated.into());
    }
    let holder = nodes::node(view, node)?;
    let known = super::admission(view, node)?.filter(|known| known.subject == *subject);
    if let Some(newest) = holder.as_ref().filter(|_| known.is_some()).map(|holder| holder.newest)
        && let Some(record) = issued_for(view, newest, request, at)?
    {
        return Ok(ByRule::Existing(Box::new(record)));
    }
    let rule = request.rule.as_ref().map(|(name, _)| admission_rule(view, name)).transpose()?.flatten();
    let is_login = rule.as_ref().is_some_and(|record| record.rule.login.is_some());
    let is_shared = rule.is_some_and(|record| record.rule.is_shared());
    match request.from {
        Some(_) if known.is_none() => return Err(RuleRefusal::NeedsToken { node: node.clone() }.into()),
        Some(from) if node.role == Role::Worker => {
            let renewal = RenewRequest { node: node.clone(), from, public_key: request.public_key.clone() };
            if let Renewal::Existing(record) = renew_with_proof(view, cluster, at, planned_at, &renewal)? {
                return Ok(ByRule::Existing(record));
            }
        }
        Some(from) => check_login(view, at, node, &from)?,
        None if is_shared => {}
        None => {
            if let Some(UsedToken { cert }) =
                USED_TOKENS.at((request.token_expires_at, request.token)).get(view)?
            {
                return Ok(ByRule::Existing(Box::new(
                    issued_for(view, cert, request, at)?.ok_or(RuleRefusal::TokenUsed)?,
                )));
            }
        }
    }
    check_key_not_revoked(view, node, &request.public_key)?;
    let consent = Consent { view, at, admission: &admission, users };
    let ends = consent.to_end(blocks::blocks_on(view, node, Some((subject, is_login)))?)?;
    // Only a certificate distinguishes a blocked machine from other machines with the same subject (I10).
    if is_shared
        && request.from.is_none()
        && let Some(block) = blocks::blocks_on_siblings(view, node)?.first()
    {
        return Err(block.refusal().into());
    }
    let has_blocks = replay::has(view, Feature::Withdrawals)?;
    // `strict-blocks` is enabled together with blocks, and then writes a row for each of these ids.
    if !has_blocks
        && users != TokenUsers::Any
        && holder.is_none()
        && nodes::last_cert_of(view, node)?.is_some()
        && blocks::replaced_after_theft(view)?.contains(&(node.clone(), subject.clone()))
    {
        return Err(RuleRefusal::OfAnother { node: node.clone() }.into());
    }
    let released = if is_login && !has_blocks { other_blocks(consent, request)? } else { Vec::new() };
    let (former, mut token) = match holder {
        None => (Former::None, None),
        Some(holder) => former(consent, holder, known.as_ref(), request, grant)?,
    };
    let ends_own = ends.iter().any(|(_, token)| token.names(node));
    if token.is_none()
        && (ends_own || blocks::has_lost_id(view, node, subject)?)
        && replay::has(view, Feature::HandOver)?
    {
        token = Some(consent.to_replace(node)?.ok_or_else(|| RuleRefusal::OfAnother { node: node.clone() })?);
    }
    if let Former::Continues(holder) = &former
        && holder.window_count >= CERTS_PER_NODE_MAX
        && !window_is_over(holder, cluster, at)
    {
        let allowed = format!("at most {CERTS_PER_NODE_MAX} in {}", cluster.lifetime_of(node.role));
        return Err(Refusal::out_of_bounds("number of certificates for one node", allowed, "more").into());
    }
    check_approved(view, cluster)?;
    let plan =
        cluster.plan(node.clone(), request.public_key.clone(), request.names.clone(), &terms, planned_at);
    Ok(ByRule::New(Box::new(NewByRule { plan, grant, admission, former, token, ends, released })))
}

/// Returns the grant and the terms of the request's rule, unless the rule has changed since it matched.
fn terms_of(
    view: &dyn View,
    cluster: &ClusterState,
    request: &RuleRequest,
    admission: &Admission,
) -> Result<(Grant, Terms), Abort> {
    let terms = |lifetime| Terms { leaf_lifetime: Some(lifetime), ..Terms::default() };
    let is_of = |role| request.node.role == role && request.node.cluster == cluster.name;
    let Some((name, version)) = &request.rule else {
        if !admission.is_pod() || !is_of(Role::Worker) {
            return Err(RuleRefusal::Outdated.into());
        }
        return Ok((
            Grant::None,
            terms(defaults::RULE_WORKER_LIFETIME.min(cluster.lifetime_of(Role::Worker))),
        ));
    };
    let record = admission_rule(view, name)?;
    let record = record.filter(|record| {
        record.version == *version
            && is_of(record.rule.role)
            && record.rule.issuer.as_str() == request.subject.issuer
    });
    let record = record.ok_or(RuleRefusal::Outdated)?;
    match record.suspended_at {
        Some(since) => Err(RuleRefusal::Suspended { since }.into()),
        None => Ok((record.rule.grant, terms(record.rule.lifetime_in(cluster)))),
    }
}

/// Checks the certificate with which a client renews. Every login of the client may renew, not only the newest.
fn check_login(view: &dyn View, at: UnixTime, node: &SpiffeId, from: &CertId) -> Result<(), Abort> {
    let why = match nodes::cert(view, from)? {
        None => RenewalDenied::NotOnRecord,
        Some(from) if from.node != *node => RenewalDenied::CertOfOtherNode,
        Some(CertRecord { revoked: Some((at, reason)), .. }) => RenewalDenied::CertRevoked { at, reason },
        Some(from) if !from.is_live(at) => RenewalDenied::CertExpired { not_after: from.not_after },
        Some(_) => return Ok(()),
    };
    Err(Refusal::RenewalRefused { node: node.clone(), why }.into())
}

/// Returns the certificate `id`, if it is valid and for the request's node and key.
fn issued_for(
    view: &dyn View,
    id: CertId,
    request: &RuleRequest,
    at: UnixTime,
) -> Result<Option<CertRecord>, StoreError> {
    let is_it = |cert: &CertRecord| {
        cert.node == request.node
            && cert.key_hash == request.public_key.hash()
            && cert.is_live(at)
            && !cluster::is_from_future(&cert.der, at)
    };
    Ok(nodes::cert(view, &id)?.filter(is_it))
}

/// Decides whether `holder` continues or is replaced, and by which token. `known` is its origin, if the subject is the same.
fn former(
    consent: Consent<'_>,
    holder: NodeRecord,
    known: Option<&Admission>,
    request: &RuleRequest,
    grant: Grant,
) -> Result<(Former, Option<TokenRecord>), Abort> {
    let Consent { view, admission, .. } = consent;
    let node = holder.identity.clone();
    let refusal = match (holder.state, known) {
        (NodeState::Active, Some(known)) => {
            // An older certificate of a client must not gain the grant of another rule, nor keep a group that she has lost.
            let continues = match node.role {
                Role::Client => {
                    known.rule == admission.rule
                        && holder.grant >= grant
                        && GroupName::all_in(&holder.sans).all(|group| group.is_in(&request.names))
                }
                _ => request.from.is_some(),
            };
            return Ok((if continues { Former::Continues(holder) } else { Former::Replaced(holder) }, None));
        }
        (NodeState::Revoked { .. }, _)
            if known.is_some_and(|known| known.is_released) || nodes::is_forgotten(view, &node)? =>
        {
            return Ok((Former::Replaced(holder), None));
        }
        // The id of a released node stays with its subject until its certificate has expired.
        (NodeState::Revoked { .. }, _) if replay::has(view, Feature::Withdrawals)? => {
            RuleRefusal::OfAnother { node: node.clone() }
        }
        (NodeState::Revoked { at: since, .. }, _) => RuleRefusal::Blocked { node: node.clone(), since },
        (NodeState::Active, None) if consent.follows_older_pod(&node)? => {
            return Ok((Former::Replaced(holder), None));
        }
        (NodeState::Active, None) => RuleRefusal::OfAnother { node: node.clone() },
    };
    let token = consent.to_replace(&node)?.ok_or(refusal)?;
    check_replaced(view, &holder, grant, &token.by)?;
    Ok((Former::Replaced(holder), Some(token)))
}

/// Refuses a person who is blocked under another id: an id may change with a claim, such as `email`. Jobs and machines
/// may share a subject, so only their ids are blocked.
fn other_blocks(consent: Consent<'_>, request: &RuleRequest) -> Result<Vec<(SpiffeId, TokenRecord)>, Abort> {
    let mut released = Vec::new();
    for (node, since) in revoked_clients(consent.view, &request.subject)? {
        if node != request.node {
            let token = consent
                .to_replace(&node)?
                .ok_or_else(|| RuleRefusal::Blocked { node: node.clone(), since })?;
            released.push((node, token));
        }
    }
    Ok(released)
}
