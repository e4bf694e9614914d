//! Records what happened after the backup from which the cluster was restored.

use std::collections::BTreeSet;

use certus_pki::defaults::BACKDATE;
use certus_pki::renewal::overdue_at;
use certus_pki::{Change, Feature, Grant, IssuerRef, KeptTrust, Reason, Revocation, Role, SpiffeId, TokenId};

use crate::command::UnrecordedCert;
use crate::decide::{ChangeSet, admit, block, genesis, journal, restore, withdraw};
use crate::plan::{self, Abort, VerifiedUnrecorded, require_grant};
use crate::read::{self, AnyToken};
use crate::record::{
    Admission, AdoptedCert, Allowance, BlockTarget, CertOrigin, CertRecord, IssueReason, NodeRecord,
    NodeState, Receipt, Restore, Terms, TokenRecord, Withdrawal, Witness,
};
use crate::refusal::Refusal;
use crate::store::Table;
use crate::tables::{META_WEBHOOK, key};

/// Makes a certificate the newest one of its node. An issuer that is not on record has no manager, so it retires.
pub(super) fn record_chain(
    change_set: &mut ChangeSet<'_>,
    chain: &[Vec<u8>],
    grant: Grant,
    by: &SpiffeId,
) -> Result<(), Abort> {
    require_grant(change_set.view, by, Grant::Admin)?;
    let (found, identity, former) = plan::recordable(change_set.view, change_set.at, chain)?;
    let VerifiedUnrecorded { cert, leaf, new_issuer, .. } = found;
    let grant = if identity.role == Role::Client { grant } else { Grant::None };
    if identity == *by {
        return Err(Refusal::mismatch("certificate", "that of another node", by).into());
    }
    let entries = read::journal::about(
        change_set.view,
        &Withdrawal::Grant { node: identity.clone(), grant }.subject(),
    )?;
    if let Some(Withdrawal::Grant { grant: lowered, .. }) = entries.last().map(|entry| &entry.withdrawal)
        && *lowered < grant
    {
        return Err(Refusal::out_of_bounds(
            "grant",
            format!("at most {lowered}: it was lowered after the backup"),
            grant,
        )
        .into());
    }
    if let Some(issuer) = new_issuer {
        let issuer = genesis::put_issuer(change_set, issuer);
        change_set.change(Change::IssuerAdded(issuer));
    }
    if let Some(former) = &former {
        admit::release(change_set, former, grant)?;
    }
    if let Some(ended) = read::block(change_set.view, &BlockTarget::Id(identity.clone()))? {
        block::end(change_set, ended, by);
    }
    // Connections with its earlier certificates follow this certificate, unless the node was revoked in
    // between.
    let mut admitted_at =
        former.as_ref().filter(|former| former.state == NodeState::Active).map(|former| former.admitted_at);
    let mut admitted_by = former.and_then(|former| former.admitted_by);
    // A node that a rule has admitted still needs a token to renew.
    let mut admission = read::admission(change_set.view, &identity)?;
    if let Some(receipt) = read::journal::recorded_receipt(change_set.view, &identity, &cert)? {
        change_set.delete(Table::Meta, key::receipt(&identity, &cert));
        match receipt.origin {
            CertOrigin::Rule(own) => (admission, admitted_by) = (Some(own), None),
            CertOrigin::Token { admitted_at: at, token } => {
                (admission, admitted_at) = (None, Some(at));
                admitted_by =
                    token.map(|(token, terms)| record_token(change_set, token, terms)).transpose()?;
            }
            CertOrigin::Program(_) | CertOrigin::Workload(_) => {}
        }
    }
    let node = NodeRecord {
        identity: identity.clone(),
        grant,
        state: NodeState::Active,
        sans: leaf.sans.clone(),
        newest: cert,
        previous: None,
        admitted_at: admitted_at.unwrap_or(change_set.at),
        admitted_by,
        window_from: change_set.at,
        window_count: 1,
    };
    let record = CertRecord {
        cert,
        node: identity,
        issued_at: change_set.at,
        not_after: leaf.not_after,
        key_hash: leaf.key_hash(),
        renew_by: overdue_at(leaf.not_before.plus(BACKDATE), leaf.not_after),
        how: IssueReason::Joined,
        revoked: None,
        der: leaf.der,
    };
    admit::issue(change_set, &record, &node);
    if let Some(admission) = admission {
        change_set.put(
            Table::Meta,
            key::admission(&node.identity),
            &Admission { is_released: false, ..admission },
        );
        change_set.mark(Table::Meta, key::admitted_until(record.not_after, &node.identity));
    }
    Ok(())
}

