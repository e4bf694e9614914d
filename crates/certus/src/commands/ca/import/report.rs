//! The report of `certus ca import`: what it imported, what it skipped, and the next steps.

use certus_cadir::{Imported, ImportedCa, KeyState, Origin, Tool, may_sign_lists};
use certus_cli::args::CaImport;
use certus_cli::files::ca_dir::ADOPTED;
use certus_cli::output::format;
use certus_cli::output::terminal::{count, thousands};
use certus_client::files::in_shell;
use certus_pki::{Lifetime, UnixTime};
use serde::Serialize;

use crate::commands::ca::crl::DEFAULT_LIFETIME;

/// The limit of certificates that the text names.
const SHOWN_MAX: usize = 5;

#[derive(Serialize)]
pub(super) struct Report {
    source: String,
    tool: &'static str,
    directory: String,
    dry_run: bool,
    authorities: Vec<Authority>,
    certificates: u64,
    new_certificates: u64,
    /// Certificates that are in the source's database, but have no file.
    without_file: u64,
    revoked: u64,
    new_revoked: u64,
    /// Revocations that are in none of the source's CRLs.
    revoked_unlisted: u64,
    /// Revocations of which only the serial number is known.
    revoked_without_certificate: u64,
    /// Valid certificates without alternative names.
    without_names: u64,
    /// The common names of the first certificates without alternative names.
    common_names: Vec<String>,
    /// Where the revocations of each CA came from.
    revocations_from: Vec<OriginData>,
    left_out: Vec<String>,
    notes: Vec<String>,
    next: Vec<String>,
}

#[derive(Serialize)]
struct Authority {
    file: String,
    subject: String,
    key_hash: String,
    expires_at: String,
    /// `present`, `encrypted` or `absent`.
    key: &'static str,
    /// True if the import has created this CA.
    created: bool,
    #[serde(skip)]
    until: String,
}

#[derive(Serialize)]
struct OriginData {
    subject: String,
    key_hash: String,
    from: Vec<String>,
    /// Why the CA may have revoked more. The user has accepted it.
    unknown: Option<String>,
}

impl OriginData {
    fn of(origin: &Origin) -> OriginData {
        OriginData {
            subject: origin.subject.clone(),
            key_hash: origin.key_hash.to_string(),
            from: origin.from.clone(),
            unknown: origin.gap.as_ref().map(|gap| gap.why.clone()),
        }
    }

    fn text(&self, shares_name: bool) -> String {
        let key = if shares_name { format!(" (key {})", &self.key_hash[..8]) } else { String::new() };
        let unknown = self.unknown.iter().map(|why| format!("UNKNOWN, as accepted: {why}"));
        let parts: Vec<String> = self.from.iter().cloned().chain(unknown).collect();
        format!("{}{key}: {}", self.subject, parts.join("; "))
    }
}

impl Report {
    pub(super) fn of(import: &CaImport, tool: Tool, imported: Imported, now: UnixTime) -> Report {
        let authority = |ImportedCa { certificate, file, key, is_created, .. }: &ImportedCa| Authority {
            file: import.output_dir.join(file).display().to_string(),
            subject: certificate.subject.clone(),
            key_hash: certificate.key_hash().to_string(),
            expires_at: certificate.not_after.to_string(),
            key: match key {
                KeyState::Present => "present",
                KeyState::Encrypted => "encrypted",
                KeyState::Absent => "absent",
            },
            created: *is_created,
            until: format::expiry(certificate.not_after, now),
        };
        Report {
            source: import.source.display().to_string(),
            tool: tool.as_str(),
            directory: import.output_dir.display().to_string(),
            dry_run: import.dry_run,
            authorities: imported.authorities.iter().map(authority).collect(),
            certificates: imported.certificates as u64,
            new_certificates: imported.new_certificates as u64,
            without_file: imported.without_file as u64,
            revoked: imported.revoked as u64,
            new_revoked: imported.new_revoked as u64,
            revoked_unlisted: imported.unlisted as u64,
            revoked_without_certificate: imported.only_listed as u64,
            without_names: imported.without_names as u64,
            common_names: imported.first_without_names.iter().map(|cert| cert.name.clone()).collect(),
            revocations_from: imported.origins.iter().map(OriginData::of).collect(),
            notes: notes(tool, &imported, now),
            next: next(import, tool, &imported),
            left_out: imported.left_out,
        }
    }

