//! The state that the steps share: the cluster, a long-lived connection, and ways to observe effects.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use certus_pki::{AcceptPolicy, Bundle, Diagnostic, Explain, IdPattern, Signer, error_code};
use certus_runtime::clock::system_clock;
use certus_tls::{
    Client, ClientOptions, Credentials, HandshakeError, Identity, Publisher, Snapshot, TlsStream,
};
use prometheus_client::registry::Registry;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;

use crate::commands::dev::cluster::{DevCluster, WEB_1, WEB_2, worker};
use crate::commands::dev::http;
use crate::commands::dev::service::greeting;

/// Far more time than anything on loopback needs.
pub(super) const WITHIN: Duration = Duration::from_secs(10);
/// The interval between two checks of a condition.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// The state of the tour.
pub(super) struct TourState {
    pub(super) cluster: DevCluster,
    /// A connection through the proxy, opened by the first call of the service.
    pub(super) live: Option<TcpStream>,
}

impl TourState {
    /// Initialises the cluster.
    pub(super) async fn begin(dir: &Path) -> Result<(TourState, String), Diagnostic> {
        let cluster = DevCluster::open(dir).await?;
        let status = cluster.managers.status().await?;
        if status.roots.is_empty() || status.issuers.is_empty() {
            return Err(not_observed("the cluster has no root or no intermediate CA", "one of each", "none"));
        }
        Ok((TourState { cluster, live: None }, "root, intermediate CA, operator".to_owned()))
    }

    /// Joins the workers. Checks that the manager has recorded the keys in their directories.
    pub(super) async fn join(&mut self) -> Result<String, Diagnostic> {
        self.cluster.join().await?;
        for id in [WEB_1, WEB_2] {
            let stored = self.cluster.files(id).load()?;
            let stored = stored.ok_or_else(|| not_observed("a worker has no key", id, "no file"))?;
            let recorded = self.newest_key(id).await?;
            let own = stored.key.public_key().hash().as_bytes().to_vec();
            if recorded != own {
                return Err(not_observed("the certificate has another key", "the worker's own", id));
            }
        }
        Ok("keys made on the node".to_owned())
    }

    /// Checks that a plain call to web-2 is answered by the service behind web-1.
    pub(super) async fn call(&mut self) -> Result<String, Diagnostic> {
        let mut tcp = connect(self.cluster.entrance()).await?;
        let (status, body) = request(&mut tcp).await?;
        if (status, &body) != (200, &greeting(WEB_1)) {
            return Err(not_observed(
                "the service did not answer",
                greeting(WEB_1),
                format!("{status}, {body}"),
            ));
        }
        self.live = Some(tcp);
        Ok(format!("{status}, \"{body}\""))
    }

    /// Stops the cluster.
    pub(super) async fn end(self) {
        drop(self.live);
        self.cluster.shut_down().await;
    }

    /// Returns the current trust bundle.
    pub(super) async fn bundle(&self) -> Result<Bundle, Diagnostic> {
        self.cluster.managers.bundle().await
    }

    /// Returns credentials from a worker's files, to act as that worker.
    pub(super) async fn posing_as(&self, id: &str) -> Result<Credentials, Diagnostic> {
        let stored = self.cluster.files(id).load()?;
        let stored = stored.ok_or_else(|| not_observed("a worker has no key", id, "no file"))?;
        let identity = Identity::new(&stored.key, stored.chain)?;
        Ok(credentials(Some(identity), self.bundle().await?))
    }

    /// Returns the key hash of the newest certificate on record for a worker.
    pub(super) async fn newest_key(&self, id: &str) -> Result<Vec<u8>, Diagnostic> {
        let certs = self.cluster.managers.cert(id).await?;
        let newest = certs.into_iter().find(|cert| cert.newest);
        newest
            .map(|cert| cert.key_hash)
            .ok_or_else(|| not_observed("a worker has no certificate", id, "none"))
    }

    /// Returns how many clients web-1 has refused for `reason`.
    pub(super) fn refused(&self, reason: &str) -> u64 {
        let outcome = format!("outcome=\"{reason}\"");
        self.metric_value("certus_handshakes_total", &["side=\"server\"", &outcome])
    }

    /// Returns how many live connections web-1 has cut.
    pub(super) fn cut(&self) -> u64 {
        self.metric_value("certus_connections_cut_total", &[])
    }

    /// Returns one of web-1's metrics.
    fn metric_value(&self, name: &str, labels: &[&str]) -> u64 {
        let mut registry = Registry::default();
        let mut text = String::new();
        if let Some(node) = self.cluster.first() {
            node.metrics().register(&mut registry);
        }
        let _ = prometheus_client::encoding::text::encode(&mut text, &registry);
        let wanted = |line: &&str| line.starts_with(name) && labels.iter().all(|label| line.contains(label));
        text.lines().find(wanted).and_then(|line| line.rsplit(' ').next()?.parse().ok()).unwrap_or(0)
    }

