//! The names in CONTRIBUTING.md hold in the whole command tree, and released spellings still work.

use clap::Command;

use super::*;

/// Each option's name, and the aliases that it must have. Nothing in the help has such an alias as its name.
const OPTIONS: [(&str, &[&str]); 5] = [
    ("output", &["out"]),
    ("output-dir", &[]),
    ("lifetime", &["ttl"]),
    ("expiring", &["within"]),
    ("compromised", &["emergency"]),
];

/// The same for commands.
const COMMANDS: [(&str, &[&str]); 2] = [("info", &["inspect", "show"]), ("create", &["new"])];

/// Returns each command that the help lists, with its words.
fn listed() -> Vec<(String, Command)> {
    let mut all = vec![("certus".to_owned(), commands_and_aliases())];
    let mut next = 0;
    while let Some((path, command)) = all.get(next).cloned() {
        let below = command.get_subcommands().filter(|below| !below.is_hide_set());
        all.extend(below.map(|below| (format!("{path} {}", below.get_name()), below.clone())));
        next += 1;
    }
    all
}

fn help(line: &str) -> String {
    let Err(ParseExit::Requested(text)) = parse(words(line)) else { panic!("{line}") };
    text
}

#[test]
fn each_thing_has_one_name() {
    let mut wrong = Vec::new();
    for (path, command) in listed() {
        let aliases: Vec<&str> = command.get_all_aliases().collect();
        if !follows(&COMMANDS, command.get_name(), &aliases) {
            wrong.push(path.clone());
        }
        for arg in command.get_arguments().filter(|arg| !arg.is_hide_set()) {
            let Some(name) = arg.get_long() else { continue };
            let value = arg.get_value_names().map_or("", |names| names[0].as_str());
            let is_right = follows(&OPTIONS, name, &arg.get_all_aliases().unwrap_or_default())
                && name.starts_with("output") == (arg.get_short() == Some('o'))
                && (name != "output" || value.starts_with("FILE"))
                && (!name.ends_with("-dir") || value == "DIR")
                && (!name.ends_with("lifetime") || value.starts_with("TIME"))
                && !name.ends_with("days")
                && value != "DURATION";
            if !is_right {
                wrong.push(format!("{path} --{name}"));
            }
        }
    }
    assert!(wrong.is_empty(), "see \"The command line\" in CONTRIBUTING.md: {wrong:#?}");
}

fn follows(rules: &[(&str, &[&str])], name: &str, aliases: &[&str]) -> bool {
    rules.iter().all(|(right, others)| {
        !others.contains(&name) && (*right != name || others.iter().all(|other| aliases.contains(other)))
    })
}

#[test]
fn the_overview_names_every_command_on_one_screen() {
    let overview = help("certus --help");
    assert!(overview.lines().count() <= 30, "{overview}");
    assert!(overview.lines().all(|line| line.chars().count() <= 80), "{overview}");
    let rows = overview.lines().filter_map(|line| line.strip_prefix("  ")?.split("  ").next());
    let named: Vec<&str> = rows.flat_map(|names| names.split(", ")).collect();
    for name in &named {
        help(&format!("certus help {name}"));
    }
    for command in commands_and_aliases().get_subcommands() {
        let is_named = named.iter().any(|name| name.split(' ').next() == Some(command.get_name()));
        assert!(is_named, "{}", command.get_name());
    }
}

#[test]
fn a_help_has_only_the_options_and_examples_of_its_command() {
    for (command, own, others) in [
        (
            "manager start",
            "--listen --public-listen --manager --log",
            "--config --token-file --take-over --role",
        ),
        ("worker start", "--token-file --config --take-over", "--listen --audit-log --public-name --role"),
        ("agent start", "--config --take-over --home", "--token-file --listen --pin --manager --role"),
        ("tls init", "--hosts --output-dir --json", "--preset --manager --home --log --days"),
    ] {
        let text = help(&format!("certus {command} --help"));
        let (options, examples) = text.split_once("Examples:").unwrap();
        let has =
            |name: &str| options.lines().any(|line| line.split_whitespace().take(2).any(|word| word == name));
        assert!(own.split(' ').all(has) && !others.split(' ').any(has), "{text}");
        let mut examples = examples.lines().filter(|line| line.starts_with("  certus "));
        assert!(examples.all(|line| line.contains(command)), "{text}");
        let (group, name) = command.split_once(' ').unwrap();
        assert!(help(&format!("certus {group} --help")).contains(&format!("\n  {name} ")), "{command}");
    }
}

#[test]
fn a_wrong_guess_names_the_right_spelling() {
    for (line, meant) in [
        ("cert issue web --out web.crt", "--output-dir"),
        ("token create --days 3", "--lifetime or --leaf-lifetime"),
        ("cert list --days 30", "--expiring"),
        ("cert list -o json", "--json"),
        ("node remove web -y", "--yes"),
        ("agent start -c a.yaml", "--config"),
        ("key create --algorithm rsa", "--key-type"),
        ("cert rotate a --ca ca", "certus cert renew --ca"),
        ("cert create web", "certus cert issue"),
        ("token delete 1", "certus token revoke"),
        ("worker list", "certus node list"),
        ("worker run", "certus worker start"),
        ("certs", "certus cert"),
        ("revoke web", "certus cert revoke or certus token revoke or certus access revoke"),
        ("wrker", "worker"),
        ("cert verify web.crt -CAfile ca.crt", "--ca"),
        ("cert renew web --expires-in 8h", "--due or --lifetime"),
        ("cluster init prod", "--name prod"),
        ("token create worker", "--role worker"),
        ("token create web-1", "--id web-1"),
        ("agent start certus.yaml", "--config certus.yaml"),
        ("token create --role operator", "client"),
    ] {
        let Err(ParseExit::Invalid(error)) = parse(words(&format!("certus {line}"))) else {
            panic!("{line}")
        };
        assert!(error.facts.contains(&("meant".into(), meant.into())), "{line}: {error}");
    }
}

#[test]
fn an_option_that_an_alias_sets_is_explained() {
    for (line, message) in [
        ("tls init --preset mesh", "`certus tls init` already sets --preset fleet"),
        ("worker start --role=agent", "`certus worker start` already sets --role worker"),
    ] {
        let Err(ParseExit::Invalid(error)) = parse(words(&format!("certus {line}"))) else {
            panic!("{line}")
        };
        assert_eq!(error.message, message);
    }
}
