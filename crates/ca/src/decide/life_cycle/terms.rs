//! Changes the terms of a token and the settings of the cluster. Both apply at the next renewal.

use certus_pki::defaults::{ISSUER_OVER_LEAF, LEAF_LIFETIME_MIN};
use certus_pki::{
    Change, Directive, Feature, Grant, KeyType, Lifetime, NodeSubject, Reason, Role, San, SpiffeId, TokenId,
};

use crate::command::{Settings, check_settings};
use crate::decide::{ChangeSet, withdraw};
use crate::plan::{Abort, check_company_names, require_grant};
use crate::read::{self, AnyToken, replay};
use crate::record::meta::ClusterConstants;
use crate::record::{
    IpRange, ServiceHolder, ServiceToken, Since, Terms, TokenName, TokenOptions, TokenRecord, Webhook,
};
use crate::refusal::Refusal;
use crate::tables::cluster::CONSTANTS;
use crate::tables::settings::{BARE_IDS, ROLE_IN_SUBJECT, WEBHOOK};
use crate::tables::tokens::{TERMS, TOKEN_OPTIONS};

/// Replaces the terms and the names of a token. Without `ranges`, the token keeps its IP ranges.
pub(super) fn set_terms(
    change_set: &mut ChangeSet<'_>,
    id: &TokenId,
    terms: &Terms,
    names: &[San],
    ranges: Option<&[IpRange]>,
    by: &SpiffeId,
) -> Result<(), Abort> {
    let token = AnyToken::read(change_set.view, id)?.ok_or(Refusal::UnknownToken { token: *id })?;
    require_grant(change_set.view, by, token.needed_grant_with(terms, &change_set.cluster))?;
    let (role, names_min) = match &token {
        AnyToken::Node(token) => (Some(token.role), 0),
        AnyToken::Service(_) => (None, 1),
    };
    if role != Some(Role::Manager) {
        check_company_names(change_set.view, change_set.at, names)?;
    }
    let options = read::token_options(change_set.view, id)?;
    let count = names.len() + ranges.unwrap_or(&options.ranges).len();
    if !(names_min..=San::PER_CERTIFICATE_MAX).contains(&count) {
        let allowed = format!("{names_min} to {}", San::PER_CERTIFICATE_MAX);
        return Err(Refusal::out_of_bounds("number of SANs", allowed, count).into());
    }
    if let Some(range) = ranges.and_then(<[IpRange]>::first).filter(|_| role.is_some()) {
        return Err(
            Refusal::out_of_bounds("IP range", "none: only EAB credentials have IP ranges", range).into()
        );
    }
    if let Some(after) = terms.forget_after.filter(|_| role != Some(Role::Worker)) {
        return Err(Refusal::out_of_bounds(
            "time until removal",
            "none: only workers are deleted automatically",
            after,
        )
        .into());
    }
    if let Some(profile) = terms.profiles.first().filter(|_| role.is_some()) {
        return Err(Refusal::out_of_bounds(
            "profile",
            "none: only ACME accounts have profiles",
            profile.name(),
        )
        .into());
    }
    let before = read::terms(change_set.view, id)?.unwrap_or_default();
    if let Some(lifetime) = terms.leaf_lifetime.filter(|lifetime| before.leaf_lifetime != Some(*lifetime)) {
        check_lifetime("leaf lifetime", lifetime, change_set.cluster.settings.issuer_lifetime)?;

        check_issuers_can_follow(change_set, lifetime)?;
        change_set.change_life_cycle(|state| state.longest_lifetime = state.longest_lifetime.max(lifetime));
    }
    // A restore may have lost a name of the token that its workers still have.
    if matches!(&token, AnyToken::Node(token) if token.sans == names)
        && read::journal::last_restore(change_set.view)?.is_some()
    {
        limit_workers(change_set, id, names)?;
    }
    if change_set.has_safe_defaults()? {
        withdraw_names(change_set, &token, names, ranges.unwrap_or(&options.ranges))?;
        narrow_replacements(change_set, &token, names)?;
    }
    write_terms(change_set, token, terms, names, ranges)
}

/// Takes the names that `token` no longer gives from its holders. A worker renews, and loses its former certificate
/// when it has stored the new one ([`crate::steps_after_renewal`]).
fn withdraw_names(
    change_set: &mut ChangeSet<'_>,
    token: &AnyToken,
    names: &[San],
    ranges: &[IpRange],
) -> Result<(), Abort> {
    let (view, id) = (change_set.view, token.id());
    let AnyToken::Node(TokenRecord { role, sans, .. }) = token else {
        let permitted = TokenName::join(names, ranges);
        for cert in read::live_service_certs(view, change_set.at)? {
            if matches!(&cert.holder, ServiceHolder::Account { account, .. } if account.token == id)
                && !cert.names.iter().all(|name| permitted.iter().any(|own| own.permits(name)))
            {
                withdraw::service_cert(change_set, cert, Reason::PrivilegeWithdrawn);
            }
        }
        return Ok(());
    };
    if read::covers(names, sans) {
        return Ok(());
    }
    for node in read::active_of_role(view, *role)? {
        if node.admitted_by != Some(id) || read::covers(names, &node.sans) {
            continue;
        }
        // Nothing makes an operator renew.
        if *role == Role::Client {
            let allowed = format!(
                "all SANs that {} has; to remove one, first run: certus cluster operators remove {0}",
                node.identity.id
            );
            return Err(Refusal::out_of_bounds("list of SANs", allowed, "fewer").into());
        }
        change_set.change(Change::Direct { node: node.identity, directive: Directive::RenewNow });
    }
    Ok(())
}

