//! Confirms the ACME accounts and the rules that were suspended after a compromise.

use certus_pki::Diagnostic;
use certus_server::EffectReport;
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

/// Sends the event, and prints its effects. The report counts those of the kind `subject`.
pub(crate) async fn confirm(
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
            count(report.confirmed, &subject.replace('_', " ")),
            effects::lines(&report.effects)
        )
    });
    Ok(Exit::Done)
}
