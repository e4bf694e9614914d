//! Finds the failures in the output of `cargo test --no-fail-fast`, with both streams in one file.
//!
//! Programs that tests start may write into the middle of a line. So the names come from the list that a test program
//! prints at its end, and their number must agree with its summary.

use crate::failure::Failure;

/// Cargo's exit code if a test has failed.
const TEST_FAILED: i32 = 101;
/// The exit code of `timeout`.
const TIMED_OUT: i32 = 124;

/// Returns the failures of a run. The result is empty only if the exit code is 0.
pub(crate) fn failures(log: &str, exit_code: i32) -> Vec<Failure> {
    let lines: Vec<&str> = log.lines().collect();
    let (mut failures, mut programs, mut rest) = (Vec::new(), 0, &lines[..]);
    while let Some((end, program)) =
        rest.iter().enumerate().find_map(|(at, line)| Some((at, failed_program(line)?)))
    {
        failures.extend(of_program(program, &rest[..end], crash(&rest[end..])));
        programs += 1;
        rest = &rest[end + 1..];
    }
    let total = format!("error: {programs} target{} failed:", if programs == 1 { "" } else { "s" });
    if exit_code != 0 && !(exit_code == TEST_FAILED && rest.contains(&total.as_str())) {
        let error = rest.iter().find(|line| line.starts_with("error")).unwrap_or(&"it was interrupted");
        let why = if exit_code == TIMED_OUT { "it has reached its time limit" } else { error };
        failures.extend(of_unfinished("", rest, &format!("exit code {exit_code}: {why}")));
    }
    failures
}

/// Returns true if a test program has run one test, with success.
pub(crate) fn has_passed_one(log: &str) -> bool {
    log.contains("test result: ok. 1 passed;")
}

/// Returns Cargo's options for a program, from the line that follows its failure.
fn failed_program(line: &str) -> Option<&str> {
    line.strip_prefix("error: ")?.split_once("test failed, to rerun pass `")?.1.strip_suffix('`')
}

/// Returns the signal or exit code that Cargo adds to that line if a program has not ended in the usual way.
fn crash<'a>(lines: &[&'a str]) -> Option<&'a str> {
    let cause = lines.iter().take(4).find(|line| line.contains("process didn't exit successfully"))?;
    Some(cause.rsplit_once("` (").map_or(cause, |(_, how)| how.trim_end_matches(')')))
}

/// Returns the failures of a program whose output is at the end of `lines`.
fn of_program(program: &str, lines: &[&str], crash: Option<&str>) -> Vec<Failure> {
    // Documentation tests may have two summaries.
    let summaries = lines.split_inclusive(|line| line.starts_with("test result: FAILED."));
    let mut failures: Vec<Failure> = summaries.filter_map(|lines| listed(program, lines)).flatten().collect();
    if crash.is_some() || failures.is_empty() {
        let why = format!("the test program has ended early: {}", crash.unwrap_or("no list of failures"));
        failures.extend(of_unfinished(program, lines, &why));
    }
    failures
}

/// Returns the failures that precede the summary in the last line. `None` if it counts other failures.
fn listed(program: &str, lines: &[&str]) -> Option<Vec<Failure>> {
    let count = lines.last()?.split("; ").find_map(|part| part.strip_suffix(" failed")?.parse().ok())?;
    let (outputs, list) = lines.split_at(lines.iter().rposition(|line| *line == "failures:")?);
    let failure = |test: &str| {
        let heading = format!("---- {test} stdout ----");
        let output = outputs.iter().skip_while(|line| **line != heading).skip(1);
        let is_heading = |line: &str| line.starts_with("---- ") && line.ends_with(" stdout ----");
        Failure::of_test(
            program,
            test,
            &output.copied().take_while(|line| !is_heading(line)).collect::<Vec<_>>(),
        )
    };
    let failures: Vec<Failure> =
        list.iter().filter_map(|line| line.strip_prefix("    ")).map(failure).collect();
    (failures.len() == count).then_some(failures)
}

/// Returns the tests of a program without a summary that had failed or were still running, and the program itself.
fn of_unfinished(program: &str, lines: &[&str], why: &str) -> Vec<Failure> {
    let lines = lines.rsplit(|line| line.starts_with("test result: ")).next().unwrap_or_default();
    let tests = || lines.iter().filter_map(|line| line.strip_prefix("test "));
    let has_ended = |test: &&str| tests().any(|line| line.starts_with(&format!("{test} ... ")));
    let failed = tests().filter_map(|line| Some(line.split_once(" ... FAILED")?.0));
    let slow = tests().filter_map(|line| Some(line.split_once(" has been running for over ")?.0));
    failed
        .map(|test| (Some(test), "it has failed, and its message is lost"))
        .chain(slow.filter(|test| !has_ended(test)).map(|test| (Some(test), "it was still running")))
        .chain([(None, why)])
        .map(|(test, message)| Failure::unfinished(program, test, message))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE_FAILED: &str = "test a ... cp: cannot stat
FAILED

failures:

---- a stdout ----

thread 'a' (6) panicked at a.rs:9:5:
no

failures:
    a

test result: FAILED. 7 passed; 1 failed; 0 ignored

error: test failed, to rerun pass `-p certus --test it`
";
    const END: &str = "error: 1 target failed:\n    `-p certus --test it`\n";

    fn found(log: &str, exit_code: i32) -> Vec<(String, bool)> {
        failures(log, exit_code).iter().map(|failure| (failure.name(), failure.strict.is_some())).collect()
    }

    #[test]
    fn a_line_that_another_program_has_broken_hides_no_failure() {
        assert_eq!(found(&format!("{ONE_FAILED}{END}"), 101), [("a".to_owned(), false)]);
    }

    #[test]
    fn output_that_does_not_explain_the_exit_code_is_a_failure_without_a_second_run() {
        let miscounted = format!("{}{END}", ONE_FAILED.replace("1 failed", "2 failed"));
        let other_total = format!("{ONE_FAILED}error: 2 targets failed:\n");
        let killed = format!("{ONE_FAILED}{END}");
        for (log, code) in
            [("", 1), (ONE_FAILED, 101), (&miscounted, 101), (&other_total, 101), (&killed, 137)]
        {
            assert!(found(log, code).iter().any(|(_, is_strict)| *is_strict), "{log}");
        }
    }

    #[test]
    fn the_time_limit_names_the_tests_that_had_failed_or_were_running() {
        let slow = |test| format!("test {test} has been running for over 60 seconds\n");
        let log = format!("{}{}test b ... ok\ntest c ... FAILED\n", slow("a"), slow("b"));
        assert_eq!(found(&log, 124), ["c", "a", "cargo test"].map(|name| (name.to_owned(), true)));
    }
}
