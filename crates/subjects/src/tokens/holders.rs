//! Revokes or renews the certificates of a token's holders, of one ACME account, or of all ACME accounts.

use certus_pki::{CertId, Change, Directive, Feature, Reason, Role, SpiffeId, TokenId, UnixTime};

use super::{AnyToken, Selection, ServiceToken, TokenRecord, close_account_token, token};
use crate::apps::{self, ACCOUNTS, SERVICE_CERTS, ServiceAccount, ServiceCert};
use crate::blocks::{self, BlockTarget};
use crate::cluster::replay;
use crate::decision::{Abort, ChangeSet, Refusal, ServiceRefusal};
use crate::journal::{self, CertOrigin, REVOKED_HOLDERS, Receipt, RevokedHolders};
use crate::nodes::{self, Holder, NodeRecord, NodeState, require_grant};
use crate::rules;
use crate::store::{StoreError, View};

/// Active nodes, and valid certificates of accounts.
type Selected = (Vec<NodeRecord>, Vec<ServiceCert>);

/// Revokes the selected holders, and returns the number of revoked certificates. Also revokes the token or deactivates
/// the account: otherwise the holders could get new certificates.
pub fn revoke_selected(
    change_set: &mut ChangeSet<'_>,
    selection: Selection,
    reason: Reason,
    by: &SpiffeId,
) -> Result<u64, Abort> {
    let (_, certs) = select_holders(change_set, selection)?;
    let join_token = match selection {
        Selection::Token(id) => token(change_set.view, &id)?,
        _ => None,
    };
    let at = change_set.at;
    let mut nodes = join_token.as_ref().map_or(Ok(Vec::new()), |token| nodes_of(change_set, token, at))?;
    if let Some(token) = &join_token {
        nodes.extend(possibly_replaced(change_set, token)?.filter(|node| !nodes.contains(node)));
    }
    // The caller must keep access.
    nodes.retain(|node| node.identity != *by);
    match selection {
        Selection::Token(id) => {
            let token = AnyToken::read(change_set.view, &id)?.ok_or(Refusal::UnknownToken { token: id })?;
            require_grant(change_set.view, by, token.needed_grant())?;
            match token {
                AnyToken::Node(token) => {
                    change_set.put_token(&TokenRecord { revoked_at: token.revoked_at.or(Some(at)), ..token })
                }
                AnyToken::Service(token) => {
                    change_set.put_service_token(&ServiceToken {
                        revoked_at: token.revoked_at.or(Some(at)),
                        ..token
                    });
                }
            }
        }
        Selection::Account(id) => {
            if let Some(account) = apps::service_account(change_set.view, &id)? {
                let deactivated_at = account.deactivated_at.or(Some(at));
                change_set.put(ACCOUNTS.at(&id), &ServiceAccount { deactivated_at, ..account });
            }
            close_account_token(change_set, id, reason)?;
        }
        Selection::Services => {}
    }
    let mut of_nodes = nodes::revoke_and_block_all(change_set, &nodes, reason)?;
    if let Some(token) = &join_token {
        let revoked = RevokedHolders { reason, by: by.clone(), at };
        of_nodes.extend(revoke_lost_holders(change_set, &token.token, &revoked)?);
        block_lost_id(change_set, token, reason)?;
    }
    let (ids, keys): (Vec<_>, Vec<_>) = certs.iter().map(|cert| (cert.cert, cert.key_hash)).unzip();
    certs.iter().for_each(|cert| apps::revoke_cert(change_set, cert.clone(), reason));
    apps::revoke_stolen_keys(change_set, &keys, reason, &ids)?;
    if selection == Selection::Services
        && reason == Reason::KeyCompromise
        && change_set.has_safe_defaults()?
    {
        apps::stolen_accounts(change_set, &certs)?;
    }
    Ok((of_nodes.len() + ids.len()) as u64)
}

/// Returns the active nodes that `token` enrolled, or may have by `until`. Omits managers, which must leave Raft first.
pub fn nodes_of(
    change_set: &ChangeSet<'_>,
    token: &TokenRecord,
    until: UnixTime,
) -> Result<Vec<NodeRecord>, StoreError> {
    if token.role == Role::Manager {
        return Ok(Vec::new());
    }
    let view = change_set.view;
    let mut possible = Vec::new();
    for node in journal::possible_holders(view, token)? {
        if !journal::was_recorded_with_later(view, &node, until, change_set.at)? {
            possible.push(node);
        }
    }
    let mut nodes = Vec::new();
    for node in nodes::active_of_role(view, token.role)? {
        if possible.contains(&node)
            || node.admitted_by == Some(token.token)
                && !journal::has_lost_successor(view, &node, change_set.at)?
        {
            nodes.push(node);
        }
    }
    Ok(nodes)
}

