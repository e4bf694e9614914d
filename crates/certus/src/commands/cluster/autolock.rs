//! `certus cluster autolock`: encrypts a manager's cluster key with an unlock key, through the running
//! manager.

use std::fs::File;
use std::os::fd::AsFd;
use std::os::unix::fs::{FileTypeExt, MetadataExt};

use certus_cli::args::{AutolockCommand, UnlockKeyArgs};
use certus_cli::context::Context;
use certus_cli::files::secret;
use certus_cli::local::manager::LocalManager;
use certus_cli::output::format;
use certus_cli::output::terminal::Exit;
use certus_pki::key::Passphrase;
use certus_pki::{Diagnostic, error_code};
use serde::{Deserialize, Serialize};

/// The note about a new unlock key.
const KEEP: &str =
    "store it away from this machine: it is shown only once, and the manager needs it after every restart";

#[derive(Serialize)]
struct Report {
    data_dir: String,
    autolock: bool,
    /// Managers that keep the cluster key in a plain file.
    in_clear: Vec<String>,
    /// Managers whose state is unknown.
    lock_unknown: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    unlock_key: Option<String>,
}

impl Report {
    fn of(manager: &LocalManager, Answer { autolock, in_clear, lock_unknown, .. }: Answer) -> Report {
        let data_dir = manager.data_dir().display().to_string();
        Report { data_dir, autolock, in_clear, lock_unknown, unlock_key: None }
    }
}

#[derive(Deserialize)]
struct Answer {
    #[serde(default)]
    manager: String,
    autolock: bool,
    in_clear: Vec<String>,
    lock_unknown: Vec<String>,
}

pub(crate) async fn run(context: &Context, command: AutolockCommand) -> Result<Exit, Diagnostic> {
    match command {
        AutolockCommand::On(lock) => set_unlock_key(context, lock, false).await,
        AutolockCommand::Rotate(lock) => set_unlock_key(context, lock, true).await,
        AutolockCommand::Off(manager_args) => {
            let manager = LocalManager::of(context, manager_args)?;
            let answer: Answer = manager.post("/autolock/off", String::new()).await?;
            Ok(report(context, &manager, answer))
        }
        AutolockCommand::Status(manager_args) => {
            let manager = LocalManager::of(context, manager_args)?;
            let answer: Answer = manager.get("/autolock").await?;
            Ok(report(context, &manager, answer))
        }
    }
}

/// Turns autolock on, or replaces the key. The manager gets a generated key only after the user has it.
async fn set_unlock_key(
    context: &Context,
    lock: UnlockKeyArgs,
    is_rotation: bool,
) -> Result<Exit, Diagnostic> {
    let manager = LocalManager::of(context, lock.manager)?;
    let route = if is_rotation { "/autolock/rotate" } else { "/autolock/on" };
    let own = match &lock.passphrase_file {
        _ if lock.ask => Some(secret::prompt(context, "new passphrase:", true)?),
        None if is_rotation => None,
        file => secret::given(file.as_deref())?,
    };
    let (key, is_new) = given_or_new_key(own)?;
    if !is_new {
        let answer = manager.post(route, key.as_str().to_owned()).await?;
        return Ok(report(context, &manager, answer));
    }
    // No key is printed for a change that the manager would refuse.
    let mut answer: Answer = manager.get("/autolock").await?;
    if answer.autolock != is_rotation {
        return Err(wrong_state(answer.autolock));
    }
    answer.in_clear.retain(|other| *other != answer.manager);
    let report =
        Report { autolock: true, unlock_key: Some(key.as_str().to_owned()), ..Report::of(&manager, answer) };
    // Only the key is written to standard output, so that it can be redirected to a file.
    context.terminal.hand_over(&report, key.as_str()).and_then(|()| sync_output()).map_err(|why| {
        why.hint("the manager is unchanged: repeat the command with another output, before the manager stops")
    })?;
    manager.post::<Answer>(route, key.as_str().to_owned()).await.map_err(|why| {
        why.fact("the printed key", "may not be in use: keep it, and any previous one")
            .hint("if the manager still runs, repeat the command before it stops")
    })?;
    if !context.terminal.json() {
        context.terminal.info(&format!("{}\n          {KEEP}", report_text(&report)));
    }
    Ok(Exit::Done)
}

