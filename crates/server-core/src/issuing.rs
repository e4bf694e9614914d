//! Issuing certificates.
//!
//! - Certificates of nodes and of services: `issuance`, `services`, `holders`, `overdue`.
//! - This manager's issuers: `issuer_keeper`, with the schedules in `issuers` and `services`.
//!   Their files are in `keys`.
//! - This manager's own credentials: `init`, `own_certificate`, `port_certificate`, `trust_updates`.
//! - Admission: `tokens`, `approval_queue`, `admission`, `revocation`.
//! - What a restore has lost: `unknown_certificates`, `kept_reports`, `journal_seal`.

pub mod admission;
pub mod approval_queue;
pub mod error;
pub mod holders;
pub mod init;
pub mod issuance;
pub mod issuer_keeper;
pub mod issuers;
pub mod journal_seal;
pub mod kept_reports;
pub mod list_gate;
pub mod overdue;
pub mod own_certificate;
pub mod port_certificate;
pub mod services;
pub mod tokens;
pub mod trust_updates;
pub mod unknown_certificates;
