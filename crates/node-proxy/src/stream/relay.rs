//! Copies bytes in both directions, and passes on the end of each direction separately.

use std::cell::Cell;
use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf, ReadHalf, WriteHalf};
use tokio::sync::Notify;

use crate::stream::early_data::EarlyData;
use crate::stream::errors::explain_tunnel_error;
use crate::stream::idle_close::{Activity, Direction, IdleTimeout};
use crate::stream::when_woken::when_woken;

/// The most that is copied at once: four TLS records. Connections that wait for data hold no buffer.
const BUFFER_BYTES: usize = 64 << 10;
/// Room for the headers that a transport, an end-to-end session, TLS, TCP and IP put before data from the plain
/// side. With them the data fills one GSO packet of 64 KiB, without a few bytes in a second.
const HEADERS_BYTES: usize = 640;
/// The most that a TLS record holds (RFC 8446 5.1). Behind a full record there often is another.
const RECORD_BYTES: usize = 16 << 10;
/// Unwritten data up to this length is moved into a buffer of its own size. That takes a microsecond, while a
/// slow reader may take minutes.
const COPIED_BYTES_MAX: usize = 16 << 10;
/// How much freed memory each heap keeps.
const KEPT_BYTES: usize = 4 << 20;

thread_local! {
    /// The buffer for the next read on this thread.
    static SPARE: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// Raises glibc's trim threshold, so that freed buffers stay in the heap.
///
/// glibc returns more than 128 KiB at the end of a heap to the system at once. The buffers of h2 and ws are
/// allocated and freed for each message, and their pages would be cleared and mapped again each time. The
/// threshold becomes twice the largest mapping that was ever freed (mallopt(3), `M_TRIM_THRESHOLD`). No page
/// of this one is touched.
pub(crate) fn keep_freed_memory() {
    drop(std::hint::black_box(Vec::<u8>::with_capacity(KEPT_BYTES / 2)));
}

/// The number of bytes that were relayed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Transferred {
    pub(crate) to_service: u64,
    pub(crate) to_client: u64,
}

/// Why a connection broke.
#[derive(Debug)]
pub(crate) enum RelayError {
    /// An error of the tunnel.
    Tunnel(io::Error),
    /// An error of the plain side.
    Plain(io::Error),
    /// The client sent data after its direction was closed for draining.
    LateData,
    /// The connection exceeded a limit for idle connections.
    Idle(IdleTimeout),
}

impl RelayError {
    fn is_reset(&self) -> bool {
        let (RelayError::Tunnel(error) | RelayError::Plain(error)) = self else { return false };
        error.kind() == io::ErrorKind::ConnectionReset
    }
}

/// How one direction failed.
enum DirectionError {
    /// Its source broke. All earlier data was written.
    Read(RelayError),
    /// Its destination accepts no more data. What the destination sent before can still be read.
    Write(RelayError),
}

impl DirectionError {
    fn into_inner(self) -> RelayError {
        match self {
            DirectionError::Read(error) | DirectionError::Write(error) => error,
        }
    }
}

/// How a connection ended without an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RelayEnd {
    /// Both sides ended their direction.
    Complete,
    /// The client's direction was closed while it was idle, and the service ended its own.
    Drained,
}

/// Relays between `tunnel` and `plain` until both directions have ended, or the connection broke. The client
/// is on the plain side if there is `early_data`, even if that is empty. `transferred` is correct after an
/// error too. `activity` can end the client's direction early, and the connection when it is idle.
///
/// If one side accepts no more data, what it sent before is still delivered. The caller must deliver what was
/// written to either side before it closes that side: see [`crate::stream::broken_end`].
pub(crate) async fn relay<T, P>(
    tunnel: &mut (ReadHalf<T>, WriteHalf<T>),
    plain: &mut (ReadHalf<P>, WriteHalf<P>),
    early_data: Option<EarlyData>,
    transferred: &mut Transferred,
    activity: &Activity<'_>,
) -> Result<RelayEnd, RelayError>
where
    T: AsyncRead + AsyncWrite,
    P: AsyncRead + AsyncWrite,
{
    let tunnel = (&mut tunnel.0, &mut tunnel.1);
    let plain = (&mut plain.0, &mut plain.1);
    if let Some(early_data) = early_data {
        relay_both_ways(plain, tunnel, early_data, Side::Plain, Side::Tunnel, transferred, activity).await
    } else {
        let none = EarlyData::default();
        relay_both_ways(tunnel, plain, none, Side::Tunnel, Side::Plain, transferred, activity).await
    }
}

