//! The context of every command: the terminal, this user's directory, and access to the managers.

use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use certus_client::files::Stored;
use certus_client::home::Home;
use certus_client::operator::ManagerClient;
use certus_client::readmission::readmission_hint;
use certus_login::Session;
use certus_pki::diagnostic::in_shell;
use certus_pki::token::Pin;
use certus_pki::{Diagnostic, EndpointUrl, Explain, GroupName, Sha256, SpiffeId, error_code};

use crate::args::{CaSelection, GlobalOptions};
use crate::join_token;
use crate::output::login;
use crate::output::terminal::Terminal;

/// The context of a command.
pub struct Context {
    /// The output.
    pub terminal: Terminal,
    /// This user's directory; `None` if HOME is not set.
    home: Option<Home>,
    /// The options of every command.
    pub global: GlobalOptions,
    /// The pin in the URL of a manager.
    pub pin: Option<Pin>,
    /// The client for the managers, after its first use.
    manager_client: OnceLock<ManagerClient>,
}

impl Context {
    /// Creates the context from the global options.
    pub fn new(mut global: GlobalOptions, terminal: Terminal) -> Result<Context, Diagnostic> {
        // compose and Kubernetes pass unset variables as empty ones; lists may contain blanks.
        global.manager = global.manager.iter().map(|address| address.trim().to_owned()).collect();
        global.manager.retain(|address| !address.is_empty());
        let mut pin = None;
        for manager in &mut global.manager {
            if let Some((address, its_pin)) = manager_url(manager)? {
                *manager = address;
                pin = pin.or(its_pin);
            }
            if !certus_config::is_address(manager) {
                let without = if manager.contains("://") { " without a scheme" } else { "" };
                return Err(Diagnostic::new(
                    error_code::USAGE,
                    format!("`{manager}` is not a manager's address"),
                )
                .fact("given by", "--manager or CERTUS_MANAGER")
                .fact("expected", format!("HOST:PORT{without}, as 10.0.0.7:7443")));
            }
        }
        let home = Home::at(global.home.as_deref());
        Ok(Context { terminal, home, global, pin, manager_client: OnceLock::new() })
    }

    /// Returns this user's directory.
    ///
    /// # Errors
    /// HOME is not set, and no option names another directory.
    pub fn home(&self) -> Result<&Home, Diagnostic> {
        self.home.as_ref().ok_or_else(|| no_home().hint("add --home DIR, or set CERTUS_HOME"))
    }

    /// Returns the data directory of a daemon: the given one, or the one for its role in this user's
    /// directory.
    ///
    /// # Errors
    /// No directory is given, and there is no home directory.
    pub fn data_dir(&self, given: Option<PathBuf>, role: &str) -> Result<PathBuf, Diagnostic> {
        let of_home = || self.home.as_ref().map(|home| home.data_dir(role));
        let hint = "add --data-dir DIR, or set CERTUS_HOME";
        given.or_else(of_home).ok_or_else(|| no_home().hint(hint))
    }

    /// Returns a command to run next, with the `--home` that this one has.
    pub fn next_command(&self, words: &str) -> String {
        let of_environment = std::env::var_os("CERTUS_HOME");
        let is_option = |home: &&PathBuf| {
            !home.as_os_str().is_empty() && Some(home.as_os_str()) != of_environment.as_deref()
        };
        match self.global.home.as_ref().filter(is_option) {
            Some(home) => format!("certus --home {} {words}", in_shell(&home.display().to_string())),
            None => format!("certus {words}"),
        }
    }

    /// Returns whether the command is for a CA in files: --ca is given, and no manager.
    pub fn is_offline(&self, ca_args: &CaSelection) -> bool {
        ca_args.ca.is_some() && self.global.manager.is_empty()
    }

    /// Returns a client for the managers with this user's identity. If there is no valid one, gets one with
    /// `CERTUS_TOKEN`.
    pub async fn managers(&self) -> Result<ManagerClient, Diagnostic> {
        let session = self.session()?;
        let terminal = self.terminal;
        if join_token::of_environment().is_some()
            && let Some(identity) =
                Box::pin(session.ensure_identity(&|| join_token::of_operator(terminal, None))).await?
        {
            terminal.note(&format!(
                "logged in with CERTUS_TOKEN as {identity}; saved in {}",
                session.home.dir().display()
            ));
        }
        Box::pin(session.renew_if_due()).await?;
        let managers = ManagerClient::of(self.home()?, &self.global.manager).await?;
        let _ = self.manager_client.set(managers.clone());
        Ok(managers)
    }

