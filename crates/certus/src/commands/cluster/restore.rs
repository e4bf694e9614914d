//! `certus cluster restore`: checks a backup, or creates a manager from it.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;

use certus_pki::{Diagnostic, Explain};
use certus_runtime::clock::system_clock;
use certus_server::EffectReport;
use certus_server::backup::{self, RestoreOptions, Restored, RootReplaced};
use serde::Serialize;

use crate::args::Restore;
use crate::commands::cluster::backup::{BackupData, file_or_newest, passphrase, show_progress, what};
use crate::context::Context;
use crate::events::effects;
use crate::files::secret;
use crate::output::format;
use crate::output::terminal::{Exit, count, table, thousands};

#[derive(Serialize)]
struct Checked {
    file: String,
    #[serde(flatten)]
    backup: BackupData,
}

#[derive(Serialize)]
struct Report {
    dry_run: bool,
    data_dir: String,
    manager: String,
    generation: u64,
    revision: u64,
    tokens_voided: u64,
    new_issuer: bool,
    root_brought_online: bool,
    listen: Option<String>,
    other_managers: Vec<String>,
    /// The removed managers whose issuers stay trusted.
    retiring: Vec<String>,
    effects: Vec<EffectReport>,
    backup: BackupData,
    took_ms: u64,
    /// Set if this user knows that the root was replaced after the backup.
    root_replaced: Option<RootReplaced>,
    /// True if this user has no bundle of the cluster to compare the root with.
    #[serde(skip)]
    is_root_unknown: bool,
}

/// The step after a restore or a recovery.
pub(super) const AFTERWARDS: &str =
    "then      certus approve --restored   records the certificates and revocations that only nodes know";

pub(crate) async fn run(context: &Context, args: Restore) -> Result<Exit, Diagnostic> {
    let passphrase = passphrase(context, args.passphrase_file.as_deref(), false)?;
    let progress = show_progress(context.terminal);
    // No directory has the empty path, so `--verify` finds none in use.
    let data_dir = if args.verify { PathBuf::new() } else { context.data_dir(args.data_dir, "manager")? };
    let mut options = RestoreOptions::new(file_or_newest(&args.file)?, passphrase, data_dir.clone());
    options.listen = args.listen;
    options.generation = args.generation;
    options.distrust = args.distrust;
    options.dry_run_in = (args.verify || args.dry_run).then(std::env::temp_dir);
    if let Some(file) = &args.unlock_file {
        options.unlock = Some(Arc::new(secret::passphrase(file)?));
    }
    // A trial leaves no key in a token.
    options.issuer_key =
        if options.dry_run_in.is_some() { Some(certus_hsm::KeyPlace::File) } else { args.issuer_key };
    secret::forbid_pin_prompt();
    if let Some(key) = &args.root_key {
        let key =
            secret::root_key(context, key, args.root_passphrase_file.as_deref()).map_err(|why| {
                match why.code {
                    certus_pki::error_code::PASSPHRASE_NEEDED => why.hint("add --root-passphrase-file FILE"),
                    _ => why,
                }
            });
        options.root_key = Some(Arc::new(key?));
    }
    let begin = Instant::now();
    let restored = backup::restore(&options, system_clock(), progress).await;
    context.terminal.progress("");
    let restored = restored.map_err(|error| error.explain())?;
    if args.verify {
        let report =
            Checked { file: options.file.display().to_string(), backup: BackupData::of(&restored.backup) };
        context.terminal.report(&report, || contents(&report.file, &restored.backup));
        return Ok(Exit::Done);
    }
    let took = begin.elapsed();
    // An operator's machine may know more than the backup. Without an identity there, nothing is known.
    let own = context.home().ok().and_then(|home| home.identity().ok().flatten());
    let own = own.filter(|own| own.identity.cluster == restored.manager.cluster);
    let report = Report {
        dry_run: args.dry_run,
        data_dir: data_dir.display().to_string(),
        manager: restored.manager.to_string(),
        generation: restored.epoch.generation,
        revision: restored.epoch.revision,
        tokens_voided: restored.tokens_voided,
        new_issuer: restored.new_issuer,
        root_brought_online: restored.root_brought_online,
        listen: restored.listen.map(|address| address.to_string()),
        other_managers: restored.other_managers.iter().map(ToString::to_string).collect(),
        retiring: restored.retiring.iter().map(ToString::to_string).collect(),
        effects: EffectReport::all(&restored.effects),
        backup: BackupData::of(&restored.backup),
        took_ms: u64::try_from(took.as_millis()).unwrap_or(u64::MAX),
        is_root_unknown: own.is_none(),
        root_replaced: own.and_then(|own| restored.root_replaced(&own.bundle)),
    };
    context.terminal.report(&report, || {
        report_text(
            &report,
            &restored,
            &format::duration(u64::try_from(took.as_micros()).unwrap_or(u64::MAX)),
        )
    });
    if args.dry_run {
        return Ok(Exit::Done);
    }
    context.terminal.info(&format!(
        "\nnext      certus manager start --data-dir {}\n{AFTERWARDS}",
        certus_client::files::in_shell(report.data_dir.as_ref())
    ));
    Ok(Exit::Done)
}

