//! The common name in the certificate of a node.

use super::name::SpiffeId;
use super::subject::Subject;
use crate::base::hash::{Sha256, hex};

/// The bytes of the digest that ends a shortened name. With 128 bits, nobody finds an id for another node's name.
const DIGEST_BYTES: usize = 16;

/// The form of a node's common name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum NodeSubject {
    /// `web-1`. A node may choose its id, and other programs take this name for a user or a host.
    Id,
    /// `worker/web-1`. No host has such a name.
    RoleAndId,
}

impl NodeSubject {
    /// Returns the common name of `node`. A name above the limit of 64 characters ends with `~` and a digest of the id.
    /// No id contains `~`, so no two nodes with the same role have the same name.
    pub fn common_name(self, node: &SpiffeId) -> String {
        let mut name = match self {
            NodeSubject::Id => node.id.to_string(),
            NodeSubject::RoleAndId => format!("{}/{}", node.role, node.id),
        };
        if name.len() > Subject::COMMON_NAME_CHARS_MAX {
            let digest = Sha256::of(node.id.as_str().as_bytes());
            let end = format!("~{}", hex(&digest.as_bytes()[..DIGEST_BYTES]));
            name.replace_range(Subject::COMMON_NAME_CHARS_MAX - end.len().., &end);
        }
        name
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_ids_get_distinct_names_that_fit() {
        let node = |id: &str| format!("spiffe://prod/worker/{id}").parse().unwrap();
        let name = |length| NodeSubject::RoleAndId.common_name(&node(&"a".repeat(length)));
        assert_eq!(name(1), "worker/a");
        assert_eq!(name(57), format!("worker/{}", "a".repeat(57)));
        assert_eq!(name(64), format!("worker/{}~ffe054fe7ae0cb6dc65c3af9b61d5209", "a".repeat(24)));
        assert_eq!(name(58).len(), 64);
        assert_ne!(name(58), name(64));
        assert_eq!(NodeSubject::Id.common_name(&node(&"a".repeat(64))), "a".repeat(64));
    }
}
