//! Records what happened after the backup from which the cluster was restored.

use certus_pki::defaults::BACKDATE;
use certus_pki::renewal::overdue_at;
use certus_pki::{Change, Epoch, Feature, Grant, Reason, Role, Sha256, SpiffeId, TokenId, UnixTime};
use certus_subjects::apps::{self, REVOKED_SERVICE_KEYS, ServiceAccount};
use certus_subjects::blocks::{self, BlockTarget};
use certus_subjects::cluster::replay;
use certus_subjects::decision::{Abort, ChangeSet, Refusal};
use certus_subjects::journal::{
    self, Allowance, CertOrigin, Hold, LAST_COMMITTED, LastCommitted, RECEIPTS, RETURNED, Receipt, Restore,
    Withdrawal, Witness, confirm_admin, put_restore,
};
use certus_subjects::nodes::{self, CertRecord, IssueReason, NodeRecord, NodeState, require_grant};
use certus_subjects::rules::{self, ADMISSIONS, ADMITTED_UNTIL, Admission};
use certus_subjects::settings::WEBHOOK;
use certus_subjects::tables::Slash;
use certus_subjects::tokens::{self, AnyToken, TERMS, Terms, TokenRecord, narrow};
use certus_subjects::{issuers, suspensions};

use super::{VerifiedUnrecorded, put_revoked, recordable, unrecorded};
use crate::command::UnrecordedCert;
use crate::incidents;