    pub(super) fn text(&self) -> String {
        let cas = self.authorities.iter().map(|ca| {
            let key = match ca.key {
                "absent" => "without its key",
                "encrypted" => "with its key, encrypted",
                _ => "with its key",
            };
            let created = if ca.created { "; new, because the last one is short-lived" } else { "" };
            format!("{}  {}, until {}, {key}{created}", ca.file, ca.subject, ca.until)
        });
        let with = |first: String, parts: &[(u64, &str)]| {
            let parts = parts.iter().filter(|(number, _)| *number > 0);
            parts.fold(first, |text, (number, what)| format!("{text}, {} {what}", thousands(*number)))
        };
        let certs = with(
            count(self.certificates, "certificate"),
            &[
                (self.certificates - self.new_certificates, "known already"),
                (self.without_file, "only in the database"),
            ],
        );
        let revoked = with(
            count(self.revoked, "revocation"),
            &[
                (self.revoked - self.new_revoked, "known already"),
                (self.revoked_unlisted, "on no CRL of the source"),
                (self.revoked_without_certificate, "known only by its serial number"),
            ],
        );
        let took = cas.chain([certs, revoked]).collect();
        let source = vec![format!("{}  {}", self.source, self.tool)];
        let all = &self.revocations_from;
        let shares_name =
            |one: &OriginData| all.iter().filter(|other| other.subject == one.subject).count() > 1;
        let origins = all.iter().map(|one| one.text(shares_name(one))).collect();
        let verb = if self.dry_run { "would import" } else { "imported" };
        let sections = [
            (verb, &took),
            ("source", &source),
            ("history", &origins),
            ("left out", &self.left_out),
            ("note", &self.notes),
            ("next", &self.next),
        ];
        let width = verb.len().max("left out".len());
        let lines = sections.into_iter().flat_map(|(word, lines)| {
            let words = std::iter::once(word).chain(std::iter::repeat(""));
            words.zip(lines).map(|(word, line)| format!("{word:<width$}  {line}"))
        });
        lines.collect::<Vec<_>>().join("\n")
    }
}

fn notes(tool: Tool, imported: &Imported, now: UnixTime) -> Vec<String> {
    let mut notes = Vec::new();
    if imported.is_adopted && imported.new_certificates + imported.new_revoked > 0 {
        notes.push(ADOPTED.to_owned());
    }
    match tool {
        Tool::Vault => notes.push(
            "Vault does not list the certificates of roles with no_store. An intermediate CA that was \
             revoked only in its own mount is on no CRL: to detect that, the Vault token needs `read` on \
             MOUNT/issuer/+"
                .to_owned(),
        ),
        Tool::Mkcert | Tool::Cfssl | Tool::StepCa | Tool::Files if imported.certificates == 0 => {
            notes
                .push("the source has no certificates: --certs DIR adds those that are elsewhere".to_owned());
        }
        _ => {}
    }
    if let Some(first) = imported.first_without_names.first() {
        let names: Vec<&str> =
            imported.first_without_names.iter().take(SHOWN_MAX).map(|cert| cert.name.as_str()).collect();
        let more = if imported.without_names > names.len() { ", …" } else { "" };
        notes.push(format!(
            "{} without a DNS name: {}{more}. A listener allows such a client with allow: 'cn:{}'",
            count(imported.without_names as u64, "valid certificate"),
            names.join(", "),
            first.name
        ));
    }
    notes.extend(ambiguities(imported));
    for ImportedCa { certificate, key, is_revoked, .. } in &imported.authorities {
        if *is_revoked {
            notes.push(format!("{} is revoked, and so is everything below it", certificate.subject));
        } else if certificate.not_after < now {
            notes.push(format!("{} has expired", certificate.subject));
        } else if *key != KeyState::Absent && !may_sign_lists(certificate) {
            notes.push(format!(
                "{} may not sign CRLs, so only a cluster can enforce its revocations",
                certificate.subject
            ));
        }
    }
    let days = imported
        .longest_list
        .map_or(0, |(start, end)| end.secs_since(start) / i64::from(Lifetime::from_days(1).secs()));
    if days > i64::from(DEFAULT_LIFETIME.secs() / Lifetime::from_days(1).secs()) {
        notes.push(format!(
            "new CRLs last {DEFAULT_LIFETIME} by default, not {days} days as before. Run `ca crl` from cron, because OpenVPN and nginx refuse every client once a CRL expires"
        ));
    }
    notes
}

