//! `certus cluster restore`: checks a backup, or creates a manager from it.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;

use certus_cli::args::Restore;
use certus_cli::context::Context;
use certus_cli::events::effects;
use certus_cli::files::secret;
use certus_cli::local::manager::DRILL_MARK;
use certus_cli::output::format;
use certus_cli::output::terminal::{Exit, count, table, thousands};
use certus_client::files::in_shell;
use certus_pki::{Diagnostic, Grant, NodeId, error_code};
use certus_runtime::clock::system_clock;
use certus_server::EffectReport;
use certus_server::backup::{self, RestoreOptions, Restored, RootReplaced};
use serde::Serialize;

use crate::commands::cluster::backup::{BackupData, file_or_newest, lacks, passphrase, show_progress, what};

#[derive(Serialize)]
struct Checked {
    file: String,
    #[serde(flatten)]
    backup: BackupData,
}

#[derive(Serialize)]
struct Report {
    dry_run: bool,
    drill: bool,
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
    /// The steps that are left once the manager runs.
    steps: Vec<certus_cli::events::steps::StepData>,
    took_ms: u64,
    /// Set if this user knows that the root was replaced after the backup.
    root_replaced: Option<RootReplaced>,
    /// True if the backup's rotation was finished or undone later.
    #[serde(skip)]
    has_rotation_ended: bool,
    /// False if nodes kept no withdrawals yet when the backup was made.
    has_journal: bool,
    /// True if this user's certificate is in the backup; `None` without an identity of the cluster.
    #[serde(skip)]
    own_certificate: Option<bool>,
    /// This user's id in the cluster.
    #[serde(skip)]
    own_id: Option<NodeId>,
}

/// The address of a drill: no manager has this port by default.
const DRILL_ADDRESS: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 17443);

