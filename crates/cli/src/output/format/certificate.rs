//! Formats certificates of any kind, as text with labels and as data.

use certus_pki::inspect::{Details, KeyDetails, Unreadable};
use certus_pki::{Certificate, UnixTime};
use serde::Serialize;

/// A certificate as data.
#[derive(Serialize)]
pub struct CertificateData {
    subject: String,
    identity: Option<String>,
    serial: String,
    issuer: String,
    names: Vec<String>,
    all_names: Vec<String>,
    ca: bool,
    server: bool,
    client: bool,
    key_type: String,
    key_hash: String,
    key_accepted: bool,
    not_before: Option<String>,
    expires_at: Option<String>,
    fingerprint: String,
    version: u8,
    signature_algorithm: String,
    key_usage: Vec<&'static str>,
    purposes: Vec<String>,
    permitted_names: Vec<String>,
    excluded_names: Vec<String>,
    crl_urls: Vec<String>,
    ocsp_urls: Vec<String>,
    subject_key_id: Option<String>,
    authority_key_id: Option<String>,
    unreadable: Vec<UnreadableData>,
    #[serde(skip_serializing_if = "Option::is_none")]
    text: Option<String>,
}

/// An invalid part of a certificate, as data.
#[derive(Serialize)]
pub struct UnreadableData {
    part: String,
    why: String,
}

impl From<&Unreadable> for UnreadableData {
    fn from(unreadable: &Unreadable) -> UnreadableData {
        UnreadableData { part: unreadable.part.clone(), why: unreadable.why.clone() }
    }
}

impl CertificateData {
    /// Converts a parsed certificate.
    pub fn of(cert: &Certificate) -> CertificateData {
        let details = cert.details().expect("what was read as a certificate has the outline of one");
        CertificateData::of_details(&details, false)
    }

    /// Converts any certificate; adds its whole text if requested.
    pub fn of_details(cert: &Details, with_text: bool) -> CertificateData {
        let date = |date: Option<UnixTime>| date.map(|date| date.to_string());
        let constraints = &cert.constraints;
        CertificateData {
            subject: cert.subject.clone(),
            identity: cert.identity().map(|identity| identity.to_string()),
            serial: cert.serial.clone(),
            issuer: cert.issuer.clone(),
            names: cert.sans.iter().map(ToString::to_string).collect(),
            all_names: cert.names.clone(),
            ca: cert.is_ca,
            server: cert.usage.server,
            client: cert.usage.client,
            key_type: cert.key.kind.clone(),
            key_hash: cert.key.hash.to_string(),
            key_accepted: cert.key.is_accepted,
            not_before: date(cert.not_before),
            expires_at: date(cert.not_after),
            fingerprint: cert.fingerprint().to_string(),
            version: cert.version,
            signature_algorithm: cert.signature_algorithm.clone(),
            key_usage: cert.key_usage.clone(),
            purposes: cert.purposes.clone(),
            permitted_names: constraints.permitted.iter().map(ToString::to_string).collect(),
            excluded_names: constraints.excluded.iter().map(ToString::to_string).collect(),
            crl_urls: cert.crl_urls.clone(),
            ocsp_urls: cert.ocsp_urls.clone(),
            subject_key_id: cert.subject_key_id.clone(),
            authority_key_id: cert.authority_key_id.clone(),
            unreadable: cert.unreadable.iter().map(UnreadableData::from).collect(),
            text: with_text.then(|| cert.text()),
        }
    }
}

/// Formats a certificate as text, with one labelled line for each field.
pub fn certificate(cert: &Details, now: UnixTime) -> String {
    let title = Some(cert.common_name().to_owned()).filter(|name| !name.is_empty());
    let mut lines = vec![title.or_else(|| cert.uris.first().cloned()).unwrap_or_default()];
    let mut line = |label: &str, value: String| lines.push(format!("  {label:<11}  {value}"));
    let mut list = |label: &str, values: &[String]| {
        if !values.is_empty() {
            line(label, values.join(", "));
        }
    };
    list("identity", &cert.identity().map(|identity| identity.to_string()).into_iter().collect::<Vec<_>>());
    list("SANs", &names(cert));
    let constraints = &cert.constraints;
    list("permits", &constraints.permitted.iter().map(ToString::to_string).collect::<Vec<_>>());
    list("excludes", &constraints.excluded.iter().map(ToString::to_string).collect::<Vec<_>>());
    if cert.other_constraints > 0 {
        line("constrains", "other name types too: see --text".to_owned());
    }
    if cert.version != 3 {
        line(
            "version",
            format!("X.509 version {}: TLS libraries reject it; issue it again as version 3", cert.version),
        );
    }
    line("for", purpose(cert));
    if !cert.key_usage.is_empty() {
        line("key usage", cert.key_usage.join(", "));
    }
    line("serial", cert.serial.clone());
    line("issued by", cert.issuer.clone());
    line("signed with", cert.signature_algorithm.clone());
    line("key", key_text(&cert.key));
    let date = |date: Option<UnixTime>| {
        date.map_or_else(|| "invalid".to_owned(), |date| format!("{date}, {}", date.relative_to(now)))
    };
    line("valid from", date(cert.not_before));
    let gone = if cert.not_after.is_some_and(|end| end < now) { "  (expired)" } else { "" };
    line("until", format!("{}{gone}", date(cert.not_after)));
    if !cert.crl_urls.is_empty() {
        line("CRL", cert.crl_urls.join(", "));
    }
    if !cert.ocsp_urls.is_empty() {
        line("ocsp", cert.ocsp_urls.join(", "));
    }
    line("fingerprint", format!("SHA-256 {}", cert.fingerprint()));
    for Unreadable { part, why } in &cert.unreadable {
        line("unreadable", format!("{part}: {why}"));
    }
    lines.join("\n")
}

/// Formats the type and hash of a key, and whether it is not accepted.
pub fn key_text(key: &KeyDetails) -> String {
    let refused = if key.is_accepted { "" } else { " (not accepted here)" };
    format!("{}{refused}, {}", key.kind, key.hash)
}

/// Returns the names without the prefixes `dns:` and `ip:`. The identity has its own line.
fn names(cert: &Details) -> Vec<String> {
    let identity = cert.identity().map(|identity| format!("uri:{identity}"));
    let others = cert.names.iter().filter(|name| Some(*name) != identity.as_ref());
    let plain = |name: &String| {
        let plain = name.strip_prefix("dns:").or_else(|| name.strip_prefix("ip:"));
        // Invalid names keep their prefix.
        plain.filter(|plain| !plain.ends_with(')')).unwrap_or(name).to_owned()
    };
    others.map(plain).collect()
}

fn purpose(cert: &Details) -> String {
    if cert.is_ca {
        return match cert.path_len {
            Some(0) => "signing leaf certificates (a CA, path length 0)".to_owned(),
            Some(below) => format!("signing certificates (a CA, path length {below})"),
            None => "signing certificates (a CA)".to_owned(),
        };
    }
    match (cert.usage.server, cert.usage.client) {
        (true, true) => "servers and clients".to_owned(),
        (true, false) => "servers only".to_owned(),
        (false, true) => "clients only".to_owned(),
        (false, false) if cert.purposes.is_empty() => "neither TLS servers nor clients".to_owned(),
        (false, false) => format!("neither TLS servers nor clients, but {}", cert.purposes.join(", ")),
    }
}