/// Returns the error for `on` if autolock is on, and for `rotate` if it is off.
fn wrong_state(is_on: bool) -> Diagnostic {
    match is_on {
        true => Diagnostic::new(error_code::ALREADY_EXISTS, "autolock is on already").hint(
            "certus cluster autolock rotate makes a new unlock key. If `>` has just emptied the file with your key, \
             run it before the manager stops",
        ),
        false => Diagnostic::new(error_code::NOT_LOCKED, "autolock is not on").hint("certus cluster autolock on"),
    }
}

/// Returns the given passphrase, or a new key that must be printed.
pub(crate) fn given_or_new_key(own: Option<Passphrase>) -> Result<(Passphrase, bool), Diagnostic> {
    match own {
        Some(own) => Ok((own, false)),
        None if is_output_discarded() => Err(Diagnostic::new(
            error_code::USAGE,
            "the new unlock key would be lost: standard output is /dev/null",
        )
        .hint("redirect it to a new file, or give your own key with --passphrase-file FILE")),
        None => Ok((certus_server::fresh_unlock_key()?, true)),
    }
}

fn output() -> std::io::Result<File> {
    std::io::stdout().as_fd().try_clone_to_owned().map(File::from)
}

fn is_output_discarded() -> bool {
    let null = std::fs::metadata("/dev/null");
    output().and_then(|file| file.metadata()).is_ok_and(|output| {
        output.file_type().is_char_device() && null.is_ok_and(|null| null.rdev() == output.rdev())
    })
}

/// Syncs standard output if it is a file. Otherwise a power failure could keep the new lock and lose its key.
fn sync_output() -> Result<(), Diagnostic> {
    let synced = output().and_then(|file| if file.metadata()?.is_file() { file.sync_all() } else { Ok(()) });
    synced.map_err(|error| {
        Diagnostic::new(error_code::FILE, "cannot write to standard output").fact("the system says", error)
    })
}

/// Prints the report of a new manager, with its unlock key if that is shown only here. `again` says how to begin anew.
pub(crate) fn report_with_key<T: Serialize>(
    context: &Context,
    report: &T,
    text: String,
    key: Option<&str>,
    again: &str,
) -> Result<(), Diagnostic> {
    let Some(key) = key else {
        context.terminal.report(report, || text);
        return Ok(());
    };
    let shown = context.terminal.hand_over(report, &format!("{text}\nunlock    {key}\n          {KEEP}"));
    shown.map_err(|why| why.after("the manager's data is written, and its unlock key is lost", again))
}

/// Formats which managers do not encrypt the cluster key, and whose state is unknown.
pub(crate) fn plaintext_managers(in_clear: &[String], unknown: &[String]) -> Option<String> {
    let names = |nodes: &[String]| {
        let short: Vec<String> = nodes.iter().map(|node| format::short_node(node)).collect();
        short.join(", ")
    };
    match (in_clear, unknown) {
        ([], []) => None,
        ([], _) => Some(format!("unknown for {}", names(unknown))),
        (_, []) => Some(format!("off on {}: run `certus cluster autolock on` there", names(in_clear))),
        _ => Some(format!(
            "off on {}: run `certus cluster autolock on` there; unknown for {}",
            names(in_clear),
            names(unknown)
        )),
    }
}

fn report(context: &Context, manager: &LocalManager, answer: Answer) -> Exit {
    let report = Report::of(manager, answer);
    context.terminal.report(&report, || report_text(&report));
    Exit::Done
}

fn report_text(report: &Report) -> String {
    let state = match report.autolock {
        true => "on   the cluster key is encrypted; after a restart, run `certus node unlock`",
        false => "off   the cluster key is in a plain file",
    };
    let others = plaintext_managers(&report.in_clear, &report.lock_unknown).filter(|_| report.autolock);
    let others = others.map_or_else(String::new, |text| format!("\nothers    {text}"));
    format!("autolock  {state}{others}")
}
