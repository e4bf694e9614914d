//! What a restore has left to do, in the words of `approve --restored`, the status, `doctor` and the webhook.

use certus_pki::{Diagnostic, error_code, escape};
use certus_wire::v1;

use super::format::{at, count, named, short_hash, short_node};

/// Explains why an admin has to run `approve --restored`, if one has to.
pub fn waits(restore: &v1::RestoreState) -> Option<Diagnostic> {
    let revoked: usize = restore.revoked.iter().map(|report| report.holders.len()).sum();
    let message = match (restore.is_pending, restore.recovered + revoked as u64) {
        (true, _) => {
            let held = restore.held_operators.as_ref().filter(|held| held.count > 0);
            let held = held.map_or_else(String::new, |held| {
                format!(", and {} can only read", count(held.count, "operator"))
            });
            format!(
                "the restore is not approved: admission rules, workloads and ACME accounts get no certificates{held}"
            )
        }
        (false, 0) => return None,
        (false, recovered) => format!(
            "nodes have returned what the managers had lost: {} in force again",
            count(recovered, "withdrawal")
        ),
    };
    Some(Diagnostic::new(error_code::RESTORE_WAITS, message).hint("an admin runs: certus approve --restored"))
}

/// Explains the admins who need a confirmation, if there are any.
pub fn held_admins(restore: &v1::RestoreState) -> Option<Diagnostic> {
    let some = |names: &Option<v1::Names>| {
        names.as_ref().filter(|names| names.count > 0).map(|names| listed_up_to(Some(names), usize::MAX))
    };
    let rules = some(&restore.held_rules);
    let whole_rule = if rules.is_some() {
        ". For all by a rule: its whole certus admit add command again, with --replace; each one then logs in again"
    } else {
        ""
    };
    let who: Vec<String> = some(&restore.held_admins)
        .into_iter()
        .chain(rules.map(|rules| format!("every admin by the rules {rules}")))
        .collect();
    let message = format!(
        "these admins may have been removed after the backup, so they have only the grant operate until they are confirmed: {}",
        who.join(", and ")
    );
    let hint = format!(
        "remove those who have left, or whose key was replaced. Confirm each other one: certus cluster operators grant ID admin{whole_rule}"
    );
    (!who.is_empty()).then(|| Diagnostic::new(error_code::RESTORE_WAITS, message).hint(hint))
}

/// Explains the reported revocations that the approval does not record, if there are any.
pub fn rejected(restore: &v1::RestoreState) -> Option<Diagnostic> {
    let holders = listed_up_to(Some(restore.rejected.as_ref().filter(|names| names.count > 0)?), usize::MAX);
    let message = format!(
        "only workers that were removed or revoked have reported these revocations, so the approval takes them out of the lists: {holders}"
    );
    Some(
        Diagnostic::new(error_code::RESTORE_WAITS, message)
            .hint("if they are true, repeat them first: certus cert revoke NAME-OR-FILE"),
    )
}

/// Explains a manager that has joined by the token of an operator whose rights were withdrawn.
pub fn suspect_manager(node: &str) -> Diagnostic {
    let id = short_node(node);
    let message = format!(
        "the manager {id} has joined by a right that was withdrawn before the restore, and has the cluster's keys"
    );
    Diagnostic::new(error_code::RESTORE_WAITS, message).hint(format!("unless you know its machine: certus manager remove {id} --compromised. Otherwise remove it, and let it join anew"))
}

/// Explains revoked certificates that programs still accept.
pub fn unlisted(one: &v1::UnlistedRevocations) -> Diagnostic {
    let manager = short_node(&one.manager);
    let message = format!(
        "nginx and other programs that read revocation lists may accept {} until {}: only a lost key of the manager {manager} could list them",
        listed(one.holders.as_ref()),
        at(one.until).date()
    );
    Diagnostic::new(error_code::NOT_LISTED, message).hint(format!(
        "to end that, and other certificates from before the loss: certus approve --restored --distrust {manager}"
    ))
}

/// Explains a root that the restore has brought back.
pub fn returned_root(one: &v1::ReturnedRoot) -> Diagnostic {
    let root = short_hash(&one.key_hash);
    let (what, hint) = match (one.is_stolen, one.is_signing) {
        (true, _) => {
            ("reported as stolen", "replace it at once: certus cluster root rotate --compromised --yes")
        }
        (false, true) if one.is_rotating => {
            ("ended", "undo its rotation again: certus cluster root rotate --undo")
        }
        (false, true) => ("ended", "replace it again: certus cluster root rotate, then --finish"),
        (false, false) => ("ended", "end it again: certus cluster root rotate --finish"),
    };
    Diagnostic::new(
        if one.is_stolen { error_code::STOLEN_ROOT } else { error_code::FORMER_ROOT },
        format!("the root {root} was {what} after the backup, and is trusted again"),
    )
    .hint(hint)
}

/// Explains a manager from before the restore that has answered.
pub fn former(one: &v1::FormerManager) -> Diagnostic {
    let (id, address) = (short_node(&one.node), &one.address);
    let message = match one.has_given_way {
        true => format!("the lost manager {id} started again at {address}, and has given way"),
        false => format!(
            "the former manager {id} runs at {address} as a second cluster: its nodes learn of no revocation"
        ),
    };
    Diagnostic::new(error_code::FORMER_MANAGER, message).hint(match one.has_given_way {
        true => "keep it from starting again: systemctl disable certus-manager. Or let it join anew",
        false => "stop it: systemctl disable --now certus-manager. If this restore is only a drill, stop this manager",
    })
}

/// Says how much of the time after the backup the nodes know.
pub fn knowledge(restore: &v1::RestoreState) -> String {
    let Some(best) = restore.witnesses.first() else {
        return "no node has returned a journal, so nothing says what was withdrawn after the backup. Repeat that yourself; \
                your --audit-log has it"
            .to_owned();
    };
    let nodes: Vec<String> = restore.witnesses.iter().map(|one| short_node(&one.node)).collect();
    let until = at(best.heard_at.max(restore.data_at));
    match best.is_complete {
        true => format!(
            "the withdrawals until {until}, from {}. If you withdrew something since, repeat that",
            named(&nodes)
        ),
        false => format!(
            "only a part of the withdrawals until {until}, from {}: their journals begin after the backup, or cross another restore. \
             Repeat all since the backup yourself; your --audit-log has them",
            named(&nodes)
        ),
    }
}

/// Returns the first of `names`, and the number of the others.
pub fn listed(names: Option<&v1::Names>) -> String {
    listed_up_to(names, 10)
}

/// Like [`listed`], with another limit.
pub fn listed_up_to(names: Option<&v1::Names>, limit: usize) -> String {
    let Some(names) = names else { return String::new() };
    let first: Vec<String> =
        names.names.iter().take(limit).map(|name| escape::line(&short_node(name)).to_string()).collect();
    match names.count.saturating_sub(first.len() as u64) {
        0 => first.join(", "),
        more => format!("{} and {more} more", first.join(", ")),
    }
}
