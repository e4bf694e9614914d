//! A listener that clients reach over a byte stream in memory or over QUIC on the loopback interface.

use std::net::SocketAddr;
use std::time::Duration;

use certus_pki::AcceptPolicy;
use certus_tls::quic::{QuicConnection, explain_quic_close};
use certus_tls::{
    Admission, Client, ClientOptions, HandshakeError, Publisher, Server, ServerOptions, TlsStream,
    explain_read_error,
};
use quinn::Endpoint;
use tokio::io::{AsyncReadExt, DuplexStream};

use crate::fixtures::{connect, try_connect};

/// The streams that a client may have open.
pub(crate) const STREAMS: u32 = 4;
/// A generous limit for events that come soon or never.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(20);

/// What a test connects over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Transport {
    Stream,
    Quic,
}

/// A listener with both transports.
pub(crate) struct Listener {
    pub(crate) server: Server,
    pub(crate) endpoint: Endpoint,
    /// The QUIC endpoint of our clients.
    pub(crate) client_endpoint: Endpoint,
}

/// A connection over either transport.
pub(crate) enum AnyConnection {
    Stream(Box<TlsStream<DuplexStream>>),
    Quic(QuicConnection),
}

pub(crate) type ConnectResult = Result<AnyConnection, HandshakeError>;

impl Listener {
    pub(crate) fn new(node: &Publisher, options: ServerOptions) -> Listener {
        let server = Server::new(node.credentials(), options);
        let here = SocketAddr::from(([127, 0, 0, 1], 0));
        let endpoint = Endpoint::server(server.quic_endpoint(STREAMS).unwrap(), here).unwrap();
        Listener { server, endpoint, client_endpoint: Endpoint::client(here).unwrap() }
    }

    pub(crate) fn accepting(node: &Publisher, accept: AcceptPolicy) -> Listener {
        Listener::new(node, ServerOptions::new(accept))
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.endpoint.local_addr().unwrap()
    }

    /// Accepts the next QUIC client.
    pub(crate) async fn accept_quic(&self) -> Result<QuicConnection, HandshakeError> {
        let incoming = tokio::time::timeout(TIMEOUT, self.endpoint.accept()).await.unwrap().unwrap();
        Ok(self.server.accept_quic(incoming, STREAMS).await?)
    }

    /// Connects a client, and returns the result of both sides.
    pub(crate) async fn try_connect(
        &self,
        transport: Transport,
        client: &Client,
    ) -> (ConnectResult, ConnectResult) {
        match transport {
            Transport::Stream => {
                let (served, dialed) = try_connect(&self.server, client).await;
                (served.map(AnyConnection::stream), dialed.map(AnyConnection::stream))
            }
            Transport::Quic => {
                let connecting = client.connect_quic(&self.client_endpoint, self.address());
                let (served, dialed) = tokio::join!(self.accept_quic(), connecting);
                (served.map(AnyConnection::Quic), dialed.map(AnyConnection::Quic))
            }
        }
    }

    /// Both ends of a connection that must succeed, after an exchange of data.
    pub(crate) async fn connect(
        &self,
        transport: Transport,
        client: &Client,
    ) -> (AnyConnection, AnyConnection) {
        if transport == Transport::Stream {
            let (served, dialed) = connect(&self.server, client).await;
            return (AnyConnection::stream(served), AnyConnection::stream(dialed));
        }
        let (served, dialed) = self.try_connect(transport, client).await;
        let [AnyConnection::Quic(served), AnyConnection::Quic(dialed)] =
            [served, dialed].map(|end| end.ok().unwrap())
        else {
            panic!("over QUIC")
        };
        exchange_quic(served.connection(), dialed.connection()).await;
        (AnyConnection::Quic(served), AnyConnection::Quic(dialed))
    }

    /// Why the server rejects the client, and the alert that the client gets.
    pub(crate) async fn rejection_and_alert(
        &self,
        transport: Transport,
        client: &Client,
    ) -> (HandshakeError, &'static str) {
        let (served, dialed) = self.try_connect(transport, client).await;
        let peer_error = match dialed {
            Ok(end) => end.peer_error().await,
            Err(error) => error,
        };
        let HandshakeError::PeerRejectedUs { alert, .. } = peer_error else {
            panic!("{transport:?}: {peer_error:?}")
        };
        (served.err().expect("the server should reject the client"), alert)
    }
}

impl AnyConnection {
    pub(crate) fn stream(stream: TlsStream<DuplexStream>) -> AnyConnection {
        AnyConnection::Stream(Box::new(stream))
    }

    pub(crate) fn admission(&self) -> &Admission {
        match self {
            AnyConnection::Stream(stream) => stream.admission(),
            AnyConnection::Quic(quic) => quic.admission(),
        }
    }

    pub(crate) fn resumed(&self) -> bool {
        self.admission().resumed()
    }

    /// Waits until the peer closes the connection, and returns the reason.
    async fn peer_error(self) -> HandshakeError {
        match self {
            AnyConnection::Stream(mut stream) => {
                let error = stream.read(&mut [0; 16]).await.expect_err("the read should fail");
                explain_read_error(&error).unwrap_or_else(|| panic!("unexplained: {error:?}"))
            }
            AnyConnection::Quic(quic) => {
                let error = tokio::time::timeout(TIMEOUT, quic.connection().closed()).await.unwrap();
                explain_quic_close(&error).unwrap_or_else(|| panic!("unexplained: {error:?}"))
            }
        }
    }
}

/// Sends data in each direction on a new stream, so that the client has also read the session tickets.
pub(crate) async fn exchange_quic(served: &quinn::Connection, dialed: &quinn::Connection) {
    let sends = async {
        let (mut send, mut receive) = dialed.open_bi().await.unwrap();
        send.write_all(b"ping").await.unwrap();
        let mut word = [0; 4];
        receive.read_exact(&mut word).await.unwrap();
        assert_eq!(&word, b"pong");
    };
    let replies = async {
        let (mut send, mut receive) = served.accept_bi().await.unwrap();
        receive.read_exact(&mut [0; 4]).await.unwrap();
        send.write_all(b"pong").await.unwrap();
        send.finish().unwrap();
        // Wait until the peer has received the last bytes.
        drop(receive);
        send.stopped().await.unwrap();
    };
    tokio::join!(sends, replies);
}

/// A client with this accept policy.
pub(crate) fn dialer(node: &Publisher, accept: AcceptPolicy) -> Client {
    Client::new(node.credentials(), ClientOptions::new(accept))
}
