//! The names of services and of groups. A member has a DNS name in its certificate: `NAME.service.invalid` for a worker,
//! and `NAME.group.invalid` for a client. No name server resolves these (RFC 6761 6.4).

use std::fmt;
use std::str::FromStr;

use super::alt_name::San;
use super::name::shown;

macro_rules! membership {
    ($(#[$doc:meta])* $name:ident, $kind:literal) => {
        $(#[$doc])*
        #[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(String);

        impl $name {
            /// The end of the DNS name that members have.
            pub const DOMAIN: &str = concat!(".", $kind, ".invalid");
            /// The prefix in `allow`, and among the parties of connections.
            pub const PREFIX: &str = concat!($kind, ":");

            /// Returns the name whose members have the DNS name `name`.
            pub fn of_dns(name: &str) -> Option<Self> {
                name.strip_suffix(Self::DOMAIN)?.parse().ok()
            }

            /// Returns the memberships among the SANs of a certificate.
            pub fn all_in(names: &[San]) -> impl Iterator<Item = Self> {
                names.iter().filter_map(|name| match name {
                    San::Dns(name) => Self::of_dns(name),
                    San::Ip(_) => None,
                })
            }

            /// Returns the SAN that its members have.
            pub fn san(&self) -> San {
                San::Dns(format!("{self}{}", Self::DOMAIN))
            }

            /// Returns true if `names` has the SAN of its members. A wildcard does not count.
            pub fn is_in(&self, names: &[San]) -> bool {
                names.iter().any(|name| matches!(name, San::Dns(name) if name.strip_suffix(Self::DOMAIN) == Some(&self.0)))
            }

            /// Returns the name as text.
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl FromStr for $name {
            type Err = LabelError;

            fn from_str(text: &str) -> Result<Self, LabelError> {
                if is_label(text) { Ok(Self(text.to_owned())) } else { Err(LabelError { came: shown(text), kind: $kind }) }
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.pad(&self.0)
            }
        }
    };
}

membership! {
    /// The name of a service, whose members are workers: one DNS label in lower case.
    ServiceName, "service"
}

membership! {
    /// The name of a group, whose members are clients: one DNS label in lower case.
    GroupName, "group"
}

fn is_label(text: &str) -> bool {
    (1..=63).contains(&text.len())
        && text.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'))
        && text.trim_matches('-') == text
}

/// A text that is not the name of a service or of a group.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{came}` is not the name of a {kind}: use up to 63 lower-case letters, digits and inner hyphens")]
pub struct LabelError {
    came: String,
    kind: &'static str,
}
