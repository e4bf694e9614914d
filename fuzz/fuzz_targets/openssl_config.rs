//! A configuration of `openssl ca`: any text is read, and line ends do not change the result.
#![no_main]

use libfuzzer_sys::fuzz_target;

#[path = "../../crates/cadir/src/other_tools/config.rs"]
#[allow(dead_code, reason = "no file is read")]
mod config;

mod read {
    pub(crate) use std::fs::read as read_bytes;
}

fuzz_target!(|text: &str| assert_eq!(config::parse(text), config::parse(&text.replace('\n', "\r\n"))));
