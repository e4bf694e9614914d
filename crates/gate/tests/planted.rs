//! Plants faults in a small workspace, and lets the gate judge what the real Cargo prints.
#![allow(clippy::unwrap_used, missing_docs)]

use std::fs::{self, File};
use std::path::Path;
use std::process::Command;

use test_requirements::Bounded;

/// The start of each test program. `once` is true in the first run of a test.
const PRELUDE: &str = "#![allow(unused)]
use test_requirements::*;
fn once(name: &str) -> bool { std::fs::create_dir(name).is_ok() }
#[test] fn passes() {}
";

/// Runs the test programs, and returns the gate's exit code and report.
fn judged(programs: &[(&str, &str)]) -> (i32, String) {
    let dir = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| {
        let path = dir.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    };
    write("Cargo.toml", "[workspace]\n[package]\nname = 'test-requirements'\nedition = '2024'\n");
    write("src/lib.rs", include_str!("../../test-requirements/src/second_run.rs"));
    for (name, tests) in programs {
        write(&format!("tests/{name}.rs"), &format!("{PRELUDE}{tests}"));
    }
    let log = File::create(dir.path().join("tests.log")).unwrap();
    let mut cargo = command(env!("CARGO"), dir.path());
    cargo.args(["test", "--workspace", "--no-fail-fast"]).stdout(log.try_clone().unwrap()).stderr(log);
    let code = cargo.bounded_status().unwrap().code().unwrap().to_string();
    let mut gate = command(env!("CARGO_BIN_EXE_gate"), dir.path());
    let output = gate.args(["judge", "tests.log", &code]).bounded_output().unwrap();
    (output.status.code().unwrap(), String::from_utf8(output.stdout).unwrap())
}

fn command(program: &str, dir: &Path) -> Command {
    let mut command = Command::new(program);
    command.current_dir(dir).env("CARGO_TARGET_DIR", dir.join("target")).env("CARGO_TERM_COLOR", "never");
    command.env_remove("RUST_TEST_NOCAPTURE");
    command
}

#[test]
fn a_test_that_fails_once_is_flaky_and_the_run_passes() {
    if !test_requirements::has_program("timeout") {
        return;
    }
    let expected = "FLAKY unlucky: too slow (tests/a.rs:5:24)
    it passed 3 times alone; mend its cause
    cargo test --workspace --test a -- --exact unlucky
";
    let report = judged(&[("a", r#"#[test] fn unlucky() { assert!(!once("u"), "too slow") }"#)]);
    assert_eq!(report, (0, expected.to_owned()));
}

#[test]
fn every_failed_test_of_every_program_is_named() {
    if !test_requirements::has_program("timeout") {
        return;
    }
    let expected = "FAILED first: assertion `left == right` failed | left: 1 | right: 2 (tests/a.rs:5:22)
    it failed alone too, in run 1 of 3
    cargo test --workspace --test a -- --exact first
FAILED cargo test --test b: the test program has failed: signal: 6, SIGABRT: process abort signal
    no second run: not every test has a result
    cargo test --workspace --test b
FAILED second: Error: 7
    it failed alone too, in run 1 of 3
    cargo test --workspace --test c -- --exact second
";
    let report = judged(&[
        ("a", "#[test] fn first() { assert_eq!(1, 2) }"),
        ("b", r#"#[test] fn aborts() { if once("b") { std::process::abort() } }"#),
        ("c", "#[test] fn second() -> Result<(), u8> { Err(7) }"),
    ]);
    assert_eq!(report, (1, expected.to_owned()));
}

#[test]
fn an_invariant_that_is_violated_once_fails_the_run() {
    let tests = r#"#[test] fn revoked() { invariant!(!once("r"), "it got in") }
#[test] fn modelled() { no_second_run("the model"); std::thread::spawn(|| assert!(!once("m"))).join().unwrap() }"#;
    let (code, report) = judged(&[("a", tests)]);
    let reasons: Vec<&str> =
        report.lines().filter_map(|line| line.strip_prefix("    no second run: ")).collect();
    assert_eq!((code, reasons), (1, vec!["the model", "an invariant is violated"]), "{report}");
    assert!(report.contains("FAILED revoked: it got in (tests/a.rs:5:24)"), "{report}");
}

#[test]
fn a_test_program_that_does_not_compile_fails_the_run() {
    let (code, report) = judged(&[("a", "fn broken() -> u8 { missing }")]);
    assert!(code == 1 && report.starts_with("FAILED cargo test: exit code 101: error[E0425]"), "{report}");
}

#[test]
fn a_test_that_ends_its_program_with_success_fails_the_run() {
    let (code, report) = judged(&[("a", "#[test] fn exits() { std::process::exit(0) }"), ("b", "")]);
    assert!(code == 1 && report.contains("tests/a.rs") && report.contains("has exited with 0"), "{report}");
}
