//! Serves accepted TCP connections by the listener's transport.

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;

use certus_pki::diagnostic::Diagnostic;
use certus_runtime::net::listen::ConnectionSlot;
use certus_runtime::net::yield_first::YieldFirst;
use certus_tls::Admission;
use certus_transport::{HEAD_BYTES_MAX, e2e, ws};
use tokio::net::TcpStream;

use crate::proxy::accept::ConnectionHandler;
use crate::proxy::context::{ALPN_E2E, root_cause};
use crate::proxy::listener::h2;
use crate::proxy::listener::handshake::{AuthenticatedConnection, authenticate};
use crate::proxy::listener::inbound::{Inbound, Refusal};
use crate::proxy::shutdown::ShutdownSignal;
use crate::proxy::stream::transport_stream::TransportStream;
use crate::spec::{E2e, Transport};

impl ConnectionHandler for Inbound {
    fn name(&self) -> &str {
        &self.spec.name
    }

    fn connections_max(&self) -> usize {
        self.spec.limits.connections
    }

    fn rejected(&self, from: SocketAddr, why: Diagnostic) {
        self.failed(from, "", why.hint("raise `limits.connections` of this listener"));
    }

    async fn proxy(
        self: Arc<Self>,
        tcp: TcpStream,
        from: SocketAddr,
        slot: ConnectionSlot,
        shutdown: ShutdownSignal,
    ) {
        // Boxed, so that an open connection reserves no memory for its handshake.
        let authenticating = Box::pin(authenticate(&self, tcp, from, &slot, &shutdown));
        let Some(mut connection) = authenticating.await else { return };
        let _plaintext = connection.plaintext.take();
        match self.spec.transport {
            Transport::H2 => {
                let serving = pin!(h2::serve(&self, connection, &shutdown));
                YieldFirst::new(serving).await;
            }
            Transport::Ws => {
                let addresses = connection.addresses;
                let exporter = connection.outer.exporter(e2e::EXPORTER_LABEL);
                let accepted = Box::pin(self.accept_websocket(connection, &shutdown)).await;
                let Some((tunnel, is_e2e, admission)) = accepted else { return };
                self.serve(tunnel, is_e2e, exporter, &admission, &addresses, &shutdown).await;
            }
            Transport::Tcp | Transport::Quic | Transport::Postgres => {
                let AuthenticatedConnection { outer, admission, addresses, backend, .. } = connection;
                if let Some(backend) = backend {
                    let tunnel = TransportStream::Tcp(outer);
                    return self.relay(tunnel, backend, &admission, &addresses, &shutdown).await;
                }
                // Without TLS here there is no ALPN, so a session is expected.
                let expects_e2e = self.spec.plaintext && self.spec.e2e == E2e::Auto;
                let is_e2e = expects_e2e || outer.alpn() == Some(ALPN_E2E);
                let exporter = is_e2e.then(|| outer.exporter(e2e::EXPORTER_LABEL)).flatten();
                let tunnel = TransportStream::Tcp(outer);
                self.serve(tunnel, is_e2e, exporter, &admission, &addresses, &shutdown).await;
            }
        }
    }
}

impl Inbound {
    /// Accepts a WebSocket. Returns its stream, whether that has an end-to-end session, and the caller.
    async fn accept_websocket(
        &self,
        connection: AuthenticatedConnection,
        shutdown: &ShutdownSignal,
    ) -> Option<(TransportStream, bool, Admission)> {
        let AuthenticatedConnection { outer, admission, addresses, .. } = connection;
        let supported = [ws::Subprotocol::EndToEnd, ws::Subprotocol::Plain];
        // An unsupported subprotocol is refused with a message.
        let supported = if self.spec.e2e == E2e::Never { &supported[1..] } else { &supported[..] };
        let mut admission = admission;
        let mut refused = None;
        let accept = async {
            let outer = outer.without_cut_errors();
            let bytes_max = self.head_bytes_max(HEAD_BYTES_MAX);
            let request = ws::read_request(outer, &self.spec.path, supported, bytes_max).await?;
            let is_e2e = request.subprotocol() == ws::Subprotocol::EndToEnd;
            // The request may show a bearer token, which makes the caller known.
            match self.admit_bearer(request.token(), is_e2e, &admission).await {
                Ok(caller) => admission = caller,
                Err(refusal) => refused = Some(refusal),
            }
            request.answer(refused.as_ref().map_or(Ok(()), |refusal| Err(refusal.why.message.clone()))).await
        };
        let accepted = tokio::select! {
            () = shutdown.ending.cancelled() => return None,
            accepted = accept => accepted,
        };
        match accepted {
            Ok(accepted) => {
                let is_e2e = accepted.subprotocol == ws::Subprotocol::EndToEnd;
                let tunnel = TransportStream::Ws(Box::new(accepted.stream));
                Some((tunnel, is_e2e, admission))
            }
            Err(error) => {
                let Refusal { why, peer } = refused
                    .unwrap_or_else(|| Refusal { why: root_cause(&error), peer: admission.peer_name() });
                self.failed(addresses.from, &peer, why);
                None
            }
        }
    }
}
