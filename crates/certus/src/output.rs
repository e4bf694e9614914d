//! The program's output: results, errors and the log.

pub(crate) mod cursor;
pub(crate) mod flows;
pub(crate) mod format;
pub(crate) mod log;
pub(crate) mod login;
pub(crate) mod manager_data;
pub(crate) mod terminal;
