//! Shares connections to one peer among many streams. A connection is kept until it is no longer usable.
//! Another one is dialed when all are full, so the peer's limit of clients also bounds their number.
//!
//! One connection is dialed at a time, together with its first stream: only the response to that stream shows
//! whether the peer accepts us, and how many streams. If the attempt fails, all that waited for it fail too,
//! and none dials again.
//!
//! Early data travels with the request for a stream if the peer answered a moment ago. Such a request is
//! repeated on another connection only if the peer certainly did not process it, so that no data arrives
//! twice.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use certus_pki::diagnostic::Diagnostic;
use certus_pki::error_code;
use parking_lot::Mutex as Lock;
use tokio::sync::{Mutex, MutexGuard};
use tokio::time::{Instant, timeout};

use crate::stream::early_data::EarlyData;
use crate::stream::open_streams::{CountedStream, OpenStreams};

/// How long the first stream of a connection may take to open.
const FIRST_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a later stream may take. After that the peer may have forgotten the connection, and another is
/// tried.
const NEXT_TIMEOUT: Duration = Duration::from_secs(3);
/// How many connections that turn out to be closed are skipped. With more, something else is wrong.
const TRIES_MAX: usize = 4;
/// A connection that answered this recently is assumed to be alive, and gets early data without a check.
const RECENT: Duration = Duration::from_millis(100);

/// A connection that carries many streams.
pub(crate) trait SharedConnection: Clone + Send {
    type Stream: Send;
    /// The room for one stream.
    type Reservation: Send;

    /// Returns true if the connection can get another stream at all.
    fn is_usable(&self) -> bool;

    /// Returns the connection's usage.
    fn usage(&self) -> &Arc<Usage>;

    /// Reserves room for a stream, if the peer allows another one now.
    fn reserve(&self) -> Option<Self::Reservation>;

    /// Requests a stream that begins with `early_data`, and waits for the peer's response. Without a reservation, also
    /// waits for room.
    fn open(
        &self,
        reservation: Option<Self::Reservation>,
        early_data: Bytes,
    ) -> impl Future<Output = Opened<Self::Stream>> + Send;

    /// Retires the connection: it gets no more streams, and closes when its open streams have ended.
    fn retire(&self);
}

/// The response to the request for a stream.
pub(crate) enum Opened<S> {
    Stream(S),
    /// The peer refuses this stream.
    Refused(Diagnostic),
    /// The connection accepts no more streams, and the peer did not process this one. Another connection may
    /// accept it.
    Unprocessed(Diagnostic),
    /// The connection broke. The peer may have processed the stream.
    Lost(Diagnostic),
}

/// The open streams of a connection, and the time of its last response.
#[derive(Default)]
pub(crate) struct Usage {
    pub(crate) streams: OpenStreams,
    /// When the peer last opened a stream.
    last_response: Lock<Option<Instant>>,
}

impl Usage {
    fn note_response(&self) {
        *self.last_response.lock() = Some(Instant::now());
    }

    fn has_responded_recently(&self) -> bool {
        let last_response = *self.last_response.lock();
        last_response.is_some_and(|last| last.elapsed() < RECENT)
    }
}

/// The connections to one peer.
pub(crate) struct Pool<C>(Mutex<Connections<C>>);

struct Connections<C> {
    all: Vec<C>,
    /// Callers that arrived until this time share the error of the last failed attempt.
    failed: Option<(Instant, Diagnostic)>,
}

impl<C> Default for Pool<C> {
    fn default() -> Pool<C> {
        Pool(Mutex::new(Connections { all: Vec::new(), failed: None }))
    }
}

/// The connection on which the next stream can be opened.
enum Slot<'a, C: SharedConnection> {
    /// On an open connection.
    Open(C, CountedStream, C::Reservation),
    /// On a new connection, which the holder of this lock must dial.
    None(MutexGuard<'a, Connections<C>>),
}

