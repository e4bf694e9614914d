//! Finds the command or option that a user meant by a word that other programs, or other commands of ours, use.

use std::ffi::OsString;

use clap::{Arg, Command};

/// Options with about the same meaning. A letter is a short option.
const OPTIONS: [&str; 26] = [
    "output output-dir out o out-dir outdir out-file output-file dir directory file",
    "lifetime leaf-lifetime ttl days duration validity valid-for not-after expiry expires expires-in",
    "expiring within days expires expires-in soon",
    "due expires-in",
    "intermediates untrusted",
    "name host hostname servername",
    "compromised emergency stolen",
    "san sans dns ip domain domains hostname host hosts alt-name alt-names",
    "cn name id common-name",
    "key-type type algorithm algo alg kty curve bits rsa",
    "passphrase-file passphrase password password-file pass passin passout",
    "token-file token join-token",
    "ca cacert ca-cert ca-file cafile CAfile ca-dir root roots",
    "data-dir dir data datadir state-dir",
    "config c conf config-file file",
    "listen bind addr address port",
    "yes force y f assume-yes no-confirm overwrite",
    "dry-run n check preview",
    "manager join server url addr address managers",
    "json format output o",
    "advertise advertise-addr advertise-address",
    "role type kind operator profile",
    "grant scope permission",
    "subject subj dn",
    "ca-lifetime ca-days",
    "allow-name allow",
];

/// Commands with about the same meaning.
const COMMANDS: [&str; 12] = [
    "create issue init new make generate gen add",
    "info status inspect show get describe view print",
    "list ls accounts",
    "remove revoke rm delete del uninstall deactivate",
    "renew rotate refresh reissue",
    "start run serve up daemon",
    "check verify validate test lint",
    "cert certs certificate certificates",
    "node nodes worker workers agent agents",
    "manager managers server",
    "token tokens",
    "kubernetes k8s kube",
];

/// Values with the same meaning.
const VALUES: [&str; 3] = ["client operator user admin", "worker node", "manager server"];

/// More suggestions are no help.
const SUGGESTIONS_MAX: usize = 4;

/// Returns what the unknown option `given` may stand for: options of the last of `commands`, or a sibling that has it.
pub(crate) fn options(given: &str, commands: &[&Command]) -> Vec<String> {
    let [root, .., command] = commands else { return Vec::new() };
    let given = given.trim_start_matches('-');
    let own = shown_options(command).chain(shown_options(root).filter(|name| *name == "json"));
    let mut found: Vec<String> = Vec::new();
    for option in own.filter(|name| are_related(&OPTIONS, given, name)).map(|name| format!("--{name}")) {
        if !found.contains(&option) {
            found.push(option);
        }
    }
    // `--output json` is a common guess, but more often a file is meant.
    if found.len() > 1 {
        found.retain(|option| option != "--json");
    }
    if found.is_empty() {
        let group = &commands[..commands.len() - 1];
        let siblings = group.last().copied().into_iter().flat_map(shown_commands);
        let related = siblings.filter(|other| are_related(&COMMANDS, command.get_name(), other.get_name()));
        let having = related.filter(|other| shown_options(other).any(|name| name == given));
        found.extend(having.map(|other| format!("{} {} --{given}", name_of(group), other.get_name())));
    }
    found
}

/// Returns the argument of which clap reports only the first letter: `-CAfile` for `-C`, as openssl spells options.
pub(crate) fn whole_argument<'a>(reported: &'a str, argv: &'a [OsString]) -> &'a str {
    let is_letter = reported.len() == 2 && reported.starts_with('-');
    let is_whole = |word: &&str| {
        word.starts_with(reported)
            && OPTIONS.iter().any(|group| group.split(' ').any(|name| name == &word[1..]))
    };
    argv.iter().filter_map(|word| word.to_str()).find(|word| is_letter && is_whole(word)).unwrap_or(reported)
}

/// Returns the options that the unexpected argument `given` may be the value of: `--role worker` for `worker`.
pub(crate) fn options_of_value(given: &str, commands: &[&Command]) -> Vec<String> {
    let Some(command) = commands.last() else { return Vec::new() };
    let options = || command.get_arguments().filter(|arg| !arg.is_hide_set());
    let has_value = |arg: &&Arg| arg.get_possible_values().iter().any(|value| value.get_name() == given);
    let takes_no_argument = command.get_positionals().next().is_none();
    let takes_name = |arg: &&Arg| takes_no_argument && matches!(arg.get_long(), Some("name" | "id" | "cn"));
    let takes_file = |arg: &&Arg| arg.get_long() == Some("config") && given.contains('.');
    let option = options()
        .find(has_value)
        .or_else(|| options().find(takes_file))
        .or_else(|| options().find(takes_name));
    option.and_then(Arg::get_long).map(|name| format!("--{name} {given}")).into_iter().collect()
}

/// Returns the values among `valid` that mean the same as `given`.
pub(crate) fn values(given: &str, valid: &[String]) -> Vec<String> {
    valid.iter().filter(|value| are_related(&VALUES, given, value)).cloned().collect()
}

/// Returns what the unknown command `given`, below the last of `commands`, may stand for. The nearest commands win.
pub(crate) fn commands(given: &str, commands: &[&Command]) -> Vec<String> {
    let (Some(root), Some(group)) = (commands.first(), commands.last()) else { return Vec::new() };
    let is_same = |command: &Command| command.get_name() == given;
    let is_related = |command: &Command| are_related(&COMMANDS, given, command.get_name());
    let in_groups = |is_searched: &dyn Fn(&Command) -> bool, matches: &dyn Fn(&Command) -> bool| {
        let mut found = Vec::new();
        for other in shown_commands(root).filter(|other| is_searched(other)) {
            let below = shown_commands(other).filter(|command| matches(command));
            found.extend(below.map(|command| format!("certus {} {}", other.get_name(), command.get_name())));
        }
        found
    };
    let is_kin = |other: &Command| are_related(&COMMANDS, group.get_name(), other.get_name());
    let is_top = |_: &Command| commands.len() == 1;
    let here = shown_commands(group).filter(|command| is_related(command));
    let here = here.map(|command| format!("{} {}", name_of(commands), command.get_name())).collect();
    let searches = [
        in_groups(&is_top, &is_same),
        here,
        in_groups(&is_kin, &is_related),
        in_groups(&is_top, &is_related),
        in_groups(&|_| true, &is_same),
    ];
    let mut found = searches.into_iter().find(|found| !found.is_empty()).unwrap_or_default();
    // Most guesses are about certificates and nodes.
    found.sort_by_key(|command| {
        !["certus cert ", "certus node "].iter().any(|group| command.starts_with(group))
    });
    found.truncate(SUGGESTIONS_MAX);
    found
}

/// Returns the words of a command and those above it: `certus cert list`.
pub(crate) fn name_of(commands: &[&Command]) -> String {
    commands.iter().copied().map(Command::get_name).collect::<Vec<_>>().join(" ")
}

fn are_related(groups: &[&str], one: &str, other: &str) -> bool {
    groups.iter().any(|group| [one, other].iter().all(|word| group.split(' ').any(|known| known == *word)))
}

fn shown_options(command: &Command) -> impl Iterator<Item = &str> {
    command.get_arguments().filter(|arg| !arg.is_hide_set()).filter_map(Arg::get_long)
}

fn shown_commands(command: &Command) -> impl Iterator<Item = &Command> {
    command.get_subcommands().filter(|below| !below.is_hide_set())
}
