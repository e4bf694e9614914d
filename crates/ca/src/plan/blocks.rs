//! Refuses blocked parties, unless an operator has consented with a token that replaces their id.

use certus_pki::jwt::TokenClaims;
use certus_pki::{Role, SpiffeId, UnixTime, escape};

use super::Abort;
use crate::limits::BLOCK_TEXT_BYTES_MAX;
use crate::read::{self, AnyToken, Permit};
use crate::record::{Block, BlockTarget, TokenRecord};
use crate::store::{StoreError, View};

/// The claims in which issuers put the address that a person logs in with.
const ADDRESS_CLAIMS: [&str; 3] = ["email", "preferred_username", "upn"];

/// Returns the e-mail addresses in a token, in lower case. An unverified one counts too: it can only keep its user out.
pub fn addresses_in(claims: &TokenClaims) -> Vec<String> {
    let values = ADDRESS_CLAIMS.into_iter().filter_map(|claim| claims.values(claim).into_iter().next());
    let mut all: Vec<String> =
        values.map(|value| value.to_lowercase()).filter(|value| is_address(value)).collect();
    all.sort_unstable();
    all.dedup();
    all
}

/// Returns true if `text` can be the address of a block.
pub fn is_address(text: &str) -> bool {
    text.len() <= BLOCK_TEXT_BYTES_MAX
        && !text.contains(|c: char| c.is_whitespace() || escape::is_unprintable(c))
        && text.rsplit_once('@').is_some_and(|(name, domain)| !name.is_empty() && !domain.is_empty())
}

/// Returns the blocks on a node that joins by a rule, each with the token that ends it. Refuses if one has none.
pub(super) fn consents(
    view: &dyn View,
    at: UnixTime,
    blocks: Vec<Block>,
) -> Result<Vec<(Block, TokenRecord)>, Abort> {
    let mut all = Vec::new();
    for block in blocks {
        let token = match &block.target {
            BlockTarget::Id(id) => consent(view, at, id, |token| ends_block(view, token, id))?,
            BlockTarget::Subject(_) | BlockTarget::Address(_) => None,
        };
        let token = token.ok_or_else(|| block.refusal())?;
        all.push((block, token));
    }
    Ok(all)
}

/// Returns an open join token that replaces `node`, and that `counts`.
pub(super) fn consent(
    view: &dyn View,
    at: UnixTime,
    node: &SpiffeId,
    counts: impl Fn(&TokenRecord) -> Result<bool, StoreError>,
) -> Result<Option<TokenRecord>, StoreError> {
    for open in read::open_tokens(view, at)? {
        if let AnyToken::Node(token) = &open
            && token.replace
            && token.names(node)
            && read::permits(view, open.credential(), at)? == Permit::Open
            && counts(token)?
        {
            return Ok(Some(token.clone()));
        }
    }
    Ok(None)
}

/// Returns true if a person has created `token` to replace `node`. Managers create those of pods by themselves, and an
/// approval answers a request of the blocked party.
pub(super) fn ends_block(view: &dyn View, token: &TokenRecord, node: &SpiffeId) -> Result<bool, StoreError> {
    let is_for_pod = token.by.role == Role::Manager && token.role == Role::Worker;
    Ok(token.replace && token.names(node) && !is_for_pod && read::origin(view, &token.token)?.is_none())
}