/// Takes the names that `token` loses from the tokens that replace its nodes.
fn narrow_replacements(change_set: &mut ChangeSet<'_>, token: &AnyToken, names: &[San]) -> Result<(), Abort> {
    let AnyToken::Node(token) = token else { return Ok(()) };
    let mut removed = token.sans.clone();
    removed.retain(|name| !read::covers(names, std::slice::from_ref(name)));
    if removed.is_empty() {
        return Ok(());
    }
    for replacement in read::replacements_of(change_set.view, &token.token, change_set.at)? {
        let left: Vec<San> =
            replacement.sans.iter().filter(|name| !removed.contains(name)).cloned().collect();
        if left != replacement.sans {
            let terms = read::terms(change_set.view, &replacement.token)?.unwrap_or_default();
            let replacement = AnyToken::Node(replacement);
            withdraw_names(change_set, &replacement, &left, &[])?;
            write_terms(change_set, replacement, &terms, &left, None)?;
        }
    }
    Ok(())
}

fn limit_workers(change_set: &mut ChangeSet<'_>, token: &TokenId, names: &[San]) -> Result<(), Abort> {
    for worker in read::active_of_role(change_set.view, Role::Worker)? {
        if worker.admitted_by == Some(*token) {
            withdraw::lost_names(change_set, &worker, names)?;
            // A name may be back, so the worker repeats its refused requests.
            change_set.wake_watchers();
        }
    }
    Ok(())
}

/// Writes them, and revokes the certificates of programs whose workers lose a name.
pub(super) fn write_terms(
    change_set: &mut ChangeSet<'_>,
    token: AnyToken,
    terms: &Terms,
    names: &[San],
    ranges: Option<&[IpRange]>,
) -> Result<(), Abort> {
    let id = &token.id();
    if matches!(&token, AnyToken::Node(token) if token.sans != names)
        && replay::has(change_set.view, Feature::GrantedNames)?
    {
        limit_workers(change_set, id, names)?;
    }
    match token {
        AnyToken::Node(token) => change_set.put_token(&TokenRecord { sans: names.to_vec(), ..token }),
        AnyToken::Service(token) => {
            change_set.put_service_token(&ServiceToken { names: names.to_vec(), ..token })
        }
    }
    if let Some(ranges) = ranges {
        change_set.put(
            TOKEN_OPTIONS.at(id),
            &TokenOptions { ranges: ranges.to_vec(), ..read::token_options(change_set.view, id)? },
        );
    }
    change_set.put(TERMS.at(id), terms);
    Ok(())
}

pub(super) fn set_settings(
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

/// Sets the form of the nodes' subjects. Earlier certificates stay valid: their revocation would cut live connections.
pub(super) fn set_node_subject(
    change_set: &mut ChangeSet<'_>,
    has_role: bool,
    by: &SpiffeId,
) -> Result<(), Abort> {
    require_grant(change_set.view, by, Grant::Admin)?;
    if read::uses(change_set.view, Feature::SafeDefaults)? {
        match has_role {
            true => change_set.delete(BARE_IDS),
            false => change_set.put(BARE_IDS, &Since { at: change_set.at }),
        }
    }
    if !has_role {
        change_set.delete(ROLE_IN_SUBJECT);
    } else if read::node_subject(change_set.view)? == NodeSubject::Id {
        change_set.put(ROLE_IN_SUBJECT, &Since { at: change_set.at });
    }
    Ok(())
}

/// Refuses issuers that are too short for the terms of a token.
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
fn check_issuers_can_follow(change_set: &ChangeSet<'_>, lifetime: Lifetime) -> Result<(), Abort> {
    if lifetime <= change_set.cluster.signed_lifetime() {
        return Ok(());
    }
    let root = read::signing_root(change_set.view)?.ok_or(Refusal::NotInitialised)?;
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

fn check_lifetime(what: &str, leaf_lifetime: Lifetime, issuer_lifetime: Lifetime) -> Result<(), Refusal> {
    if leaf_lifetime < LEAF_LIFETIME_MIN {
        return Err(Refusal::out_of_bounds(what, format!("at least {LEAF_LIFETIME_MIN}"), leaf_lifetime));
    }
    if leaf_lifetime.secs() > issuer_lifetime.secs() / ISSUER_OVER_LEAF {
        return Err(Refusal::IssuerTooShort { issuer_lifetime, leaf_lifetime });
    }
    Ok(())
}

/// Sets or removes the webhook for alarms.
pub(super) fn set_webhook(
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
