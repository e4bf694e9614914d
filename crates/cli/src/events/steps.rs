//! Prints the steps that are left. The status and each event print the same list.

use std::time::Duration;

use certus_client::operator::ManagerClient;
use certus_client::view::steps;
use certus_runtime::net::lookup_timeout;
use certus_server::EffectReport;
use certus_wire::v1;
use serde::Serialize;

use super::effects;
use crate::output::terminal::count;

/// How long an event waits for the status. A manager that hangs delays that by four seconds.
pub const STATUS_WITHIN: Duration = Duration::from_secs(6);

/// A step in the JSON output.
#[derive(Serialize)]
pub struct StepData {
    name: String,
    text: String,
    /// Words in capitals are placeholders.
    commands: Vec<String>,
    /// True if `certus cluster done` ends it.
    needs_tick: bool,
    /// The event that has left it.
    cause: Option<String>,
    planned: bool,
}

pub fn data(steps: &[v1::Step]) -> Vec<StepData> {
    let data = |step: v1::Step| StepData {
        name: step.name,
        text: step.text,
        commands: step.commands,
        needs_tick: step.needs_tick,
        cause: Some(step.cause).filter(|cause| !cause.is_empty()),
        planned: step.is_planned,
    };
    steps.iter().cloned().map(data).collect()
}

/// Returns the steps after an event. That is committed, so a failure here only leaves them out.
pub async fn fetch(managers: &ManagerClient) -> v1::Checklist {
    let status = lookup_timeout::timeout(STATUS_WITHIN, managers.status()).await;
    status.ok().and_then(|status| status.ok()?.checklist).unwrap_or_default()
}

/// Formats the steps below a label of `width` columns. Each line begins with a line break.
pub fn lines(steps: &[v1::Step], width: usize) -> String {
    if steps.is_empty() {
        return String::new();
    }
    let left = count(steps.len() as u64, "task");
    let mut text = format!("\n{:<width$} {left}{}, in this order:", "to do", steps::causes(steps));
    for (number, step) in (1..).zip(steps) {
        text += &format!("\n{number:>width$}. {}: {}", step.name, step.text);
        for command in &step.commands {
            text += &format!("\n{:width$}    {command}", "");
        }
    }
    text
}

/// Formats the effects of an event, and then the steps. These replace the remedies that say the same.
pub fn after(effects: &[EffectReport], checklist: &v1::Checklist) -> String {
    let mut effects = effects.to_vec();
    if checklist.steps.is_empty() {
        return effects::lines(&effects) + &lines(&checklist.steps, LABEL);
    }
    let has = |name: &str| checklist.steps.iter().any(|step| step.name.starts_with(name));
    for effect in &mut effects {
        effect.remedy = effect.remedy.take().filter(|_| !step_for(effect).is_some_and(has));
    }
    effects::lines_with(&effects, "also")
        + &lines(&checklist.steps, LABEL)
        + "\n          certus cluster status shows these tasks until they are done"
}

const LABEL: usize = 9;

/// Returns the name of the step that has the remedy of `effect`, or the start of that name.
fn step_for(effect: &EffectReport) -> Option<&'static str> {
    Some(match (&effect.subject[..], &effect.outcome[..]) {
        ("service_account" | "adopted_ca", _) | ("block", "listed") => return None,
        ("root", "exposed") => "replace-root",
        ("webhook", "exposed") => "webhook",
        ("url", "ended") => "urls",
        ("manager", "revoked") => "join-",
        ("pod_certificate", "distrusted") => "pods",
        (_, "distrusted") => "services",
        (_, "listed") | ("setting" | "block" | "token" | "service_token", "changed") => "review",
        (_, "suspended") => "confirm-",
        (_, "trusts_signature") => "revoke-signatures",
        (_, "root_offline") => "root-online",
        (_, "replaces_root" | "replaces_former_root" | "loses_root") => "root-files",
        _ => return None,
    })
}
