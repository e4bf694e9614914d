//! The command line: the options of each command and its help text.
//!
//! Parsing only; `commands` runs them.

mod acme;
mod admit;
mod ca;
mod cert;
mod cluster;
mod completions;
mod config;
mod csr;
mod dashboard;
mod dev;
mod doctor;
mod jwt;
mod key;
mod kubernetes;
mod login;
mod manager;
mod node;
pub mod options;
pub(crate) mod parsing;
mod token;
mod trust;
mod workload;

use std::ffi::OsString;
use std::path::PathBuf;

use certus_config::spelling::is_misspelt;
use certus_pki::{Diagnostic, JoinToken, error_code};
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Args, CommandFactory, FromArgMatches, Parser, Subcommand, ValueEnum};

pub use acme::{AcmeCommand, AcmeConfirm};
pub use admit::block::{AddBlock, BlockCommand, Party};
pub use admit::{AddRule, AdmitCommand, RuleRole};
pub use ca::import::CaImport;
pub use ca::init_container::InitContainer;
pub use ca::intermediate::{CompleteIssuer, RequestIssuer, SignIntermediate};
pub use ca::{AddIssuer, CaBundle, CaCommand, CaCrl, CaInit, CaRotate};
pub use cert::offline::{
    CertCheck, CertificateUse, Export, ExportForm, ExportPart, Issue, KeyForm, Side, Sign, Verify,
};
pub use cert::renew::Renew;
pub use cert::{CertCommand, Info, List, Revoke, Rotate, Selection, SortOrder};
pub use cluster::access::{AccessCommand, AccessLog, Apply, GrantAccess, RevokeAccess};
pub use cluster::backup::{Backup, Recover, Restore};
pub use cluster::operators::{Operators, OperatorsCommand, SetPolicy};
pub use cluster::{
    Bundle, BundleForm, Clock, ClusterAudit, ClusterCommand, ClusterConnections, ClusterCrl, Done, FlowUnit,
    Init, Operator,
};
pub use completions::{Completions, Man, Shell};
pub use config::init::InitAgent;
pub use config::{CheckConfig, ConfigCommand, Document};
pub use csr::{CsrCommand, CsrInfo, CsrNew};
pub use dashboard::Dashboard;
pub use dev::Dev;
pub use doctor::{Doctor, Explanation};
pub use jwt::{JwtCommand, JwtCreate, JwtKeysArgs, JwtVerify};
pub use key::{ChangePassphrase, KeyCommand, KeyInspect, KeyNew};
pub use kubernetes::{KubernetesCommand, KubernetesInject, KubernetesManager, KubernetesPublish};
pub use login::ssh::{SshCommand, SshSetup};
pub use login::{Approve, Connect, Destination, LocalEnd, Login, transport_named};
pub use manager::{AllowReads, Join, ManagerCommand, Remove};
pub use node::deliver::Deliver;
pub use node::service::ServiceCommand;
pub use node::start::{
    AgentCommand, DaemonArgs, ProxyArgs, StartAgent, StartManager, StartWorker, WorkerCommand,
};
pub use node::{Audit, Drain, ListNodes, LocalNode, NodeCommand, OneNode, RemoveNode, Shadow};
pub use options::company::{CompleteRoot, RemoveSignature, RequestRoot};
pub use options::files::CaSelection;
pub use options::keys::{
    AutolockCommand, BringOnline, DistrustAdopted, LocalManagerArgs, RootCommand, RotateRoot, TakeOffline,
    Unlock, UnlockKeyArgs,
};
pub use options::server::{ServerArgs, Starttls};
pub use parsing::tree::{commands_and_aliases, commands_to_complete};
pub use token::{Create, ListTokens, OrDefault, SetToken, TokenCommand, TokenRole, TokenTerms};
pub use trust::{TrustArgs, TrustCommand, TrustStoreName};
pub use workload::{AllowWorkload, ForbidWorkload, WorkloadCommand};

/// The whole command line.
#[derive(Parser)]
#[command(name = "certus", version = env!("CERTUS_VERSION"), about = ABOUT, long_about = None, after_help = AFTER_HELP)]
#[command(subcommand_required = true, arg_required_else_help = true, max_term_width = 100)]
pub struct Cli {
    #[command(flatten)]
    pub global: GlobalOptions,
    #[command(subcommand)]
    pub command: Command,
}

