//! `certus approve --restored`: records what happened after the backup from which the cluster was restored.

mod state;

use std::time::Duration;

use certus_cli::args::Approve;
use certus_cli::context::Context;
use certus_cli::output::format;
use certus_cli::output::terminal::{Exit, count};
use certus_client::operator::restored::{ReportedRevocation, Reporters, RestorePlan, operator_of, serial_of};
use certus_client::view::restore;
use certus_pki::{Diagnostic, Grant, IssuerRef, error_code};
use certus_wire::{KEPT_AT_ONCE, v1};
use serde::Serialize;

use super::compare_key;

pub(crate) use self::state::RestoreData;

#[derive(Serialize)]
struct Report {
    dry_run: bool,
    revocations: Vec<RevocationData>,
    distrusted: Vec<IssuerData>,
    /// Issuers that nodes accept, and that are not on record.
    accepted: Vec<IssuerData>,
    recorded: Vec<CertData>,
    /// Certificates that stay unrecorded.
    left: Vec<CertData>,
    /// The restore as it was before this command; `None` without a recent one, and for one certificate.
    restore: Option<RestoreData>,
}

#[derive(Serialize)]
struct RevocationData {
    serial: String,
    /// `None` if the certificate is not on record.
    holder: Option<String>,
    reason: String,
    reported_by: Vec<String>,
}

#[derive(Serialize)]
struct IssuerData {
    key_hash: String,
    expires_at: String,
    reported_by: Vec<String>,
}

#[derive(Serialize)]
struct CertData {
    node: String,
    serial: String,
    issuer: String,
    address: String,
    /// The reason why the certificate stays unrecorded, and the next step.
    why: Option<String>,
}

/// The limit of reporting nodes that a line names.
const NAMED_MAX: usize = 3;
/// The pause between two looks for the first node.
const LOOK_EVERY: Duration = Duration::from_millis(500);

pub(super) async fn run(context: &Context, approve: &Approve, grant: Grant) -> Result<Exit, Diagnostic> {
    let managers = context.managers().await?;
    let mut restored = managers.restored().await?;
    while approve.name.is_none() && !approve.dry_run && expects_nodes(&restored) {
        context.terminal.progress("waiting for the workers to report later revocations and blocks");
        tokio::time::sleep(LOOK_EVERY).await;
        restored = managers.restored().await?;
    }
    context.terminal.progress("");
    let more = restored.more;
    let is_unknown =
        restored.restore.as_ref().is_some_and(|state| state.is_pending && state.witnesses.is_empty());
    if approve.name.is_some() && is_unknown {
        context.terminal.note(
            "no worker has sent its journal yet: check yourself that the certificate's \
            owner was not removed, and has not lost permissions, since the backup",
        );
    }
    let mut state = restored.restore.filter(|_| approve.name.is_none());
    let mut plan = RestorePlan::of_reports(&restored.reports)?;
    let returned = RestorePlan::of_reports(state.as_ref().map_or(&[], |state| &state.revoked))?;
    (plan.returned, plan.returned_issuers) = (returned.revocations, returned.distrusted);
    for issuer in &approve.distrust {
        plan.distrust(issuer)?;
    }
    match &approve.name {
        Some(name) => plan = plan.only(select(restored.certs, name, approve.key.as_deref())?)?,
        None => plan.add_workers(restored.certs),
    }
    plan.approves = state.as_ref().and_then(restore::waits).is_some();
    let is_empty = plan.is_empty();
    if !is_empty && !approve.dry_run {
        confirm(context, approve, &all_lines(&plan, state.as_ref(), false))?;
        let recorded = plan.carry_out(&managers, grant).await.map_err(|why| {
            why.after(
                "some of these changes may be saved",
                "repeat the command: it shows what still needs approval",
            )
        })?;
        if let Some(state) = &mut state {
            let recorded = recorded.unwrap_or_default();
            (state.misused_by, state.suspect_managers) = (recorded.misused_by, recorded.suspect_managers);
            if let Ok(after) = managers.restored().await {
                // The distrust of one issuer ends all of its manager.
                let left = RestorePlan::of_reports(&after.reports)?.accepted;
                plan.accepted.retain(|issuer, _| left.contains_key(issuer));
                state.unlisted = after.restore.map(|after| after.unlisted).unwrap_or_default();
            }
        }
    }
    context.terminal.report(&plan_report(&plan, state.as_ref(), approve.dry_run), || {
        let lines = all_lines(&plan, state.as_ref(), !is_empty && !approve.dry_run);
        let verdict = match (is_empty, approve.dry_run) {
            (true, _) if !lines.is_empty() => "nothing else needs approval",
            (true, _) => "nothing needs approval",
            (false, true) => "dry run   nothing was changed",
            (false, false) => "approved  the changes are saved",
        };
        format!("{verdict}\n{lines}").trim_end().to_owned()
    });
    if !is_empty && !approve.dry_run {
        let left = certus_cli::events::steps::fetch(&managers).await.steps;
        if !left.is_empty() {
            context.terminal.info(certus_cli::events::steps::lines(&left, 9).trim_start());
        }
    }
    if more || plan.revocations.len() >= KEPT_AT_ONCE {
        context.terminal.note("more may need approval: run the command again");
    }
    Ok(Exit::Done)
}

