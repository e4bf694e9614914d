//! The offline CA: the real binary, real files, and other programs that check them.

mod aliases;
mod crash;
mod crl;
mod existing_files;
mod failed_steps;
pub(crate) mod import;
mod input_checks;
mod intermediates;
mod life_cycle;
mod lints;
mod moved;
mod name_constraints;
mod revocation;
mod revoked_intermediate;
mod tls_init;
mod verifiers;
