//! The rows of the settings.

use super::{Policy, Webhook};
use crate::cluster::Since;
use crate::tables::rows;

rows! {
    POLICY: Policy = "policy";
    WEBHOOK: Webhook = "webhook";
    /// Exists while the subjects of all nodes have their role. Without the row, nodes keep a bare id.
    ROLE_IN_SUBJECT: Since = "role in subject";
    /// Exists if an admin has chosen bare ids for new nodes too.
    BARE_IDS: Since = "bare ids";
}
