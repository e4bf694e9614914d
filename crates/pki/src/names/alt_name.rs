//! Subject alternative names that Certus issues (RFC 5280 4.2.1.6): DNS names, IP addresses, e-mail addresses
//! and URIs.

use std::fmt;
use std::net::{IpAddr, Ipv6Addr};
use std::str::FromStr;

use der::asn1::Ia5String;
use x509_cert::ext::pkix::name::GeneralName;

use crate::base::diagnostic::{Diagnostic, Explain};
use crate::base::error_code;
use crate::names::name::{NameError, shown};

/// A subject alternative name.
///
/// It is read from text with its kind: `dns:web.example.com`, `ip:10.0.0.7`, `email:ann@example.com`,
/// `uri:spiffe://prod/worker/web-1`. Without a kind, the form of the text decides.
///
/// ```
/// use certus_pki::AltName;
///
/// assert_eq!("bücher.example".parse(), Ok(AltName::Dns("xn--bcher-kva.example".into())));
/// assert_eq!("[2001:db8::7]".parse::<AltName>()?.to_string(), "ip:2001:db8::7");
/// # Ok::<(), certus_pki::alt_name::AltNameError>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum AltName {
    /// A DNS name in lower case, with A-labels. A wildcard is only allowed as the whole leftmost label.
    Dns(String),
    /// An IPv4 or IPv6 address.
    Ip(IpAddr),
    /// An e-mail address (RFC 5321 4.1.2) with its domain in lower case.
    Email(String),
    /// An absolute URI with a host (RFC 5280 4.2.1.6).
    Uri(String),
}

impl AltName {
    /// Returns the name without its kind.
    pub fn value(&self) -> String {
        match self {
            AltName::Dns(text) | AltName::Email(text) | AltName::Uri(text) => text.clone(),
            AltName::Ip(ip) => ip.to_string(),
        }
    }