/// Returns the notes on serial numbers and issuers that are not unique.
fn ambiguities(imported: &Imported) -> Vec<String> {
    let mut notes = Vec::new();
    if imported.sharing_serial > 0 {
        let names: Vec<&str> =
            imported.first_sharing_serial.iter().take(SHOWN_MAX).map(|cert| cert.name.as_str()).collect();
        let more = if imported.sharing_serial > names.len() { ", …" } else { "" };
        notes.push(format!(
            "certificates share a serial number, so revoking one revokes the others: {}{more}. certus cert \
             renew gives each its own",
            names.join(", ")
        ));
    }
    if !imported.only_in_copies.is_empty() {
        notes.push(format!(
            "revoked only in a copy of the database, and imported as revoked: {}",
            imported.only_in_copies.join(", ")
        ));
    }
    if !imported.revoked_renewals.is_empty() {
        notes.push(format!(
            "renewed here and revoked by the source, so the renewal is revoked too: {}",
            imported.revoked_renewals.join(", ")
        ));
    }
    if !imported.wrongly_revoked.is_empty() {
        notes.push(format!(
            "an earlier import has revoked what the source has not: {}. A revocation is final, so import into a new directory",
            imported.wrongly_revoked.join(", ")
        ));
    }
    if imported.at_several_cas > 0 {
        notes.push(format!(
            "for {} without a file, several CA keys may be the signer. Each certificate is recorded under \
             all of these keys, and so is its revocation",
            count(imported.at_several_cas as u64, "certificate")
        ));
    }
    let issuers: Vec<&ImportedCa> = imported
        .authorities
        .iter()
        .skip(1)
        .filter(|ca| ca.key != KeyState::Absent && !ca.is_created)
        .collect();
    if issuers.iter().any(|ca| ca.certificate.subject != issuers[0].certificate.subject) {
        notes.push(
            "there are several intermediates: choose one for a new certificate with --ca FILE. A \
            renewal keeps its intermediate"
                .to_owned(),
        );
    }
    notes
}

fn next(import: &CaImport, tool: Tool, imported: &Imported) -> Vec<String> {
    if import.dry_run {
        return vec!["nothing was written: run the command without --dry-run".to_owned()];
    }
    let dir = in_shell(&import.output_dir);
    let with_keys: Vec<&ImportedCa> =
        imported.authorities.iter().filter(|ca| ca.key != KeyState::Absent).collect();
    let mut steps = vec![
        "stop issuing and revoking with the old tool; if the old tool is used again, import again".to_owned(),
        format!("certus cert list --ca {dir} --all   shows the certificates; their keys were not copied"),
    ];
    let is_encrypted = with_keys.iter().any(|ca| ca.key == KeyState::Encrypted);
    let option = |name: &str| if is_encrypted { format!(" --{name} FILE") } else { String::new() };
    if with_keys.iter().any(|ca| may_sign_lists(&ca.certificate)) || with_keys.is_empty() && imported.had_key
    {
        steps.push(format!(
            "certus ca crl --ca {dir}{}   creates CRLs with all revocations",
            option("passphrase-file")
        ));
    } else if with_keys.is_empty() {
        let other = if tool == Tool::Vault { "" } else { "; or import again with --ca-key FILE" };
        steps.push(format!("certus ca request --output-dir {dir} --cn NAME   to issue here: the old CA signs the request{other}"));
    }
    if !imported.is_adopted {
        let passphrase = option("ca-passphrase-file");
        steps.push(format!("certus cluster init --name NAME --from-ca {dir}{passphrase}   starts a cluster with these certificates and revocations"));
    }
    steps
}
