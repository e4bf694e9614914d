//! `certus cert check`: finds certificates that expire soon, in a CA directory, in files and on servers.
//! Exits with 3 if it finds one.
//!
//! An object that cannot be checked is listed with the reason, and does not stop the others.

mod directory;

use std::path::Path;

use certus_cadir::{Access, CaDir, CaDirError, CertStatus, Inventory, LatestCrl};
use certus_checks::probe::{self, ServerInfo, Target};
use certus_cli::args::CertCheck;
use certus_cli::context::Context;
use certus_cli::files::{ca_dir, secret};
use certus_cli::output::format::{self, DiagnosticData, diagnostic_line};
use certus_cli::output::terminal::{Exit, count, table, thousands};
use certus_pki::cert::CertificateError;
use certus_pki::crl::Crl;
use certus_pki::inspect::Details;
use certus_pki::key::Passphrase;
use certus_pki::pem::{self, PemError};
use certus_pki::reader::Contents;
use certus_pki::renewal::overdue_at;
use certus_pki::{Diagnostic, Explain, Lifetime, UnixTime, error_code};
use futures_util::future::join_all;
use serde::Serialize;

use crate::commands::ca::dependents::{self, Dependent};

/// Certificates that are shown, those that expire first; `--json` has all.
const SHOWN_MAX: usize = 100;

/// Limit of parallel connections: a list with some offline servers takes seconds, not minutes.
const SERVERS_AT_ONCE: usize = 16;

#[derive(Serialize)]
struct Report {
    checked: u64,
    near: Vec<Expiring>,
    failed: Vec<Failed>,
    skipped: Vec<String>,
    /// CRLs past their `nextUpdate`. Verifiers then reject every certificate.
    overdue_crls: Vec<OverdueCrl>,
    /// Certificates that depend on a CA that was replaced.
    dependents: Vec<Dependent>,
}

#[derive(Serialize)]
struct OverdueCrl {
    file: String,
    issuer: String,
    next_update: String,
}

/// A certificate that expires soon.
#[derive(Serialize)]
struct Expiring {
    place: String,
    name: String,
    serial: String,
    expires_at: String,
    expired: bool,
    #[serde(skip)]
    not_after: UnixTime,
    #[serde(skip)]
    state: &'static str,
}

impl Expiring {
    fn state(not_after: UnixTime, now: UnixTime) -> &'static str {
        if not_after < now { "expired" } else { "expires soon" }
    }
}

/// An object that could not be checked.
#[derive(Serialize)]
struct Failed {
    place: String,
    why: DiagnosticData,
    #[serde(skip)]
    diagnostic: Diagnostic,
}

/// The condition for a report.
#[derive(Clone, Copy)]
enum Limit {
    Before(UnixTime),
    Due(UnixTime),
}

impl Limit {
    fn matches(self, from: UnixTime, not_after: UnixTime) -> bool {
        match self {
            Limit::Before(limit) => not_after < limit,
            Limit::Due(now) => overdue_at(from, not_after) < now,
        }
    }
}

pub(crate) async fn run(context: &Context, check: CertCheck) -> Result<Exit, Diagnostic> {
    let now = format::now();
    let within = check.within.unwrap_or(Lifetime::from_days(check.days));
    let limit = if check.due { Limit::Due(now) } else { Limit::Before(now.plus(within)) };
    let passphrase = check.ca_args.passphrase_file.as_deref().map(secret::passphrase_to_open).transpose()?;
    let mut state = ExpiryCheck {
        limit,
        now,
        passphrase,
        checked: 0,
        near: Vec::new(),
        failed: Vec::new(),
        skipped: Vec::new(),
        overdue_crls: Vec::new(),
        dependents: Vec::new(),
        advice: Vec::new(),
    };
    if check.objects.is_empty() {
        let ca = ca_dir::ca_path(&check.ca_args, None);
        let named = ca_dir::given_dir(&check.ca_args);
        let dir = ca_dir::open(&check.ca_args, None, Access::Read);
        let dir = dir.map_err(|why| ca_dir::with_cluster_command(why, "certus cert list --expiring 30d"))?;
        state.authority(&dir, &named, &ca)?;
    }
    let mut servers = Vec::new();
    for object in &check.objects {
        match Target::of(object, &check.server) {
            Ok(Some(target)) => servers.push(target),
            Ok(None) => state.path(Path::new(object)),
            // The part after the scheme may be a secret.
            Err(diagnostic) => {
                state.fail(&format!("{}://…", object.split("://").next().unwrap_or_default()), diagnostic)
            }
        }
    }
    for some in servers.chunks(SERVERS_AT_ONCE) {
        for (place, served) in join_all(some.iter().map(probe::fetch_each)).await.into_iter().flatten() {
            match served {
                Ok(served) => state.server(&place, served),
                Err(diagnostic) => state.fail(&place, diagnostic),
            }
        }
    }
    state.report(context, &check)
}

