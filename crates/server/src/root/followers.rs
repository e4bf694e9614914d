//! Counts the connected nodes that have the current roots, for `certus cluster status`.

use std::collections::HashMap;

use certus_ca::store::{StoreError, View};
use certus_pki::Epoch;
use certus_server_core::state::view::{Connected, programs_lack_root};
use certus_wire::v1;

/// The maximum number of outdated nodes that the status names.
const NAMED_MAX: usize = 20;

/// The connected nodes with the current roots, and those without.
#[derive(Default)]
pub(crate) struct Followers {
    following: u64,
    behind: Vec<v1::NodeBehind>,
}

impl Followers {
    /// Compares the epoch that each node enforces with the last change of the roots; later changes of other
    /// things do not count.
    pub(crate) fn read(view: &dyn View, connected: &Connected) -> Result<Followers, StoreError> {
        let mut followers = Followers::default();
        let signing = certus_ca::root_rotation(view)?.map(|rotation| rotation.signing);
        // Cached by epoch: thousands of nodes share a few epochs.
        let mut outdated: HashMap<Epoch, bool> = HashMap::new();
        for (node, presence) in connected {
            let epoch = certus_wire::epoch(presence.enforced.as_ref());
            let is_outdated = match outdated.get(&epoch) {
                Some(known) => *known,
                None => certus_ca::roots_changed_since(view, epoch)?,
            };
            outdated.insert(epoch, is_outdated);
            let files = !is_outdated && signing.is_some_and(|root| programs_lack_root(presence, &root));
            if is_outdated || files {
                followers.behind.push(v1::NodeBehind { node: node.to_string(), files, older_version: false });
            } else {
                followers.following += 1;
            }
        }
        Ok(followers)
    }

    /// Adds the nodes to the state of a rotation.
    pub(crate) fn added_to(self, rotation: v1::RootRotation) -> v1::RootRotation {
        let following = self.following;
        let behind = self.behind.len() as u64;
        let nodes_behind = self.behind.into_iter().take(NAMED_MAX).collect();
        v1::RootRotation { following, behind, nodes_behind, ..rotation }
    }
}
