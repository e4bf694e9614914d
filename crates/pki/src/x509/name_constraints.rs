//! Name constraints of CAs (RFC 5280 4.2.1.10): the names that certificates below a CA may have.
//!
//! Certus does not issue constraints on URIs. Verifiers that do not implement them reject every URI, and each
//! identity of a cluster is one.

use std::collections::BTreeSet;
use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use der::Decode;
use der::asn1::{Ia5String, OctetString};
use x509_cert::ext::pkix::constraints::name::{GeneralSubtree, NameConstraints as Extension};
use x509_cert::ext::pkix::name::GeneralName;

use crate::names::alt_name::{AltName, AltNameError, ip_of};
use crate::names::name::shown;
use crate::x509::cert::{Certificate, CertificateError};

/// A set of names: a DNS domain with all names below it, a range of IP addresses, or e-mail addresses.
///
/// It is written `dns:example.com`, `ip:10.0.0.0/8`, `email:example.com` (all addresses of a host),
/// `email:.example.com` (of all hosts below it) or `email:ann@example.com`. Without a kind, the form of the
/// text decides.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Subtree {
    /// The domain and every name below it. With a leading dot, only the names below.
    Dns(String),
    /// The addresses with the same leading bits; the number is the prefix length.
    Ip(IpAddr, u8),
    /// One address, all addresses of a host, or (with a leading dot) of all hosts below a domain.
    Email(String),
}

impl Subtree {
    /// Returns whether `name` is in the set, or `None` if it is of another kind.
    pub fn contains(&self, name: &AltName) -> Option<bool> {
        match (self, name) {
            (Subtree::Dns(domain), AltName::Dns(name)) => Some(dns_within(name, domain)),
            (Subtree::Ip(network, bits), AltName::Ip(ip)) => Some(ip_within(*ip, *network, *bits)),
            (Subtree::Email(set), AltName::Email(address)) => Some(email_within(address, set)),
            _ => None,
        }
    }

    /// Returns whether all names of `other` are in the set, or `None` if they are of another kind.
    pub(crate) fn covers(&self, other: &Subtree) -> Option<bool> {
        match (self, other) {
            (Subtree::Dns(domain), Subtree::Dns(other)) => Some(dns_within(other, domain)),
            (Subtree::Ip(network, bits), Subtree::Ip(other, other_bits)) => {
                Some(bits <= other_bits && ip_within(*other, *network, *bits))
            }
            (Subtree::Email(set), Subtree::Email(other)) => {
                Some(set == other || email_within(other, set) || host_within(other, set))
            }
            _ => None,
        }
    }

    /// Returns true if the set contains a name that `name` matches. A wildcard matches many.
    fn intersects(&self, name: &AltName) -> bool {
        let below = |domain: &str, parent: &str| {
            domain.strip_suffix(parent).is_some_and(|left| left.ends_with('.') && left.len() > 1)
        };
        let wildcard = match (self, name) {
            (Subtree::Dns(domain), AltName::Dns(name)) => {
                name.strip_prefix("*.").is_some_and(|parent| below(domain.trim_start_matches('.'), parent))
            }
            _ => false,
        };
        wildcard || self.contains(name) == Some(true)
    }

    pub(crate) fn to_general_subtree(&self) -> Result<GeneralSubtree, der::Error> {
        let base = match self {
            Subtree::Dns(domain) => GeneralName::DnsName(Ia5String::new(domain)?),
            Subtree::Email(set) => GeneralName::Rfc822Name(Ia5String::new(set)?),
            Subtree::Ip(network, bits) => {
                GeneralName::IpAddress(OctetString::new(ip_bytes(*network, *bits))?)
            }
        };
        Ok(GeneralSubtree { base, minimum: 0, maximum: None })
    }

