//! Reads join tokens and EAB tokens, and what each currently permits.

use std::collections::BTreeSet;

use certus_pki::alt_name::is_for;
use certus_pki::{Grant, Reason, Role, San, SpiffeId, TokenId, UnixTime};

use super::{
    HAND_OVERS, OPEN_TOKENS, ORIGINS, Origin, SERVICE_TOKENS, ServiceToken, TERMS, TOKEN_OPTIONS, TOKENS,
    Terms, TokenName, TokenOptions, TokenRecord,
};
use crate::cluster::{self, ClusterState, replay};
use crate::history::{Enrolment, History};
use crate::journal::Allowance;
use crate::nodes::{NodeRecord, NodeState, grant_of, grant_to_admit, is_forgotten, node};
use crate::rules::TokenSubject;
use crate::store::{StoreError, View};
use crate::suspensions::Credential;
use crate::tables::{Cursor, Page, page_of};

/// A token of either kind.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AnyToken {
    /// A join token for nodes.
    Node(TokenRecord),
    /// An EAB token for ACME accounts.
    Service(ServiceToken),
}

impl AnyToken {
    /// Returns the token with this id.
    pub fn read(view: &dyn View, id: &TokenId) -> Result<Option<AnyToken>, StoreError> {
        match token(view, id)? {
            Some(token) => Ok(Some(AnyToken::Node(token))),
            None => Ok(service_token(view, id)?.map(AnyToken::Service)),
        }
    }

    /// Returns the token as a [`Credential`].
    pub fn credential(&self) -> Credential {
        match self {
            AnyToken::Node(token) => Credential::Token(token.token),
            AnyToken::Service(token) => Credential::ServiceToken(token.token),
        }
    }

    /// Returns the token's public id.
    pub fn id(&self) -> TokenId {
        match self {
            AnyToken::Node(token) => token.token,
            AnyToken::Service(token) => token.token,
        }
    }

    /// Returns the only node that the token enrols.
    pub(crate) fn named(&self) -> Option<SpiffeId> {
        match self {
            AnyToken::Node(token) => token.named(),
            AnyToken::Service(_) => None,
        }
    }

    /// Returns the token's expiry.
    pub fn expires_at(&self) -> UnixTime {
        match self {
            AnyToken::Node(token) => token.expires_at,
            AnyToken::Service(token) => token.expires_at,
        }
    }

    /// Returns the token's creator.
    pub fn by(&self) -> &SpiffeId {
        match self {
            AnyToken::Node(token) => &token.by,
            AnyToken::Service(token) => &token.by,
        }
    }

    /// Returns the grant that is needed to create or change the token.
    pub fn needed_grant(&self) -> Grant {
        match self {
            AnyToken::Node(token) => grant_to_admit(token.role),
            AnyToken::Service(_) => Grant::Operate,
        }
    }

    /// Returns the grant that is needed to give the token `terms`. A lifetime above the cluster's needs
    /// `admin`.
    pub(crate) fn needed_grant_with(&self, terms: &Terms, cluster: &ClusterState) -> Grant {
        let role = match self {
            AnyToken::Node(token) => token.role,
            AnyToken::Service(_) => Role::Worker,
        };
        if terms.leaf_lifetime > Some(cluster.lifetime_of(role)) { Grant::Admin } else { self.needed_grant() }
    }

    pub(crate) fn is_open(&self, at: UnixTime) -> bool {
        match self {
            AnyToken::Node(token) => token.is_live(at),
            AnyToken::Service(token) => token.is_open(at),
        }
    }

    /// Returns true for an approval whose node has received another certificate since.
    pub(crate) fn is_outdated(&self, view: &dyn View) -> Result<bool, StoreError> {
        let Some((named, origin)) = self.named().zip(origin(view, &self.id())?) else { return Ok(false) };
        Ok(node(view, &named)?.is_some_and(|node| node.newest != origin.replaces))
    }

