//! Sets and removes blocks. Revoking a node sets a block, and replacing the node removes it.

use certus_pki::{CertId, Feature, Grant, Reason, Role, SpiffeId};

use super::{
    AddressClaims, BLOCKED_SUBJECTS, BLOCKS, Block, BlockTarget, block, check_text, covered_nodes,
    expect_upn, keep_scopes, log_out, logins_without_address, new_block, required_by,
};
use crate::audit::{Event, LifeCycleEvent};
use crate::cluster::replay;
use crate::decision::{Abort, ChangeSet, Refusal, RuleRefusal};
use crate::nodes::{self, FORGOTTEN, NodeState, REVOKED_PODS, check_not_last, require_grant};
use crate::rules::{self, TokenSubject};
use crate::tables::Slash;
use crate::tokens::{self, AnyToken};
use crate::{apps, managers};

/// Blocks a party in any state at an operator's request, and returns the revoked certificates. `required` replaces
/// the default for an address.
pub fn set_block(
    change_set: &mut ChangeSet<'_>,
    target: &BlockTarget,
    required: Option<AddressClaims>,
    reason: Reason,
    message: &str,
    by: &SpiffeId,
) -> Result<Vec<CertId>, Abort> {
    check_target(change_set, target)?;
    check_text("message", message)?;
    let view = change_set.view;
    let new = new_block(view, target.clone(), by.clone(), change_set.at, reason)?;
    let covered = covered_nodes(view, &new)?;
    // An operator may block nodes up to their own permission level. The level of an unknown or revoked client is not known.
    let needed = match (target, covered.first()) {
        (BlockTarget::Id(id), Some(node)) if node.identity == *id => node.grant.max(Grant::Operate),
        _ => grant_for(target),
    };
    require_grant(view, by, needed)?;
    for node in &covered {
        let allowed = match managers::manager(view, &node.identity)? {
            Some(_) => "a node that is not a manager: run `certus manager remove` first",
            None if node.identity == *by => "somebody else: only another admin can block you",
            None => {
                check_not_last(view, node)?;
                continue;
            }
        };
        return Err(Refusal::out_of_bounds("target of the block", allowed, &node.identity).into());
    }
    let (known, required) = (block(view, target)?, required_by(change_set, &new, required)?);
    let new = Block { required, ..new };
    // Logs a narrowed block as removed, so that reporting this admin as compromised restores the whole block.
    if let Some(block) = known.clone().filter(|known| !required.covers(known.required)) {
        change_set.audit_by(by, Event::LifeCycle(LifeCycleEvent::BlockEnded { block }));
    }
    // A repeated command without a message keeps the first command's message.
    let block = match known.filter(|_| message.is_empty()) {
        Some(known) => {
            let reason = if reason == Reason::KeyCompromise { reason } else { known.reason };
            Block { by: known.by, at: known.at, reason, message: known.message, ..new }
        }
        None => {
            let is_stolen = matches!(target, BlockTarget::Id(id) if super::is_stolen(view, id)? && replay::has(view, Feature::StrictBlocks)?);
            Block {
                message: message.to_owned(),
                reason: if is_stolen { Reason::KeyCompromise } else { reason },
                ..new
            }
        }
    };
    let certs = enforce(change_set, &block)?;
    if let BlockTarget::Id(id) = target {
        tokens::close_join_tokens(change_set, nodes::node(view, id)?.as_slice(), reason)?;
    }
    if matches!(target, BlockTarget::Address(_)) {
        keep_scopes(change_set)?;
        expect_upn(change_set, required)?;
    }
    Ok(certs)
}

/// Writes a block. Revokes the nodes and certificates that it covers, and the join tokens that would remove it.
pub fn enforce(change_set: &mut ChangeSet<'_>, block: &Block) -> Result<Vec<CertId>, Abort> {
    if let BlockTarget::Id(id) = &block.target {
        tokens::close_matching(change_set, |token| names_id(token, id))?;
    }
    let mut certs = nodes::revoke_blocked(change_set, block)?;
    if let BlockTarget::Address(address) = &block.target
        && change_set.has_safe_defaults()?
    {
        for cert in apps::service_certs_with_address(change_set.view, address, change_set.at)? {
            certs.push(cert.cert);
            apps::revoke_cert(change_set, cert, block.reason);
        }
    }
    log_out(change_set, logins_without_address(change_set.view, block, change_set.at)?)?;
    Ok(certs)
}

/// Returns true if `reason` is a key compromise, the block `known` has another reason, and a join rule enrolled the id.
pub fn adds_compromise(change_set: &ChangeSet<'_>, known: &Block, reason: Reason) -> Result<bool, Abort> {
    let BlockTarget::Id(id) = &known.target else { return Ok(false) };
    Ok(reason == Reason::KeyCompromise
        && known.reason != reason
        && replay::has(change_set.view, Feature::StrictBlocks)?
        && rules::last_admission(change_set.view, id)?.is_some())
}

/// Returns the block of an id, unless a usable join token would remove that block.
pub(crate) fn final_for(change_set: &ChangeSet<'_>, id: &SpiffeId) -> Result<Option<Block>, Abort> {
    let has_token =
        tokens::open_tokens(change_set.view, change_set.at)?.iter().any(|token| names_id(token, id));
    Ok(block(change_set.view, &BlockTarget::Id(id.clone()))?.filter(|_| !has_token))
}