const ABOUT: &str = "Certus: a private CA, and mutual TLS between your processes";

const AFTER_HELP: &str = "\
Other names:
  certus node promote     certus manager promote
  certus cert ca          certus ca init --preset mesh
  certus cert agent       certus cert issue --role agent
  certus ca create-intermediate, create-server-cert, create-client-cert, sign, revoke, check-expiry
                          certus ca add-issuer, cert issue --role …, cert sign, cert revoke, cert check

Exit codes: 0 done, 1 failed, 2 wrong command or configuration, 3 a check found problems,
4 a node stopped and needs an operator.
Results go to standard output, messages and errors to standard error.";

/// The options of every command.
#[derive(Args, Clone)]
pub struct GlobalOptions {
    /// Print results and errors as JSON
    #[arg(long, global = true, help_heading = "Global options")]
    pub json: bool,
    /// Addresses of managers, HOST:PORT [env: CERTUS_MANAGER; default: the last ones used]
    #[arg(
        long,
        global = true,
        value_name = "ADDR",
        env = "CERTUS_MANAGER",
        hide_env = true,
        value_delimiter = ',',
        help_heading = "Global options"
    )]
    pub manager: Vec<String>,
    /// Directory of this user's identity [env: CERTUS_HOME; default: ~/.certus]
    #[arg(
        long,
        global = true,
        value_name = "DIR",
        env = "CERTUS_HOME",
        hide_env = true,
        help_heading = "Global options"
    )]
    pub home: Option<PathBuf>,
    /// Format of log lines; for more detail, set CERTUS_LOG=debug
    #[arg(long, global = true, value_name = "FORM", default_value = "text", help_heading = "Global options")]
    pub log: LogForm,
}

/// The format of log lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum LogForm {
    Text,
    Json,
}

/// The commands and groups of commands.
#[derive(Subcommand)]
pub enum Command {
    /// Create and manage a file-based CA, without a server
    #[command(subcommand, arg_required_else_help = true)]
    Ca(CaCommand),
    /// Create and manage a cluster: its status, root, backups and audit log
    #[command(subcommand, arg_required_else_help = true)]
    Cluster(ClusterCommand),
    /// Run a node, and list, inspect or remove the nodes of a cluster
    #[command(subcommand, arg_required_else_help = true)]
    Node(NodeCommand),
    /// Run, join, list, promote or remove the managers of a cluster
    #[command(subcommand, arg_required_else_help = true)]
    Manager(ManagerCommand),
    /// Run a worker; `certus node` lists, shows and removes workers
    #[command(subcommand, arg_required_else_help = true)]
    Worker(WorkerCommand),
    /// Run an agent; `certus init` writes its configuration
    #[command(subcommand, arg_required_else_help = true)]
    Agent(AgentCommand),
    /// Get an operator's identity for a cluster: by approval, join token or single sign-on
    Login(Login),
    /// Reach a service with your login, from a local port or from standard input
    Connect(Connect),
    /// Log in to hosts with OpenSSH and your login; set up a host for that
    #[command(subcommand, arg_required_else_help = true)]
    Ssh(SshCommand),
    /// List pending requests to join or log in, and approve or refuse them
    Approve(Approve),
    /// Create, list and revoke join tokens, and EAB credentials for ACME clients
    #[command(subcommand, arg_required_else_help = true)]
    Token(TokenCommand),
    /// List the services of a cluster, and show their replicas and callers
    #[command(subcommand, arg_required_else_help = true)]
    Service(ServiceCommand),
    /// Make the cluster's access rules, join rules, workloads and settings match a file
    #[command(arg_required_else_help = true)]
    Apply(Apply),
    /// Show who may call which service and who did; grant temporary access
    #[command(subcommand, arg_required_else_help = true)]
    Access(AccessCommand),
    /// Allow, forbid and list the workloads that get SPIFFE certificates from workers
    #[command(subcommand, arg_required_else_help = true)]
    Workload(WorkloadCommand),
    /// Manage OIDC join rules: pods, CI jobs, cloud machines and people join with a JWT instead of a join token
    #[command(subcommand, arg_required_else_help = true)]
    Admit(AdmitCommand),
    /// Block machines and people from the cluster; list and remove blocks
    #[command(subcommand, arg_required_else_help = true)]
    Block(BlockCommand),
    /// Issue, renew, inspect, verify, check, rotate and revoke certificates
    #[command(subcommand, arg_required_else_help = true)]
    Cert(CertCommand),
    /// Create, inspect and encrypt private keys
    #[command(subcommand, arg_required_else_help = true)]
    Key(KeyCommand),
    /// Create and inspect certificate signing requests
    #[command(subcommand, arg_required_else_help = true)]
    Csr(CsrCommand),
    /// Show and renew certificates from ACME CAs; manage the accounts of the cluster's ACME clients
    #[command(subcommand, arg_required_else_help = true)]
    Acme(AcmeCommand),
    /// Create and verify JSON Web Tokens, for callers without a certificate
    #[command(subcommand, arg_required_else_help = true)]
    Jwt(JwtCommand),
    /// Run managers in pods that find each other, and write ConfigMaps and Secrets
    #[command(subcommand, arg_required_else_help = true)]
    Kubernetes(KubernetesCommand),
    /// Add a root to this machine's trust stores, for browsers and other applications
    #[command(subcommand, arg_required_else_help = true)]
    Trust(TrustCommand),
    /// Check and show the configuration of a node
    #[command(subcommand, arg_required_else_help = true)]
    Config(ConfigCommand),
    /// Copy a worker's certificates to applications, and reload them
    Deliver(Deliver),
    /// Write the configuration of an agent; on a terminal it asks what you need
    Init(Box<InitAgent>),
    /// Check this machine and its cluster, and suggest repairs
    Doctor(Doctor),
    /// Explain an error code, the state of a node, or why one node can or cannot reach another
    Explain(Explanation),
    /// Show the cluster in a browser on this machine: what needs attention, and who talks to whom
    Dashboard(Dashboard),
    /// Run a temporary cluster on this machine until ctrl-c
    Dev(Dev),
    /// Print a completion script for your shell
    Completions(Completions),
    /// Print or write the manual pages
    Man(Man),
}

