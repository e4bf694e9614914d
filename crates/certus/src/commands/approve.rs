//! `certus approve`: lists, approves and denies pending requests to join.

pub(crate) mod restored;

use certus_cli::args::Approve;
use certus_cli::context::Context;
use certus_cli::output::format;
use certus_cli::output::terminal::{Exit, count, table};
use certus_client::view::records::{
    compare_key, request_code, request_proof, requests_missing, require_approvable,
};
use certus_pki::{Diagnostic, Grant, UnixTime, error_code};
use certus_wire::v1;
use serde::Serialize;

#[derive(Serialize)]
struct List {
    waiting: Vec<Entry>,
}

#[derive(Serialize)]
struct Entry {
    code: String,
    role: String,
    id: String,
    machine: String,
    address: String,
    since: String,
    key_hash: String,
    /// Whether the requester holds the latest key of the node with this id.
    known: bool,
    /// Whether it holds an older key of that node: it is a copy, or an old backup.
    older_key: bool,
}

#[derive(Serialize)]
struct Report {
    node: String,
    refused: bool,
    /// What a person may do; `None` for a worker.
    grant: Option<String>,
    /// Until when the machine can use the approval.
    until: Option<String>,
}

pub(crate) async fn run(context: &Context, approve: Approve) -> Result<Exit, Diagnostic> {
    if approve.restored {
        return restored::run(context, &approve, approve.grant.map_or(Grant::Read, |grant| grant.grant()))
            .await;
    }
    let managers = context.managers().await?;
    let all = managers.waiting().await?;
    requests_missing(&all).inspect(|text| context.terminal.note(text));
    let now = format::now();
    let (waiting, approved): (Vec<_>, Vec<_>) =
        all.waiting.into_iter().partition(|one| one.approved_by.is_empty());
    let Some(name) = &approve.name else {
        let list = List { waiting: waiting.iter().map(entry).collect() };
        context.terminal.report(&list, || list_text(&waiting, now));
        if managers.restored().await.is_ok_and(|restored| !restored.certs.is_empty()) {
            context.terminal.note(
                "certificates that are newer than the restored backup also need approval: certus \
                    approve --restored",
            );
        }
        return Ok(Exit::Done);
    };
    let found = find(&waiting, name);
    // For a request that is already approved, the managers report who approved it.
    let earlier = found.is_err().then(|| find(&approved, name).ok()).flatten();
    let found = earlier.map_or(found, Ok)?;
    let grant = match approve.grant {
        _ if found.role != "client" || approve.refuse => None,
        Some(grant) => Some(grant.grant()),
        // An operator who proves possession of the latest key keeps the grant.
        None if found.known => {
            let record = managers.node(&format!("client/{}", found.id)).await?.node.unwrap_or_default();
            Some(record.grant.parse().unwrap_or(Grant::Read))
        }
        None => Some(Grant::Read),
    };
    if !approve.refuse && earlier.is_none() {
        require_approvable(found)?;
        confirm(context, &approve, found, grant, now)?;
    }
    let grant = grant.map(|grant| grant.to_string());
    let request = v1::ApproveRequest {
        name: found.code.clone(),
        grant: grant.clone().unwrap_or_default(),
        key_hash: found.key_hash.clone(),
        refuse: approve.refuse,
    };
    let reply = managers.approve(request).await?;
    let report = Report {
        node: reply.node.clone(),
        refused: approve.refuse,
        grant: grant.clone(),
        until: (!approve.refuse).then(|| format::rfc3339(reply.until)),
    };
    context.terminal.report(&report, || match (approve.refuse, grant) {
        (true, _) => format!("refused   {}", reply.node),
        (false, Some(grant)) => format!("approved  {}   with the permission level {grant}", reply.node),
        (false, None) => format!("approved  {}", reply.node),
    });
    Ok(Exit::Done)
}

fn entry(waiting: &v1::Waiting) -> Entry {
    Entry {
        code: request_code(waiting),
        role: waiting.role.clone(),
        id: waiting.id.clone(),
        machine: waiting.machine.clone(),
        address: waiting.address.clone(),
        since: format::rfc3339(waiting.since),
        key_hash: format::full_hash(&waiting.key_hash).map(|hash| hash.to_string()).unwrap_or_default(),
        known: waiting.known,
        older_key: waiting.older_key,
    }
}