/// One side of a proxied connection.
#[derive(Clone, Copy)]
enum Side {
    Tunnel,
    Plain,
}

impl Side {
    fn error(self, error: io::Error) -> RelayError {
        match self {
            Side::Tunnel => RelayError::Tunnel(error),
            Side::Plain => RelayError::Plain(error),
        }
    }

    fn read_error(self, error: io::Error) -> DirectionError {
        DirectionError::Read(self.error(error))
    }

    fn write_error(self, error: io::Error) -> DirectionError {
        DirectionError::Write(self.error(error))
    }

    /// Returns true if a write to this side's socket failed because of a reset. Tunnels have their own errors
    /// for that.
    fn is_socket_reset(self, activity: &Activity<'_>) -> bool {
        matches!(self, Side::Plain) && activity.was_reset()
    }

    /// Returns how much is read at once.
    fn read_max(self) -> usize {
        match self {
            Side::Tunnel => BUFFER_BYTES,
            Side::Plain => BUFFER_BYTES - HEADERS_BYTES,
        }
    }
}

/// The read half and the write half of one side.
type Halves<'a, R, W> = (&'a mut R, &'a mut W);

async fn relay_both_ways(
    client: Halves<'_, impl AsyncRead + Unpin, impl AsyncWrite + Unpin>,
    service: Halves<'_, impl AsyncRead + Unpin, impl AsyncWrite + Unpin>,
    early_data: EarlyData,
    client_side: Side,
    service_side: Side,
    transferred: &mut Transferred,
    activity: &Activity<'_>,
) -> Result<RelayEnd, RelayError> {
    let Transferred { to_service, to_client } = transferred;
    let response_ended = Notify::new();
    let requests = async {
        let drained = pin!(activity.drained());
        if !early_data.bytes.is_empty() {
            activity.request_read();
            let written = early_data.write_to(service.1).await;
            *to_service += written.map_err(|error| service_side.write_error(error))? as u64;
            activity.request_written();
        }
        let copied = relay_one_way(
            client.0,
            service.1,
            client_side,
            service_side,
            Direction::ToService,
            to_service,
            activity,
        );
        tokio::select! {
            biased;
            copied = copied => return copied.map(|()| RelayEnd::Complete),
            () = when_woken(drained) => {}
        }
        // All data of the client was written, or the connection would not be idle.
        service.1.flush().await.map_err(|error| service_side.write_error(error))?;
        service.1.shutdown().await.map_err(|error| service_side.write_error(error))?;
        activity.end_sent(Direction::ToService);
        let mut late = [0];
        tokio::select! {
            biased;
            read = client.0.read(&mut late) => match read.map_err(|error| client_side.read_error(error))? {
                0 => Ok(RelayEnd::Complete),
                // The data is lost, and the client must not take it for delivered.
                _ => Err(DirectionError::Read(RelayError::LateData)),
            },
            () = response_ended.notified(), if activity.closes_both_ways() => Ok(RelayEnd::Drained),
        }
    };
    let responses = async {
        relay_one_way(
            service.0,
            client.1,
            service_side,
            client_side,
            Direction::ToClient,
            to_client,
            activity,
        )
        .await?;
        response_ended.notify_one();
        Ok(())
    };
    let requests = pin!(requests);
    let responses = pin!(responses);
    tokio::select! {
        biased;
        ended = until_both_end(requests, responses, activity) => ended,
        timeout = activity.timeout() => Err(RelayError::Idle(timeout)),
    }
}

