//! Decides which failed tests run again, and which of them are flaky.

use std::fmt;

use crate::failure::Failure;

/// A flaky test has passed this many times in a row with nothing beside it.
pub(crate) const RUNS_ALONE: usize = 3;
/// More failures than these in one run are not bad luck.
const FLAKY_MAX: usize = 3;

/// A failure with its verdict. It is printed as a part of the report.
pub(crate) struct Judged {
    failure: Failure,
    verdict: Verdict,
}

#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    /// It failed beside other tests, and passed each run alone.
    Flaky,
    /// It failed again in this run alone, with this message.
    FailedAlone(usize, String),
    /// It got no second run, for this reason.
    Final(String),
}

/// Judges the failures of a run, and returns the flaky ones first. `run_alone` gets the number of the run.
pub(crate) fn judge(
    failures: Vec<Failure>,
    mut run_alone: impl FnMut(&Failure, usize) -> Result<(), String>,
) -> Vec<Judged> {
    let candidates = failures.iter().filter(|failure| failure.strict.is_none()).count();
    let mut verdict = |failure: &Failure| match &failure.strict {
        Some(why) => Verdict::Final(why.clone()),
        None if candidates > FLAKY_MAX => Verdict::Final(format!("more than {FLAKY_MAX} tests have failed")),
        None => (1..=RUNS_ALONE)
            .find_map(|run| Some(Verdict::FailedAlone(run, run_alone(failure, run).err()?)))
            .unwrap_or(Verdict::Flaky),
    };
    let mut judged: Vec<Judged> =
        failures.into_iter().map(|failure| Judged { verdict: verdict(&failure), failure }).collect();
    judged.sort_by_key(|judged| !judged.is_flaky());
    judged
}

impl Judged {
    pub(crate) fn is_flaky(&self) -> bool {
        self.verdict == Verdict::Flaky
    }
}

impl fmt::Display for Judged {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Judged { failure, verdict } = self;
        let word = if self.is_flaky() { "FLAKY" } else { "FAILED" };
        writeln!(f, "{word} {}: {}", failure.name(), failure.message)?;
        match verdict {
            Verdict::Flaky => writeln!(f, "    it passed {RUNS_ALONE} times alone; mend its cause"),
            Verdict::FailedAlone(run, message) if *message == failure.message => {
                writeln!(f, "    it failed alone too, in run {run} of {RUNS_ALONE}")
            }
            Verdict::FailedAlone(run, message) => {
                writeln!(f, "    it failed alone too, in run {run} of {RUNS_ALONE}: {message}")
            }
            Verdict::Final(why) => writeln!(f, "    no second run: {why}"),
        }?;
        writeln!(f, "    {}", failure.command().join(" "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the verdicts, and the number of runs alone. The run with the number `failing` fails.
    fn verdicts(tests: &[&str], failing: usize) -> (Vec<Verdict>, usize) {
        let failures = tests.iter().map(|test| Failure::of_test("-p a --lib", test, &["no"])).collect();
        let mut runs = 0;
        let judged = judge(failures, |_, _| {
            runs += 1;
            if runs == failing { Err("no".to_owned()) } else { Ok(()) }
        });
        (judged.into_iter().map(|judged| judged.verdict).collect(), runs)
    }

    #[test]
    fn three_tests_may_be_flaky_and_four_may_not() {
        assert_eq!(verdicts(&["a", "b", "c"], 0), (vec![Verdict::Flaky, Verdict::Flaky, Verdict::Flaky], 9));
        let (four, runs) = verdicts(&["a", "b", "c", "d"], 0);
        assert_eq!((four.len(), four.contains(&Verdict::Flaky), runs), (4, false, 0));
    }

    #[test]
    fn each_of_the_three_runs_alone_must_pass() {
        for run in 1..=3 {
            assert_eq!(verdicts(&["a"], run), (vec![Verdict::FailedAlone(run, "no".to_owned())], run));
        }
    }

    #[test]
    fn a_violated_invariant_is_not_run_again() {
        let last = Verdict::Final("the test of an invariant".to_owned());
        assert_eq!(verdicts(&["i4_a", "b"], 0), (vec![Verdict::Flaky, last], 3));
    }
}
