//! The rows of the checklist.

use super::OpenTask;
use crate::tables::{Slash, rows};

rows! {
    /// By task name, and by whether the cause is planned.
    TASKS[Slash<String>, bool]: OpenTask = "task/";
}
