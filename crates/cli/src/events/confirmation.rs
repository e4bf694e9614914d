//! Confirms the ACME accounts and the rules that were suspended after a compromise.

use certus_pki::{Diagnostic, UnixTime};
use certus_server::EffectReport;
pub use certus_wire::v1::confirm_incidents::Kind;
use certus_wire::v1::{self, event_request, preview_request};
use serde::Serialize;

use super::effects;
use crate::context::Context;
use crate::output::terminal::{Exit, count};

#[derive(Serialize)]
struct Confirmed {
    /// The number of suspended subjects of the counted kind that are now confirmed.
    confirmed: u64,
    effects: Vec<EffectReport>,
}

/// Confirms the credentials of one kind that are unchanged since a time, for the named incidents or else the last one.
pub async fn by_time(
    context: &Context,
    kind: Kind,
    since: UnixTime,
    incidents: Vec<String>,
    is_dry_run: bool,
) -> Result<Exit, Diagnostic> {
    let unchanged_since = since.secs();
    let accounts =
        |rules| v1::ConfirmAccounts { account: None, unchanged_since: Some(unchanged_since), rules };
    // Earlier managers know only these requests.
    let (for_last, subject) = match kind {
        Kind::WorkloadRules => (event_request::Kind::Confirm(accounts(true)), "workload_rule"),
        Kind::AdmissionRules => (event_request::Kind::ConfirmRules(unchanged_since), "admission_rule"),
        Kind::Accounts | Kind::Unspecified => (event_request::Kind::Confirm(accounts(false)), "account"),
    };
    let event = match incidents.is_empty() {
        true => for_last,
        false => event_request::Kind::ConfirmIncidents(v1::ConfirmIncidents {
            kind: kind.into(),
            incidents,
            unchanged_since,
        }),
    };
    confirm(context, event, is_dry_run, subject).await
}

/// Sends the event, and prints its effects. The report counts those of the kind `subject`.
pub async fn confirm(
    context: &Context,
    kind: event_request::Kind,
    is_dry_run: bool,
    subject: &str,
) -> Result<Exit, Diagnostic> {
    let managers = context.managers().await?;
    if is_dry_run {
        let request = preview_request::Kind::Event(v1::EventRequest { kind: Some(kind) });
        return effects::dry_run(context, &managers, request).await;
    }
    let effects = effects::of(&managers.carry_out(kind).await?.effects);
    let confirmed =
        effects.iter().filter(|effect| effect.subject == subject && effect.outcome == "confirmed");
    let report = Confirmed { confirmed: confirmed.map(|effect| effect.count).sum(), effects };
    context.terminal.report(&report, || {
        format!(
            "confirmed {}{}",
            count(report.confirmed, &subject.replace("admission", "join").replace('_', " ")),
            effects::lines(&report.effects)
        )
    });
    Ok(Exit::Done)
}