fn contents(file: &str, backup: &backup::Backup) -> String {
    let rows = backup.tables.iter().map(|(name, rows)| vec![name.clone(), thousands(*rows)]);
    format!(
        "{}\nchecked   {file}   {} bytes, {}, {} of the manager: complete and unchanged\nsha256    {}\n\n{}",
        what(backup),
        thousands(backup.bytes),
        count(backup.rows, "row"),
        count(backup.secrets as u64, "file"),
        backup.sha256,
        table(&["TABLE", "ROWS"], rows),
    )
}

fn report_text(report: &Report, restored: &Restored, took: &str) -> String {
    let mut lines = vec![
        match report.dry_run {
            true => "dry run   nothing was changed".to_owned(),
            false => {
                format!("restored  {}   {} in {took}", report.data_dir, count(restored.backup.rows, "row"))
            }
        },
        what(&restored.backup),
        format!("now       generation {}, revision {}", report.generation, report.revision),
        format!("manager   {}", report.manager),
        format!("tokens    {} invalidated", thousands(report.tokens_voided)),
    ];
    if report.new_issuer {
        lines.push("issuer    replaced, because that of the backup would have expired soon".to_owned());
    }
    if report.root_brought_online {
        let again = "when the other managers have joined: certus cluster root take-offline FILE";
        lines.push(format!("root key  online again; {again}"));
    }
    lines.extend(report.root_replaced.map(|replaced| format!("root      {}", replaced_root_text(replaced))));
    if let Some(root) = restored.roots.first().filter(|_| report.is_root_unknown) {
        lines.push(format!(
            "root      {}. If it was replaced as compromised after the backup, nodes refuse this manager: use a newer backup",
            root.key_hash().short()
        ));
    }
    for other in &report.other_managers {
        lines.push(format!("removed   {other}   must not start again; let it join as a new manager"));
    }
    if !report.retiring.is_empty() {
        lines.push(format!(
            "trusted   the issuers of {}. If one was stolen or distrusted after the backup, restore with --distrust ID",
            report.retiring.join(", ")
        ));
    }
    lines.push(
        "unknown   workers from after the backup serve and wait for approval; such operators have no grant"
            .to_owned(),
    );
    lines.push("          such pods join again; such ACME accounts need a new token, and their certificates stay valid".to_owned());
    lines.join("\n") + &effects::lines(&report.effects)
}

fn replaced_root_text(replaced: RootReplaced) -> &'static str {
    match replaced {
        RootReplaced::NodesFollow => {
            "older than the last rotation: nodes trust it again when they reach this manager. To replace it again, \
             run `certus cluster root rotate`"
        }
        RootReplaced::NodesRefuse => {
            "older than the cluster's last one, and nodes refuse it: let each node join again with a new token, and \
             run `certus cluster operators create` for your own identity"
        }
    }
}
