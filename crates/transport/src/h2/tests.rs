//! Streams between our own client and server.

mod hostile;

use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use certus_pki::diagnostic::Explain;
use certus_pki::{ErrorCode, error_code};
use http::StatusCode;
use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use super::*;
use crate::tests::{both_ways, half_close, soon, tcp};

/// A command to the server.
enum Order {
    Graceful,
    Abrupt(Reason),
}

/// Both sides of a connection, driven by tasks.
struct Pair {
    client: H2Client,
    driver: JoinHandle<Result<(), H2Error>>,
    incoming: mpsc::Receiver<Incoming>,
    orders: mpsc::Sender<Order>,
    server: JoinHandle<Result<(), H2Error>>,
}

async fn pair<Near, Far>((near, far): (Near, Far), limits: Limits) -> Pair
where
    Near: tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin + Send + 'static,
    Far: tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin + Send + 'static,
{
    // Both run from the start, because the first frames may not fit into the pipe.
    let (connection, accepted) = soon(async {
        tokio::join!(
            async {
                let (client, driver) = connect(near, limits).await.unwrap();
                (client, tokio::spawn(driver))
            },
            accept(far, limits)
        )
    })
    .await;
    let ((client, driver), server) = (connection, accepted.unwrap());
    let (asked, incoming) = mpsc::channel(200);
    let (orders, ordered) = mpsc::channel(1);
    let server = tokio::spawn(serve(server, asked, ordered));
    Pair { client, driver, incoming, orders, server }
}

async fn serve<IO>(
    mut server: H2Server<IO>,
    asked: mpsc::Sender<Incoming>,
    mut ordered: mpsc::Receiver<Order>,
) -> Result<(), H2Error>
where
    IO: tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin,
{
    loop {
        tokio::select! {
            next = server.next() => match next {
                Some(Ok(incoming)) => drop(asked.send(incoming).await),
                Some(Err(error)) => return Err(error),
                None => return Ok(()),
            },
            Some(order) = ordered.recv() => match order {
                Order::Graceful => server.graceful_shutdown(),
                Order::Abrupt(reason) => server.abrupt(reason),
            },
        }
    }
}

impl Pair {
    async fn small() -> Pair {
        pair(duplex(1 << 10), Limits::default()).await
    }

    /// Both sides of a new stream.
    async fn stream(&mut self) -> (H2Stream, H2Stream) {
        let ask = Ask::new("db");
        let (near, far) = soon(async {
            tokio::join!(self.client.open(&ask), async {
                self.incoming.recv().await.unwrap().accept().unwrap()
            })
        })
        .await;
        (near.unwrap(), far)
    }
}

// With a running clock, a busy machine would look like a long link, whose further pings have no room in these pipes.
#[tokio::test(start_paused = true)]
async fn data_flows_both_ways_through_tiny_pipes() {
    // Both sides write the preface and the settings before they read, which hardly fit into the pipe.
    let mut pair = pair(duplex(64), Limits::default()).await;
    let (near, far) = pair.stream().await;
    both_ways(near, far, 100_000, 3_000).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn megabytes_flow_both_ways_on_many_streams_over_tcp() {
    let mut pair = pair(tcp().await, Limits::default()).await;
    let mut streams = Vec::new();
    for _ in 0..4 {
        let (near, far) = pair.stream().await;
        streams.push(tokio::spawn(both_ways(near, far, 3 << 20, 200_000)));
    }
    for stream in streams {
        stream.await.unwrap();
    }
}

#[tokio::test]
async fn each_side_ends_its_direction() {
    let mut pair = Pair::small().await;
    let (near, far) = pair.stream().await;
    half_close(near, far).await;
    let (near, far) = pair.stream().await;
    half_close(far, near).await;
    drop(pair.client);
    // The last client handle is dropped, so the connection closes by itself.
    assert_eq!(soon(pair.driver).await.unwrap(), Ok(()));
    assert_eq!(soon(pair.server).await.unwrap(), Ok(()));
}

#[tokio::test]
async fn requests_arrive_unchanged() {
    let mut pair = Pair::small().await;
    for e2e in [false, true] {
        let ask = Ask { authority: "db.internal:5432".to_owned(), e2e };
        let (opened, asked) = tokio::join!(pair.client.open(&ask), async {
            let incoming = pair.incoming.recv().await.unwrap();
            let asked = incoming.ask.clone();
            (incoming.accept().unwrap(), asked)
        });
        assert_eq!(asked.1, ask);
        opened.unwrap();
    }
}

#[tokio::test]
async fn a_stream_above_the_limit_waits() {
    let mut pair = pair(duplex(1 << 14), Limits::default()).await;
    soon(pair.client.ready()).await.unwrap();
    let mut streams = Vec::new();
    for _ in 0..STREAMS_MAX {
        streams.push(pair.stream().await);
    }
    assert_eq!(pair.client.streams(), 100);
    assert!(!pair.client.has_room());
    let client = pair.client.clone();
    let waiting = tokio::spawn(async move { client.open(&Ask::new("db")).await });
    // All of them work at the same time.
    let mut working = Vec::new();
    for (near, far) in streams {
        working.push(tokio::spawn(both_ways(near, far, 20_000, 5_000)));
    }
    for work in working {
        work.await.unwrap();
    }
    // They have ended, so the waiting one is requested now.
    let far = soon(pair.incoming.recv()).await.unwrap().accept().unwrap();
    let near = soon(waiting).await.unwrap().unwrap();
    assert_eq!(pair.client.streams(), 1);
    both_ways(near, far, 20_000, 5_000).await;
}

#[tokio::test]
async fn a_stream_dropped_before_its_end_is_reset() {
    let mut pair = Pair::small().await;
    let (mut near, far) = pair.stream().await;
    drop(far);
    let error = soon(near.read(&mut [0; 9])).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::ConnectionReset);
    let error = soon(near.write_all(b"more")).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::ConnectionReset, "{error}");

    let (near, mut far) = pair.stream().await;
    near.reset(Reason::INTERNAL_ERROR);
    let error = soon(far.read(&mut [0; 9])).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::ConnectionReset);
    assert!(error.to_string().contains("unexpected internal error"), "{error}");
    // The connection still works.
    let (near, far) = pair.stream().await;
    both_ways(near, far, 1_000, 100).await;
}

