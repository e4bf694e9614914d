//! Forwards PostgreSQL's CancelRequest, which psql and JDBC send in plaintext on a new connection.
//!
//! The request has no certificate, only the secret key of a session. So a listener notes the key of each session that it
//! has admitted, and forwards no other request.

use std::time::Duration;

use certus_pki::{Diagnostic, error_code};
use certus_tls::Admission;
use certus_transport::postgres;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::listener::backend::BackendStream;
use crate::listener::inbound::Inbound;
use crate::listener::proxy_header::Addresses;
use crate::postgres_sessions::Target;
use crate::spec::Backend;
use crate::stream::socket::Reset;

/// The server closes the connection as soon as it has signalled the session's process.
const CANCEL_TIMEOUT: Duration = Duration::from_secs(10);

impl Inbound {
    /// Wraps the connection to the server, so that its session can be cancelled while it is open.
    pub(super) fn note_cancel_key(&self, stream: BackendStream, admission: &Admission) -> BackendStream {
        // The name in `forward` may have several servers.
        let connected = stream.tcp().and_then(|tcp| tcp.peer_addr().ok());
        let server =
            connected.map(|address| Backend::Tcp(address.to_string())).or_else(|| self.spec.forward.clone());
        let Some(server) = server else { return stream };
        let target = Target { server, admission: admission.clone() };
        BackendStream::Postgres(Box::new(self.context.postgres_sessions.watch(
            stream,
            &self.spec.address,
            target,
        )))
    }

    /// Returns the session that a CancelRequest names.
    pub(super) fn session_to_cancel(&self, request: &[u8]) -> Option<Target> {
        self.context.postgres_sessions.find(&self.spec.address, postgres::key_of_cancel(request))
    }

    /// Sends the client's `request` to the server, and waits until that closes the connection, as the client does.
    pub(super) async fn forward_cancel(
        &self,
        mut client: TcpStream,
        request: &[u8],
        target: &Target,
        addresses: Addresses,
    ) -> Result<(), Diagnostic> {
        let mut server = self.connect_backend(&target.server, &target.admission, addresses).await?;
        let forwarding = async {
            // It was only peeked, and unread data would turn the close into a reset.
            client.read_exact(&mut vec![0; request.len()]).await?;
            server.write_all(request).await?;
            server.read(&mut [0]).await
        };
        let outcome = timeout(CANCEL_TIMEOUT, forwarding).await.unwrap_or_else(|elapsed| Err(elapsed.into()));
        outcome.map(drop).map_err(|error| {
            Diagnostic::new(error_code::BACKEND, "the server did not confirm a cancel request")
                .fact("the system says", error)
        })
    }
}

/// Describes a CancelRequest with an unknown key.
pub(super) fn no_such_session() -> Diagnostic {
    Diagnostic::new(error_code::PLAINTEXT, "a cancel request names no open session of this listener")
        .hint("the session has ended, or a load balancer has sent the request to another listener")
}
