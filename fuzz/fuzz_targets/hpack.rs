//! The HTTP/2 frames that a client sends to the Workload API. Overwriting `:authority` keeps the length of each frame, and
//! changes a byte only to `x` or by clearing its Huffman flag.
#![no_main]

use futures_util::FutureExt;
use libfuzzer_sys::fuzz_target;

#[path = "../../crates/node/src/workloads/authority.rs"]
mod authority;

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

fuzz_target!(|bytes: &[u8]| {
    let copy = |frames: &[u8]| {
        let sent = [PREFACE, frames].concat();
        let mut copied = Vec::new();
        authority::copy_frames(&sent[..], &mut copied).now_or_never().expect("memory").expect_err("an end");
        assert!(copied.len() <= sent.len());
        for (before, after) in sent.iter().zip(&copied) {
            assert!([*before, b'x', before & 0x7f].contains(after));
        }
        copied.split_off(PREFACE.len())
    };
    copy(bytes);
    // The same bytes in one HEADERS frame.
    let Some((flags, block)) = bytes.split_first() else { return };
    let Ok(length @ ..=authority::FRAME_BYTES_MAX) = u32::try_from(block.len()) else { return };
    let head = [&length.to_be_bytes()[1..], &[1, *flags, 0, 0, 0, 1]].concat();
    let copied = copy(&[&head, block].concat());
    assert!(copied.starts_with(&head) && copied.len() == head.len() + block.len());
});