    /// Returns the time since which the token is invalid: its creator could not create it now, or the node that
    /// it names was revoked later. Within one second the order is unknown, and the token may be meant to
    /// enrol that node again.
    pub fn withdrawn_since(&self, view: &dyn View) -> Result<Option<UnixTime>, StoreError> {
        let revoked_at = |identity: &SpiffeId| {
            Ok::<_, StoreError>(node(view, identity)?.and_then(|node| match node.state {
                NodeState::Revoked { at, .. } => Some(at),
                NodeState::Active => None,
            }))
        };
        if grant_of(view, self.by())? < self.needed_grant() {
            let last_at = cluster::cluster_state(view)?.map(|cluster| cluster.last_at);
            return Ok(revoked_at(self.by())?.or(last_at));
        }
        let (AnyToken::Node(TokenRecord { created_at, .. }), Some(named)) = (self, self.named()) else {
            return Ok(None);
        };
        let since = revoked_at(&named)?.filter(|at| created_at < at);
        Ok(if since.is_some() && is_forgotten(view, &named)? { None } else { since })
    }
}

/// Returns the terms of a token of either kind; `None` if none were ever set.
pub fn terms(view: &dyn View, token: &TokenId) -> Result<Option<Terms>, StoreError> {
    TERMS.at(token).get(view)
}

/// Returns the origin of `token`, if the token readmits a node.
pub(crate) fn origin(view: &dyn View, token: &TokenId) -> Result<Option<Origin>, StoreError> {
    ORIGINS.at(token).get(view)
}

/// Returns the subject that a join token hands its id over to.
pub fn handed_over_to(view: &dyn View, token: &TokenId) -> Result<Option<TokenSubject>, StoreError> {
    HAND_OVERS.at(token).get(view)
}

/// Returns true if `reason` means a planned removal of the holder, so that its token is not compromised.
pub fn is_planned(reason: Reason) -> bool {
    matches!(reason, Reason::CessationOfOperation | Reason::Superseded)
}

/// Returns true if the token of `node` no longer permits one of the node's SANs, so that a renewal drops that SAN.
pub fn has_removed_name(view: &dyn View, node: &NodeRecord) -> Result<bool, StoreError> {
    let (_, given) = terms_and_names(view, node.admitted_by, &node.sans)?;
    Ok(!covers(&given, &node.sans))
}

/// Returns the tokens that replace a node which `token` enrolled: the open ones, and those with which active nodes
/// joined. These tokens inherited their SANs from `token`.
pub(super) fn replacements_of(
    view: &dyn View,
    token: &TokenId,
    now: UnixTime,
) -> Result<Vec<TokenRecord>, StoreError> {
    let history = History::of(view)?;
    let mut ids: BTreeSet<TokenId> = open_tokens(view, now)?.iter().map(AnyToken::id).collect();
    ids.extend(history.enrolled_by(token)?.into_iter().filter_map(|node| node.admitted_by));
    let mut found = Vec::new();
    for id in ids.iter().filter(|id| *id != token) {
        if let Some(own) = self::token(view, id)?.filter(|found| found.replace)
            && let Some(named) = own.named()
            && history.has_enrolled(token, &named)?
        {
            found.push(own);
        }
    }
    Ok(found)
}

/// Returns the join tokens that may be on the node's disk: the one that enrolled it, and after a replacement the earlier ones.
pub(super) fn tokens_on_disk(view: &dyn View, record: &NodeRecord) -> Result<Vec<TokenId>, StoreError> {
    let mut all = Vec::from_iter(record.admitted_by);
    if record.admitted_by.map(|id| token(view, &id)).transpose()?.flatten().is_some_and(|token| token.replace)
    {
        for tenure in History::of(view)?.tenures(&record.identity)? {
            if let Enrolment::Token(token) = tenure.enrolment {
                all.push(token);
            }
        }
    }
    Ok(all)
}

/// Returns true if a certificate with the SANs `given` is valid for all of `names`.
pub fn covers(given: &[San], names: &[San]) -> bool {
    names.iter().all(|name| given.contains(name) || is_for(given, name))
}