    /// Returns the kind: `dns`, `ip`, `email`, `uri`.
    pub const fn kind(&self) -> &'static str {
        match self {
            AltName::Dns(_) => "dns",
            AltName::Ip(_) => "ip",
            AltName::Email(_) => "email",
            AltName::Uri(_) => "uri",
        }
    }

    /// Reads a DNS name. Unicode becomes A-labels (UTS 46, non-transitional).
    pub fn dns(text: &str) -> Result<AltName, AltNameError> {
        let bad = |expected| AltNameError::dns(expected, text);
        let (star, body) = match text.strip_prefix("*.") {
            Some(body) => ("*.", body),
            None => ("", text),
        };
        let ascii = if body.is_ascii() {
            body.to_ascii_lowercase()
        } else {
            idna::domain_to_ascii(body).map_err(|_| bad("a name that IDNA (UTS 46) can encode"))?
        };
        // An A-label that does not decode could only deceive a reader.
        let labels_hold = || idna::domain_to_unicode(&ascii).1.is_ok();
        if ascii.split('.').any(|label| label.starts_with("xn--")) && !labels_hold() {
            return Err(bad("A-labels (xn--…) that IDNA can decode"));
        }
        match format!("{star}{ascii}").parse() {
            Ok(San::Dns(name)) => Ok(AltName::Dns(name)),
            Ok(San::Ip(_)) => Err(bad("a name; an address is written ip:ADDRESS")),
            Err(_) => Err(bad(expected_dns_form(text))),
        }
    }

    /// Reads an IPv4 or IPv6 address. IPv6 may be in brackets.
    pub fn ip(text: &str) -> Result<AltName, AltNameError> {
        match text.parse() {
            Ok(San::Ip(ip)) => Ok(AltName::Ip(ip)),
            _ => Err(AltNameError {
                kind: "IP address",
                expected: "10.0.0.7 or 2001:db8::7",
                came: shown(text),
            }),
        }
    }

    /// Reads an e-mail address: a local part of ASCII atoms, and a domain.
    pub fn email(text: &str) -> Result<AltName, AltNameError> {
        let bad = |expected| AltNameError { kind: "e-mail address", expected, came: shown(text) };
        let (local, domain) = text.rsplit_once('@').ok_or_else(|| bad("LOCAL@DOMAIN"))?;
        let atom = |b: u8| b.is_ascii_alphanumeric() || b"!#$%&'*+-/=?^_`{|}~".contains(&b);
        let atoms_hold = local.split('.').all(|part| !part.is_empty() && part.bytes().all(atom));
        if local.len() > 64 || !atoms_hold {
            return Err(bad("at most 64 ASCII letters, digits and !#$%&'*+-/=?^_`{|}~. before the @"));
        }
        match AltName::dns(domain) {
            Ok(AltName::Dns(domain)) if !domain.starts_with("*.") => {
                Ok(AltName::Email(format!("{local}@{domain}")))
            }
            _ => Err(bad("a domain name after the @")),
        }
    }

    /// Reads an absolute URI: a scheme, `://`, a host.
    pub fn uri(text: &str) -> Result<AltName, AltNameError> {
        let bad = |expected| AltNameError { kind: "URI", expected, came: shown(text) };
        let (scheme, rest) = text.split_once("://").ok_or_else(|| bad("SCHEME://HOST/PATH"))?;
        let scheme_holds = scheme.starts_with(|c: char| c.is_ascii_alphabetic())
            && scheme.bytes().all(|b| b.is_ascii_alphanumeric() || b"+-.".contains(&b));
        let host = rest.split(['/', '?', '#']).next().unwrap_or_default();
        if !scheme_holds || host.is_empty() {
            return Err(bad("SCHEME://HOST/PATH"));
        }
        if text.len() > URI_BYTES_MAX
            || !text.bytes().all(|b| b.is_ascii_graphic() && !b"\"<>\\^`{|}".contains(&b))
        {
            return Err(bad("at most 2048 ASCII characters that RFC 3986 allows; others as %XX"));
        }
        Ok(AltName::Uri(text.to_owned()))
    }

    /// Checks a name before it is signed. Go refuses a whole certificate for one URI that it cannot parse.
    pub(crate) fn check_readable(&self) -> Result<(), AltNameError> {
        let AltName::Uri(text) = self else { return Ok(()) };
        let authority = text
            .split_once("://")
            .and_then(|(_, rest)| rest.split(['/', '?', '#']).next())
            .unwrap_or_default();
        let (user, address) = authority.rsplit_once('@').unwrap_or(("", authority));
        let (host, port) =
            address.rsplit_once(':').filter(|(_, port)| !port.contains(']')).unwrap_or((address, ""));
        let is_host = match host.strip_prefix('[') {
            Some(rest) => rest.strip_suffix(']').is_some_and(|ip| ip.parse::<std::net::Ipv6Addr>().is_ok()),
            None => host.split('.').all(|label| !label.is_empty() && !label.contains(['%', ':', '[', ']'])),
        };
        let is_escape = |rest: &str| rest.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
        if is_host
            && !user.contains(['[', ']'])
            && port.bytes().all(|byte| byte.is_ascii_digit())
            && text.split('%').skip(1).all(is_escape)
        {
            return Ok(());
        }
        let expected = "a host without empty labels, a numeric port, brackets only around an IPv6 address, and two hexadecimal digits after each `%`";
        Err(AltNameError { kind: "URI", expected, came: shown(text) })
    }

    pub(crate) fn to_general_name(&self) -> Result<GeneralName, der::Error> {
        Ok(match self {
            AltName::Dns(name) => GeneralName::DnsName(Ia5String::new(name)?),
            AltName::Ip(ip) => GeneralName::from(*ip),
            AltName::Email(address) => GeneralName::Rfc822Name(Ia5String::new(address)?),
            AltName::Uri(uri) => GeneralName::UniformResourceIdentifier(Ia5String::new(uri)?),
        })
    }

    /// Reads the name of an extension. Returns `None` if it is malformed, or of a kind that is not issued
    /// here.
    pub(crate) fn from_general_name(name: &GeneralName) -> Option<AltName> {
        match name {
            GeneralName::DnsName(name) => AltName::dns(name.as_str()).ok(),
            GeneralName::Rfc822Name(address) => AltName::email(address.as_str()).ok(),
            GeneralName::UniformResourceIdentifier(uri) => AltName::uri(uri.as_str()).ok(),
            GeneralName::IpAddress(bytes) => ip_of(bytes.as_bytes()).map(AltName::Ip),
            _ => None,
        }
    }
}

/// A DNS name or IP address in a certificate (RFC 5280 4.2.1.6). A cluster's leaf has these beside its
/// identity.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum San {
    /// A DNS name in lower case. A wildcard is only allowed as the whole leftmost label.
    Dns(String),
    /// An IPv4 or IPv6 address.
    Ip(IpAddr),
}

impl San {
    /// The maximum number of names in one certificate: its chain then fits into one TLS record.
    pub const PER_CERTIFICATE_MAX: usize = 100;
}

impl FromStr for San {
    type Err = NameError;

    fn from_str(text: &str) -> Result<San, NameError> {
        let bracketed = text.strip_prefix('[').and_then(|text| text.strip_suffix(']'));
        let ip = match bracketed {
            Some(text) => text.parse::<Ipv6Addr>().ok().map(IpAddr::V6),
            None => text.parse::<IpAddr>().ok(),
        };
        if let Some(ip) = ip {
            return Ok(San::Ip(ip));
        }
        let name = text.to_ascii_lowercase();
        if is_dns_name(&name) { Ok(San::Dns(name)) } else { Err(NameError::San { came: shown(text) }) }
    }
}

