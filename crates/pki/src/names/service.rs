//! The name of a service. Its members have the DNS name `NAME.service.invalid` in their certificates.

use std::fmt;
use std::str::FromStr;

use super::alt_name::San;
use super::name::shown;

/// The name of a service: one DNS label in lower case.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ServiceName(String);

impl ServiceName {
    /// The end of the DNS name that members have. No name server resolves it (RFC 6761 6.4).
    pub const DOMAIN: &str = ".service.invalid";
    /// The prefix of a service in `allow`, and among the parties of connections.
    pub const PREFIX: &str = "service:";

    /// Returns the service whose members have the DNS name `name`.
    pub fn of_dns(name: &str) -> Option<ServiceName> {
        name.strip_suffix(ServiceName::DOMAIN)?.parse().ok()
    }

    /// Returns the services of a worker whose certificate has these names.
    pub fn all_in(names: &[San]) -> impl Iterator<Item = ServiceName> {
        names.iter().filter_map(|name| match name {
            San::Dns(name) => ServiceName::of_dns(name),
            San::Ip(_) => None,
        })
    }

    /// Returns the name that its members have.
    pub fn san(&self) -> San {
        San::Dns(format!("{self}{}", ServiceName::DOMAIN))
    }

    /// Returns true if `names` has the name of its members. A wildcard does not count.
    pub fn is_in(&self, names: &[San]) -> bool {
        names.iter().any(
            |name| matches!(name, San::Dns(name) if name.strip_suffix(ServiceName::DOMAIN) == Some(&self.0)),
        )
    }

    /// Returns the name as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for ServiceName {
    type Err = ServiceNameError;

    fn from_str(text: &str) -> Result<ServiceName, ServiceNameError> {
        let is_label = (1..=63).contains(&text.len())
            && text.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'))
            && text.trim_matches('-') == text;
        if is_label { Ok(ServiceName(text.to_owned())) } else { Err(ServiceNameError { came: shown(text) }) }
    }
}

impl fmt::Display for ServiceName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

/// A text that is not the name of a service.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{came}` is not the name of a service: use up to 63 lower-case letters, digits and inner hyphens")]
pub struct ServiceNameError {
    came: String,
}
