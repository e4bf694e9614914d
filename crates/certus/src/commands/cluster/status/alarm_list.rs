//! The alarms in `certus cluster status`.

use certus_cli::events::enforcement::GAPS_SHOWN;
use certus_cli::output::format::DiagnosticData;
use certus_cli::output::terminal::shown_label;
use certus_client::view::alarms::{Alarm, Severity};
use serde::Serialize;

/// An alarm, as data.
#[derive(Serialize)]
pub(super) struct AlarmData {
    kind: &'static str,
    severity: &'static str,
    subjects: Vec<String>,
    why: DiagnosticData,
}

impl AlarmData {
    pub(super) fn of(alarm: &Alarm) -> AlarmData {
        AlarmData {
            kind: alarm.kind.name(),
            severity: alarm.severity.name(),
            subjects: alarm.subjects.iter().filter(|subject| !subject.is_empty()).cloned().collect(),
            why: (&alarm.diagnostic).into(),
        }
    }
}

/// Formats the alarms as labels and values. The first label is the verdict: `healthy`, or the worst severity.
pub(super) fn text(alarms: &[Alarm]) -> Vec<(&'static str, String)> {
    let is_healthy = alarms.iter().all(|alarm| alarm.severity == Severity::Notice);
    let mut lines = Vec::from_iter(is_healthy.then(|| ("healthy", "no warnings".to_owned())));
    for of_kind in alarms.chunk_by(|one, other| one.kind == other.kind) {
        for Alarm { severity, diagnostic: why, .. } in of_kind.iter().take(GAPS_SHOWN) {
            lines.push((severity.name(), format!("{} ({})", why.message, why.code)));
            lines.extend(
                why.facts.iter().map(|(label, value)| ("", format!("{}: {value}", shown_label(label)))),
            );
            lines.extend(why.hint.iter().map(|hint| ("", format!("hint: {hint}"))));
        }
        match of_kind {
            _ if of_kind.len() > GAPS_SHOWN => {
                lines.push(("", format!("and {} more; --json has them", of_kind.len() - GAPS_SHOWN)))
            }
            [first, _, ..] if !first.is_complete => {
                lines.push(("", "and more, which the managers do not list".to_owned()))
            }
            _ => {}
        }
    }
    lines
}
