//! `certus ssh setup`: adds one file to the configuration of sshd, or removes it. No step can lock anybody out.

use std::path::Path;
use std::time::{Duration, Instant};

use certus_checks::ssh::{
    check_no_other_command, check_other_clients, check_program, check_worker, host_certificate, host_names,
    warnings,
};
use certus_cli::args::SshSetup;
use certus_cli::context::Context;
use certus_cli::output::format::DiagnosticData;
use certus_cli::output::terminal::Exit;
use certus_node::programs::SshSpec;
use certus_os::files::FileError;
use certus_os::files::directory::Directory;
use certus_os::files::replace::{PUBLIC_MODE, Replacement, remove_if_exists};
use certus_pki::{Diagnostic, Explain, error_code};
use certus_ssh::{Settings, SshCertificate, Sshd, directives};
use serde::Serialize;

use crate::commands::node::deliver::plan::PlanSource;

/// The worker may have got its section a moment ago.
const DELIVERED_WITHIN: Duration = Duration::from_secs(10);
const DELIVERY_POLL: Duration = Duration::from_millis(50);

#[derive(Default, Serialize)]
struct Report {
    file: String,
    /// Its new text; `None` with `--undo`.
    content: Option<String>,
    changed: bool,
    dry_run: bool,
    reloaded: bool,
    /// The names in the host certificate.
    names: Vec<String>,
    warnings: Vec<DiagnosticData>,
}

pub(super) async fn run(context: &Context, args: &SshSetup) -> Result<Exit, Diagnostic> {
    if certus_os::system::user_id() != 0 && !(args.undo && args.dry_run) {
        return Err(
            Diagnostic::new(error_code::USAGE, "only root can configure sshd").hint("run it with sudo")
        );
    }
    let spec = PlanSource { config: args.config.clone(), env_file: None }.current().map(|plan| plan.ssh);
    // The way back must not depend on the worker.
    let spec =
        if args.undo { spec.ok().flatten() } else { Some(spec?.ok_or_else(|| no_section(&args.config))?) };
    let sshd = spec.as_ref().map(|spec| spec.sshd.clone()).unwrap_or_default();
    let mut report =
        Report { file: sshd.drop_in().display().to_string(), dry_run: args.dry_run, ..Report::default() };
    let mut doubts = Vec::new();
    if let Some(spec) = spec.filter(|_| !args.undo) {
        let settings = sshd.settings()?;
        check_no_other_command(&settings)?;
        report.content = Some(drop_in(&sshd, &args.data_dir)?);
        check_worker(&args.data_dir).await?;
        let certificate = delivered(&spec).await?;
        check_other_clients(&sshd, &settings)?;
        report.names = host_names(&certificate);
        doubts = warnings(Some(&spec), &settings, &certificate);
    }
    let former = std::fs::read_to_string(sshd.drop_in()).ok();
    report.changed = former != report.content;
    if !args.dry_run && (report.changed || !args.undo) {
        report.reloaded = change(&sshd, former.as_deref(), report.content.as_deref())?;
    }
    report.warnings = doubts.iter().map(DiagnosticData::from).collect();
    context.terminal.report_document(&report, || report.text());
    doubts.iter().filter(|_| !context.terminal.is_json()).for_each(|why| context.terminal.warning(why));
    Ok(Exit::Done)
}

fn no_section(config: &Path) -> Diagnostic {
    Diagnostic::new(error_code::CONFIGURATION, format!("{} has no section `ssh`", config.display()))
        .hint("add `ssh: {users: {ACCOUNT: group:NAME}}` or `ssh: {users: cluster}`, and reload the worker")
}

