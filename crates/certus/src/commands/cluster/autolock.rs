//! `certus cluster autolock`: encrypts a manager's cluster key with an unlock key, through the running
//! manager.

use certus_pki::key::Passphrase;
use certus_pki::{Diagnostic, Explain, error_code};
use serde::{Deserialize, Serialize};

use crate::args::{AutolockCommand, UnlockKeyArgs};
use crate::context::Context;
use crate::files::secret;
use crate::local::manager::LocalManager;
use crate::output::format;
use crate::output::terminal::Exit;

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

#[derive(Default, Deserialize)]
struct Answer {
    autolock: bool,
    in_clear: Vec<String>,
    lock_unknown: Vec<String>,
}

pub(crate) async fn run(context: &Context, command: AutolockCommand) -> Result<Exit, Diagnostic> {
    match command {
        AutolockCommand::On(lock) => set_unlock_key(context, "on", lock, true).await,
        AutolockCommand::Rotate(lock) => set_unlock_key(context, "rotate", lock, false).await,
        AutolockCommand::Off(manager_args) => {
            let manager = LocalManager::of(context, manager_args)?;
            let answer: Answer = manager.post("/autolock/off", String::new()).await?;
            report(context, &manager, answer, None)?;
            Ok(Exit::Done)
        }
        AutolockCommand::Status(manager_args) => {
            let manager = LocalManager::of(context, manager_args)?;
            let answer: Answer = manager.get("/autolock").await?;
            report(context, &manager, answer, None)?;
            Ok(Exit::Done)
        }
    }
}

async fn set_unlock_key(
    context: &Context,
    how: &str,
    lock: UnlockKeyArgs,
    from_env: bool,
) -> Result<Exit, Diagnostic> {
    let manager = LocalManager::of(context, lock.manager)?;
    let own = match &lock.passphrase_file {
        _ if lock.ask => Some(secret::prompt(context, "new passphrase:", true)?),
        None if !from_env => None,
        file => secret::given(file.as_deref())?,
    };
    let (key, printed) = given_or_new_key(own)?;
    let answer = manager.post(&format!("/autolock/{how}"), key.as_str().to_owned()).await;
    let printed = printed.then(|| key.as_str().to_owned());
    match answer {
        Ok(answer) => {
            report(context, &manager, answer, printed)?;
            Ok(Exit::Done)
        }
        // The reply was lost, or the disk failed midway: the key may be in use, and is stored nowhere else.
        Err(why) if [error_code::LISTEN, error_code::FILE].contains(&why.code) && printed.is_some() => {
            context.terminal.note(
                "the manager did not confirm it, and may already use this key: keep it, and any former one",
            );
            report(context, &manager, Answer { autolock: true, ..Answer::default() }, printed)?;
            Err(why)
        }
        Err(why) => Err(why),
    }
}

/// Returns the given passphrase, or a new key that must be printed.
pub(crate) fn given_or_new_key(own: Option<Passphrase>) -> Result<(Passphrase, bool), Diagnostic> {
    match own {
        Some(own) => Ok((own, false)),
        None => Ok((certus_server::fresh_unlock_key().map_err(|error| error.explain())?, true)),
    }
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

fn report(
    context: &Context,
    manager: &LocalManager,
    answer: Answer,
    unlock_key: Option<String>,
) -> Result<(), Diagnostic> {
    let data_dir = manager.data_dir().display().to_string();
    let Answer { autolock, in_clear, lock_unknown } = answer;
    let report = Report { data_dir, autolock, in_clear, lock_unknown, unlock_key };
    match &report.unlock_key {
        // Only the key is written to standard output, so that it can be redirected to a file.
        Some(key) => {
            context.terminal.hand_over(&report, key).map_err(|why| {
                why.after(
                    "the manager has a new unlock key that nobody has seen",
                    "before it stops, run certus cluster autolock rotate",
                )
            })?;
            if !context.terminal.json() {
                context.terminal.info(&format!("{}\n          {KEEP}", report_text(&report)));
            }
        }
        None => context.terminal.report(&report, || report_text(&report)),
    }
    Ok(())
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
