//! Changes the SANs and the settings of a token. They apply at the next renewal.

use certus_pki::{Change, Directive, Feature, Reason, Role, San, SpiffeId, TokenId};

use super::{
    AnyToken, IpRange, ServiceToken, TERMS, TOKEN_OPTIONS, Terms, TokenName, TokenOptions, TokenRecord,
    covers, replacements_of, token_options,
};
use crate::apps::{self, ServiceHolder};
use crate::cluster::replay;
use crate::decision::{Abort, ChangeSet, Refusal};
use crate::journal;
use crate::nodes::{self, require_grant};
use crate::roots::check_company_names;
use crate::settings::{check_issuers_can_follow, check_lifetime};

/// Replaces the terms and the SANs of a token. Without `ranges`, the token keeps its IP ranges.
pub fn set_terms(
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
    let options = token_options(change_set.view, id)?;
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
    let before = super::terms(change_set.view, id)?.unwrap_or_default();
    if let Some(lifetime) = terms.leaf_lifetime.filter(|lifetime| before.leaf_lifetime != Some(*lifetime)) {
        check_lifetime("leaf lifetime", lifetime, change_set.cluster.settings.issuer_lifetime)?;

        check_issuers_can_follow(change_set, lifetime)?;
        change_set.change_life_cycle(|state| state.longest_lifetime = state.longest_lifetime.max(lifetime));
    }
    // A restore may have lost a SAN of the token that its workers still have.
    if matches!(&token, AnyToken::Node(token) if token.sans == names)
        && journal::last_restore(change_set.view)?.is_some()
    {
        limit_workers(change_set, id, names)?;
    }
    if change_set.has_safe_defaults()? {
        withdraw_names(change_set, &token, names, ranges.unwrap_or(&options.ranges))?;
        narrow_replacements(change_set, &token, names)?;
    }
    write_terms(change_set, token, terms, names, ranges)
}

/// Removes the SANs that `token` no longer permits from its holders. A worker renews, and its previous certificate is revoked
/// once it has stored the new one ([`crate::steps_after_renewal`]).
fn withdraw_names(
    change_set: &mut ChangeSet<'_>,
    token: &AnyToken,
    names: &[San],
    ranges: &[IpRange],
) -> Result<(), Abort> {
    let (view, id) = (change_set.view, token.id());
    let AnyToken::Node(TokenRecord { role, sans, .. }) = token else {
        let permitted = TokenName::join(names, ranges);
        for cert in apps::live_service_certs(view, change_set.at)? {
            if matches!(&cert.holder, ServiceHolder::Account { account, .. } if account.token == id)
                && !cert.names.iter().all(|name| permitted.iter().any(|rule| rule.permits(name)))
            {
                apps::revoke_cert(change_set, cert, Reason::PrivilegeWithdrawn);
            }
        }
        return Ok(());
    };
    if covers(names, sans) {
        return Ok(());
    }
    for node in nodes::active_of_role(view, *role)? {
        if node.admitted_by != Some(id) || covers(names, &node.sans) {
            continue;
        }
        // An operator cannot be forced to renew.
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

/// Removes the SANs that `token` loses from the tokens that replace its nodes.
fn narrow_replacements(change_set: &mut ChangeSet<'_>, token: &AnyToken, names: &[San]) -> Result<(), Abort> {
    let AnyToken::Node(token) = token else { return Ok(()) };
    let mut removed = token.sans.clone();
    removed.retain(|name| !covers(names, std::slice::from_ref(name)));
    if removed.is_empty() {
        return Ok(());
    }
    for replacement in replacements_of(change_set.view, &token.token, change_set.at)? {
        let left: Vec<San> =
            replacement.sans.iter().filter(|name| !removed.contains(name)).cloned().collect();
        if left != replacement.sans {
            let terms = super::terms(change_set.view, &replacement.token)?.unwrap_or_default();
            let replacement = AnyToken::Node(replacement);
            withdraw_names(change_set, &replacement, &left, &[])?;
            write_terms(change_set, replacement, &terms, &left, None)?;
        }
    }
    Ok(())
}

fn limit_workers(change_set: &mut ChangeSet<'_>, token: &TokenId, names: &[San]) -> Result<(), Abort> {
    for worker in nodes::active_of_role(change_set.view, Role::Worker)? {
        if worker.admitted_by == Some(*token) {
            apps::revoke_lost_names(change_set, &worker, names)?;
            // A SAN may be permitted again, so the worker repeats its refused requests.
            change_set.wake_watchers();
        }
    }
    Ok(())
}

/// Writes a token's terms and SANs, and revokes the application certificates of workers that lose a SAN.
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
            &TokenOptions { ranges: ranges.to_vec(), ..token_options(change_set.view, id)? },
        );
    }
    change_set.put(TERMS.at(id), terms);
    Ok(())
}
