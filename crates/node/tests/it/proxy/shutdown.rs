//! Graceful shutdown: live connections may finish, and are closed when the time is up, on every transport.

use std::time::Duration;

use certus_node::Transport;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::support::authority::Authority;
use crate::support::soon;
use crate::support::world::{carried, echo, is_reset, pair, ping, reaching, service, serving};

const LONG: Duration = Duration::from_secs(60);

#[tokio::test]
async fn a_listener_lets_live_streams_finish() {
    let authority = Authority::new("prod");
    for transport in Transport::ALL {
        let (one, two) = pair(&authority, transport, echo().await).await;
        let mut live = carried(two.port()).await;
        let port = two.port();
        let ending = tokio::spawn(async move {
            one.carrier.shutdown_within(LONG).await;
            one
        });
        // Nobody new is served from some moment on; what lives is.
        let refused = async {
            loop {
                let mut tcp = TcpStream::connect(port).await.unwrap();
                if ping(&mut tcp).await.is_err() {
                    return;
                }
            }
        };
        soon("the first that is refused", refused).await;
        for _ in 0..3 {
            ping(&mut live).await.unwrap();
        }
        drop(live);
        soon(&format!("{transport}: the drain"), ending).await.unwrap();
    }
}

#[tokio::test]
async fn nobody_waits_for_idle_connections() {
    let authority = Authority::new("prod");
    for transport in Transport::ALL {
        let (one, two) = pair(&authority, transport, echo().await).await;
        drop(carried(two.port()).await);
        // One that never said a word is no reason to wait either.
        let _silent = TcpStream::connect(one.port()).await;
        soon(&format!("{transport}: the listener's end"), one.carrier.shutdown_within(LONG)).await;
        soon(&format!("{transport}: the dialler's end"), two.carrier.shutdown_within(LONG)).await;
    }
}

/// What was in the middle of something is complete for nobody: not for the caller, nor for the service.
#[tokio::test]
async fn who_stays_beyond_the_time_is_reset_at_both_ends() {
    let authority = Authority::new("prod");
    for transport in Transport::ALL {
        for ends in ["listener", "dialler"] {
            let what = format!("{transport}, {ends}");
            let (tell, mut told) = tokio::sync::mpsc::channel(1);
            let service = service(move |mut tcp| {
                let tell = tell.clone();
                async move {
                    let first = tcp.read_u8().await?;
                    tcp.write_u8(first).await?;
                    let rest = tcp.read_to_end(&mut Vec::new()).await;
                    tell.send(rest.is_err()).await.map_err(std::io::Error::other)
                }
            });
            let (one, two) = pair(&authority, transport, service.await).await;
            let mut stays = carried(two.port()).await;
            let end = if ends == "listener" { &one } else { &two };
            soon(&what, end.carrier.shutdown_within(Duration::ZERO)).await;
            is_reset(&what, &mut stays).await;
            assert_eq!(soon(&what, told.recv()).await, Some(true), "{what}: the service saw an end");
            one.live_is(&what, 0).await;
        }
    }
}

#[tokio::test]
async fn a_dialler_finishes_what_it_carries() {
    let authority = Authority::new("prod");
    for transport in Transport::ALL {
        let (_one, two) = pair(&authority, transport, echo().await).await;
        let mut live = carried(two.port()).await;
        let port = two.port();
        let ending = tokio::spawn(async move { two.carrier.shutdown_within(LONG).await });
        crate::support::until("its port is closed", || std::net::TcpStream::connect(port).is_err()).await;
        ping(&mut live).await.unwrap();
        drop(live);
        soon(&format!("{transport}: the drain"), ending).await.unwrap();
    }
}

/// After a service has half-closed, the stream ends as soon as the last data of the client is queued.
#[tokio::test]
async fn an_upload_arrives_whole_if_the_process_exits_after_the_shutdown() {
    const LENGTH: usize = 700_000;
    let authority = std::sync::Arc::new(Authority::new("prod"));
    for transport in [Transport::Tcp, Transport::H2] {
        let (sender, mut received) = tokio::sync::mpsc::channel(1);
        let counting = service(move |mut tcp| {
            let sender = sender.clone();
            async move {
                tcp.shutdown().await?;
                sender.send(tcp.read_to_end(&mut Vec::new()).await.ok()).await.map_err(std::io::Error::other)
            }
        });
        let listener = serving(&authority, transport, counting.await).await;
        let port = listener.port();
        let slow_network = service(move |mut near| async move {
            let mut far = TcpStream::connect(port).await?;
            tokio::io::copy_bidirectional_with_sizes(&mut near, &mut far, 16, 4_096).await.map(drop)
        })
        .await;
        let authority = authority.clone();
        // The end of this runtime stands for the exit.
        let process = tokio::task::spawn_blocking(move || {
            tokio::runtime::Runtime::new().unwrap().block_on(async {
                let dialer = reaching(&authority, transport, "worker/two", slow_network).await;
                let mut client = TcpStream::connect(dialer.port()).await.unwrap();
                soon("the service's end", client.read_to_end(&mut Vec::new())).await.unwrap();
                client.write_all(&vec![7; LENGTH]).await.unwrap();
                drop(client);
                soon("the shutdown", dialer.carrier.shutdown_within(LONG)).await;
            });
        });
        process.await.unwrap();
        assert_eq!(soon("the upload", received.recv()).await, Some(Some(LENGTH)), "{transport}");
    }
}
