//! The command line is consistent, and aliases expand exactly.

mod conventions;
mod reference;

use std::ffi::OsString;

use super::parsing::alias;
use super::*;

fn words(line: &str) -> Vec<OsString> {
    line.split_whitespace().map(OsString::from).collect()
}

#[test]
fn the_command_definitions_are_valid() {
    Cli::command().debug_assert();
    commands_and_aliases().debug_assert();
}

#[test]
fn every_command_has_examples() {
    fn walk(command: &clap::Command, path: &str, bare: &mut Vec<String>) {
        let path = format!("{path} {}", command.get_name());
        if command.get_subcommands().next().is_none() {
            let help = command.get_after_help().map(ToString::to_string).unwrap_or_default();
            if !help.contains("Examples:") {
                bare.push(path.clone());
            }
        }
        for below in command.get_subcommands() {
            walk(below, &path, bare);
        }
    }
    let mut bare = Vec::new();
    walk(&commands_and_aliases(), "", &mut bare);
    assert!(bare.is_empty(), "no examples: {bare:?}");
}

#[test]
fn aliases_expand_exactly() {
    for (line, expected) in [
        ("certus node start --role worker --id a", "certus worker start --id a"),
        ("certus node --home h start --role manager", "certus manager --home h start"),
        ("certus node start --data-dir a --role=agent", "certus agent start --data-dir a"),
        ("certus --json --home node node start --role worker", "certus --json --home node worker start"),
        ("certus node start --role cert", "certus node start --role cert"),
        ("certus node start --role", "certus node start --role"),
        ("certus node --home h promote m2", "certus --home h manager promote m2"),
        ("certus cert list worker start", "certus cert list worker start"),
        ("certus tls init --output-dir c", "certus ca init --preset fleet --output-dir c"),
        ("certus cert ca --cn X", "certus ca init --preset mesh --cn X"),
        ("certus cert agent --cn a", "certus cert issue --role agent --cn a"),
        ("certus ca create-intermediate", "certus ca add-issuer"),
        ("certus ca create-server-cert web", "certus cert issue --role server web"),
        ("certus ca create-client-cert ann", "certus cert issue --role client ann"),
        ("certus ca sign web.csr", "certus cert sign web.csr"),
        ("certus ca check-expiry --days 30", "certus cert check --days 30"),
        ("certus cert needs-renewal a.crt", "certus cert check --due a.crt"),
        ("certus worker stop", "certus worker stop"),
        ("certus", "certus"),
        ("certus --manager", "certus --manager"),
    ] {
        assert_eq!(alias::expanded(parsing::roles::expanded(words(line))), words(expected), "{line}");
    }
}

#[test]
fn an_option_of_another_role_is_refused() {
    for (line, message) in [
        ("manager start --rule x", "--rule is for a worker"),
        ("node start --take-over --role manager", "--take-over is for a worker"),
        ("worker start --public-name a", "--public-name is for a manager"),
        ("agent start --token-file t", "--token-file is for a worker"),
        ("manager start --join-timeout 1m", "--join-timeout is for a worker"),
        ("agent start --audit-log a", "--audit-log is for a manager"),
        ("agent start --advertise a:1", "--advertise is for a manager"),
        ("agent start --oidc gcp", "--oidc is for a worker"),
        ("agent start --manager a:1", "--manager is for a worker"),
        ("--manager a:1 agent start", "--manager is for a worker"),
    ] {
        let Err(ParseExit::Invalid(error)) = parse(words(&format!("certus {line}"))) else {
            panic!("{line}")
        };
        assert!(error.message.starts_with(message), "{line}: {error}");
    }
    for line in ["manager start --enable-mtls", "agent start --name a"] {
        assert!(parse(words(&format!("certus {line}"))).is_ok(), "{line}");
    }
}

#[test]
fn a_role_completes_its_own_options_and_node_start_all() {
    let tree = commands_to_complete();
    let has_pin = |group| {
        let start = tree.find_subcommand(group).unwrap().find_subcommand("start").unwrap();
        start.get_arguments().any(|arg| arg.get_long() == Some("pin"))
    };
    assert_eq!(["node", "worker", "manager", "agent"].map(has_pin), [true, true, false, false]);
}

#[test]
fn certificates_of_services_are_listed_by_their_role_too() {
    for (line, expected) in [
        ("certus cert list --role service --all", "certus cert list --services --all"),
        ("certus --home h cert list --role=service", "certus --home h cert list --services"),
        ("certus cert list --role worker", "certus cert list --role worker"),
        ("certus node list --role service", "certus node list --role service"),
    ] {
        assert_eq!(alias::with_services(words(line)), words(expected), "{line}");
    }
    assert!(parse(words("certus cert list --role service")).is_ok());
}

#[test]
fn every_alias_leads_to_a_command() {
    for alias::Alias { to, .. } in alias::ALIASES {
        // Help is shown before clap complains of missing options.
        let argv = std::iter::once("certus").chain(to.iter().copied()).chain(["--help"]).map(OsString::from);
        assert!(matches!(parse(argv), Err(ParseExit::Requested(_))), "{to:?}");
    }
}

