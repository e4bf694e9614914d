//! What a manager serves to applications on its public port: ACME, CRLs and OCSP.
#![expect(
    missing_docs,
    reason = "a public item is one that another crate of Certus uses; many names need no comment"
)]

pub mod acme;
pub mod crl;
pub mod public_port_options;
