//! The rows of managers.

use certus_pki::SpiffeId;

use super::rows;
use crate::record::{Compromise, ManagerRecord};

rows! {
    /// By member number.
    MANAGERS[u64]: ManagerRecord = Table::Managers;
    COMPROMISES[SpiffeId]: Compromise = "compromise/";
}
