//! Shows the last restore: what nodes have returned, what is suspended, and what remains.

use certus_cli::output::format;
use certus_client::view::restore::{
    former, held_admins, knowledge, listed, listed_up_to, rejected, returned_root, suspect_manager, unlisted,
};
use certus_pki::{Diagnostic, escape};
use certus_wire::v1;
use serde::Serialize;

/// A restore or a recovery in JSON.
#[derive(Serialize)]
pub(crate) struct RestoreData {
    restored_at: String,
    backup_made_at: String,
    approved: bool,
    drill: bool,
    /// The time until which nodes know the withdrawals; `None` if no node has returned a journal.
    known_until: Option<String>,
    /// False if nodes know none, or not all since the backup.
    known_since_backup: bool,
    /// The time from which an earlier restore may have lost withdrawals.
    earlier_gap_since: Option<String>,
    /// The lost withdrawals that came on record since the last approval.
    withdrawals: Vec<WithdrawalData>,
    /// The first workers that have returned no journal, until the approval.
    not_returned: Vec<String>,
    /// The first operators who only read until the approval, each as `ID (GRANT)`.
    held_operators: Vec<String>,
    /// The first admins who need a confirmation, and the admission rules whose admins do.
    held_admins: Vec<String>,
    held_rules: Vec<String>,
    /// The first holders or serials whose revocations only withdrawn workers have reported.
    rejected: Vec<String>,
    unlisted: Vec<UnlistedData>,
    former_managers: Vec<FormerData>,
    /// The roots that had ended after the backup, and are trusted again.
    returned_roots: Vec<RootData>,
    /// The operators who have made changes with rights that were withdrawn.
    misused_by: Vec<String>,
    /// The managers that have joined by those rights.
    suspect_managers: Vec<String>,
}

#[derive(Serialize)]
struct WithdrawalData {
    at: String,
    text: String,
    remedy: Option<String>,
}

#[derive(Serialize)]
struct UnlistedData {
    manager: String,
    count: u64,
    holders: Vec<String>,
    until: String,
}

#[derive(Serialize)]
struct FormerData {
    node: String,
    address: String,
    gave_way: bool,
}

#[derive(Serialize)]
struct RootData {
    key_hash: String,
    stolen: bool,
}

impl RestoreData {
    pub(crate) fn of(state: &v1::RestoreState) -> RestoreData {
        let best = state.witnesses.first();
        let withdrawal = |one: &v1::RecoveredWithdrawal| WithdrawalData {
            at: format::rfc3339(one.at),
            text: one.text.clone(),
            remedy: one.remedy.clone(),
        };
        let unlisted = |one: &v1::UnlistedRevocations| {
            let v1::Names { count, names: holders } = one.holders.clone().unwrap_or_default();
            UnlistedData { manager: one.manager.clone(), count, holders, until: format::rfc3339(one.until) }
        };
        let former = |one: &v1::FormerManager| FormerData {
            node: one.node.clone(),
            address: one.address.clone(),
            gave_way: one.has_given_way,
        };
        RestoreData {
            restored_at: format::rfc3339(state.at),
            backup_made_at: format::rfc3339(state.data_at),
            approved: !state.is_pending,
            drill: state.is_drill,
            known_until: best.map(|best| format::rfc3339(best.heard_at.max(state.data_at))),
            known_since_backup: best.is_some_and(|best| best.is_complete),
            earlier_gap_since: state.earlier_gap.map(format::rfc3339),
            withdrawals: state.first_recovered.iter().map(withdrawal).collect(),
            not_returned: state
                .away
                .iter()
                .chain(&state.without_journal)
                .flat_map(|nodes| nodes.names.clone())
                .collect(),
            held_operators: state.held_operators.clone().unwrap_or_default().names,
            held_admins: state.held_admins.clone().unwrap_or_default().names,
            held_rules: state.held_rules.clone().unwrap_or_default().names,
            rejected: state.rejected.clone().unwrap_or_default().names,
            unlisted: state.unlisted.iter().map(unlisted).collect(),
            returned_roots: state
                .roots
                .iter()
                .map(|one| RootData { key_hash: super::hex(&one.key_hash), stolen: one.is_stolen })
                .collect(),
            misused_by: state.misused_by.clone(),
            suspect_managers: state.suspect_managers.clone(),
            former_managers: state.former.iter().map(former).collect(),
        }
    }
}

fn line(label: &str, text: impl std::fmt::Display) -> String {
    format!("{label:<9} {text}")
}

