//! Refuses blocked parties, unless an operator has consented with a token that replaces their id.

use certus_pki::{Feature, Role, SpiffeId, UnixTime};

use super::{Block, BlockTarget, has_lost_id, is_stolen};
use crate::cluster::{self, replay};
use crate::decision::Abort;
use crate::nodes::{self, HolderKind};
use crate::rules::{self, Admission};
use crate::store::{StoreError, View};
use crate::suspensions::{self, Permit};
use crate::tokens::{self, AnyToken, TokenRecord};

/// Finds the join tokens that a join through a rule may consume without presenting their secrets.
#[derive(Clone, Copy)]
pub(crate) struct Consent<'a> {
    pub(crate) view: &'a dyn View,
    pub(crate) at: UnixTime,
    /// The origin of the joining node.
    pub(crate) admission: &'a Admission,
    pub(crate) users: TokenUsers,
}

/// The subjects that may consume a join token through a rule. Only replays of old log entries permit more than `Named` (I2).
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum TokenUsers {
    /// The subject that the token names. A token without a subject can only be used with its secret.
    Named,
    /// Before the feature `safe-defaults`: also the subject that had the id last.
    Former,
    /// Before the feature `hand-over`: any subject.
    Any,
}

impl TokenUsers {
    /// Returns the variant that applies to the next log entry.
    pub(crate) fn in_log(view: &dyn View) -> Result<TokenUsers, StoreError> {
        Ok(match (replay::has(view, Feature::HandOver)?, cluster::uses(view, Feature::SafeDefaults)?) {
            (true, true) => TokenUsers::Named,
            (true, false) => TokenUsers::Former,
            (false, _) => TokenUsers::Any,
        })
    }
}

impl Consent<'_> {
    /// Returns each block with the join token that removes it. Refuses if a block has no such token.
    pub(crate) fn to_end(self, blocks: Vec<Block>) -> Result<Vec<(Block, TokenRecord)>, Abort> {
        let mut all = Vec::new();
        for block in blocks {
            let token = match &block.target {
                BlockTarget::Id(id) => self.find(id, true)?,
                BlockTarget::Subject(_) | BlockTarget::Address(_) => None,
            };
            let token = token.ok_or_else(|| block.refusal())?;
            all.push((block, token));
        }
        Ok(all)
    }

    /// Returns a token that replaces `node`.
    pub(crate) fn to_replace(self, node: &SpiffeId) -> Result<Option<TokenRecord>, StoreError> {
        self.find(node, self.users != TokenUsers::Any)
    }

    fn find(self, node: &SpiffeId, must_end_block: bool) -> Result<Option<TokenRecord>, StoreError> {
        for open in tokens::open_tokens(self.view, self.at)? {
            if let AnyToken::Node(token) = &open
                && token.replace
                && token.names(node)
                && suspensions::permits(self.view, open.credential(), self.at)? == Permit::Open
                && (!must_end_block || ends_block(self.view, token, node)?)
                && (self.users == TokenUsers::Any || self.is_for_subject(token, node)?)
            {
                return Ok(Some(token.clone()));
            }
        }
        Ok(None)
    }

    fn is_for_subject(self, token: &TokenRecord, node: &SpiffeId) -> Result<bool, StoreError> {
        if let Some(named) = tokens::handed_over_to(self.view, &token.token)? {
            return Ok(named == self.admission.subject);
        }
        if self.users == TokenUsers::Named
            || has_lost_id(self.view, node, &self.admission.subject)?
            || is_stolen(self.view, node)?
        {
            return Ok(false);
        }
        match rules::last_admission(self.view, node)? {
            Some((_, last)) => Ok(last.subject == self.admission.subject),
            None => self.follows_older_pod(node),
        }
    }

    /// Returns true if a pod joins with an id held by a sidecar of an earlier version, whose record has no service account.
    pub(crate) fn follows_older_pod(self, node: &SpiffeId) -> Result<bool, StoreError> {
        Ok(self.admission.is_pod()
            && rules::admission(self.view, node)?.is_none()
            && nodes::node_holder(self.view, node)?.is_some_and(|holder| holder.kind() == HolderKind::Pod))
    }
}

/// Returns true if a person has created `token` to replace `node`. Tokens for pods do not count, because managers create
/// them automatically. Approvals do not count, because the blocked party requested them.
pub(crate) fn ends_block(view: &dyn View, token: &TokenRecord, node: &SpiffeId) -> Result<bool, StoreError> {
    let is_for_pod = token.by.role == Role::Manager && token.role == Role::Worker;
    Ok(token.replace && token.names(node) && !is_for_pod && tokens::origin(view, &token.token)?.is_none())
}
