//! The options of an EAB token: IP ranges, and a secret directory URL.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use certus_pki::escape::shorten;
use certus_pki::{AltName, San, Subtree};

use crate::format::{Malformed, Persist, Reader, Writer};

/// The options of an EAB token. A token without this row has none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Persist)]
#[record(kind = 0x4a)]
pub struct TokenOptions {
    /// The token's accounts may have every address in these ranges.
    pub ranges: Vec<IpRange>,
    /// True if the token enrols accounts through a secret directory URL. The managers derive the secret from the
    /// cluster key.
    pub has_secret_url: bool,
}

/// A range of IP addresses in CIDR notation. The address has no bit set after the prefix.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IpRange {
    network: IpAddr,
    prefix_length: u8,
}

impl IpRange {
    /// Returns true if `address` is in the range. An IPv4 range contains no IPv4-mapped IPv6 address.
    pub fn contains(self, address: IpAddr) -> bool {
        Subtree::Ip(self.network, self.prefix_length).contains(&AltName::Ip(address)) == Some(true)
    }

    /// Returns the address after the network's own, if the range has one.
    pub fn first_host(self) -> IpAddr {
        let next = match self.network {
            IpAddr::V4(network) => IpAddr::V4((network.to_bits() | 1).into()),
            IpAddr::V6(network) => IpAddr::V6((network.to_bits() | 1).into()),
        };
        if self.contains(next) { next } else { self.network }
    }
}

impl Persist for IpRange {
    fn write(&self, out: &mut Writer) {
        self.to_string().write(out);
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        from.parsed("IP range")
    }
}

impl FromStr for IpRange {
    type Err = TokenNameError;

    fn from_str(text: &str) -> Result<IpRange, TokenNameError> {
        match format!("ip:{text}").parse::<Subtree>() {
            Ok(Subtree::Ip(network, prefix_length)) => Ok(IpRange { network, prefix_length }),
            _ => Err(TokenNameError::Range { actual: shorten(text, 60) }),
        }
    }
}

impl fmt::Display for IpRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.network, self.prefix_length)
    }
}

/// A name that a token permits. Only EAB tokens can have IP ranges.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[repr(u8)]
pub enum TokenName {
    /// A DNS name, a wildcard or an IP address.
    San(San) = 1,
    /// A range of IP addresses.
    Range(IpRange) = 2,
}

impl TokenName {
    /// Returns true if an account may have `name`. `*.apps.internal` permits itself and every name below
    /// `apps.internal`.
    pub fn permits(&self, name: &San) -> bool {
        match (self, name) {
            (TokenName::San(San::Dns(permitted)), San::Dns(name)) => {
                let below = permitted.strip_prefix("*.").and_then(|domain| name.strip_suffix(domain));
                permitted == name || below.is_some_and(|left| left.len() > 1 && left.ends_with('.'))
            }
            (TokenName::San(permitted), _) => permitted == name,
            (TokenName::Range(range), San::Ip(address)) => range.contains(*address),
            (TokenName::Range(_), San::Dns(_)) => false,
        }
    }

    /// Returns true for a range.
    pub fn is_range(&self) -> bool {
        matches!(self, TokenName::Range(_))
    }

    /// Joins the SANs and the IP ranges of a token, which are stored separately.
    pub fn join(sans: &[San], ranges: &[IpRange]) -> Vec<TokenName> {
        let sans = sans.iter().cloned().map(TokenName::San);
        sans.chain(ranges.iter().copied().map(TokenName::Range)).collect()
    }

    /// Separates the ranges from the other names.
    pub fn split(names: Vec<TokenName>) -> (Vec<San>, Vec<IpRange>) {
        let mut sans = Vec::new();
        let mut ranges = Vec::new();
        for name in names {
            match name {
                TokenName::San(san) => sans.push(san),
                TokenName::Range(range) => ranges.push(range),
            }
        }
        (sans, ranges)
    }
}

impl FromStr for TokenName {
    type Err = TokenNameError;

    fn from_str(text: &str) -> Result<TokenName, TokenNameError> {
        match text.split_once('/').map(|(address, _)| address.parse::<IpAddr>()) {
            Some(Ok(_)) => text.parse().map(TokenName::Range),
            _ => text.parse().map(TokenName::San).map_err(TokenNameError::San),
        }
    }
}

impl fmt::Display for TokenName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            TokenName::San(san) => write!(f, "{san}"),
            TokenName::Range(range) => write!(f, "{range}"),
        }
    }
}

/// Text that is not a name of a token.
#[derive(Debug, thiserror::Error)]
pub enum TokenNameError {
    /// The text is neither a DNS name nor an IP address.
    #[error(transparent)]
    San(<San as FromStr>::Err),
    /// The text begins like a range.
    #[error(
        "{actual:?} is not an IP range, expected the network's first address and the prefix length, as in \
         10.0.0.0/24 or fd00::/64"
    )]
    Range { actual: String },
}

#[cfg(test)]
mod tests {
    use crate::tokens::{TokenName, TokenNameError};

    #[test]
    fn a_range_permits_its_addresses_only() {
        for (range, name, is_permitted) in [
            ("10.0.0.0/24", "10.0.0.0", true),
            ("10.0.0.0/24", "10.0.0.255", true),
            ("10.0.0.0/24", "10.0.1.0", false),
            ("10.0.0.0/24", "9.255.255.255", false),
            ("10.0.0.0/24", "::ffff:10.0.0.7", false),
            ("10.0.0.0/24", "10.0.0.7.internal", false),
            ("10.0.0.128/25", "10.0.0.127", false),
            ("0.0.0.0/0", "fd00::1", false),
            ("fd00::/64", "fd00::ffff:1", true),
            ("fd00::/64", "fd00:0:0:1::", false),
            ("::/0", "10.0.0.7", false),
        ] {
            let permitted: TokenName = range.parse().unwrap();
            assert_eq!(permitted.to_string(), range);
            assert_eq!(permitted.permits(&name.parse().unwrap()), is_permitted, "{range} {name}");
        }
    }

    #[test]
    fn a_range_must_begin_with_its_network() {
        for text in ["10.0.0.7/24", "10.0.0.0/33", "10.0.0.0/", "10.0.0.0/8/8", "fd00::1/64", "fd00::/129"] {
            assert!(matches!(text.parse::<TokenName>(), Err(TokenNameError::Range { .. })), "{text}");
        }
        assert!(matches!("https://web.internal".parse::<TokenName>(), Err(TokenNameError::San(_))));
    }
}
