//! The steps of an explanation, and their results.

use serde::Serialize;

/// The result of a step, or of all.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    /// Nothing known prevents a connection.
    Yes,
    /// The managers lack the facts.
    Unknown,
    /// This prevents a connection.
    No,
}

impl Verdict {
    /// Returns the word of the JSON output.
    pub const fn as_str(self) -> &'static str {
        match self {
            Verdict::Yes => "yes",
            Verdict::Unknown => "unknown",
            Verdict::No => "no",
        }
    }
}

/// One condition of a connection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Step {
    /// `caller`, `server`, `peer`, `listener`, `allow`, `certificate`, `attempts` or `ssh`.
    pub about: &'static str,
    /// Its result.
    pub verdict: Verdict,
    /// The reason.
    pub text: String,
    /// The next step for an operator.
    pub hint: Option<String>,
}

impl Step {
    pub(super) fn new(about: &'static str, verdict: Verdict, text: impl Into<String>) -> Step {
        Step { about, verdict, text: text.into(), hint: None }
    }

    pub(super) fn hint(self, hint: impl Into<String>) -> Step {
        Step { hint: Some(hint.into()), ..self }
    }
}

pub(super) fn worst(steps: &[Step]) -> Verdict {
    steps.iter().map(|step| step.verdict).max().unwrap_or(Verdict::Yes)
}