#[tokio::test]
async fn a_blocked_writer_gets_a_reset() {
    let mut pair = Pair::small().await;
    let (mut near, far) = pair.stream().await;
    let writing = tokio::spawn(async move { near.write_all(&vec![7; 4 << 20]).await });
    let mut far = far;
    far.read_exact(&mut [0; 10_000]).await.unwrap();
    drop(far);
    let error = soon(writing).await.unwrap().unwrap_err();
    assert_eq!(error.kind(), ErrorKind::ConnectionReset);
}

#[tokio::test]
async fn a_peer_may_drop_the_stream_after_its_end() {
    let mut pair = Pair::small().await;
    let (mut near, mut far) = pair.stream().await;
    far.write_all(b"all").await.unwrap();
    far.shutdown().await.unwrap();
    drop(far);
    let mut all = String::new();
    soon(near.read_to_string(&mut all)).await.unwrap();
    assert_eq!(all, "all");
    let error = loop {
        if let Err(error) = soon(near.write_all(b"more")).await {
            break error;
        }
        tokio::task::yield_now().await;
    };
    assert_eq!(error.kind(), ErrorKind::BrokenPipe);
}

#[tokio::test]
async fn a_refusal_arrives_with_code_and_message() {
    let mut pair = Pair::small().await;
    let ask = Ask::new("secrets");
    let (opened, ()) = tokio::join!(pair.client.open(&ask), async {
        let incoming = pair.incoming.recv().await.unwrap();
        incoming.refuse(
            StatusCode::FORBIDDEN,
            Some(error_code::NOT_ALLOWED),
            "größer ist\nnicht erlaubt: 100 %",
        );
    });
    let error = opened.err().unwrap();
    let OpenError::Refused { status, code, words } = &error else { panic!("{error:?}") };
    assert_eq!((*status, *code), (403, Some(ErrorCode::from_number(1108))));
    assert_eq!(words.as_deref(), Some("größer ist\u{fffd}nicht erlaubt: 100 %"));
    assert_eq!(error.explain().code, error_code::NOT_ALLOWED);

    let (opened, ()) = tokio::join!(pair.client.open(&ask), async {
        // A refusal never has a successful status, and its message is limited.
        let incoming = pair.incoming.recv().await.unwrap();
        incoming.refuse(StatusCode::OK, None, &"x".repeat(100_000));
    });
    let Err(OpenError::Refused { status: 500, code: None, words: Some(words) }) = opened else {
        panic!("not refused")
    };
    assert_eq!(words.len(), 512);

    let (opened, ()) = tokio::join!(pair.client.open(&ask), async {
        drop(pair.incoming.recv().await.unwrap());
    });
    assert!(matches!(opened, Err(OpenError::Reset { is_unprocessed: false, .. })));
}

