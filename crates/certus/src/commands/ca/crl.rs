//! `certus ca crl`: signs the next CRLs of a CA directory.

use std::path::{Path, PathBuf};

use certus_cadir::{ALL_LISTS, Access, CaDir, IssuedCrl, LEDGER, ListLifetimes, Lists, Pair, Secrets};
use certus_cli::args::{CaCrl, CaSelection};
use certus_cli::context::Context;
use certus_cli::files::output_file::{self, Ending};
use certus_cli::files::{self, PUBLIC, ca_dir};
use certus_cli::output::format;
use certus_cli::output::terminal::{Exit, count};
use certus_client::files::in_shell;
use certus_hsm::KeyUri;
use certus_pki::reader::Contents;
use certus_pki::{Diagnostic, Lifetime, UnixTime, error_code, pem};
use serde::Serialize;

#[derive(Serialize)]
struct Report {
    lists: Vec<ListData>,
    /// The stored CRLs of CAs whose keys are offline.
    kept: Vec<ListData>,
    keys_not_here: Vec<String>,
    /// One message for each CRL that verifiers need and that is missing or outdated.
    problems: Vec<String>,
}

#[derive(Serialize)]
struct ListData {
    file: String,
    issuer: String,
    number: u64,
    revoked: u64,
    next_update: String,
    #[serde(skip)]
    due: String,
}

pub(crate) async fn run(context: &Context, crl: CaCrl) -> Result<Exit, Diagnostic> {
    let now = format::now();
    let named = ca_dir::given_dir(&crl.ca_args);
    let mut dir = ca_dir::open(&crl.ca_args, None, Access::Change)?;
    if let Some(out) = &crl.out {
        check_out(out, &dir, &crl)?;
    }
    let lifetimes = ListLifetimes {
        usual: crl.lifetime.unwrap_or(DEFAULT_LIFETIME),
        root: crl.root_lifetime.or(crl.lifetime),
    };
    let Lists { made, kept, without_key, gaps } =
        ca_dir::with_secrets(context, &crl.ca_args, |secrets| dir.issue_crls(secrets, lifetimes, now))?;
    ca_dir::note_open_keys(context, &dir, &crl.ca_args);
    ca_dir::note_unknown_revocations(context, &dir)?;
    if dir.inventory().is_ok_and(|inventory| inventory.is_adopted()) {
        context.terminal.note(
            "a cluster has imported this CA, and these CRLs lack the cluster's revocations: use `certus \
             cluster crl`. If the cluster lacks the key of a CA, `certus cluster crl --add FILE` publishes \
             that CA's CRL",
        );
    }
    if let Some((out, gap)) = crl.out.as_ref().zip(gaps.iter().find(|gap| gap.stops_all)) {
        let written: Vec<String> =
            made.iter().map(|list| named.join(&list.file).display().to_string()).collect();
        return Err(gap.why.clone().fact("not written", out.display()).fact("written", written.join(", ")));
    }
    gaps.iter().for_each(|gap| context.terminal.warning(&gap.why));
    // A CA that has never had a CRL is no problem without `--output`: verifiers that check only leaves do not need its
    // CRL.
    let has_problems = gaps.iter().any(|gap| !gap.is_new || crl.out.is_some());
    let exit = if has_problems { Exit::Problems } else { Exit::Done };
    if let Some(out) = &crl.out {
        let is_der = Ending::of(out) == Some(Ending::Der);
        let bytes =
            |list: &IssuedCrl| if is_der { list.crl.der.clone() } else { list.crl.to_pem().into_bytes() };
        let all: Vec<u8> = made.iter().chain(&kept).flat_map(bytes).collect();
        files::write(context, out, &all, PUBLIC, true)?;
        if certus_cli::input::is_stdio(out) {
            return Ok(exit);
        }
    }
    let data = |list: &IssuedCrl| {
        let next_update = list.crl.next_update.unwrap_or(list.ca.not_after);
        ListData {
            file: named.join(&list.file).display().to_string(),
            issuer: list.ca.subject.clone(),
            number: list.number,
            revoked: list.crl.entries().len() as u64,
            next_update: next_update.to_string(),
            due: next_update.relative_to(now),
        }
    };
    let report = Report {
        lists: made.iter().map(data).collect(),
        kept: kept.iter().map(data).collect(),
        keys_not_here: without_key,
        problems: gaps.iter().map(|gap| gap.why.message.clone()).collect(),
    };
    let is_short = |list: &IssuedCrl| list.crl.next_update == Some(now.plus(lifetimes.usual));
    if crl.lifetime.is_some() && made.len() > 1 && made.first().is_some_and(is_short) {
        context.terminal.note(
            "the root's CRL has this lifetime too: before its key goes offline, run `ca \
            crl` without --lifetime",
        );
    }
    let is_key_offline = |files: &Pair| {
        !dir.has(&files.key)
            && made.iter().any(|list| list.file == dir.layout().list(&files.cert) && is_short(list))
    };
    if crl.root_lifetime.is_some() && report.keys_not_here.contains(&dir.root_files().cert) {
        context.terminal.note("--root-lifetime has no effect without the root's key");
    }
    let cron = cron_line(&crl, dir.cas().iter().any(is_key_offline), dir.needs_passphrase());
    let needs_pin = |files: &Pair| dir.key_uri(&files.key).is_some_and(|uri| !uri.has_pin_source());
    if let Some(files) = dir.cas().into_iter().find(needs_pin).filter(|_| cron.is_some()) {
        let file = named.join(files.key);
        context
            .terminal
            .note(&format!("cron cannot type a PIN: add pin-source=FILE to the URI in {}", file.display()));
    }
    let all_lists = gaps.iter().all(|gap| !gap.stops_all).then(|| named.join(ALL_LISTS));
    context.terminal.report(&report, || report_text(&report, &crl, all_lists, cron));
    Ok(exit)
}

