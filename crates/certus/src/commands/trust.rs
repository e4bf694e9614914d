//! `certus trust`: adds roots to the trust stores of this machine, removes them, and shows where they are.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use certus_cli::args::{CaSelection, TrustArgs, TrustCommand, TrustStoreName};
use certus_cli::context::Context;
use certus_cli::files::{self, ca_dir};
use certus_cli::output::terminal::{Exit, count, table};
use certus_os::trust_stores::{self, Root, StoreError, StoreKind, TrustStore};
use certus_pki::{Certificate, Diagnostic, NameConstraints, error_code};
use serde::Serialize;

#[derive(Serialize)]
struct Report<'a> {
    /// The newest root.
    #[serde(flatten)]
    newest: Option<&'a RootReport>,
    roots: &'a [RootReport],
}

#[derive(Serialize)]
struct RootReport {
    subject: String,
    sha256: String,
    constrained: bool,
    stores: Vec<StoreReport>,
}

#[derive(Serialize)]
struct StoreReport {
    store: &'static str,
    path: String,
    /// True if the store trusts the root; `None` if the store cannot be read.
    trusted: Option<bool>,
    changed: bool,
}

pub(crate) async fn run(context: &Context, command: TrustCommand) -> Result<Exit, Diagnostic> {
    let (TrustCommand::Install(args) | TrustCommand::Uninstall(args) | TrustCommand::Status(args)) = &command;
    let (file, roots) = roots(context, args)?;
    let stores = stores(args)?;
    let mut reports = Vec::new();
    let mut errors = Vec::new();
    for root in &roots {
        let mut rows = Vec::new();
        for store in &stores {
            let (row, error) = apply(&command, store.as_ref(), root);
            rows.push(row);
            let Some(error) = error else { continue };
            let hint = error.needs_root.then(|| command_for_root(&command, store.kind(), &file, args));
            errors.push(hint.into_iter().fold(error.diagnostic, Diagnostic::hint));
        }
        let subject = root.certificate.subject.clone();
        let sha256 = root.certificate.fingerprint().to_string();
        reports.push(RootReport { subject, sha256, constrained: root.is_constrained, stores: rows });
    }
    if matches!(command, TrustCommand::Install(_)) && roots.iter().any(|root| !root.is_constrained) {
        context.terminal.note(
            "this root may sign for every name: whoever has its key can pose as any web site for this machine. \
             `certus ca init --permit NAME` creates a root with name constraints",
        );
    }
    let is_changed = reports.iter().flat_map(|report| &report.stores).any(|store| store.changed);
    for step in stores.iter().filter(|_| is_changed).filter_map(|store| store.next_step()) {
        context.terminal.note(&step);
    }
    errors.dedup();
    errors.iter().for_each(|error| context.terminal.error(error));
    let text = || reports.iter().map(report_text).collect::<Vec<_>>().join("\n\n");
    context.terminal.report(&Report { newest: reports.last(), roots: &reports }, text);
    Ok(if errors.is_empty() { Exit::Done } else { Exit::Failed })
}

/// Runs the command for one root in one store, and reads the result from the store.
fn apply(command: &TrustCommand, store: &dyn TrustStore, root: &Root) -> (StoreReport, Option<StoreError>) {
    let path = store.path().display().to_string();
    let mut row = StoreReport { store: word(store.kind()), path, trusted: None, changed: false };
    let before = match store.state(root) {
        Ok(state) => state,
        Err(why) => return (row, Some(why.into())),
    };
    row.trusted = Some(before.is_trusted);
    let (done, is_wanted) = match command {
        TrustCommand::Install(_) if !before.is_trusted || !before.has_entry => (store.install(root), true),
        TrustCommand::Uninstall(_) if before.is_trusted || before.has_entry => (store.uninstall(root), false),
        _ => return (row, None),
    };
    let after = store.state(root).map(|state| state.is_trusted);
    row.trusted = after.as_ref().ok().copied();
    row.changed = row.trusted == Some(!before.is_trusted);
    let checked = done.and_then(|()| match after? == is_wanted {
        true => Ok(()),
        false => Err(without_effect(&row, root, is_wanted).into()),
    });
    (row, checked.err())
}

fn without_effect(row: &StoreReport, root: &Root, is_wanted: bool) -> Diagnostic {
    let (state, hint) = match is_wanted {
        true => ("does not trust", "the store may have a rule against this root, such as a blocklist"),
        false => {
            ("still trusts", "a package, or a file with further certificates, provides it: remove it there")
        }
    };
    Diagnostic::new(error_code::FILE, format!("the {} store {state} the root", row.store))
        .fact("root", &root.certificate.subject)
        .fact("store", &row.path)
        .hint(hint)
}

