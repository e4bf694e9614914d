//! Checks completions and manual pages with the programs that read them.

use std::process::{Command, Output};

use test_requirements::Bounded;
use test_requirements::{missing, skipped};

use crate::support::harness::World;

/// Runs another program. Skips visibly if it is not installed, or fails if it is required.
fn other(world: &World, program: &str, words: &[&str]) -> Option<Output> {
    match Command::new(program).args(words).current_dir(world.path("")).bounded_output() {
        Ok(output) => Some(output),
        Err(_) => {
            // Debian has no package of PowerShell, and a minimal system has no `man`.
            let why = format!("{program} is not installed");
            if ["pwsh", "man"].contains(&program) {
                skipped(why)
            } else {
                missing(why)
            }
            None
        }
    }
}

#[test]
fn shells_accept_the_completions() {
    let world = World::new();
    let checks: [(&str, &str, &[&str]); 4] = [
        ("bash", "bash", &["-n", "bash.out"]),
        ("zsh", "zsh", &["-n", "zsh.out"]),
        ("fish", "fish", &["--no-execute", "fish.out"]),
        ("powershell", "pwsh", &["-NoProfile", "-File", "powershell.out"]),
    ];
    for (shell, program, words) in checks {
        let script = world.run(&["completions", shell]).ok().stdout;
        world.write(&format!("{shell}.out"), &script);
        for word in ["expiring", "rotate", "worker", "tls", "create-server-cert"] {
            assert!(script.contains(word), "{shell}: no {word}");
        }
        if let Some(output) = other(&world, program, words) {
            let said = String::from_utf8_lossy(&output.stderr).into_owned();
            assert!(output.status.success() && said.is_empty(), "{shell}: {said}");
        }
    }
    world.run(&["completions", "tcsh"]).failed(2, "CT-5101");
}

#[test]
fn bash_completes_commands_options_and_aliases() {
    let world = World::new();
    let script = world.run(&["completions", "bash"]).ok().stdout;
    world.write("certus.bash", &script);
    let complete = |line: &str, expected: &str| {
        let words: Vec<String> = line.split(' ').map(|word| format!("'{word}'")).collect();
        let (last, before) = (words.len() - 1, words.len() - 2);
        let script = format!(
            "source ./certus.bash; COMP_WORDS=({}); COMP_CWORD={last}; _certus certus {} {}; printf '%s\\n' \"${{COMPREPLY[@]}}\"",
            words.join(" "),
            words[last],
            words[before],
        );
        let Some(output) = other(&world, "bash", &["-c", &script]) else { return };
        let said = String::from_utf8_lossy(&output.stdout).into_owned();
        assert!(said.lines().any(|word| word == expected), "{line}: {said}");
        assert!(!said.contains("--public-listen"), "an option of managers: {line}: {said}");
    };
    complete("certus cert ro", "rotate");
    complete("certus cert list --exp", "--expiring");
    complete("certus cert list --sort ", "issued");
    complete("certus node rem", "remove");
    complete("certus wor", "worker");
    complete("certus worker start --tok", "--token-file");
    complete("certus agent start --", "--config");
    complete("certus cert renew --key-type ", "ed25519");
    complete("certus tls in", "init");
}

#[test]
fn manual_pages_are_valid_and_have_examples() {
    let world = World::new();
    let first = world.run(&["man"]).ok().stdout;
    assert!(first.starts_with(".TH certus 1 ") && first.contains("Exit codes"), "{first}");
    let said = world.run(&["man", "--output-dir", "pages", "--json"]).ok().json();
    let pages: Vec<&str> = said["pages"].as_array().unwrap().iter().map(|p| p.as_str().unwrap()).collect();
    for page in ["certus.1", "certus-cert-list.1", "certus-cluster-root-take-offline.1"] {
        assert!(pages.contains(&page), "{page}: {pages:?}");
    }
    let page = std::fs::read_to_string(world.path("pages/certus-cert-list.1")).unwrap();
    assert!(page.contains("\\-\\-expiring") && page.contains("certus cert list \\-\\-revoked"), "{page}");
    let help = world.line("workload allow --help").ok().stdout;
    let usage = help.lines().find_map(|line| line.strip_prefix("Usage: ")).unwrap();
    let page = std::fs::read_to_string(world.path("pages/certus-workload-allow.1")).unwrap();
    assert!(page.replace("\\-", "-").contains(&format!("SYNOPSIS\n.nf\n{usage}\n")), "{page}");
    let page = std::fs::read_to_string(world.path("pages/certus-manager-start.1")).unwrap();
    assert!(page.contains("CERTUS_ISSUER_KEY"), "{page}");
    // Pages of an older version are replaced.
    world.run(&["man", "--output-dir", "pages"]).ok();
    for page in pages {
        let file = format!("pages/{page}");
        if let Some(output) = other(&world, "mandoc", &["-T", "lint", "-W", "error", &file]) {
            assert!(output.status.success(), "{page}: {}", String::from_utf8_lossy(&output.stdout));
        }
        if let Some(output) = other(&world, "man", &["--warnings", "-l", &file]) {
            let said = String::from_utf8_lossy(&output.stderr).into_owned();
            // A minimal system has a `man` that only prints a notice.
            if String::from_utf8_lossy(&output.stdout).contains("NAME") {
                assert!(output.status.success() && said.is_empty(), "{page}: {said}");
            }
        }
    }
}