struct ExpiryCheck {
    limit: Limit,
    now: UnixTime,
    passphrase: Option<Passphrase>,
    checked: u64,
    near: Vec<Expiring>,
    failed: Vec<Failed>,
    /// Readable files without anything that expires: keys, requests.
    skipped: Vec<String>,
    overdue_crls: Vec<OverdueCrl>,
    dependents: Vec<Dependent>,
    /// Advice about overdue CRLs and dependent certificates.
    advice: Vec<String>,
}

impl ExpiryCheck {
    fn report(self, context: &Context, check: &CertCheck) -> Result<Exit, Diagnostic> {
        let ExpiryCheck {
            checked, mut near, mut failed, skipped, now, overdue_crls, dependents, advice, ..
        } = self;
        let is_nothing = checked == 0 && near.is_empty() && overdue_crls.is_empty();
        // If there is a single object and it failed, its error is the result.
        if is_nothing && failed.len() == 1 && skipped.is_empty() {
            return Err(failed.remove(0).diagnostic);
        }
        if is_nothing && failed.is_empty() && !skipped.is_empty() {
            return Err(CertificateError::None.explain().fact("looked at", skipped.join(", ")));
        }
        near.sort_by_key(|near| near.not_after);
        let report = Report { checked, near, failed, skipped, overdue_crls, dependents };
        context.terminal.report(&report, || {
            std::iter::once(report_text(&report, check, now)).chain(advice).collect::<Vec<_>>().join("\n")
        });
        let is_well = report.near.is_empty()
            && report.overdue_crls.is_empty()
            && !report.dependents.iter().any(Dependent::is_untrusted);
        Ok(match (report.failed.is_empty(), is_well) {
            (false, _) => Exit::Failed,
            (true, false) => Exit::Problems,
            (true, true) => Exit::Done,
        })
    }

    fn fail(&mut self, place: &str, diagnostic: Diagnostic) {
        self.failed.push(Failed {
            place: place.to_owned(),
            why: DiagnosticData::from(&diagnostic),
            diagnostic,
        });
    }

    /// Checks a CA directory, a directory of certificates, or a file.
    fn path(&mut self, path: &Path) {
        if !path.is_dir() {
            return self.file(path);
        }
        let done = match CaDir::open(path, Access::Read) {
            Ok(dir) => self.authority(&dir, path, path),
            Err(CaDirError::NoCa { .. }) => {
                self.directory(path);
                Ok(())
            }
            Err(error) => Err(error.explain()),
        };
        if let Err(diagnostic) = done {
            self.fail(&path.display().to_string(), diagnostic);
        }
    }

