//! The entries of the audit log as text, and the filters that the command and the page share.

use certus_pki::ErrorCode;
use certus_wire::v1;

use super::format;

/// Enough digits to distinguish roots and issuers.
const HASH_DIGITS: usize = 12;
/// The fewest digits that are taken for the beginning of a serial.
const SERIAL_DIGITS_MIN: usize = 8;

/// The names of all events.
pub const EVENTS: &[&str] = &[
    "access_changed",
    "access_granted",
    "access_revoked",
    "account_changed",
    "account_created",
    "account_deactivated",
    "accounts_confirmed",
    "addresses_recorded",
    "admin_confirmed",
    "admission_rules_confirmed",
    "adopted_ca_distrusted",
    "adopted_list_published",
    "approval_refused",
    "authorization_deactivated",
    "backup_made",
    "block_ended",
    "block_set",
    "ca_adopted",
    "call_refused",
    "certificate_recorded",
    "certificate_revoked",
    "cluster_founded",
    "cluster_recovered",
    "cluster_restored",
    "compromise_reported",
    "data_unconfirmed",
    "drill_begun",
    "feature_used",
    "file_applied",
    "grant_changed",
    "hand_over_allowed",
    "holders_directed",
    "holders_revoked",
    "id_handed_over",
    "issuer_abandoned",
    "issuer_added",
    "issuer_distrusted",
    "issuer_key_shared",
    "issuer_retired",
    "issuers_distrusted",
    "journal_returned",
    "manager_joined",
    "manager_moved",
    "manager_promoted",
    "manager_removed",
    "manager_resumed",
    "name_not_proven",
    "name_proven",
    "node_directed",
    "node_forgotten",
    "node_joined",
    "node_renewed",
    "node_renewed_after_expiry",
    "node_reports_confirmed",
    "node_revoked",
    "node_subject_set",
    "nodes_revoked",
    "operators_held",
    "policy_changed",
    "public_url_changed",
    "restore_approved",
    "root_brought_online",
    "root_doubted",
    "root_followed",
    "root_held",
    "root_key_deleted",
    "root_key_in_token",
    "root_released",
    "root_replaced",
    "root_rotation_finish_requested",
    "root_rotation_finished",
    "root_rotation_undone",
    "root_signature_removed",
    "root_signature_validity_changed",
    "root_signed",
    "root_taken_offline",
    "rule_removed",
    "rule_set",
    "service_certificate_issued",
    "service_certificate_revoked",
    "service_issuer_added",
    "service_renewal_requested",
    "service_token_created",
    "settings_changed",
    "step_done",
    "step_skipped",
    "time_set_back",
    "token_changed",
    "token_created",
    "token_revoked",
    "unknown_certificate_revoked",
    "unrecorded_certificate_revoked",
    "user_names_recorded",
    "webhook_removed",
    "webhook_set",
    "withdrawal_recovered",
    "withdrawals_reported",
    "workload_allowed",
    "workload_forbidden",
    "workload_rules_confirmed",
];

/// Returns the event that `typed` names, in any case, and with spaces or hyphens for underscores.
pub fn event_named(typed: &str) -> Result<String, String> {
    let name = typed.trim().to_lowercase().replace([' ', '-'], "_");
    if EVENTS.contains(&name.as_str()) {
        return Ok(name);
    }
    let similar = Vec::from_iter(EVENTS.iter().copied().filter(|event| event.contains(&name)));
    Err(format!("expected one of: {}", if similar.is_empty() { EVENTS } else { &similar }.join(", ")))
}

