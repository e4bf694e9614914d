//! The alias `certus node start --role ROLE`, and the error for an option of another role.

use std::ffi::OsString;

use certus_pki::{Diagnostic, error_code};
use clap::builder::Resettable::Reset;
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Command};

use super::alias::command_at;

const ROLES: [&str; 3] = ["worker", "manager", "agent"];

/// Rewrites `node start --role ROLE` to `ROLE start`.
pub(crate) fn expanded(mut argv: Vec<OsString>) -> Vec<OsString> {
    let first = command_at(&argv);
    let second = first + command_at(&argv[first..]);
    if second >= argv.len() || argv[first] != "node" || argv[second] != "start" {
        return argv;
    }
    let given = (second..argv.len()).find_map(|at| match argv[at].to_str()? {
        "--role" => Some((at..at + 2, argv.get(at + 1)?.to_str()?)),
        word => Some((at..at + 1, word.strip_prefix("--role=")?)),
    });
    if let Some((words, role)) = given.filter(|(_, role)| ROLES.contains(role)) {
        argv[first] = role.into();
        argv.drain(words);
    }
    argv
}

/// Returns `--role`.
pub(super) fn role_option() -> Arg {
    Arg::new("role").long("role").value_name("ROLE").value_parser(ROLES).help("Role of the node")
}

/// Gives each `start` the options of the others, hidden. Their heading is their role.
pub(crate) fn with_other_roles(tree: Command) -> Command {
    let mut all = vec![role_option().help_heading("node")];
    for role in ROLES {
        let options = start_of(&tree, role).into_iter().flat_map(Command::get_arguments).cloned();
        all.extend(
            options.map(|arg| arg.help_heading(role).env(Reset).requires(Reset).conflicts_with(Reset)),
        );
    }
    let complete = |start: Command| {
        all.iter().fold(start, |start, arg| {
            let is_own = start.get_arguments().any(|own| own.get_long() == arg.get_long());
            if is_own { start } else { start.arg(arg.clone().hide(true)) }
        })
    };
    tree.mut_subcommands(|group| {
        group.mut_subcommands(|one| if one.get_name() == "start" { complete(one) } else { one })
    })
}

/// Returns an error if a `start` was given an option of another role.
pub(crate) fn misplaced(tree: &Command, matches: &ArgMatches) -> Option<Diagnostic> {
    let (role, below) = matches.subcommand()?;
    let matches = below.subcommand_matches(below.subcommand_name().filter(|name| *name == "start")?)?;
    let hidden = start_of(tree, role)?.get_arguments().filter(|arg| arg.is_hide_set());
    let of_others =
        hidden.filter_map(|arg| Some((arg.get_id().as_str(), arg.get_long()?, arg.get_help_heading()?)));
    // A global option. CERTUS_MANAGER may be set for other commands.
    let manager = (role == "agent").then_some(("manager", "manager", "worker"));
    manager.into_iter().chain(of_others).find_map(|(id, option, owner)| {
        let is_given = matches.value_source(id) == Some(ValueSource::CommandLine);
        let message = match option {
            "role" => format!("`certus {role} start` already sets --role {role}"),
            _ => format!("--{option} is for a {owner}, not for `certus {role} start`"),
        };
        let why =
            Diagnostic::new(error_code::USAGE, message).hint(format!("run `certus {owner} start --help`"));
        is_given.then_some(why)
    })
}

fn start_of<'a>(tree: &'a Command, role: &str) -> Option<&'a Command> {
    tree.find_subcommand(role)?.find_subcommand("start")
}
