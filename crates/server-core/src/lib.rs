//! The base of a manager: its replicated state, its access log, its keys, and the signing of certificates.
//!
//! It serves no request. `certus-server` has the API and the daemon, and `certus-server-public` the port for applications.
#![expect(
    missing_docs,
    reason = "a public item is one that another crate of Certus uses; many names need no comment"
)]

pub mod access_log;
pub mod issuing;
pub mod keys;
pub mod metrics;
pub mod state;
pub mod throttle;
