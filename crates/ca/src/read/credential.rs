//! Credentials, and what each of them gives now. A right is checked when it is used.

use std::collections::BTreeSet;

use certus_pki::alt_name::is_for;
use certus_pki::{Grant, Reason, Role, San, SpiffeId, TokenId, UnixTime};

use super::{cluster, is_forgotten, node, service_account, service_token, token};
use crate::read::history::History;
use crate::read::replay;
use crate::record::history::Enrolment;
use crate::record::{
    AccountId, ClusterState, Credential, NodeRecord, NodeState, Origin, ServiceToken, Terms, TokenRecord,
    TokenSubject,
};
use crate::store::{StoreError, View};
use crate::tables::apps::{ACCOUNTS, SUSPENDED_ACCOUNTS, WORKLOAD_RULES};
use crate::tables::rules::ADMISSION_RULES;
use crate::tables::tokens::{HAND_OVERS, OPEN_TOKENS, ORIGINS, SERVICE_TOKENS, TERMS, TOKENS};

/// The rights that a credential currently gives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Permit {
    /// A token admits holders; an account or a rule gives certificates.
    Open,
    /// A token admits no new holders. Those that it admitted are not affected.
    Closed,
    /// An account or a rule gives no certificate until an admin confirms it.
    Suspended {
        /// The start of the suspension.
        since: UnixTime,
    },
    /// The credential has ended, or does not exist.
    Ended,
}

/// Returns what `credential` permits at `now`. A token grants no more than its creator may grant now.
pub fn permits(view: &dyn View, credential: Credential, now: UnixTime) -> Result<Permit, StoreError> {
    let of_token = |token: AnyToken| {
        let is_open =
            token.is_open(now) && token.withdrawn_since(view)?.is_none() && !token.is_outdated(view)?;
        Ok(if is_open { Permit::Open } else { Permit::Closed })
    };
    match credential {
        Credential::Token(id) => {
            token(view, &id)?.map_or(Ok(Permit::Ended), |token| of_token(AnyToken::Node(token)))
        }
        Credential::ServiceToken(id) => match service_token(view, &id)? {
            Some(token) if token.revoked_at.is_none() => of_token(AnyToken::Service(token)),
            _ => Ok(Permit::Ended),
        },
        Credential::Rule(id) => Ok(match WORKLOAD_RULES.at(&id).get(view)? {
            Some(rule) => rule.suspended_at.map_or(Permit::Open, |since| Permit::Suspended { since }),
            None => Permit::Ended,
        }),
        Credential::Admission(id) => Ok(match ADMISSION_RULES.at(&id).get(view)? {
            Some(rule) => rule.suspended_at.map_or(Permit::Open, |since| Permit::Suspended { since }),
            None => Permit::Ended,
        }),
        Credential::Account(id) => {
            let is_active = service_account(view, &id)?
                .is_some_and(|account| account.deactivated_at.is_none())
                && service_token(view, &id.token)?.is_some_and(|token| token.revoked_at.is_none());
            Ok(match suspended_since(view, &id)? {
                _ if !is_active => Permit::Ended,
                Some(since) => Permit::Suspended { since },
                None => Permit::Open,
            })
        }
    }
}

/// Returns the time at which an account was suspended; `None` if it is not suspended.
pub(crate) fn suspended_since(view: &dyn View, account: &AccountId) -> Result<Option<UnixTime>, StoreError> {
    Ok(SUSPENDED_ACCOUNTS.at(account).get(view)?.map(|since| since.at))
}

