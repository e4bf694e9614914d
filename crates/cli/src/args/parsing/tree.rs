//! The command tree as users see it: in help, errors, completions and manual pages. Nothing runs from it.

use std::fmt::Write as _;

use certus_cadir::Layout;
use certus_pki::Reason;
use clap::builder::{PossibleValuesParser, Resettable, ValueParser};
use clap::{Arg, Command, CommandFactory};

use super::alias::{ALIASES, Alias};
use super::roles::{role_option, with_other_roles};
use crate::args::Cli;

/// `certus --help`: the commands by task. A test checks that it names them all, and fits one screen.
const OVERVIEW: [(&str, &[(&str, &str)]); 5] = [
    (
        "Begin",
        &[
            ("dev, dashboard", "Try a temporary cluster; see any cluster in a browser"),
            ("cluster init", "Create a cluster that issues and renews certificates"),
            ("tls init", "Create a CA and certificates as files, without a server"),
        ],
    ),
    (
        "Run a node",
        &[
            ("manager start", "Run a manager, which signs for its cluster"),
            ("worker start", "Join a cluster, and proxy services over mutual TLS"),
            ("agent start", "Proxy services without a cluster"),
            ("init, config", "Write an agent's configuration; check any configuration"),
            ("kubernetes", "Run managers in pods; add the sidecar to workloads"),
        ],
    ),
    (
        "Operate a cluster",
        &[
            ("cluster, manager", "Status, settings, root, backups, audit log; the managers"),
            ("login, connect, ssh", "Get your identity; reach a service or a host with it"),
            ("access, apply", "Who may call which service: list, grant, set from a file"),
            ("service, node", "Services and their replicas; list, drain and remove nodes"),
            ("token, admit", "Let nodes and operators join: by a token, or by OIDC"),
            ("approve, block", "Let a machine or a person in, or keep them out"),
        ],
    ),
    (
        "Certificates and keys",
        &[
            ("cert", "Issue, list, show, verify, renew and revoke certificates"),
            ("ca, key, csr, jwt", "A file-based CA, private keys, signing requests, JWTs"),
            ("acme, workload", "ACME certificates and accounts; SPIFFE workloads"),
            ("trust, deliver", "Trust a root here; copy certificates to applications"),
        ],
    ),
    (
        "Help",
        &[
            ("doctor, explain", "Check this machine; explain an error, a node or a refusal"),
            ("completions, man", "Shell completions, manual pages"),
        ],
    ),
];

/// The commands that call managers or keep data in the user's directory. Only their help has `--manager` and `--home`.
const OF_CLUSTERS: [&str; 22] = [
    "connect",
    "ssh config",
    "ssh explain",
    "ssh prepare",
    "cluster",
    "service",
    "node",
    "manager",
    "worker",
    "token",
    "admit",
    "workload",
    "login",
    "approve",
    "acme",
    "doctor",
    "explain",
    "dashboard",
    "cert list",
    "cert info",
    "cert revoke",
    "cert rotate",
];

/// The commands that keep running. Only their help has `--log`.
const DAEMONS: [&str; 9] = [
    "node start",
    "manager start",
    "worker start",
    "agent start",
    "cluster init",
    "manager join",
    "kubernetes",
    "dev",
    "ca init-container",
];

/// Returns the tree with each alias as a command of its own.
pub fn commands_and_aliases() -> Command {
    let start = Command::new("start")
        .about("Another name for `certus ROLE start`, whose help has the options")
        .after_help("Examples:\n  certus node start --role worker --data-dir w1 --config certus.yaml")
        .arg(role_option().required(true));
    let real = with_other_roles(Cli::command().mut_subcommand("node", |node| node.subcommand(start)));
    let tls = Command::new("tls")
        .about("Create a CA and certificates as files; `certus ca` and `certus cert` manage them");
    let mut tree = real.clone().subcommand(tls.subcommand_required(true).arg_required_else_help(true));
    for alias in ALIASES {
        let [group, _] = alias.from;
        tree = tree.mut_subcommand(group, |group| group.subcommands(as_command(alias, &real)));
    }
    let globals: Vec<Arg> = real.get_arguments().filter(|arg| arg.is_global_set()).cloned().collect();
    tree.override_help(overview()).mut_subcommands(|command| hide_unused(command, "", &globals))
}