/// The reason why there is no command to run.
pub enum ParseExit {
    /// The user requested help or the version: text for standard output.
    Requested(String),
    /// The command is incomplete: its help, for standard error.
    Incomplete(String),
    /// The command is invalid.
    Invalid(Diagnostic),
}

/// Parses the command line, after it expands aliases.
pub fn parse(argv: impl IntoIterator<Item = OsString>) -> Result<Cli, ParseExit> {
    let argv = Vec::from_iter(argv);
    if let Some(cli) = login::ssh::as_ssh_runs_it(&argv) {
        return Ok(cli);
    }
    let typed = parsing::roles::expanded(argv);
    let expanded = parsing::alias::expanded(typed.clone());
    let has_uri = parsing::uris::check_syntax(&typed).map_err(ParseExit::Invalid)?;
    let mut tree = parsing::roles::with_other_roles(Cli::command());
    let matches = read(&mut tree, expanded);
    if let Some(why) = matches.as_ref().ok().and_then(|matches| parsing::roles::misplaced(&tree, matches)) {
        return Err(ParseExit::Invalid(why));
    }
    if has_uri && let Ok(matches) = &matches {
        tree.build();
        parsing::uris::check_places(&tree, matches).map_err(ParseExit::Invalid)?;
    }
    let prefers_files = matches.as_ref().map_or(Ok(false), parsing::authority::prefers_files);
    let prefers_files = prefers_files.map_err(ParseExit::Invalid)?;
    let error = match matches.and_then(|matches| Cli::from_arg_matches(&matches)) {
        Ok(mut cli) => {
            if prefers_files {
                cli.global.manager.clear();
            }
            return Ok(cli);
        }
        Err(error) => error,
    };
    if error.kind() == ErrorKind::DisplayVersion {
        return Err(ParseExit::Requested(error.render().to_string()));
    }
    if error.kind() == ErrorKind::ArgumentConflict
        && let Some(diagnostic) = parsing::alias::repeated_option(&typed)
    {
        return Err(ParseExit::Invalid(diagnostic));
    }
    // Help and errors show the command that was typed, not the one that its alias stands for.
    let tree = commands_and_aliases();
    let error = read(&mut tree.clone(), typed.clone()).err().unwrap_or(error);
    Err(exit_of(&error, &commands_of(&tree, &typed), &typed))
}

