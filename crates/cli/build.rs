//! Names the commit in `certus --version`. Only in optimized builds: others change with every commit, and would be
//! compiled anew each time.

#![allow(clippy::print_stdout, reason = "Cargo reads what a build script prints")]

use std::process::Command;

fn main() {
    let version = std::env::var("CARGO_PKG_VERSION").unwrap_or_default();
    let is_optimized = std::env::var("PROFILE").is_ok_and(|profile| profile == "release");
    let commit = if is_optimized { commit() } else { None };
    let version = commit.map_or_else(|| version.clone(), |commit| format!("{version} ({commit})"));
    println!("cargo:rustc-env=CERTUS_VERSION={version}");
    println!("cargo:rerun-if-changed=build.rs");
}

/// The commit that is checked out; nothing outside a repository, as in a crate from a registry.
fn commit() -> Option<String> {
    // Every commit and every checkout adds a line to this file.
    println!("cargo:rerun-if-changed={}", git(&["rev-parse", "--git-path", "logs/HEAD"])?);
    let commit = git(&["rev-parse", "--short=12", "HEAD"])?;
    let is_ours = git(&["ls-files", "--error-unmatch", "build.rs"]).is_some();
    is_ours.then_some(commit)
}

fn git(arguments: &[&str]) -> Option<String> {
    let output =
        Command::new("git").args(arguments).output().ok().filter(|output| output.status.success())?;
    let text = String::from_utf8(output.stdout).ok()?;
    Some(text.trim().to_owned()).filter(|text| !text.is_empty())
}
