//! Reads the blocks, and finds those that keep a party out.

pub(super) mod by_address;
pub(super) mod user_names;

use std::collections::BTreeSet;

use certus_pki::{CertId, Feature, Reason, Role, SpiffeId, UnixTime};

use self::by_address::{addresses, subjects_with};
use super::page::{Cursor, Page, page_of};
use super::{admission, admission_rule, admitted, node};
use crate::matching::shared;
use crate::read::history::History;
use crate::read::replay;
use crate::record::history::{Enrolment, Tenure, Topic};
use crate::record::{
    AddressClaims, Admission, Block, BlockTarget, Event, LifeCycleEvent, NodeRecord, NodeState, TokenSubject,
};
use crate::store::{StoreError, View};
use crate::tables::blocks::{BLOCKED_SUBJECTS, BLOCKS, LOST_IDS};
use crate::tables::nodes::CERTS_BY_NODE;
use crate::tables::{Nul, Slash};

/// Returns the block for exactly this target.
pub fn block(view: &dyn View, target: &BlockTarget) -> Result<Option<Block>, StoreError> {
    BLOCKS.at(target).get(view)
}

/// Lists the blocks: addresses, then ids, then subjects.
pub fn blocks(view: &dyn View, after: Option<&Cursor>, limit: usize) -> Result<Page<Block>, StoreError> {
    page_of(view, BLOCKS, after, limit)
}

/// Returns the blocks that keep `node` out. `subject` is that of its token, with true if its rule is for people.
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
pub(crate) fn blocks_on_siblings(view: &dyn View, node: &SpiffeId) -> Result<Vec<Block>, StoreError> {
    let Some(stem) = shared::stem_of(&node.id) else { return Ok(Vec::new()) };
    let start = BlockTarget::Id(SpiffeId { id: stem.clone(), ..node.clone() });
    let is_sibling = |id: &SpiffeId| id != node && shared::stem_of(&id.id).as_ref() == Some(&stem);
    BLOCKS
        .under((start, "_"))
        .filter(view, |block| matches!(&block.target, BlockTarget::Id(id) if is_sibling(id)))
}

/// Returns the blocks that keep a subject out under every id.
pub(crate) fn blocks_on_subject(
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
pub fn is_stolen(view: &dyn View, id: &SpiffeId) -> Result<bool, StoreError> {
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

/// Returns true if the id `node` has passed from `subject` to another party.
pub fn has_lost_id(view: &dyn View, node: &SpiffeId, subject: &TokenSubject) -> Result<bool, StoreError> {
    LOST_IDS.at((subject, node)).exists(view)
}

/// Returns the block that a command for `target` sets, with the subjects that are known to be the same party.
pub(crate) fn new_block(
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
    let required = if is_address { AddressClaims::ALL } else { AddressClaims::NONE };
    Ok(Block { target, by, at, reason, message: String::new(), subjects, is_person, required })
}

/// Returns true if the rule of `admission` is for people, or was so before its removal.
fn is_for_people(view: &dyn View, admission: &Admission) -> Result<bool, StoreError> {
    let Some(name) = &admission.rule else { return Ok(false) };
    if let Some(record) = admission_rule(view, name)? {
        return Ok(record.rule.login.is_some());
    }
    let last =
        History::of(view)?.changes(Topic::Rule(name))?.into_iter().rev().find_map(|change| {
            match change.event {
                Event::LifeCycle(LifeCycleEvent::RuleSet { rule }) => Some(rule),
                _ => None,
            }
        });
    Ok(last.is_some_and(|rule| rule.login.is_some()))
}

/// Returns the origin of a node that a rule has admitted, and the time. The history has that of a deleted node.
pub(crate) fn last_admission(
    view: &dyn View,
    identity: &SpiffeId,
) -> Result<Option<(UnixTime, Admission)>, StoreError> {
    if let Some(record) = node(view, identity)? {
        return Ok(admission(view, identity)?.map(|admission| (record.admitted_at, admission)));
    }
    Ok(History::of(view)?.tenures(identity)?.into_iter().find_map(|tenure| match tenure.enrolment {
        Enrolment::Rule { name, subject, .. } => {
            Some((tenure.enrolled_at, Admission { rule: name, subject, is_released: false }))
        }
        Enrolment::None | Enrolment::Token(_) => None,
    }))
}

/// Returns the last certificate that was recorded for `identity`, also if its node is deleted.
pub fn last_cert_of(view: &dyn View, identity: &SpiffeId) -> Result<Option<CertId>, StoreError> {
    CERTS_BY_NODE.under(Nul(identity)).keys(view).try_fold(None, |_, row| row?.cert().map(Some))
}

/// Returns the active nodes that `block` keeps out.
pub(crate) fn covered_nodes(view: &dyn View, block: &Block) -> Result<Vec<NodeRecord>, StoreError> {
    let mut subjects = if block.is_person { block.subjects.clone() } else { Vec::new() };
    let mut covered = Vec::new();
    match &block.target {
        BlockTarget::Id(id) => covered.extend(node(view, id)?.filter(|node| node.state == NodeState::Active)),
        BlockTarget::Subject(subject) => subjects.push(subject.clone()),
        BlockTarget::Address(_) => {}
    }
    if !subjects.is_empty() {
        for (node, admission) in admitted(view)? {
            // After a restore, the record of an id can name the subject that has lost it. Its successor must stay.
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
