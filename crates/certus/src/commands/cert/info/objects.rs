//! `certus cert info` for files and servers: certificates, requests, revocation lists, keys, containers.
//!
//! One unreadable object does not hide the others.

use std::path::Path;

use certus_checks::probe::{self, Target};
use certus_cli::args::Info;
use certus_cli::context::Context;
use certus_cli::files::secret;
use certus_cli::output::format::{self, CertificateData, DiagnosticData, diagnostic_line};
use certus_cli::output::terminal::{Exit, count};
use certus_pki::crl::Crl;
use certus_pki::inspect::{Details, KeyDetails, PrivateKeyDetails, RequestDetails};
use certus_pki::key::{KeyError, Passphrase};
use certus_pki::pem::{self, Block, PemError};
use certus_pki::reader::Contents;
use certus_pki::{Diagnostic, Explain, UnixTime, error_code};
use serde::Serialize;

use crate::commands::csr::info::{self, RequestData};
use crate::commands::key::info::KeyData;

/// Entries of a revocation list that are shown; `--json` has all.
const ENTRIES_SHOWN_MAX: usize = 20;

#[derive(Default, Serialize)]
struct Report {
    certificates: Vec<CertificateData>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    requests: Vec<RequestData>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    revocation_lists: Vec<ListData>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    keys: Vec<KeyData>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    unreadable: Vec<UnreadableObject>,
    #[serde(skip_serializing_if = "Option::is_none")]
    server: Option<ServerData>,
    /// The addresses of the server's name that serve other certificates than the first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    other_servers: Vec<ServerData>,
}

#[derive(Serialize)]
struct UnreadableObject {
    label: String,
    line: usize,
    why: DiagnosticData,
}

#[derive(Clone, Serialize)]
struct ServerData {
    address: String,
    version: String,
    suite: String,
    asks_for_client_certificate: bool,
    client_authorities: Vec<String>,
    chain_expires_at: Option<String>,
    chain_length: usize,
}

#[derive(Serialize)]
struct ListData {
    issuer: String,
    number: Option<String>,
    this_update: String,
    next_update: Option<String>,
    signature_algorithm: String,
    revoked: Vec<RevokedData>,
}

#[derive(Serialize)]
struct RevokedData {
    serial: String,
    revoked_at: String,
    reason: &'static str,
}

/// One object of a file.
enum Object {
    Certificate(Box<Details>),
    Request(Box<RequestDetails>),
    List(Box<Crl>),
    Key {
        key: PrivateKeyDetails,
        file: String,
    },
    /// A server, whose certificates follow.
    Server(String, ServerData),
    /// An object of a known type that is not parsed.
    Other(String),
    /// `fails` is set if the file is damaged. An unsupported key next to a certificate is no damage.
    Unreadable {
        label: String,
        line: usize,
        why: Diagnostic,
        fails: bool,
    },
}

/// Shows the content of a file.
pub(crate) fn file(context: &Context, path: &Path, info: &Info) -> Result<Exit, Diagnostic> {
    let passphrase = info.ca_args.passphrase_file.as_deref().map(secret::passphrase_to_open).transpose()?;
    let contents = certus_cli::input::contents(path, passphrase.as_ref())?;
    let mut objects = objects(contents, passphrase.as_ref(), path);
    let is_shown = |object: &Object| !matches!(object, Object::Unreadable { .. });
    if !objects.iter().any(is_shown) {
        let why = objects.into_iter().find_map(|object| match object {
            Object::Unreadable { why, line, .. } => Some(why.fact("line", line)),
            _ => None,
        });
        return Err(why.unwrap_or_else(nothing_known).fact("file", certus_cli::input::display_path(path)));
    }
    add_key(&mut objects, info, passphrase.as_ref())?;
    Ok(show(context, &objects, info))
}

/// Shows the chains of a server's addresses, and what each requests from clients.
pub(crate) async fn server(context: &Context, target: &Target, info: &Info) -> Result<Exit, Diagnostic> {
    let (mut objects, mut failed) = (Vec::new(), Vec::new());
    for (place, served) in probe::fetch_each(target).await {
        match served {
            Ok(served) => objects.extend(objects_of_server(&place, served)),
            Err(why) => failed.push((place, why)),
        }
    }
    if objects.is_empty() && !failed.is_empty() {
        return Err(failed.remove(0).1);
    }
    objects.extend(failed.into_iter().map(|(label, why)| Object::Unreadable {
        label,
        line: 0,
        why,
        fails: true,
    }));
    let passphrase = info.ca_args.passphrase_file.as_deref().map(secret::passphrase_to_open).transpose()?;
    add_key(&mut objects, info, passphrase.as_ref())?;
    Ok(show(context, &objects, info))
}