    /// Checks a CA directory by its ledger; reads only the certificates of the CAs.
    fn authority(&mut self, dir: &CaDir, named: &Path, ca: &Path) -> Result<(), Diagnostic> {
        let inventory = dir.inventory()?;
        self.replaced_and_overdue(dir, &inventory, ca);
        let is_due = matches!(self.limit, Limit::Due(_));
        // `--due` lists what `cert renew` renews, and that command does not renew CAs.
        if !is_due {
            let issuers = dir.issuers().into_iter().map(|(_, files)| files.cert);
            for file in std::iter::once(dir.root_files().cert).chain(issuers) {
                let all = dir.certificates(&file)?;
                let place = named.join(&file).display().to_string();
                self.certificates(&place, all.first().and_then(|certificate| certificate.details().ok()));
            }
        }
        let issued = if is_due { inventory.renewable(self.now) } else { inventory.statuses(self.now) };
        for (issued, standing) in issued {
            if !standing.is_in_use() && standing != CertStatus::Expired {
                continue;
            }
            self.checked += 1;
            let is_near = match self.limit {
                Limit::Due(now) => Inventory::is_due(issued, standing, now),
                limit => limit.matches(issued.at, issued.not_after),
            };
            if is_near {
                let place =
                    if issued.file.is_empty() { issued.serial.to_string() } else { issued.file.clone() };
                self.near.push(Expiring {
                    place: named.join(place).display().to_string(),
                    name: issued.name.clone(),
                    serial: issued.serial.to_string(),
                    expires_at: issued.not_after.to_string(),
                    expired: issued.not_after < self.now,
                    not_after: issued.not_after,
                    state: match standing {
                        CertStatus::OldCa => "old root",
                        CertStatus::Untrusted => "untrusted",
                        _ => Expiring::state(issued.not_after, self.now),
                    },
                });
            }
        }
        Ok(())
    }

    /// Reports dependent certificates and overdue CRLs of a CA directory.
    fn replaced_and_overdue(&mut self, dir: &CaDir, inventory: &Inventory, ca: &Path) {
        let now = self.now;
        let dependents = dependents::of(inventory, now);
        self.advice.extend(dependents::text_lines(&dependents, ca));
        self.dependents.extend(dependents);
        let lists = dir.latest_crls(inventory).into_iter().filter(|list| list.next_update < now);
        let before = self.overdue_crls.len();
        for LatestCrl { ca: issuer, file, next_update } in lists {
            let since = next_update.relative_to(now);
            self.advice.push(format!(
                "{file} is overdue since {since}: applications that check this CRL reject every certificate"
            ));
            let next_update = next_update.to_string();
            self.overdue_crls.push(OverdueCrl { file, issuer: issuer.subject, next_update });
        }
        if self.overdue_crls.len() > before {
            self.advice.push(format!("→ certus ca crl --ca {}", certus_client::files::in_shell(ca)));
        }
    }

    fn file(&mut self, path: &Path) {
        let place = certus_cli::input::display_path(path);
        match certus_cli::input::contents(path, self.passphrase.as_ref()) {
            Ok(contents) => self.contents(&place, contents),
            Err(diagnostic) => match probe::with_https_port(&place).filter(|_| !path.exists()) {
                Some(address) => self.fail(&place, diagnostic.hint(format!("for a server, use {address}"))),
                None => self.fail(&place, diagnostic),
            },
        }
    }

    fn contents(&mut self, place: &str, contents: Contents) {
        let mut ends = false;
        let mut certificates = Vec::new();
        for block in &contents.blocks {
            let diagnostic = match block.label.as_str() {
                pem::CERTIFICATE => match Details::read(&block.der) {
                    Ok(details) => {
                        certificates.push(details);
                        None
                    }
                    Err(error) => Some(error.explain()),
                },
                pem::X509_CRL => match Crl::from_der(&block.der) {
                    Ok(list) => {
                        self.list(place, &list);
                        None
                    }
                    Err(error) => Some(error.explain()),
                },
                _ => continue,
            };
            ends = true;
            if let Some(diagnostic) = diagnostic {
                self.fail(place, diagnostic.fact("line", block.line));
            }
        }
        self.certificates(place, certificates);
        for block in contents.unusable {
            let has_end = block.label.contains("CERTIFICATE") && !block.label.contains("REQUEST");
            if has_end || block.label.contains("CRL") {
                ends = true;
                self.fail(place, block.why.fact("line", block.line));
            }
        }
        if let Some(line) = contents.cut_off {
            ends = true;
            self.fail(place, PemError::Unended { line }.explain());
        }
        if !ends {
            self.skipped.push(place.to_owned());
        }
    }