impl<C: SharedConnection> Pool<C> {
    /// Opens a stream on an open connection, or on a new one from `connect`. Notes in `early_data` whether
    /// the peer has received that.
    pub(crate) async fn open<F>(
        &self,
        early_data: &mut EarlyData,
        connect: impl Fn() -> F + Send,
    ) -> Result<(C, C::Stream, CountedStream), Diagnostic>
    where
        F: Future<Output = Result<C, Diagnostic>> + Send,
    {
        let mut why = None;
        for _ in 0..TRIES_MAX {
            match self.find().await? {
                Slot::Open(connection, counted, reservation) => {
                    let sends_early =
                        !early_data.bytes.is_empty() && connection.usage().has_responded_recently();
                    let early = if sends_early { early_data.bytes.clone() } else { Bytes::new() };
                    let reason = match open(&connection, Some(reservation), early).await {
                        Opened::Stream(stream) => {
                            early_data.is_sent = sends_early;
                            return Ok((connection, stream, counted));
                        }
                        Opened::Refused(why) => return Err(why),
                        Opened::Unprocessed(reason) => reason,
                        Opened::Lost(reason) if !sends_early => reason,
                        Opened::Lost(reason) => {
                            // A repetition could deliver the early data twice.
                            connection.retire();
                            return Err(reason);
                        }
                    };
                    connection.retire();
                    why = Some(reason);
                }
                Slot::None(mut connections) => {
                    let began = Instant::now();
                    let outcome = Box::pin(dial(connect())).await;
                    let (connection, opened) = outcome.inspect_err(|why| {
                        // After a timeout, those that arrived meanwhile would only wait for another one.
                        let until = if began.elapsed() >= NEXT_TIMEOUT { Instant::now() } else { began };
                        connections.failed = Some((until, why.clone()));
                    })?;
                    connections.all.push(connection.clone());
                    let counted = connection.usage().streams.add();
                    return opened.map(|stream| (connection, stream, counted));
                }
            }
        }
        Err(why.unwrap_or_else(timed_out))
    }

    /// Retires all connections.
    pub(crate) async fn clear(&self) {
        for connection in self.0.lock().await.all.drain(..) {
            connection.retire();
        }
    }

    async fn find(&self) -> Result<Slot<'_, C>, Diagnostic> {
        let began = Instant::now();
        let mut connections = self.0.lock().await;
        connections.all.retain(C::is_usable);
        let free = connections.all.iter().find_map(|connection| Some((connection, connection.reserve()?)));
        if let Some((connection, reservation)) = free {
            return Ok(Slot::Open(connection.clone(), connection.usage().streams.add(), reservation));
        }
        match &connections.failed {
            // This caller waited for the attempt that failed.
            Some((attempt, why)) if *attempt >= began => Err(why.clone()),
            _ => Ok(Slot::None(connections)),
        }
    }
}

/// Requests a stream, with a time limit.
async fn open<C: SharedConnection>(
    connection: &C,
    reservation: Option<C::Reservation>,
    early_data: Bytes,
) -> Opened<C::Stream> {
    let limit = if reservation.is_none() { FIRST_TIMEOUT } else { NEXT_TIMEOUT };
    let opened = timeout(limit, connection.open(reservation, early_data)).await;
    if let Ok(Opened::Stream(_)) = opened {
        connection.usage().note_response();
    }
    opened.unwrap_or_else(|_| Opened::Lost(timed_out()))
}

/// Returns a new connection with the outcome of its first stream.
async fn dial<C: SharedConnection>(
    connecting: impl Future<Output = Result<C, Diagnostic>>,
) -> Result<(C, Result<C::Stream, Diagnostic>), Diagnostic> {
    let connection = connecting.await?;
    let why = match open(&connection, None, Bytes::new()).await {
        Opened::Stream(stream) => return Ok((connection, Ok(stream))),
        Opened::Refused(why) => return Ok((connection, Err(why))),
        Opened::Unprocessed(why) | Opened::Lost(why) => why,
    };
    connection.retire();
    Err(why)
}

