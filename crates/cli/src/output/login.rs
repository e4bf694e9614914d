//! Shows what a login waits for, and opens the browser.

use std::process::Stdio;

use certus_client::api::{ApprovalProgress, PendingApproval};
use certus_login::Progress;
use certus_pki::escape::line;

use super::format;
use super::terminal::Terminal;

/// The programs that open a file in the user's browser.
pub const OPENERS: [&str; 2] = ["xdg-open", "open"];

/// Also prints with `--json`: the person must see it.
pub fn show(terminal: Terminal, progress: Progress<'_>) {
    match progress {
        Progress::Approval(ApprovalProgress::Code(PendingApproval { code, .. }, because), key) => {
            if let Some(because) = because {
                terminal.note(&because);
            }
            let key = key.short();
            terminal.info(&format!(
                "waiting   code {code}, key {key}\n          an operator types: certus approve {code}"
            ));
        }
        Progress::Approval(ApprovalProgress::NoAnswer(why), _) => {
            terminal.note(&format!("no manager answers, and this command tries again: {}", why.message));
        }
        Progress::Browser(url) => {
            terminal.note(&format!("log in at {}", line(url)));
            if std::env::var_os("SSH_CONNECTION").is_some()
                || !OPENERS.iter().any(|program| starts(program, url))
            {
                terminal.note("open that address in a browser on this machine, or end this command and add --no-browser");
            }
        }
        Progress::Device { url, code } => {
            terminal.note(&format!("log in with the code {} at {}", line(code), line(url)))
        }
        Progress::ProviderFails(why) => terminal.note(&format!(
            "the identity provider fails, and this command tries again: {}",
            line(&why.to_string())
        )),
        Progress::NotRenewed(end, why) => {
            terminal.note(&format!(
                "this login expires {}, and was not renewed: {}",
                end.relative_to(format::now()),
                why.message
            ));
        }
    }
}

fn starts(program: &str, url: &str) -> bool {
    let mut command = certus_os::child::command(program);
    command.arg(url).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().is_ok()
}
