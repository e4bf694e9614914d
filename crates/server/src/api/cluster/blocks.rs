//! Lists blocks, and reads the requests that set and end them.

use certus_ca::store::{StoreError, View};
use certus_ca::{Block, BlockTarget, LifeCycleCommand, TokenSubject};
use certus_pki::escape::shorten;
use certus_pki::{Diagnostic, NodeId, Role, SpiffeId, error_code};
use certus_wire::v1::{self, block_target::Kind};
use tonic::Status;

use super::Cluster;
use crate::api::page::{cursor, page_of};
use crate::api::{refuse, resolve_name};

impl Cluster {
    pub(super) fn blocks(&self, request: &v1::ListRequest) -> Result<v1::BlockList, Status> {
        let (after, limit) = page_of(&request.after, request.limit);
        let read = self.context.state.scan(|view| {
            let page = certus_ca::list_blocks(view, after.as_ref(), limit)?;
            let addresses = certus_ca::unmatched_addresses(view)?;
            let blocks = page.items.into_iter().map(|block| {
                let unmatched = matches!(&block.target, BlockTarget::Address(own) if addresses.contains(own));
                Ok(v1::Block { unmatched, ..block_to_wire(view, block)? })
            });
            Ok(v1::BlockList { blocks: blocks.collect::<Result<_, StoreError>>()?, next: cursor(page.next) })
        });
        read.map_err(refuse)
    }

    /// Returns the command that sets a block.
    pub(super) fn block_command(
        &self,
        block: &v1::SetBlock,
        by: SpiffeId,
    ) -> Result<LifeCycleCommand, Status> {
        let reason = certus_wire::reason(block.reason)?;
        let (target, message) = (self.block_target(block.target.as_ref())?, block.message.clone());
        Ok(LifeCycleCommand::Block { target, reason, message, by })
    }

    /// Returns the party that a request names. A bare id must belong to one node or block, now or earlier.
    pub(super) fn block_target(&self, target: Option<&v1::BlockTarget>) -> Result<BlockTarget, Status> {
        let name =
            match target.and_then(|target| target.kind.as_ref()).ok_or_else(super::events::unknown_kind)? {
                Kind::Address(address) => return Ok(BlockTarget::address(address)),
                Kind::Subject(v1::TokenSubject { issuer, subject }) => {
                    return Ok(BlockTarget::Subject(TokenSubject {
                        issuer: issuer.clone(),
                        sub: subject.clone(),
                    }));
                }
                Kind::Node(name) => name,
            };
        if let Some(node) = resolve_name::identity(&self.context.identity.cluster, name) {
            return Ok(BlockTarget::Id(node));
        }
        let mut known = self.context.state.read(|view| resolve_name::ever_known(view, name))?;
        if known.len() == 1 {
            return Ok(BlockTarget::Id(known.remove(0)));
        }
        let shown = shorten(name, 80);
        let why = match name.parse::<NodeId>() {
            Ok(id) if known.is_empty() => Diagnostic::new(error_code::UNKNOWN_NODE, format!("no node was ever called `{id}`"))
                .hint(format!("name its role too: {}/{id} or {}/{id}", Role::Worker, Role::Client)),
            Ok(id) => Diagnostic::new(error_code::UNKNOWN_NODE, format!("`{id}` is the id of several nodes")).hint("use ROLE/ID"),
            Err(_) => Diagnostic::new(error_code::BAD_NAME, "this is neither an id nor an e-mail address")
                .compared("ID, worker/ID, client/ID, manager/ID or NAME@DOMAIN", shown)
                .hint("for a workload, use `certus workload forbid`; for an ACME client, `certus cert revoke --account`"),
        };
        Err(refuse(&why))
    }
}

/// Converts a block to the protocol's message.
pub(in crate::api) fn block_to_wire(view: &dyn View, block: Block) -> Result<v1::Block, StoreError> {
    let subject = |subject: TokenSubject| v1::TokenSubject { issuer: subject.issuer, subject: subject.sub };
    let mut addresses = Vec::new();
    let own = if let BlockTarget::Subject(own) = &block.target { Some(own) } else { None };
    for subject in block.subjects.iter().chain(own) {
        addresses.extend(certus_ca::addresses(view, subject)?.into_iter().take(1));
    }
    addresses.sort_unstable();
    addresses.dedup();
    let kind = match block.target {
        BlockTarget::Id(node) => Kind::Node(node.to_string()),
        BlockTarget::Address(address) => Kind::Address(address),
        BlockTarget::Subject(own) => Kind::Subject(subject(own)),
    };
    Ok(v1::Block {
        target: Some(v1::BlockTarget { kind: Some(kind) }),
        by: block.by.to_string(),
        at: block.at.secs(),
        reason: block.reason.number().into(),
        message: block.message,
        addresses,
        unmatched: false,
    })
}