/// Records the token of a receipt, closed. Its holders get no more than the record, the receipt and the journal give.
fn record_token(change_set: &mut ChangeSet<'_>, token: TokenRecord, terms: Terms) -> Result<TokenId, Abort> {
    let (view, id) = (change_set.view, token.token);
    let of_receipt = Allowance { terms, names: token.sans.clone(), ranges: Vec::new() };
    let mut limits = vec![of_receipt.clone()];
    let subject = Withdrawal::Token { token: id, is_revoked: false, gives: of_receipt.clone() }.subject();
    for entry in read::journal::about(view, &subject)? {
        if let Withdrawal::Token { gives, .. } = entry.withdrawal {
            limits.push(gives);
        }
    }
    let (token, own) = match AnyToken::read(view, &id)? {
        Some(known) => (known.clone(), journal::allowance(view, known)?),
        None => {
            let closed = TokenRecord { revoked_at: token.revoked_at.or(Some(change_set.at)), ..token };
            change_set.put_token(&closed);
            change_set.put(Table::Meta, key::terms(&id), &of_receipt.terms);
            (AnyToken::Node(closed), of_receipt)
        }
    };
    // A lifetime above the cluster's may be longer than its issuers are planned for.
    let longest = Some(change_set.cluster.longest_lifetime());
    if own.terms.leaf_lifetime > longest {
        limits
            .push(Allowance { terms: Terms { leaf_lifetime: longest, ..own.terms.clone() }, ..own.clone() });
    }
    super::allowance::narrow(change_set, token, own, &limits)?;
    Ok(id)
}

/// Records what a node has returned beside withdrawals. The certificates of a blocked or revoked worker are revoked at once.
pub(super) fn record_witness(
    change_set: &mut ChangeSet<'_>,
    witness: Option<&Witness>,
    receipts: &[Receipt],
    by: &SpiffeId,
) -> Result<(), Abort> {
    change_set.require_manager(by)?;
    let (view, at) = (change_set.view, change_set.at);
    for receipt in receipts {
        if !read::journal::lacks_receipt(view, receipt, at)? {
            continue;
        }
        let Receipt { node, cert, issued_at, not_after, .. } = receipt.clone();
        let blocked =
            read::block(view, &BlockTarget::Id(node.clone()))?.map(|block| (block.at, block.reason));
        let revoked = read::node(view, &node)?.and_then(|record| match record.state {
            NodeState::Revoked { at, reason } => Some((at, reason)),
            NodeState::Active => None,
        });
        match blocked.into_iter().chain(revoked).find(|(since, _)| issued_at < *since) {
            Some((_, reason)) => change_set.put_revocation(Revocation { cert, at, reason, not_after }),
            None => change_set.put(Table::Meta, key::receipt(&node, &cert), receipt),
        }
    }
    if let Some((witness, restore)) = witness.zip(read::journal::last_restore(view)?) {
        change_set.mark(Table::Meta, key::returned(restore.generation, &witness.node));
        put_restore(change_set, &Restore { witnesses: restore.witnesses_with(witness), ..restore });
    }
    Ok(())
}

