//! Judges the output of `cargo test --workspace --no-fail-fast`, for `.ci/run` and the soak of `.ci/nightly`.
//!
//! `docs/internals/testing.md` has the rules. Output that it cannot explain never passes.
#![allow(clippy::print_stdout, clippy::print_stderr, reason = "its report is its result")]

mod failure;
mod log;
mod soak;
mod verdict;

use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::process::{Command, ExitCode};

use failure::Failure;
use verdict::{Judged, RUNS_ALONE};

const USAGE: &str =
    "usage: gate judge LOG EXIT_CODE...   runs the failed tests of one run again, alone, and names them
       gate count LOG EXIT_CODE...   counts the failures of each test in several runs";
/// The limit of one run of one test. The slowest takes about two minutes.
const ALONE_MAX: &str = "5m";

fn main() -> ExitCode {
    let words: Vec<String> = std::env::args().skip(1).collect();
    let passed = match words.split_first() {
        Some((command, logs)) if command == "judge" => {
            failures(logs).map(|failures| judge(failures.concat(), &logs[0]))
        }
        Some((command, logs)) if command == "count" => failures(logs).map(|rounds| count(&rounds)),
        _ => Err(USAGE.to_owned()),
    };
    match passed {
        Ok(passed) => ExitCode::from(u8::from(!passed)),
        Err(why) => {
            eprintln!("{why}");
            ExitCode::from(2)
        }
    }
}

/// Reads pairs of a log and an exit code, and returns the failures of each.
fn failures(logs: &[String]) -> Result<Vec<Vec<Failure>>, String> {
    let (pairs @ [_, ..], []) = logs.as_chunks() else { return Err(USAGE.to_owned()) };
    pairs.iter().map(|[log, code]| Ok(log::failures(&read(log)?, code.parse().map_err(|_| USAGE)?))).collect()
}

/// Prints the report of one run. Returns true if the run counts as passed.
fn judge(failures: Vec<Failure>, log: &str) -> bool {
    let alone_log = Path::new(log).with_file_name("alone.log");
    let judged = verdict::judge(failures, |failure, run| {
        eprintln!("alone, run {run} of {RUNS_ALONE}: {}", failure.name());
        run_alone(failure, &alone_log)
    });
    judged.iter().for_each(|judged| print!("{judged}"));
    judged.iter().all(Judged::is_flaky)
}

/// Prints how often each test has failed. Returns true if none has.
fn count(rounds: &[Vec<Failure>]) -> bool {
    print!("{}", soak::report(rounds));
    rounds.iter().all(Vec::is_empty)
}

/// Runs one test with nothing beside it. If it fails, prints its output, and returns its first message.
fn run_alone(failure: &Failure, log: &Path) -> Result<(), String> {
    let run = || -> io::Result<i32> {
        // A file and no pipe: a daemon that the test leaves behind would keep a pipe open.
        let output = File::create(log)?;
        let mut cargo = Command::new("timeout");
        cargo.args(["--foreground", "--kill-after=10", ALONE_MAX]).args(failure.command());
        Ok(cargo.stdout(output.try_clone()?).stderr(output).status()?.code().unwrap_or(-1))
    };
    let exit_code = run().map_err(|error| format!("cannot run cargo: {error}"))?;
    let output = read(log)?;
    if exit_code == 0 && log::has_passed_one(&output) {
        return Ok(());
    }
    eprint!("{output}");
    let failure = log::failures(&output, exit_code).into_iter().next();
    Err(failure.map_or_else(|| "it was skipped, or not found".to_owned(), |failure| failure.message))
}

fn read(log: impl AsRef<Path>) -> Result<String, String> {
    let log = log.as_ref();
    let bytes = fs::read(log).map_err(|error| format!("cannot read {}: {error}", log.display()))?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}
