//! Reads files that other programs replace: consistent reads of several files, token files, and change notifications.

pub(crate) mod consistent_read;
pub(crate) mod file_watcher;
mod subscription;
pub(crate) mod token_file;