    /// Reads a subtree of an extension. Returns `None` if it is malformed, or of a kind that is not
    /// implemented.
    pub(crate) fn from_general_name(base: &GeneralName) -> Option<Subtree> {
        match base {
            GeneralName::DnsName(domain) => Subtree::dns(domain.as_str()).ok(),
            GeneralName::Rfc822Name(set) => Subtree::email(set.as_str()).ok(),
            GeneralName::IpAddress(bytes) => {
                let bytes = bytes.as_bytes();
                let (network, mask) = bytes.split_at_checked(bytes.len() / 2)?;
                let bits = mask.iter().take_while(|byte| **byte == 0xff).count() * 8;
                let partial = mask.get(bits / 8).map_or(0, |byte| byte.leading_ones() as usize);
                let bits = u8::try_from(bits + partial).ok()?;
                let network = ip_of(network)?;
                (mask_of(bits, mask.len()) == mask).then_some(Subtree::Ip(network, bits))
            }
            _ => None,
        }
    }

    fn dns(text: &str) -> Result<Subtree, AltNameError> {
        let body = text.strip_prefix('.').unwrap_or(text);
        // RFC 5280: the empty domain contains every name.
        if text.is_empty() {
            return Ok(Subtree::Dns(String::new()));
        }
        match AltName::dns(body)? {
            AltName::Dns(name) if !name.starts_with("*.") => {
                Ok(Subtree::Dns(if body.len() < text.len() { format!(".{name}") } else { name }))
            }
            _ => Err(bad("example.com, which covers every name below it", text)),
        }
    }

    fn ip(text: &str) -> Result<Subtree, AltNameError> {
        let bad = || bad("an address or a range, 10.0.0.0/8 or 2001:db8::/32", text);
        let (address, bits) = text.split_once('/').map_or((text, None), |(a, bits)| (a, Some(bits)));
        let AltName::Ip(network) = AltName::ip(address)? else { return Err(bad()) };
        let all = if network.is_ipv4() { 32 } else { 128 };
        let bits = bits.map_or(Ok(all), |bits| bits.parse::<u8>().map_err(|_| bad()))?;
        let within = bits <= all && ip_within(network, network, bits);
        let network_only = ip_bytes(network, bits).starts_with(&octets(network));
        if within && network_only { Ok(Subtree::Ip(network, bits)) } else { Err(bad()) }
    }

    fn email(text: &str) -> Result<Subtree, AltNameError> {
        if text.contains('@') {
            return Ok(Subtree::Email(AltName::email(text)?.value()));
        }
        match Subtree::dns(text)? {
            Subtree::Dns(domain) if !domain.is_empty() => Ok(Subtree::Email(domain)),
            _ => Err(bad("ann@example.com, example.com or .example.com", text)),
        }
    }
}

fn bad(expected: &'static str, actual: &str) -> AltNameError {
    AltNameError { kind: "name constraint", expected, came: shown(actual) }
}

/// Returns true if `name` is within `domain`. RFC 5280: "any DNS name that can be constructed by simply
/// adding zero or more labels to the left".
fn dns_within(name: &str, domain: &str) -> bool {
    let name = name.to_ascii_lowercase();
    let domain = domain.to_ascii_lowercase();
    let name = name.strip_prefix("*.").map_or(name.as_str(), |_| &name[1..]);
    match domain.strip_prefix('.') {
        Some(_) => name.len() > domain.len() && name.ends_with(&domain) || name == domain,
        None => {
            domain.is_empty()
                || name == domain
                || name.strip_suffix(domain.as_str()).is_some_and(|left| left.ends_with('.'))
        }
    }
}

fn ip_within(ip: IpAddr, network: IpAddr, bits: u8) -> bool {
    let ip = octets(ip);
    let network = octets(network);
    let mask = mask_of(bits, ip.len());
    ip.len() == network.len()
        && ip.iter().zip(&network).zip(&mask).all(|((ip, network), mask)| ip & mask == network & mask)
}

fn email_within(address: &str, set: &str) -> bool {
    if set.contains('@') {
        let compared =
            |text: &str| text.rsplit_once('@').map(|(l, d)| (l.to_owned(), d.to_ascii_lowercase()));
        return compared(address) == compared(set);
    }
    host_within(address.rsplit_once('@').map_or("", |(_, host)| host), set)
}

/// Checks the host of an e-mail address or URI. RFC 5280: without a leading dot, only that host matches; with
/// one, every host below the domain.
pub(crate) fn host_within(host: &str, set: &str) -> bool {
    let host = host.to_ascii_lowercase();
    let set = set.to_ascii_lowercase();
    if set.starts_with('.') { host.len() > set.len() && host.ends_with(&set) } else { host == set }
}

