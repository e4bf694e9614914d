//! Creates and revokes join tokens and EAB tokens. `nodes/plan.rs` decides on the joins.

use certus_pki::defaults::{TOKEN_TTL_MAX, TOKEN_USES_MAX};
use certus_pki::{Feature, Grant, Lifetime, NodeId, Role, San, Sha256, SpiffeId, TokenId, UnixTime};

use super::{HAND_OVERS, ORIGINS, Origin, ServiceToken, TokenOptions, TokenRecord, service_token};
use crate::audit::{Event, LifeCycleEvent, ServiceEvent};
use crate::blocks::{self, BlockTarget};
use crate::cluster::replay;
use crate::decision::{
    Abort, ChangeSet, Refusal, Reply, ServiceReply, initialised_cluster, separate_refusal,
};
use crate::format::Persist;
use crate::nodes::{self, NodeRecord, check_confirmed, check_replaced, require_grant};
use crate::roots::{self, check_company_names};
use crate::rules::TokenSubject;
use crate::store::{StoreError, View};

/// The properties of a new token.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
pub struct CreateToken {
    /// The SHA-256 of the token's secret.
    pub secret_hash: Sha256,
    /// The key of the active root that the token pins.
    pub root: Sha256,
    /// The role that the token enrols.
    pub role: Role,
    /// The only id that the token enrols; `None` for any.
    pub id: Option<NodeId>,
    /// The SANs for the certificates of the token's nodes.
    pub sans: Vec<San>,
    /// The token's lifetime.
    pub ttl: Lifetime,
    /// The number of uses that the token allows.
    pub uses: u32,
    /// True if the token may replace an existing node of this id that has another key.
    pub replace: bool,
    /// The grant of a client that joins with the token.
    pub grant: Grant,
    pub by: SpiffeId,
}

impl CreateToken {
    /// Returns true if it enrols a client with the permission level `none`, whom 0.1.0 would not revoke after a compromise.
    pub fn is_for_client_without_grant(&self) -> bool {
        self.role == Role::Client && self.grant == Grant::None
    }
}

/// The properties of a new EAB token.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
pub struct CreateServiceToken {
    /// The token's random id.
    pub token: TokenId,
    /// The SANs that the token's accounts may have.
    pub names: Vec<San>,
    /// True if the accounts get certificates for these names without validation.
    pub proven: bool,
    /// The period in which the token enrols accounts.
    pub ttl: Lifetime,
    /// The number of accounts that the token enrols.
    pub uses: u32,
    pub by: SpiffeId,
}

pub fn create(change_set: &mut ChangeSet<'_>, create: &CreateToken) -> Result<Reply, Abort> {
    let creator = change_set.require_active(&create.by)?;
    check_grant(change_set.view, &creator, create)?;
    if replay::has_life_cycle(&change_set.cluster) {
        require_grant(change_set.view, &create.by, nodes::grant_to_admit(create.role))?;
    }
    check_bounds(create)?;
    blocks::check_replaceable(change_set, create)?;
    if create.role != Role::Manager {
        check_company_names(change_set.view, change_set.at, &create.sans)?;
    }
    if !roots::root(change_set.view, &create.root)?.is_some_and(|root| root.active) {
        return Err(Refusal::RootNotActive { actual: create.root }.into());
    }
    let token = TokenId::from(create.secret_hash);
    if super::token(change_set.view, &token)?.is_some() {
        return Err(Refusal::AlreadyExists { what: format!("token {token}") }.into());
    }
    let expires_at = change_set.at.plus(create.ttl);
    let record = TokenRecord {
        token,
        secret_hash: create.secret_hash,
        root: create.root,
        role: create.role,
        id: create.id.clone(),
        sans: create.sans.clone(),
        created_at: change_set.at,
        expires_at,
        uses: create.uses,
        used: 0,
        revoked_at: None,
        by: create.by.clone(),
        replace: create.replace,
        grant: create.grant,
    };
    change_set.put_token(&record);
    change_set.audit_by(&create.by, creation_event(change_set.view, create)?);
    Ok(Reply::TokenCreated { token, expires_at })
}

