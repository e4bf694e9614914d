//! Reapplies the journal entries that a restore has lost, such as revocations and blocks. It only ever lowers rights.
//!
//! A node may report an entry long after the restore. So each entry also revokes what its subject has obtained meanwhile.

use certus_pki::{Grant, Lifetime, NodeSubject, Reason, Role, Sha256, SpiffeId, UnixTime};
use certus_subjects::blocks::{self, AddressClaims, Block, BlockTarget, NameSource, Unproven, add_sources};
use certus_subjects::cluster::{CONSTANTS, ClusterConstants, replay};
use certus_subjects::decision::{Abort, ChangeSet, Refusal};
use certus_subjects::journal::{self, JournalEntry, RevokedHolders, Withdrawal};
use certus_subjects::nodes::{self, CertRecord, IssueReason, NODES, NodeRecord, NodeState};
use certus_subjects::settings::{self, POLICY, Policy, Settings};
use certus_subjects::tokens::{self, TokenRecord};
use certus_subjects::{apps, issuers, managers, roots, rules, suspensions};

use super::{
    ids_of, recover_account, recover_admission_rule, recover_removal, recover_revocation, recover_signature,
    recover_token, recover_workload_rule, replace_secrets, revoke_kept, undo_changes,
};
use crate::incidents;

pub(super) const REASON: Reason = Reason::PrivilegeWithdrawn;

