//! Closes the tokens with which a revoked party could return: its join token, or its EAB token.

use std::collections::BTreeSet;

use certus_pki::{Reason, Role, TokenId};

use super::tokens;
use crate::decide::ChangeSet;
use crate::plan::Abort;
use crate::read;
use crate::record::{AccountId, NodeRecord};

/// Closes the join tokens that admitted `nodes`, because a token usually stays on the node's disk. Other nodes of
/// these tokens stay.
pub(in crate::decide) fn join_tokens(
    change_set: &mut ChangeSet<'_>,
    nodes: &[NodeRecord],
    reason: Reason,
) -> Result<(), Abort> {
    let exposed = exposed_tokens(change_set, nodes, reason)?;
    if !exposed.is_empty() {
        tokens(change_set, |token| exposed.contains(&token.id()))?;
    }
    Ok(())
}

/// Returns the open join tokens that a revocation of `nodes` closes. The token of a fleet outlives the planned end of a worker.
pub(in crate::decide) fn exposed_tokens(
    change_set: &ChangeSet<'_>,
    nodes: &[NodeRecord],
    reason: Reason,
) -> Result<BTreeSet<TokenId>, Abort> {
    let mut exposed = BTreeSet::new();
    if !change_set.has_safe_defaults()? {
        return Ok(exposed);
    }
    for node in nodes.iter().filter(|node| node.identity.role != Role::Worker || !read::is_planned(reason)) {
        for id in read::tokens_on_disk(change_set.view, node)? {
            if read::token(change_set.view, &id)?.is_some_and(|token| token.is_live(change_set.at)) {
                exposed.insert(id);
            }
        }
    }
    Ok(exposed)
}

/// Closes the EAB token of an account that ends. Other accounts of that token stay.
pub(in crate::decide) fn account_token(
    change_set: &mut ChangeSet<'_>,
    account: AccountId,
    reason: Reason,
) -> Result<(), Abort> {
    if change_set.has_safe_defaults()? && !read::is_planned(reason) {
        tokens(change_set, |token| token.id() == account.token)?;
    }
    Ok(())
}