/// Creates a join token that `subject` can use through a join rule.
pub fn hand_over(
    change_set: &mut ChangeSet<'_>,
    new: &CreateToken,
    subject: &TokenSubject,
) -> Result<Reply, Abort> {
    if !new.replace || new.role == Role::Manager {
        return Err(Refusal::out_of_bounds(
            "token with a subject",
            "one that replaces a worker or a client",
            "another",
        )
        .into());
    }
    blocks::check_target(change_set, &BlockTarget::Subject(subject.clone()))?;
    let reply = create(change_set, new)?;
    let token = TokenId::from(new.secret_hash);
    change_set.put(HAND_OVERS.at(&token), subject);
    let event = LifeCycleEvent::HandOverAllowed { token, subject: subject.clone() };
    change_set.audit_by(&new.by, Event::LifeCycle(event));
    Ok(reply)
}

pub fn creation_event(view: &dyn View, create: &CreateToken) -> Result<Event, StoreError> {
    let CreateToken { secret_hash, role, id, grant, uses, replace, sans: names, .. } = create.clone();
    let token = TokenId::from(secret_hash);
    Ok(match (replace || !names.is_empty()) && replay::has(view, Feature::LifeCycle)? {
        true => {
            Event::LifeCycle(LifeCycleEvent::TokenCreated { token, role, id, grant, uses, replace, names })
        }
        false => Event::TokenCreated { token, role, id, grant, uses },
    })
}

/// Managers may create any token. Others cannot grant more than they have, and a token for a manager counts
/// as `admin`.
fn check_grant(view: &dyn View, creator: &NodeRecord, create: &CreateToken) -> Result<(), Abort> {
    let needed = if create.role == Role::Manager { Grant::Admin } else { create.grant };
    if creator.identity.role == Role::Manager || needed <= creator.grant {
        return check_confirmed(view, &create.by, needed);
    }
    let why = format!("the token needs the permission level {needed}, but its creator has {}", creator.grant);
    Err(Refusal::NotPermitted { by: create.by.clone(), why }.into())
}

fn check_bounds(create: &CreateToken) -> Result<(), Refusal> {
    let refuse =
        |what: &str, allowed: String, actual: String| Err(Refusal::out_of_bounds(what, allowed, actual));
    if create.ttl > TOKEN_TTL_MAX || create.ttl.secs() == 0 {
        return refuse("token lifetime", format!("at most {TOKEN_TTL_MAX}"), create.ttl.to_string());
    }
    // An id has one key, so a token for an id enrols one node.
    let uses_max = if create.id.is_some() { 1 } else { TOKEN_USES_MAX };
    if create.uses == 0 || create.uses > uses_max {
        return refuse("number of uses", format!("1 to {uses_max}"), create.uses.to_string());
    }
    if create.sans.len() > San::PER_CERTIFICATE_MAX {
        let allowed = format!("at most {}", San::PER_CERTIFICATE_MAX);
        return refuse("number of SANs", allowed, create.sans.len().to_string());
    }
    if create.replace && create.id.is_none() {
        return refuse("replacing", "a token with an id".into(), "a token without one".into());
    }
    if create.grant != Grant::None && create.role != Role::Client {
        return refuse("permission level", format!("none for a {}", create.role), create.grant.to_string());
    }
    Ok(())
}

pub fn revoke_token(change_set: &mut ChangeSet<'_>, token: &TokenId, by: &SpiffeId) -> Result<Reply, Abort> {
    change_set.require_active(by)?;
    let Some(record) = super::token(change_set.view, token)? else {
        let revoked = revoke_service_token(change_set, token, by)?;
        return revoked.ok_or_else(|| Refusal::UnknownToken { token: *token }.into());
    };
    if let Some(at) = record.revoked_at {
        return Err(Refusal::TokenRevoked { token: *token, at }.into());
    }
    let record = TokenRecord { revoked_at: Some(change_set.at), ..record };
    change_set.put_token(&record);
    change_set.audit_by(by, Event::TokenRevoked { token: *token });
    Ok(Reply::TokenRevoked { token: *token })
}

pub fn readmit(change_set: &mut ChangeSet<'_>, create: &CreateToken) -> Result<Reply, Abort> {
    let reply = self::create(change_set, create)?;
    let named = create.id.clone().map(|id| SpiffeId {
        cluster: change_set.cluster.name.clone(),
        role: create.role,
        id,
    });
    let node = named.map(|named| nodes::node(change_set.view, &named)).transpose()?.flatten();
    if let Some(node) = node {
        let approval = TokenId::from(create.secret_hash);
        let origin = Origin { token: node.admitted_by.unwrap_or(approval), replaces: node.newest };
        change_set.put(ORIGINS.at(&approval), &origin);
    }
    Ok(reply)
}

