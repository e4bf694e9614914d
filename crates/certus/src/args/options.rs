//! Groups of options that several commands share.

pub(crate) mod company;
pub(crate) mod files;
pub(crate) mod keys;
pub(crate) mod oidc;
pub(crate) mod public_port;
pub(crate) mod server;
pub(crate) mod service_accounts;
pub(crate) mod withdrawal;
