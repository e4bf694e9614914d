//! `certus cluster backup`: writes an encrypted backup and reads it back.

use std::path::{Path, PathBuf};
use std::time::Instant;

use certus_cli::args::Backup;
use certus_cli::context::Context;
use certus_cli::files::{output_file, secret};
use certus_cli::local;
use certus_cli::output::format;
use certus_cli::output::terminal::{Exit, Terminal, count, thousands};
use certus_pki::{Diagnostic, Explain, Passphrase, Sha256, error_code};
use certus_server::backup::{self, AbsentKey, BackupError, BackupOptions, KeyOf, Progress};
use serde::Serialize;

#[derive(Serialize)]
struct Report {
    file: String,
    #[serde(flatten)]
    backup: BackupData,
    took_ms: u64,
    /// Older backups of the directory that `--keep` removed.
    removed: Vec<String>,
}

/// A backup as data, for `backup` and `restore`.
#[derive(Serialize)]
pub(crate) struct BackupData {
    cluster: String,
    generation: u64,
    revision: u64,
    made_at: String,
    unconfirmed_since: Option<String>,
    manager: String,
    version: String,
    rows: u64,
    tables: std::collections::BTreeMap<String, u64>,
    bytes: u64,
    sha256: String,
    /// The files of the archive that it has, and those that it lacks.
    archive_files: u64,
    archive_absent: u64,
    absent_keys: Vec<AbsentKey>,
    /// What a restore needs because of them.
    restore_needs: Option<&'static str>,
}

impl BackupData {
    pub(crate) fn of(backup: &backup::Backup) -> BackupData {
        BackupData {
            cluster: backup.cluster.clone(),
            generation: backup.generation,
            revision: backup.revision,
            made_at: backup.made_at.to_string(),
            unconfirmed_since: backup.unconfirmed_since().map(|since| since.to_string()),
            manager: backup.manager.clone(),
            version: backup.version.clone(),
            rows: backup.rows,
            tables: backup.tables.clone(),
            bytes: backup.bytes,
            sha256: backup.sha256.clone(),
            archive_files: backup.archive_files,
            archive_absent: backup.archive_absent,
            absent_keys: backup.absent_keys.clone(),
            restore_needs: restore_needs(&backup.absent_keys),
        }
    }
}

pub(crate) async fn run(context: &Context, args: Backup) -> Result<Exit, Diagnostic> {
    let data_dir = context.data_dir(args.data_dir, "manager")?;
    if !certus_server::has_manager(&data_dir) {
        return Err(Diagnostic::new(error_code::NO_MANAGER_DATA, "there is no data of a manager")
            .compared("the data directory of a manager of this machine", data_dir.display())
            .hint("add --data-dir DIR"));
    }
    let is_directory = args.file.is_dir();
    if args.keep.is_some() && !is_directory {
        return Err(Diagnostic::new(error_code::USAGE, "--keep needs a directory, not a file")
            .compared("an existing directory", args.file.display())
            .hint("create the directory, or leave out --keep"));
    }
    output_file::refuse_input(&args.file, args.passphrase_file.as_deref().as_slice())?;
    output_file::refuse_losing_key(&args.file, &[])?;
    let passphrase = passphrase(context, args.passphrase_file.as_deref(), true)?;
    let mut options = BackupOptions::new(data_dir, args.file, passphrase);
    options.named_at = is_directory.then(format::now);
    options.force = args.force;
    let begin = Instant::now();
    let made = backup::backup(&options, show_progress(context.terminal)).await;
    context.terminal.progress("");
    let made = made.map_err(|error| match &error {
        BackupError::Refused { why } => local::manager::locked(why).unwrap_or_else(|| error.explain()),
        _ => error.explain(),
    })?;
    let took = begin.elapsed();
    if let Err(error) = backup::record_backup(&options.data_dir).await {
        context.terminal.note(&error.to_string());
    }
    let file = options.file_of(&made);
    // Before older backups are removed: they may have the last good copy of a damaged file.
    if made.archive_absent > 0 {
        backup::require_undamaged_archive(&options.data_dir).map_err(|why| {
            let done = format!("the backup {} is written, and no older one was removed", file.display());
            why.after(done, "repeat the command")
        })?;
    }
    let removed = args.keep.map(|keep| backup::remove_old(&options.file, &file, keep as usize)).transpose();
    let removed = removed.map_err(|error| {
        let done = format!("the backup {} is written and checked", file.display());
        error.explain().after(done, "delete the older ones yourself")
    })?;
    let report = Report {
        file: file.display().to_string(),
        backup: BackupData::of(&made),
        took_ms: u64::try_from(took.as_millis()).unwrap_or(u64::MAX),
        removed: removed.iter().flatten().map(|old| old.display().to_string()).collect(),
    };
    let text = || {
        format!(
            "saved     {}   {} bytes, {} in {}\n{}{}\nchecked   complete; sha256 {}",
            report.file,
            thousands(made.bytes),
            count(made.rows, "row"),
            format::duration(u64::try_from(took.as_micros()).unwrap_or(u64::MAX)),
            what(&made),
            lacks(&made),
            made.sha256,
        )
    };
    context.terminal.report(&report, text);
    Ok(Exit::Done)
}

