//! Lists blocks, and reads the requests that set and end them.

use certus_ca::store::{StoreError, View};
use certus_ca::{
    AddressKinds, AnyToken, Block, BlockTarget, Command, LifeCycleCommand, ServiceCommand, Target,
    TokenSubject,
};
use certus_pki::escape::shorten;
use certus_pki::{Diagnostic, Feature, NodeId, Reason, Role, SpiffeId, UnixTime, error_code};
use certus_wire::v1::{self, block_target::Kind};
use tonic::Status;

use super::Cluster;
use crate::api::page::{cursor, page_of};
use crate::api::{refuse, resolve_name};
use crate::state::features::{WITHDRAWAL_FEATURES, adoption_of, use_feature};

/// The values of `address_kind`.
const KINDS: [(&str, AddressKinds); 3] =
    [("email", AddressKinds::Email), ("user-name", AddressKinds::UserName), ("both", AddressKinds::Both)];

impl Cluster {
    pub(super) fn blocks(&self, request: &v1::ListRequest) -> Result<v1::BlockList, Status> {
        let (after, limit) = page_of(&request.after, request.limit);
        let now = self.context.state.now();
        let read = self.context.state.scan(|view| {
            let page = certus_ca::blocks(view, after.as_ref(), limit, now)?;
            let addresses = certus_ca::unmatched_addresses(view)?;
            let blocks = page.items.into_iter().map(|block| {
                let unmatched = matches!(&block.target, BlockTarget::Address(own) if addresses.contains(own));
                Ok(v1::Block { unmatched, ..block_to_wire(view, block)? })
            });
            Ok(v1::BlockList { blocks: blocks.collect::<Result<_, StoreError>>()?, next: cursor(page.next) })
        });
        read.map_err(|error| refuse(&error))
    }

    /// Returns the command that sets a block.
    pub(super) fn block_command(
        &self,
        block: &v1::SetBlock,
        by: SpiffeId,
    ) -> Result<LifeCycleCommand, Status> {
        let is_address =
            matches!(block.target.as_ref().and_then(|target| target.kind.as_ref()), Some(Kind::Address(_)));
        let no_address = || {
            let why = Diagnostic::new(
                error_code::USAGE,
                "only NAME@DOMAIN can be blocked as `email`, `user-name` or `both`",
            );
            refuse(&why.hint("block her id, without --as; `certus cluster operators` lists the ids"))
        };
        if !is_address && !block.address_kind.is_empty() {
            return Err(no_address());
        }
        let reason = certus_wire::reason(block.reason).map_err(|error| refuse(&error))?;
        let (target, message) = (self.block_target(block.target.as_ref())?, block.message.clone());
        match (target, KINDS.into_iter().find(|(name, _)| *name == block.address_kind)) {
            (target, _) if block.address_kind.is_empty() => {
                Ok(LifeCycleCommand::Block { target, reason, message, by })
            }
            (BlockTarget::Address(address), Some((_, required))) => {
                Ok(LifeCycleCommand::BlockAddress { address, required, reason, message, by })
            }
            _ => Err(no_address()),
        }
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
        let known = self.context.state.read(|view| resolve_name::ever_known(view, name));
        let mut known = known.map_err(|error| refuse(&error))?;
        if known.len() == 1 {
            return Ok(BlockTarget::Id(known.remove(0)));
        }
        let shown = shorten(name, 80);
        let why = match name.parse::<NodeId>() {
            Ok(id) if known.is_empty() => Diagnostic::new(error_code::UNKNOWN_NODE, format!("no node was ever called `{id}`"))
                .hint(format!("name its role too: {}/{id} or {}/{id}", Role::Worker, Role::Client)),
            Ok(id) => Diagnostic::new(error_code::UNKNOWN_NODE, format!("`{id}` is the id of several nodes")).hint("use ROLE/ID"),
            Err(_) => Diagnostic::new(error_code::BAD_NAME, "this is no id and no e-mail address")
                .compared("ID, worker/ID, client/ID, manager/ID or NAME@DOMAIN", shown)
                .hint("a workload ends with `certus workload forbid`, an ACME client with `certus cert revoke --account`"),
        };
        Err(refuse(&why))
    }

