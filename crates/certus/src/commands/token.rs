//! `certus token`: tokens with which nodes join, and services get certificates.

mod clients;
pub(crate) mod create;
pub(crate) mod list;
pub(crate) mod revoke;
mod service;
pub(crate) mod set;