/// Runs both directions until they have ended. A read error ends both. After a write error the other
/// direction goes on until its own end: a service that has closed its socket may have sent a response before.
async fn until_both_end(
    mut requests: Pin<&mut impl Future<Output = Result<RelayEnd, DirectionError>>>,
    mut responses: Pin<&mut impl Future<Output = Result<(), DirectionError>>>,
    activity: &Activity<'_>,
) -> Result<RelayEnd, RelayError> {
    let (first, second) = tokio::select! {
        biased;
        ended = &mut requests => match ended {
            Ok(end) => return responses.await.map(|()| end).map_err(DirectionError::into_inner),
            Err(DirectionError::Read(error)) => return Err(error),
            Err(DirectionError::Write(first)) => {
                activity.side_failed(first.is_reset());
                (first, responses.await.err())
            }
        },
        ended = &mut responses => match ended {
            Ok(()) => return requests.await.map_err(DirectionError::into_inner),
            Err(DirectionError::Read(error)) => return Err(error),
            Err(DirectionError::Write(first)) => {
                activity.side_failed(first.is_reset());
                (first, requests.await.err())
            }
        },
    };
    match second.map(DirectionError::into_inner) {
        // A failed write does not give the peer's reason, such as the rejection of our certificate, which TLS
        // 1.3 sends after the handshake. A read does.
        Some(RelayError::Tunnel(error)) if explain_tunnel_error(&error).is_some() => {
            Err(RelayError::Tunnel(error))
        }
        _ => Err(first),
    }
}

async fn relay_one_way(
    from: &mut (impl AsyncRead + Unpin),
    to: &mut (impl AsyncWrite + Unpin),
    source: Side,
    destination: Side,
    direction: Direction,
    transferred: &mut u64,
    activity: &Activity<'_>,
) -> Result<(), DirectionError> {
    let mut chunk = Chunk::default();
    let mut read_error = None;
    loop {
        let read = poll_fn(|cx| match chunk.poll_read(cx, from, to, source.read_max()) {
            Poll::Pending if read_error.is_some() => Poll::Ready(Ok(0)),
            polled => polled,
        });
        let count = match read.await {
            Ok(count) => count,
            Err(ChunkError::Flush(error)) => return Err(destination.write_error(error)),
            Err(ChunkError::Read(error)) if read_error.is_none() && !activity.is_end(&error) => {
                // TLS reports an alert or an invalid record before it returns the data that came ahead of it.
                read_error = Some(error);
                continue;
            }
            Err(ChunkError::Read(_)) => 0,
        };
        if count == 0 {
            // A socket reports a reset once. If a write got that report, the next read returns an end.
            let is_reset = source.is_socket_reset(activity);
            let error = read_error.or_else(|| is_reset.then(|| io::ErrorKind::ConnectionReset.into()));
            if let Some(error) = error {
                return Err(source.read_error(error));
            }
            activity.side_ended();
            // TLS may hold data that the socket did not accept.
            to.flush().await.map_err(|error| destination.write_error(error))?;
            // The other direction goes on: a request can be complete long before its response.
            to.shutdown().await.map_err(|error| destination.write_error(error))?;
            activity.end_sent(direction);
            return Ok(());
        }
        match direction {
            Direction::ToService => activity.request_read(),
            Direction::ToClient => activity.response_read(),
        }
        let written = poll_fn(|cx| {
            let before = chunk.unwritten();
            let polled = chunk.poll_write(cx, to);
            if polled.is_pending() && chunk.unwritten() < before {
                activity.part_written();
            }
            polled
        });
        written.await.map_err(|error| destination.write_error(error))?;
        if direction == Direction::ToService {
            activity.request_written();
        }
        *transferred += count as u64;
    }
}

/// The bytes that one direction has read and not written yet.
#[derive(Default)]
struct Chunk {
    /// Empty while there are none.
    buffer: Vec<u8>,
    begin: usize,
    end: usize,
    /// The result of the read after these bytes: the end, or an error.
    next: Option<io::Result<()>>,
}

#[derive(Debug)]
enum ChunkError {
    /// The source could not be read.
    Read(io::Error),
    /// The destination could not be flushed.
    Flush(io::Error),
}