/// Ends the suspension after a restore. Workers repeat their refused requests at the new revision.
pub(super) fn approve(change_set: &mut ChangeSet<'_>, by: &SpiffeId) -> Result<(), Abort> {
    require_grant(change_set.view, by, Grant::Admin)?;
    if let Some(restore) = read::journal::last_restore(change_set.view)? {
        change_set.wake_watchers();
        // Its operator could approve, so a manager stays until its removal.
        let misused_by =
            restore.misused_by.iter().filter(|node| node.role == Role::Manager).cloned().collect();
        put_restore(
            change_set,
            &Restore {
                is_pending: false,
                approved_revision: change_set.next_revision(),
                misused_by,
                ..restore
            },
        );
    }
    Ok(())
}

pub(super) fn hold_operators(
    change_set: &mut ChangeSet<'_>,
    restored_by: Option<SpiffeId>,
    by: &SpiffeId,
) -> Result<(), Abort> {
    change_set.require_manager(by)?;
    if let Some(restore) = read::journal::last_restore(change_set.view)? {
        put_restore(change_set, &Restore { holds_operators: true, restored_by, ..restore });
    }
    Ok(())
}

pub(super) fn begin_drill(change_set: &mut ChangeSet<'_>, by: &SpiffeId) -> Result<(), Abort> {
    change_set.require_manager(by)?;
    if let Some(restore) = read::journal::last_restore(change_set.view)? {
        put_restore(change_set, &Restore { is_drill: true, ..restore });
    }
    change_set.delete(Table::Meta, META_WEBHOOK.to_vec());
    Ok(())
}

pub(super) fn put_restore(change_set: &mut ChangeSet<'_>, restore: &Restore) {
    change_set.put(Table::Meta, key::restore(restore.generation), restore);
}

/// Revokes a certificate of any kind that is not on record.
pub(super) fn revoke_chain(
    change_set: &mut ChangeSet<'_>,
    chain: &[Vec<u8>],
    reason: Reason,
) -> Result<(), Abort> {
    let VerifiedUnrecorded { cert, leaf, node, .. } =
        plan::unrecorded(change_set.view, change_set.at, chain)?;
    let key_hash = leaf.key_hash();
    let not_after = leaf.not_after;
    match node {
        Some(node) => {
            restore::put_revoked(change_set, &UnrecordedCert { cert, node, key_hash, not_after }, reason)
        }
        None => change_set.put_revocation(Revocation { cert, at: change_set.at, reason, not_after }),
    }
    if reason == Reason::KeyCompromise {
        change_set.put(Table::Meta, key::service_revoked_key(&key_hash), &cert);
    }
    withdraw::stolen_keys(change_set, &[key_hash], reason, &[])
}