/// Borrows the tree, because a copy costs more than the rest of most commands.
fn read(tree: &mut clap::Command, argv: Vec<OsString>) -> Result<clap::ArgMatches, clap::Error> {
    let argv = parsing::alias::with_services(argv);
    let argv = parsing::lenient::with_tidy_lists(&argv, &commands_of(tree, &argv));
    *tree = parsing::lenient::without_empty_variables(std::mem::take(tree));
    tree.try_get_matches_from_mut(argv)
}

/// Converts an error of clap to the way in which the program exits.
fn exit_of(error: &clap::Error, commands: &[&clap::Command], argv: &[OsString]) -> ParseExit {
    match error.kind() {
        ErrorKind::DisplayHelp => ParseExit::Requested(error.render().to_string()),
        ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand | ErrorKind::MissingSubcommand => {
            ParseExit::Incomplete(help_of(&parsing::guess::name_of(commands)))
        }
        ErrorKind::InvalidSubcommand => ParseExit::Invalid(
            parsing::absent::command(&argv[parsing::alias::command_at(argv)..])
                .unwrap_or_else(|| usage_error(error, commands, argv)),
        ),
        _ => ParseExit::Invalid(usage_error(error, commands, argv)),
    }
}

/// Returns whether `--json` was given, even if the rest cannot be parsed.
pub fn wants_json(argv: &[OsString]) -> bool {
    argv.iter().take_while(|word| *word != "--").any(|word| word == "--json")
}

/// Returns the value of `--log`, even if the rest cannot be parsed.
pub fn wanted_log(argv: &[OsString]) -> LogForm {
    let words: Vec<_> =
        argv.iter().take_while(|word| *word != "--").filter_map(|word| word.to_str()).collect();
    let is_json = words.windows(2).any(|pair| pair == ["--log", "json"]) || words.contains(&"--log=json");
    if is_json { LogForm::Json } else { LogForm::Text }
}

/// Returns the root command and each subcommand that the arguments name: for `certus cert list` three.
fn commands_of<'a>(tree: &'a clap::Command, argv: &[OsString]) -> Vec<&'a clap::Command> {
    let mut commands = vec![tree];
    let mut rest = argv;
    loop {
        rest = &rest[parsing::alias::command_at(rest)..];
        let below =
            commands.last().zip(rest.first()).and_then(|(command, word)| command.find_subcommand(word));
        match below {
            Some(below) => commands.push(below),
            None => return commands,
        }
    }
}

impl Command {
    /// Returns whether the result names the arguments that could not be read.
    pub fn has_errors_in_result(&self) -> bool {
        matches!(
            self,
            Command::Cert(CertCommand::Info(_) | CertCommand::Check(_))
                | Command::Config(_)
                | Command::Doctor(_)
        )
    }
}

/// Removes tokens from a text: clap repeats arguments that it does not know.
fn without_tokens(text: &str) -> String {
    let text = certus_pki::endpoint_url::without_tokens(text);
    let words = text.split_inclusive(|c: char| !c.is_ascii_hexdigit());
    let blanked = words.map(|word| {
        let digits = word.bytes().take_while(u8::is_ascii_hexdigit).count();
        if digits >= JoinToken::HALF * 2 { format!("…{}", &word[digits..]) } else { word.to_owned() }
    });
    blanked.collect()
}

/// Returns the help of an incomplete command.
fn help_of(command: &str) -> String {
    let words = command.split(' ').chain(["--help"]);
    commands_and_aliases()
        .try_get_matches_from(words)
        .err()
        .map_or_else(String::new, |help| help.render().to_string())
}

/// Each kind of suggestion by clap, and the kind of argument that it replaces.
const SUGGESTED: [(ContextKind, ContextKind); 3] = [
    (ContextKind::SuggestedArg, ContextKind::InvalidArg),
    (ContextKind::SuggestedSubcommand, ContextKind::InvalidSubcommand),
    (ContextKind::SuggestedValue, ContextKind::InvalidValue),
];

