//! The client side of a Certus cluster, for nodes and for the command line.
//!
//! [`api`] joins and calls the managers, with failover. [`files`] stores a node's credentials. [`home`] is a
//! user's directory of credentials, and [`operator`] makes that user's calls. [`audit_chain`] verifies the
//! audit log. [`skew`] compares clocks with the managers, and [`readmission`] has the hint for a node that
//! they refuse. [`view`] turns their replies into what commands, the dashboard and the webhook say.

pub mod api;
pub mod audit_chain;
pub mod files;
pub mod home;
pub mod operator;
pub mod readmission;
pub mod skew;
pub mod view;