/// Returns the lines on what the nodes know.
pub(super) fn known(state: &v1::RestoreState) -> Vec<String> {
    let mut lines = Vec::new();
    if state.is_pending {
        lines.push(line(
            "restored",
            format!("{}, from a backup of {}", format::at(state.at), format::at(state.data_at)),
        ));
        let knowledge = knowledge(state);
        lines.push(if state.witnesses.is_empty() { line("unknown", knowledge) } else { knowledge });
        lines.extend(state.earlier_gap.map(|since| {
            let gap = format!(
                "revocations, blocks and removals between {} and an earlier, unfinished restore. Repeat those too",
                format::at(since)
            );
            line("unknown", gap)
        }));
    }
    let all = &state.first_recovered;
    for (place, one) in all.iter().enumerate() {
        lines.push(line("reapplied", format!("{}   {}", format::at(one.at), escape::line(&one.text))));
        let is_last_of_its_kind = all[place + 1..].iter().all(|later| later.remedy != one.remedy);
        lines.extend(one.remedy.iter().filter(|_| is_last_of_its_kind).map(|remedy| line("  to do", remedy)));
    }
    let more = state.recovered.saturating_sub(all.len() as u64);
    lines.extend((more > 0).then(|| line("reapplied", format!("and {more} more: certus cluster audit"))));
    for id in state.misused_by.iter().map(|one| format::short_node(one)) {
        let undone = "Certus has revoked or suspended the nodes, tokens, rules and certificates that may \
            have needed those permissions";
        lines.push(line(
            "misused",
            format!(
                "{id} has made changes since the restore, with permissions that had been removed after the \
                 backup. {undone}"
            ),
        ));
        lines.push(line(
            "  to do",
            format!(
                "see the lines `reapplied` and `revoked`. All other changes remain, including removals. \
                Review them: certus cluster audit --node {id}"
            ),
        ));
    }
    lines
}

/// Returns the lines on what admits again, and on what remains. The approval revokes a certificate of each of `revoked`.
pub(super) fn left(state: &v1::RestoreState, revoked: &[String], is_done: bool) -> Vec<String> {
    let resume = if is_done { "resumed" } else { "would resume" };
    let groups = [
        (resume, "join rules: ", &state.admission_rules, ""),
        (resume, "workloads: ", &state.workload_rules, ""),
        (resume, "ACME accounts: ", &state.accounts, ""),
        (
            "older",
            "",
            &state.without_journal,
            ": these workers have no journal, so they report only revocations and intermediate CAs. The \
             file is lost, or they or their managers ran an older version",
        ),
        (
            "offline",
            "",
            &state.away,
            ": these workers may know of more revocations and blocks, and report them when they reconnect. \
             Then run this command again",
        ),
    ];
    let groups =
        groups.into_iter().filter(|(_, _, names, _)| names.as_ref().is_some_and(|names| names.count > 0));
    // The admin must see each operator, to find one who has left.
    let mut resumed = state.held_operators.clone().unwrap_or_default();
    let staying = state.held_admins.iter().flat_map(|held| &held.names).chain(revoked);
    for id in staying.filter_map(|node| Some(node.split_once("/client/")?.1)) {
        if let Some(place) = resumed.names.iter().position(|one| one.split(' ').next() == Some(id)) {
            resumed.names.remove(place);
            resumed.count -= 1;
        }
    }
    let operators = Some(resumed).filter(|resumed| resumed.count > 0).into_iter().map(|resumed| {
        let all = if resumed.count > resumed.names.len() as u64 { ": certus cluster operators" } else { "" };
        line(resume, format!("operators: {}{all}", listed_up_to(Some(&resumed), usize::MAX)))
    });
    let others = groups.map(|(label, before, names, after)| {
        line(label, format!("{before}{}{after}", listed(names.as_ref())))
    });
    let mut lines: Vec<String> = operators.chain(others).collect();
    let mut add = |label, why: Diagnostic| {
        lines.extend([line(label, why.message), line("  to do", why.hint.unwrap_or_default())])
    };
    held_admins(state).into_iter().for_each(|why| add("held", why));
    rejected(state).into_iter().for_each(|why| add("rejected", why));
    state.suspect_managers.iter().for_each(|one| add("misused", suspect_manager(one)));
    state.roots.iter().for_each(|one| add("root", returned_root(one)));
    state.unlisted.iter().for_each(|one| add("CRL", unlisted(one)));
    state.former.iter().for_each(|one| add("manager", former(one)));
    lines
}
