//! One failed test: its first message, whether it may run again, and the command that runs it alone.

use test_requirements::NO_SECOND_RUN;

/// Enough for an assertion with both values, or for the error of a command. The log has the rest.
const MESSAGE_CHARS_MAX: usize = 300;
/// A part of each message with which proptest reports a counterexample.
const COUNTEREXAMPLE: &str = "minimal failing input: ";

/// A failed test, or a failure of a whole test program or run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Failure {
    /// Cargo's options for the test program, such as `-p certus --test it`. Empty if Cargo has not named it.
    pub(crate) program: String,
    pub(crate) test: Option<String>,
    pub(crate) message: String,
    /// Why it gets no second run.
    pub(crate) strict: Option<String>,
}

impl Failure {
    /// Creates the failure of a test from its captured output.
    pub(crate) fn of_test(program: &str, test: &str, output: &[&str]) -> Failure {
        let marked = output.iter().rev().find_map(|line| line.strip_prefix(NO_SECOND_RUN));
        let strict = marked
            .or(has_invariant_number(test).then_some("the test of an invariant"))
            .or(output.iter().any(|line| line.contains(COUNTEREXAMPLE)).then_some("a property test"))
            .or(output.is_empty().then_some("its output was not captured"))
            .or(program.ends_with("--doc").then_some("a documentation test"));
        Failure {
            program: program.to_owned(),
            test: Some(test.to_owned()),
            message: first_message(output),
            strict: strict.map(str::to_owned),
        }
    }

    /// Creates a failure after which other tests have no result.
    pub(crate) fn unfinished(program: &str, test: Option<&str>, message: &str) -> Failure {
        Failure {
            program: program.to_owned(),
            test: test.map(str::to_owned),
            message: shortened(message),
            strict: Some("not every test has a result".to_owned()),
        }
    }

    pub(crate) fn name(&self) -> String {
        match (&self.test, self.program.as_str()) {
            (Some(test), _) => test.clone(),
            (None, "") => "cargo test".to_owned(),
            (None, program) => format!("cargo test {program}"),
        }
    }

    /// Returns the command that runs it alone.
    ///
    /// It has `--workspace` in the place of `-p`, with which Cargo would choose other features and build again.
    pub(crate) fn command(&self) -> Vec<&str> {
        let mut command = vec!["cargo", "test", "--workspace"];
        command.extend(self.program.split_whitespace().skip_while(|word| !word.starts_with("--")));
        match &self.test {
            // Rustdoc splits a filter at spaces, and the name begins with the file.
            Some(test) if self.program.ends_with("--doc") => command.extend(test.split(' ').take(1)),
            Some(test) => command.extend(["--", "--exact", test]),
            None => {}
        }
        command
    }
}

/// Returns true for `faults::i4_nothing_is_lost`. The architecture test keeps these numbers true.
fn has_invariant_number(test: &str) -> bool {
    let function = test.rsplit("::").next().unwrap_or(test);
    let number = function.strip_prefix('i').and_then(|rest| rest.split_once('_'));
    number.is_some_and(|(number, _)| number.parse::<u8>().is_ok())
}

/// Returns the first panic and its place. Without a panic, returns the last line, which has a test's `Err`.
fn first_message(output: &[&str]) -> String {
    let mut lines = output.iter().map(|line| line.trim()).filter(|line| !line.is_empty());
    let last = lines.clone().next_back();
    let Some(place) = lines.find_map(place_of_panic) else {
        return shortened(last.unwrap_or("its message is missing"));
    };
    let ends = ["stack backtrace:", "note: run with", NO_SECOND_RUN];
    let is_part =
        |line: &&str| place_of_panic(line).is_none() && !ends.iter().any(|end| line.starts_with(end));
    format!("{} ({place})", shortened(&lines.take_while(is_part).collect::<Vec<_>>().join(" | ")))
}

fn place_of_panic(line: &str) -> Option<&str> {
    Some(line.strip_prefix("thread '")?.split_once(" panicked at ")?.1.trim_end_matches(':'))
}

/// Cuts a message, and replaces its control characters.
fn shortened(message: &str) -> String {
    let mut chars = message.chars().map(|char| if char.is_control() { ' ' } else { char });
    let kept: String = chars.by_ref().take(MESSAGE_CHARS_MAX).collect();
    if chars.next().is_some() { kept + "…" } else { kept }
}

#[cfg(test)]
mod tests {
    use proptest::test_runner::{Config, TestCaseError, TestRunner};

    use super::*;

    fn failure(test: &str, output: &str) -> Failure {
        Failure::of_test("-p certus --test it", test, &output.lines().collect::<Vec<_>>())
    }

    #[test]
    fn the_message_is_the_first_panic_in_one_line() {
        let output = "a log line\n\nthread 'b' (7) panicked at a.rs:1:5:\nno\x1b\n  left: 1\n\nthread 'a' (6) panicked at a.rs:9:5:\njoin";
        assert_eq!(failure("a", output).message, "no  | left: 1 (a.rs:1:5)");
        assert_eq!(failure("a", "a log line\nError: NotFound\n").message, "Error: NotFound");
        assert_eq!(failure("a", &"é".repeat(1000)).message, "é".repeat(MESSAGE_CHARS_MAX) + "…");
    }

    #[test]
    fn a_test_with_the_number_of_an_invariant_gets_no_second_run() {
        for (test, is_strict) in [
            ("i4_kept", true),
            ("a::i10_i13_out", true),
            ("i4_a::b", false),
            ("it_works", false),
            ("i_a", false),
        ] {
            assert_eq!(failure(test, "no").strict.is_some(), is_strict, "{test}");
        }
    }

    #[test]
    fn a_counterexample_of_proptest_gets_no_second_run() {
        let mut runner = TestRunner::new(Config { failure_persistence: None, ..Config::default() });
        let error = runner.run(&(0..9), |_| Err(TestCaseError::fail("no"))).unwrap_err();
        assert_eq!(failure("a", &error.to_string()).strict.as_deref(), Some("a property test"));
    }
}
