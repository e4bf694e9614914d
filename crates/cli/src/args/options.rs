//! Groups of options that several commands share.

pub mod company;
pub mod files;
pub mod keys;
pub mod oidc;
pub mod public_port;
pub mod server;
pub mod service_accounts;
pub mod withdrawal;
