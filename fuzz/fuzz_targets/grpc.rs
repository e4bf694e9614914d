//! The body of a streamed gRPC request, in frames of any size: the messages are the start of the body.
#![no_main]

use std::future::ready;

use bytes::Bytes;
use futures_util::{FutureExt, StreamExt, stream};
use http_body::Frame;
use http_body_util::StreamBody;
use libfuzzer_sys::fuzz_target;

#[path = "../../crates/wire/src/rpc/requests.rs"]
mod requests;

const BYTES_MAX: usize = 1024;

fuzz_target!(|bytes: &[u8]| {
    let Some((size, body)) = bytes.split_first() else { return };
    let frame = |chunk| Ok::<_, !>(Frame::data(Bytes::copy_from_slice(chunk)));
    let frames: Vec<_> = body.chunks(usize::from(*size) + 1).map(frame).collect();
    let messages =
        requests::messages(tonic::body::Body::new(StreamBody::new(stream::iter(frames))), BYTES_MAX);
    let messages = messages.filter_map(|message| ready(message.ok())).collect::<Vec<_>>();
    let mut framed = Vec::new();
    for message in messages.now_or_never().expect("memory") {
        assert!(message.len() <= BYTES_MAX);
        framed.extend([&[0][..], &(message.len() as u32).to_be_bytes(), &message].concat());
    }
    assert!(body.starts_with(&framed));
});
