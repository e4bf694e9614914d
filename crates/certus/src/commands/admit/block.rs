//! `certus block`: sets, lists and ends blocks.

use certus_cli::args::{AddBlock, BlockCommand, Party};
use certus_cli::context::Context;
use certus_cli::events::effects;
use certus_cli::events::enforcement::{EnforcementData, enforced, exit_of, wait_for_withdrawal};
use certus_cli::output::format;
use certus_cli::output::terminal::{Exit, count, table};
use certus_client::operator::ManagerClient;
use certus_client::view::blocks::{target_text, why_text};
use certus_pki::{Diagnostic, Reason, Serial, error_code};
use certus_server::EffectReport;
use certus_wire::v1::{self, block_target, event_request, preview_request};
use serde::Serialize;

#[derive(Serialize)]
struct Blocks {
    blocks: Vec<BlockData>,
}

/// A block, as data. It has one of `node`, `address` and `subject`.
#[derive(Serialize)]
pub(crate) struct BlockData {
    node: Option<String>,
    address: Option<String>,
    issuer: Option<String>,
    subject: Option<String>,
    by: String,
    blocked_at: String,
    reason: String,
    message: Option<String>,
    /// The last e-mail address of each subject that the block covers.
    addresses: Vec<String>,
    /// True for an address that no token has had.
    unmatched: bool,
}

impl BlockData {
    pub(crate) fn of(block: &v1::Block) -> BlockData {
        let (mut node, mut address, mut issuer, mut subject) = (None, None, None, None);
        match block.target.clone().and_then(|target| target.kind) {
            Some(block_target::Kind::Node(own)) => node = Some(own),
            Some(block_target::Kind::Address(own)) => address = Some(own),
            Some(block_target::Kind::Subject(own)) => {
                (issuer, subject) = (Some(own.issuer), Some(own.subject))
            }
            None => {}
        }
        BlockData {
            node,
            address,
            issuer,
            subject,
            by: block.by.clone(),
            blocked_at: format::rfc3339(block.at),
            reason: format::reason(block.reason),
            message: Some(block.message.clone()).filter(|message| !message.is_empty()),
            addresses: block.addresses.clone(),
            unmatched: block.unmatched,
        }
    }
}

#[derive(Serialize)]
struct Blocked {
    blocked: String,
    serials: Vec<String>,
    revision: u64,
    lists_behind: Vec<String>,
    lists_final: Vec<String>,
    effects: Vec<EffectReport>,
    #[serde(skip_serializing_if = "Option::is_none")]
    enforcement: Option<EnforcementData>,
}

#[derive(Serialize)]
struct Unblocked {
    unblocked: String,
    effects: Vec<EffectReport>,
}

pub(crate) async fn run(context: &Context, command: BlockCommand) -> Result<Exit, Diagnostic> {
    let managers = context.managers().await?;
    match command {
        BlockCommand::Add(args) => add(context, &managers, &args).await,
        BlockCommand::List => list(context, &managers).await,
        BlockCommand::Remove { party, dry_run, .. } => remove(context, &managers, &party, dry_run).await,
    }
}

async fn dry_run(
    context: &Context,
    managers: &ManagerClient,
    kind: event_request::Kind,
) -> Result<Exit, Diagnostic> {
    effects::dry_run(context, managers, preview_request::Kind::Event(v1::EventRequest { kind: Some(kind) }))
        .await
}

async fn add(context: &Context, managers: &ManagerClient, args: &AddBlock) -> Result<Exit, Diagnostic> {
    if !args.claims.is_empty() {
        context.terminal.note(
            "--as has no effect: a join rule names the claims that logins must have, with --address-claim",
        );
    }
    let target = args.party.to_wire();
    let kind = event_request::Kind::Block(v1::SetBlock {
        target: Some(target.clone()),
        reason: args.reason.number().into(),
        message: args.message.clone().unwrap_or_default(),
    });
    if args.dry_run {
        let exit = dry_run(context, managers, kind).await?;
        note_unknown(context, managers, &target, true).await;
        return Ok(exit);
    }
    let reply = managers.carry_out(kind).await?;
    let epoch = reply.epoch.unwrap_or_default();
    let enforcement =
        wait_for_withdrawal(managers, epoch, &reply.certs, args.wait.then_some(args.timeout)).await?;
    let serials = reply.certs.iter().filter_map(|id| Serial::from_be_bytes(&id.serial));
    let short = |managers: &[String]| managers.iter().map(|manager| format::short_node(manager)).collect();
    let report = Blocked {
        blocked: target_text(Some(&target)),
        serials: serials.map(|serial| serial.to_string()).collect(),
        revision: epoch.revision,
        lists_behind: short(&reply.lists_behind),
        lists_final: short(&reply.lists_final),
        effects: effects::of(&reply.effects),
        enforcement: enforcement.as_ref().map(EnforcementData::of),
    };
    context.terminal.report(&report, || {
        let revoked = count(report.serials.len() as u64, "certificate");
        let enforced = enforcement.as_ref().map(|reply| format!("\n{}", enforced(reply, format::now())));
        let more = enforced.unwrap_or_default() + &effects::lines(&report.effects);
        format!("blocked   {}   {revoked} revoked{more}", report.blocked)
    });
    let is_address = matches!(target.kind, Some(block_target::Kind::Address(_)));
    if is_address
        || reply.effects.iter().all(|effect| effect.subject == "block" || effect.outcome == "unrecorded")
    {
        note_unknown(context, managers, &target, false).await;
    }
    Ok(exit_of(enforcement.as_ref(), &report.effects))
}

