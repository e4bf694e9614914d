//! The response of an HTTP proxy, a WebSocket server or PostgreSQL, which an outbound connection reads first.
#![no_main]

use std::io::Cursor;

use certus_transport::{http_proxy, postgres, ws};
use libfuzzer_sys::fuzz_target;
use tokio::io::{join, sink};

fuzz_target!(|bytes: &[u8]| {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().expect("a runtime");
    let server = || join(Cursor::new(bytes.to_vec()), sink());
    runtime.block_on(async {
        let mut proxy = server();
        if http_proxy::connect_through(&mut proxy, "db:443", None).await.is_ok() {
            // Nothing after the response header was read: it belongs to the tunnel.
            assert!(bytes[..proxy.reader().position() as usize].ends_with(b"\n"));
        }
        // No input knows the key of the request.
        assert!(ws::connect(server(), &ws::Ask::new("db")).await.is_err());
        let _ = postgres::request_tls(&mut server()).await;
        if let Ok(answer) = postgres::start_session(&mut server(), b"\0\0\0\x08\0\x03\0\0").await {
            assert!(answer.len() <= bytes.len());
        }
    });
});
