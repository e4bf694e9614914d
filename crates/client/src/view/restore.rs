//! What a restore has left to do, in the words of `approve --restored`, the status, `doctor` and the webhook.

use certus_pki::{Diagnostic, error_code, escape};
use certus_wire::v1;

use super::effects::revoke_intermediates;
use super::format::{at, count, full_hash, named, short_hash, short_node};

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
                "the restore is not approved, so no certificates are issued through join rules, to workloads or to ACME accounts{held}"
            )
        }
        (false, 0) => return None,
        (false, recovered) => format!(
            "nodes have reported revocations, blocks or other changes that the managers had lost: {} in force again",
            count(recovered, "change")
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
        ". To confirm the admins of a join rule, repeat its whole `certus admit add` command with --replace; each of them then logs in again"
    } else {
        ""
    };
    let who: Vec<String> = some(&restore.held_admins)
        .into_iter()
        .chain(rules.map(|rules| format!("every admin of the join rules {rules}")))
        .collect();
    let message = format!(
        "these admins have only the permission level operate until you confirm them: {}",
        who.join(", and ")
    );
    let hint = format!(
        "remove those who have left, or whose key was replaced. Confirm each of the others: certus cluster operators grant ID admin{whole_rule}"
    );
    (!who.is_empty()).then(|| Diagnostic::new(error_code::RESTORE_WAITS, message).hint(hint))
}

/// Explains the reported revocations that the approval does not record, if there are any.
pub fn rejected(restore: &v1::RestoreState) -> Option<Diagnostic> {
    let holders = listed_up_to(Some(restore.rejected.as_ref().filter(|names| names.count > 0)?), usize::MAX);
    let message = format!(
        "only removed or revoked workers reported these revocations, so approving the restore drops them from the CRLs: {holders}"
    );
    Some(
        Diagnostic::new(error_code::RESTORE_WAITS, message)
            .hint("if these revocations are genuine, repeat them first: certus cert revoke NAME-OR-FILE"),
    )
}

/// Explains a manager that has joined by the token of an operator whose rights were withdrawn.
pub fn suspect_manager(node: &str) -> Diagnostic {
    let id = short_node(node);
    let message = format!(
        "the manager {id} joined with a permission that was taken away before the restore, and has the cluster's keys"
    );
    Diagnostic::new(error_code::RESTORE_WAITS, message).hint(format!("if you do not know its machine: certus manager remove {id} --compromised. Otherwise remove it, and let it join again"))
}

/// Explains revoked certificates that programs still accept.
pub fn unlisted(one: &v1::UnlistedRevocations) -> Diagnostic {
    let manager = short_node(&one.manager);
    let message = format!(
        "nginx and other applications that check CRLs may accept {} until {}: only a lost key of the manager {manager} could sign a CRL that revokes them",
        listed(one.holders.as_ref()),
        at(one.until).date()
    );
    let issuers = one.issuers.iter().filter_map(|issuer| full_hash(&issuer.key_hash));
    Diagnostic::new(error_code::NOT_LISTED, message).hint(revoke_intermediates(&Vec::from_iter(issuers)))
}

/// Explains a root that the restore has brought back.
pub fn returned_root(one: &v1::ReturnedRoot) -> Diagnostic {
    let root = short_hash(&one.key_hash);
    let (what, hint) = match (one.is_stolen, one.is_signing) {
        (true, _) => {
            ("reported as compromised", "replace it at once: certus cluster root rotate --compromised --yes")
        }
        (false, true) if one.is_rotating => {
            ("removed from the trust bundle", "undo its rotation again: certus cluster root rotate --undo")
        }
        (false, true) => {
            ("removed from the trust bundle", "replace it again: certus cluster root rotate, then --finish")
        }
        (false, false) => {
            ("removed from the trust bundle", "remove it again: certus cluster root rotate --finish")
        }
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
        true => format!("the lost manager {id} started again at {address}, and has stopped itself"),
        false => format!(
            "the old manager {id} runs at {address} as a second cluster: its nodes do not learn of revocations"
        ),
    };
    Diagnostic::new(error_code::FORMER_MANAGER, message).hint(match one.has_given_way {
        true => "keep it from starting again: systemctl disable certus-manager. Or let it join again",
        false => "stop it: systemctl disable --now certus-manager. If this restore is only a drill, stop this manager",
    })
}

/// Says how much of the time after the backup the nodes know.
pub fn knowledge(restore: &v1::RestoreState) -> String {
    let Some(best) = restore.witnesses.first() else {
        return "no node has sent its journal, so revocations and blocks from after the backup are unknown. \
                Repeat them yourself; your --audit-log has them"
            .to_owned();
    };
    let nodes: Vec<String> = restore.witnesses.iter().map(|one| short_node(&one.node)).collect();
    let until = at(best.heard_at.max(restore.data_at));
    match best.is_complete {
        true => format!(
            "revocations and blocks up to {until}, recovered from {}. Repeat any that you made later",
            named(&nodes)
        ),
        false => format!(
            "only some revocations and blocks up to {until}, recovered from {}: their journals begin after \
             the backup, or span another restore. Repeat all that you made since the backup; your \
             --audit-log has them",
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
