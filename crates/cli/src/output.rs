//! The program's output: results, errors and the log.

pub mod cursor;
pub mod flows;
pub mod format;
pub mod log;
pub mod login;
pub mod manager_data;
pub mod terminal;
