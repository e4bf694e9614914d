//! The rows of the checklist.

use super::{Slash, rows};
use crate::record::OpenTask;

rows! {
    /// By name, and by whether the cause is planned.
    TASKS[Slash<String>, bool]: OpenTask = "task/";
}