impl fmt::Display for San {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            San::Dns(name) => f.write_str(name),
            San::Ip(ip) => write!(f, "{ip}"),
        }
    }
}

/// Checks a DNS name: 253 characters, labels of 63 (RFC 1035 2.3.4); letters, digits and hyphens (RFC 5280
/// 4.2.1.6), and the underscore of service names. The last label is not a number, because the name would read
/// as an address.
fn is_dns_name(name: &str) -> bool {
    let body = name.strip_prefix("*.").unwrap_or(name);
    let label_ok = |label: &str| {
        (1..=63).contains(&label.len())
            && !label.starts_with('-')
            && !label.ends_with('-')
            && label.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || matches!(b, b'-' | b'_'))
    };
    let last_is_number = body.rsplit('.').next().is_some_and(|l| l.bytes().all(|b| b.is_ascii_digit()));
    name.len() <= 253 && !last_is_number && body.split('.').all(label_ok)
}

/// Returns the expected form for a text that is not a DNS name. Users paste names from browsers, zone files
/// and lists.
fn expected_dns_form(text: &str) -> &'static str {
    let is_host = |text: &str| text.parse::<San>().is_ok();
    let has_port = |text: &str| {
        let parts = text.rsplit_once(':');
        parts.is_some_and(|(host, port)| is_host(host) && port.bytes().all(|b| b.is_ascii_digit()))
    };
    let last = text.rsplit('.').next().unwrap_or_default();
    match text {
        _ if text.strip_suffix('.').is_some_and(is_host) => "the name without its final dot",
        _ if text.contains("://") => "only the host name, without scheme and path",
        _ if text.contains(',') => "one name, without a comma",
        _ if has_port(text) => "the name without its port",
        _ if text.contains('*') => "a wildcard only as the whole leftmost label, *.example.com",
        _ if !last.is_empty() && last.bytes().all(|b| b.is_ascii_digit()) => {
            "a name whose last label is not a number, or a complete IP address, 10.0.0.7"
        }
        _ => "labels of 1 to 63 letters, digits, - or _, 253 characters in all",
    }
}

/// The longest URI that common servers accept.
const URI_BYTES_MAX: usize = 2048;

/// Returns the address in 4 or 16 bytes.
pub(crate) fn ip_of(bytes: &[u8]) -> Option<IpAddr> {
    let v4 = <[u8; 4]>::try_from(bytes).ok().map(IpAddr::from);
    v4.or_else(|| <[u8; 16]>::try_from(bytes).ok().map(IpAddr::from))
}

impl From<San> for AltName {
    fn from(san: San) -> AltName {
        match san {
            San::Dns(name) => AltName::Dns(name),
            San::Ip(ip) => AltName::Ip(ip),
        }
    }
}

impl FromStr for AltName {
    type Err = AltNameError;

    fn from_str(text: &str) -> Result<AltName, AltNameError> {
        let text = text.trim();
        match text.split_once(':') {
            Some((kind, rest)) if kind.eq_ignore_ascii_case("dns") => AltName::dns(rest),
            Some((kind, rest)) if kind.eq_ignore_ascii_case("ip") => AltName::ip(rest),
            Some((kind, rest)) if kind.eq_ignore_ascii_case("email") => AltName::email(rest),
            Some((kind, rest)) if kind.eq_ignore_ascii_case("uri") => AltName::uri(rest),
            _ if text.contains("://") => AltName::uri(text),
            _ if text.contains('@') => AltName::email(text),
            _ => AltName::ip(text).or_else(|_| AltName::dns(text)),
        }
    }
}

impl fmt::Display for AltName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.kind(), self.value())
    }
}

/// The names of one certificate without duplicates, at most [`San::PER_CERTIFICATE_MAX`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Names(Vec<AltName>);

impl Names {
    /// Returns an empty list.
    pub const fn none() -> Names {
        Names(Vec::new())
    }

    /// Collects names in their order and drops duplicates.
    pub fn new(names: impl IntoIterator<Item = AltName>) -> Result<Names, TooManyNames> {
        let mut taken = Names::none();
        for name in names {
            taken.push(name)?;
        }
        Ok(taken)
    }

    /// Adds a name, unless it is in the list.
    pub fn push(&mut self, name: AltName) -> Result<(), TooManyNames> {
        if self.0.contains(&name) {
            return Ok(());
        }
        if self.0.len() == San::PER_CERTIFICATE_MAX {
            return Err(TooManyNames { came: self.0.len() + 1 });
        }
        self.0.push(name);
        Ok(())
    }

    /// Iterates over the names in order.
    pub fn iter(&self) -> std::slice::Iter<'_, AltName> {
        self.0.iter()
    }

    /// Returns the number of names.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns true if there are no names.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl<'a> IntoIterator for &'a Names {
    type Item = &'a AltName;
    type IntoIter = std::slice::Iter<'a, AltName>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

