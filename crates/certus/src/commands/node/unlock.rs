//! `certus node unlock`: sends the unlock key to a locked manager, and waits until it is ready.

use std::time::{Duration, Instant};

use certus_cli::args::Unlock;
use certus_cli::context::Context;
use certus_cli::files::secret;
use certus_cli::local::manager::LocalManager;
use certus_cli::output::terminal::Exit;
use certus_client::files::is_unused;
use certus_pki::{Diagnostic, error_code};
use serde::{Deserialize, Serialize};

/// Opening a large log and state takes seconds, not longer.
const SERVES_WITHIN: Duration = Duration::from_secs(60);
/// Managers that start together elect a leader within this time, if most of them are unlocked.
const ELECTED_WITHIN: Duration = Duration::from_secs(10);
/// The interval between two checks.
const CHECK_EVERY: Duration = Duration::from_millis(100);

#[derive(Serialize)]
struct Report {
    data_dir: String,
    was_locked: bool,
    ready: bool,
}

#[derive(Deserialize)]
struct Answer {
    was_locked: bool,
}

pub(crate) async fn run(context: &Context, unlock: Unlock) -> Result<Exit, Diagnostic> {
    let manager = LocalManager::of(context, unlock.manager)?;
    let key = secret::given_or_prompt(context, unlock.passphrase_file.as_deref(), "unlock key:")?;
    let Answer { was_locked } = manager.post("/unlock", key.as_str().to_owned()).await?;
    drop(key);
    let ready = was_locked && wait_until_ready(&manager).await?;
    let report = Report { data_dir: manager.data_dir().display().to_string(), was_locked, ready };
    context.terminal.report(&report, || match (was_locked, ready) {
        (true, true) => format!("unlocked  the manager in {} is ready", report.data_dir),
        (true, false) => {
            format!(
                "unlocked  the manager in {} will be ready once the cluster has a quorum",
                report.data_dir
            )
        }
        (false, _) => format!("unlocked  the manager in {} was not locked", report.data_dir),
    });
    Ok(Exit::Done)
}

/// Waits until the manager is ready. Returns false if only the other managers are missing, which may be
/// locked too.
async fn wait_until_ready(manager: &LocalManager) -> Result<bool, Diagnostic> {
    let started = Instant::now();
    let unavailable = |state: &str| {
        Diagnostic::new(error_code::UNAVAILABLE, format!("the key is correct, but the manager {state}"))
    };
    loop {
        let reasons = match manager.readiness().await {
            Some(Ok(())) => return Ok(true),
            Some(Err(reply)) => serde_json::from_str::<NotReady>(&reply).unwrap_or_default().reasons,
            None if is_unused(manager.data_dir()) => {
                return Err(unavailable("has exited")
                    .hint("its log has the cause; then start it, and unlock it again"));
            }
            // The admin socket is closed while the manager opens its store.
            None => Vec::new(),
        };
        if started.elapsed() > ELECTED_WITHIN && lacks_others(&reasons) {
            return Ok(false);
        }
        if started.elapsed() > SERVES_WITHIN {
            let error = unavailable("is not ready yet").hint("check its log");
            return Err(reasons.iter().fold(error, |error, reason| error.fact("it says", &reason.message)));
        }
        tokio::time::sleep(CHECK_EVERY).await;
    }
}

/// Returns whether the only reason is that other managers are missing.
fn lacks_others(reasons: &[Reason]) -> bool {
    !reasons.is_empty() && reasons.iter().all(|reason| reason.code == error_code::UNAVAILABLE.to_string())
}

#[derive(Default, Deserialize)]
struct NotReady {
    reasons: Vec<Reason>,
}

#[derive(Deserialize)]
struct Reason {
    code: String,
    message: String,
}
