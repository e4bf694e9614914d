//! Serves accepted TCP connections by the listener's transport.

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;

use certus_pki::diagnostic::Diagnostic;
use certus_runtime::net::listen::ConnectionSlot;
use certus_runtime::net::yield_first::YieldFirst;
use certus_tls::Admission;
use certus_transport::{HEAD_BYTES_MAX, e2e, ws};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

use crate::accept::ConnectionHandler;
use crate::context::{ALPN_CONFIRMED, ALPN_E2E, root_cause};
use crate::listener::h2;
use crate::listener::handshake::{AuthenticatedConnection, authenticate};
use crate::listener::inbound::{Connecting, Inbound, NewStream, Refusal};
use crate::listener::proxy_header::Addresses;
use crate::shutdown::ShutdownSignal;
use crate::spec::{E2e, Transport};
use crate::stream::transport_stream::{SocketStream, TransportStream};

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
        // HTTP/2 counts its streams.
        let _open = self.count_open().filter(|_| self.spec.transport != Transport::H2);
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
                let Some((stream, admission)) = accepted else { return };
                self.serve(NewStream { exporter, ..stream }, &admission, &addresses, &shutdown).await;
            }
            Transport::Tcp | Transport::Quic | Transport::Postgres => {
                let AuthenticatedConnection { mut outer, admission, addresses, backend, .. } = connection;
                if let Some(backend) = backend {
                    let tunnel = TransportStream::Tcp(outer);
                    return self.relay(tunnel, backend, &admission, &addresses, &shutdown).await;
                }
                // Without TLS here there is no ALPN, so a session is expected.
                let expects_e2e = self.spec.plaintext && self.spec.e2e == E2e::Auto;
                let is_e2e = expects_e2e || outer.alpn() == Some(ALPN_E2E);
                let exporter = is_e2e.then(|| outer.exporter(e2e::EXPORTER_LABEL)).flatten();
                let mut backend = None;
                if outer.alpn() == Some(ALPN_CONFIRMED) {
                    let Ok(confirmed) = Box::pin(self.confirm(&mut outer, &admission, addresses)).await
                    else {
                        return;
                    };
                    backend = confirmed;
                }
                let tunnel = TransportStream::Tcp(outer);
                self.serve(
                    NewStream { tunnel, is_e2e, exporter, backend },
                    &admission,
                    &addresses,
                    &shutdown,
                )
                .await;
            }
        }
    }
}

impl Inbound {
    /// Tells a client over `tcp` whether the service takes its connection.
    async fn confirm(
        &self,
        outer: &mut SocketStream,
        admission: &Admission,
        addresses: Addresses,
    ) -> Result<Option<Connecting<'_>>, Diagnostic> {
        let prepared = match self.authorize_stream(false, admission) {
            Ok(()) => self.prepare(false, admission, addresses).await,
            Err(why) => {
                self.failed(addresses.from, &admission.peer_name(), why.clone());
                Err(why)
            }
        };
        // The relay notices a client that has left.
        let _ = outer.write_u16(prepared.as_ref().err().map_or(0, |why| why.code.number())).await;
        let _ = outer.flush().await;
        prepared
    }

    /// Accepts a WebSocket. Returns its stream, without the exporter, and the caller.
    async fn accept_websocket(
        &self,
        connection: AuthenticatedConnection,
        shutdown: &ShutdownSignal,
    ) -> Option<(NewStream<'_>, Admission)> {
        let AuthenticatedConnection { outer, admission, addresses, .. } = connection;
        let supported = [ws::Subprotocol::EndToEnd, ws::Subprotocol::Plain];
        // An unsupported subprotocol is refused with a message.
        let supported = if self.spec.e2e == E2e::Never { &supported[1..] } else { &supported[..] };
        let mut admission = admission;
        let (mut refused, mut backend) = (None, None);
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
            // A caller that is not authorised learns the reason in the WebSocket.
            if refused.is_none() && self.authorize_stream(is_e2e, &admission).is_ok() {
                match self.prepare(is_e2e, &admission, addresses).await {
                    Ok(prepared) => backend = prepared,
                    Err(why) => {
                        request.decline(&why).await;
                        return Ok(None);
                    }
                }
            }
            let verdict = refused.as_ref().map_or(Ok(()), |refusal| Err(refusal.why.message.clone()));
            request.answer(verdict).await.map(Some)
        };
        let accepted = tokio::select! {
            () = shutdown.ending.cancelled() => return None,
            accepted = accept => accepted.transpose()?,
        };
        match accepted {
            Ok(accepted) => {
                let is_e2e = accepted.subprotocol == ws::Subprotocol::EndToEnd;
                let tunnel = TransportStream::Ws(Box::new(accepted.stream));
                Some((NewStream { tunnel, is_e2e, exporter: None, backend }, admission))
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