#[tokio::test]
async fn a_cancelled_request_is_not_served() {
    let mut pair = Pair::small().await;
    let ask = Ask::new("db");
    let incoming = tokio::select! {
        _ = pair.client.open(&ask) => panic!("not accepted yet"),
        incoming = pair.incoming.recv() => incoming.unwrap(),
    };
    // The client has cancelled its request.
    let gone = async {
        match incoming.accept() {
            Ok(mut stream) => stream.read(&mut [0; 9]).await.is_err(),
            Err(_) => true,
        }
    };
    assert!(soon(gone).await);
    assert_eq!(pair.client.streams(), 0);
}

#[tokio::test]
async fn goaway_lets_live_streams_finish_and_accepts_no_new_ones() {
    let mut pair = Pair::small().await;
    let (near, far) = pair.stream().await;
    pair.orders.send(Order::Graceful).await.unwrap();
    let error = loop {
        match pair.client.ready().await {
            Ok(()) => tokio::task::yield_now().await,
            Err(error) => break error,
        }
    };
    assert!(matches!(error, OpenError::Closed { is_goaway: true, .. }), "{error:?}");
    let error = soon(pair.client.open(&Ask::new("db"))).await.err().unwrap();
    assert!(matches!(error, OpenError::Closed { is_goaway: true, .. }), "{error:?}");
    // The live stream is served to its end.
    both_ways(near, far, 200_000, 3_000).await;
    assert_eq!(soon(pair.server).await.unwrap(), Ok(()));
    soon(pair.driver).await.unwrap().unwrap();
}

#[tokio::test]
async fn the_last_response_arrives_whole_after_goaway() {
    let limits = Limits { stream_window: 256 << 10, ..Limits::default() };
    // A slow network: the client updates its window while the end of the response is in the server's socket.
    let (near, mut network) = duplex(64);
    let (mut tcp, far) = tcp().await;
    tokio::spawn(async move { tokio::io::copy_bidirectional(&mut network, &mut tcp).await });
    let mut pair = pair((near, far), limits).await;
    let (mut near, mut far) = pair.stream().await;
    near.shutdown().await.unwrap();
    pair.orders.send(Order::Graceful).await.unwrap();
    let length = 1_000_000;
    tokio::spawn(async move {
        far.read_to_end(&mut Vec::new()).await.unwrap();
        far.write_all(&vec![7; length]).await.unwrap();
        far.shutdown().await.unwrap();
    });
    assert_eq!(soon(near.read_to_end(&mut Vec::new())).await.unwrap(), length);
    assert_eq!(soon(pair.server).await.unwrap(), Ok(()));
}

#[tokio::test]
async fn an_abrupt_end_reaches_every_stream_with_its_reason() {
    let mut pair = Pair::small().await;
    let (mut near, mut far) = pair.stream().await;
    pair.orders.send(Order::Abrupt(Reason::INADEQUATE_SECURITY)).await.unwrap();
    let error = soon(near.read(&mut [0; 9])).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::ConnectionAborted);
    assert!(error.to_string().contains("security"), "{error}");
    assert!(soon(far.read(&mut [0; 9])).await.is_err());
    let error = soon(pair.client.open(&Ask::new("db"))).await.err().unwrap();
    assert!(matches!(error, OpenError::Closed { is_goaway: true, .. }), "{error:?}");
    assert!(soon(pair.driver).await.unwrap().is_err());
    soon(pair.server).await.unwrap().unwrap();
}

#[tokio::test]
async fn an_aborted_connection_is_an_error_for_its_streams() {
    let mut pair = Pair::small().await;
    let (mut near, mut far) = pair.stream().await;
    pair.driver.abort();
    assert!(soon(far.read(&mut [0; 9])).await.is_err());
    assert!(soon(near.read(&mut [0; 9])).await.is_err());
    let error = soon(pair.client.open(&Ask::new("db"))).await.err().unwrap();
    assert!(matches!(error, OpenError::Closed { is_goaway: false, .. }), "{error:?}");
}

