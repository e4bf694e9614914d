//! `certus ca status`: shows the CA's certificates and what it issued.

use std::path::Path;

use certus_cadir::{Access, CaDir, CertStatus, Inventory, Pair};
use certus_cli::args::CaSelection;
use certus_cli::context::Context;
use certus_cli::files::ca_dir;
use certus_cli::output::format;
use certus_cli::output::terminal::{Exit, count, table, thousands};
use certus_client::files::in_shell;
use certus_pki::key::KeyInfo;
use certus_pki::{Certificate, Diagnostic, UnixTime, reader};
use serde::Serialize;

use crate::commands::ca::dependents::{self, Dependent};

/// Certificates that expire within this time are counted.
const SOON_DAYS: u32 = 30;

#[derive(Serialize)]
struct Report {
    directory: String,
    layout: &'static str,
    authorities: Vec<AuthorityData>,
    issued: u64,
    valid: u64,
    expired: u64,
    revoked: u64,
    ending_within_30_days: u64,
    rotation: Option<&'static str>,
    /// Certificates that depend on a CA that was replaced.
    dependents: Vec<Dependent>,
}

#[derive(Serialize)]
struct AuthorityData {
    file: String,
    kind: &'static str,
    subject: String,
    key_type: String,
    key_hash: String,
    serial: String,
    expires_at: String,
    /// `present`, `encrypted`, `pkcs11`, `absent`, or `unreadable`.
    key: &'static str,
    key_uri: Option<String>,
    last_crl_number: Option<u64>,
    /// The `nextUpdate` of the last CRL; `None` if there is no CRL.
    next_crl_due: Option<String>,
    crl_overdue: bool,
    /// Revoked certificates that are in no CRL yet.
    revoked_unlisted: u64,
    #[serde(skip)]
    not_after: UnixTime,
}

pub(crate) async fn run(context: &Context, ca_args: CaSelection) -> Result<Exit, Diagnostic> {
    let now = format::now();
    let named = ca_dir::ca_path(&ca_args, None);
    let dir = ca_dir::open(&ca_args, None, Access::Read)?;
    let inventory = dir.inventory()?;
    ca_dir::note_unrecorded(context, &inventory);
    ca_dir::note_unknown_revocations(context, &dir)?;
    let layout = dir.layout();
    let pairs = [("root", dir.root_files())]
        .into_iter()
        .chain(dir.issuers().into_iter().map(|(_, files)| ("issuer", files)))
        .chain([("next root", layout.next_root()), ("old root", layout.old_root())])
        .filter(|(_, files)| dir.has(&files.cert));
    let authorities = pairs
        .map(|(kind, files)| authority(kind, &files, &dir, &inventory, now))
        .collect::<Result<Vec<_>, Diagnostic>>()?;
    let statuses = inventory.statuses(now);
    let number = |wanted: CertStatus| statuses.iter().filter(|(_, status)| *status == wanted).count() as u64;
    let soon = now.plus(certus_pki::Lifetime::from_days(SOON_DAYS));
    let expiring_soon =
        statuses.iter().filter(|(cert, status)| status.is_in_use() && cert.not_after < soon).count();
    let report = Report {
        directory: named.display().to_string(),
        layout: layout.as_str(),
        authorities,
        issued: inventory.leaves.len() as u64,
        valid: number(CertStatus::Current) + number(CertStatus::OldCa),
        expired: number(CertStatus::Expired),
        revoked: number(CertStatus::Revoked),
        ending_within_30_days: expiring_soon as u64,
        rotation: inventory.phase().map(|phase| phase.as_str()),
        dependents: dependents::of(&inventory, now),
    };
    context.terminal.report(&report, || report_text(&report, &named, now));
    Ok(Exit::Done)
}

