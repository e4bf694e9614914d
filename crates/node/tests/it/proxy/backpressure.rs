//! Clients that stop reading for a while block no others, and lose no data.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use certus_node::Transport;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};

use crate::support::authority::Authority;
use crate::support::long_link::long_link;
use crate::support::world::{carried, pair, ping, reaching, service, serving};
use crate::support::{soon, until};

/// More than the four that filled the window of a connection once.
const PAUSED: usize = 10;
/// What each of them is sent: more than all buffers on the way hold.
const DOWNLOAD: u64 = 48 << 20;

/// Sends `DOWNLOAD` to who asks with a `d`, and echoes everything else.
async fn downloads(sent: Arc<AtomicU64>) -> std::net::SocketAddr {
    service(move |mut tcp| {
        let sent = sent.clone();
        async move {
            let mut asked = [0];
            while tcp.read(&mut asked).await? > 0 {
                if asked != *b"d" {
                    tcp.write_all(&asked).await?;
                    continue;
                }
                let piece = vec![7; 64 << 10];
                for _ in 0..DOWNLOAD / piece.len() as u64 {
                    tcp.write_all(&piece).await?;
                    sent.fetch_add(piece.len() as u64, Ordering::Relaxed);
                }
                tcp.shutdown().await?;
            }
            Ok(())
        }
    })
    .await
}

/// A caller that asks for a download, and reads a byte of it.
async fn pauses(port: std::net::SocketAddr) -> TcpStream {
    let socket = TcpSocket::new_v4().unwrap();
    // So that the node at this end soon holds the rest.
    socket.set_recv_buffer_size(8 << 10).unwrap();
    let mut tcp = socket.connect(port).await.unwrap();
    tcp.write_all(b"d").await.unwrap();
    soon("a download", tcp.read_exact(&mut [0])).await.unwrap();
    tcp
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn callers_that_pause_reading_stop_no_other_caller() {
    for transport in Transport::ALL {
        let sent = Arc::<AtomicU64>::default();
        let (_one, two) = pair(&Authority::new("prod"), transport, downloads(sent.clone()).await).await;
        let mut before = carried(two.port()).await;
        let mut paused = Vec::new();
        for _ in 0..PAUSED {
            paused.push(pauses(two.port()).await);
        }
        // Until everything on the way is full.
        let last = AtomicU64::new(0);
        let full = || {
            std::thread::sleep(Duration::from_millis(100));
            let now = sent.load(Ordering::Relaxed);
            last.swap(now, Ordering::Relaxed) == now
        };
        until("the downloads stand still", full).await;
        assert!(
            sent.load(Ordering::Relaxed) < PAUSED as u64 * DOWNLOAD,
            "{transport}: nothing was held back"
        );
        ping(&mut before).await.unwrap_or_else(|error| panic!("{transport}: {error}"));
        drop(carried(two.port()).await);
        // Whoever goes on has all of it.
        let mut rest = Vec::new();
        soon("the rest", paused.remove(0).read_to_end(&mut rest)).await.unwrap();
        assert_eq!(rest.len() as u64, DOWNLOAD - 1, "{transport}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn on_a_long_link_a_stream_gets_a_large_window_and_stops_no_other() {
    for transport in [Transport::H2, Transport::Quic] {
        let authority = Authority::new("prod");
        let one = serving(&authority, transport, downloads(Arc::default()).await).await;
        let (link, bytes) = long_link(transport == Transport::Quic, one.port()).await;
        let two = reaching(&authority, transport, "worker/web-2", link).await;
        let mut before = carried(two.port()).await;
        let _paused = pauses(two.port()).await;
        // The window of a short link and the client's socket hold 5 MiB.
        until("the window has grown", || bytes.load(Ordering::Relaxed) > 15 << 20).await;
        ping(&mut before).await.unwrap_or_else(|error| panic!("{transport}: {error}"));
    }
}
