//! The base URL of a cluster's CRLs, CA certificates and OCSP responder.

use std::fmt;
use std::str::FromStr;

use der::Decode;
use x509_cert::ext::pkix::CrlDistributionPoints;
use x509_cert::ext::pkix::name::{DistributionPointName, GeneralName};

use crate::base::hash::hex;
use crate::names::host_port::HostPort;
use crate::names::name::shown;
use crate::x509::cert::Certificate;

/// The plain HTTP base URL of a cluster's CRLs, CA certificates and OCSP responder.
///
/// The log and the state of a cluster contain it, so later versions must accept every address that this one accepts.
///
/// It cannot be HTTPS: the revocation check of the server's own certificate would need the same URL (RFC 5280
/// §8).
///
/// ```
/// use certus_pki::PublicUrl;
///
/// let url: PublicUrl = "http://ca.internal/".parse()?;
/// assert_eq!(url.to_string(), "http://ca.internal");
/// assert!("https://ca.internal".parse::<PublicUrl>().is_err());
/// # Ok::<(), certus_pki::public_url::PublicUrlError>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PublicUrl(String);

const SCHEME: &str = "http://";
/// The default port of HTTP.
const DEFAULT_PORT: &str = ":80";

impl PublicUrl {
    /// Derives the base URL from the CRL distribution point of a certificate. Returns `None` if there is none
    /// in this form.
    pub fn of(certificate: &Certificate) -> Option<PublicUrl> {
        let parsed = x509_cert::Certificate::from_der(&certificate.der).ok()?;
        let (_, points) = parsed.tbs_certificate().get_extension::<CrlDistributionPoints>().ok()??;
        let DistributionPointName::FullName(names) = points.0.first()?.distribution_point.as_ref()? else {
            return None;
        };
        let GeneralName::UniformResourceIdentifier(list) = names.first()? else { return None };
        let path = crl_path(certificate.authority_key_id.as_deref()?);
        list.as_str().strip_suffix(&path)?.parse().ok()
    }

    /// Returns the URL of a CA's CRL. CAs are identified by the key identifier in their certificate.
    pub fn crl(&self, ca_key_id: &[u8]) -> String {
        format!("{self}{}", crl_path(ca_key_id))
    }

    /// Returns the URL of a CA's certificate.
    pub fn ca_certificate(&self, ca_key_id: &[u8]) -> String {
        format!("{self}/ca/{}.crt", hex(ca_key_id))
    }

    /// Returns the URL for OCSP requests.
    pub fn ocsp(&self) -> String {
        format!("{self}/ocsp")
    }
}

fn crl_path(ca_key_id: &[u8]) -> String {
    format!("/crl/{}.crl", hex(ca_key_id))
}

impl FromStr for PublicUrl {
    type Err = PublicUrlError;

    fn from_str(text: &str) -> Result<PublicUrl, PublicUrlError> {
        if text.starts_with("https://") {
            return Err(PublicUrlError::Https);
        }
        let form = || PublicUrlError::Form { came: shown(text) };
        let authority = text.strip_prefix(SCHEME).ok_or_else(form)?;
        let authority = authority.strip_suffix('/').unwrap_or(authority);
        let address = authority.parse::<HostPort>().or_else(|_| format!("{authority}{DEFAULT_PORT}").parse());
        let address = address.ok().filter(HostPort::is_dialable).ok_or_else(form)?.to_string();
        Ok(PublicUrl(format!("{SCHEME}{}", address.strip_suffix(DEFAULT_PORT).unwrap_or(&address))))
    }
}

impl fmt::Display for PublicUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Text that is not the address at which a cluster can publish.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum PublicUrlError {
    /// The URL begins with `https://`.
    #[error("expected http://HOST, because applications fetch CRLs and OCSP responses over plain HTTP")]
    Https,
    /// The URL has another invalid form.
    #[error("`{came}` is not an address like http://ca.internal or http://ca.internal:7444")]
    Form {
        /// The text.
        came: String,
    },
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_has_one_form() {
        let form = |text: &str| text.parse::<PublicUrl>().map(|url| url.to_string());
        for (text, expected) in [
            ("http://ca.internal", "http://ca.internal"),
            ("http://ca.internal:80/", "http://ca.internal"),
            ("http://ca.internal:7444", "http://ca.internal:7444"),
            ("http://10.0.0.7:8080", "http://10.0.0.7:8080"),
            ("http://[2001:db8::7]", "http://[2001:db8::7]"),
        ] {
            assert_eq!(form(text).as_deref(), Ok(expected));
            assert_eq!(form(expected).as_deref(), Ok(expected), "it is read as it is written");
        }
        assert_eq!(form("https://ca.internal"), Err(PublicUrlError::Https));
        // A manager that cannot read an address in its log does not start.
        let longest = format!("http://{}:65535", "h".repeat(253));
        for unusual in ["http://my_app.internal:1", "http://[fe80::1%2]:1", &longest] {
            assert_eq!(form(unusual).as_deref(), Ok(unusual));
        }
        for wrong in [
            "",
            "ca.internal",
            "ftp://ca",
            "http://",
            "http://ca/x",
            "http://ca:x",
            "http://0.0.0.0",
            "http://a b",
        ] {
            assert!(matches!(form(wrong), Err(PublicUrlError::Form { .. })), "{wrong}");
        }
    }
}
