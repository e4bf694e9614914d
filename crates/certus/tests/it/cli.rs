//! The command line itself, and the commands for setup and diagnosis.

mod completions;
mod config;
mod config_limits;
mod dev;
mod doctor;
pub(crate) mod init;
mod keychain;
mod redaction;
mod secret_output;
mod transcripts;
mod trust_stores;
pub(crate) mod untrusted_text;
