//! Checks and changes the settings of a running cluster.

use certus_pki::defaults::{ISSUER_OVER_LEAF, LEAF_LIFETIME_MIN, ROOT_LIFETIME};
use certus_pki::{Feature, Grant, KeyType, Lifetime, NodeSubject, PublicUrl, Role, SpiffeId, TokenId};

use super::{BARE_IDS, POLICY, Policy, ROLE_IN_SUBJECT, Settings, WEBHOOK, Webhook, node_subject};
use crate::audit::Event;
use crate::cluster::{self, CONSTANTS, ClusterConstants, PUBLIC_URLS, PublicUrls, Since};
use crate::decision::{Abort, ChangeSet, Refusal, Reply};
use crate::nodes::require_grant;
use crate::roots;
use crate::store::{StoreError, View};
use crate::tokens::TERMS;

/// Checks whether a cluster can be initialised with `settings`.
///
/// # Errors
/// [`Refusal::IssuerTooShort`] or [`Refusal::OutOfBounds`].
pub fn check_settings(settings: &Settings) -> Result<(), Refusal> {
    let leaf = settings.leaf_lifetime;
    let issuer = settings.issuer_lifetime;
    if leaf < LEAF_LIFETIME_MIN {
        return Err(Refusal::out_of_bounds("leaf lifetime", format!("at least {LEAF_LIFETIME_MIN}"), leaf));
    }
    if u64::from(issuer.secs()) < u64::from(leaf.secs()) * u64::from(ISSUER_OVER_LEAF) {
        return Err(Refusal::IssuerTooShort { issuer_lifetime: issuer, leaf_lifetime: leaf });
    }
    if issuer > ROOT_LIFETIME {
        return Err(Refusal::out_of_bounds(
            "intermediate CA lifetime",
            format!("at most {ROOT_LIFETIME}"),
            issuer,
        ));
    }
    Ok(())
}

pub fn set_settings(
    change_set: &mut ChangeSet<'_>,
    settings: Settings,
    operator_lifetime: Option<Lifetime>,
    key_type: Option<KeyType>,
    by: &SpiffeId,
) -> Result<(), Abort> {
    require_grant(change_set.view, by, Grant::Admin)?;
    check_settings(&settings)?;
    let of_operators = operator_lifetime.unwrap_or_else(|| settings.lifetime_of(Role::Client));
    check_lifetime("operator lifetime", of_operators, settings.issuer_lifetime)?;
    check_terms_fit(change_set, settings.issuer_lifetime)?;
    check_issuers_can_follow(change_set, settings.leaf_lifetime.max(of_operators))?;
    let longest = change_set.cluster.longest_lifetime().max(settings.leaf_lifetime).max(of_operators);
    let name = change_set.cluster.name.clone();
    let founded_at = change_set.cluster.founded_at;
    change_set.put(CONSTANTS, &ClusterConstants { name, settings, founded_at });
    change_set.change_life_cycle(|state| {
        state.operator_lifetime = operator_lifetime;
        state.key_type = key_type;
        state.longest_lifetime = longest;
    });
    Ok(())
}

/// Sets the form of the nodes' subjects. Earlier certificates stay valid: revoking them would terminate live connections.
pub fn set_node_subject(change_set: &mut ChangeSet<'_>, has_role: bool, by: &SpiffeId) -> Result<(), Abort> {
    require_grant(change_set.view, by, Grant::Admin)?;
    if cluster::uses(change_set.view, Feature::SafeDefaults)? {
        match has_role {
            true => change_set.delete(BARE_IDS),
            false => change_set.put(BARE_IDS, &Since { at: change_set.at }),
        }
    }
    if !has_role {
        change_set.delete(ROLE_IN_SUBJECT);
    } else if node_subject(change_set.view)? == NodeSubject::Id {
        change_set.put(ROLE_IN_SUBJECT, &Since { at: change_set.at });
    }
    Ok(())
}

