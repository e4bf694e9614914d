//! The calls of web-2 to web-1, so that the map of `certus dev` has something to show.

use std::net::SocketAddr;
use std::time::Duration;

use tokio::net::TcpStream;

use super::http;

const INTERVAL: Duration = Duration::from_secs(1);

/// Keeps one connection busy. Ends when a new one gets no answer, as after a revocation.
pub(super) async fn call_until_cut(entrance: SocketAddr) {
    while let Ok(mut connection) = TcpStream::connect(entrance).await
        && http::get(&mut connection).await.is_ok()
    {
        while http::get(&mut connection).await.is_ok() {
            tokio::time::sleep(INTERVAL).await;
        }
        tokio::time::sleep(INTERVAL).await;
    }
}