/// Returns `path`, or the newest backup in it if it is a directory.
pub(crate) fn file_or_newest(path: &Path, passphrase: &Passphrase) -> Result<PathBuf, Diagnostic> {
    if !path.is_dir() {
        return Ok(path.to_owned());
    }
    backup::newest_in(path, passphrase)?.ok_or_else(|| {
        Diagnostic::new(
            error_code::FILE,
            format!("{} has no backup that is named by its time", path.display()),
        )
        .hint("name the file")
    })
}

/// Formats cluster, time and manager of a backup.
pub(crate) fn what(backup: &backup::Backup) -> String {
    let unconfirmed = backup.unconfirmed_since().map_or_else(String::new, |since| {
        format!(
            "\nwarning   made without a quorum: the backup lacks any changes that other managers have made \
             since {since}"
        )
    });
    format!(
        "cluster   {}\nmade      {}   of {}, by certus {}{unconfirmed}",
        backup.cluster, backup.made_at, backup.manager, backup.version
    )
}

/// Formats the archive of a backup and the keys that it does not contain, each after a line end, and what a restore then needs.
pub(crate) fn lacks(backup: &backup::Backup) -> String {
    let line = |key: &AbsentKey| {
        let of = match key.of {
            KeyOf::Root => "the root",
            KeyOf::NodesIssuer => "an intermediate CA for nodes",
            KeyOf::ServicesIssuer => "an intermediate CA for applications",
            KeyOf::Former => "a previous CA that still signs CRLs",
        };
        let hash = key.key_hash.parse::<Sha256>().map(|hash| hash.short()).unwrap_or_default();
        format!("\nlacks     the key of {of}, {hash}: {}", key.uri.as_deref().unwrap_or("offline"))
    };
    let needs = restore_needs(&backup.absent_keys).map(|needs| format!("\nrestore   needs {needs}"));
    let archive = match (backup.archive_files, backup.archive_absent) {
        (0, 0) => None,
        (files, 0) => Some(format!("\narchive   {}", count(files, "file"))),
        (files, absent) => Some(format!(
            "\nlacks     {absent} of the archive's {}, which the manager did not have or found damaged",
            count(files + absent, "file")
        )),
    };
    archive.into_iter().chain(backup.absent_keys.iter().map(line)).chain(needs).collect()
}

/// Returns what a restore needs instead of the keys that the backup lacks.
fn restore_needs(absent: &[AbsentKey]) -> Option<&'static str> {
    let lacks = |of| absent.iter().any(|key| key.of == of);
    match (lacks(KeyOf::Root), lacks(KeyOf::NodesIssuer) || lacks(KeyOf::ServicesIssuer)) {
        (false, false) => None,
        (true, false) => {
            Some("the root's key (--root-key) only if the intermediate CAs have expired by then")
        }
        (false, true) => {
            Some("the HSM of the intermediate CAs, or a place for new intermediate keys (--issuer-key)")
        }
        (true, true) => Some(
            "the HSM of the intermediate CAs, or else the root's key (--root-key) and a place for new \
             intermediate keys (--issuer-key). If the HSM and the root's key are both lost, this backup is \
             useless",
        ),
    }
}

/// Returns a callback that shows the progress.
pub(crate) fn show_progress(terminal: Terminal) -> impl FnMut(Progress) + Send {
    let mut last = None::<Instant>;
    move |progress| {
        if last.is_some_and(|last| last.elapsed().as_millis() < 200) {
            return;
        }
        last = Some(Instant::now());
        let text = match progress {
            Progress::Writing { bytes } => format!("writing   {} bytes", thousands(bytes)),
            Progress::Checking { rows } => format!("checking  {} rows", thousands(rows)),
            Progress::Restoring { rows, of } => {
                format!("restoring {} of {} rows", thousands(rows), thousands(of))
            }
            _ => return,
        };
        terminal.progress(&text);
    }
}

/// Returns the passphrase of a backup, from a file or from a prompt.
pub(crate) fn passphrase(
    context: &Context,
    file: Option<&Path>,
    new: bool,
) -> Result<Passphrase, Diagnostic> {
    if let Some(file) = file {
        return secret::passphrase(file);
    }
    if !context.terminal.can_ask() {
        return Err(Diagnostic::new(error_code::PASSPHRASE_NEEDED, "a backup needs a passphrase")
            .hint("add --passphrase-file FILE"));
    }
    let prompt = inquire::Password::new("passphrase of the backup");
    let prompt = if new { prompt } else { prompt.without_confirmation() };
    let given = prompt.prompt().ok().filter(|given| !given.is_empty());
    let given = given.ok_or_else(|| {
        Diagnostic::new(error_code::USAGE, "no passphrase was given").hint("add --passphrase-file FILE")
    })?;
    Ok(Passphrase::new(given))
}