pub(crate) async fn run(context: &Context, args: Restore) -> Result<Exit, Diagnostic> {
    let passphrase = passphrase(context, args.passphrase_file.as_deref(), false)?;
    let progress = show_progress(context.terminal);
    // No directory has the empty path, so `--verify` finds none in use.
    let data_dir = if args.verify { PathBuf::new() } else { context.data_dir(args.data_dir, "manager")? };
    let file = file_or_newest(&args.file, &passphrase)?;
    let mut options = RestoreOptions::new(file, passphrase, data_dir.clone());
    options.listen = if args.drill { Some(drill_address(args.listen)?) } else { args.listen };
    options.is_drill = args.drill;
    options.generation = args.generation;
    options.distrust.clone_from(&args.distrust);
    options.dry_run_in = (args.verify || args.dry_run).then(std::env::temp_dir);
    if let Some(file) = &args.unlock_file {
        options.unlock = Some(Arc::new(secret::passphrase(file)?));
    }
    options.issuer_key = args.issuer_key;
    certus_hsm::configure(|settings| settings.is_read_only = options.dry_run_in.is_some() || args.drill);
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
    // An operator's machine may know more than the backup. Without an identity there, nothing is known.
    let own = context.home().ok().and_then(|home| home.identity().ok().flatten());
    options.operator = own.as_ref().map(|own| own.identity.clone());
    options.operator_bundle = own.as_ref().map(|own| own.bundle.clone());
    let begin = Instant::now();
    let restored = backup::restore(&options, system_clock(), progress).await;
    context.terminal.progress("");
    let restored = restored?;
    note_tokens(context, &restored);
    if args.verify {
        let report =
            Checked { file: options.file.display().to_string(), backup: BackupData::of(&restored.backup) };
        context.terminal.report(&report, || contents(&report.file, &restored.backup));
        return Ok(Exit::Done);
    }
    let took = begin.elapsed();
    let own = own.filter(|own| own.identity.cluster == restored.manager.cluster);
    let report = Report {
        dry_run: args.dry_run,
        drill: args.drill,
        has_journal: restored.had_journal,
        own_certificate: own.as_ref().map(|own| {
            let recorded =
                restored.operator.iter().flat_map(|record| record.previous.iter().chain([&record.newest]));
            recorded.map(|cert| cert.serial).any(|serial| serial == own.leaf.serial)
        }),
        own_id: own.as_ref().map(|own| own.identity.id.clone()),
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
        steps: certus_cli::events::steps::data(&restored.checklist.steps),
        took_ms: u64::try_from(took.as_millis()).unwrap_or(u64::MAX),
        has_rotation_ended: own.as_ref().is_some_and(|own| restored.has_rotation_ended(&own.bundle)),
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
    if args.drill {
        let mark = data_dir.join(DRILL_MARK);
        std::fs::write(&mark, "").map_err(|error| {
            let finish = "delete the directory, which has the keys of your cluster, and repeat the command";
            certus_cli::files::cannot_write(&mark, &error).after("the backup is restored", finish)
        })?;
    }
    let mut steps =
        if args.drill { drill_steps(&data_dir) } else { steps(&report, &restored, &args.distrust) };
    if options.unlock_key(&restored.backup).is_some() {
        let key =
            if options.unlock.is_some() { "the key of --unlock-file" } else { "the backup's passphrase" };
        steps.insert(1, format!("certus node unlock --data-dir {}   with {key}", in_shell(&data_dir)));
    }
    let labels = std::iter::once("next").chain(std::iter::repeat("then"));
    let first: String = labels.zip(steps).map(|(label, step)| format!("\n{label:<9} {step}")).collect();
    context.terminal.info(&(first + &certus_cli::events::steps::lines(&restored.checklist.steps, 9)));
    Ok(Exit::Done)
}

/// Notes the keys in PKCS#11 tokens that do not sign on this machine.
fn note_tokens(context: &Context, restored: &Restored) {
    if let Some(why) = &restored.issuer_token_fault {
        context.terminal.note(&format!(
            "intermediate CAs of the backup are retired, because {}. Their CRLs cannot be updated until \
             their keys are back. New intermediates need the root's key: add --root-key FILE|URI if it is \
             offline",
            why.message
        ));
    }
    if let Some(why) = &restored.root_token_fault {
        context.terminal.note(&format!(
            "the root's HSM cannot sign here: {}. So Certus can neither create intermediate CAs nor add \
             distrusted ones to the root's CRL, until you run: certus cluster root bring-online URI \
             --data-dir DIR",
            why.message
        ));
    }
}

fn drill_address(listen: Option<SocketAddr>) -> Result<SocketAddr, Diagnostic> {
    match listen.unwrap_or(DRILL_ADDRESS) {
        address if address.ip().is_loopback() => Ok(address),
        address => Err(Diagnostic::new(
            error_code::USAGE,
            "a drill has the keys of your cluster, so it listens on loopback only",
        )
        .compared("an address such as 127.0.0.1:17443", address)
        .hint("leave out --listen")),
    }
}

/// Returns the steps of a drill. It has a home of its own, so that it leaves the user's identity alone.
fn drill_steps(data_dir: &Path) -> Vec<String> {
    let (dir, home) = (in_shell(data_dir), in_shell(&data_dir.join("home")));
    vec![
        format!("certus manager start --home {home} --data-dir {dir}"),
        format!("certus cluster operators create --home {home} --data-dir {dir}   in another terminal"),
        format!("certus node list --home {home}"),
        format!("stop the manager, and delete {dir}: it has the keys of your cluster"),
    ]
}

/// Returns the steps that only this command knows. They precede those that the status keeps.
fn steps(report: &Report, restored: &Restored, distrusted: &[NodeId]) -> Vec<String> {
    let dir = in_shell(report.data_dir.as_ref());
    let mut steps = vec![format!("certus manager start --data-dir {dir}")];
    if let Some(listen) = restored.listen.filter(|_| restored.has_moved) {
        let address =
            if listen.ip().is_unspecified() { format!("HOST:{}", listen.port()) } else { listen.to_string() };
        steps.push(format!("start the workers with --manager {address}, unless they know that address"));
        steps.extend(
            (report.own_certificate == Some(true))
                .then(|| format!("certus login certus://{address}   you keep your identity")),
        );
    }
    let why = match report.own_certificate {
        _ if report.root_replaced == Some(RootReplaced::NodesRefuse) => Some("for your own identity"),
        Some(true) if restored.operator.as_ref().is_some_and(|own| own.grant < Grant::Admin) => {
            Some("you are not an admin in the backup")
        }
        Some(true) => None,
        Some(false) => Some("your certificate is newer than the backup"),
        None if restored.had_journal => Some("for an admin who can approve"),
        None => Some("only if no admin has a certificate that is older than the backup"),
    };
    let id = report.own_id.as_ref().filter(|own| **own != certus_client::home::operator_id());
    let id = id.map(|own| format!(" --id {own}")).unwrap_or_default();
    // To the restored manager, an identity below a later root is that of another cluster.
    let force = if report.root_replaced.is_some() { " --force" } else { "" };
    steps.extend(
        why.map(|why| format!("certus cluster operators create --data-dir {dir}{id}{force}   {why}")),
    );
    if report.root_replaced == Some(RootReplaced::NodesRefuse) {
        steps.push(format!(
            "{}   before any node joins, if the root's key was compromised",
            replace_root(restored)
        ));
        steps.push(
            "certus token create --id ID --replace   for each node that does not reconnect. Such a \
            node reaches only the nodes that have joined again"
                .to_owned(),
        );
    }
    for id in distrusted {
        steps.push(format!(
            "certus manager remove {id} --compromised   if it was compromised: revokes what the attacker \
             may have created"
        ));
    }
    if report.root_replaced.is_some() && !report.has_rotation_ended {
        steps.push(
            "certus cluster bundle --output ca.crt --force   for applications: they refuse the \
            cluster if they trust only the later root"
                .to_owned(),
        );
    }
    steps
}

fn replace_root(restored: &Restored) -> &'static str {
    match restored.backup.has_root_in_token() {
        true => "certus cluster root rotate --compromised --yes --new-root-key URI --data-dir DIR",
        false => "certus cluster root rotate --compromised --yes",
    }
}

