//! Reads the records of managers.

use certus_pki::SpiffeId;

use super::{COMPROMISES, Compromise, MANAGERS, ManagerRecord};
use crate::store::{StoreError, View};

/// Returns the response to the compromise of the manager `node`, unless that manager has joined again since.
pub fn compromise(view: &dyn View, node: &SpiffeId) -> Result<Option<Compromise>, StoreError> {
    COMPROMISES.at(node).get(view)
}

/// Returns all managers, including removed ones, by member number.
pub fn all_managers(view: &dyn View) -> Result<Vec<ManagerRecord>, StoreError> {
    MANAGERS.span().all(view)
}

/// Returns the current manager record of a node.
pub fn manager(view: &dyn View, node: &SpiffeId) -> Result<Option<ManagerRecord>, StoreError> {
    let mut present = all_managers(view)?.into_iter().filter(|manager| manager.removed_at.is_none());
    Ok(present.find(|manager| manager.node == *node))
}
