//! The pending actions of operators and certificate holders in `certus cluster status`.

use certus_cli::output::format;
use certus_cli::output::terminal::count;
use certus_pki::UnixTime;
use certus_wire::v1;
use serde::Serialize;

/// The most names of one kind that the text shows.
const NAMED_MAX: usize = 5;

/// The pending actions, as data.
#[derive(Serialize)]
pub(super) struct OutstandingData {
    approvals: Names,
    finish_waits_for: Names,
    lists_awaited: Names,
    adopted_lists_due: Names,
    overdue_services: Names,
    suspended_accounts: Names,
    suspended_rules: Names,
    /// The ids that earlier, valid certificates have as their common name.
    bare_ids: Names,
    suspended_admission_rules: Names,
    /// The certificates that a person must renew soon.
    due_by_hand: Names,
    /// Those of `overdue_services` and `due_by_hand` that have expired without a successor.
    expired_services: Names,
    retiring_issuers: Vec<Retiring>,
}

#[derive(Serialize)]
struct Names {
    count: u64,
    /// The first names.
    names: Vec<String>,
}

#[derive(Serialize)]
struct Retiring {
    /// The manager of the issuers; `None` if a restore has lost it.
    manager: Option<String>,
    until: String,
    key_hashes: Vec<String>,
}

impl OutstandingData {
    pub(super) fn of(outstanding: &v1::Outstanding) -> OutstandingData {
        let names = |names: &Option<v1::Names>| {
            let v1::Names { count, names } = names.clone().unwrap_or_default();
            Names { count, names }
        };
        let retiring = |issuers: &v1::RetiringIssuers| Retiring {
            manager: Some(issuers.manager.clone()).filter(|manager| !manager.is_empty()),
            until: format::rfc3339(issuers.until),
            key_hashes: issuers
                .key_hashes
                .iter()
                .filter_map(|hash| Some(format::full_hash(hash)?.to_string()))
                .collect(),
        };
        OutstandingData {
            approvals: names(&outstanding.approvals),
            finish_waits_for: names(&outstanding.finish_waits_for),
            lists_awaited: names(&outstanding.lists_awaited),
            adopted_lists_due: names(&outstanding.adopted_lists_due),
            overdue_services: names(&outstanding.overdue_services),
            suspended_accounts: names(&outstanding.suspended_accounts),
            suspended_rules: names(&outstanding.suspended_rules),
            suspended_admission_rules: names(&outstanding.suspended_admission_rules),
            bare_ids: names(&outstanding.bare_ids),
            due_by_hand: Names {
                count: outstanding.due_by_hand,
                names: outstanding.first_due_by_hand.iter().map(format::service_name).collect(),
            },
            expired_services: Names {
                count: outstanding.expired_services,
                names: outstanding.last_expired_services.iter().map(format::service_name).collect(),
            },
            retiring_issuers: outstanding.retiring.iter().map(retiring).collect(),
        }
    }
}

/// Returns true if the issuer signs.
pub(super) fn is_signing(status: &v1::ClusterStatus, issuer: &v1::Authority) -> bool {
    let mut retiring = status.outstanding.iter().flat_map(|outstanding| &outstanding.retiring);
    !retiring.any(|issuers| issuers.key_hashes.contains(&issuer.key_hash))
}

/// Formats the retiring issuers, one line for each manager.
pub(super) fn retiring(status: &v1::ClusterStatus, now: UnixTime) -> impl Iterator<Item = String> {
    status.outstanding.iter().flat_map(|outstanding| &outstanding.retiring).map(move |issuers| {
        let manager = match issuers.manager.as_str() {
            "" => "lost managers".to_owned(),
            manager => format::short_node(manager),
        };
        let until = format::at(issuers.until);
        format!("intermediate CAs of {manager}, until {} ({})", until.date(), until.relative_to(now))
    })
}

/// Formats the certificates that a root rotation waits for.
pub(super) fn rotation_text(status: &v1::ClusterStatus) -> Option<(&'static str, String)> {
    let names = status.outstanding.as_ref()?.finish_waits_for.as_ref().filter(|names| names.count > 0)?;
    let shown = &names.names[..names.names.len().min(NAMED_MAX)];
    let more = if names.count > shown.len() as u64 { ", …" } else { "" };
    let next = "the rotation waits until they are replaced. Revoke each that is unused, or manually issued and replaced: certus cert revoke SERIAL (certus cert list --services)";
    let certs = count(names.count, "certificate");
    Some(("rotation", format!("{certs} below the previous root ({}{more}): {next}", shown.join(", "))))
}