fn objects_of_server(address: &str, served: probe::ServerInfo) -> Vec<Object> {
    let client_auth = match &served.client_authorities {
        None => "no client certificate".to_owned(),
        Some(names) if names.is_empty() => "a client certificate from any CA".to_owned(),
        Some(names) => format!("a client certificate from {}", names.join(", or from ")),
    };
    let parts = format!(
        "{address}   {}, {}\n  {:<11}  {client_auth}\n  {:<11}  {}; not verified: use `certus cert verify`",
        served.version,
        served.suite,
        "requests",
        "serves",
        count(served.chain.len() as u64, "certificate"),
    );
    let data = ServerData {
        address: address.to_owned(),
        chain_length: served.chain.len(),
        version: served.version,
        suite: served.suite,
        asks_for_client_certificate: served.client_authorities.is_some(),
        client_authorities: served.client_authorities.unwrap_or_default(),
        chain_expires_at: probe::earliest_expiry(&served.chain).map(|end| end.to_string()),
    };
    let mut objects = vec![Object::Server(parts, data)];
    objects.extend(served.chain.into_iter().map(|certificate| Object::Certificate(Box::new(certificate))));
    objects.extend(served.unreadable.into_iter().map(|why| Object::Unreadable {
        label: pem::CERTIFICATE.to_owned(),
        line: 0,
        why,
        fails: true,
    }));
    objects
}

/// Returns the objects of a file, in order, and unreadable ones at the end.
fn objects(contents: Contents, passphrase: Option<&Passphrase>, path: &Path) -> Vec<Object> {
    let mut objects: Vec<Object> =
        contents.blocks.iter().filter_map(|block| object(block, passphrase, path)).collect();
    objects.extend(contents.unusable.into_iter().map(|block| Object::Unreadable {
        fails: ["CERTIFICATE", "CRL"].iter().any(|kind| block.label.contains(kind)),
        label: block.label,
        line: block.line,
        why: block.why,
    }));
    objects.extend(contents.cut_off.map(|line| Object::Unreadable {
        label: "the last block".to_owned(),
        line,
        why: PemError::Unended { line }.explain(),
        fails: true,
    }));
    objects
}

fn object(block: &Block, passphrase: Option<&Passphrase>, path: &Path) -> Option<Object> {
    let unreadable = |why: Diagnostic, fails| Object::Unreadable {
        label: block.label.clone(),
        line: block.line,
        why,
        fails,
    };
    Some(match block.label.as_str() {
        pem::CERTIFICATE => match Details::read(&block.der) {
            Ok(details) => Object::Certificate(Box::new(details)),
            Err(error) => unreadable(error.explain(), true),
        },
        pem::CERTIFICATE_REQUEST => match RequestDetails::read(&block.der) {
            Ok(details) => Object::Request(Box::new(details)),
            Err(error) => unreadable(error.explain(), true),
        },
        pem::X509_CRL => match Crl::from_der(&block.der) {
            Ok(list) => Object::List(Box::new(list)),
            Err(error) => unreadable(error.explain(), true),
        },
        label if label.ends_with(pem::PRIVATE_KEY) => match PrivateKeyDetails::of_block(block, passphrase) {
            Ok(key) => Object::Key { key, file: certus_cli::input::display_path(path) },
            Err(error) => {
                let other_form = matches!(error, KeyError::Form { .. } | KeyError::Encryption { .. });
                unreadable(error.explain(), !other_form)
            }
        },
        // openssl writes this before an elliptic-curve key.
        "EC PARAMETERS" => return None,
        label => Object::Other(match KeyDetails::of_block(block) {
            Some(key) => format!("public key  {}, SHA-256 {}", key.kind, key.hash),
            None => format!("{label} (not parsed)"),
        }),
    })
}

/// Adds the key of `--key`, to compare it with the certificates.
fn add_key(
    objects: &mut Vec<Object>,
    info: &Info,
    passphrase: Option<&Passphrase>,
) -> Result<(), Diagnostic> {
    let Some(path) = &info.key else { return Ok(()) };
    let diagnostic = |error: KeyError| error.explain().fact("file", certus_cli::input::display_path(path));
    let contents = certus_cli::input::contents(path, passphrase)?;
    let keys: Vec<_> =
        contents.blocks.iter().filter(|block| block.label.ends_with(pem::PRIVATE_KEY)).collect();
    let [block] = keys[..] else {
        let unusable = contents.unusable.into_iter().find(|block| block.label.ends_with(pem::PRIVATE_KEY));
        let came = keys.len();
        return Err(unusable
            .filter(|_| came == 0)
            .map_or_else(|| diagnostic(KeyError::NotOne { came }), |block| block.why));
    };
    let key = PrivateKeyDetails::of_block(block, passphrase).map_err(diagnostic)?;
    if key.kind.is_none() {
        return Err(diagnostic(KeyError::PassphraseNeeded));
    }
    objects.push(Object::Key { key, file: certus_cli::input::display_path(path) });
    Ok(())
}