impl Chunk {
    /// Reads at most `max` bytes that have arrived, into the thread's buffer. Returns their number; 0 is the
    /// end.
    fn poll_read(
        &mut self,
        cx: &mut Context<'_>,
        from: &mut (impl AsyncRead + Unpin),
        to: &mut (impl AsyncWrite + Unpin),
        max: usize,
    ) -> Poll<Result<usize, ChunkError>> {
        if let Some(next) = self.next.take() {
            return Poll::Ready(next.map(|()| 0).map_err(ChunkError::Read));
        }
        if self.buffer.len() < BUFFER_BYTES {
            self.buffer = SPARE.take();
            self.buffer.resize(BUFFER_BYTES, 0);
        }
        let mut buffer = ReadBuf::new(&mut self.buffer[..max]);
        let polled = Pin::new(&mut *from).poll_read(cx, &mut buffer);
        let mut last_read = buffer.filled().len();
        while last_read >= RECORD_BYTES && buffer.remaining() >= RECORD_BYTES {
            let before = buffer.filled().len();
            match Pin::new(&mut *from).poll_read(cx, &mut buffer) {
                Poll::Ready(Ok(())) if buffer.filled().len() > before => {
                    last_read = buffer.filled().len() - before;
                }
                Poll::Ready(next) => {
                    self.next = Some(next);
                    break;
                }
                Poll::Pending => break,
            }
        }
        self.begin = 0;
        self.end = buffer.filled().len();
        if self.end == 0 {
            SPARE.set(std::mem::take(&mut self.buffer));
        }
        if polled.is_ready() {
            return polled.map(|read| read.map(|()| self.end).map_err(ChunkError::Read));
        }
        // No more data for now, and what was written must not wait for it. A WebSocket also sends its pings
        // here if nothing is read from it.
        let _ = Pin::new(to).poll_flush(cx).map_err(ChunkError::Flush)?;
        Poll::Pending
    }

    fn unwritten(&self) -> usize {
        self.end - self.begin
    }

