//! Transfers an id from one party to another, if either is the subject of a join rule.
//!
//! A row bars the previous subject from that id, even after its successor has expired and after a restore (I10).

use certus_pki::{Feature, Grant, SpiffeId};

use super::{
    Block, BlockTarget, LOST_IDS, LostId, block, ends_block, has_lost_id, is_stolen, names_id, put_block,
};
use crate::audit::{Event, LifeCycleEvent};
use crate::cluster::replay;
use crate::decision::{Abort, ChangeSet, Refusal};
use crate::rules::{self, TokenSubject};
use crate::tokens::{self, CreateToken, TokenRecord};

/// Records that `token` gives `node` to the subject `to`, or else to whoever has its secret. The caller writes the token.
pub(crate) fn record_hand_over(
    change_set: &mut ChangeSet<'_>,
    node: &SpiffeId,
    to: Option<&TokenSubject>,
    token: &TokenRecord,
) -> Result<(), Abort> {
    let view = change_set.view;
    // An approval and a manager's token for a pod let the same party join again.
    if !ends_block(view, token, node)? || !replay::has(view, Feature::HandOver)? {
        return Ok(());
    }
    let from = rules::last_admission(view, node)?.map(|(_, admission)| admission.subject);
    let regains = to.map(|to| has_lost_id(view, node, to)).transpose()?.unwrap_or(false);
    if from.as_ref() == to && !regains {
        return Ok(());
    }
    tokens::close_above(change_set, node, Grant::None)?;
    tokens::close_matching(change_set, |other| other.id() != token.token && names_id(other, node))?;
    if let Some(from) = from.filter(|from| Some(from) != to) {
        take_id(change_set, node, &from);
    }
    // The id's block is removed, but another subject joins. So the blocked person stays blocked under every id.
    if let Some(ended) = block(view, &BlockTarget::Id(node.clone()))?.filter(|block| block.is_person) {
        for person in ended.subjects.iter().filter(|person| Some(*person) != to) {
            let target = BlockTarget::Subject(person.clone());
            if super::block(view, &target)?.is_none() {
                put_block(change_set, &Block { target, subjects: Vec::new(), ..ended.clone() });
            }
        }
    }
    if let Some(to) = to {
        change_set.delete(LOST_IDS.at((to, node)));
        let event = LifeCycleEvent::HandedOver { node: node.clone(), subject: to.clone() };
        change_set.audit_by(&token.by, Event::LifeCycle(event));
    }
    Ok(())
}

/// Bars `subject` from the id `node`, until a join token names both.
pub fn take_id(change_set: &mut ChangeSet<'_>, node: &SpiffeId, subject: &TokenSubject) {
    change_set.put(LOST_IDS.at((subject, node)), &LostId { node: node.clone(), subject: subject.clone() });
}

/// Refuses a token that replaces a compromised machine of a scale set. Only its block denies the attacker a new id.
pub(crate) fn check_replaceable(change_set: &ChangeSet<'_>, create: &CreateToken) -> Result<(), Abort> {
    let Some(id) = create.id.clone().filter(|id| create.replace && rules::stem_of(id).is_some()) else {
        return Ok(());
    };
    let (view, node) =
        (change_set.view, SpiffeId { cluster: change_set.cluster.name.clone(), role: create.role, id });
    if replay::has(view, Feature::StrictBlocks)?
        && is_stolen(view, &node)?
        && rules::last_admission(view, &node)?.is_some()
    {
        let allowed = format!(
            "another id. To reuse this id, wait until the attacker's last JWT has expired, then run `certus block remove {}/{}` and create no token",
            node.role, node.id
        );
        let actual = "the id of a compromised machine, whose block keeps the attacker out of its scale set";
        return Err(Refusal::out_of_bounds("id of the token", allowed, actual).into());
    }
    Ok(())
}
