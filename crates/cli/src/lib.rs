//! The arguments of `certus`, and what all its commands share: their context, their files, and the terminal.
#![expect(
    missing_docs,
    reason = "a public item is one that another crate of Certus uses; many names need no comment"
)]

#[allow(rustdoc::all, reason = "these comments are the text of `--help`")]
pub mod args;
pub mod context;
pub mod daemon;
pub mod events;
pub mod files;
pub mod input;
pub mod join_token;
pub mod local;
pub mod output;
