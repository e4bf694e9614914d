//! Detection of the protocol by the first bytes of a connection: any bytes are classified, and none is lost.
#![no_main]

use std::time::Duration;

use certus_node::proxy::sniff::{Begins, begins, sniff};
use libfuzzer_sys::fuzz_target;
use tokio::io::AsyncReadExt;

fuzz_target!(|bytes: &[u8]| {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().expect("a runtime");
    runtime.block_on(async {
        let (begin, mut peeked) = sniff(bytes, Duration::from_secs(60)).await.expect("memory is read");
        let mut all = Vec::new();
        peeked.read_to_end(&mut all).await.expect("memory is read");
        assert_eq!(all, bytes);
        // More bytes never change the result of fewer.
        for length in 0..bytes.len().min(8) {
            assert!(begins(&bytes[..length]).is_none_or(|earlier| earlier == begin));
        }
        assert_ne!(begin, Begins::Silent);
    });
});
