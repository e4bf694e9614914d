//! The body of a streamed response: length-prefixed messages, then the status as trailers.
//!
//! tonic's body keeps a buffer as large as its largest message until the stream ends. A watch lasts for months, so a
//! manager would keep a copy of a bundle for each node. This body keeps nothing that was sent.

use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures_util::StreamExt;
use http::HeaderMap;
use http_body::{Body, Frame};
use tonic::Status;

use super::Outgoing;
use super::codec::SEND_BYTES;

/// The encoded messages of one response.
pub(super) struct Replies(State);

enum State {
    Open(Outgoing<Vec<u8>>),
    /// Only the status remains to be sent.
    Ending(Status),
    Ended,
}

impl Replies {
    pub(super) fn new(messages: Outgoing<Vec<u8>>) -> Replies {
        Replies(State::Open(messages))
    }
}

impl Body for Replies {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let mut data = Vec::new();
        while data.len() < SEND_BYTES
            && let State::Open(messages) = &mut self.0
            && let Poll::Ready(next) = messages.poll_next_unpin(cx)
        {
            match next.map(|message| append(&mut data, &message?)) {
                Some(Ok(())) => {}
                Some(Err(status)) => self.0 = State::Ending(status),
                None => self.0 = State::Ending(Status::ok("")),
            }
        }
        match &self.0 {
            _ if !data.is_empty() => Poll::Ready(Some(Ok(Frame::data(data.into())))),
            State::Open(_) => Poll::Pending,
            State::Ending(status) => {
                let mut trailers = HeaderMap::new();
                let added = status.add_header(&mut trailers);
                self.0 = State::Ended;
                Poll::Ready(Some(added.map(|()| Frame::trailers(trailers))))
            }
            State::Ended => Poll::Ready(None),
        }
    }

    fn is_end_stream(&self) -> bool {
        matches!(self.0, State::Ended)
    }
}

/// Appends a message with its prefix: a flag for compression, and its length.
fn append(data: &mut Vec<u8>, message: &[u8]) -> Result<(), Status> {
    let length =
        u32::try_from(message.len()).map_err(|_| Status::resource_exhausted("a reply exceeds 4 GiB"))?;
    data.reserve(1 + size_of::<u32>() + message.len());
    data.push(0);
    data.extend_from_slice(&length.to_be_bytes());
    data.extend_from_slice(message);
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use futures_util::stream;

    use super::*;

    #[test]
    fn queued_messages_share_a_frame_that_is_not_kept_and_an_error_follows_them() {
        let large = vec![7; SEND_BYTES];
        let messages = [Ok(vec![1]), Ok(large.clone()), Ok(vec![]), Err(Status::aborted("")), Ok(vec![2])];
        let mut body = Replies::new(stream::iter(messages).boxed());
        let mut next = || match Pin::new(&mut body).poll_frame(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(frame) => frame.map(Result::unwrap),
            Poll::Pending => panic!("all messages are ready"),
        };
        let first = next().unwrap().into_data().unwrap();
        assert_eq!(first, [&[0, 0, 0, 0, 1, 1, 0, 0, 0, 0x80, 0], &large[..]].concat());
        assert!(first.is_unique());
        assert_eq!(next().unwrap().into_data().unwrap(), [0; 5][..]);
        assert_eq!(next().unwrap().into_trailers().unwrap()["grpc-status"], "10");
        assert!(next().is_none());
    }
}
