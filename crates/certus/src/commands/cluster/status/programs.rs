//! The certificates of other programs in `certus cluster status`: those that workers cannot put in force, and those
//! that a person must renew.

use certus_cli::output::format;
use certus_cli::output::terminal::shown_label;
use certus_pki::UnixTime;
use certus_wire::status::explanation_from_wire;
use certus_wire::v1;
use serde::Serialize;

/// The programs and workloads that do not have or do not use their current certificate, as data.
#[derive(Serialize)]
pub(super) struct FailingPrograms {
    count: u64,
    first: Vec<Failure>,
}

#[derive(Serialize)]
struct Failure {
    node: String,
    /// The directory of the program's files, or `workload/NAME`.
    name: String,
    since: String,
    why: String,
}

impl FailingPrograms {
    pub(super) fn of(status: &v1::ClusterStatus) -> FailingPrograms {
        let failure = |failure: &v1::ProgramFailure| Failure {
            node: failure.node.clone(),
            name: failure.name.clone(),
            since: format::rfc3339(failure.since),
            why: failure
                .why
                .clone()
                .and_then(explanation_from_wire)
                .map(|why| why.to_string())
                .unwrap_or_default(),
        };
        FailingPrograms {
            count: status.programs_failing,
            first: status.program_failures.iter().map(failure).collect(),
        }
    }
}

/// Formats both kinds, as labels and values.
pub(super) fn text(status: &v1::ClusterStatus, now: UnixTime) -> Vec<(&'static str, String)> {
    let mut lines = Vec::new();
    for failure in &status.program_failures {
        let why = failure.why.clone().unwrap_or_default();
        let node = format::short_node(&failure.node);
        let since = format::at(failure.since).relative_to(now);
        lines.push(("delivery", format!("{node}   {}: {} (first {since})", failure.name, why.message)));
        lines.extend(
            why.facts.iter().map(|fact| ("", format!("{}: {}", shown_label(&fact.label), fact.value))),
        );
        lines.extend(why.hint.map(|hint| ("", hint)));
    }
    let unnamed = status.programs_failing.saturating_sub(status.program_failures.len() as u64);
    lines.extend(
        (unnamed > 0).then(|| ("delivery", format!("{unnamed} more fail: see the logs of the workers"))),
    );
    let Some(outstanding) = status.outstanding.as_ref().filter(|outstanding| outstanding.due_by_hand > 0)
    else {
        return lines;
    };
    for cert in &outstanding.first_due_by_hand {
        let end = format::at(cert.not_after);
        let serial =
            format::serial(&format::of_service(cert)).map(|serial| serial.to_string()).unwrap_or_default();
        let mut retiring = outstanding.retiring.iter().flat_map(|issuers| &issuers.key_hashes);
        let state = match cert.untrusted {
            true => "is no longer trusted".to_owned(),
            false
                if now <= end && retiring.any(|key| cert.id.as_ref().is_some_and(|id| id.issuer == *key)) =>
            {
                format!(
                    "is below a retiring intermediate CA, whose CRL may miss a later revocation; it expires {}",
                    end.date()
                )
            }
            false => format!(
                "{} {} ({})",
                if end < now { "expired" } else { "expires" },
                end.relative_to(now),
                end.date()
            ),
        };
        lines.push((
            "manual",
            format!(
                "{}   {state}; {}, serial {serial}",
                format::service_name(cert),
                format::service_holder(cert)
            ),
        ));
    }
    let unnamed = outstanding.due_by_hand.saturating_sub(outstanding.first_due_by_hand.len() as u64);
    lines.extend(
        (unnamed > 0)
            .then(|| ("manual", format!("{unnamed} more: certus cert list --services --expiring 30d"))),
    );
    lines.push(("", "issue each again with `cert sign --cluster` or `cert issue --cluster`, with the same names and type of key. If it is not needed: certus cert revoke SERIAL".to_owned()));
    lines
}
