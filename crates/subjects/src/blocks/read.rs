//! Reads the blocks, and finds the blocks that apply to a node or a subject.

use std::collections::BTreeSet;

use certus_pki::{Feature, Reason, Role, SpiffeId, UnixTime};

use super::{
    AddressClaims, BLOCKED_SUBJECTS, BLOCKS, Block, BlockTarget, LOST_IDS, addresses, infers, subjects_with,
};
use crate::cluster::replay;
use crate::history::{History, Tenure, Topic};
use crate::nodes::{NodeRecord, NodeState, node};
use crate::rules::{self, TokenSubject, admitted, is_for_people, last_admission};
use crate::store::{StoreError, View};
use crate::tables::{Cursor, Page, Slash, page_of};

/// Returns the block for exactly this target.
pub fn block(view: &dyn View, target: &BlockTarget) -> Result<Option<Block>, StoreError> {
    BLOCKS.at(target).get(view)
}

/// Lists the blocks: addresses, then ids, then subjects.
pub fn list_blocks(view: &dyn View, after: Option<&Cursor>, limit: usize) -> Result<Page<Block>, StoreError> {
    page_of(view, BLOCKS, after, limit)
}

/// Returns the blocks that apply to `node`. `subject` is the subject of its JWT, with true if its rule is for people.
pub fn blocks_on(
    view: &dyn View,
    node: &SpiffeId,
    subject: Option<(&TokenSubject, bool)>,
) -> Result<Vec<Block>, StoreError> {
    let own = BlockTarget::Id(node.clone());
    let mut found = Vec::from_iter(block(view, &own)?);
    if let Some((subject, is_login)) = subject {
        found.extend(
            blocks_on_subject(view, subject, is_login)?.into_iter().filter(|block| block.target != own),
        );
    }
    Ok(found)
}

/// Returns the blocks of the other ids that a shared rule gives for the same claims as `node`.
pub fn blocks_on_siblings(view: &dyn View, node: &SpiffeId) -> Result<Vec<Block>, StoreError> {
    let Some(stem) = rules::stem_of(&node.id) else { return Ok(Vec::new()) };
    let start = BlockTarget::Id(SpiffeId { id: stem.clone(), ..node.clone() });
    let is_sibling = |id: &SpiffeId| id != node && rules::stem_of(&id.id).as_ref() == Some(&stem);
    BLOCKS
        .under((start, "_"))
        .filter(view, |block| matches!(&block.target, BlockTarget::Id(id) if is_sibling(id)))
}

/// Returns the blocks that apply to a subject under every id.
pub fn blocks_on_subject(
    view: &dyn View,
    subject: &TokenSubject,
    is_login: bool,
) -> Result<Vec<Block>, StoreError> {
    let targets = addresses(view, subject)?.into_iter().map(BlockTarget::Address);
    let targets = targets.chain([BlockTarget::Subject(subject.clone())]);
    let mut keys = BTreeSet::from_iter(targets.map(|target| BLOCKS.at(target).suffix().to_vec()));
    let index = BLOCKED_SUBJECTS.under((Slash(subject), BLOCKS.raw("")));
    let start = index.from.len();
    for row in index.keys(view) {
        keys.insert(row?.key[start..].to_vec());
    }
    let mut found = Vec::new();
    for key in keys {
        found.extend(BLOCKS.raw(key).get(view)?.filter(|block| block.is_person || is_login));
    }
    Ok(found)
}

/// Returns true if `id` is blocked because it was compromised.
pub(super) fn is_stolen(view: &dyn View, id: &SpiffeId) -> Result<bool, StoreError> {
    let blocked = match node(view, id)?.map(|record| record.state) {
        Some(NodeState::Revoked { at, reason }) if !replay::has(view, Feature::Withdrawals)? => {
            Some((at, reason))
        }
        _ => block(view, &BlockTarget::Id(id.clone()))?.map(|block| (block.at, block.reason)),
    };
    let Some((since, reason)) = blocked else { return Ok(false) };
    if reason == Reason::KeyCompromise || id.role != Role::Client {
        return Ok(reason == Reason::KeyCompromise);
    }
    // Earlier versions kept the first reason when a removed operator was reported.
    let history = History::of(view)?;
    let Some(report) = history.last_change(Topic::Compromise(id))? else { return Ok(false) };
    let is_later_login = |tenure: &Tenure| tenure.subject().is_some() && tenure.number > report.number;
    Ok(since <= report.at && !history.tenures(id)?.iter().any(is_later_login))
}

/// Returns true if the id `node` was transferred from `subject` to another party.
pub fn has_lost_id(view: &dyn View, node: &SpiffeId, subject: &TokenSubject) -> Result<bool, StoreError> {
    LOST_IDS.at((subject, node)).exists(view)
}

/// Returns the block that a command for `target` sets, with the subjects that are known to be the same party.
pub fn new_block(
    view: &dyn View,
    target: BlockTarget,
    by: SpiffeId,
    at: UnixTime,
    reason: Reason,
) -> Result<Block, StoreError> {
    let (subjects, is_person) = match &target {
        BlockTarget::Id(node) if node.role == Role::Client => match last_admission(view, node)? {
            Some((_, admission)) => {
                let is_person = is_for_people(view, &admission)?;
                (vec![admission.subject], is_person)
            }
            None => (Vec::new(), false),
        },
        BlockTarget::Id(_) => (Vec::new(), false),
        BlockTarget::Subject(_) => (Vec::new(), true),
        BlockTarget::Address(address) => (subjects_with(view, address)?, true),
    };
    let is_address = matches!(target, BlockTarget::Address(_));
    let required = if is_address && infers(view)? { AddressClaims::ALL } else { AddressClaims::NONE };
    Ok(Block { target, by, at, reason, message: String::new(), subjects, is_person, required })
}

/// Returns the active nodes that `block` covers.
pub fn covered_nodes(view: &dyn View, block: &Block) -> Result<Vec<NodeRecord>, StoreError> {
    let mut subjects = if block.is_person { block.subjects.clone() } else { Vec::new() };
    let mut covered = Vec::new();
    match &block.target {
        BlockTarget::Id(id) => covered.extend(node(view, id)?.filter(|node| node.state == NodeState::Active)),
        BlockTarget::Subject(subject) => subjects.push(subject.clone()),
        BlockTarget::Address(_) => {}
    }
    if !subjects.is_empty() {
        for (node, admission) in admitted(view)? {
            // After a restore, an id's record can name a subject that has lost the id. The successor must not be revoked.
            if subjects.contains(&admission.subject)
                && !covered.contains(&node)
                && !has_lost_id(view, &node.identity, &admission.subject)?
            {
                covered.push(node);
            }
        }
    }
    Ok(covered)
}