/// Returns true if an audit entry is by or about the node, the workload or the certificate with this name. Ignores case.
pub fn concerns(entry: &v1::AuditEntry, name: &str) -> bool {
    let name = name.trim().to_lowercase();
    let name = name.strip_prefix("service/").or(name.strip_prefix("service:")).unwrap_or(&name);
    let in_cluster =
        name.strip_prefix("spiffe://").and_then(|rest| rest.split_once('/')).map(|(_, path)| path);
    let is_hex = name.len() >= SERIAL_DIGITS_MIN && name.bytes().all(|digit| digit.is_ascii_hexdigit());
    let is_named = |text: &str| {
        let text = text.to_lowercase();
        let bare = ["dns:", "ip:", "email:", "cn=", "service:"]
            .iter()
            .find_map(|kind| text.strip_prefix(kind))
            .unwrap_or(&text);
        (is_hex && bare.starts_with(name))
            || [Some(name), in_cluster].contains(&Some(bare))
            || bare.strip_suffix(name).is_some_and(|start| start.ends_with('/'))
    };
    let value = |label: &str| entry.facts.iter().find(|fact| fact.label == label).map(|fact| &fact.value);
    let with_role = value("role").zip(value("id")).map(|(role, id)| format!("{role}/{id}"));
    let workload = value("workload").map(|workload| format!("workload/{workload}"));
    let values = entry.facts.iter().flat_map(|fact| fact.value.split(',').map(str::trim));
    let values = values.map(|value| value.split_once(" until ").map_or(value, |(caller, _)| caller));
    values.chain([entry.by.as_str()]).chain(with_role.as_deref()).chain(workload.as_deref()).any(is_named)
}

/// Returns the code with which the request of an audit entry was refused.
pub fn refusal_code(entry: &v1::AuditEntry) -> Option<ErrorCode> {
    entry.refused.map(|code| ErrorCode::from_number(u16::try_from(code).unwrap_or_default()))
}

/// Formats the facts of an audit entry on one line.
pub fn about(entry: &v1::AuditEntry) -> String {
    let short = |fact: &v1::Fact| match fact.label.as_str() {
        "node" | "id" => format::short_node(&fact.value),
        "nodes" => Vec::from_iter(fact.value.split(", ").map(format::short_node)).join(", "),
        // The JSON output has the whole hash.
        "root" | "fingerprint" => {
            format!("{} {}…", fact.label, fact.value.chars().take(HASH_DIGITS).collect::<String>())
        }
        label => format!("{label} {}", fact.value),
    };
    let mut about: Vec<String> = entry.facts.iter().map(short).collect();
    about.extend(refusal_code(entry).map(|code| format!("refused, {code}")));
    about.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_is_found_by_each_spelling_of_its_subject() {
        let node = [("node", "spiffe://prod/worker/Web-1")];
        let token = [("role", "worker"), ("id", "db-1")];
        let table = [
            (&node[..], "web-1", true),
            (&node, "WORKER/web-1", true),
            (&node, "spiffe://prod/worker/web-1", true),
            (&node, "eb-1", false),
            (&node, "client/web-1", false),
            (&token, "worker/db-1", true),
            (&token, "spiffe://prod/worker/db-1", true),
            (&token, "client/db-1", false),
            (&[("certificate", "84f09601d91895df")], "84F09601", true),
            (&[("certificate", "84f09601d91895df")], "84f0", false),
            (&[("workload", "db")], "workload/db", true),
            (&[("name", "a.internal, b.internal")], "B.internal", true),
            (&[("name", "dns:a.internal")], "service/a.internal", true),
            (&[("subject", "CN=ann,O=Shop")], "ann", true),
            (&[("subject", "CN=anna")], "ann", false),
            (&[("address", "ann@example.org")], "Ann@example.org", true),
        ];
        for (facts, name, expected) in table {
            let facts = facts
                .iter()
                .map(|(label, value)| v1::Fact { label: (*label).into(), value: (*value).into() });
            let entry = v1::AuditEntry { facts: facts.collect(), ..Default::default() };
            assert_eq!(concerns(&entry, name), expected, "{name} in {entry:?}");
        }
    }

    #[test]
    fn an_unknown_event_is_refused_with_the_similar_ones() {
        assert_eq!(event_named("Node Revoked").as_deref(), Ok("node_revoked"));
        assert_eq!(event_named("block"), Err("expected one of: block_ended, block_set".to_owned()));
        assert!(event_named("bogus").is_err_and(|all| all.contains("token_created")));
    }
}
