//! `certus ssh config`: the lines of `~/.ssh/config` that make ssh use this user's login.

use std::path::Path;

use certus_cli::context::Context;
use certus_cli::output::terminal::Exit;
use certus_pki::diagnostic::in_shell;
use certus_pki::{Diagnostic, error_code};
use serde::Serialize;

/// The keys that ssh tries unless its configuration names one.
const DEFAULT_KEYS: [&str; 5] = ["id_ed25519", "id_ecdsa", "id_rsa", "id_ed25519_sk", "id_ecdsa_sk"];

#[derive(Serialize)]
struct Report {
    config: String,
}

pub(super) fn run(context: &Context, patterns: &[String]) -> Result<Exit, Diagnostic> {
    if patterns.iter().all(|pattern| pattern.starts_with('!')) {
        let why = Diagnostic::new(error_code::USAGE, "these patterns match no host");
        return Err(why.hint("add one without `!`, such as '*.internal'"));
    }
    let (home, hosts) = (context.home()?, patterns.join(","));
    let program = in_shell(&path_in_config(&std::env::current_exe().unwrap_or_default())?);
    let certus = format!("{program} --home {} ssh", in_shell(&path_in_config(home.dir())?));
    let [key, certificate] = super::prepare::files(home).map(|path| path_in_config(&path));
    let mut lines = vec![
        // The file may lack its last line end.
        String::new(),
        // `Match final` would work anywhere, but makes her other `Host` blocks apply to aliases too.
        "# Certus: your login, and the verification of hosts. Add new Host blocks above these lines."
            .to_owned(),
        format!("Match host {hosts} exec \"{certus} prepare\""),
        format!("    CertificateFile \"{}\"", certificate?),
        format!("    IdentityFile \"{}\"", key?),
    ];
    let own_dir = std::env::home_dir().unwrap_or_default().join(".ssh");
    let own_keys = DEFAULT_KEYS.into_iter().filter(|name| own_dir.join(name).exists());
    lines.extend(own_keys.map(|name| format!("    IdentityFile ~/.ssh/{name}")));
    // A block of its own, so that hosts are verified also if `prepare` fails.
    lines.extend([
        format!("Match host {hosts}"),
        format!("    KnownHostsCommand {certus} known-host %I %H %K"),
    ]);
    let report = Report { config: lines.join("\n") };
    context.terminal.report_document(&report, || report.config.clone());
    Ok(Exit::Done)
}

/// Returns an absolute path in which ssh and its shell expand nothing.
fn path_in_config(path: &Path) -> Result<String, Diagnostic> {
    let absolute = std::path::absolute(path).ok().and_then(|path| path.into_os_string().into_string().ok());
    let is_plain = |text: &String| !text.contains(|c: char| c.is_control() || "\"'\\$%".contains(c));
    absolute.filter(is_plain).ok_or_else(|| {
        Diagnostic::new(error_code::USAGE, format!("ssh cannot use the path {}", path.display()))
            .hint("choose one without quotes, backslashes, $ and %")
    })
}