/// Returns the tokens of both kinds that are neither expired, used up nor closed at `now`.
pub fn open_tokens(view: &dyn View, now: UnixTime) -> Result<Vec<AnyToken>, StoreError> {
    let mut open = Vec::new();
    if cluster::cluster_state(view)?.as_ref().is_some_and(replay::has_life_cycle) {
        for row in OPEN_TOKENS.span().since(now).keys(view) {
            if let Some(id) = row?.key.last_chunk() {
                open.extend(AnyToken::read(view, &TokenId::from_bytes(*id))?);
            }
        }
    } else {
        open.extend(TOKENS.span().all(view)?.into_iter().map(AnyToken::Node));
        open.extend(SERVICE_TOKENS.span().all(view)?.into_iter().map(AnyToken::Service));
    }
    open.retain(|token| token.is_open(now));
    Ok(open)
}

/// Returns the terms and the SANs of `token`. A token without terms was never changed, so `known` is returned as its SANs.
pub(crate) fn terms_and_names(
    view: &dyn View,
    token: Option<TokenId>,
    known: &[certus_pki::San],
) -> Result<(Terms, Vec<certus_pki::San>), StoreError> {
    if let Some(id) = token
        && let Some(terms) = self::terms(view, &id)?
        && let Some(token) = self::token(view, &id)?
    {
        return Ok((terms, token.sans));
    }
    Ok((Terms::default(), known.to_vec()))
}

pub fn allowance(view: &dyn View, token: AnyToken) -> Result<Allowance, StoreError> {
    let terms = self::terms(view, &token.id())?.unwrap_or_default();
    Ok(match token {
        AnyToken::Node(token) => Allowance { terms, names: token.sans, ranges: Vec::new() },
        AnyToken::Service(token) => {
            Allowance { terms, ranges: token_options(view, &token.token)?.ranges, names: token.names }
        }
    })
}

/// Returns the SANs and the IP ranges of a token of either kind; `None` if there is no such token.
pub fn names_of_token(view: &dyn View, token: &TokenId) -> Result<Option<Vec<TokenName>>, StoreError> {
    Ok(match AnyToken::read(view, token)? {
        Some(AnyToken::Node(token)) => Some(TokenName::join(&token.sans, &[])),
        Some(AnyToken::Service(token)) => Some(token_names(view, &token)?),
        None => None,
    })
}

/// Returns the join token with this public id.
pub fn token(view: &dyn View, id: &TokenId) -> Result<Option<TokenRecord>, StoreError> {
    TOKENS.at(id).get(view)
}

/// Lists join tokens by id.
pub fn list_tokens(
    view: &dyn View,
    after: Option<&Cursor>,
    limit: usize,
) -> Result<Page<TokenRecord>, StoreError> {
    page_of(view, TOKENS, after, limit)
}

/// Returns the EAB token with this id.
pub fn service_token(view: &dyn View, token: &TokenId) -> Result<Option<ServiceToken>, StoreError> {
    SERVICE_TOKENS.at(token).get(view)
}

/// Returns the options of an EAB token. Join tokens have none.
pub fn token_options(view: &dyn View, token: &TokenId) -> Result<TokenOptions, StoreError> {
    Ok(TOKEN_OPTIONS.at(token).get(view)?.unwrap_or_default())
}

/// Returns the SANs and the IP ranges that the accounts of `token` may have.
pub fn token_names(view: &dyn View, token: &ServiceToken) -> Result<Vec<TokenName>, StoreError> {
    Ok(TokenName::join(&token.names, &token_options(view, &token.token)?.ranges))
}

/// Lists EAB tokens by id.
pub fn service_tokens(
    view: &dyn View,
    after: Option<&Cursor>,
    limit: usize,
) -> Result<Page<ServiceToken>, StoreError> {
    page_of(view, SERVICE_TOKENS, after, limit)
}
