//! Accepts input that clap rejects: blanks and empty items in lists, and environment variables that are
//! empty.

use std::collections::BTreeSet;
use std::ffi::OsString;

use clap::Command;
use clap::builder::Resettable;

/// Ignores variables that are set but empty, as compose and Kubernetes pass them if they have no value.
pub(crate) fn without_empty_variables(command: Command) -> Command {
    let command = command.mut_args(|arg| match arg.get_env().and_then(std::env::var_os) {
        Some(value) if value.is_empty() => arg.env(Resettable::Reset),
        _ => arg,
    });
    command.mut_subcommands(without_empty_variables)
}

/// Rewrites lists such as `a, b,` to `a,b`. `commands` are the root command and the subcommands of `argv`.
pub(crate) fn with_tidy_lists(argv: &[OsString], commands: &[&Command]) -> Vec<OsString> {
    let args = commands.iter().copied().flat_map(Command::get_arguments);
    let lists = args.filter(|arg| arg.get_value_delimiter() == Some(','));
    let names = lists.flat_map(|arg| {
        let aliases = arg.get_all_aliases().unwrap_or_default();
        aliases.into_iter().chain(arg.get_long()).map(|name| format!("--{name}"))
    });
    let names: BTreeSet<String> = names.collect();
    let mut tidy = Vec::with_capacity(argv.len());
    let mut is_value = false;
    for (index, word) in argv.iter().enumerate() {
        let Some(text) = word.to_str() else {
            tidy.push(word.clone());
            is_value = false;
            continue;
        };
        if text == "--" && !is_value {
            tidy.extend(argv[index..].iter().cloned());
            break;
        }
        let named = text.split_once('=').filter(|(name, _)| names.contains(*name));
        tidy.push(match named {
            _ if is_value => tidied(text).into(),
            Some((name, list)) => format!("{name}={}", tidied(list)).into(),
            None => word.clone(),
        });
        is_value = !is_value && names.contains(text);
    }
    tidy
}

fn tidied(list: &str) -> String {
    let items: Vec<&str> = list.split(',').map(str::trim).filter(|item| !item.is_empty()).collect();
    // An empty list stays as it is, so that the error shows it.
    if items.is_empty() { list.to_owned() } else { items.join(",") }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::args::Cli;

    #[test]
    fn blanks_and_empty_items_in_lists_are_ignored() {
        let root = Cli::command();
        let token = root.find_subcommand("token").unwrap();
        let create = token.find_subcommand("create").unwrap();
        let commands = [&root, token, create];
        let tidy = |words: &[&str]| {
            let words: Vec<OsString> = words.iter().map(OsString::from).collect();
            let tidy = with_tidy_lists(&words, &commands);
            tidy.into_iter().map(|word| word.into_string().unwrap()).collect::<Vec<_>>()
        };
        for (written, read) in [
            (&["--san", "a, b ,", "--id", "a, b"][..], &["--san", "a,b", "--id", "a, b"][..]),
            (&["--manager= a:1 , b:2", "c, d"], &["--manager=a:1,b:2", "c, d"]),
            (&["--san", "", "--san", " , "], &["--san", "", "--san", " , "]),
            (&["--", "--san", "a, b"], &["--", "--san", "a, b"]),
        ] {
            assert_eq!(tidy(written), read);
        }
    }
}