/// Returns the text of the file, if sshd can use all its paths.
fn drop_in(sshd: &Sshd, data_dir: &Path) -> Result<String, Diagnostic> {
    let config =
        std::fs::read_to_string(&sshd.0).map_err(|error| FileError::io("read", &sshd.0, error).explain())?;
    let mut global = directives(&config).take_while(|(keyword, _)| keyword != "match");
    if !global.any(|(keyword, value)| keyword == "include" && value.contains("sshd_config.d")) {
        return Err(not_included(sshd));
    }
    let program = std::env::current_exe().unwrap_or_default();
    check_program(&program)?;
    let word = |path: &Path| {
        let text = std::path::absolute(path).unwrap_or_default().display().to_string();
        let is_plain = text.chars().all(|c| c.is_alphanumeric() || "/._-+@".contains(c));
        is_plain.then_some(text).ok_or_else(|| {
            Diagnostic::new(error_code::SSH_SETUP, format!("sshd cannot use the path {}", path.display()))
                .hint("choose one of letters, digits and the characters . _ - + @")
        })
    };
    Ok(format!(
        "# Written by `certus ssh setup`. `certus ssh setup --undo` removes it.\n\
         HostCertificate {}\n\
         AuthorizedKeysCommand {} ssh authorize {} {} %u %t %k\n\
         AuthorizedKeysCommandUser root\n",
        word(&sshd.certificate())?,
        word(&program)?,
        word(data_dir)?,
        word(&sshd.accounts())?,
    ))
}

fn not_included(sshd: &Sshd) -> Diagnostic {
    Diagnostic::new(error_code::SSH_SETUP, format!("sshd would not follow {}", sshd.drop_in().display())).hint(format!(
        "make `Include {}` the first line of {}, and remove other `AuthorizedKeysCommand` and `AuthorizedKeysCommandUser` lines",
        sshd.drop_in().with_file_name("*.conf").display(),
        sshd.0.display()
    ))
}

async fn delivered(spec: &SshSpec) -> Result<SshCertificate, Diagnostic> {
    let began = Instant::now();
    loop {
        match host_certificate(&spec.sshd) {
            Err(_) if began.elapsed() < DELIVERED_WITHIN => tokio::time::sleep(DELIVERY_POLL).await,
            result => return result,
        }
    }
}

/// Puts `wanted` in the place of the `former` file, tests the result, and reloads sshd. Returns false if that does not run.
fn change(sshd: &Sshd, former: Option<&str>, wanted: Option<&str>) -> Result<bool, Diagnostic> {
    let path = sshd.drop_in();
    let put = |text: Option<&str>| {
        let written = match text {
            Some(text) => Directory::make(path.parent().unwrap_or(&path))
                .and_then(|_| Replacement::of(&path).write(text.as_bytes(), PUBLIC_MODE)),
            None => remove_if_exists(&path),
        };
        written.map_err(|error| FileError::io("write", &path, error).explain())
    };
    let is_followed = |settings: &Settings| {
        let command =
            settings.own_command().filter(|_| settings.get("authorizedkeyscommanduser") == Some("root"));
        wanted.is_none_or(|text| command.is_some_and(|command| text.contains(command)))
    };
    put(wanted)?;
    let tested = sshd
        .settings()
        .and_then(|settings| is_followed(&settings).then_some(settings).ok_or_else(|| not_included(sshd)));
    tested
        .and_then(|settings| Sshd::reload(&settings))
        .or_else(|why| put(former).and(Err(why.fact("changed", "nothing"))))
}

impl Report {
    fn text(&self) -> String {
        let Report { file, content, changed, dry_run, reloaded, names, .. } = self;
        let mut lines = vec![match (content, changed, dry_run) {
            (None, false, _) => return format!("there is no {file}, so nothing is undone"),
            (None, true, true) => return format!("would remove {file}, and reload sshd"),
            (None, true, false) => format!("removed   {file}"),
            (Some(_), false, _) => format!("current   {file}"),
            (Some(text), true, true) => format!("would write {file}, and reload sshd:\n\n{text}"),
            (Some(_), true, false) => format!("wrote     {file}"),
        }];
        lines.extend((!dry_run).then(|| match reloaded {
            true => "reloaded  sshd; open sessions stay".to_owned(),
            false => "note: sshd does not run, or has no PidFile; start or reload it yourself".to_owned(),
        }));
        lines.extend((!names.is_empty()).then(|| format!("names     {}", names.join(", "))));
        lines.push(match content {
            Some(_) => "keep an emergency key in authorized_keys: while the worker is stopped, no Certus login works",
            None => "to end the Certus sessions that are open, remove `ssh` from the worker's configuration, and reload it",
        }.to_owned());
        lines.join("\n")
    }
}