pub(crate) fn recover_withdrawal(
    change_set: &mut ChangeSet<'_>,
    entry: &JournalEntry,
    reporter: &SpiffeId,
    salt: Sha256,
    by: &SpiffeId,
) -> Result<(), Abort> {
    change_set.require_manager(by)?;
    let view = change_set.view;
    let (Some(mut head), true) = (journal::head(view)?, journal::lacks(view, entry)?) else {
        return Err(Refusal::AlreadyExists { what: "this recovered change".to_owned() }.into());
    };
    let mut later =
        journal::restores(view)?.into_iter().filter(|restore| restore.generation > entry.epoch.generation);
    let lost_at = later.next().map_or(entry.at, |restore| restore.at);
    let (mut needs_admin, mut is_routine, mut has_distrusted) = (false, false, false);
    match &entry.withdrawal {
        Withdrawal::Block { block: None, .. }
        | Withdrawal::Id { is_lost: false, .. }
        | Withdrawal::Report { .. } => {}
        Withdrawal::Id { node, subject, is_lost: true } => {
            blocks::take_id(change_set, node, subject);
            // The subject may have joined again since the restore.
            let holds_it =
                rules::admission(view, node)?.is_some_and(|admission| admission.subject == *subject);
            let until = if holds_it { change_set.at.plus(Lifetime::from_secs(1)) } else { entry.at };
            end_keys(change_set, node, until, lost_at)?;
        }
        Withdrawal::Block { block: Some(block), .. } => {
            if matches!(&block.target, BlockTarget::Id(id) if id.role == Role::Manager && block.reason == Reason::KeyCompromise)
            {
                replace_secrets(change_set, salt)?;
            }
            set_block(change_set, block, lost_at)?;
        }
        Withdrawal::UserNames { source } => {
            is_routine = !(blocks::infers(view)? && name_source(change_set, source, lost_at)?)
        }
        Withdrawal::Keys { node } => {
            journal::revoke_by_receipt(change_set, Some(node), Reason::Superseded, |receipt| {
                receipt.issued_at < entry.at
            })?;
            end_keys(change_set, node, entry.at, lost_at)?
        }
        Withdrawal::Grant { node, grant } => lower_grant(change_set, node, *grant, lost_at)?,
        Withdrawal::AdmissionRule { name, left } => {
            needs_admin = recover_admission_rule(change_set, entry, name, left.as_ref(), lost_at)?
        }
        Withdrawal::WorkloadRule { workload, nodes, left } => {
            needs_admin = recover_workload_rule(change_set, entry, workload, nodes, left.as_ref(), lost_at)?
        }
        Withdrawal::Account { account: id, left } => recover_account(change_set, id, left.as_ref(), lost_at)?,
        Withdrawal::Token { token: id, is_revoked, gives } => {
            recover_token(change_set, id, *is_revoked, gives, lost_at)?
        }
        Withdrawal::Holders { token, reason, by } => holders(
            change_set,
            token,
            &RevokedHolders { reason: *reason, by: by.clone(), at: entry.at },
            lost_at,
        )?,
        Withdrawal::Settings { leaf_lifetime, operator_lifetime, recover_within, has_role } => {
            settings(change_set, *leaf_lifetime, *operator_lifetime, *recover_within)?;
            if *has_role && settings::node_subject(view)? == NodeSubject::Id {
                settings::set_node_subject(change_set, true, by)?;
            }
        }
        Withdrawal::AdoptedCa { root } => {
            if roots::adopted_ca(view)?.is_some_and(|adopted| Some(Sha256::of(&adopted.root_der)) != *root) {
                roots::end_adopted_trust(change_set)?;
            }
        }
        Withdrawal::Issuer { issuer, .. } => {
            // The journal entry that blocked the issuer's manager is gone if that id has joined again.
            replace_secrets(change_set, salt)?;
            incidents::distrust_issuers(change_set, &[*issuer])?;
        }
        Withdrawal::Signed { issuer, owner, certs } => {
            issuers::recover_issuer_certs(change_set, issuer, owner, certs)?;
            is_routine = true;
            if suspensions::all_incidents(view)?
                .iter()
                .any(|incident| incident.is_of_manager() && incident.at >= lost_at)
            {
                has_distrusted = incidents::distrust_lost(change_set)?;
            }
        }
        Withdrawal::RootEnded { root, .. } => match roots::root_rotation(view)? {
            Some(rotation) if rotation.replaced == Some(*root) => {
                roots::end_former_root(change_set, &rotation.signing)?
            }
            _ => needs_admin = roots::root(view, root)?.is_some_and(|root| root.active),
        },
        Withdrawal::Signature { signature, is_installed } => {
            recover_signature(change_set, signature, *is_installed, entry.epoch)?
        }
        Withdrawal::SignaturesRemoved { epoch } => recover_removal(change_set, *epoch)?,
        Withdrawal::SignatureRevoked { id, is_revoked } => {
            recover_revocation(change_set, id, *is_revoked, entry.epoch)?
        }
        Withdrawal::Revocations { revocations, .. } => revoke_kept(change_set, revocations, None)?,
        Withdrawal::Root { signing } => {
            needs_admin = roots::root(view, signing)?.is_none_or(|root| !root.active)
        }
    }
    // An id may have passed to another key since. The new owner must not be told that it was removed.
    change_set.drop_directives();
    // An outdated worker may have reported an entry that this entry cancels. Only an admin can give that right back.
    let approved = journal::last_restore(view)?.map_or(0, |restore| restore.approved_revision);
    let cancelled = journal::row(view, &entry.withdrawal.subject(), entry.epoch.generation)?;
    let gives_back = matches!(
        entry.withdrawal,
        Withdrawal::Block { .. } | Withdrawal::Id { .. } | Withdrawal::Grant { .. }
    );
    needs_admin |=
        cancelled.is_some_and(|row| row.returned_by.is_some() && (gives_back || row.position > approved));
    let returned_by = (needs_admin || !is_routine && !change_set.rows().is_empty()).then(|| reporter.clone());
    incidents::withdrawal_returned(change_set, &entry.withdrawal, lost_at)?;
    // Journals what an incident has revoked: another restore would lose the audit log from which that is derived.
    let mut anew = if change_set.incident.is_some() || has_distrusted {
        journal::withdrawals(change_set, &mut head)?
    } else {
        Vec::new()
    };
    // A later entry of the lost generation can cancel only the reported entry.
    anew.retain(|other| {
        other.withdrawal.subject() != entry.withdrawal.subject()
            || matches!(other.withdrawal, Withdrawal::Revocations { .. })
    });
    let entries = anew
        .into_iter()
        .map(|other| (other, returned_by.clone()))
        .chain([(entry.clone(), returned_by.clone())]);
    Ok(journal::append(change_set, head, entries.collect())?)
}

pub(super) fn active(change_set: &ChangeSet<'_>, node: &SpiffeId) -> Result<Option<NodeRecord>, Abort> {
    let record = nodes::node(change_set.view, node)?.filter(|_| !change_set.revoked_nodes.contains(node));
    Ok(record.filter(|record| record.state == NodeState::Active))
}

