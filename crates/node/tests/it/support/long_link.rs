//! A relay with a round trip of 40 ms, for TCP and UDP.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

const DELAY: Duration = Duration::from_millis(20);

/// Relays to `to`. Returns the relay's address, and the number of bytes that it has received in both directions.
pub(crate) async fn long_link(is_udp: bool, to: SocketAddr) -> (SocketAddr, Arc<AtomicUsize>) {
    let carried = Arc::<AtomicUsize>::default();
    let address =
        if is_udp { over_udp(to, carried.clone()).await } else { over_tcp(to, carried.clone()).await };
    (address, carried)
}

async fn over_tcp(to: SocketAddr, carried: Arc<AtomicUsize>) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((near, _)) = listener.accept().await {
            let (near, far) = (near.into_split(), TcpStream::connect(to).await.unwrap().into_split());
            for (mut reader, mut writer) in [(near.0, far.1), (far.0, near.1)] {
                let ((sender, mut delayed), carried) = (mpsc::unbounded_channel(), carried.clone());
                tokio::spawn(async move {
                    let mut buffer = vec![0; 256 << 10];
                    while let Ok(count @ 1..) = reader.read(&mut buffer).await {
                        carried.fetch_add(count, Ordering::Relaxed);
                        let _ = sender.send((Instant::now() + DELAY, buffer[..count].to_vec()));
                    }
                });
                tokio::spawn(async move {
                    while let Some((due, data)) = delayed.recv().await {
                        sleep_until(due).await;
                        let _ = writer.write_all(&data).await;
                    }
                });
            }
        }
    });
    address
}

/// Sends the server's datagrams to the client that has sent last.
async fn over_udp(to: SocketAddr, carried: Arc<AtomicUsize>) -> SocketAddr {
    let socket = Arc::new(UdpSocket::bind("127.0.0.1:0").await.unwrap());
    let address = socket.local_addr().unwrap();
    tokio::spawn(async move {
        let (mut buffer, mut client) = ([0; 4_096], to);
        while let Ok((count, from)) = socket.recv_from(&mut buffer).await {
            carried.fetch_add(count, Ordering::Relaxed);
            client = if from == to { client } else { from };
            let (socket, data, target) =
                (socket.clone(), buffer[..count].to_vec(), if from == to { client } else { to });
            tokio::spawn(async move {
                tokio::time::sleep(DELAY).await;
                socket.send_to(&data, target).await
            });
        }
    });
    address
}
