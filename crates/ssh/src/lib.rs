//! SSH without an SSH CA: the X.509 key of a person or a worker signs an OpenSSH certificate that carries its chain.
//!
//! This crate has the formats, and reads and reloads sshd. It trusts nobody: the caller verifies the chain.

mod certificate;
mod key;
pub mod session;
mod settings;
mod sshd;

pub use certificate::{Kind, PRINCIPAL, SshCertificate, TEXT_BYTES_MAX};
pub use key::{FormatError, SshKey};
pub use settings::{Settings, directives};
pub use sshd::{ALL_ACCOUNTS, Sshd};