fn set_block(change_set: &mut ChangeSet<'_>, block: &Block, lost_at: UnixTime) -> Result<(), Abort> {
    let view = change_set.view;
    let mut block = block.clone();
    // The person's first login may have come between the restore and this entry.
    if let BlockTarget::Address(address) = &block.target
        && replay::has(view, certus_pki::Feature::StrictBlocks)?
    {
        let mut found = blocks::subjects_with(view, address)?;
        found.retain(|subject| !block.subjects.contains(subject));
        block.subjects.extend(found);
    }
    let known = blocks::block(view, &block.target)?;
    let subjects =
        block.subjects.iter().chain(known.iter().flat_map(|known| &known.subjects)).cloned().collect();
    let mut suspects = ids_of(view, &Block { subjects, ..block.clone() })?;
    // The block would have refused these logins too, except that of the admin who set it.
    let required = known.as_ref().map_or(block.required, |known| block.required.without(known.required));
    if required != AddressClaims::NONE && blocks::infers(view)? {
        let lost = Block { required, ..block.clone() };
        let mut hidden = blocks::authors_without_address(view, &lost)?;
        hidden.extend(
            blocks::logins_without_address(view, &lost, change_set.at)?.into_iter().map(|node| node.identity),
        );
        suspects.extend(hidden.into_iter().filter(|node| *node != block.by));
    }
    undo_changes(change_set, &suspects, Grant::None, lost_at..=change_set.at)?;
    if let Some(known) = known {
        block.subjects.retain(|subject| !known.subjects.contains(subject));
        block.required = block.required.with(known.required);
        if block.subjects.is_empty()
            && block.required == known.required
            && !blocks::adds_compromise(change_set, &known, block.reason)?
        {
            return Ok(());
        }
        if blocks::adds_compromise(change_set, &block, known.reason)? {
            block.reason = known.reason;
        }
        block.subjects.extend(known.subjects);
        block.is_person |= known.is_person;
    }
    if let BlockTarget::Id(id) = &block.target {
        let token = active(change_set, id)?
            .filter(|node| node.admitted_at > block.at)
            .and_then(|node| node.admitted_by);
        let token = token.map(|token| tokens::token(view, &token)).transpose()?.flatten();
        // Only a removal revokes a manager, and a join token that replaces the id would have removed the block.
        if managers::manager(view, id)?.is_some() {
            return Ok(());
        }
        if token.is_some_and(|token| token.replace && token.names(id)) {
            return incidents::block_overtaken(change_set, id);
        }
    }
    blocks::enforce(change_set, &block).map(drop)
}

/// Returns true if the source invalidates logins, or if a join rule's OIDC client does not receive the source's user names.
fn name_source(
    change_set: &mut ChangeSet<'_>,
    source: &NameSource,
    lost_at: UnixTime,
) -> Result<bool, Abort> {
    let Unproven { logins, authors: mut suspects } =
        add_sources(change_set, std::slice::from_ref(source), true)?;
    suspects.extend(logins.iter().map(|node| node.identity.clone()));
    undo_changes(change_set, &suspects, Grant::None, lost_at..=change_set.at)?;
    blocks::log_out(change_set, logins)?;
    let mut sources = blocks::name_sources(change_set.view)?;
    sources.all.push(source.clone());
    let rules = blocks::login_rules(change_set.view)?;
    Ok(!suspects.is_empty()
        || rules.iter().flat_map(|rule| sources.missed_by(rule)).any(|missed| missed == source))
}

