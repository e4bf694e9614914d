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

/// Formats the pending actions other than retiring issuers, as labels and values.
pub(super) fn text(outstanding: &v1::Outstanding) -> Vec<(&'static str, String)> {
    let line = |label, names: &Option<v1::Names>, noun: &str, what: &str, next: &str| {
        let names = names.as_ref().filter(|names| names.count > 0)?;
        let shown = &names.names[..names.names.len().min(NAMED_MAX)];
        let more = if names.count > shown.len() as u64 { ", …" } else { "" };
        Some((label, format!("{} {what} ({}{more}): {next}", count(names.count, noun), shown.join(", "))))
    };
    let lines = [
        line(
            "rotation",
            &outstanding.finish_waits_for,
            "certificate",
            "below the previous root",
            "the rotation waits until they are replaced. Revoke each that is unused, or manually issued and replaced: certus cert revoke SERIAL (certus cert list --services)",
        ),
        line(
            "CRLs",
            &outstanding.lists_awaited,
            "worker",
            "whose applications have not loaded the CRL of a new CA",
            "if that lasts, fix the `certificates` entries that fail there",
        ),
        line(
            "CRLs",
            &outstanding.adopted_lists_due,
            "imported CA",
            "without a current CRL",
            "certus cluster crl --add FILE publishes a new one",
        ),
        line(
            "overdue",
            &outstanding.overdue_services,
            "application certificate",
            "not renewed in time",
            "certus cert list --services --all",
        ),
        line(
            "suspended",
            &outstanding.suspended_accounts,
            "ACME account",
            "that cannot get certificates",
            "certus acme confirm",
        ),
        line(
            "suspended",
            &outstanding.suspended_rules,
            "workload rule",
            "that cannot get certificates",
            "certus workload list",
        ),
        line(
            "suspended",
            &outstanding.suspended_admission_rules,
            "join rule",
            "by which nobody can join or renew",
            "certus admit list",
        ),
        line("waiting", &outstanding.approvals, "request", "for approval", "certus approve"),
    ];
    lines.into_iter().flatten().collect()
}