pub fn service_creation_event(create: &CreateServiceToken) -> ServiceEvent {
    let token = create.token;
    let names = create.names.clone();
    let proven = create.proven;
    ServiceEvent::TokenCreated { token, names, proven }
}

pub fn service_creation_event_with(
    create: &CreateServiceToken,
    options: &TokenOptions,
    until_revoked: bool,
) -> ServiceEvent {
    ServiceEvent::TokenCreatedWith {
        token: create.token,
        names: create.names.clone(),
        proven: create.proven,
        options: options.clone(),
        until_revoked,
    }
}

pub fn create_service_token(
    change_set: &mut ChangeSet<'_>,
    create: &CreateServiceToken,
    options: &TokenOptions,
    until_revoked: bool,
) -> Result<ServiceReply, Abort> {
    change_set.require_active(&create.by)?;
    let refuse = |what, allowed: String, actual: &dyn std::fmt::Display| {
        Err(Refusal::out_of_bounds(what, allowed, actual).into())
    };
    if !until_revoked && (create.ttl > TOKEN_TTL_MAX || create.ttl.secs() == 0) {
        return refuse("token lifetime", format!("at most {TOKEN_TTL_MAX}"), &create.ttl);
    }
    if create.uses == 0 || create.uses > TOKEN_USES_MAX {
        return refuse("number of uses", format!("1 to {TOKEN_USES_MAX}"), &create.uses);
    }
    let names = create.names.len() + options.ranges.len();
    if !(1..=San::PER_CERTIFICATE_MAX).contains(&names) {
        let allowed = format!("1 to {}", San::PER_CERTIFICATE_MAX);
        return refuse("number of SANs", allowed, &names);
    }
    let hosts = options.ranges.iter().map(|range| San::Ip(range.first_host()));
    let checked: Vec<San> = create.names.iter().cloned().chain(hosts).collect();
    roots::check_company_names(change_set.view, change_set.at, &checked)?;
    let token = create.token;
    if service_token(change_set.view, &token)?.is_some() || super::token(change_set.view, &token)?.is_some() {
        return Err(Refusal::AlreadyExists { what: format!("token {token}") }.into());
    }
    let expires_at = if until_revoked { UnixTime::NO_END } else { change_set.at.plus(create.ttl) };
    let record = ServiceToken {
        token,
        names: create.names.clone(),
        proven: create.proven,
        created_at: change_set.at,
        expires_at,
        uses: create.uses,
        used: 0,
        revoked_at: None,
        by: create.by.clone(),
    };
    change_set.put_service_token(&record);
    Ok(ServiceReply::TokenCreated { token, expires_at })
}

/// Revokes an EAB token, which disables its accounts. `None` if there is no such token.
fn revoke_service_token(
    change_set: &mut ChangeSet<'_>,
    token: &TokenId,
    by: &SpiffeId,
) -> Result<Option<Reply>, Abort> {
    let Some(record) = service_token(change_set.view, token)? else { return Ok(None) };
    if let Some(at) = record.revoked_at {
        return Err(Refusal::TokenRevoked { token: *token, at }.into());
    }
    let record = ServiceToken { revoked_at: Some(change_set.at), ..record };
    change_set.put_service_token(&record);
    change_set.audit_by(by, Event::TokenRevoked { token: *token });
    Ok(Some(Reply::TokenRevoked { token: *token }))
}

/// Decides whether `create` may be proposed. Only an admin enrols operators and managers. Refuses a token that replaces
/// an operator with a higher grant than the token's creator, or that replaces the last admin with a lower grant.
///
/// [`plan_join`](crate::nodes::plan_join) checks this again, because grants may change before the token is used. The log
/// itself accepts such tokens: an older version has created some (I2).
pub fn plan_token(view: &dyn View, create: &CreateToken) -> Result<Result<(), Refusal>, StoreError> {
    let planned = initialised_cluster(view).and_then(|cluster| {
        require_grant(view, &create.by, nodes::grant_to_admit(create.role))?;
        let Some(id) = create.id.clone().filter(|_| create.replace) else { return Ok(()) };
        match nodes::node(view, &SpiffeId { cluster: cluster.name, role: create.role, id })? {
            Some(holder) => check_replaced(view, &holder, create.grant, &create.by),
            None => Ok(()),
        }
    });
    separate_refusal(planned)
}