    /// Enables the feature `withdrawals` if one of `commands` would not be final without it. For a dry run it changes
    /// nothing, and returns the commands that would enable it.
    pub(super) async fn use_withdrawals(
        &self,
        commands: &[Command],
        is_dry_run: bool,
    ) -> Result<Vec<Command>, Status> {
        let (managers, state) = (&self.context.managers, &self.context.state);
        if state.uses(Feature::Withdrawals).map_err(|error| refuse(&error))? {
            return Ok(Vec::new());
        }
        let needs = state.scan(|view| {
            commands
                .iter()
                .try_fold(false, |any, command| Ok(any || needs_feature(view, command, state.now())?))
        });
        if !needs.map_err(|error| refuse(&error))? {
            return Ok(Vec::new());
        }
        if is_dry_run
            && let Some(adoption) =
                adoption_of(managers, &WITHDRAWAL_FEATURES, None).await.map_err(|error| refuse(&error))?
        {
            return Ok(adoption);
        }
        for feature in WITHDRAWAL_FEATURES {
            use_feature(managers, feature).await.map_err(|error| refuse(&error))?;
        }
        Ok(Vec::new())
    }
}

/// Returns true if earlier versions would leave the party of `command` a way in, or confirm another incident too.
fn needs_feature(view: &dyn View, command: &Command, now: UnixTime) -> Result<bool, StoreError> {
    match command {
        Command::Revoke { target: Target::Node(node), .. }
        | Command::LifeCycle(LifeCycleCommand::ReportOperator { node, .. }) => {
            match certus_ca::node(view, node)? {
                None => Ok(node.role != Role::Client),
                Some(record) if record.state == certus_ca::NodeState::Active => Ok(false),
                Some(record) => {
                    // A report ends the release by itself.
                    let is_blocked =
                        command.feature().is_some() || certus_ca::is_blocked_by_record(view, &record, now)?;
                    // Only a block can record that a removed node was stolen.
                    let is_theft = matches!(command, Command::Revoke { reason: Reason::KeyCompromise, .. });
                    let is_news = is_theft
                        && certus_ca::admission(view, node)?.is_some()
                        && !certus_ca::is_stolen(view, node)?;
                    Ok(!is_blocked || is_news || has_token(view, node, now)?)
                }
            }
        }
        Command::Service(ServiceCommand::ConfirmRules { .. })
        | Command::LifeCycle(
            LifeCycleCommand::ConfirmRules { .. }
            | LifeCycleCommand::Confirm { unchanged_since: Some(_), .. },
        ) => certus_ca::has_mixed_suspensions(view),
        _ => Ok(matches!(command.feature(), Some(Feature::Withdrawals | Feature::StrictBlocks))),
    }
}

fn has_token(view: &dyn View, node: &SpiffeId, now: UnixTime) -> Result<bool, StoreError> {
    let open = certus_ca::open_tokens(view, now)?;
    Ok(open.iter().any(|token| matches!(token, AnyToken::Node(token) if token.names(node))))
}

/// Converts a block to the protocol's message.
pub(in crate::api) fn block_to_wire(view: &dyn View, block: Block) -> Result<v1::Block, StoreError> {
    let subject = |subject: TokenSubject| v1::TokenSubject { issuer: subject.issuer, subject: subject.sub };
    let mut addresses = Vec::new();
    let own = if let BlockTarget::Subject(own) = &block.target { Some(own) } else { None };
    for subject in block.subjects.iter().chain(own) {
        addresses.extend(certus_ca::addresses(view, subject)?.into_iter().take(1));
    }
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
        address_kind: KINDS
            .iter()
            .find(|(_, own)| *own == block.required)
            .map_or("", |(name, _)| name)
            .to_owned(),
    })
}