/// Points to a typing error, because a block holds for a party that was never seen. Returns true if it did.
pub(crate) async fn note_unknown(
    context: &Context,
    managers: &ManagerClient,
    target: &v1::BlockTarget,
    is_dry_run: bool,
) -> bool {
    let note = match &target.kind {
        Some(block_target::Kind::Subject(own)) => match managers.rules().await {
            Ok(rules) if rules.iter().all(|rule| rule.issuer != own.issuer) => {
                "no join rule has this identity provider: compare the URL with `certus admit list`"
            }
            _ if is_dry_run => return false,
            _ => {
                "no active node has this subject. The subject must equal the claim `sub`; patterns do not work"
            }
        },
        Some(block_target::Kind::Address(address)) if !is_dry_run => {
            let blocks = managers.blocks().await.unwrap_or_default();
            let Some(block) =
                blocks.iter().find(|block| target_text(block.target.as_ref()) == address.to_lowercase())
            else {
                return false;
            };
            for rule in managers.rules().await.unwrap_or_default() {
                if rule.for_people && rule.needed_claims.is_empty() {
                    context.terminal.note(&format!(
                        "logins by the rule {} need no claim with an address, so a new account can get past this block; \
                         see --address-claim in `certus admit add --help`",
                        rule.name
                    ));
                }
            }
            if !block.unmatched {
                return false;
            }
            "nobody has logged in with this address; the block applies to future logins. Check its \
             spelling, and that it is not an alias. `certus block remove` removes a wrong block. Operators \
             who joined with a join token or an approval have no address: remove them by id"
        }
        Some(block_target::Kind::Node(name)) => match managers.node(name).await {
            Err(why) if why.code == error_code::UNKNOWN_NODE && name.contains("client/") => {
                "no node in the database has this id. Check its spelling and its case. If a restore has \
                 lost this operator's OIDC login, also block the e-mail address or the subject: this block \
                 does not cover other ids"
            }
            Err(why) if why.code == error_code::UNKNOWN_NODE => {
                "no node in the database has this id. Check its spelling and its case"
            }
            _ => return false,
        },
        _ => return false,
    };
    context.terminal.note(note);
    true
}

async fn remove(
    context: &Context,
    managers: &ManagerClient,
    party: &Party,
    is_dry_run: bool,
) -> Result<Exit, Diagnostic> {
    let target = party.to_wire();
    let kind = event_request::Kind::Unblock(target.clone());
    let name = target_text(Some(&target));
    let is_stolen = |block: &v1::Block| {
        let own = target_text(block.target.as_ref());
        (own == name || own.ends_with(&format!("/{name}")))
            && block.reason == u32::from(Reason::KeyCompromise.number())
    };
    if managers.blocks().await.is_ok_and(|all| all.iter().any(is_stolen)) {
        context.terminal.note(&format!(
            "{name} was blocked as compromised; without the block, an attacker \
            who still has a join token or JWT for it can join"
        ));
    }
    if is_dry_run {
        return dry_run(context, managers, kind).await;
    }
    let reply = managers.carry_out(kind).await?;
    let report = Unblocked { unblocked: name, effects: effects::of(&reply.effects) };
    context
        .terminal
        .report(&report, || format!("unblocked {}{}", report.unblocked, effects::lines(&report.effects)));
    Ok(Exit::Done)
}

async fn list(context: &Context, managers: &ManagerClient) -> Result<Exit, Diagnostic> {
    let blocks = managers.blocks().await?;
    let now = format::now();
    let row = |block: &v1::Block| {
        let party = target_text(block.target.as_ref());
        let others: Vec<&str> =
            block.addresses.iter().map(String::as_str).filter(|one| *one != party).collect();
        let more = [
            block.unmatched.then(|| "no login with this address so far".to_owned()),
            (!others.is_empty()).then(|| format!("has logged in as {}", others.join(", "))),
        ];
        let more = Vec::from_iter(more.into_iter().flatten()).join("; ");
        vec![
            if more.is_empty() { party } else { format!("{party} ({more})") },
            format::short_node(&block.by),
            format::at(block.at).relative_to(now),
            why_text(block),
        ]
    };
    context.terminal.report(&Blocks { blocks: blocks.iter().map(BlockData::of).collect() }, || match blocks
        .len()
    {
        0 => "nobody is blocked".to_owned(),
        len => format!(
            "{}\n{}",
            table(&["BLOCKED", "BY", "SINCE", "WHY"], blocks.iter().map(row)),
            count(len as u64, "block")
        ),
    });
    Ok(Exit::Done)
}
