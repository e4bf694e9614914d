//! A backup after its header, and its plaintext: any bytes are verified or rejected.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| certus_server::backup::fuzz_reader(bytes));
