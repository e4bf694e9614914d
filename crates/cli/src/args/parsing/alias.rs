//! Aliases of commands. Each is expanded before parsing and has no code of its own.

use std::ffi::OsString;

use certus_pki::{Diagnostic, error_code};

use crate::args::ca;

/// A command that stands for another one.
pub(crate) struct Alias {
    /// The words that the user types.
    pub from: [&'static str; 2],
    /// The words that replace them.
    pub to: &'static [&'static str],
    /// Its own description and examples. Without them, the help of its group does not list it.
    pub listed: Option<(&'static str, &'static str)>,
}

/// All aliases.
pub(crate) const ALIASES: &[Alias] = &[
    Alias { from: ["tls", "init"], to: &["ca", "init", "--preset", "fleet"], listed: Some(ca::TLS_INIT) },
    unlisted(["node", "promote"], &["manager", "promote"]),
    unlisted(["cert", "ca"], &["ca", "init", "--preset", "mesh"]),
    unlisted(["cert", "agent"], &["cert", "issue", "--role", "agent"]),
    unlisted(["ca", "create-intermediate"], &["ca", "add-issuer"]),
    unlisted(["ca", "create-server-cert"], &["cert", "issue", "--role", "server"]),
    unlisted(["ca", "create-client-cert"], &["cert", "issue", "--role", "client"]),
    unlisted(["ca", "sign"], &["cert", "sign"]),
    unlisted(["ca", "check-expiry"], &["cert", "check"]),
    unlisted(["cert", "needs-renewal"], &["cert", "check", "--due"]),
];

const fn unlisted(from: [&'static str; 2], to: &'static [&'static str]) -> Alias {
    Alias { from, to, listed: None }
}

/// Options before the command whose value is the next argument.
const WITH_VALUE: [&str; 3] = ["--manager", "--home", "--log"];

/// Returns the arguments with an alias at the beginning of the command expanded.
pub(crate) fn expanded(argv: Vec<OsString>) -> Vec<OsString> {
    let Some((alias, first, second)) = find(&argv) else { return argv };
    let mut words: Vec<OsString> = [&argv[..first], &argv[first + 1..second]].concat();
    words.extend(alias.to.iter().map(OsString::from));
    words.extend_from_slice(&argv[second + 1..]);
    words
}

/// Returns an error if the arguments have an option that their alias already sets.
pub(crate) fn repeated_option(argv: &[OsString]) -> Option<Diagnostic> {
    let (alias, _, second) = find(argv)?;
    let is_given = |option: &str| {
        argv[second..]
            .iter()
            .any(|word| word.to_str().and_then(|word| word.split('=').next()) == Some(option))
    };
    let at = alias.to.iter().position(|word| word.starts_with("--") && is_given(word))?;
    let option = alias.to[at];
    let message = format!("`certus {}` already sets {}", alias.from.join(" "), alias.to[at..].join(" "));
    let command = alias.to[..at].join(" ");
    let hint = format!("leave out {option}, or give it to `certus {command}`");
    Some(Diagnostic::new(error_code::USAGE, message).hint(hint))
}

/// Returns the alias at the beginning of the command, and the indexes of its two words.
fn find(argv: &[OsString]) -> Option<(&'static Alias, usize, usize)> {
    let first = command_at(argv);
    // Global options may stand between the two words.
    let second = first + command_at(&argv[first..]);
    let (group, name) = argv.get(first).zip(argv.get(second))?;
    let alias = ALIASES.iter().find(|alias| group == alias.from[0] && name == alias.from[1])?;
    Some((alias, first, second))
}

/// Returns the arguments with `--role service` of `cert list` replaced by `--services`. The list shows this role, but
/// services are not nodes.
pub(crate) fn with_services(argv: Vec<OsString>) -> Vec<OsString> {
    let at = command_at(&argv);
    if argv.get(at..at + 2).is_none_or(|command| command != ["cert", "list"]) {
        return argv;
    }
    let mut words: Vec<OsString> = Vec::with_capacity(argv.len());
    for word in argv {
        if word == "service" && words.last().is_some_and(|last| last == "--role") {
            words.pop();
            words.push("--services".into());
        } else {
            words.push(if word == "--role=service" { "--services".into() } else { word });
        }
    }
    words
}

/// Returns the index of the first argument that is neither the program, an option, nor an option's value.
pub(crate) fn command_at(argv: &[OsString]) -> usize {
    let mut at = 1;
    while let Some(word) = argv.get(at).and_then(|word| word.to_str()).filter(|word| word.starts_with('-')) {
        at += if WITH_VALUE.contains(&word) { 2 } else { 1 };
    }
    at.min(argv.len())
}