/// Refuses an `--output` that would overwrite something other than CRLs, or a DER file for several CRLs.
fn check_out(out: &Path, dir: &CaDir, crl: &CaCrl) -> Result<(), Diagnostic> {
    let cas = dir.cas();
    let own = cas.iter().map(|files| &files.cert[..]).chain([LEDGER]).map(|file| dir.file(file));
    let given = [&crl.ca_args.ca_key, &crl.ca_args.passphrase_file].into_iter().flatten().cloned();
    let inputs: Vec<PathBuf> = own.chain(given).collect();
    output_file::check(out, Ending::List, &inputs.iter().map(PathBuf::as_path).collect::<Vec<_>>())?;
    let has_only_lists = |old: Contents| old.blocks.iter().all(|block| block.label == pem::X509_CRL);
    // If the old file cannot be parsed, its extension decides, so that a damaged CRL can be replaced.
    let is_list = || {
        certus_cli::input::contents(out, None).map_or(Ending::of(out) == Some(Ending::List), has_only_lists)
    };
    if !certus_cli::input::is_stdio(out)
        && out.metadata().is_ok_and(|old| old.is_file() && old.len() > 0)
        && !is_list()
    {
        return Err(output_file::not_replaced(out, "it contains something other than CRLs"));
    }
    let old = out.is_file().then(|| certus_cli::input::contents(out, None).ok()?.lists().ok()).flatten();
    dir.check_replaces(out, &old.unwrap_or_default())?;
    if cas.len() > 1 && Ending::of(out) == Some(Ending::Der) {
        let why = Diagnostic::new(
            error_code::USAGE,
            "applications read only one CRL from a DER file, and this CA has several",
        );
        return Err(why.hint("choose a name that ends with .crl or .pem"));
    }
    Ok(())
}