/// Revokes the certificates of a node that was enrolled before `at`, including an expired certificate that could renew.
fn end_keys(
    change_set: &mut ChangeSet<'_>,
    node: &SpiffeId,
    at: UnixTime,
    lost_at: UnixTime,
) -> Result<(), Abort> {
    let view = change_set.view;
    let mut certs = nodes::live_certs(view, node, change_set.at)?;
    // An admin may have recorded the replacement key. That key stays valid, and the old keys were read-only from then on.
    let is_replacement = |cert: &CertRecord| {
        node.role == Role::Client
            && cert.how == IssueReason::Joined
            && (at..lost_at).contains(&journal::signed_at(cert))
    };
    let recorded_at = certs.iter().position(is_replacement).map(|place| certs.remove(place).issued_at);
    let readmitted =
        nodes::node(view, node)?.map(|record| record.admitted_at).filter(|admitted_at| *admitted_at >= at);
    undo_changes(
        change_set,
        [node],
        Grant::None,
        lost_at..=readmitted.or(recorded_at).unwrap_or(change_set.at),
    )?;
    let Some(record) = active(change_set, node)?.filter(|_| readmitted.is_none()) else { return Ok(()) };
    if let Some(recorded_at) = recorded_at {
        for cert in certs.iter().filter(|cert| cert.issued_at <= recorded_at && cert.cert != record.newest) {
            change_set.revoke(cert, Reason::Superseded);
        }
        return Ok(());
    }
    for id in record.previous.iter().chain([&record.newest]) {
        certs.extend(
            nodes::cert(view, id)?.filter(|cert| cert.revoked.is_none() && !cert.is_live(change_set.at)),
        );
    }
    for cert in certs {
        change_set.revoke(&cert, Reason::Superseded);
    }
    for cert in apps::dependents(view, node, change_set.at)? {
        apps::revoke_cert(change_set, cert, Reason::Superseded);
    }
    tokens::close_above(change_set, node, Grant::None)
}

/// Revokes the nodes of a join token again: those in this backup, and those that an approval has recorded since.
fn holders(
    change_set: &mut ChangeSet<'_>,
    token: &TokenRecord,
    revoked: &RevokedHolders,
    lost_at: UnixTime,
) -> Result<(), Abort> {
    let (view, id) = (change_set.view, token.token);
    if journal::revoked_holders(view, &id)?.is_some() {
        return Ok(());
    }
    let known = tokens::token(view, &id)?;
    if known.is_none() {
        change_set
            .put_token(&TokenRecord { revoked_at: token.revoked_at.or(Some(lost_at)), ..token.clone() });
    }
    tokens::revoke_lost_holders(change_set, &id, revoked)?;
    let mut nodes = Vec::new();
    for node in tokens::nodes_of(change_set, known.as_ref().unwrap_or(token), revoked.at)? {
        // A replaced certificate is already revoked, and the receipt of its successor may not have been reported yet.
        if node.identity != revoked.by && nodes::revocation(view, &node.newest)?.is_none() {
            nodes.push(node);
        }
    }
    undo_changes(change_set, nodes.iter().map(|node| &node.identity), Grant::None, lost_at..=change_set.at)?;
    nodes.retain(|node| !change_set.revoked_nodes.contains(&node.identity));
    nodes::revoke_and_block_all(change_set, &nodes, revoked.reason).map(drop)
}

fn lower_grant(
    change_set: &mut ChangeSet<'_>,
    node: &SpiffeId,
    grant: Grant,
    lost_at: UnixTime,
) -> Result<(), Abort> {
    undo_changes(change_set, [node], grant, lost_at..=change_set.at)?;
    let Some(record) = active(change_set, node)?.filter(|record| record.grant > grant) else { return Ok(()) };
    change_set.put(NODES.at(node), &NodeRecord { grant, ..record });
    tokens::close_above(change_set, node, grant)
}

fn settings(
    change_set: &mut ChangeSet<'_>,
    leaves: Lifetime,
    operators: Lifetime,
    recover_within: Lifetime,
) -> Result<(), Abort> {
    let (before, longest) = (change_set.cluster.clone(), change_set.cluster.longest_lifetime());
    if leaves < before.settings.leaf_lifetime {
        let settings = Settings { leaf_lifetime: leaves, ..before.settings };
        let constants = ClusterConstants { name: before.name, settings, founded_at: before.founded_at };
        change_set.put(CONSTANTS, &constants);
        change_set.cluster.settings = settings;
        change_set.change_life_cycle(|state| state.longest_lifetime = longest);
    }
    if operators < change_set.cluster.lifetime_of(Role::Client) {
        change_set.change_life_cycle(|state| {
            (state.operator_lifetime, state.longest_lifetime) = (Some(operators), longest)
        });
    }
    let policy = settings::policy(change_set.view)?;
    if recover_within < policy.recover_within {
        change_set.put(POLICY, &Policy { recover_within, ..policy });
    }
    Ok(())
}