#[test]
fn a_misspelt_option_gets_a_suggestion() {
    let Err(ParseExit::Invalid(diagnostic)) = parse(words("certus cert list --expirin 30d")) else {
        panic!()
    };
    assert_eq!(diagnostic.code, error_code::USAGE);
    assert_eq!(diagnostic.message, "unexpected argument '--expirin' found");
    assert!(diagnostic.facts.contains(&("meant".into(), "--expiring".into())), "{:?}", diagnostic.facts);
    assert_eq!(diagnostic.hint.as_deref(), Some("run `certus cert list --help`"));
}

#[test]
fn a_word_with_another_meaning_is_not_suggested() {
    let Err(ParseExit::Invalid(diagnostic)) = parse(words("certus cert rename host-a")) else { panic!() };
    assert!(!diagnostic.facts.iter().any(|(label, _)| label == "meant"), "{diagnostic}");
    let usage = diagnostic.facts.iter().find(|(label, _)| label == "usage").unwrap();
    assert!(usage.1.starts_with("certus c"), "{usage:?}");
}

#[test]
fn i7_a_token_in_a_wrong_place_is_not_repeated() {
    let token = "0123456789abcdef".repeat(4);
    for line in [format!("certus token revoke {token}"), format!("certus cert list {token}")] {
        let Err(ParseExit::Invalid(diagnostic)) = parse(words(&line)) else { panic!() };
        assert!(
            !diagnostic.to_string().contains(&token[..32]) && diagnostic.message.contains('…'),
            "{diagnostic}"
        );
    }
}

/// Returns the arguments of a command in a page or a help text, up to a comment, a pipe or a redirection.
fn shown(line: &str) -> Option<Vec<OsString>> {
    let line = line.trim_start_matches("$ ").replace("ADDR", "127.0.0.1:7443");
    let line = line.split("  ").next()?;
    if !line.starts_with("certus ") || line.contains(['·', '$']) {
        return None;
    }
    let (mut words, mut word, mut quote) = (Vec::new(), String::new(), None);
    for c in line.chars() {
        match (quote, c) {
            (None, '\'' | '"') => quote = Some(c),
            (Some(open), _) if open == c => quote = None,
            (None, ' ') => words.push(std::mem::take(&mut word)),
            _ => word.push(c),
        }
    }
    words.push(word);
    let ends =
        |word: &String| ["|", "<", ">", "2>", ">>", "&&", "&", "…", "\\", "#"].contains(&word.as_str());
    let last = words.iter().position(ends).unwrap_or(words.len());
    Some(words[..last].iter().filter(|word| !word.is_empty()).map(OsString::from).collect())
}

/// Commands in help texts and pages can be parsed.
#[test]
fn every_command_in_help_and_docs_is_valid() {
    fn helps(command: &clap::Command, all: &mut Vec<(String, String)>) {
        let help = command.get_after_help().map(ToString::to_string).unwrap_or_default();
        let examples = help.split_once("Examples:").map_or("", |(_, examples)| examples);
        // Deeper indented lines explain the line above.
        let commands = examples.lines().filter_map(|line| line.strip_prefix("  "));
        all.extend(commands.map(|line| (command.get_name().to_owned(), line.to_owned())));
        command.get_subcommands().for_each(|below| helps(below, all));
    }
    let mut lines = Vec::new();
    helps(&commands_and_aliases(), &mut lines);
    let root = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let folders = ["", "concepts", "reference", "runbooks", "security", "tutorials"]
        .map(|folder| root.join("docs").join(folder));
    let pages = folders.iter().flat_map(|folder| std::fs::read_dir(folder).unwrap());
    let pages = pages.map(|entry| entry.unwrap().path()).chain([root.join("README.md")]);
    for page in pages.filter(|page| page.extension().is_some_and(|extension| extension == "md")) {
        let name = page.file_name().unwrap().to_string_lossy().into_owned();
        let text = std::fs::read_to_string(&page).unwrap();
        // The tests of the manual run the blocks with a prompt.
        let blocks = text.split("```").skip(1).step_by(2).filter(|block| !block.starts_with("console"));
        let fenced = blocks.flat_map(str::lines);
        lines.extend(fenced.map(|line| (name.clone(), line.to_owned())));
    }
    let commands = lines.iter().filter_map(|(name, line)| Some((name, line, shown(line)?)));
    let (mut seen, mut wrong) = (0, Vec::new());
    for (name, line, words) in commands {
        seen += 1;
        if let Err(ParseExit::Invalid(diagnostic)) = parse(words) {
            wrong.push(format!("{name}: {}\n    {}", line.trim(), diagnostic.message));
        }
    }
    assert!(seen > 150 && wrong.is_empty(), "of {seen}:\n{}", wrong.join("\n"));
}
