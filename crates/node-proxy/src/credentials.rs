//! The certificates, keys and revocation lists of listeners and peers, from all their sources.

pub mod agent_credentials;
pub mod credential_store;
pub mod crls;
pub mod issued;
pub(crate) mod last_good;
pub(crate) mod matching;
pub(crate) mod material;
pub mod stale_gate;
