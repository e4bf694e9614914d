//! A manager behind a slow link with a high latency follows the others, and can be part of a majority.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use certus_testkit::cluster::{Cluster, eventually};
use certus_wire::v1;
use futures_util::future::join_all;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpSocket};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

/// The bandwidth: 3.2 Mbit/s.
const BYTES_A_SECOND: u32 = 400_000;
/// The latency in one direction.
const ONE_WAY: Duration = Duration::from_millis(50);
/// The buffer size of the simulated routers.
const BUFFER_BYTES: u32 = 64 << 10;
const PIECE_BYTES: usize = 4 << 10;

/// Forwards connections to `target` over such a link.
fn link(target: Arc<OnceLock<SocketAddr>>) -> SocketAddr {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_recv_buffer_size(BUFFER_BYTES).unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let listener: TcpListener = socket.listen(64).unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((near, _)) = listener.accept().await {
            let socket = TcpSocket::new_v4().unwrap();
            socket.set_recv_buffer_size(BUFFER_BYTES).unwrap();
            let Some(target) = target.get() else { continue };
            let Ok(far) = socket.connect(*target).await else { continue };
            let ((near_in, near_out), (far_in, far_out)) = (near.into_split(), far.into_split());
            tokio::spawn(carry(near_in, far_out));
            tokio::spawn(carry(far_in, near_out));
        }
    });
    address
}

async fn carry(mut from: OwnedReadHalf, mut to: OwnedWriteHalf) {
    let (sent, mut travelling) = mpsc::channel::<(Instant, Vec<u8>)>(1_024);
    tokio::spawn(async move {
        let mut free = Instant::now();
        loop {
            let mut piece = vec![0; PIECE_BYTES];
            let Ok(count @ 1..) = from.read(&mut piece).await else { return };
            piece.truncate(count);
            free = free.max(Instant::now()) + Duration::from_secs(1) * count as u32 / BYTES_A_SECOND;
            sleep_until(free).await;
            if sent.send((free + ONE_WAY, piece)).await.is_err() {
                return;
            }
        }
    });
    while let Some((arrives, piece)) = travelling.recv().await {
        sleep_until(arrives).await;
        if to.write_all(&piece).await.is_err() {
            return;
        }
    }
    let _ = to.shutdown().await;
}

/// Creates tokens with records of about 2 KB, all at once, so that they share large log entries.
async fn make_tokens(cluster: &Cluster, count: usize) {
    let names = |request: &mut v1::CreateTokenRequest| {
        request.sans = (0..30).map(|n| format!("host-{n:02}.{}.example.org", "long".repeat(12))).collect();
    };
    let made = join_all((0..count).map(|_| cluster.try_token(names))).await;
    assert!(made.iter().all(Result::is_ok), "{:?}", made.into_iter().find_map(Result::err));
}

async fn tokens_at(cluster: &Cluster, address: &str) -> Option<usize> {
    let (mut count, mut after) = (0, Vec::new());
    loop {
        let request = v1::ListRequest { after, limit: 0 };
        let page = cluster.operator_at(address).cluster(async |mut c| c.list_tokens(request).await).await;
        let page = page.ok()?;
        count += page.tokens.len();
        after = page.next;
        if after.is_empty() {
            return Some(count);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_manager_behind_a_slow_link_catches_up_and_can_form_a_majority() {
    // A call that times out is repeated, which adds to the load on the link.
    test_requirements::isolation::wait_for_quiet();
    let mut cluster = Cluster::start().await;
    cluster.join_manager("m2").await;
    let target = Arc::new(OnceLock::new());
    let address = link(target.clone());
    let behind_link = |options: &mut certus_server::JoinOptions| {
        options.advertise = address.to_string();
        target.set(options.listen).unwrap();
    };
    cluster.try_join_manager("m3", behind_link).await.unwrap();
    cluster.voters(3).await;
    cluster.stop_other("m3").await;
    for _ in 0..5 {
        make_tokens(&cluster, 100).await;
    }
    let first = cluster.address().to_string();
    let all = tokens_at(&cluster, &first).await.unwrap();
    assert!(all >= 500);

    cluster.start_other("m3").await;
    let third = cluster.other("m3").address().to_string();
    eventually("m3 has caught up", async || tokens_at(&cluster, &third).await == Some(all)).await;

    // From now on the first manager needs replies over the slow link.
    cluster.stop_other("m2").await;
    eventually("two of three form a majority", async || cluster.try_token(|_| ()).await.is_ok()).await;
    make_tokens(&cluster, 100).await;
    for _ in 0..10 {
        cluster.token(|_| ()).await;
    }
}