fn octets(ip: IpAddr) -> Vec<u8> {
    match ip {
        IpAddr::V4(ip) => ip.octets().to_vec(),
        IpAddr::V6(ip) => ip.octets().to_vec(),
    }
}

fn mask_of(bits: u8, bytes: usize) -> Vec<u8> {
    let left = |byte: usize| usize::from(bits).saturating_sub(8 * byte).min(8);
    (0..bytes).map(|byte| !(0xff_u16 >> left(byte)) as u8).collect()
}

/// Returns the address and its mask, as RFC 5280 encodes them.
fn ip_bytes(network: IpAddr, bits: u8) -> Vec<u8> {
    let network = octets(network);
    let mask = mask_of(bits, network.len());
    let address: Vec<u8> = network.iter().zip(&mask).map(|(byte, mask)| byte & mask).collect();
    [address, mask].concat()
}

impl FromStr for Subtree {
    type Err = AltNameError;

    fn from_str(text: &str) -> Result<Subtree, AltNameError> {
        let text = text.trim();
        if text.is_empty() {
            return Err(bad("dns:example.com, ip:10.0.0.0/8 or email:example.com", text));
        }
        match text.split_once(':') {
            Some((kind, rest)) if kind.eq_ignore_ascii_case("dns") => Subtree::dns(rest),
            Some((kind, rest)) if kind.eq_ignore_ascii_case("ip") => Subtree::ip(rest),
            Some((kind, rest)) if kind.eq_ignore_ascii_case("email") => Subtree::email(rest),
            _ if text.contains('@') => Subtree::email(text),
            _ => Subtree::ip(text).or_else(|_| Subtree::dns(text)),
        }
    }
}

impl fmt::Display for Subtree {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Subtree::Dns(domain) => write!(f, "dns:{domain}"),
            Subtree::Ip(network, bits) => write!(f, "ip:{network}/{bits}"),
            Subtree::Email(set) => write!(f, "email:{set}"),
        }
    }
}

/// The constraints of a CA on the names below it. Without entries, every name is permitted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NameConstraints {
    /// The permitted subtrees. If a name form has any, each name of that form must be within one of them.
    pub permitted: Vec<Subtree>,
    /// No name may be in one of these.
    pub excluded: Vec<Subtree>,
}

impl NameConstraints {
    /// Returns no constraints.
    pub const fn none() -> NameConstraints {
        NameConstraints { permitted: Vec::new(), excluded: Vec::new() }
    }

    /// Reads the constraints of a CA certificate. Kinds that are not implemented are left out.
    pub fn of(ca: &Certificate) -> Result<NameConstraints, CertificateError> {
        let malformed = |error: der::Error| CertificateError::Malformed { why: error.to_string() };
        let parsed = x509_cert::Certificate::from_der(&ca.der).map_err(malformed)?;
        let extension = parsed.tbs_certificate().get_extension::<Extension>().map_err(malformed)?;
        Ok(extension
            .map_or_else(NameConstraints::none, |(_, extension)| NameConstraints::from_extension(&extension)))
    }

    /// Returns the subtrees that all of `path` permit, and those that one excludes. A name form without a common subtree gets
    /// no entry, so a name must still be checked against each CA.
    pub fn common_to(path: &[NameConstraints]) -> NameConstraints {
        let is_common = |subtree: &&Subtree| {
            path.iter().all(|ca| {
                let verdicts = Vec::from_iter(ca.permitted.iter().filter_map(|own| own.covers(subtree)));
                verdicts.is_empty() || verdicts.contains(&true)
            })
        };
        let sorted = |all: BTreeSet<&Subtree>| all.into_iter().cloned().collect();
        NameConstraints {
            permitted: sorted(path.iter().flat_map(|ca| &ca.permitted).filter(is_common).collect()),
            excluded: sorted(path.iter().flat_map(|ca| &ca.excluded).collect()),
        }
    }