/// Returns true while no node has said what it knows, and one that runs may not have noticed the new manager yet.
fn expects_nodes(restored: &v1::Restored) -> bool {
    restored.restore.as_ref().is_some_and(|state| {
        let has = |names: &Option<v1::Names>| names.as_ref().is_some_and(|names| names.count > 0);
        let resumed = [&state.admission_rules, &state.workload_rules, &state.accounts, &state.held_operators];
        let is_unknown = resumed.into_iter().any(has) && has(&state.away) && state.witnesses.is_empty();
        is_unknown && state.expected_secs > 0 && !state.is_drill
    })
}

fn all_lines(plan: &RestorePlan, state: Option<&v1::RestoreState>, is_done: bool) -> String {
    let revoked: Vec<String> = plan.revocations.values().filter_map(|one| one.holder.clone()).collect();
    let (before, after) =
        state.map(|state| (state::known(state), state::left(state, &revoked, is_done))).unwrap_or_default();
    [before, plan_lines(plan, is_done), after].concat().into_iter().map(|line| line + "\n").collect()
}

/// Finds one certificate by its serial or by its node. An operator's certificate also needs the key hash that the
/// operator has confirmed.
fn select(
    certs: Vec<v1::UnrecordedCert>,
    name: &str,
    key: Option<&str>,
) -> Result<v1::UnrecordedCert, Diagnostic> {
    let is_named = |cert: &v1::UnrecordedCert| {
        cert.node.ends_with(&format!("/{name}")) || serial_of(cert).eq_ignore_ascii_case(name)
    };
    let mut named: Vec<_> = certs.into_iter().filter(is_named).collect();
    let has_key =
        |cert: &v1::UnrecordedCert| key.is_some_and(|key| compare_key(key, &hex(&cert.key_hash)).is_ok());
    if named.iter().any(has_key) {
        named.retain(has_key);
    }
    let unknown = |message| {
        Diagnostic::new(error_code::UNKNOWN_NODE, message).hint(
            "certus cert list --unknown shows the serials; after a restart of the manager, the \
                certificate's owner must connect again",
        )
    };
    let found = match (named.pop(), named.is_empty()) {
        (Some(found), true) => found,
        (Some(_), false) => return Err(unknown(format!("several unrecorded certificates are for `{name}`"))),
        (None, _) => {
            return Err(unknown(format!("`{name}` has not connected with an unrecorded certificate")));
        }
    };
    match key {
        Some(key) => compare_key(key, &hex(&found.key_hash))?,
        None if operator_of(&found).is_some() => {
            return Err(Diagnostic::new(
                error_code::USAGE,
                "an operator's certificate requires that you verify the key",
            )
            .hint("add --key with the digits that the operator's own error shows"));
        }
        None => {}
    }
    Ok(found)
}

fn confirm(context: &Context, approve: &Approve, lines: &str) -> Result<(), Diagnostic> {
    if approve.yes {
        return Ok(());
    }
    context.terminal.info(lines.trim_end());
    let prompt = || inquire::Confirm::new("Approve this?").with_default(false).prompt().unwrap_or(false);
    if context.terminal.can_ask() && prompt() {
        return Ok(());
    }
    Err(Diagnostic::new(error_code::USAGE, "nothing was changed")
        .hint("add --yes to continue without a prompt"))
}