    /// Returns what a login of this user needs.
    pub fn session(&self) -> Result<Session<'_>, Diagnostic> {
        let terminal = self.terminal;
        Ok(Session {
            home: self.home()?,
            managers: &self.global.manager,
            pin: self.pin,
            command: self.next_command("login"),
            show: Box::new(move |progress| login::show(terminal, progress)),
        })
    }

    /// Returns true if this user has logged in with single sign-on.
    pub fn has_sso(&self, identity: &SpiffeId) -> bool {
        self.home()
            .ok()
            .and_then(|home| home.rule_login(identity))
            .is_some_and(|login| login.source.is_none())
    }

    /// Replaces the general hint for a refused operator, if this user has single sign-on or a group.
    pub fn for_this_user(&self, why: Diagnostic) -> Diagnostic {
        let stored = self.home().and_then(Home::require_identity).ok();
        let is_general = |stored: &Stored| {
            why.hint.as_ref().is_some_and(|hint| hint.contains(&readmission_hint(&stored.identity)))
        };
        let Some(Stored { identity, leaf, .. }) = stored.filter(is_general) else { return why };
        let login = self.next_command("login");
        let groups = Vec::from_iter(GroupName::all_in(&leaf.sans).map(|group| group.to_string()));
        if self.has_sso(&identity) {
            why.hint(format!("log in again: {login}"))
        } else if !groups.is_empty() {
            why.hint(format!(
                "ask an admin for a join token from `certus token create --id {} --replace --group {}`, and run: {login} --token-file FILE --force",
                identity.id, groups.join(",")))
        } else {
            why
        }
    }

    /// Runs after a successful command: saves the managers' current addresses, so that a later command still
    /// finds one if some are gone.
    pub async fn remember_managers(&self) {
        if let Some((managers, home)) = self.manager_client.get().zip(self.home.as_ref())
            && let Some(why) = managers.remember(home).await
        {
            self.terminal.note(&format!("{}; {}", why.message, why.hint.unwrap_or_default()));
        }
    }
}

/// Returns this command line with `--yes`, for a command that cannot ask. A shorter one could lose an option that
/// changes its effect.
pub fn with_yes() -> String {
    let words: Vec<String> =
        std::env::args_os().skip(1).map(|word| in_shell(&word.to_string_lossy()).to_string()).collect();
    format!("certus {} --yes", words.join(" "))
}

/// Reads the URL of a manager: its address, and the pin of its cluster's root. Returns `None` if the text is
/// no URL of ours.
pub fn manager_url(text: &str) -> Result<Option<(String, Option<Pin>)>, Diagnostic> {
    let Some(url) = EndpointUrl::read(text)? else { return Ok(None) };
    let wrong = |why: &str| Diagnostic::new(error_code::USAGE, format!("the URL of a manager {why}"));
    if url.token.is_some() || url.token_file.is_some() {
        return Err(wrong("cannot contain a JWT").hint("--token-file, for a join token"));
    }
    if url.is_plaintext {
        return Err(wrong("is never plaintext").hint("certus://HOST:PORT#PIN"));
    }
    let pin = match (url.pin, &url.ca_bundle) {
        (Some(pin), None) => Some(pin),
        (None, Some(file)) => Some(pin_of(file)?),
        (None, None) => None,
        (Some(_), Some(_)) => {
            return Err(wrong("has both a root fingerprint and a root file: give only one"));
        }
    };
    Ok(Some((url.address.to_string(), pin)))
}

/// Returns the argument of `certus login` for other machines: a manager's address with the pin of the root.
/// Returns `None` if the address is not HOST:PORT.
pub fn login_url(address: &str, root: &Sha256) -> Option<String> {
    let mut url = EndpointUrl::plain(address.parse().ok()?);
    url.pin = Some(Pin::from(root));
    Some(url.to_string())
}

/// Returns the pin of the root in a file. The system's roots never verify a manager (I13).
fn pin_of(file: &Path) -> Result<Pin, Diagnostic> {
    let contents = crate::input::contents(file, None)?;
    let roots = contents.certificates().map_err(|error| error.explain().fact("file", file.display()))?;
    match &roots[..] {
        [root] => Ok(Pin::from(&root.key_hash())),
        _ => Err(Diagnostic::new(
            error_code::CONFIGURATION,
            "the file must have the cluster's root, and nothing else",
        )
        .fact("file", file.display())
        .compared("one certificate", roots.len())),
    }
}

fn no_home() -> Diagnostic {
    Diagnostic::new(error_code::USAGE, "there is no home directory: HOME is not set")
}