    /// Writes all bytes.
    fn poll_write(
        &mut self,
        cx: &mut Context<'_>,
        to: &mut (impl AsyncWrite + Unpin),
    ) -> Poll<io::Result<()>> {
        while self.begin < self.end {
            let polled = Pin::new(&mut *to).poll_write(cx, &self.buffer[self.begin..self.end]);
            if polled.is_pending() {
                self.shrink();
            }
            match ready!(polled)? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                count => self.begin += count,
            }
        }
        Poll::Ready(Ok(()))
    }

    /// Moves a few remaining bytes into a small buffer: many waiting connections with a large one each would
    /// take much memory.
    fn shrink(&mut self) {
        if self.buffer.len() == BUFFER_BYTES && self.unwritten() <= COPIED_BYTES_MAX {
            let rest = self.buffer[self.begin..self.end].to_vec();
            self.begin = 0;
            self.end = rest.len();
            SPARE.set(std::mem::replace(&mut self.buffer, rest));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spec::Times;
    use tokio::io::{duplex, split};
    use tokio_util::sync::CancellationToken;

    #[tokio::test]
    async fn each_direction_ends_on_its_own() {
        let (mut client, tunnel) = duplex(1 << 10);
        let (plain, mut service) = duplex(1 << 10);
        let relaying = tokio::spawn(async move {
            let mut transferred = Transferred::default();
            let never = CancellationToken::new();
            let times = Times::default();
            let activity = Activity::new(never.clone(), &never, false, std::time::Duration::ZERO, times);
            let ended = relay(&mut split(tunnel), &mut split(plain), None, &mut transferred, &activity).await;
            (ended.is_ok(), transferred)
        });
        client.write_all(b"question").await.unwrap();
        client.shutdown().await.unwrap();
        let mut question = String::new();
        service.read_to_string(&mut question).await.unwrap();
        assert_eq!(question, "question");
        // More than the largest buffer, after the other direction has ended.
        let answering = tokio::spawn(async move { service.write_all(&[7; 300_000]).await });
        let mut answer = Vec::new();
        client.read_to_end(&mut answer).await.unwrap();
        assert_eq!(answer, [7; 300_000]);
        answering.await.unwrap().unwrap();
        assert_eq!(relaying.await.unwrap(), (true, Transferred { to_service: 8, to_client: 300_000 }));
    }

    /// Shows written data only after a flush.
    #[derive(Default)]
    struct Buffered {
        pending: Vec<u8>,
        flushed: Vec<u8>,
    }

    impl AsyncWrite for Buffered {
        fn poll_write(
            mut self: Pin<&mut Self>,
            _: &mut Context<'_>,
            bytes: &[u8],
        ) -> Poll<io::Result<usize>> {
            self.pending.extend_from_slice(bytes);
            Poll::Ready(Ok(bytes.len()))
        }

        fn poll_flush(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            let pending = std::mem::take(&mut self.pending);
            self.flushed.extend(pending);
            Poll::Ready(Ok(()))
        }

        fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
            self.poll_flush(cx)
        }
    }

    #[tokio::test]
    async fn written_data_is_flushed_before_the_wait_for_more_which_holds_no_buffer() {
        let (mut sender, mut from) = duplex(1 << 10);
        let (mut to, mut chunk) = (Buffered::default(), Chunk::default());
        sender.write_all(b"hello").await.unwrap();
        assert_eq!(poll_fn(|cx| chunk.poll_read(cx, &mut from, &mut to, BUFFER_BYTES)).await.unwrap(), 5);
        poll_fn(|cx| chunk.poll_write(cx, &mut to)).await.unwrap();
        assert_eq!(to.flushed, b"");
        poll_fn(|cx| {
            assert!(chunk.poll_read(cx, &mut from, &mut to, BUFFER_BYTES).is_pending());
            Poll::Ready(())
        })
        .await;
        assert_eq!(to.flushed, b"hello");
        assert_eq!(chunk.buffer.capacity(), 0);
    }

    /// Returns so many bytes at each read, 0 for the end. No read may follow the end.
    struct Pieces(std::vec::IntoIter<usize>);

    impl AsyncRead for Pieces {
        fn poll_read(
            mut self: Pin<&mut Self>,
            _: &mut Context<'_>,
            buf: &mut ReadBuf<'_>,
        ) -> Poll<io::Result<()>> {
            let count = self.0.next().expect("no read follows the end");
            buf.put_slice(&vec![7; count]);
            Poll::Ready(Ok(()))
        }
    }

    #[tokio::test]
    async fn full_records_are_read_together_and_the_end_behind_them_is_kept() {
        let mut from = Pieces(vec![RECORD_BYTES, RECORD_BYTES, 5, RECORD_BYTES, 0].into_iter());
        let (mut to, mut chunk) = (Buffered::default(), Chunk::default());
        for expected in [2 * RECORD_BYTES + 5, RECORD_BYTES, 0] {
            let count = poll_fn(|cx| chunk.poll_read(cx, &mut from, &mut to, BUFFER_BYTES)).await.unwrap();
            assert_eq!(count, expected);
        }
    }

    #[tokio::test]
    async fn few_unwritten_bytes_take_little_memory_and_arrive() {
        let (mut sender, mut from) = duplex(1 << 10);
        let (mut to, mut receiver) = duplex(4);
        let mut chunk = Chunk::default();
        sender.write_all(b"0123456789").await.unwrap();
        poll_fn(|cx| chunk.poll_read(cx, &mut from, &mut to, BUFFER_BYTES)).await.unwrap();
        poll_fn(|cx| {
            assert!(chunk.poll_write(cx, &mut to).is_pending());
            Poll::Ready(())
        })
        .await;
        assert_eq!(chunk.buffer, b"456789");
        let writing = tokio::spawn(async move {
            poll_fn(|cx| chunk.poll_write(cx, &mut to)).await.unwrap();
            // The next read uses a full buffer again.
            sender.write_all(&[7; 1_000]).await.unwrap();
            let count = poll_fn(|cx| chunk.poll_read(cx, &mut from, &mut to, BUFFER_BYTES)).await.unwrap();
            (count, chunk.buffer.len())
        });
        let mut arrived = [0; 10];
        receiver.read_exact(&mut arrived).await.unwrap();
        assert_eq!(&arrived, b"0123456789");
        assert_eq!(writing.await.unwrap(), (1_000, BUFFER_BYTES));
    }
}