/// Returns the accounts that were suspended and not confirmed, also those that have ended since.
pub(crate) fn suspended_accounts(view: &dyn View) -> Result<Vec<AccountId>, StoreError> {
    let mut accounts = Vec::new();
    for row in SUSPENDED_ACCOUNTS.span().keys(view) {
        accounts.extend(ACCOUNTS.raw(row?.suffix()).get(view)?.map(|account| account.id));
    }
    Ok(accounts)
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

/// Returns true if `reason` says that the holder has ended by plan, so that its token is not in other hands.
pub(crate) fn is_planned(reason: Reason) -> bool {
    matches!(reason, Reason::CessationOfOperation | Reason::Superseded)
}

/// Returns true if the token of `node` no longer gives one of its names, so that a renewal drops that name.
pub(crate) fn has_removed_name(view: &dyn View, node: &NodeRecord) -> Result<bool, StoreError> {
    let (_, given) = terms_and_names(view, node.admitted_by, &node.sans)?;
    Ok(!covers(&given, &node.sans))
}

/// Returns the tokens that replace a node which `token` has admitted: the open ones, and those by which active nodes have
/// joined. They have taken their names from `token`.
pub(crate) fn replacements_of(
    view: &dyn View,
    token: &TokenId,
    now: UnixTime,
) -> Result<Vec<TokenRecord>, StoreError> {
    let history = History::of(view)?;
    let mut ids: BTreeSet<TokenId> = open_tokens(view, now)?.iter().map(AnyToken::id).collect();
    ids.extend(history.enrolled_by(token)?.into_iter().filter_map(|node| node.admitted_by));
    let mut found = Vec::new();
    for id in ids.iter().filter(|id| *id != token) {
        if let Some(own) = super::token(view, id)?.filter(|own| own.replace)
            && let Some(named) = own.named()
            && history.has_enrolled(token, &named)?
        {
            found.push(own);
        }
    }
    Ok(found)
}

/// Returns the join tokens that `record`'s machine may have: the one that admitted it, and after a replacement the earlier ones.
pub(crate) fn tokens_on_disk(view: &dyn View, record: &NodeRecord) -> Result<Vec<TokenId>, StoreError> {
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

/// Returns true if a certificate with the names `given` is valid for all of `names`.
pub(crate) fn covers(given: &[San], names: &[San]) -> bool {
    names.iter().all(|name| given.contains(name) || is_for(given, name))
}

/// Returns the grant that is needed to admit a node of this role.
pub fn grant_to_admit(role: Role) -> Grant {
    match role {
        Role::Worker => Grant::Operate,
        Role::Manager | Role::Client => Grant::Admin,
    }
}

/// Returns the highest grant that `identity` may give now. A manager may give any, even after a planned
/// removal.
pub(crate) fn grant_of(view: &dyn View, identity: &SpiffeId) -> Result<Grant, StoreError> {
    if identity.role == Role::Manager {
        return Ok(Grant::Admin);
    }
    Ok(node(view, identity)?
        .filter(|node| node.state == NodeState::Active)
        .map_or(Grant::None, |node| node.grant))
}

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

    /// Returns the only node that the token admits.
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

    fn is_open(&self, at: UnixTime) -> bool {
        match self {
            AnyToken::Node(token) => token.is_live(at),
            AnyToken::Service(token) => token.is_open(at),
        }
    }

    /// Returns true for an approval whose node has got another certificate since.
    fn is_outdated(&self, view: &dyn View) -> Result<bool, StoreError> {
        let Some((named, origin)) = self.named().zip(origin(view, &self.id())?) else { return Ok(false) };
        Ok(node(view, &named)?.is_some_and(|node| node.newest != origin.replaces))
    }

    /// Returns the time since which the token is void: its creator could not create it now, or the node that
    /// it names was revoked later. Within one second the order is unknown, and the token may be meant to
    /// admit that node again.
    pub(crate) fn withdrawn_since(&self, view: &dyn View) -> Result<Option<UnixTime>, StoreError> {
        let revoked_at = |identity: &SpiffeId| {
            Ok::<_, StoreError>(node(view, identity)?.and_then(|node| match node.state {
                NodeState::Revoked { at, .. } => Some(at),
                NodeState::Active => None,
            }))
        };
        if grant_of(view, self.by())? < self.needed_grant() {
            let last_at = cluster(view)?.map(|cluster| cluster.last_at);
            return Ok(revoked_at(self.by())?.or(last_at));
        }
        let (AnyToken::Node(TokenRecord { created_at, .. }), Some(named)) = (self, self.named()) else {
            return Ok(None);
        };
        let since = revoked_at(&named)?.filter(|at| created_at < at);
        Ok(if since.is_some() && is_forgotten(view, &named)? { None } else { since })
    }
}

/// Returns the tokens of both kinds that are neither expired, used up nor closed at `now`.
pub fn open_tokens(view: &dyn View, now: UnixTime) -> Result<Vec<AnyToken>, StoreError> {
    let mut open = Vec::new();
    if cluster(view)?.as_ref().is_some_and(replay::has_life_cycle) {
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

/// Returns the terms of `token`, and its names if they can have been changed. Otherwise the names are
/// `known`.
pub(crate) fn terms_and_names(
    view: &dyn View,
    token: Option<TokenId>,
    known: &[certus_pki::San],
) -> Result<(Terms, Vec<certus_pki::San>), StoreError> {
    if let Some(id) = token
        && let Some(terms) = super::terms(view, &id)?
        && let Some(token) = super::token(view, &id)?
    {
        return Ok((terms, token.sans));
    }
    Ok((Terms::default(), known.to_vec()))
}
