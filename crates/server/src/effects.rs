//! The effects of an event, as managers send them and commands print them.

use certus_ca::Effects;
use certus_server_core::state::replicated_state::{ReplicatedState, StateError};
use certus_wire::v1;
use serde::{Deserialize, Serialize};

/// One outcome of an event for all subjects of one kind. The fields of its JSON are stable.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EffectReport {
    /// The kind, such as `worker` or `token`.
    pub subject: String,
    /// The outcome, such as `revoked` or `renews`.
    pub outcome: String,
    /// Their number; zero for programs outside the cluster.
    pub count: u64,
    /// Some of them, newest first.
    pub names: Vec<String>,
    /// A sentence about the subjects and their outcome.
    pub text: String,
    /// The action that the operator still has to take.
    pub remedy: Option<String>,
}

impl EffectReport {
    /// Returns a report for each of `effects`.
    pub fn all(effects: &Effects) -> Vec<EffectReport> {
        let report = |effect: &certus_ca::Effect| {
            let (text, remedy) = effect.describe();
            EffectReport {
                subject: effect.subject.name().to_owned(),
                outcome: effect.outcome.name().to_owned(),
                count: effect.count,
                names: effect.names.clone(),
                text,
                remedy,
            }
        };
        effects.effects.iter().map(report).collect()
    }
}

impl From<v1::Effect> for EffectReport {
    fn from(v1::Effect { subject, outcome, count, names, text, remedy }: v1::Effect) -> EffectReport {
        EffectReport { subject, outcome, count, names, text, remedy }
    }
}

impl From<EffectReport> for v1::Effect {
    fn from(EffectReport { subject, outcome, count, names, text, remedy }: EffectReport) -> v1::Effect {
        v1::Effect { subject, outcome, count, names, text, remedy }
    }
}

/// Converts effects to the protocol's messages.
pub(crate) fn to_wire(effects: &Effects) -> Vec<v1::Effect> {
    EffectReport::all(effects).into_iter().map(v1::Effect::from).collect()
}

/// Converts the remaining steps to the protocol's message.
pub(crate) fn checklist_to_wire(steps: Vec<certus_ca::Step>) -> v1::Checklist {
    let to_wire = |step: certus_ca::Step| v1::Step {
        name: step.name,
        text: step.text,
        commands: step.commands,
        needs_tick: step.needs_tick,
        cause: step.cause.map(|cause| cause.to_string()).unwrap_or_default(),
        is_planned: step.is_planned,
    };
    v1::Checklist { steps: steps.into_iter().map(to_wire).collect(), is_recorded: true }
}

/// Returns the remaining steps while no node is connected.
pub(crate) fn checklist(
    state: &ReplicatedState,
    circumstances: certus_ca::Circumstances,
) -> Result<v1::Checklist, StateError> {
    let now = state.now();
    let steps = state.scan(|view| {
        let outstanding = certus_ca::outstanding(view, &certus_ca::Usage::default(), now)?;
        certus_ca::checklist(view, &outstanding, circumstances, now)
    })?;
    Ok(checklist_to_wire(steps))
}
