//! The certificates that a command created, for its output.

use std::path::Path;

use certus_cadir::{CaDir, MadeAuthority, MadeLeaf, Role};
use certus_cli::context::Context;
use certus_cli::files::ca_dir::relative_to_given;
use certus_cli::files::output_file::Ending;
use certus_cli::output::format;
use certus_hsm::KeyUri;
use certus_pki::{Certificate, San, Subject};
use serde::Serialize;

/// The note about a root whose key is in hardware.
pub(crate) const NO_COPY: &str = "the root's key is only in its PKCS#11 token, and is lost with it: back the token up with the vendor's tool. A YubiHSM 2 backs up only keys whose URI had extractable=true";

/// A created certificate with its files, as data.
#[derive(Serialize)]
pub(crate) struct CreatedCertificate {
    pub(crate) kind: &'static str,
    pub(crate) name: String,
    pub(crate) file: String,
    pub(crate) key_file: Option<String>,
    /// The URI of a CA's key in a token. The key's file then only refers to it.
    #[serde(skip)]
    key_uri: Option<KeyUri>,
    pub(crate) names: Vec<String>,
    pub(crate) key_type: String,
    pub(crate) serial: String,
    pub(crate) expires_at: String,
    #[serde(skip)]
    until: String,
}

/// Converts a created CA to its report entry.
pub(crate) fn created_authority(ca: &MadeAuthority, dir: &CaDir, named: &Path) -> CreatedCertificate {
    let file = |name: &str| relative_to_given(&dir.file(name), dir, named).display().to_string();
    CreatedCertificate {
        kind: "ca",
        name: ca.certificate.common_name().to_owned(),
        file: file(&ca.files.cert),
        key_file: Some(file(&ca.files.key)),
        key_uri: dir.key_uri(&ca.files.key),
        names: Vec::new(),
        key_type: ca.certificate.public_key.key_type().to_string(),
        serial: ca.certificate.serial.to_string(),
        expires_at: ca.certificate.not_after.to_string(),
        until: format::expiry(ca.certificate.not_after, format::now()),
    }
}

/// Converts a created certificate to its report entry.
pub(crate) fn created_leaf(leaf: &MadeLeaf, dir: &CaDir, named: &Path) -> CreatedCertificate {
    let file = |path: &std::path::PathBuf| relative_to_given(path, dir, named).display().to_string();
    let cert_file = leaf.cert.as_ref().map(file).unwrap_or_default();
    created(&leaf.certificate, leaf.role, cert_file, leaf.key.as_ref().map(file))
}

/// Converts a certificate whose files are in no CA directory to its report entry.
pub(crate) fn created_elsewhere(
    certificate: &Certificate,
    role: Role,
    file: Option<&Path>,
    key_file: Option<&Path>,
) -> CreatedCertificate {
    let shown = |path: &Path| path.display().to_string();
    created(certificate, role, file.map(shown).unwrap_or_default(), key_file.map(shown))
}

fn created(
    certificate: &Certificate,
    role: Role,
    file: String,
    key_file: Option<String>,
) -> CreatedCertificate {
    // A name that is too long for a common name is only in the subject alternative names.
    let first = certificate.sans.first().filter(|_| certificate.subject.is_empty());
    // Parsing again costs as much as a signature, and servers have no addresses.
    let details = (role != Role::Server).then(|| certificate.details().ok()).flatten();
    let names = details.map(|details| details.names).unwrap_or_default();
    let emails = names.iter().filter_map(|name| name.strip_prefix("email:")).map(str::to_owned);
    CreatedCertificate {
        kind: role.as_str(),
        name: first.map_or_else(|| certificate.common_name().to_owned(), ToString::to_string),
        file,
        key_file,
        key_uri: None,
        names: certificate.sans.iter().map(ToString::to_string).chain(emails).collect(),
        key_type: certificate.public_key.key_type().to_string(),
        serial: certificate.serial.to_string(),
        expires_at: certificate.not_after.to_string(),
        until: format::expiry(certificate.not_after, format::now()),
    }
}

