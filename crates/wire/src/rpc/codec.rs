//! Messages as bytes for tonic, with small buffers, and their conversion by prost.
//!
//! An open call keeps its buffers. The library starts with 8 KiB for each direction, which 10,000 watching
//! nodes would occupy for updates of a hundred bytes.

use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, BufMut, Bytes};
use futures_util::stream::BoxStream;
use futures_util::{Stream, StreamExt};
use prost::Message;
use tonic::Status;
use tonic::codec::{BufferSettings, Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};

/// The initial size of a call's buffers. Most messages fit; the buffers grow for larger ones.
const BUFFER_BYTES: usize = 512;
/// Queued messages are sent together up to this size, the library's default.
pub(super) const SEND_BYTES: usize = 32 << 10;

/// The codec of every call. It passes encoded messages on.
pub(super) struct Encoded;

impl Codec for Encoded {
    type Encode = Vec<u8>;
    type Decode = Bytes;
    type Encoder = Encoded;
    type Decoder = Encoded;

    fn encoder(&mut self) -> Encoded {
        Encoded
    }

    fn decoder(&mut self) -> Encoded {
        Encoded
    }
}

impl Encoder for Encoded {
    type Item = Vec<u8>;
    type Error = Status;

    fn encode(&mut self, message: Vec<u8>, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put_slice(&message);
        Ok(())
    }

    fn buffer_settings(&self) -> BufferSettings {
        BufferSettings::new(BUFFER_BYTES, SEND_BYTES)
    }
}

impl Decoder for Encoded {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }

    fn buffer_settings(&self) -> BufferSettings {
        BufferSettings::new(BUFFER_BYTES, SEND_BYTES)
    }
}

/// Decodes a message. A malformed one is `INTERNAL`, as the gRPC specification's table of status codes says.
pub(super) fn decode<M: Message + Default>(bytes: Bytes) -> Result<M, Status> {
    M::decode(bytes).map_err(malformed)
}

fn malformed(error: prost::DecodeError) -> Status {
    Status::internal(error.to_string())
}

/// The messages that arrive on a stream.
pub struct Incoming<M> {
    encoded: BoxStream<'static, Result<Bytes, Status>>,
    message: PhantomData<fn() -> M>,
}

impl<M: Message + Default> Incoming<M> {
    pub(super) fn new(encoded: impl Stream<Item = Result<Bytes, Status>> + Send + 'static) -> Incoming<M> {
        Incoming { encoded: encoded.boxed(), message: PhantomData }
    }

    /// Returns the next message, or none at the end of the stream. No message is lost if the future is dropped.
    ///
    /// # Errors
    /// The status that ended the stream, or that of a malformed message.
    pub async fn message(&mut self) -> Result<Option<M>, Status> {
        self.next().await.transpose()
    }
}

impl<M> std::fmt::Debug for Incoming<M> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Incoming").finish_non_exhaustive()
    }
}

impl<M: Message + Default> Stream for Incoming<M> {
    type Item = Result<M, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let next = ready!(self.encoded.poll_next_unpin(cx));
        Poll::Ready(next.map(|bytes| decode(bytes?)))
    }
}