/// Revokes the workers of `token` whose joins a restore has lost: now if their receipts were reported, otherwise when they
/// return. From then on, no approval records the token's operators.
pub fn revoke_lost_holders(
    change_set: &mut ChangeSet<'_>,
    token: &TokenId,
    revoked: &RevokedHolders,
) -> Result<Vec<CertId>, Abort> {
    if replay::has(change_set.view, Feature::Journal)? && journal::last_restore(change_set.view)?.is_some() {
        change_set.put(REVOKED_HOLDERS.at(token), revoked);
    }
    journal::revoke_workers_by_receipt(
        change_set,
        revoked.reason,
        |receipt| matches!(&receipt.origin, CertOrigin::Token { token: Some((own, _)), .. } if own.token == *token),
    )
}

/// Returns the only id that `token` enrols, if a restore may have lost that use.
fn lost_id(view: &dyn View, token: &TokenRecord) -> Result<Option<SpiffeId>, StoreError> {
    let Some(id) = token.id.clone().filter(|_| token.role != Role::Manager) else { return Ok(None) };
    let node = SpiffeId { cluster: token.by.cluster.clone(), role: token.role, id };
    Ok(journal::first_lost_use(view, token)?.map(|_| node))
}

/// Returns the node that a join rule enrolled under the lost id of `token`, unless it provably had that id at the restore.
/// The leader deletes such a node once it has no valid certificate, and the journal does not record that.
fn possibly_replaced(
    change_set: &ChangeSet<'_>,
    token: &TokenRecord,
) -> Result<Option<NodeRecord>, StoreError> {
    let (view, at) = (change_set.view, change_set.at);
    let Some(node) = lost_id(view, token)? else { return Ok(None) };
    let is_by_rule = |receipt: &Receipt| matches!(receipt.origin, CertOrigin::Rule(_));
    if rules::admission(view, &node)?.is_none()
        || !nodes::live_certs(view, &node, at)?.is_empty()
        || journal::receipts(view, Some(&node), at)?.iter().any(is_by_rule)
    {
        return Ok(None);
    }
    let restored_at = journal::last_restore(view)?.map_or(at, |restore| restore.at);
    let Some(record) = nodes::node(view, &node)?.filter(|record| record.state == NodeState::Active) else {
        return Ok(None);
    };
    let is_from_backup = nodes::cert(view, &record.newest)?.is_none_or(|cert| cert.issued_at <= restored_at);
    Ok(is_from_backup.then_some(record))
}

/// Blocks the only id that `token` enrols, if a restore may have lost its record. Otherwise a join rule could enrol that id.
fn block_lost_id(change_set: &mut ChangeSet<'_>, token: &TokenRecord, reason: Reason) -> Result<(), Abort> {
    let view = change_set.view;
    if let Some(node) = lost_id(view, token)?
        && nodes::node(view, &node)?.is_none_or(|record| record.state != NodeState::Active)
        && blocks::block(view, &BlockTarget::Id(node.clone()))?.is_none()
        && let Some(block) = blocks::block_for_id(change_set, &node, reason)?
    {
        blocks::put_block(change_set, &block);
    }
    Ok(())
}

pub fn renew_selected(change_set: &mut ChangeSet<'_>, selection: Selection) -> Result<(), Abort> {
    let (nodes, mut certs) = select_holders(change_set, selection)?;
    if selection == Selection::Services {
        let mut of_workers = apps::live_service_certs(change_set.view, change_set.at)?;
        of_workers.retain(|cert| cert.holder.parent().is_some());
        if !of_workers.is_empty() {
            change_set.wake_watchers();
        }
        certs.extend(of_workers);
    }
    for node in nodes {
        change_set.change(Change::Direct { node: node.identity, directive: Directive::RenewNow });
    }
    for cert in certs.into_iter().filter(|cert| cert.replaced_by.is_none()) {
        let record = ServiceCert { renewal_requested_at: Some(change_set.at), ..cert };
        change_set.put(SERVICE_CERTS.at(record.cert), &record);
    }
    Ok(())
}

fn select_holders(change_set: &ChangeSet<'_>, selection: Selection) -> Result<Selected, Abort> {
    match selection {
        Selection::Token(token) if AnyToken::read(change_set.view, &token)?.is_none() => {
            return Err(Refusal::UnknownToken { token }.into());
        }
        Selection::Account(account) if apps::service_account(change_set.view, &account)?.is_none() => {
            return Err(ServiceRefusal::UnknownAccount { account }.into());
        }
        _ => {}
    }
    let mut nodes = Vec::new();
    let mut certs = Vec::new();
    for holder in nodes::holders(change_set.view, change_set.at)? {
        match holder {
            _ if !holder.is_selected(selection) => {}
            Holder::Node(_, node) => nodes.push(node),
            Holder::Service(cert) => certs.push(cert),
            Holder::Adopted(_) => {}
        }
    }
    Ok((nodes, certs))
}