/// Prints the objects. The exit code reports damage, and a key of `--key` that does not match.
fn show(context: &Context, objects: &[Object], info: &Info) -> Exit {
    let now = format::now();
    let certificates = objects.iter().filter_map(|object| match object {
        Object::Certificate(details) => Some(details.as_ref()),
        _ => None,
    });
    let certificates: Vec<&Details> = certificates.collect();
    let mut report = Report::default();
    let mut parts = Vec::new();
    let mut is_damaged = false;
    for object in objects {
        match object {
            Object::Certificate(details) => {
                parts.push(if info.text { details.text() } else { format::certificate(details, now) });
                report
                    .certificates
                    .push(CertificateData::of_details(details, super::has_text_field(context, info)));
            }
            Object::Request(details) => {
                parts.push(info::report_text(details));
                report.requests.push(RequestData::of(details));
            }
            Object::List(list) => {
                parts.push(crl_text(list, now));
                report.revocation_lists.push(ListData::of(list));
            }
            Object::Key { key, file } => {
                let data = KeyData::of(key, file.clone(), &certificates);
                parts.push(data.text());
                report.keys.push(data);
            }
            Object::Server(text, data) => {
                parts.push(text.clone());
                match report.server {
                    None => report.server = Some(data.clone()),
                    Some(_) => report.other_servers.push(data.clone()),
                }
            }
            Object::Other(text) => parts.push(text.clone()),
            Object::Unreadable { label, line, why, fails } => {
                is_damaged |= fails;
                let verdict = if label.contains(" at ") { "could not be read" } else { "is invalid" };
                let place = if *line > 0 { format!(" on line {line}") } else { String::new() };
                parts.push(format!("{label}{place} {verdict}\n  {:<11}  {}", "why", diagnostic_line(why)));
                let why = DiagnosticData::from(why);
                report.unreadable.push(UnreadableObject { label: label.clone(), line: *line, why });
            }
        }
    }
    let is_key_mismatch =
        info.key.is_some() && report.keys.last().is_some_and(KeyData::matches_no_certificate);
    context.terminal.report(&report, || parts.join("\n\n"));
    match (is_damaged, is_key_mismatch) {
        (true, _) => Exit::Failed,
        (false, true) => Exit::Problems,
        (false, false) => Exit::Done,
    }
}

fn crl_text(list: &Crl, now: UnixTime) -> String {
    let mut lines = vec![format!("CRL of {}", list.issuer)];
    let mut line = |label: &str, value: String| lines.push(format!("  {label:<11}  {value}"));
    line("number", list.number.clone().unwrap_or_else(|| "none".to_owned()));
    line("made", format!("{}, {}", list.this_update, list.this_update.relative_to(now)));
    match list.next_update {
        Some(next) => {
            let overdue = if next < now {
                "  (overdue: applications that check it may reject every certificate)"
            } else {
                ""
            };
            line("next due", format!("{next}, {}{overdue}", next.relative_to(now)));
        }
        None => line("next due", "not stated".to_owned()),
    }
    line("signed with", list.signature_algorithm());
    line("revoked", count(list.entries().len() as u64, "certificate"));
    for entry in list.entries().take(ENTRIES_SHOWN_MAX) {
        line("", format!("{}  {}  {}", entry.serial, entry.at, entry.reason));
    }
    lines.join("\n")
}

impl ListData {
    fn of(list: &Crl) -> ListData {
        ListData {
            issuer: list.issuer.to_string(),
            number: list.number.clone(),
            this_update: list.this_update.to_string(),
            next_update: list.next_update.map(|next| next.to_string()),
            signature_algorithm: list.signature_algorithm(),
            revoked: list
                .entries()
                .map(|entry| RevokedData {
                    serial: entry.serial.to_string(),
                    revoked_at: entry.at.to_string(),
                    reason: entry.reason.as_str(),
                })
                .collect(),
        }
    }
}

fn nothing_known() -> Diagnostic {
    Diagnostic::new(error_code::BAD_ENCODING, "the file has no supported content")
        .compared("a certificate, request, CRL, key or PKCS#12 container", "something else")
}