    /// Returns true if there are no constraints.
    pub fn is_empty(&self) -> bool {
        self.permitted.is_empty() && self.excluded.is_empty()
    }

    pub(crate) fn to_extension(&self) -> Result<Extension, der::Error> {
        let list = |sets: &[Subtree]| match sets {
            [] => Ok(None),
            sets => sets.iter().map(Subtree::to_general_subtree).collect::<Result<Vec<_>, _>>().map(Some),
        };
        Ok(Extension { permitted_subtrees: list(&self.permitted)?, excluded_subtrees: list(&self.excluded)? })
    }

    /// Reads the constraints of an extension. Kinds that are not implemented are left out.
    pub(crate) fn from_extension(extension: &Extension) -> NameConstraints {
        let list = |sets: &Option<Vec<GeneralSubtree>>| {
            let sets = sets.iter().flatten();
            sets.filter_map(|set| Subtree::from_general_name(&set.base)).collect()
        };
        NameConstraints {
            permitted: list(&extension.permitted_subtrees),
            excluded: list(&extension.excluded_subtrees),
        }
    }

    /// Checks that a certificate below the CA may have `name`.
    pub fn check(&self, name: &AltName) -> Result<(), OutsideConstraints> {
        let outside = |expected: String| OutsideConstraints { name: name.to_string(), expected };
        if let Some(set) = self.excluded.iter().find(|set| set.intersects(name)) {
            return Err(outside(format!("a name outside {set}")));
        }
        let sets: Vec<(&Subtree, bool)> =
            self.permitted.iter().filter_map(|set| set.contains(name).map(|within| (set, within))).collect();
        if sets.is_empty() || sets.iter().any(|(_, within)| *within) {
            return Ok(());
        }
        let sets: Vec<String> = sets.iter().map(|(set, _)| set.to_string()).collect();
        Err(outside(format!("a name within {}", sets.join(" or "))))
    }
}

/// A name that the name constraints of a CA exclude.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the CA may not sign for {name}")]
pub struct OutsideConstraints {
    /// The name.
    pub name: String,
    /// The names that the constraints permit.
    pub expected: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(permitted: &[&str], excluded: &[&str], name: &str) -> bool {
        let sets = |texts: &[&str]| texts.iter().map(|text| text.parse().unwrap()).collect();
        let constraints = NameConstraints { permitted: sets(permitted), excluded: sets(excluded) };
        constraints.check(&name.parse().unwrap()).is_ok()
    }

    #[test]
    fn names_are_compared_with_subtrees_of_their_kind() {
        for (permitted, name, expected) in [
            ("example.com", "example.com", true),
            ("example.com", "a.b.example.com", true),
            ("example.com", "*.example.com", true),
            ("example.com", "badexample.com", false),
            ("dns:.example.com", "example.com", false),
            ("10.0.0.0/8", "10.255.0.1", true),
            ("10.0.0.0/8", "11.0.0.1", false),
            ("2001:db8::/33", "2001:db8:8000::1", false),
            ("10.0.0.0/8", "web.example.com", true),
            ("email:example.com", "ann@example.com", true),
            ("email:example.com", "ann@mail.example.com", false),
            ("email:.example.com", "ann@mail.example.com", true),
            ("ann@example.com", "Ann@example.com", false),
        ] {
            assert_eq!(check(&[permitted], &[], name), expected, "{permitted} {name}");
        }
        assert!(!check(&["example.com"], &["secret.example.com"], "x.secret.example.com"));
    }

    #[test]
    fn malformed_subtrees_are_rejected() {
        for text in ["ip:10.0.0.1/8", "ip:10.0.0.0/33", "ip:x", "dns:*.example.com", "email:", "dns:a b"] {
            assert!(text.parse::<Subtree>().is_err(), "{text}");
        }
        for text in ["ip:10.0.0.0/8", "ip:2001:db8::/32", "ip:10.0.0.7/32", "dns:example.com", "email:.x.com"]
        {
            let set: Subtree = text.parse().unwrap();
            assert_eq!(set.to_string(), text);
            let base = set.to_general_subtree().unwrap().base;
            assert_eq!(Subtree::from_general_name(&base), Some(set));
        }
    }
}
