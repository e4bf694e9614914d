//! Creates and revokes tokens. `plan` decides what they admit.

use certus_pki::defaults::{TOKEN_TTL_MAX, TOKEN_USES_MAX};
use certus_pki::{Feature, Grant, Role, San, SpiffeId, TokenId};

use super::{ChangeSet, block, service};
use crate::command::{CreateToken, Reply};
use crate::plan::{Abort, check_company_names, check_confirmed, require_grant};
use crate::read::{self, replay};
use crate::record::{BlockTarget, Event, LifeCycleEvent, NodeRecord, TokenRecord, TokenSubject};
use crate::refusal::Refusal;
use crate::store::{StoreError, View};
use crate::tables::tokens::HAND_OVERS;

pub(super) fn create(change_set: &mut ChangeSet<'_>, create: &CreateToken) -> Result<Reply, Abort> {
    let creator = change_set.require_active(&create.by)?;
    check_grant(change_set.view, &creator, create)?;
    if replay::has_life_cycle(&change_set.cluster) {
        require_grant(change_set.view, &create.by, read::grant_to_admit(create.role))?;
    }
    check_bounds(create)?;
    block::hand_over::check_replaceable(change_set, create)?;
    if create.role != Role::Manager {
        check_company_names(change_set.view, change_set.at, &create.sans)?;
    }
    if !read::root(change_set.view, &create.root)?.is_some_and(|root| root.active) {
        return Err(Refusal::RootNotActive { actual: create.root }.into());
    }
    let token = TokenId::from(create.secret_hash);
    if read::token(change_set.view, &token)?.is_some() {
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
    change_set.audit(Some(create.by.clone()), creation_event(change_set.view, create)?, None);
    Ok(Reply::TokenCreated { token, expires_at })
}

/// Creates a token that `subject` can use by a rule.
pub(super) fn hand_over(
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
    block::check_target(change_set, &BlockTarget::Subject(subject.clone()))?;
    let reply = create(change_set, new)?;
    let token = TokenId::from(new.secret_hash);
    change_set.put(HAND_OVERS.at(&token), subject);
    let event = LifeCycleEvent::HandOverAllowed { token, subject: subject.clone() };
    change_set.audit(Some(new.by.clone()), Event::LifeCycle(event), None);
    Ok(reply)
}

pub(super) fn creation_event(view: &dyn View, create: &CreateToken) -> Result<Event, StoreError> {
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
    // An id has one key, so a token for an id admits one node.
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

pub(super) fn revoke(change_set: &mut ChangeSet<'_>, token: &TokenId, by: &SpiffeId) -> Result<Reply, Abort> {
    change_set.require_active(by)?;
    let Some(record) = read::token(change_set.view, token)? else {
        let revoked = service::revoke_token(change_set, token, by)?;
        return revoked.ok_or_else(|| Refusal::UnknownToken { token: *token }.into());
    };
    if let Some(at) = record.revoked_at {
        return Err(Refusal::TokenRevoked { token: *token, at }.into());
    }
    let record = TokenRecord { revoked_at: Some(change_set.at), ..record };
    change_set.put_token(&record);
    change_set.audit(Some(by.clone()), Event::TokenRevoked { token: *token }, None);
    Ok(Reply::TokenRevoked { token: *token })
}