/// Records a certificate as the newest of its node. An unrecorded issuer has no manager, so it is added as retiring.
pub(crate) fn record_chain(
    change_set: &mut ChangeSet<'_>,
    chain: &[Vec<u8>],
    grant: Grant,
    by: &SpiffeId,
) -> Result<(), Abort> {
    require_grant(change_set.view, by, Grant::Admin)?;
    let (found, identity, former) = recordable(change_set.view, change_set.at, chain)?;
    let VerifiedUnrecorded { cert, leaf, new_issuer, .. } = found;
    let grant = if identity.role == Role::Client { grant } else { Grant::None };
    if identity == *by {
        return Err(Refusal::mismatch("certificate", "that of another node", by).into());
    }
    let entries =
        journal::about(change_set.view, &Withdrawal::Grant { node: identity.clone(), grant }.subject())?;
    if let Some(Withdrawal::Grant { grant: lowered, .. }) = entries.last().map(|entry| &entry.withdrawal)
        && *lowered < grant
    {
        return Err(Refusal::out_of_bounds(
            "permission level",
            format!("at most {lowered}: it was lowered after the backup"),
            grant,
        )
        .into());
    }
    if let Some(issuer) = new_issuer {
        let issuer = issuers::put_issuer(change_set, issuer);
        change_set.change(Change::IssuerAdded(issuer));
    }
    if let Some(former) = &former {
        nodes::release(change_set, former, grant)?;
    }
    if let Some(ended) = blocks::block(change_set.view, &BlockTarget::Id(identity.clone()))? {
        blocks::end_block(change_set, ended, by);
    }
    // Connections that use the node's earlier certificates stay valid with this certificate, unless the node was revoked in
    // between.
    let mut admitted_at =
        former.as_ref().filter(|former| former.state == NodeState::Active).map(|former| former.admitted_at);
    let mut admitted_by = former.and_then(|former| former.admitted_by);
    // A node that a join rule has enrolled still needs a JWT to renew.
    let mut admission = rules::admission(change_set.view, &identity)?;
    if let Some(receipt) = journal::recorded_receipt(change_set.view, &identity, &cert)? {
        change_set.delete(RECEIPTS.at((Slash(&identity), cert)));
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
        admitted_at: admitted_at.unwrap_or(change_set.at),
        admitted_by,
        ..NodeRecord::new(identity.clone(), grant, leaf.sans.clone(), cert, change_set.at)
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
    nodes::issue(change_set, &record, &node);
    confirm_admin(change_set, &node)?;
    if let Some(admission) = admission {
        change_set.put(ADMISSIONS.at(&node.identity), &Admission { is_released: false, ..admission });
        change_set.mark(ADMITTED_UNTIL.at((record.not_after, &node.identity)));
    }
    Ok(())
}

/// Records a receipt's join token as revoked. Its nodes get only what the database, the receipt and the journal all allow.
fn record_token(change_set: &mut ChangeSet<'_>, token: TokenRecord, terms: Terms) -> Result<TokenId, Abort> {
    let (view, id) = (change_set.view, token.token);
    let of_receipt = Allowance { terms, names: token.sans.clone(), ranges: Vec::new() };
    let mut limits = vec![of_receipt.clone()];
    for entry in journal::about(view, &Withdrawal::subject_of_token(&id))? {
        if let Withdrawal::Token { gives, .. } = entry.withdrawal {
            limits.push(gives);
        }
    }
    let (token, own) = match AnyToken::read(view, &id)? {
        Some(known) => (known.clone(), tokens::allowance(view, known)?),
        None => {
            let closed = TokenRecord { revoked_at: token.revoked_at.or(Some(change_set.at)), ..token };
            change_set.put_token(&closed);
            change_set.put(TERMS.at(&id), &of_receipt.terms);
            (AnyToken::Node(closed), of_receipt)
        }
    };
    // A lifetime above the cluster's may exceed what the issuers' validity was planned for.
    let longest = Some(change_set.cluster.longest_lifetime());
    if own.terms.leaf_lifetime > longest {
        limits
            .push(Allowance { terms: Terms { leaf_lifetime: longest, ..own.terms.clone() }, ..own.clone() });
    }
    narrow(change_set, token, own, &limits)?;
    Ok(id)
}

/// Records the receipts that a node has reported with its journal. Certificates from before a block, a revocation or a
/// replacement of their worker are revoked at once.
pub(crate) fn record_witness(
    change_set: &mut ChangeSet<'_>,
    witness: Option<&Witness>,
    receipts: &[Receipt],
    by: &SpiffeId,
) -> Result<(), Abort> {
    change_set.require_manager(by)?;
    let (view, at) = (change_set.view, change_set.at);
    // The receipt of a worker's newest own certificate names the token or rule on which all its certificates depend.
    let mut withdrawn = std::collections::BTreeMap::new();
    if replay::has(view, Feature::HandOver)? {
        let mut own: Vec<&Receipt> = receipts.iter().filter(|receipt| receipt.origin.is_own()).collect();
        own.sort_by_key(|receipt| receipt.issued_at);
        for receipt in own {
            withdrawn.insert(&receipt.node, journal::withdrawn_origin(view, receipt)?);
        }
    }
    for receipt in receipts {
        if !journal::lacks_receipt(view, receipt, at)? {
            continue;
        }
        let Receipt { node, cert, issued_at, not_after, .. } = receipt.clone();
        let blocked =
            blocks::block(view, &BlockTarget::Id(node.clone()))?.map(|block| (block.at, block.reason));
        let record = nodes::node(view, &node)?;
        let token = record.as_ref().and_then(|record| record.admitted_by);
        let has_lost_right = journal::is_dependent_withdrawn(view, receipt, token)?;
        let revoked = record.and_then(|record| match record.state {
            NodeState::Revoked { at, reason } => Some((at, reason)),
            NodeState::Active => None,
        });
        match blocked
            .into_iter()
            .chain(revoked)
            .chain(journal::past_withdrawal(view, &node, issued_at)?)
            .find(|(since, _)| issued_at < *since)
            .map(|(_, reason)| reason)
            .or(withdrawn.get(&node).copied().flatten())
            .or(has_lost_right.then_some(Reason::PrivilegeWithdrawn))
        {
            Some(reason) => change_set.revoke_now(cert, not_after, reason),
            None => change_set.put(RECEIPTS.at((Slash(&node), cert)), receipt),
        }
    }
    if let Some((witness, restore)) = witness.zip(journal::last_restore(view)?) {
        change_set.mark(RETURNED.at((restore.generation, &witness.node)));
        put_restore(change_set, &Restore { witnesses: restore.witnesses_with(witness), ..restore });
    }
    Ok(())
}

/// Ends the suspension after a restore. Workers repeat their refused requests at the new revision.
pub(crate) fn approve(change_set: &mut ChangeSet<'_>, by: &SpiffeId) -> Result<(), Abort> {
    require_grant(change_set.view, by, Grant::Admin)?;
    if let Some(mut restore) = journal::last_restore(change_set.view)? {
        change_set.wake_watchers();
        restore.is_pending = false;
        restore.approved_revision = change_set.next_revision();
        // The operator who enrolled a manager could approve the restore, so the manager stays listed until its removal.
        restore.misused_by.retain(|node| node.role == Role::Manager);
        put_restore(change_set, &restore);
    }
    Ok(())
}

pub(crate) fn hold_operators(
    change_set: &mut ChangeSet<'_>,
    restored_by: Option<SpiffeId>,
    by: &SpiffeId,
) -> Result<(), Abort> {
    change_set.require_manager(by)?;
    if let Some(restore) = journal::last_restore(change_set.view)? {
        let earlier_gap = restore.hold.as_ref().and_then(|inherited| inherited.earlier_gap);
        let hold = Some(Hold {
            since: restore.at,
            restored_by,
            earlier_gap,
            confirmed: Vec::new(),
            confirmed_rules: Vec::new(),
        });
        put_restore(change_set, &Restore { hold, ..restore });
    }
    Ok(())
}

pub(crate) fn begin_drill(change_set: &mut ChangeSet<'_>, by: &SpiffeId) -> Result<(), Abort> {
    change_set.require_manager(by)?;
    if let Some(restore) = journal::last_restore(change_set.view)? {
        put_restore(change_set, &Restore { is_drill: true, ..restore });
    }
    change_set.delete(WEBHOOK);
    Ok(())
}

pub(crate) fn mark_unconfirmed(
    change_set: &mut ChangeSet<'_>,
    after: u64,
    since: UnixTime,
    by: &SpiffeId,
) -> Result<(), Abort> {
    change_set.require_manager(by)?;
    if let Some(restore) = journal::last_restore(change_set.view)? {
        let committed = Epoch { revision: after.min(restore.from.revision), ..restore.from };
        change_set.put(LAST_COMMITTED.at(restore.generation), &LastCommitted { epoch: committed });
        put_restore(change_set, &Restore { data_at: restore.data_at.min(since), ..restore });
    }
    Ok(())
}

/// Revokes a certificate of any kind that is not in the database.
pub(crate) fn revoke_chain(
    change_set: &mut ChangeSet<'_>,
    chain: &[Vec<u8>],
    reason: Reason,
    by: &SpiffeId,
) -> Result<(), Abort> {
    let VerifiedUnrecorded { cert, leaf, node, .. } = unrecorded(change_set.view, change_set.at, chain)?;
    if let Some(node) = node.as_ref().filter(|node| node.role == Role::Client)
        && replay::has(change_set.view, Feature::Journal)?
    {
        require_grant(change_set.view, by, nodes::grant_of(change_set.view, node)?)?;
    }
    let key_hash = leaf.key_hash();
    let not_after = leaf.not_after;
    match node {
        Some(node) => put_revoked(change_set, &UnrecordedCert { cert, node, key_hash, not_after }, reason),
        None => change_set.revoke_now(cert, not_after, reason),
    }
    if reason == Reason::KeyCompromise {
        change_set.put(REVOKED_SERVICE_KEYS.at(key_hash), &cert);
    }
    apps::revoke_stolen_keys(change_set, &[key_hash], reason, &[])
}

/// Adds a salt, because a manager was compromised before the restore. The attacker can decrypt the backups and derive from the
/// old salts the OCSP responder's key and every EAB key. So any account created since the restore may be the attacker's.
pub(super) fn replace_secrets(change_set: &mut ChangeSet<'_>, salt: Sha256) -> Result<(), Abort> {
    if let Some(restore) = journal::last_restore(change_set.view)? {
        if tokens::close_matching(change_set, |token| matches!(token, AnyToken::Service(_)))? > 0 {
            incidents::tokens_closed(change_set)?;
        }
        let is_new = |account: &ServiceAccount| account.created_at >= restore.at;
        if apps::accounts(change_set.view)?.iter().any(is_new) {
            suspensions::open_for_restore(change_set, restore.at)?;
            apps::suspend_accounts(change_set, is_new)?;
        }
        if restore.salted.is_none() {
            let salted = Some((change_set.at, change_set.cluster.salts().len() as u64));
            put_restore(change_set, &Restore { salted, ..restore });
        }
    }
    change_set.change_life_cycle(|state| state.salts.push(salt));
    journal::disown_backups(change_set)
}
