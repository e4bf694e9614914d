//! Changes the settings of a running cluster: its policy, its public address, and the grants of its
//! operators.

pub(super) mod amendment;

use certus_pki::{Feature, Grant, PublicUrl, Role, SpiffeId};

use super::ChangeSet;
use super::revoke::active_node;
use crate::command::Reply;
use crate::plan::{Abort, check_not_last};
use crate::record::{Event, LifeCycleEvent, NodeRecord, Policy, PublicUrls};
use crate::refusal::Refusal;
use crate::store::{StoreError, View};
use crate::tables::cluster::PUBLIC_URLS;
use crate::tables::nodes::NODES;
use crate::tables::settings::POLICY;

pub(super) fn set(change_set: &mut ChangeSet<'_>, policy: Policy, by: &SpiffeId) -> Result<Reply, Abort> {
    change_set.require_active(by)?;
    if let Some((what, allowed, actual)) = policy.out_of_bounds() {
        return Err(Refusal::out_of_bounds(what, allowed, actual).into());
    }
    change_set.put(POLICY, &policy);
    change_set.audit(Some(by.clone()), change_event(change_set.view, policy)?, None);
    Ok(Reply::PolicyChanged)
}

pub(super) fn change_event(view: &dyn View, policy: Policy) -> Result<Event, StoreError> {
    Ok(match crate::read::uses(view, Feature::SafeDefaults)? {
        true => Event::PolicySet(policy.settings()),
        false => {
            Event::PolicyChanged { recover_within: policy.recover_within, forget_after: policy.forget_after }
        }
    })
}

/// Sets the public URL. Certificates that are signed from now on contain it.
pub(super) fn set_public_url(
    change_set: &mut ChangeSet<'_>,
    url: Option<&PublicUrl>,
    by: &SpiffeId,
) -> Result<Reply, Abort> {
    change_set.require_active(by)?;
    let former = change_set.cluster.urls.current.clone();
    if former.as_ref() != url {
        let urls = PublicUrls { current: url.cloned(), former };
        change_set.put(PUBLIC_URLS, &urls);
        change_set.audit(Some(by.clone()), Event::PublicUrlChanged { url: url.cloned() }, None);
    }
    Ok(Reply::PolicyChanged)
}

/// Sets an operator's grant. Only clients have grants. The last admin keeps its grant. After a restore, it confirms an admin.
pub(super) fn set_grant(
    change_set: &mut ChangeSet<'_>,
    node: &SpiffeId,
    grant: Grant,
    by: &SpiffeId,
) -> Result<Reply, Abort> {
    change_set.require_active(by)?;
    let record = active_node(change_set, node)?;
    if node.role != Role::Client {
        return Err(
            Refusal::out_of_bounds("permission level", format!("none for a {}", node.role), grant).into()
        );
    }
    let is_confirmed =
        super::life_cycle::restored::confirm_admin(change_set, &NodeRecord { grant, ..record.clone() })?;
    if is_confirmed && record.grant == grant {
        change_set.audit(
            Some(by.clone()),
            Event::LifeCycle(LifeCycleEvent::AdminConfirmed { node: node.clone() }),
            None,
        );
        return Ok(Reply::PolicyChanged);
    }
    if crate::read::admission(change_set.view, node)?.is_some() {
        let allowed = "the level set by its join rule, which `certus admit add --replace` changes";
        return Err(Refusal::out_of_bounds("permission level", allowed, grant).into());
    }
    if grant < Grant::Admin {
        check_not_last(change_set.view, &record)?;
    }
    change_set.put(NODES.at(node), &NodeRecord { grant, ..record });
    super::withdraw::tokens_above(change_set, node, grant)?;
    // She could log in with such a token, and have the former grant again.
    if grant < record.grant && change_set.has_safe_defaults()? {
        let gives_more =
            |token: &_| matches!(token, crate::AnyToken::Node(own) if own.names(node) && own.grant > grant);
        super::withdraw::tokens(change_set, gives_more)?;
    }
    change_set.audit(Some(by.clone()), Event::GrantChanged { node: node.clone(), grant }, None);
    Ok(Reply::PolicyChanged)
}