fn authority(
    kind: &'static str,
    files: &Pair,
    dir: &CaDir,
    inventory: &Inventory,
    now: UnixTime,
) -> Result<AuthorityData, Diagnostic> {
    let all = dir.certificates(&files.cert)?;
    let certificate: &Certificate = &all[0];
    let key_uri = dir.key_uri(&files.key).map(|uri| uri.location().to_string());
    let key_file = match std::fs::read(dir.file(&files.key)).map(zeroize::Zeroizing::new) {
        _ if key_uri.is_some() => "pkcs11",
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => "absent",
        Err(_) => "unreadable",
        Ok(bytes) => {
            match reader::pem_text(&bytes, None).ok().and_then(|text| KeyInfo::of_pem(&text, None).ok()) {
                Some(facts) if facts.key_type.is_none() => "encrypted",
                Some(_) => "present",
                None => "unreadable",
            }
        }
    };
    let key = certificate.key_hash();
    let list = inventory.last_list(&key);
    let revoked = inventory.revocations_of(&key);
    let is_new = |at: UnixTime| list.is_none_or(|list| at > list.at);
    Ok(AuthorityData {
        file: files.cert.clone(),
        kind,
        subject: certificate.subject.clone(),
        key_type: certificate.public_key.key_type().to_string(),
        key_hash: certificate.key_hash().to_string(),
        serial: certificate.serial.to_string(),
        expires_at: certificate.not_after.to_string(),
        key: key_file,
        key_uri,
        last_crl_number: list.map(|list| list.number),
        next_crl_due: list.map(|list| list.next_update.to_string()),
        crl_overdue: list.is_some_and(|list| list.next_update < now && inventory.is_trusted(&key)),
        revoked_unlisted: revoked.iter().filter(|revoked| is_new(revoked.at)).count() as u64,
        not_after: certificate.not_after,
    })
}

fn report_text(report: &Report, named: &Path, now: UnixTime) -> String {
    let rows = report.authorities.iter().map(|ca| {
        let key = match ca.key {
            "absent" => "key not here",
            "encrypted" => "key here, encrypted",
            "present" => "key here",
            _ => ca.key_uri.as_deref().unwrap_or("key unreadable"),
        };
        vec![
            ca.file.clone(),
            if ca.kind == "issuer" { "intermediate" } else { ca.kind }.to_owned(),
            ca.subject.clone(),
            ca.key_type.clone(),
            ca.not_after.relative_to(now),
            if ca.key_uri.is_some() { format!("{key}, not checked") } else { key.to_owned() },
        ]
    });
    let verdict = if needs_attention(report, now) { "needs attention" } else { "healthy" };
    let mut text = format!("{verdict}: {} · {}\n\n", report.directory, report.layout);
    text.push_str(&table(&["FILE", "WHAT", "SUBJECT", "KEY", "EXPIRES", "KEY FILE"], rows));
    let ca = in_shell(named);
    let mut facts = vec![format!("{} valid", thousands(report.valid))];
    for (number, what) in [
        (report.expired, "expired"),
        (report.revoked, "revoked"),
        (report.ending_within_30_days, "expire within 30 d → certus cert check"),
    ] {
        if number > 0 {
            facts.push(format!("{} {what}", thousands(number)));
        }
    }
    text.push_str(&format!("\n\nissued  {}: {}", count(report.issued, "certificate"), facts.join(", ")));
    if let Some(phase) = report.rotation {
        text.push_str(&format!("\nroot    rotation in progress: {phase} → certus ca rotate --ca {ca}"));
    }
    for (index, line) in dependents::text_lines(&report.dependents, named).iter().enumerate() {
        text.push_str(&format!("\n{:<6}  {line}", if index == 0 { "old CA" } else { "" }));
    }
    let overdue: Vec<&str> =
        report.authorities.iter().filter(|ca| ca.crl_overdue).map(|ca| ca.file.as_str()).collect();
    let unlisted: u64 = report.authorities.iter().map(|ca| ca.revoked_unlisted).sum();
    if !overdue.is_empty() {
        let files = overdue.join(", ");
        text.push_str(&format!("\nCRL     the CRL of {files} is overdue → certus ca crl --ca {ca}"));
    } else if unlisted > 0 {
        let certs = count(unlisted, "certificate");
        text.push_str(&format!("\nCRL     {certs} revoked and not on a CRL yet → certus ca crl --ca {ca}"));
    }
    text
}

/// Returns whether anything has expired or expires soon, or a key, a CRL or a rotation needs work.
fn needs_attention(report: &Report, now: UnixTime) -> bool {
    let soon = now.plus(certus_pki::Lifetime::from_days(SOON_DAYS));
    let has_problem = |ca: &AuthorityData| {
        ca.not_after < soon || ca.key == "unreadable" || ca.crl_overdue || ca.revoked_unlisted > 0
    };
    report.expired + report.ending_within_30_days > 0
        || report.rotation.is_some()
        || !report.dependents.is_empty()
        || report.authorities.iter().any(has_problem)
}