#[tokio::test]
async fn a_slow_reader_blocks_only_its_own_writer() {
    let mut pair = Pair::small().await;
    let (mut near, mut slow) = pair.stream().await;
    // The other side does not read: writing stops when the window and the send buffer are full.
    let written = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&written);
    let writing = tokio::spawn(async move {
        while let Ok(some) = near.write(&[7; 10_000]).await {
            count.fetch_add(some, Ordering::Relaxed);
            if count.load(Ordering::Relaxed) > 3 << 20 {
                break;
            }
        }
        near.shutdown().await.map(|()| near)
    });
    soon(async {
        while written.load(Ordering::Relaxed) < STREAM_WINDOW as usize {
            tokio::task::yield_now().await;
        }
    })
    .await;
    // Another stream is not blocked.
    let (other, far) = pair.stream().await;
    both_ways(other, far, 2 << 20, 50_000).await;
    let most = STREAM_WINDOW as usize + SEND_BUFFER + 10_000;
    assert!(written.load(Ordering::Relaxed) <= most, "{written:?} of {most}");
    // Once the other side reads, the rest arrives.
    let reading = tokio::spawn(async move {
        let mut all = Vec::new();
        slow.read_to_end(&mut all).await.map(|_| all.len())
    });
    // Kept until the other side has read, because a dropped stream is reset.
    let _near = soon(writing).await.unwrap().unwrap();
    assert_eq!(soon(reading).await.unwrap().unwrap(), written.load(Ordering::Relaxed));
}

#[tokio::test]
async fn unread_streams_do_not_block_others() {
    let mut pair = pair(tcp().await, Limits::default()).await;
    let mut unread = Vec::new();
    for _ in 0..8 {
        let (mut near, mut far) = pair.stream().await;
        let filled = vec![7; STREAM_WINDOW as usize];
        soon(async { tokio::try_join!(near.write_all(&filled), far.write_all(&filled)) }).await.unwrap();
        unread.push((near, far));
    }
    let (near, far) = pair.stream().await;
    both_ways(near, far, 2 << 20, 50_000).await;
    for (mut near, mut far) in unread {
        let mut first = [0; 9];
        soon(near.read_exact(&mut first)).await.unwrap();
        soon(far.read_exact(&mut first)).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn any_received_data_proves_that_the_peer_is_alive() {
    let (near, mut far) = duplex(1 << 16);
    let (_client, driver) = connect(near, Limits::default()).await.unwrap();
    let driver = tokio::spawn(driver);
    // The settings, then a small window update every five seconds, but no reply to pings.
    far.write_all(b"\0\0\0\x04\0\0\0\0\0").await.unwrap();
    for _ in 0..100 {
        tokio::time::sleep(Duration::from_secs(5)).await;
        far.write_all(b"\0\0\x04\x08\0\0\0\0\0\0\0\0\x01").await.unwrap();
        assert!(!driver.is_finished());
    }
    assert_eq!(driver.await.unwrap(), Err(H2Error::Silent { limit: KEEP_ALIVE_ANSWER }));
}

#[tokio::test]
async fn a_dead_peer_is_detected_on_both_sides() {
    let mut limits = Limits::default();
    (limits.keep_alive, limits.keep_alive_answer) = (Duration::from_millis(20), Duration::from_millis(20));
    let (near, _silent) = duplex(1 << 16);
    let (_client, driver) = connect(near, limits).await.unwrap();
    assert_eq!(soon(driver).await, Err(H2Error::Silent { limit: limits.keep_alive_answer }));

    let (near, far) = duplex(1 << 16);
    let (client, server) = tokio::join!(connect(near, Limits::default()), accept(far, limits));
    // The client's connection is never polled.
    let _client = client.unwrap();
    let dead = soon(server.unwrap().next()).await.unwrap().err().unwrap();
    assert_eq!(dead, H2Error::Silent { limit: limits.keep_alive_answer });
    assert_eq!(dead.explain().code, error_code::TRANSPORT_SILENT);
}

#[tokio::test]
async fn a_peer_that_answers_pings_is_alive() {
    let limits = Limits { keep_alive: Duration::from_millis(5), ..Limits::default() };
    let mut pair = pair(duplex(1 << 10), limits).await;
    let (near, far) = pair.stream().await;
    tokio::time::sleep(Duration::from_millis(100)).await;
    both_ways(near, far, 1_000, 100).await;
    assert!(!pair.driver.is_finished() && !pair.server.is_finished());
}

#[tokio::test]
async fn early_data_arrives_first() {
    let mut pair = Pair::small().await;
    let client = pair.client.clone();
    let asking =
        tokio::spawn(async move { client.begin(&Ask::new("db"), Bytes::from_static(b"hello")).await });
    let mut far = soon(pair.incoming.recv()).await.unwrap().accept().unwrap();
    let mut near = soon(asking).await.unwrap().unwrap();
    near.write_all(b" there").await.unwrap();
    let mut said = [0; 11];
    soon(far.read_exact(&mut said)).await.unwrap();
    assert_eq!(&said, b"hello there");
}