/// Formats one line for each file: `made  FILE  description, expiry`.
pub(crate) fn created_text(made: &[CreatedCertificate]) -> String {
    /// Of many files, the first ones show the pattern.
    const SHOWN_MAX: usize = 40;
    let width = made.iter().take(SHOWN_MAX).map(|made| made.file.chars().count()).max().unwrap_or(0);
    let mut lines = Vec::new();
    for (index, made) in made.iter().take(SHOWN_MAX).enumerate() {
        let word = if index == 0 { "made" } else { "" };
        let what = match made.kind {
            "ca" => {
                let key =
                    made.key_uri.as_ref().map(|uri| format!(", key {}", uri.location())).unwrap_or_default();
                format!("{}, CA, until {}{key}", made.key_type, made.until)
            }
            _ => {
                let others = made.names.iter().filter(|name| **name != made.name);
                let names: Vec<&str> =
                    std::iter::once(&made.name).chain(others).map(String::as_str).collect();
                format!("{}, until {}", names.join(", "), made.until)
            }
        };
        lines.push(format!("{word:<4}  {:<width$}  {what}", made.file));
    }
    if made.len() > SHOWN_MAX {
        lines.push(format!(
            "      and {} more",
            certus_cli::output::terminal::thousands((made.len() - SHOWN_MAX) as u64)
        ));
    }
    lines.join("\n")
}

/// Notes what users would not expect of new certificates: a shortened lifetime, a file without the issuers, or a name
/// that clients reject.
pub(crate) fn note_limits(context: &Context, leaves: &[MadeLeaf]) {
    if let Some(leaf) = leaves.iter().find(|leaf| leaf.shortened) {
        let end = leaf.certificate.not_after;
        context.terminal.note(&format!("shortened: the CA expires {end}, and no certificate can outlive it"));
    }
    if let Some(leaf) = leaves.iter().find(|leaf| leaf.has_excluded_name) {
        context.terminal.note(&format!(
            "OpenSSL rejects {}: it takes the common name for a DNS name, which the CA's name constraints \
             exclude; choose a name without a dot, or add a permitted one with --dns",
            leaf.certificate.common_name()
        ));
    }
    let is_too_long = |leaf: &MadeLeaf| {
        let certificate = &leaf.certificate;
        leaf.role == certus_cadir::Role::Server
            && certificate.not_after.secs_since(certificate.not_before) > APPLE_DAYS_MAX * 86_400
    };
    if leaves.iter().any(is_too_long) {
        context.terminal.note(&format!(
            "macOS and iOS reject a server's certificate that is valid for more than {APPLE_DAYS_MAX} days"
        ));
    }
    let is_alone = |leaf: &MadeLeaf| {
        leaf.cert.as_deref().and_then(Ending::of) == Some(Ending::Der)
            && leaf.chain != leaf.certificate.to_pem()
    };
    if leaves.iter().any(is_alone) {
        context.terminal.note(DER_LACKS_ISSUER);
    }
    note_wildcard(context, leaves.iter().flat_map(|leaf| &leaf.certificate.sans));
}

const APPLE_DAYS_MAX: i64 = 825;

pub(crate) const DER_LACKS_ISSUER: &str =
    "a DER file has only one certificate: clients also need the intermediate CA";

/// Notes a wildcard that clients reject.
pub(crate) fn note_wildcard<'a>(context: &Context, names: impl Iterator<Item = &'a San>) {
    let mut names = names.map(ToString::to_string);
    if let Some(name) = names.find(|name| name.strip_prefix("*.").is_some_and(|domain| !domain.contains('.')))
    {
        context.terminal.note(&format!(
            "browsers and curl reject {name}: a wildcard needs two labels after it, as in *.app{}",
            &name[1..]
        ));
    }
}

/// Notes a `--subject` that was probably written in the order of OpenSSL.
pub(crate) fn note_order(context: &Context, subject: Option<&Subject>) {
    if subject.is_some_and(Subject::seems_reversed) {
        context.terminal.note(
            "--subject has the reverse of the usual order; write CN=web,O=Example,C=DE, or in OpenSSL's order \
             /C=DE/O=Example/CN=web",
        );
    }
}
