//! Commands that users look for and this version does not have, each with an alternative.

use std::ffi::OsString;

use certus_pki::{Diagnostic, error_code};

/// The first words of an unsupported command, and the hint.
const COMMANDS: [(&[&str], &str); 23] = [
    (&["join"], JOIN),
    (&["cluster", "join"], JOIN),
    (&["node", "join"], JOIN),
    (&["worker", "join"], JOIN),
    (
        &["manager", "init"],
        "run `certus cluster init` for the first manager, and `certus manager join` for others",
    ),
    (
        &["ca", "renew"],
        "run `certus cert renew` with a file-based CA; nodes of a cluster renew automatically",
    ),
    (&["ca", "certificate"], "run `certus cert issue`"),
    (&["ca", "revoke"], "run `certus cert revoke`"),
    (&["cluster", "operator"], "run `certus cluster operators`, or `certus cluster operators create`"),
    (&["ca", "gencrl"], "run `certus ca crl`"),
    (&["ca", "bootstrap"], "run `certus login`, or `certus trust install` to trust a root"),
    (&["ca", "health"], "run `certus cluster status` or `certus doctor`"),
    (&["x509"], "run `certus cert info FILE`, or `certus cert sign`"),
    (&["req"], "run `certus csr create`"),
    (&["genrsa"], "run `certus key create --key-type rsa2048`"),
    (&["pkcs12"], "run `certus cert export`"),
    (&["s_client"], "run `certus cert info HOST:PORT`"),
    (&["get"], "run `certus node list`, `certus cert list` or `certus token list`"),
    (&["operator"], "run `certus cluster operators`"),
    (
        &["cert", "expiring"],
        "run `certus cert list --expiring 30d`, or `certus cert check` for files and servers",
    ),
    (&["version"], "run `certus --version`"),
    (&["audit"], "run `certus cluster audit` or `certus node audit`"),
    (
        &["cluster", "rotate"],
        "run `certus cert rotate --all` for all nodes, `certus cluster root rotate` for the root, or `certus ca rotate` for the root of a file-based CA",
    ),
];

const JOIN: &str = "run `certus worker start` or `certus manager join`; people run `certus login`";

/// Returns an error if the arguments begin with an unsupported command.
pub(crate) fn command(words: &[OsString]) -> Option<Diagnostic> {
    let begins = |command: &[&str]| {
        words.len() >= command.len() && words.iter().zip(command).all(|(word, known)| word == known)
    };
    let (command, instead) = COMMANDS.iter().find(|(command, _)| begins(command))?;
    Some(absent(&format!("certus {}", command.join(" ")), instead))
}

fn absent(what: &str, instead: &str) -> Diagnostic {
    Diagnostic::new(error_code::USAGE, format!("there is no command `{what}`")).hint(instead)
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::args::{Cli, ParseExit, parse};

    fn diagnostic(line: &str) -> Diagnostic {
        match parse(line.split_whitespace().map(OsString::from)) {
            Err(ParseExit::Invalid(diagnostic)) => diagnostic,
            _ => panic!("{line}"),
        }
    }

    #[test]
    fn unsupported_commands_have_a_hint() {
        for line in ["certus --json audit", "certus cluster rotate now"] {
            let diagnostic = diagnostic(line);
            assert!(
                diagnostic.message.starts_with("there is no command") && diagnostic.hint.is_some(),
                "{line}: {diagnostic}"
            );
            assert!(diagnostic.facts.is_empty(), "{line}: {diagnostic}");
        }
    }

    #[test]
    fn no_existing_command_is_called_unsupported() {
        for (command, _) in COMMANDS {
            let mut at = Cli::command();
            let is_there = command.iter().all(|word| match at.find_subcommand(word).cloned() {
                Some(below) => {
                    at = below;
                    true
                }
                None => false,
            });
            assert!(!is_there, "{command:?}");
        }
    }
}