/// Returns true if `token` is a join token for `id`.
pub(super) fn names_id(token: &AnyToken, id: &SpiffeId) -> bool {
    matches!(token, AnyToken::Node(token) if token.names(id))
}

/// Removes a block at an operator's request. Revoked nodes and certificates stay revoked.
pub fn remove_block(
    change_set: &mut ChangeSet<'_>,
    target: &BlockTarget,
    by: &SpiffeId,
) -> Result<(), Abort> {
    require_grant(change_set.view, by, grant_for(target))?;
    let unknown = || RuleRefusal::NotBlocked { target: target.clone() };
    let block = super::block(change_set.view, target)?.ok_or_else(unknown)?;
    end_and_free(change_set, block, by)
}

/// Removes a block, and frees the id of its revoked node.
pub(crate) fn end_and_free(change_set: &mut ChangeSet<'_>, block: Block, by: &SpiffeId) -> Result<(), Abort> {
    if let BlockTarget::Id(id) = &block.target
        && let Some(node) = nodes::node(change_set.view, id)?.filter(|node| node.state != NodeState::Active)
        && !rules::release_admission(change_set, &node)?
    {
        change_set.mark(FORGOTTEN.at(id));
        if let Some(newest) = nodes::cert(change_set.view, &node.newest)? {
            change_set.delete(REVOKED_PODS.at((newest.not_after, id)));
        }
    }
    end_block(change_set, block, by);
    Ok(())
}

/// Removes a block whose id gets a new record in this command. `by` has consented.
pub fn end_block(change_set: &mut ChangeSet<'_>, block: Block, by: &SpiffeId) {
    for subject in &block.subjects {
        change_set.delete(BLOCKED_SUBJECTS.at((Slash(subject), BLOCKS.at(&block.target))));
    }
    change_set.delete(BLOCKS.at(&block.target));
    change_set.audit_by(by, Event::LifeCycle(LifeCycleEvent::BlockEnded { block }));
}

/// Tracks a block's removal found in the audit log. `ended` collects the blocks of people whose last removal is suspect.
/// Machines get new keys routinely, so their blocks are only listed.
pub fn note_end(ended: &mut Vec<Block>, block: Block, is_suspect: bool) {
    // A block that was narrowed before its removal is restored with all its required claims.
    let earlier = ended.iter().find(|earlier| earlier.target == block.target);
    let block = Block {
        required: earlier.map_or(block.required, |known| known.required.with(block.required)),
        ..block
    };
    ended.retain(|earlier| earlier.target != block.target);
    let is_machine = matches!(&block.target, BlockTarget::Id(id) if id.role != Role::Client);
    ended.extend((is_suspect && !is_machine).then_some(block));
}

/// Restores the blocks that an attacker may have removed, unless they would cover the requester.
pub fn set_again<'a>(
    change_set: &mut ChangeSet<'_>,
    ended: impl Iterator<Item = &'a Block>,
) -> Result<(), Abort> {
    for Block { target, by, at, reason, message, required, .. } in ended.cloned() {
        let known = block(change_set.view, &target)?.map(|known| known.required);
        let required = known.map_or(required, |known| known.with(required));
        let again = Block { message, required, ..new_block(change_set.view, target, by, at, reason)? };
        let covered = covered_nodes(change_set.view, &again)?;
        if known != Some(required)
            && covered.iter().all(|node| Some(&node.identity) != change_set.by.as_ref())
        {
            enforce(change_set, &again)?;
        }
    }
    Ok(())
}

/// Returns the permission level that is needed to enrol the target.
fn grant_for(target: &BlockTarget) -> Grant {
    match target {
        BlockTarget::Id(id) => nodes::grant_to_admit(id.role),
        BlockTarget::Subject(_) | BlockTarget::Address(_) => nodes::grant_to_admit(Role::Client),
    }
}

pub(crate) fn check_target(change_set: &ChangeSet<'_>, target: &BlockTarget) -> Result<(), Refusal> {
    match target {
        BlockTarget::Id(id) if id.cluster == change_set.cluster.name => Ok(()),
        BlockTarget::Id(id) => Err(Refusal::UnknownNode { node: id.clone() }),
        BlockTarget::Subject(TokenSubject { issuer, sub }) if issuer.is_empty() || sub.is_empty() => {
            Err(Refusal::out_of_bounds("subject", "an issuer and a subject", "an empty value"))
        }
        BlockTarget::Subject(TokenSubject { issuer, sub }) => {
            check_text("issuer", issuer).and_then(|()| check_text("subject", sub))
        }
        // A pattern, a URL or a role prefix would create a block that matches nobody.
        BlockTarget::Address(address)
            if rules::is_address(address)
                && !address.contains(['*', ':', '<', ','])
                && !address.starts_with("client/") =>
        {
            Ok(())
        }
        BlockTarget::Address(address) => {
            let shown = certus_pki::escape::shorten(address, 80);
            Err(Refusal::out_of_bounds(
                "e-mail address",
                "one NAME@DOMAIN, without a pattern or a role",
                shown,
            ))
        }
    }
}
