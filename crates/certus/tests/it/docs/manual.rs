//! Tries single blocks of the manual further than its transcripts do: with other clients, and with wrong input.
//!
//! Addresses and ports are replaced by free ones.

mod operations;
mod recipes;
mod services;

use std::fs;
use std::process::{Command, Stdio};

use crate::support::harness::{PUBLIC_PORT, World, note_withdrawal, port};

/// Replaces each text, but not in a replacement: the free port 18080 contains the manual's port 8080.
fn replace_all(text: &str, pairs: &[(String, String)]) -> String {
    let Some(((old, new), others)) = pairs.split_first() else { return text.to_owned() };
    text.split(old).map(|part| replace_all(part, others)).collect::<Vec<_>>().join(new)
}

#[test]
fn a_free_port_that_contains_a_port_of_the_manual_stays_whole() {
    let pairs = [("7443", "18080"), ("8080", "17443")].map(|(old, new)| (old.to_owned(), new.to_owned()));
    assert_eq!(replace_all(":7443 :8080 :7443", &pairs), ":18080 :17443 :18080");
}

/// A user who follows the manual.
struct Reader {
    world: World,
    /// Texts on the page, and their replacements.
    instead: Vec<(String, String)>,
    /// What the shell runs before each line.
    state: String,
}

impl Reader {
    /// Each of `addresses` is a port or an address on the page.
    fn new(addresses: &[&str]) -> Reader {
        let world = World::new();
        fs::create_dir_all(world.path("target/release")).unwrap();
        fs::create_dir_all(world.path("user")).unwrap();
        std::os::unix::fs::symlink(env!("CARGO_BIN_EXE_certus"), world.path("target/release/certus"))
            .unwrap();
        let here = |said: &&str| match said.rsplit_once(':') {
            Some(_) => ((*said).to_owned(), format!("127.0.0.1:{}", port())),
            None => ((*said).to_owned(), port().to_string()),
        };
        let instead = addresses.iter().map(here).collect();
        let state = "set -eo pipefail; export PATH=\"$PWD/target/release:$PATH\"\n".to_owned();
        Reader { world, instead, state }
    }

    fn here(&self, text: &str) -> String {
        replace_all(text, &self.instead)
    }

    /// Returns a shell command in the reader's directory.
    fn shell(&self, line: &str) -> Command {
        let mut shell = Command::new("bash");
        for name in ["CERTUS_HOME", "CERTUS_MANAGER", "CERTUS_LOG", "CERTUS_TOKEN", "CERTUS_PASSPHRASE"] {
            shell.env_remove(name);
        }
        shell.env("HOME", self.world.path("user")).env("USER", "ann").env(PUBLIC_PORT, "0");
        note_withdrawal(line);
        shell.current_dir(self.world.path("")).stdin(Stdio::null());
        shell.args(["-c", &format!("{}{line}", self.state)]);
        shell
    }
}
