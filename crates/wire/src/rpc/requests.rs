//! The body of a streamed request: length-prefixed messages.
//!
//! tonic's reader keeps a buffer of at least twice its largest message until the stream ends, which for a watch is more
//! than the node's stored report. This reader keeps nothing between messages.
//!
//! The fuzz target `grpc` includes this file, so it uses no other module of the crate.

use std::future::poll_fn;
use std::pin::Pin;

use bytes::Bytes;
use futures_util::{Stream, stream};
use http_body::Body as _;
use tonic::body::Body;
use tonic::{Code, Status};

/// A flag for compression, and the length of the message.
const PREFIX_BYTES: usize = 1 + size_of::<u32>();

/// Returns the encoded messages of `body`. An error ends them.
pub(super) fn messages(body: Body, bytes_max: usize) -> impl Stream<Item = Result<Bytes, Status>> {
    stream::try_unfold(Reader { body, unread: Bytes::new() }, move |mut reader| async move {
        Ok(reader.message(bytes_max).await?.map(|message| (message, reader)))
    })
}

struct Reader {
    body: Body,
    /// The rest of the last frame.
    unread: Bytes,
}

impl Reader {
    async fn message(&mut self, bytes_max: usize) -> Result<Option<Bytes>, Status> {
        if !self.fill().await? {
            return Ok(None);
        }
        let [0, a, b, c, d] = self.take(PREFIX_BYTES).await?[..] else {
            return Err(Status::internal("a message is compressed, and no encoding was agreed"));
        };
        let length = u32::from_be_bytes([a, b, c, d]) as usize;
        if length > bytes_max {
            return Err(Status::out_of_range(format!(
                "a message has {length} bytes, and the limit is {bytes_max}"
            )));
        }
        Ok(Some(self.take(length).await?.into()))
    }

    async fn take(&mut self, length: usize) -> Result<Vec<u8>, Status> {
        let mut taken = Vec::with_capacity(length);
        while taken.len() < length {
            if !self.fill().await? {
                return Err(Status::internal("the request ends within a message"));
            }
            taken.extend_from_slice(&self.unread.split_to(self.unread.len().min(length - taken.len())));
        }
        Ok(taken)
    }

    /// Waits for unread bytes. Returns false if the caller has ended or cancelled the request.
    async fn fill(&mut self) -> Result<bool, Status> {
        while self.unread.is_empty() {
            match poll_fn(|cx| Pin::new(&mut self.body).poll_frame(cx)).await {
                Some(Ok(frame)) => self.unread = frame.into_data().unwrap_or_default(),
                Some(Err(status)) if status.code() != Code::Cancelled => return Err(status),
                Some(Err(_)) | None => return Ok(false),
            }
        }
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Poll};

    use futures_util::{FutureExt, StreamExt};
    use http_body::Frame;
    use tonic::Streaming;

    use super::super::codec::Encoded;
    use super::*;

    /// A body that is not ready before each of its frames.
    struct Frames(std::vec::IntoIter<Result<Bytes, Status>>, bool);

    impl http_body::Body for Frames {
        type Data = Bytes;
        type Error = Status;

        fn poll_frame(
            mut self: Pin<&mut Self>,
            _: &mut Context<'_>,
        ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
            self.1 = !self.1;
            if self.1 { Poll::Pending } else { Poll::Ready(self.0.next().map(|data| data.map(Frame::data))) }
        }
    }

    /// Reads up to the first error, and drops each future that is not ready.
    fn read(stream: impl Stream<Item = Result<Bytes, Status>>) -> (Vec<Bytes>, Code) {
        let (mut stream, mut all) = (pin!(stream), Vec::new());
        loop {
            match stream.next().now_or_never() {
                Some(Some(Ok(message))) => all.push(message),
                Some(Some(Err(status))) => return (all, status.code()),
                Some(None) => return (all, Code::Ok),
                None => {}
            }
        }
    }

    #[test]
    fn i6_any_division_into_frames_is_read_as_tonic_reads_it() {
        let start = [0, 0, 0, 0, 2, 7, 8, 0, 0, 0, 0, 0, 0, 0, 0, 0, 3, 1, 2, 3];
        let ends: [(&[u8], Option<Code>, Code); 9] = [
            (&[], None, Code::Ok),
            (&[], Some(Code::Cancelled), Code::Ok),
            (&[], Some(Code::Unavailable), Code::Unavailable),
            (&[0, 0], None, Code::Internal),
            (&[0, 0, 0, 0, 2, 1], None, Code::Internal),
            (&[1, 0, 0, 0, 0], None, Code::Internal),
            (&[2, 0, 0, 0, 0], None, Code::Internal),
            (&[0, 0, 0, 0, 4], None, Code::OutOfRange),
            (&[0, 255, 255, 255, 255], None, Code::OutOfRange),
        ];
        for (end, error, expected) in ends {
            let bytes = [&start, end].concat();
            for size in 1..=bytes.len() {
                let body = || {
                    let frames =
                        bytes.chunks(size).flat_map(|data| [data, &[]]).map(Bytes::copy_from_slice).map(Ok);
                    let frames = Vec::from_iter(frames.chain(error.map(|code| Err(Status::new(code, "")))));
                    Body::new(Frames(frames.into_iter(), false))
                };
                let own = read(messages(body(), 3));
                assert_eq!((own.0.len(), own.1), (3, expected), "{end:?} by {size}");
                assert_eq!(own, read(Streaming::new_request(Encoded, body(), None, Some(3))));
            }
        }
    }

    #[test]
    fn a_message_that_was_read_is_not_kept() {
        let frame = Bytes::from(vec![0, 0, 0, 0, 1, 7]);
        let mut stream = pin!(messages(Body::new(Frames(vec![Ok(frame.clone())].into_iter(), true)), 1));
        let message = stream.next().now_or_never().unwrap().unwrap().unwrap();
        assert!(message.is_unique() && frame.is_unique());
    }
}