fn plan_lines(plan: &RestorePlan, is_done: bool) -> Vec<String> {
    let (revoke, distrust, record) = match is_done {
        true => ("revoked", "distrusted", "recorded"),
        false => ("would revoke", "would distrust", "would record"),
    };
    let mut lines = Vec::new();
    let returned = plan.returned.iter().map(|one| ("revoked", one));
    for (label, (cert, ReportedRevocation { revocation, holder, reporters })) in
        returned.chain(plan.revocations.iter().map(|one| (revoke, one)))
    {
        let holder = holder
            .as_deref()
            .map_or_else(|| "(a certificate from after the backup)".to_owned(), format::short_node);
        lines.push(format!(
            "{label:<9} {holder}   {}   {}   {}",
            cert.serial,
            revocation.reason,
            reporters_text(reporters)
        ));
    }
    for (issuer, nodes) in &plan.distrusted {
        let why = reporters_text(nodes);
        lines.push(format!("{distrust} intermediate CA {}   {why}", issuer.key_hash.short()));
    }
    for cert in &plan.recorded {
        let issuer = format::short_hash(&cert.id.clone().unwrap_or_default().issuer);
        let unknown =
            if cert.is_issuer_unknown { ", which is not in the database and will be retired" } else { "" };
        lines.push(format!(
            "{record:<9} {}   from {}   intermediate CA {issuer}{unknown}",
            format::short_node(&cert.node),
            cert.address
        ));
    }
    for (cert, why) in &plan.skipped {
        lines.push(format!("skipped   {}   {why}", format::short_node(&cert.node)));
    }
    for issuer in plan.accepted.keys() {
        lines.push(format!(
            "accepted  intermediate CA {} is newer than the backup: nodes accept it, but applications \
                 that check CRLs refuse it. If its manager was compromised: certus manager remove ID \
                 --compromised --unrecorded. To only distrust that manager's intermediates: certus approve \
                 --restored --distrust {}",
            issuer.key_hash.short(),
            issuer.key_hash.prefix()
        ));
    }
    lines
}

fn plan_report(plan: &RestorePlan, state: Option<&v1::RestoreState>, dry_run: bool) -> Report {
    let names = |nodes: &Reporters| nodes.iter().cloned().collect();
    let issuer = |(issuer, nodes): (&IssuerRef, &Reporters)| IssuerData {
        key_hash: issuer.key_hash.to_string(),
        expires_at: issuer.not_after.to_string(),
        reported_by: names(nodes),
    };
    let revocation =
        |ReportedRevocation { revocation, holder, reporters }: &ReportedRevocation| RevocationData {
            serial: revocation.cert.serial.to_string(),
            holder: holder.clone(),
            reason: revocation.reason.to_string(),
            reported_by: names(reporters),
        };
    let cert = |cert: &v1::UnrecordedCert, why: Option<&String>| CertData {
        node: cert.node.clone(),
        serial: serial_of(cert),
        issuer: hex(&cert.id.clone().unwrap_or_default().issuer),
        address: cert.address.clone(),
        why: why.cloned(),
    };
    Report {
        dry_run,
        restore: state.map(RestoreData::of),
        revocations: plan.returned.values().chain(plan.revocations.values()).map(revocation).collect(),
        distrusted: plan.returned_issuers.iter().chain(&plan.distrusted).map(issuer).collect(),
        accepted: plan.accepted.iter().map(issuer).collect(),
        recorded: plan.recorded.iter().map(|one| cert(one, None)).collect(),
        left: plan.skipped.iter().map(|(one, why)| cert(one, Some(why))).collect(),
    }
}

fn reporters_text(nodes: &Reporters) -> String {
    if nodes.is_empty() {
        return "caused by a change that a worker reported".to_owned();
    }
    let named: Vec<String> = nodes.iter().take(NAMED_MAX).map(|node| format::short_node(node)).collect();
    let more = if nodes.len() > NAMED_MAX { ", …" } else { "" };
    format!("reported by {}: {}{more}", count(nodes.len() as u64, "node"), named.join(", "))
}

fn hex(hash: &[u8]) -> String {
    format::full_hash(hash).map(|hash| hash.to_string()).unwrap_or_default()
}
