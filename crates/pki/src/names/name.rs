//! The names of clusters and nodes, and their SPIFFE IDs.
//!
//! An identity is `spiffe://CLUSTER/ROLE/ID` (SPIFFE-ID §2), the only URI in a node's certificate.

use std::fmt;
use std::str::FromStr;

use crate::base::escape::shorten;

/// The name of a cluster, which is also its SPIFFE trust domain.
///
/// 1 to 50 characters of `a-z 0-9 . - _`. The first and the last are letters or digits.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClusterName(String);

impl ClusterName {
    /// The maximum length of a name. A name fits into a DNS label, and with another word into a common name
    /// (64 characters, RFC 5280 A.1).
    pub const CHARS_MAX: usize = 50;

    /// Returns the name as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns the URI of the trust domain, `spiffe://CLUSTER`, which CA certificates have.
    pub fn uri(&self) -> String {
        format!("spiffe://{}", self.0)
    }
}

impl FromStr for ClusterName {
    type Err = NameError;

    fn from_str(text: &str) -> Result<ClusterName, NameError> {
        let lower = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit();
        let inner = |b: u8| lower(b) || matches!(b, b'.' | b'-' | b'_');
        if well_formed(text, ClusterName::CHARS_MAX, lower, inner) {
            Ok(ClusterName(text.to_owned()))
        } else {
            Err(NameError::Cluster { came: shown(text) })
        }
    }
}

/// The name of a node, unique in its role: `web-1`, `cli-ann-laptop`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeId(String);

impl NodeId {
    /// The id is also the common name, which has at most 64 characters (RFC 5280 A.1).
    pub const CHARS_MAX: usize = 64;

    /// Returns the id as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for NodeId {
    type Err = NameError;

    fn from_str(text: &str) -> Result<NodeId, NameError> {
        let outer = |b: u8| b.is_ascii_alphanumeric();
        let inner = |b: u8| outer(b) || matches!(b, b'.' | b'-' | b'_');
        if well_formed(text, NodeId::CHARS_MAX, outer, inner) {
            Ok(NodeId(text.to_owned()))
        } else {
            Err(NameError::Node { came: shown(text) })
        }
    }
}

/// The role of a node in its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Role {
    /// Decides and signs. It also proxies services.
    Manager,
    /// Proxies services.
    Worker,
    /// The command line of a person or program. It never accepts connections.
    Client,
}

impl Role {
    /// Every role.
    pub const ALL: [Role; 3] = [Role::Manager, Role::Worker, Role::Client];

    /// Returns the role as it is written in an identity.
    pub const fn as_str(self) -> &'static str {
        match self {
            Role::Manager => "manager",
            Role::Worker => "worker",
            Role::Client => "client",
        }
    }
}

impl FromStr for Role {
    type Err = NameError;

    fn from_str(text: &str) -> Result<Role, NameError> {
        let found = Role::ALL.into_iter().find(|role| role.as_str() == text);
        found.ok_or_else(|| NameError::Role { came: shown(text) })
    }
}

/// The permissions of a node at the managers, beyond its own renewal. Each includes those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Grant {
    /// Only its own renewal and watch stream.
    None,
    /// Reads status and listings.
    Read,
    /// Creates tokens for workers, sends directives, revokes.
    Operate,
    /// All permissions.
    Admin,
}

impl Grant {
    /// Every grant, in ascending order.
    pub const ALL: [Grant; 4] = [Grant::None, Grant::Read, Grant::Operate, Grant::Admin];

    /// Returns the grant as text.
    pub const fn as_str(self) -> &'static str {
        match self {
            Grant::None => "none",
            Grant::Read => "read",
            Grant::Operate => "operate",
            Grant::Admin => "admin",
        }
    }
}

impl FromStr for Grant {
    type Err = NameError;

    fn from_str(text: &str) -> Result<Grant, NameError> {
        let found = Grant::ALL.into_iter().find(|grant| grant.as_str() == text);
        found.ok_or_else(|| NameError::Grant { came: shown(text) })
    }
}

/// The identity of a node: `spiffe://CLUSTER/ROLE/ID`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SpiffeId {
    /// The cluster, which is the trust domain.
    pub cluster: ClusterName,
    /// The role in the cluster.
    pub role: Role,
    /// The id in the role.
    pub id: NodeId,
}

impl FromStr for SpiffeId {
    type Err = NameError;

    fn from_str(text: &str) -> Result<SpiffeId, NameError> {
        let bad = || NameError::Identity { came: shown(text) };
        let rest = text.strip_prefix("spiffe://").ok_or_else(bad)?;
        let mut parts = rest.split('/');
        let (Some(cluster), Some(role), Some(id), None) =
            (parts.next(), parts.next(), parts.next(), parts.next())
        else {
            return Err(bad());
        };
        Ok(SpiffeId { cluster: cluster.parse()?, role: role.parse()?, id: id.parse()? })
    }
}

/// A pattern for one identity, or for all of a cluster or role.
///
/// `spiffe://prod/worker/web-1`, `spiffe://prod/worker/*` or `spiffe://prod/*`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct IdPattern {
    /// The cluster. A pattern never matches two.
    pub cluster: ClusterName,
    /// The role, or `None` for any.
    pub role: Option<Role>,
    /// The id, or `None` for any.
    pub id: Option<NodeId>,
}

impl IdPattern {
    /// Matches every identity of `role` in `cluster`.
    pub const fn role(cluster: ClusterName, role: Role) -> IdPattern {
        IdPattern { cluster, role: Some(role), id: None }
    }

