//! `certus ca import`: takes over the CA of another tool.

mod report;
mod vault;

use std::time::{Duration, Instant};

use certus_cadir::{CaDirError, History, Source};
use certus_cli::args::{CaImport, CaSelection};
use certus_cli::context::Context;
use certus_cli::files::ca_dir::{self, serials};
use certus_cli::output::format;
use certus_cli::output::terminal::{Exit, Terminal, thousands};
use certus_pki::{Diagnostic, error_code};

use self::report::Report;

/// The minimum interval between two progress lines, and the delay before the first.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(250);

pub(crate) async fn run(context: &Context, import: CaImport) -> Result<Exit, Diagnostic> {
    let mut progress = ProgressLine { terminal: context.terminal, shown_at: Instant::now(), is_shown: false };
    let mut source = match import.source.to_str().filter(|source| source.contains("://")) {
        Some(url) => vault::read(url, &import, &mut progress).await?,
        None if import.token_file.is_some() || import.vault_ca.is_some() => {
            let why = Diagnostic::new(
                error_code::USAGE,
                "--token-file and --vault-ca are for the URL of a Vault server",
            );
            return Err(why.hint("run `certus ca import --help`"));
        }
        None => Source::of_files(&import.source, &import.output_dir)?,
    };
    add_options(&mut source, &import)?;
    let tool = source.tool();
    let now = format::now();
    let history = History::read(source, now, &mut |what, done, all| progress.show(what, done, all));
    progress.clear();
    let history = history?;
    let keys = CaSelection {
        ca: Some(import.output_dir.clone()),
        ca_key: import.ca_key.clone(),
        passphrase_file: import.passphrase_file.clone(),
    };
    let mut passphrase = None;
    let imported = ca_dir::with_secrets(context, &keys, |secrets| match import.dry_run {
        true => history.preview(&import.output_dir, secrets, now),
        false => {
            let show = &mut |what: &str, done, all| progress.show(what, done, all);
            passphrase.clone_from(&secrets.passphrase);
            history.write(&import.output_dir, secrets, now, &mut serials(), show)
        }
    });
    progress.clear();
    let report = Report::of(&import, tool, imported?, now);
    let mut exit = Exit::Done;
    if !import.dry_run && import.output_dir.join(certus_cadir::ALL_LISTS).exists() {
        let mut dir = ca_dir::open(&keys, None, certus_cadir::Access::Change)?;
        let secrets = certus_cadir::Secrets { passphrase, ca_key: None };
        exit = super::crl::update_lists(context, &mut dir, &keys, Some(&secrets), now).exit();
    }
    context.terminal.report(&report, || report.text());
    Ok(exit)
}

fn add_options(source: &mut Source, import: &CaImport) -> Result<(), CaDirError> {
    import.certs.iter().try_for_each(|path| source.add_certificates(path))?;
    import.crl.iter().try_for_each(|path| source.add_lists(path))?;
    import.index.iter().try_for_each(|path| source.add_index(path))?;
    if import.accept_unknown_revocations {
        source.accept_unknown_revocations();
    }
    source.add_root_of(&import.output_dir);
    import.root.iter().try_for_each(|path| source.set_root(path))
}

/// The line on a terminal that shows how far the import is.
struct ProgressLine {
    terminal: Terminal,
    shown_at: Instant,
    is_shown: bool,
}

impl ProgressLine {
    fn show(&mut self, what: &str, done: usize, all: usize) {
        if self.shown_at.elapsed() >= PROGRESS_INTERVAL {
            self.shown_at = Instant::now();
            self.is_shown = true;
            self.terminal.progress(&format!(
                "{what}: {} of {}",
                thousands(done as u64),
                thousands(all as u64)
            ));
        }
    }

    fn clear(&mut self) {
        if std::mem::take(&mut self.is_shown) {
            self.terminal.progress("");
        }
    }
}
