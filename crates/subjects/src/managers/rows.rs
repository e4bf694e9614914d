//! The rows of managers.

use certus_pki::SpiffeId;

use super::{Compromise, ManagerRecord};
use crate::tables::rows;

rows! {
    /// By member number.
    MANAGERS[u64]: ManagerRecord = Table::Managers;
    COMPROMISES[SpiffeId]: Compromise = "compromise/";
}