fn contents(file: &str, backup: &backup::Backup) -> String {
    let rows = backup.tables.iter().map(|(name, rows)| vec![name.clone(), thousands(*rows)]);
    format!(
        "checked   {file}   {} bytes, {}, {} of the manager: complete and unchanged\n{}{}\nsha256    {}\n\n{}",
        thousands(backup.bytes),
        count(backup.rows, "row"),
        count(backup.secrets as u64, "file"),
        what(backup),
        lacks(backup),
        backup.sha256,
        table(&["TABLE", "ROWS"], rows),
    )
}

fn report_text(report: &Report, restored: &Restored, took: &str) -> String {
    let mut lines = vec![
        match report.dry_run {
            true => "dry run   nothing was changed; a restore would have this result".to_owned(),
            false => {
                format!("restored  {}   {} in {took}", report.data_dir, count(restored.backup.rows, "row"))
            }
        },
        what(&restored.backup) + &if report.dry_run { lacks(&restored.backup) } else { String::new() },
        format!("manager   {}", report.manager),
        format!(
            "tokens    {} invalidated: no new node or ACME client can use them",
            thousands(report.tokens_voided)
        ),
    ];
    if report.new_issuer {
        lines.push(
            "replaced  the intermediate CA of the backup, because it was unusable or would have expired soon"
                .to_owned(),
        );
    }
    if report.root_brought_online {
        let file = if restored.backup.has_root_in_token() { "" } else { " FILE" };
        let again = format!("when the other managers have joined: certus cluster root take-offline{file}");
        lines.push(format!("root key  online again; {again}"));
    }
    lines.extend(
        report
            .root_replaced
            .map(|replaced| format!("root      {}", replaced_root_text(replaced, report.has_rotation_ended))),
    );
    if let Some(root) = restored.roots.first().filter(|_| report.own_certificate.is_none() && !report.drill) {
        lines.push(format!(
            "root      {}. Nodes refuse this root if you have since replaced it as compromised. In that case, use a newer backup, or run {}",
            root.key_hash().short(),
            replace_root(restored)
        ));
    }
    if report.drill {
        lines.push(format!(
            "drill     on {}: it has no webhook and no public port, and serves no node of the real cluster",
            report.listen.as_deref().unwrap_or_default()
        ));
        return lines.join("\n");
    }
    for other in &report.other_managers {
        lines.push(format!("removed   {other}   must not start again; let it join as a new manager"));
    }
    if !report.retiring.is_empty() {
        lines.push(format!(
            "trusted   the intermediate CAs of {}. If such a manager was compromised or distrusted after \
             the backup, restore with --distrust ID",
            report.retiring.join(", ")
        ));
    }
    let waiting = &restored.waiting;
    let suspended = [
        (waiting.admission_rules.len(), "join rule"),
        (waiting.workload_rules.len(), "workload rule"),
        (waiting.accounts.len(), "ACME account"),
    ];
    let suspended: Vec<String> = suspended
        .into_iter()
        .filter(|(number, _)| *number > 0)
        .map(|(number, noun)| count(number as u64, noun))
        .collect();
    if !suspended.is_empty() {
        lines.push(format!(
            "suspended {} until the approval; their certificates stay valid",
            suspended.join(", ")
        ));
    }
    if restored.had_journal {
        let who = if report.own_certificate.is_some() { "the other operators" } else { "the operators" };
        lines.push(format!(
            "read-only {who} in the backup can only read until the approval: they may have been removed since"
        ));
    } else {
        lines.push(
            "older     nodes kept only revocations when this backup was made. Repeat all later blocks, and \
             all later removals or restrictions of rules, workloads, permissions, tokens and accounts. If \
             you replaced the root, the previous one is trusted again: replace it again"
                .to_owned(),
        );
    }
    if !waiting.accounts.is_empty() {
        lines.push(
            "ACME      a client that registered after the backup needs new EAB credentials: certus \
            token create --service"
                .to_owned(),
        );
    }
    if restored.has_other_programs {
        lines.push(
            "missing   ACME and manually issued certificates from after the backup are not in the \
            database. They stay valid, unless their intermediate CA is also newer than the backup. To \
            revoke one: certus cert revoke FILE"
                .to_owned(),
        );
    }
    let affected: Vec<EffectReport> = report
        .effects
        .iter()
        .filter(|effect| effect.outcome != "unchanged" && effect.subject != "manager_port")
        .cloned()
        .collect();
    lines.join("\n") + &effects::lines(&affected)
}

fn replaced_root_text(replaced: RootReplaced, has_rotation_ended: bool) -> &'static str {
    match replaced {
        RootReplaced::NodesFollow if has_rotation_ended => {
            "the backup was made during a root rotation that has ended since. If the status still shows it \
             after the approval, end it as before: `certus cluster root rotate --finish`, or `--undo`"
        }
        RootReplaced::NodesFollow => {
            "the backup's root is from before the last rotation: nodes trust it again when they reach this \
             manager. To replace it again, run `certus cluster root rotate`"
        }
        RootReplaced::NodesRefuse => {
            "the backup's root was replaced later, so nodes refuse it. Replace it again, with --compromised \
             if it was compromised. Each node that does not reconnect must then join again"
        }
    }
}
