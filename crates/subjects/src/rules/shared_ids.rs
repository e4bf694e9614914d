//! The ids of nodes that share a subject, as the machines of a scale set do: `STEM_HOST-TAG`.
//!
//! The rule and the claims give the stem. The rest tells the nodes apart, and proves nothing.

use certus_pki::{NodeId, Sha256};

/// Leaves room for a host name of 14 characters.
pub(super) const STEM_CHARS_MAX: usize = 40;

/// The tag is a prefix of the hash of the node's first key. It is needed because machines may have the same host name.
const TAG_DIGITS: usize = 8;

/// Returns the id of a new node.
pub(super) fn new_id(stem: &NodeId, host: &NodeId, key: &Sha256) -> NodeId {
    let label = host.as_str().split('.').next().unwrap_or_default().replace('_', "-");
    let room = NodeId::CHARS_MAX - stem.as_str().len() - "_-".len() - TAG_DIGITS;
    // Keeps the end of the label, because the host names in a scale set differ there.
    let label = &label[label.len().saturating_sub(room)..];
    format!("{stem}_{label}-{}", &key.to_string()[..TAG_DIGITS])
        .parse()
        .expect("the characters and the length of an id")
}

/// Returns the stem of an id that has this form. An id that ends in the hash of its claims has none.
pub fn stem_of(id: &NodeId) -> Option<NodeId> {
    let (stem, own) = id.as_str().rsplit_once('_')?;
    let (_, tag) = own.rsplit_once('-')?;
    stem.parse().ok().filter(|_| tag.len() == TAG_DIGITS && tag.chars().all(|c| c.is_ascii_hexdigit()))
}
