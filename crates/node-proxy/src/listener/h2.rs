//! Accepts the streams of HTTP/2 connections: one for each proxied connection.

use std::sync::Arc;

use certus_pki::diagnostic::Explain;
use certus_pki::error_code;
use certus_tls::Admission;
use certus_transport::{e2e, h2};
use http::StatusCode;

use crate::context::CLOSE_TIMEOUT;
use crate::listener::handshake::AuthenticatedConnection;
use crate::listener::inbound::{Connecting, Inbound, NewStream, Refusal};
use crate::listener::proxy_header::Addresses;
use crate::shutdown::ShutdownSignal;
use crate::stream::h2_socket::H2Socket;
use crate::stream::transport_stream::TransportStream;

/// Serves the streams of one connection until it ends.
pub(crate) async fn serve(
    inbound: &Arc<Inbound>,
    connection: AuthenticatedConnection,
    shutdown: &ShutdownSignal,
) {
    let AuthenticatedConnection { outer, admission, addresses, .. } = connection;
    let exporter = outer.exporter(e2e::EXPORTER_LABEL);
    let mut limits = h2::Limits::for_streams(inbound.spec.limits.streams);
    let header_list_bytes = inbound.head_bytes_max(h2::HEADER_LIST_BYTES_MAX as usize);
    limits.header_list_bytes = u32::try_from(header_list_bytes).unwrap_or(u32::MAX);
    let outer = H2Socket::new(outer, admission.clone());
    // Boxed, because this future must fit into the task of a `tcp` connection.
    let accepting = Box::pin(async move { h2::accept(outer, limits).await.map(Box::new) });
    let mut server = match shutdown.ending.run_until_cancelled(accepting).await {
        Some(Ok(server)) => server,
        Some(Err(error)) => return inbound.failed(addresses.from, &admission.peer_name(), error.explain()),
        None => return,
    };
    let cut = admission.cancelled();
    let draining = admission.draining();
    let mut finishing = false;
    loop {
        let incoming = tokio::select! {
            biased;
            () = cut.cancelled() => break close(&mut server, ::h2::Reason::CANCEL).await,
            () = shutdown.ending.cancelled() => {
                // Give the streams time to notify their peers before the connection closes.
                server.graceful_shutdown();
                if tokio::time::timeout(CLOSE_TIMEOUT, finish(&mut server)).await.is_err() {
                    tracing::warn!(name = inbound.spec.name, from = %addresses.from,
                        "an `h2` peer did not close its connection within `drain_timeout`, and may lack the last data");
                }
                break close(&mut server, ::h2::Reason::NO_ERROR).await;
            }
            () = draining.cancelled(), if !finishing => {
                finishing = true;
                server.graceful_shutdown();
                continue;
            }
            _ = shutdown.closing.run_until_cancelled(inbound.service_changed.cancelled()), if !finishing => {
                finishing = true;
                server.graceful_shutdown();
                continue;
            }
            incoming = server.next() => incoming,
        };
        match incoming {
            Some(Ok(incoming)) => {
                serve_stream(inbound, incoming, &admission, exporter, addresses, shutdown);
            }
            Some(Err(error)) => {
                let name = &inbound.spec.name;
                tracing::debug!(name, from = %addresses.from, %error, "an HTTP/2 connection broke");
                break;
            }
            None => break,
        }
    }
    inbound.context.report_cut(inbound.details(&addresses.from.to_string()), &admission);
    if let Some(cut) = admission.cut() {
        inbound.log_break(Some(addresses.from), &admission.peer_name(), &cut.explain(), &admission);
    }
}

/// Authorises and serves one stream in its own task. Each stream is authorised, because the connection's
/// handshake may be old.
fn serve_stream(
    inbound: &Arc<Inbound>,
    incoming: h2::Incoming,
    admission: &Admission,
    exporter: Option<[u8; 32]>,
    addresses: Addresses,
    shutdown: &ShutdownSignal,
) {
    let inbound = inbound.clone();
    let admission = admission.clone();
    let shutdown = shutdown.clone();
    shutdown.tasks.clone().spawn(async move {
        let is_e2e = incoming.ask.e2e;
        let _open = inbound.count_open();
        // Boxed, so that the task of an open stream reserves no memory for the `admit` future.
        let Some((tunnel, admission, backend)) =
            Box::pin(admit(&inbound, incoming, admission, addresses)).await
        else {
            return;
        };
        inbound
            .serve(NewStream { tunnel, is_e2e, exporter, backend }, &admission, &addresses, &shutdown)
            .await;
    });
}

/// Accepts or refuses a stream.
async fn admit(
    inbound: &Inbound,
    incoming: h2::Incoming,
    admission: Admission,
    addresses: Addresses,
) -> Option<(TransportStream, Admission, Option<Connecting<'_>>)> {
    let token = incoming.token.as_ref().map(|token| token.as_str());
    let is_e2e = incoming.ask.e2e;
    match inbound.admit_stream(token, is_e2e, &admission).await {
        Ok(admission) => {
            let backend = match inbound.prepare(is_e2e, &admission, addresses).await {
                Ok(backend) => backend,
                Err(why) => {
                    incoming.refuse(StatusCode::SERVICE_UNAVAILABLE, Some(why.code), &why.message);
                    return None;
                }
            };
            let accepted = incoming
                .accept()
                .inspect_err(|error| tracing::debug!(%error, "the client cancelled a stream"));
            Some((TransportStream::H2(Box::new(accepted.ok()?), None), admission, backend))
        }
        Err(Refusal { why, peer }) => {
            let is_token = why.code == error_code::BEARER_REJECTED;
            let status = if is_token { StatusCode::UNAUTHORIZED } else { StatusCode::FORBIDDEN };
            incoming.refuse(status, Some(why.code), &why.message);
            inbound.failed(addresses.from, &peer, why);
            None
        }
    }
}

/// Closes a connection and notifies the peer.
async fn close(server: &mut h2::H2Server<H2Socket>, reason: ::h2::Reason) {
    server.abrupt(reason);
    let _ = tokio::time::timeout(CLOSE_TIMEOUT, finish(server)).await;
}

/// Sends the last frames of a closing connection.
async fn finish(server: &mut h2::H2Server<H2Socket>) {
    while let Some(Ok(incoming)) = server.next().await {
        drop(incoming);
    }
}
