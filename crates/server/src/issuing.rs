//! Issuing certificates.
//!
//! - Certificates of nodes and of services: `issuance`, `services`, `holders`, `overdue`.
//! - This manager's issuers: `issuer_keeper`, with the schedules in `issuers` and `services`.
//!   Their files are in `keys`.
//! - This manager's own credentials: `init`, `own_certificate`, `port_certificate`, `trust_updates`.
//! - Admission: `tokens`, `approval_queue`, `admission`, `revocation`.
//! - What a restore has lost: `unknown_certificates`, `kept_reports`, `journal_seal`.

pub(crate) mod admission;
pub(crate) mod approval_queue;
pub(crate) mod error;
pub(crate) mod holders;
pub(crate) mod init;
pub(crate) mod issuance;
pub(crate) mod issuer_keeper;
pub(crate) mod issuers;
pub(crate) mod journal_seal;
pub(crate) mod kept_reports;
pub(crate) mod list_gate;
pub(crate) mod overdue;
pub(crate) mod own_certificate;
pub(crate) mod port_certificate;
pub(crate) mod services;
pub(crate) mod tokens;
pub(crate) mod trust_updates;
pub(crate) mod unknown_certificates;