/// Returns the tree for completions. clap would also complete hidden options, such as those of other roles.
pub fn commands_to_complete() -> Command {
    without_hidden_options(&commands_and_aliases())
}

fn without_hidden_options(command: &Command) -> Command {
    // clap needs static names, and the process ends after this command.
    let leak = |name: &str| -> &'static str { name.to_owned().leak() };
    // A new `Arg`, because the original may require a hidden one.
    let copy = |arg: &Arg| {
        Arg::new(arg.get_id().clone())
            .long(arg.get_long().map(leak))
            .short(arg.get_short())
            .help(arg.get_help().cloned().unwrap_or_default())
            .action(arg.get_action().clone())
            .value_parser(values_to_complete(arg))
    };
    // `node start` takes the options of every role.
    let takes_all = command.get_name() == "start" && command.get_arguments().any(Arg::is_required_set);
    let options = command.get_arguments().filter(|arg| takes_all || !arg.is_hide_set()).map(copy);
    let below = command.get_subcommands().map(without_hidden_options);
    Command::new(leak(command.get_name()))
        .about(command.get_about().cloned().unwrap_or_default())
        .version(command.get_version().map(leak))
        .args(options)
        .subcommands(below)
}

/// Returns a parser that lists the values of an option. Those of types with their own parser are unknown to clap.
fn values_to_complete(arg: &Arg) -> ValueParser {
    let values = match arg.get_long() {
        Some("key-type" | "root-key-type") => {
            vec!["p256", "p384", "ed25519", "rsa2048", "rsa3072", "rsa4096"]
        }
        Some("preset") => Layout::ALL.map(Layout::as_str).to_vec(),
        Some("reason") => Reason::ALL.map(Reason::as_str).to_vec(),
        _ => return arg.get_value_parser().clone(),
    };
    PossibleValuesParser::new(values).into()
}

fn overview() -> String {
    let mut text = format!("{}\nUsage: certus COMMAND [--json] | --version\n", crate::args::ABOUT);
    for (task, commands) in OVERVIEW {
        let _ = write!(text, "\n{task}:");
        for (names, about) in commands {
            let _ = write!(text, "\n  {names:<21}{about}");
        }
    }
    text + "\n\nFor options and examples, run `certus help COMMAND`.\n"
}

/// Returns the command that an alias stands for, without the options that it sets and those of other presets.
fn as_command(alias: &Alias, real: &Command) -> Option<Command> {
    let [group, name] = alias.from;
    let mut words = alias.to.iter().take_while(|word| !word.starts_with('-'));
    let target = words.try_fold(real, |command, word| command.find_subcommand(word))?;
    let command = target.clone().name(name).alias(Resettable::Reset).mut_args(|arg| {
        let is_set = alias.to.iter().any(|word| word.starts_with("--") && Some(&word[2..]) == arg.get_long());
        // A heading names the preset that takes an option.
        let is_of_others =
            arg.get_help_heading().is_some_and(|preset| !preset.to_lowercase().contains(group));
        if is_set || is_of_others { arg.required(false).hide(true) } else { arg.help_heading(None) }
    });
    Some(match alias.listed {
        Some((about, examples)) => command.about(about).after_help(examples).display_order(0),
        None => command.hide(true),
    })
}

/// Hides the global options where they have no effect. They are still accepted there.
fn hide_unused(command: Command, above: &str, globals: &[Arg]) -> Command {
    let path = format!("{above}{} ", command.get_name());
    let is_among = |names: &[&str]| names.iter().any(|name| path.starts_with(&format!("{name} ")));
    let is_used = |arg: &Arg| match arg.get_long() {
        Some("manager") => is_among(&OF_CLUSTERS),
        Some("home") => is_among(&OF_CLUSTERS) || is_among(&["agent"]),
        Some("log") => is_among(&DAEMONS),
        _ => true,
    };
    // clap adds a global option only to commands that lack it.
    let own: Vec<Arg> = globals.iter().map(|arg| arg.clone().hide(!is_used(arg))).collect();
    command.args(own).mut_subcommands(|below| hide_unused(below, &path, globals))
}