fn list_text(waiting: &[v1::Waiting], now: UnixTime) -> String {
    let rows = waiting.iter().map(|one| {
        vec![
            request_code(one),
            one.role.clone(),
            one.id.clone(),
            format!("{} {}", one.machine, one.address),
            format::at(one.since).relative_to(now),
            format::short_hash(&one.key_hash),
            request_proof(one).to_owned(),
        ]
    });
    let table = table(&["CODE", "ROLE", "ID", "MACHINE", "SINCE", "KEY", "PROOF"], rows);
    let copies = waiting
        .iter()
        .filter(|one| one.older_key)
        .map(|one| format!("\nalert     {}: {} {}", request_code(one), one.id, AN_OLDER_KEY));
    format!("{table}{}\n{}", copies.collect::<String>(), count(waiting.len() as u64, "request"))
}

/// The explanation for a requester with an older key of a node.
const AN_OLDER_KEY: &str = "now has a newer key, so this machine is a clone or an old backup of that node";

/// Finds a request by its code, typed in any way, or by the identity that it asks for: `ID` or `ROLE/ID`.
fn find<'a>(waiting: &'a [v1::Waiting], name: &str) -> Result<&'a v1::Waiting, Diagnostic> {
    let letters: String = name.chars().filter(|c| !matches!(c, '-' | ' ')).collect();
    let by_code = waiting.iter().find(|one| one.code.eq_ignore_ascii_case(&letters));
    let mut parts = name.rsplit('/');
    let id = parts.next();
    let role = parts.next();
    let mut by_id =
        waiting.iter().filter(|one| Some(one.id.as_str()) == id && role.is_none_or(|role| one.role == role));
    match (by_code, by_id.next(), by_id.next()) {
        (Some(found), ..) | (None, Some(found), None) => Ok(found),
        (None, Some(_), Some(_)) => {
            Err(Diagnostic::new(error_code::UNKNOWN_NODE, format!("several machines ask to be `{name}`"))
                .hint("use the code that the machine shows: certus approve lists them"))
        }
        (None, None, _) => Err(Diagnostic::new(
            error_code::UNKNOWN_NODE,
            format!("there is no pending request for `{name}`"),
        )
        .hint(
            "`certus approve` lists the pending requests. A request expires after ten minutes, and the \
             machine then shows another code. If you replaced a compromised root, the machine needs the URL \
             that `certus cluster status` shows now. If its certificate was lost in a restore and has \
             expired: certus token create --id ID --replace",
        )),
    }
}

/// Shows the requester, and lets the operator compare the key. Otherwise an attacker could talk an operator into
/// approving a stranger's request (RFC 8628 5.4).
fn confirm(
    context: &Context,
    approve: &Approve,
    found: &v1::Waiting,
    grant: Option<Grant>,
    now: UnixTime,
) -> Result<(), Diagnostic> {
    let key = format::full_hash(&found.key_hash).map(|hash| hash.to_string()).unwrap_or_default();
    let high = grant.filter(|grant| *grant > Grant::Read);
    if let Some(given) = &approve.key {
        compare_key(given, &key)?;
    }
    if approve.yes {
        let Some(grant) = high.filter(|_| approve.key.is_none()) else { return Ok(()) };
        return Err(Diagnostic::new(
            error_code::USAGE,
            format!("the permission level {grant} requires that you verify the key"),
        )
        .compared("--key with the beginning of the key that the other terminal shows", "none")
        .hint(format!("certus approve {} --key HEX --yes, or --grant read", request_code(found))));
    }
    if !context.terminal.can_ask() {
        return Err(Diagnostic::new(error_code::USAGE, "no terminal to ask for confirmation")
            .hint(format!("certus approve {} --yes", request_code(found))));
    }
    let proof = match (found.known, found.older_key) {
        (true, _) => "with the node's most recent key".to_owned(),
        (false, true) => format!("{} {AN_OLDER_KEY}", found.id),
        (false, false) => "with a new key".to_owned(),
    };
    context.terminal.info(&format!(
        "{} {}   from {} at {}, since {}; {proof}",
        found.role,
        found.id,
        found.machine,
        found.address,
        format::at(found.since).relative_to(now)
    ));
    if let Some(grant) = high.filter(|_| approve.key.is_none()) {
        let question = format!(
            "to approve the permission level {grant}, type the first digits of the key that the other terminal shows:"
        );
        return compare_key(&inquire::Text::new(&question).prompt().map_err(|_| not_confirmed())?, &key);
    }
    let question = format!("Does the other terminal show the key {}?", format::short_hash(&found.key_hash));
    match inquire::Confirm::new(&question).with_default(false).prompt() {
        Ok(true) => Ok(()),
        _ => Err(not_confirmed()),
    }
}

fn not_confirmed() -> Diagnostic {
    Diagnostic::new(error_code::USAGE, "not approved")
}
