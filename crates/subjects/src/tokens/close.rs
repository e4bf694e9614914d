//! Closes tokens, so that they enrol nobody else. This keeps a revoked node or ACME client from enrolling again.

use std::collections::BTreeSet;

use certus_pki::{Grant, Reason, Role, SpiffeId, TokenId, UnixTime};

use super::{
    AnyToken, OPEN_TOKENS, SERVICE_TOKENS, ServiceToken, TOKENS, TokenRecord, is_planned, open_tokens, token,
    tokens_on_disk,
};
use crate::apps::AccountId;
use crate::cluster::replay;
use crate::decision::{Abort, ChangeSet};
use crate::nodes::NodeRecord;

impl ChangeSet<'_> {
    /// Writes a join token.
    pub fn put_token(&mut self, token: &TokenRecord) {
        self.put(TOKENS.at(token.token), token);
        self.index_token(token.expires_at, &token.token, token.is_live(self.at));
    }

    /// Writes an EAB token.
    pub fn put_service_token(&mut self, token: &ServiceToken) {
        self.put(SERVICE_TOKENS.at(token.token), token);
        self.index_token(token.expires_at, &token.token, token.is_open(self.at));
    }

    /// Updates the index of open tokens, so that no event has to read all tokens ever created.
    pub fn index_token(&mut self, expires_at: UnixTime, token: &TokenId, is_open: bool) {
        match (replay::has_life_cycle(&self.cluster), is_open) {
            (false, _) => {}
            (true, true) => self.mark(OPEN_TOKENS.at((expires_at, token))),
            (true, false) => self.delete(OPEN_TOKENS.at((expires_at, token))),
        }
    }
}

/// Revokes the join tokens that enrolled `nodes`, because a token usually stays on the node's disk. Other nodes that
/// joined with these tokens are not affected.
pub fn close_join_tokens(
    change_set: &mut ChangeSet<'_>,
    nodes: &[NodeRecord],
    reason: Reason,
) -> Result<(), Abort> {
    let exposed = exposed_tokens(change_set, nodes, reason)?;
    if !exposed.is_empty() {
        close_matching(change_set, |token| exposed.contains(&token.id()))?;
    }
    Ok(())
}

/// Returns the usable join tokens that a revocation of `nodes` also revokes. A worker's planned removal keeps its token.
pub(crate) fn exposed_tokens(
    change_set: &ChangeSet<'_>,
    nodes: &[NodeRecord],
    reason: Reason,
) -> Result<BTreeSet<TokenId>, Abort> {
    let mut exposed = BTreeSet::new();
    if !change_set.has_safe_defaults()? {
        return Ok(exposed);
    }
    for node in nodes.iter().filter(|node| node.identity.role != Role::Worker || !is_planned(reason)) {
        for id in tokens_on_disk(change_set.view, node)? {
            if token(change_set.view, &id)?.is_some_and(|token| token.is_live(change_set.at)) {
                exposed.insert(id);
            }
        }
    }
    Ok(exposed)
}

/// Closes the EAB token of an account that is deactivated. The token's other accounts are not affected.
pub(super) fn close_account_token(
    change_set: &mut ChangeSet<'_>,
    account: AccountId,
    reason: Reason,
) -> Result<(), Abort> {
    if change_set.has_safe_defaults()? && !is_planned(reason) {
        close_matching(change_set, |token| token.id() == account.token)?;
    }
    Ok(())
}

/// Closes the matching open tokens of both kinds, and returns their number. The nodes and accounts that they enrolled
/// are not affected.
pub fn close_matching(
    change_set: &mut ChangeSet<'_>,
    matches: impl Fn(&AnyToken) -> bool,
) -> Result<u64, Abort> {
    let mut open = open_tokens(change_set.view, change_set.at)?;
    open.retain(matches);
    let count = open.len() as u64;
    open.into_iter().for_each(|open| close(change_set, open));
    Ok(count)
}

/// Closes an open token: revokes a join token, or expires an EAB token.
pub fn close(change_set: &mut ChangeSet<'_>, token: AnyToken) {
    match token {
        AnyToken::Node(token) => {
            change_set.put_token(&TokenRecord { revoked_at: Some(change_set.at), ..token })
        }
        // Revoking the token would also disable its accounts.
        AnyToken::Service(token) => {
            change_set.index_token(token.expires_at, &token.token, false);
            change_set.put_service_token(&ServiceToken { expires_at: change_set.at, ..token });
        }
    }
}

/// Closes the tokens that `operator` could not create with `grant`.
pub fn close_above(change_set: &mut ChangeSet<'_>, operator: &SpiffeId, grant: Grant) -> Result<(), Abort> {
    if !replay::has_life_cycle(&change_set.cluster) || operator.role != Role::Client {
        return Ok(());
    }
    for open in open_tokens(change_set.view, change_set.at)?.into_iter().filter(|open| open.by() == operator)
    {
        let terms = super::terms(change_set.view, &open.id())?.unwrap_or_default();
        if open.needed_grant_with(&terms, &change_set.cluster) > grant {
            close(change_set, open);
        }
    }
    Ok(())
}
