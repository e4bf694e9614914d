//! Backups: an encrypted, consistent copy of a cluster's state, with the secrets that a manager needs.
//!
//! A running manager exports the backup through its admin socket. It is verified after writing, and restored
//! as the first manager of a new generation. It is processed in chunks, never as a whole in memory.

mod absent_keys;
mod client;
mod directory;
mod encryption;
mod error;
mod export;
mod fuzz;
mod read;
mod records;
mod restore;

pub use absent_keys::{AbsentKey, KeyOf};
pub use client::{BackupOptions, backup, record_backup};
pub use directory::{newest_in, remove_old};
pub use error::BackupError;
pub(crate) use export::router;
pub use fuzz::fuzz_reader;
pub use read::{Backup, Progress, verify};
pub use restore::replaced_root::RootReplaced;
pub use restore::{RestoreOptions, Restored, restore};

pub use crate::archive::files::require_undamaged as require_undamaged_archive;

#[cfg(test)]
mod tests;
