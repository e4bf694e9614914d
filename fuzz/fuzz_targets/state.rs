//! Rows of the store, Raft log entries and snapshots: any bytes are decoded or rejected, and a decoded command can be
//! encoded again.
#![no_main]

use certus_ca::format::{self, decode_logged, encode_for_log};
use certus_raft::{SnapshotRows, SnapshotVerifier};
use certus_server::CaMachine;
use libfuzzer_sys::fuzz_target;

macro_rules! decode {
    ($bytes:ident: $($decode:ident),*) => { $(let _ = format::$decode($bytes);)* };
}

fuzz_target!(|bytes: &[u8]| {
    if let Ok((command, from)) = decode_logged(bytes) {
        encode_for_log(&command, from).expect("a decoded command is encoded without a change");
    }
    decode!(bytes: sets_time_back, decode_outcome, decode_reply, decode_refusal, decode_node, decode_cert, decode_token,
        decode_issuer, decode_root, decode_manager, decode_audit, decode_entry, decode_receipt, decode_delta);
    let _ = (SnapshotRows::of(bytes), SnapshotVerifier::default().take(bytes));
    certus_raft::fuzz_decoders::<CaMachine>(bytes);
});