/// Returns the usage line of a command, whatever options were given.
fn usage_of(command: &str) -> Option<String> {
    let mut whole = commands_and_aliases();
    whole.build();
    let mut at = &mut whole;
    for word in command.split(' ').skip(1) {
        at = at.find_subcommand_mut(word)?;
    }
    let usage = at.render_usage().to_string();
    usage.lines().next()?.strip_prefix("Usage: ").map(str::to_owned)
}

const GIVEN_BY_ENVIRONMENT: [&str; 2] = [" --manager <ADDR>", " --home <DIR>"];

/// Converts clap's error.
fn usage_error(error: &clap::Error, commands: &[&clap::Command], argv: &[OsString]) -> Diagnostic {
    let command = &parsing::guess::name_of(commands);
    let rendered = error.render().to_string();
    let paragraph = rendered.split("\n\n").next().unwrap_or_default();
    let message: Vec<&str> = paragraph.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
    let message = message.join(" ");
    let message = message.strip_prefix("error: ").unwrap_or(&message).trim_end_matches('.').to_owned();
    let given = |kind| match error.get(kind) {
        Some(ContextValue::String(word)) => word.as_str(),
        _ => "",
    };
    let unexpected = parsing::guess::whole_argument(given(ContextKind::InvalidArg), argv);
    let message = match error.kind() {
        ErrorKind::UnknownArgument if !unexpected.starts_with('-') && takes_passphrase(command) => {
            "unexpected argument; a passphrase comes from a file or a prompt".to_owned()
        }
        ErrorKind::UnknownArgument => format!("unexpected argument '{unexpected}' found"),
        _ => message,
    };
    let mut diagnostic = Diagnostic::new(error_code::USAGE, without_tokens(&message));
    let mut usage = rendered.lines().find_map(|line| line.strip_prefix("Usage: ")).map(str::to_owned);
    let mut meant = match error.kind() {
        ErrorKind::UnknownArgument if unexpected.starts_with('-') => {
            parsing::guess::options(unexpected, commands)
        }
        ErrorKind::UnknownArgument if takes_passphrase(command) => Vec::new(),
        ErrorKind::UnknownArgument => parsing::guess::options_of_value(unexpected, commands),
        ErrorKind::InvalidValue => match error.get(ContextKind::ValidValue) {
            Some(ContextValue::Strings(valid)) => {
                parsing::guess::values(given(ContextKind::InvalidValue), valid)
            }
            _ => Vec::new(),
        },
        ErrorKind::InvalidSubcommand => {
            parsing::guess::commands(given(ContextKind::InvalidSubcommand), commands)
        }
        _ => Vec::new(),
    };
    for (kind, invalid) in SUGGESTED {
        let mut words = match error.get(kind) {
            Some(ContextValue::String(word)) => vec![word.clone()],
            Some(ContextValue::Strings(words)) => words.clone(),
            _ => continue,
        };
        // clap also suggests names that only share a prefix, and its usage line then contains them.
        words.retain(|word| is_misspelt(given(invalid), word));
        if meant.is_empty() && !words.is_empty() {
            meant = words;
        } else {
            usage = usage_of(command).or(usage);
        }
    }
    if !meant.is_empty() {
        diagnostic = diagnostic.fact("meant", without_tokens(&meant.join(" or ")));
    }
    if let Some(usage) = usage {
        // clap lists options that were set by the environment as if they were required.
        let usage = GIVEN_BY_ENVIRONMENT.iter().fold(usage, |usage, given| usage.replace(given, ""));
        diagnostic = diagnostic.fact("usage", usage);
    }
    let has_value = |pair: &[OsString]| pair[0] == "--service" && pair[1] == unexpected;
    let has_attached = argv.iter().any(|word| word.as_encoded_bytes().starts_with(b"--service="));
    if command == "certus token create" && (has_attached || argv.windows(2).any(has_value)) {
        diagnostic.facts.clear();
        return diagnostic.hint("--service takes no value, and is for ACME clients; for the replicas of a service: --member-of NAME");
    }
    diagnostic.hint(format!("run `{command} --help`"))
}

/// Returns true if a stray argument of this command is probably a passphrase, which no error may repeat (I7).
fn takes_passphrase(command: &str) -> bool {
    ["certus key change-passphrase", "certus node unlock"].contains(&command)
}

#[cfg(test)]
mod tests;
