//! Compares the manual, the reference pages and the alert rules with the binary.

mod alerts;
mod json;
mod manual;
mod metrics;
mod static_checks;
mod transcripts;