fn report_text(report: &Report, crl: &CaCrl, all_lists: Option<PathBuf>, cron: Option<String>) -> String {
    let all = || report.lists.iter().chain(&report.kept);
    let width = all().map(|list| list.file.chars().count()).max().unwrap_or(0);
    let line = |(index, list): (usize, &ListData)| {
        let word = match index {
            0 => "made",
            first if first == report.lists.len() => "kept",
            _ => "",
        };
        let ListData { file, number, due, .. } = list;
        let revoked = count(list.revoked, "certificate");
        format!("{word:<4}  {file:<width$}  number {number}, {revoked} revoked, next due {due}")
    };
    let mut lines: Vec<String> = all().enumerate().map(line).collect();
    if let Some(out) = &crl.out {
        lines.push(format!("wrote {}   {}", out.display(), count(all().count() as u64, "CRL")));
    }
    let Some(file) = crl.out.clone().or(all_lists) else { return lines.join("\n") };
    lines.push(format!(
        "next  copy {} to the servers and clients, and name it in {CRL_SETTINGS}",
        in_shell(&file)
    ));
    if let Some(line) = cron {
        lines.push(
            "      add this line to cron, followed by your commands that copy the CRLs and reload:"
                .to_owned(),
        );
        lines.push(format!("      {line}"));
    }
    lines.join("\n")
}

/// The settings by which verifiers load a CRL.
const CRL_SETTINGS: &str = "`tls.crl` (Certus) or `ssl_crl` (nginx)";

/// Returns the `ca crl` command with the options that this CA needs. `needs_key` is set if the signing CA's key is
/// offline.
pub(crate) fn command(dir: &CaDir, ca: &Path, needs_key: bool) -> String {
    let key = if needs_key { " --ca-key FILE" } else { "" };
    let passphrase = if dir.needs_passphrase() { " --passphrase-file FILE" } else { "" };
    format!("certus ca crl --ca {}{key}{passphrase}", in_shell(ca))
}

/// Returns the steps that make hosts enforce a revocation in the ledger. `named` is the directory as the user has named
/// it.
pub(crate) fn enforcing_steps(command: &str, named: &Path) -> [String; 3] {
    [
        format!("{command}   creates the CRLs, and prints the cron line that renews them"),
        format!("then copy {} to every host, now and after each renewal", in_shell(&named.join(ALL_LISTS))),
        format!(
            "on each Certus node, set `crl: {ALL_LISTS}` in `tls`, with its full path. nginx needs ssl_crl, and a reload after each copy"
        ),
    ]
}

/// The state of `all.crl` after a change of its directory.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ListUpdate {
    /// The command has written it.
    Written,
    /// It needs no change, or no key is available, or the directory has no such file.
    Unchanged,
    /// It could not be written, and the reason was printed.
    Failed,
}

impl ListUpdate {
    pub(crate) const fn exit(self) -> Exit {
        if matches!(self, ListUpdate::Failed) { Exit::Problems } else { Exit::Done }
    }
}

/// Signs the next CRLs, with their former lifetimes, if `all.crl` is behind the ledger. `secrets` are those that the command
/// has read already. The change is committed by now, so a key that cannot be opened does not fail the command.
pub(crate) fn update_lists(
    context: &Context,
    dir: &mut CaDir,
    ca_args: &CaSelection,
    secrets: Option<&Secrets>,
    now: UnixTime,
) -> ListUpdate {
    let Ok(inventory) = dir.inventory() else { return ListUpdate::Unchanged };
    let has_given_key = secrets.map_or(ca_args.ca_key.is_some(), |secrets| secrets.ca_key.is_some());
    let behind = dir.cas_behind_ledger(&inventory, now).unwrap_or_default();
    if !behind.iter().any(|files| has_given_key || dir.has(&files.key)) {
        return ListUpdate::Unchanged;
    }
    let lifetimes = dir.former_list_lifetimes(&inventory, DEFAULT_LIFETIME, now);
    let mut sign = |secrets: &Secrets| dir.issue_crls(secrets, lifetimes, now);
    let signed = match secrets {
        Some(secrets) => sign(secrets).map_err(Diagnostic::from),
        None => ca_dir::with_secrets(context, ca_args, sign),
    };
    let why = match signed.map(|lists| lists.gaps.into_iter().find(|gap| gap.stops_all)) {
        Ok(None) => return ListUpdate::Written,
        Err(why) if why.code == error_code::PASSPHRASE_NEEDED => return ListUpdate::Unchanged,
        Ok(Some(gap)) => gap.why,
        Err(why) => why,
    };
    context.terminal.warning(&why.fact("not written", ALL_LISTS));
    ListUpdate::Failed
}