    fn server(&mut self, address: &str, served: ServerInfo) {
        self.certificates(address, served.chain);
        for diagnostic in served.unreadable {
            self.fail(address, diagnostic);
        }
    }

    fn certificates(&mut self, place: &str, certificates: impl IntoIterator<Item = Details>) {
        let certificates: Vec<Details> = certificates.into_iter().collect();
        // A file can contain the issuers too, but its owner only renews the leaf.
        let has_leaf = certificates.iter().any(|certificate| !certificate.is_ca);
        let leaf_alone = has_leaf && matches!(self.limit, Limit::Due(_));
        for certificate in certificates.into_iter().filter(|certificate| !leaf_alone || !certificate.is_ca) {
            let Some(not_after) = certificate.not_after else {
                let why = "the certificate has no valid expiry date";
                self.fail(place, Diagnostic::new(error_code::MALFORMED_CERTIFICATE, why));
                continue;
            };
            self.checked += 1;
            if self.limit.matches(certificate.not_before.unwrap_or(not_after), not_after) {
                self.near.push(Expiring {
                    place: place.to_owned(),
                    name: certificate.common_name().to_owned(),
                    serial: certificate.serial.clone(),
                    expires_at: not_after.to_string(),
                    expired: not_after < self.now,
                    not_after,
                    state: Expiring::state(not_after, self.now),
                });
            }
        }
    }

    /// Reports a CRL only after its `nextUpdate`, because CRLs are valid for just days. Verifiers may then reject every
    /// certificate.
    fn list(&mut self, place: &str, list: &Crl) {
        let Some(next_update) = list.next_update.filter(|next| *next < self.now) else { return };
        self.advice.push(format!(
            "{place} is overdue since {}: applications that check this CRL reject every certificate",
            next_update.relative_to(self.now)
        ));
        let file = place.to_owned();
        let issuer = list.issuer.to_string();
        self.overdue_crls.push(OverdueCrl { file, issuer, next_update: next_update.to_string() });
    }
}

fn report_text(report: &Report, check: &CertCheck, now: UnixTime) -> String {
    let when = match (check.due, check.within) {
        (true, _) => "past two thirds of its lifetime".to_owned(),
        (false, Some(within)) => format!("expiring within {within}"),
        (false, None) => format!("expiring within {} d", check.days),
    };
    let certs = count(report.checked, "certificate");
    let mut lines = Vec::new();
    if !report.near.is_empty() {
        let rows = report.near.iter().take(SHOWN_MAX).map(|near| {
            vec![
                near.name.clone(),
                near.place.clone(),
                near.not_after.relative_to(now),
                near.state.to_owned(),
            ]
        });
        lines.push(table(&["NAME", "WHERE", "EXPIRES", "STATE"], rows));
    }
    let more = report.near.len().saturating_sub(SHOWN_MAX);
    let more = if more > 0 { format!(", {} not shown", thousands(more as u64)) } else { String::new() };
    lines.insert(
        0,
        match report.near.len() {
            0 => format!("{certs} checked, none {when}{more}"),
            some => format!("{} of {certs} {when}{more}", thousands(some as u64)),
        },
    );
    if !report.skipped.is_empty() {
        lines.push(format!("{} without a certificate", count(report.skipped.len() as u64, "file")));
    }
    if !report.failed.is_empty() {
        lines.push(format!("{} could not be checked:", thousands(report.failed.len() as u64)));
        lines.extend(report.failed.iter().map(|failed| {
            let why = diagnostic_line(&failed.diagnostic);
            // Most messages contain the path or address.
            if failed.diagnostic.message.contains(&failed.place) {
                format!("  {why}")
            } else {
                format!("  {}: {why}", failed.place)
            }
        }));
    }
    lines.join("\n")
}
