//! `certus ssh …`.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::{Args, Subcommand};

use crate::args::{Cli, Command, GlobalOptions, LogForm};

/// The commands of `certus ssh`.
#[derive(Subcommand)]
pub enum SshCommand {
    /// On a host: let sshd ask the worker about logins, and present a host certificate
    Setup(SshSetup),
    /// On your machine: print the lines that make ssh use your login for these hosts
    #[command(
        after_help = "ssh then refuses each of these hosts that shows no valid certificate of a worker, whatever known_hosts says. Exclude other hosts with `!`.

Examples:
  certus ssh config '*.internal' >> ~/.ssh/config
  certus ssh config '*.internal' '10.0.*' '!git.internal' >> ~/.ssh/config"
    )]
    Config {
        /// Host names, with * and ? as in ssh_config
        #[arg(value_name = "PATTERN", required = true, value_delimiter = ',', value_parser = pattern)]
        patterns: Vec<String>,
    },
    /// On your machine: say whether you can log in to an account, and why not
    #[command(
        after_help = "Checks your login and your ssh configuration, and asks the managers about the host's rules. It does not connect to the host. Exits with 1 if you would be refused.

Examples:
  certus ssh explain deploy@db-1.internal"
    )]
    Explain {
        /// What you would give to ssh
        #[arg(value_name = "[ACCOUNT@]HOST")]
        destination: String,
        /// Configuration file of ssh, as with `ssh -F`
        #[arg(long, value_name = "FILE")]
        ssh_config: Option<PathBuf>,
    },
    /// Run by ssh before each connection: make your SSH certificate, and fetch revocations
    #[command(after_help = "`certus ssh config` prints the line that runs it.

Examples:
  certus ssh prepare")]
    Prepare,
    /// Run by ssh as its KnownHostsCommand: verify a host's certificate
    #[command(after_help = "`certus ssh config` prints the line that runs it.

Examples:
  certus ssh known-host %I %H %K")]
    KnownHost {
        /// Why ssh asks: ORDER, HOSTNAME or ADDRESS
        #[arg(value_name = "REASON")]
        reason: String,
        /// The host, as in known_hosts
        #[arg(value_name = "HOST")]
        host: String,
        /// The host's key in base64
        #[arg(value_name = "KEY")]
        key: String,
    },
    /// Run by sshd as its AuthorizedKeysCommand: ask the worker about a person's certificate
    #[command(after_help = "`certus ssh setup` writes the line that runs it.

Examples:
  certus ssh authorize /var/lib/certus/worker /etc/ssh/certus/accounts %u %t %k")]
    Authorize {
        /// The worker's data directory, the file of accounts, the account, the type of the key, and the key in base64
        #[arg(value_name = "VALUE", num_args = 5, required = true)]
        values: Vec<String>,
    },
}

/// `certus ssh setup`.
#[derive(Args)]
#[command(after_help = "Run it as root, once the worker runs with this in its configuration:

  ssh:
    users:
      deploy: group:dev

It writes sshd_config.d/certus.conf, tests the configuration, and reloads sshd. Open sessions stay, and so do passwords and the keys in authorized_keys. If a step fails, nothing is changed.

Examples:
  sudo certus ssh setup --dry-run
  sudo certus ssh setup
  sudo certus ssh setup --undo")]
pub struct SshSetup {
    /// Configuration file of the worker
    #[arg(long, value_name = "FILE", default_value = "/etc/certus/certus.yaml")]
    pub config: PathBuf,
    /// Data directory of the worker
    #[arg(long, value_name = "DIR", default_value = "/var/lib/certus/worker")]
    pub data_dir: PathBuf,
    /// Run the checks, and show the change; change nothing
    #[arg(long)]
    pub dry_run: bool,
    /// Remove the file that this command has written, and reload sshd
    #[arg(long)]
    pub undo: bool,
}

/// Reads the two command lines of `certus ssh config` without clap, whose tree costs more than these commands. ssh runs
/// three of them for each connection.
pub(in crate::args) fn as_ssh_runs_it(argv: &[OsString]) -> Option<Cli> {
    let words: Vec<&str> = argv.iter().skip(1).map(|word| word.to_str()).collect::<Option<_>>()?;
    let (home, command) = match words[..] {
        ["--home", home, "ssh", "prepare"] if std::env::var_os("CERTUS_MANAGER").is_none() => {
            (home, SshCommand::Prepare)
        }
        ["--home", home, "ssh", "known-host", reason @ ("ORDER" | "HOSTNAME"), host, key] => {
            (home, SshCommand::KnownHost { reason: reason.into(), host: host.into(), key: key.into() })
        }
        _ => return None,
    };
    let global =
        GlobalOptions { json: false, manager: Vec::new(), home: Some(home.into()), log: LogForm::Text };
    Some(Cli { global, command: Command::Ssh(command) })
}

fn pattern(text: &str) -> Result<String, &'static str> {
    let text = text.trim().to_lowercase();
    let name = text.strip_prefix('!').unwrap_or(&text);
    let is_valid = !name.is_empty()
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"*?._-:".contains(&byte));
    if is_valid { Ok(text) } else { Err("expected a host name without an account, such as '*.internal'") }
}