impl fmt::Display for Names {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, name) in self.0.iter().enumerate() {
            write!(f, "{}{name}", if index == 0 { "" } else { ", " })?;
        }
        Ok(())
    }
}

/// Text that is not a name of the expected kind.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{came}` is not a valid {kind}, expected {expected}")]
pub struct AltNameError {
    /// The expected kind of name.
    pub kind: &'static str,
    /// The form of such a name.
    pub expected: &'static str,
    /// The text.
    pub came: String,
}

impl AltNameError {
    fn dns(expected: &'static str, actual: &str) -> AltNameError {
        AltNameError { kind: "DNS name", expected, came: shown(actual) }
    }
}

impl Explain for AltNameError {
    fn explain(&self) -> Diagnostic {
        Diagnostic::new(error_code::BAD_NAME, self.to_string()).compared(self.expected, &self.came)
    }
}

crate::into_diagnostic!(AltNameError);

impl From<AltNameError> for NameError {
    fn from(bad: AltNameError) -> NameError {
        NameError::San { came: bad.came }
    }
}

/// More names than one certificate may carry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{came} SANs, at most {} are allowed in one certificate", San::PER_CERTIFICATE_MAX)]
pub struct TooManyNames {
    /// The number of names, at least.
    pub came: usize,
}

impl Explain for TooManyNames {
    fn explain(&self) -> Diagnostic {
        Diagnostic::new(error_code::OUT_OF_BOUNDS, self.to_string())
            .compared(format!("at most {}", San::PER_CERTIFICATE_MAX), self.came)
    }
}

crate::into_diagnostic!(TooManyNames);

/// Returns true if the certificate is for the dialed name: one of its names is equal, or a wildcard matches
/// the leftmost label (RFC 9525 6.3).
pub fn is_for(sans: &[San], wanted: &San) -> bool {
    sans.iter().any(|carried| match (carried, wanted) {
        (San::Dns(carried), San::Dns(wanted)) => match carried.strip_prefix("*.") {
            Some(domain) => wanted.split_once('.').is_some_and(|(_, below)| below == domain),
            None => carried == wanted,
        },
        (carried, wanted) => carried == wanted,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kind_of_a_name_is_given_or_detected() {
        for (text, written) in [
            ("Web.Example.com", "dns:web.example.com"),
            ("*.bücher.example", "dns:*.xn--bcher-kva.example"),
            ("10.0.0.7", "ip:10.0.0.7"),
            ("[::1]", "ip:::1"),
            ("IP:2001:db8::7", "ip:2001:db8::7"),
            ("Ann@Example.com", "email:Ann@example.com"),
            ("spiffe://prod/worker/a", "uri:spiffe://prod/worker/a"),
        ] {
            let name: AltName = text.parse().unwrap();
            assert_eq!(name.to_string(), written);
            assert_eq!(written.parse(), Ok(name));
        }
    }

    #[test]
    fn errors_name_the_expected_form() {
        for text in [
            "",
            "a*.example",
            "*.*.example",
            "xn--0.example",
            "dns:10.0.0.7",
            "ip:web",
            "ip:10.0.0.256",
            "@x",
            "a@",
            "a@*.example",
            "a..b@example",
            "uri:/path",
            "uri:x://",
            "https://ex ample/",
            "-a.example",
        ] {
            let error = text.parse::<AltName>().unwrap_err();
            assert!(!error.expected.is_empty(), "{text}");
        }
    }

    #[test]
    fn a_certificate_has_at_most_a_hundred_names() {
        let name = |n: usize| AltName::Dns(format!("n{n}.example"));
        assert_eq!(Names::new((0..100).chain(0..100).map(name)).unwrap().len(), 100);
        assert_eq!(Names::new((0..101).map(name)), Err(TooManyNames { came: 101 }));
    }

    #[test]
    fn names_and_addresses_are_distinguished() {
        assert_eq!("Web.Internal".parse(), Ok(San::Dns("web.internal".into())));
        assert_eq!("[::1]".parse(), Ok(San::Ip("::1".parse().unwrap())));
        assert_eq!("10.0.0.7".parse(), Ok(San::Ip("10.0.0.7".parse().unwrap())));
        assert_eq!("*.web.internal".parse(), Ok(San::Dns("*.web.internal".into())));
    }

    #[test]
    fn other_text_is_neither_name_nor_address() {
        for text in [
            "",
            ".",
            "[::1",
            "[[::1]]",
            "[10.0.0.7]",
            "a..b",
            "-a",
            "a-",
            "a b",
            "10.0.0.256",
            "*.*.x",
            "a*.b",
            "*",
            "ü.de",
        ] {
            assert!(text.parse::<San>().is_err(), "{text}");
        }
    }
}