/// Records revocations and distrusted issuers that nodes have kept. Skips what is on record.
pub(super) fn confirm_kept(
    change_set: &mut ChangeSet<'_>,
    revocations: &[Revocation],
    distrusted: &[IssuerRef],
    by: &SpiffeId,
) -> Result<(), Abort> {
    require_grant(change_set.view, by, Grant::Admin)?;
    let kept =
        KeptTrust::default().with_revocations(revocations.to_vec()).with_distrusted(distrusted.to_vec());
    let kept = plan::unconfirmed(change_set.view, change_set.at, &kept)?;
    // Nodes report only the issuers that sign node certificates. A thief of one has all keys of that manager.
    let is_named =
        |issuer: &read::IssuerView| kept.distrusted.iter().any(|named| named.key_hash == issuer.key_hash);
    let issuers = read::all_issuers(change_set.view, change_set.at)?;
    let members: BTreeSet<u64> =
        issuers.iter().filter(|issuer| is_named(issuer)).filter_map(|issuer| issuer.member).collect();
    let ended = withdraw::issuers(change_set, |issuer| {
        is_named(issuer) || issuer.member.is_some_and(|member| members.contains(&member))
    })?;
    for issuer in kept.distrusted.iter().filter(|issuer| !ended.contains(&issuer.key_hash)) {
        change_set.put(Table::Meta, key::unrecorded_distrusted(&issuer.key_hash), issuer);
        change_set.change(Change::IssuerRemoved(issuer.key_hash));
    }
    let (mut revoked, mut operators) = (BTreeSet::new(), Vec::new());
    for revocation in kept.revocations {
        let Revocation { cert, reason, .. } = revocation;
        if let Some(record) = read::cert(change_set.view, &cert)? {
            for record in with_renewals(change_set, record, &revocation)? {
                if revoked.insert(record.cert) {
                    change_set.revoke(&record, reason);
                    operators.extend(withdraw_operator(change_set, &record, reason, by)?);
                    if read::node(change_set.view, &record.node)?
                        .is_some_and(|node| node.newest == record.cert)
                    {
                        withdraw::dependents(change_set, &record.node, reason)?;
                    }
                }
            }
        } else if !revoked.insert(cert) {
            continue;
        } else if let Some(record) = read::service_cert(change_set.view, &cert)? {
            withdraw::service_cert(change_set, record, reason);
        } else if let Some(record) = read::adopted_cert(change_set.view, &cert)? {
            change_set.put_revocation(Revocation {
                cert,
                at: change_set.at,
                reason,
                not_after: record.not_after,
            });
            let record = AdoptedCert { revoked: Some((change_set.at, reason)), ..record };
            change_set.put(Table::Meta, key::adopted_cert(&cert), &record);
        } else {
            // Nodes take the time of the newest revocation for the cluster's time, so a report must not choose it.
            change_set.put_revocation(Revocation { at: change_set.at, ..revocation });
        }
    }
    match read::journal::last_restore(change_set.view)? {
        Some(restore) => {
            let operators = operators.iter().map(|operator| &operator.identity);
            super::misuse::undo_changes(change_set, operators, Grant::None, restore.at..=change_set.at)
                .map(drop)
        }
        None => Ok(()),
    }
}

/// Withdraws an operator whose newest certificate is revoked. Returns her record if what she has done with the restored
/// managers is still to be undone.
fn withdraw_operator(
    change_set: &mut ChangeSet<'_>,
    revoked: &CertRecord,
    reason: Reason,
    by: &SpiffeId,
) -> Result<Option<NodeRecord>, Abort> {
    let node = &revoked.node;
    let record = read::node(change_set.view, node)?.filter(|record| record.newest == revoked.cert);
    let Some(record) = record.filter(|_| node.role == Role::Client && node != by) else { return Ok(None) };
    if reason == Reason::KeyCompromise {
        return super::compromise::operator(change_set, node, by).map(|()| None);
    }
    withdraw::tokens_above(change_set, node, Grant::None)?;
    Ok(Some(record))
}

/// Returns a revoked certificate, and those that its holder has got for it from the restored managers.
fn with_renewals(
    change_set: &ChangeSet<'_>,
    record: CertRecord,
    revocation: &Revocation,
) -> Result<Vec<CertRecord>, Abort> {
    let mut later = read::live_certs(change_set.view, &record.node, change_set.at)?;
    later.retain(|later| later.cert != record.cert && later.issued_at >= record.issued_at);
    // Any other certificate began another line of keys, or had replaced this one before its revocation.
    let is_renewal =
        |later: &CertRecord| later.how == IssueReason::Renewed && later.issued_at >= revocation.at;
    // The certificate before the newest can renew too, unless the record shows that the newest has done so.
    if let [successor, next, ..] = &later[..]
        && successor.how == IssueReason::Renewed
        && !is_renewal(successor)
        && is_renewal(next)
        && read::uses(change_set.view, Feature::Journal)?
        && read::node(change_set.view, &record.node)?
            .is_some_and(|node| node.previous != Some(successor.cert))
    {
        later.remove(0);
    }
    Ok([record].into_iter().chain(later.into_iter().take_while(is_renewal)).collect())
}