    /// Connects to web-1's listener as `client`, and checks that both sides refuse: the client receives
    /// `alert`, and web-1 counts one more refusal for `reason`.
    pub(super) async fn expect_refusal(
        &self,
        client: &Client,
        alert: &str,
        reason: &str,
    ) -> Result<(), Diagnostic> {
        let before = self.refused(reason);
        let seen = match self.dial(client).await {
            Ok(mut tls) => after_handshake(&mut tls).await,
            Err(error) => ClientView::Refused(error),
        };
        match seen {
            ClientView::Refused(HandshakeError::PeerRejectedUs { alert: actual, .. }) if actual == alert => {}
            ClientView::Refused(other) => {
                return Err(not_observed(
                    "the client was refused for another reason",
                    alert,
                    other.explain(),
                ));
            }
            ClientView::Answered => return Err(not_observed("the client was accepted", alert, "an answer")),
            ClientView::Silence(words) => {
                return Err(not_observed("the client received no alert", alert, words));
            }
        }
        let counted = || self.refused(reason) > before;
        wait_until(counted)
            .await
            .ok_or_else(|| not_observed("web-1 did not refuse the client", reason, "no such refusal"))
    }

    /// Opens a TLS connection to web-1's listener.
    pub(super) async fn dial(&self, client: &Client) -> Result<TlsStream<TcpStream>, HandshakeError> {
        let tcp = TcpStream::connect(self.cluster.listener()).await;
        let tcp = tcp.map_err(|error| HandshakeError::Io { kind: error.kind(), words: error.to_string() })?;
        client.connect(tcp).await
    }
}

/// The outcome that a client observed after its side of the handshake.
enum ClientView {
    Refused(HandshakeError),
    Answered,
    Silence(String),
}

/// Sends a request to learn the server's verdict. In TLS 1.3 the server may refuse a client after the
/// client's handshake is complete.
async fn after_handshake(tls: &mut TlsStream<TcpStream>) -> ClientView {
    match tokio::time::timeout(WITHIN, http::get(tls)).await {
        Ok(Ok(_)) => ClientView::Answered,
        Ok(Err(error)) => match certus_tls::explain_read_error(&error) {
            Some(refused) => ClientView::Refused(refused),
            None => {
                // The write failed because the connection was closed; the alert can still be read.
                let mut rest = Vec::new();
                match tls.read_to_end(&mut rest).await.as_ref().map_err(certus_tls::explain_read_error) {
                    Err(Some(refused)) => ClientView::Refused(refused),
                    _ => ClientView::Silence(error.to_string()),
                }
            }
        },
        Err(_) => ClientView::Silence(format!("nothing within {} s", WITHIN.as_secs())),
    }
}

/// Returns credentials for one step.
pub(super) fn credentials(identity: Option<Identity>, bundle: Bundle) -> Credentials {
    let snapshot = Snapshot::new(identity.map(Arc::new), Arc::new(bundle));
    Publisher::new(snapshot, system_clock()).credentials()
}

/// Returns a TLS client that accepts only web-1.
pub(super) fn to_web_1(credentials: Credentials) -> Result<Client, Diagnostic> {
    let accept = AcceptPolicy::only(vec![IdPattern::from(worker(WEB_1)?)]);
    Ok(Client::new(credentials, ClientOptions::new(accept)))
}

/// Opens a plain connection to an address of this process.
pub(super) async fn connect(address: std::net::SocketAddr) -> Result<TcpStream, Diagnostic> {
    TcpStream::connect(address).await.map_err(|error| {
        Diagnostic::new(error_code::TOUR_FAILED, "cannot connect to an address of this process")
            .fact("address", address)
            .fact("the system says", error)
    })
}

/// Sends one request over a connection that stays open, and returns the response.
pub(super) async fn request<IO>(io: &mut IO) -> Result<(u16, String), Diagnostic>
where
    IO: tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin,
{
    match tokio::time::timeout(WITHIN, http::get(io)).await {
        Ok(Ok(answer)) => Ok(answer),
        Ok(Err(error)) => Err(not_observed("the service did not answer", "an answer", error)),
        Err(_) => Err(not_observed("the service did not answer", "an answer", "silence")),
    }
}

/// Waits until `seen` returns true; returns `None` after the time limit.
pub(super) async fn wait_until(seen: impl Fn() -> bool) -> Option<()> {
    let polling = async {
        while !seen() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    tokio::time::timeout(WITHIN, polling).await.ok()
}

/// Returns the error of a step whose effect was not observed.
pub(super) fn not_observed(message: &str, expected: impl ToString, actual: impl ToString) -> Diagnostic {
    Diagnostic::new(error_code::TOUR_FAILED, message).compared(expected, actual)
}