/// Returns true if the directory has `all.crl`, and that has all revocations.
pub(crate) fn has_current_lists(dir: &CaDir) -> bool {
    let behind = dir.inventory().ok().and_then(|inventory| dir.cas_behind_ledger(&inventory, format::now()));
    behind.is_some_and(|behind| behind.is_empty())
}

/// Returns the step that publishes a new CA's first CRL, if this directory has issued CRLs before.
pub(crate) fn step_for_new_ca(dir: &CaDir, ca: &Path, named: &Path) -> Option<String> {
    let inventory = dir.inventory().ok()?;
    let has_signed = |files: &Pair| {
        let ca = dir.certificates(&files.cert).ok()?.remove(0);
        inventory.last_list(&ca.key_hash()).filter(|list| list.number > 0)
    };
    (dir.has(ALL_LISTS) || dir.cas().iter().any(|files| has_signed(files).is_some())).then(|| {
        let file = in_shell(&named.join(ALL_LISTS));
        let copy =
            format!("copy {file} to the hosts that check CRLs: they refuse new certificates until then");
        if has_current_lists(dir) { copy } else { format!("{}   then {copy}", command(dir, ca, false)) }
    })
}

/// Returns a crontab line that signs new CRLs well before `nextUpdate`. Returns `None` for lifetimes below three hours.
fn cron_line(crl: &CaCrl, needs_key: bool, needs_passphrase: bool) -> Option<String> {
    const HOUR: u32 = 3600;
    let when = match crl.lifetime.unwrap_or(DEFAULT_LIFETIME).secs() / HOUR {
        72.. => "17 3 * * *",
        3..72 => "17 * * * *",
        _ => return None,
    };
    let absolute = |path: &Path| match KeyUri::of_path(path) {
        Ok(Some(uri)) => in_shell(uri.to_string().as_ref()),
        _ => in_shell(&std::path::absolute(path).unwrap_or(path.to_owned())),
    };
    let mut line = format!("{when}  certus ca crl --ca {}", absolute(&ca_dir::ca_path(&crl.ca_args, None)));
    // Leave out a root key that was only needed for the root's long-lived CRL: it goes offline again.
    let key = crl.ca_args.ca_key.clone().filter(|_| needs_key);
    let files =
        [("--ca-key", &key), ("--passphrase-file", &crl.ca_args.passphrase_file), ("--output", &crl.out)];
    for (option, file) in files {
        if let Some(file) = file.as_deref().filter(|file| !certus_cli::input::is_stdio(file)) {
            line.push_str(&format!(" {option} {}", absolute(file)));
        }
    }
    if needs_passphrase && !line.contains("--passphrase-file") {
        line.push_str(" --passphrase-file FILE");
    }
    for (option, lifetime) in [("--lifetime", crl.lifetime), ("--root-lifetime", crl.root_lifetime)] {
        line.extend(lifetime.map(|lifetime| format!(" {option} {lifetime}")));
    }
    // cron ends a command at an unescaped `%`.
    Some(line.replace('%', "\\%"))
}

/// The default of `--lifetime`.
pub(crate) const DEFAULT_LIFETIME: Lifetime = Lifetime::from_days(7);