fn report_text(report: &RootReport) -> String {
    let rows = report.stores.iter().map(|store| {
        let state = match (store.trusted, store.changed) {
            (Some(true), true) => "trusted now",
            (Some(true), false) => "trusted",
            (Some(false), true) => "removed",
            (Some(false), false) => "not trusted",
            (None, _) => "unknown",
        };
        vec![store.store.to_owned(), state.to_owned(), store.path.clone()]
    });
    let trusting = report.stores.iter().filter(|store| store.trusted == Some(true)).count();
    // The roots of a rotation may have one subject.
    format!(
        "in {trusting} of {}: {} ({})\n{}",
        count(report.stores.len() as u64, "trust store"),
        report.subject,
        &report.sha256[..16],
        table(&["STORE", "STATE", "PATH"], rows)
    )
}

const fn word(kind: StoreKind) -> &'static str {
    match kind {
        StoreKind::System => "system",
        StoreKind::Nss => "nss",
        StoreKind::Java => "java",
    }
}

/// Returns the one command that needs the rights of root.
fn command_for_root(command: &TrustCommand, kind: StoreKind, file: &Path, args: &TrustArgs) -> String {
    let verb = if matches!(command, TrustCommand::Uninstall(_)) { "uninstall" } else { "install" };
    let own = std::env::current_exe().unwrap_or_else(|_| "certus".into());
    let [own, file] = [&own, file].map(certus_client::files::in_shell);
    let sysroot =
        args.sysroot.as_deref().map(|dir| std::path::absolute(dir).unwrap_or_else(|_| dir.to_owned()));
    let sysroot =
        sysroot.map(|dir| format!(" --sysroot {}", certus_client::files::in_shell(&dir))).unwrap_or_default();
    format!("sudo {own} trust {verb} {file} --store {}{sysroot}", word(kind))
}

/// Returns the file, and its roots, oldest first. A cluster that replaces its root has several.
fn roots(context: &Context, args: &TrustArgs) -> Result<(PathBuf, Vec<Root>), Diagnostic> {
    let file = match &args.file {
        Some(file) => file.clone(),
        None => {
            let in_files = ca_dir::ca_path(&CaSelection::default(), None).join("ca.crt");
            let of_cluster = context.home().map(|home| home.identity_dir().path().join("ca.crt"));
            let found = [Ok(in_files), of_cluster].into_iter().flatten().find(|file| file.is_file());
            found.ok_or_else(|| {
                Diagnostic::new(error_code::USAGE, "there is no root to trust")
                    .compared("a CA in this directory or in certs/, or an identity of a cluster", "neither")
                    .hint("add the root's file to this command, such as ca.crt")
            })?
        }
    };
    let (mut all, others): (Vec<_>, Vec<_>) = files::certificates(&file)?.into_iter().partition(is_root);
    let file = std::path::absolute(&file).unwrap_or(file);
    if all.is_empty() || others.iter().any(|one| !one.is_ca) {
        return Err(Diagnostic::new(error_code::BROKEN_RULE, "the certificate is not a root")
            .fact("file", file.display())
            .hint("the root is usually in ca.crt"));
    }
    for other in others {
        context.terminal.note(&format!("{} is not a root, and is left out", other.subject));
    }
    let mut seen = BTreeSet::new();
    all.retain(|one| seen.insert(one.fingerprint()));
    all.sort_by_key(|one| one.not_before);
    let roots = all.into_iter().map(|certificate| {
        let constraints = NameConstraints::of(&certificate)?;
        let name = format!("certus-{}", &certificate.fingerprint().to_string()[..16]);
        Ok(Root { certificate, name, is_constrained: !constraints.permitted.is_empty() })
    });
    Ok((file, roots.collect::<Result<_, Diagnostic>>()?))
}

/// Returns true if the certificate is a self-issued CA. Compares names and key identifiers, because old roots
/// have signatures that are not verified any more.
fn is_root(one: &Certificate) -> bool {
    let keys = one.authority_key_id.as_ref().zip(one.subject_key_id.as_ref());
    one.is_ca && one.issuer_der == one.subject_der && keys.is_none_or(|(issuer, own)| issuer == own)
}

/// Returns the selected stores that exist.
fn stores(args: &TrustArgs) -> Result<Vec<Box<dyn TrustStore>>, Diagnostic> {
    let kinds = args.store.iter().map(|name| match name {
        TrustStoreName::System => StoreKind::System,
        TrustStoreName::Nss => StoreKind::Nss,
        TrustStoreName::Java => StoreKind::Java,
    });
    trust_stores::find(&kinds.collect::<Vec<_>>(), args.sysroot.as_deref())
}