    /// Returns true if the pattern matches `identity`.
    pub fn matches(&self, identity: &SpiffeId) -> bool {
        self.cluster == identity.cluster
            && self.role.is_none_or(|role| role == identity.role)
            && self.id.as_ref().is_none_or(|id| *id == identity.id)
    }
}

impl From<SpiffeId> for IdPattern {
    fn from(identity: SpiffeId) -> IdPattern {
        IdPattern { cluster: identity.cluster, role: Some(identity.role), id: Some(identity.id) }
    }
}

impl FromStr for IdPattern {
    type Err = NameError;

    fn from_str(text: &str) -> Result<IdPattern, NameError> {
        let bad = || NameError::Identity { came: shown(text) };
        let rest = text.strip_prefix("spiffe://").ok_or_else(bad)?;
        let parts: Vec<&str> = rest.split('/').collect();
        let (cluster, role, id) = match parts[..] {
            [cluster, "*"] => (cluster, None, None),
            [cluster, role, "*"] => (cluster, Some(role.parse()?), None),
            [cluster, role, id] => (cluster, Some(role.parse()?), Some(id.parse()?)),
            _ => return Err(bad()),
        };
        Ok(IdPattern { cluster: cluster.parse()?, role, id })
    }
}

impl fmt::Display for IdPattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.role, &self.id) {
            (Some(role), Some(id)) => write!(f, "spiffe://{}/{role}/{id}", self.cluster),
            (Some(role), None) => write!(f, "spiffe://{}/{role}/*", self.cluster),
            (None, _) => write!(f, "spiffe://{}/*", self.cluster),
        }
    }
}

impl fmt::Display for SpiffeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "spiffe://{}/{}/{}", self.cluster, self.role, self.id)
    }
}

macro_rules! display_as_str {
    ($($name:ty),*) => {$(
        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.pad(self.as_str())
            }
        }
    )*};
}
display_as_str!(ClusterName, NodeId, Role, Grant);

/// Text that is not a name of the expected kind.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NameError {
    /// The text is not the name of a cluster.
    #[error(
        "`{came}` is not a cluster name, expected 1 to 50 of a-z 0-9 . - _ with a letter or digit at both ends"
    )]
    Cluster {
        /// The text.
        came: String,
    },
    /// The text is not the id of a node.
    #[error(
        "`{came}` is not a node id, expected 1 to 64 of A-Z a-z 0-9 . - _ with a letter or digit at both ends"
    )]
    Node {
        /// The text.
        came: String,
    },
    /// The text is not a role.
    #[error("`{came}` is not a role, expected manager, worker or client")]
    Role {
        /// The text.
        came: String,
    },
    /// The text is not a grant.
    #[error("`{came}` is not a permission level, expected none, read, operate or admin")]
    Grant {
        /// The text.
        came: String,
    },
    /// The text is neither an identity nor a pattern.
    #[error(
        "`{came}` is not an identity, expected spiffe://CLUSTER/ROLE/ID (or * for the last parts of a pattern)"
    )]
    Identity {
        /// The text.
        came: String,
    },
    /// The text is neither a DNS name nor an IP address.
    #[error("`{came}` is neither an IP address nor a DNS name")]
    San {
        /// The text.
        came: String,
    },
}

/// An error repeats at most this much of an invalid text.
const SHOWN_CHARS: usize = 80;

/// Returns the beginning of an invalid text, safe to print.
pub(crate) fn shown(text: &str) -> String {
    shorten(text, SHOWN_CHARS).replace(char::is_control, "\u{fffd}")
}

fn well_formed(text: &str, max: usize, outer: impl Fn(u8) -> bool, inner: impl Fn(u8) -> bool) -> bool {
    let bytes = text.as_bytes();
    let ends = bytes.first().zip(bytes.last());
    bytes.len() <= max
        && ends.is_some_and(|(first, last)| outer(*first) && outer(*last))
        && bytes.iter().all(|byte| inner(*byte))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn identities_are_parsed_and_written() {
        let text = "spiffe://prod/worker/web-1";
        assert_eq!(text.parse::<SpiffeId>().unwrap().to_string(), text);
        for text in ["spiffe://prod/*", "spiffe://prod/worker/*", "spiffe://prod/worker/web-1"] {
            assert_eq!(text.parse::<IdPattern>().unwrap().to_string(), text);
        }
    }

    #[test]
    fn other_text_is_not_an_identity() {
        for text in [
            "",
            "spiffe://",
            "spiffe://prod",
            "spiffe://prod/worker",
            "spiffe://prod/worker/",
            "spiffe://prod/worker/a/b",
            "spiffe://Prod/worker/a",
            "spiffe://prod/boss/a",
            "spiffe://prod/worker/..",
            "spiffe://prod/worker/a b",
            "https://prod/worker/a",
            "spiffe://prod:1/worker/a",
        ] {
            assert!(text.parse::<SpiffeId>().is_err(), "{text}");
        }
        assert!("spiffe://*/worker/a".parse::<IdPattern>().is_err());
        assert!("spiffe://prod/*/a".parse::<IdPattern>().is_err());
    }

    #[test]
    fn patterns_match_the_documented_names() {
        let web: SpiffeId = "spiffe://prod/worker/web-1".parse().unwrap();
        for (pattern, expected) in [
            ("spiffe://prod/worker/web-1", true),
            ("spiffe://prod/worker/*", true),
            ("spiffe://prod/*", true),
            ("spiffe://prod/manager/*", false),
            ("spiffe://prod/worker/web-2", false),
            ("spiffe://dev/*", false),
        ] {
            assert_eq!(pattern.parse::<IdPattern>().unwrap().matches(&web), expected, "{pattern}");
        }
    }
}