fn timed_out() -> Diagnostic {
    Diagnostic::new(error_code::PEER_UNREACHABLE, "the peer opens no stream")
        .compared("a response", format!("none within {} s", FIRST_TIMEOUT.as_secs()))
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use parking_lot::Mutex as Lock;

    use super::*;

    /// The data that the peers received, and their response to a request with early data.
    #[derive(Default)]
    struct Peers {
        received: Lock<Vec<(usize, Bytes)>>,
        response: Lock<Option<Opened<()>>>,
    }

    #[derive(Clone)]
    struct Fake {
        number: usize,
        peers: Arc<Peers>,
        usage: Arc<Usage>,
        retired: Arc<AtomicUsize>,
    }

    impl SharedConnection for Fake {
        type Stream = ();
        type Reservation = ();

        fn is_usable(&self) -> bool {
            self.retired.load(Ordering::Relaxed) == 0
        }

        fn usage(&self) -> &Arc<Usage> {
            &self.usage
        }

        fn reserve(&self) -> Option<()> {
            Some(())
        }

        async fn open(&self, _: Option<()>, early_data: Bytes) -> Opened<()> {
            let is_early = !early_data.is_empty();
            self.peers.received.lock().push((self.number, early_data));
            let response = if is_early { self.peers.response.lock().take() } else { None };
            response.unwrap_or(Opened::Stream(()))
        }

        fn retire(&self) {
            self.retired.fetch_add(1, Ordering::Relaxed);
        }
    }

    const REQUEST: Bytes = Bytes::from_static(b"request");
    const NOTHING: Bytes = Bytes::new();

    /// Opens a stream in a pool whose one connection answered `before`. Returns the number of the connection,
    /// whether the request was sent early, and what each peer received.
    async fn opened(
        before: Duration,
        response: Opened<()>,
    ) -> (Result<(usize, bool), Diagnostic>, Vec<(usize, Bytes)>) {
        let (peers, dialed) = (Arc::new(Peers::default()), AtomicUsize::new(0));
        let connect = || async {
            let number = dialed.fetch_add(1, Ordering::Relaxed);
            let (peers, usage, retired) = (peers.clone(), Arc::default(), Arc::default());
            Ok(Fake { number, peers, usage, retired })
        };
        let pool = Pool::default();
        let mut early_data = EarlyData { bytes: REQUEST, is_sent: false };
        pool.open(&mut early_data, connect).await.unwrap();
        assert!(!early_data.is_sent);
        tokio::time::advance(before).await;
        *peers.response.lock() = Some(response);
        let opened = pool.open(&mut early_data, connect).await;
        let opened = opened.map(|(connection, ..)| (connection.number, early_data.is_sent));
        let received = std::mem::take(&mut *peers.received.lock());
        (opened, received)
    }

    fn why() -> Diagnostic {
        Diagnostic::new(error_code::TRANSPORT_CLOSED, "it ended")
    }

    #[tokio::test(start_paused = true)]
    async fn early_data_is_sent_where_the_peer_just_answered() {
        let (outcome, received) = opened(RECENT / 2, Opened::Stream(())).await;
        assert_eq!(outcome.unwrap(), (0, true));
        assert_eq!(received, [(0, NOTHING), (0, REQUEST)]);
        let (outcome, received) = opened(2 * RECENT, Opened::Stream(())).await;
        assert_eq!(outcome.unwrap(), (0, false));
        assert_eq!(received, [(0, NOTHING), (0, NOTHING)]);
    }

    #[tokio::test(start_paused = true)]
    async fn early_data_is_repeated_only_if_it_was_not_processed() {
        let (outcome, received) = opened(RECENT / 2, Opened::Unprocessed(why())).await;
        // On another connection, which must answer first.
        assert_eq!(outcome.unwrap(), (1, false));
        assert_eq!(received, [(0, NOTHING), (0, REQUEST), (1, NOTHING)]);
        for response in [Opened::Lost(why()), Opened::Refused(why())] {
            let (outcome, received) = opened(RECENT / 2, response).await;
            assert_eq!(outcome.unwrap_err().code, error_code::TRANSPORT_CLOSED);
            assert_eq!(received, [(0, NOTHING), (0, REQUEST)]);
        }
    }
}
