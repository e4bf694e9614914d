//! Finds the failures in the output of `cargo test --no-fail-fast`, with both streams in one file.
//!
//! Programs that tests start may write into the middle of a line. So the names come from the list that a test program
//! prints at its end, and their number must agree with its summary.

use crate::failure::Failure;

/// Cargo's exit code if a test has failed.
const TEST_FAILED: i32 = 101;
/// The exit code of `timeout`.
const TIMED_OUT: i32 = 124;

/// Returns the failures of a run. The result is empty only if the exit code is 0, and each program has its summary.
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
    failures.extend(without_summary(&lines, exit_code == 0 || exit_code == TEST_FAILED));
    failures
}

/// Returns true if a test program has run one test, with success, and the test was not skipped.
pub(crate) fn has_passed_one(log: &str) -> bool {
    // With one thread, the name of the test begins the line.
    let is_skip = |line: &str| line.starts_with("skipped ") || line.contains(" ... skipped ");
    log.contains("test result: ok. 1 passed;") && !log.lines().any(is_skip)
}

/// Returns the failures of the programs that have ended with the exit code 0 before their summary.
fn without_summary(lines: &[&str], has_last_ended: bool) -> Vec<Failure> {
    let begins = |line: &str| {
        let count =
            line.strip_prefix("running ").and_then(|rest| rest.trim_end_matches('s').strip_suffix(" test"));
        count.is_some_and(|count| count.parse::<usize>().is_ok())
    };
    let starts: Vec<usize> = (0..lines.len()).filter(|at| begins(lines[*at])).collect();
    let ends = starts.iter().skip(1).copied().chain(has_last_ended.then_some(lines.len()));
    let is_result = |line: &&str| line.starts_with("test result: ") || failed_program(line).is_some();
    let unfinished =
        starts.iter().zip(ends).filter(|(start, end)| !lines[**start..*end].iter().any(is_result));
    let failures = |(start, end): (&usize, usize)| {
        let named = lines[..*start].iter().rev().find_map(|line| line.trim().strip_prefix("Running "));
        let why = format!("{} has exited with 0 before its last test", named.unwrap_or("a test program"));
        of_unfinished("", &lines[*start..end], &why)
    };
    unfinished.flat_map(failures).collect()
}

/// Returns Cargo's options for a program, from the line that follows its failure.
fn failed_program(line: &str) -> Option<&str> {
    line.split_once("error: ")?.1.split_once("test failed, to rerun pass `")?.1.strip_suffix('`')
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
        let why = format!("the test program has failed: {}", crash.unwrap_or("no list of failures"));
        failures.extend(of_unfinished(program, lines, &why));
    }
    failures
}

/// Returns the failures that precede the summary in the last line. `None` if it counts other failures.
fn listed(program: &str, lines: &[&str]) -> Option<Vec<Failure>> {
    let count = lines.last()?.split("; ").find_map(|part| part.strip_suffix(" failed")?.parse().ok())?;
    let (outputs, list) = lines.split_at(lines.iter().rposition(|line| *line == "failures:")?);
    let tests: Vec<&str> = list.iter().filter_map(|line| line.strip_prefix("    ")).collect();
    let headings: Vec<String> = tests.iter().map(|test| format!("---- {test} stdout ----")).collect();
    let failure = |(test, heading): (&&str, &String)| {
        let output = outputs.iter().copied().skip_while(|line| line != heading).skip(1);
        let output = output.take_while(|line| !headings.iter().any(|heading| heading == line));
        Failure::of_test(program, test, &output.collect::<Vec<_>>())
    };
    (tests.len() == count).then(|| tests.iter().zip(&headings).map(failure).collect())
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
    fn a_printed_heading_hides_no_mark_and_output_that_was_not_captured_may_have_one() {
        let marked = ONE_FAILED.replace("\nno\n", "\n---- child stdout ----\nno second run: the model\n");
        for log in [marked, ONE_FAILED.replace("---- a stdout ----", "")] {
            assert_eq!(found(&format!("{log}{END}"), 101), [("a".to_owned(), true)]);
        }
    }

    #[test]
    fn a_test_that_is_skipped_has_not_passed() {
        let passed = "test result: ok. 1 passed; 0 failed";
        assert!(has_passed_one(passed));
        for start in ["", "test a ... "] {
            assert!(!has_passed_one(&format!("{start}skipped certus: a: no root\n{passed}")));
        }
    }

    #[test]
    fn the_time_limit_names_the_tests_that_had_failed_or_were_running() {
        let slow = |test| format!("test {test} has been running for over 60 seconds\n");
        let log = format!("{}{}test b ... ok\ntest c ... FAILED\n", slow("a"), slow("b"));
        assert_eq!(found(&log, 124), ["c", "a", "cargo test"].map(|name| (name.to_owned(), true)));
    }
}