/// Refuses an issuer lifetime that is too short for the leaf lifetime in a token's terms.
fn check_terms_fit(change_set: &ChangeSet<'_>, issuer_lifetime: Lifetime) -> Result<(), Abort> {
    let most = Lifetime::from_secs(issuer_lifetime.secs() / ISSUER_OVER_LEAF);
    let mut found = None;
    for row in TERMS.span().rows(change_set.view) {
        let (row, terms) = row?;
        let token = row.key.last_chunk().copied().map(TokenId::from_bytes);
        found = found.or(terms.leaf_lifetime.filter(|lifetime| *lifetime > most).zip(token));
    }
    let Some((lifetime, token)) = found else { return Ok(()) };
    let allowed = format!(
        "at most {most} with these intermediate CAs: certus token set {token} --leaf-lifetime default"
    );
    Err(Refusal::out_of_bounds(&format!("leaf lifetime of token {token}"), allowed, lifetime).into())
}

/// Checks that the root can sign new issuers, if the current ones were not planned for `lifetime`: they may
/// have to be replaced at once.
pub(crate) fn check_issuers_can_follow(change_set: &ChangeSet<'_>, lifetime: Lifetime) -> Result<(), Abort> {
    if lifetime <= change_set.cluster.signed_lifetime() {
        return Ok(());
    }
    let root = roots::signing_root(change_set.view)?.ok_or(Refusal::NotInitialised)?;
    if root.is_offline() {
        return Err(Refusal::RootOffline { root: root.key_hash }.into());
    }
    let most = root.not_after.secs_since(change_set.at) / i64::from(ISSUER_OVER_LEAF);
    if i64::from(lifetime.secs()) > most {
        let allowed = "a third of the time until the root expires: certus cluster root rotate";
        return Err(Refusal::out_of_bounds("leaf lifetime", allowed, lifetime).into());
    }
    Ok(())
}

pub(crate) fn check_lifetime(
    what: &str,
    leaf_lifetime: Lifetime,
    issuer_lifetime: Lifetime,
) -> Result<(), Refusal> {
    if leaf_lifetime < LEAF_LIFETIME_MIN {
        return Err(Refusal::out_of_bounds(what, format!("at least {LEAF_LIFETIME_MIN}"), leaf_lifetime));
    }
    if leaf_lifetime.secs() > issuer_lifetime.secs() / ISSUER_OVER_LEAF {
        return Err(Refusal::IssuerTooShort { issuer_lifetime, leaf_lifetime });
    }
    Ok(())
}

/// Sets or removes the webhook for alarms.
pub fn set_webhook(
    change_set: &mut ChangeSet<'_>,
    sealed: Option<&[u8]>,
    by: &SpiffeId,
) -> Result<(), Abort> {
    require_grant(change_set.view, by, Grant::Admin)?;
    match sealed {
        Some(sealed) => {
            let webhook = Webhook { sealed: sealed.to_vec(), set_at: change_set.at, by: by.clone() };
            change_set.put(WEBHOOK, &webhook);
        }
        None => change_set.delete(WEBHOOK),
    }
    Ok(())
}

pub fn set_policy(change_set: &mut ChangeSet<'_>, policy: Policy, by: &SpiffeId) -> Result<Reply, Abort> {
    change_set.require_active(by)?;
    if let Some((what, allowed, actual)) = policy.out_of_bounds() {
        return Err(Refusal::out_of_bounds(what, allowed, actual).into());
    }
    change_set.put(POLICY, &policy);
    change_set.audit_by(by, policy_event(change_set.view, policy)?);
    Ok(Reply::PolicyChanged)
}

pub fn policy_event(view: &dyn View, policy: Policy) -> Result<Event, StoreError> {
    Ok(match cluster::uses(view, Feature::SafeDefaults)? {
        true => Event::PolicySet(policy.settings()),
        false => {
            Event::PolicyChanged { recover_within: policy.recover_within, forget_after: policy.forget_after }
        }
    })
}

/// Sets the public URL. Certificates that are signed from now on contain it.
pub fn set_public_url(
    change_set: &mut ChangeSet<'_>,
    url: Option<&PublicUrl>,
    by: &SpiffeId,
) -> Result<Reply, Abort> {
    change_set.require_active(by)?;
    let former = change_set.cluster.urls.current.clone();
    if former.as_ref() != url {
        let urls = PublicUrls { current: url.cloned(), former };
        change_set.put(PUBLIC_URLS, &urls);
        change_set.audit_by(by, Event::PublicUrlChanged { url: url.cloned() });
    }
    Ok(Reply::PolicyChanged)
}
