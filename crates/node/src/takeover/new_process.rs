//! The new process: requests the data directory and the sockets from the running one.

use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::time::{Duration, Instant};

use axum::http::{Request, StatusCode, header};
use certus_client::files::{NodeDir, admin_socket};
use certus_os::files::FileError;
use certus_os::system::PASSES_DESCRIPTORS;
use certus_runtime::boxed;
use certus_runtime::net::listen::sockets::{Inherited, Listening};
use hyper::body::Bytes;
use tokio::net::UnixStream;
use tokio::sync::oneshot;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::messages;
use super::old_process::{PROTOCOL, STEP_TIMEOUT};

/// How long to retry if the running process refuses: it may not know yet that it must stop.
const REFUSED_TIMEOUT: Duration = Duration::from_millis(500);
/// How long to retry if it does not answer: it may be stopping, and holds the directory until its last tasks
/// end.
const STOPPING_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// A data directory to start a node with, and the listening sockets of the previous process.
pub struct Succession {
    pub(crate) dir: NodeDir,
    pub(crate) inherited: Inherited,
    /// Notifies the previous process that this one serves. Dropped, it reports that the start failed.
    pub(crate) serving: Option<oneshot::Sender<()>>,
    /// True if the node hands over to a later process.
    pub(crate) hands_over: bool,
}

impl Succession {
    /// Wraps a directory without a previous process, for a node that does not hand over.
    pub(crate) fn none(dir: NodeDir) -> Succession {
        Succession { dir, inherited: Inherited::default(), serving: None, hands_over: false }
    }

    /// Opens the data directory `root`, creating it if it does not exist. If a process uses it and was asked
    /// to stop, it hands over the directory and its listening sockets. With `now` it does so without being
    /// asked to stop, then stops. `stored` are sockets that a service manager kept.
    ///
    /// # Errors
    /// Another process uses the directory and does not stop, or the directory cannot be used. `now` is set
    /// on another system than Linux: only Linux hands over.
    #[boxed]
    pub async fn of(root: &Path, stored: Vec<Listening>, now: bool) -> Result<Succession, FileError> {
        if now && !PASSES_DESCRIPTORS {
            let error = io::Error::new(io::ErrorKind::Unsupported, "a takeover needs Linux");
            return Err(FileError::Io { verb: "take over", path: root.to_owned(), error });
        }
        let began = Instant::now();
        loop {
            let in_use = match NodeDir::try_open(root) {
                Ok(dir) => {
                    let inherited = Inherited::new(stored, None);
                    return Ok(Succession {
                        inherited,
                        hands_over: PASSES_DESCRIPTORS,
                        ..Succession::none(dir)
                    });
                }
                Err(error @ FileError::InUse { .. }) => error,
                Err(error) => return Err(error),
            };
            let retry_for = match request_handover(root, now).await {
                Ok(Some(received)) => return Ok(received.succession(root, stored)),
                Ok(None) => REFUSED_TIMEOUT,
                Err(error) => {
                    tracing::debug!(%error, "the process that uses the data directory does not hand it over");
                    STOPPING_TIMEOUT
                }
            };
            if began.elapsed() > retry_for {
                return Err(in_use);
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    /// Returns the data directory.
    pub fn dir(&self) -> &NodeDir {
        &self.dir
    }
}

/// The data received from the previous process.
struct ReceivedState {
    lock: OwnedFd,
    sockets: Vec<Listening>,
    connection: UnixStream,
}

impl ReceivedState {
    fn succession(self, root: &Path, stored: Vec<Listening>) -> Succession {
        let ReceivedState { lock, mut sockets, connection } = self;
        tracing::info!(sockets = sockets.len(), "taking over from the previous process");
        sockets.extend(stored);
        let (serving, served) = oneshot::channel();
        let gone = CancellationToken::new();
        let inherited = Inherited::new(sockets, Some(gone.clone()));
        tokio::spawn(async move {
            let _gone = gone.drop_guard();
            if served.await.is_ok() && messages::send(&connection, messages::SERVES, &[]).await.is_ok() {
                // Nothing more is sent. This returns when the previous process has ended.
                let _ = messages::receive(&connection).await;
            }
        });
        let dir = NodeDir::with_lock(root, lock);
        Succession { dir, inherited, serving: Some(serving), hands_over: true }
    }
}

/// Requests the handover. None if the running process refuses.
async fn request_handover(root: &Path, now: bool) -> io::Result<Option<ReceivedState>> {
    if !PASSES_DESCRIPTORS {
        return Err(io::ErrorKind::Unsupported.into());
    }
    let Some(connection) = timeout(STEP_TIMEOUT, connect(root, now)).await?? else { return Ok(None) };
    messages::send(&connection, messages::BEGIN, &[]).await?;
    let mut lock = None;
    let mut sockets = Vec::new();
    loop {
        match timeout(STEP_TIMEOUT, messages::receive(&connection)).await?? {
            (messages::LOCK, fds) => lock = fds.into_iter().next(),
            (messages::SOCKETS, fds) => {
                for fd in fds {
                    sockets.push(Listening::received(fd)?);
                }
            }
            (messages::ALL, _) => break,
            _ => return Err(io::ErrorKind::InvalidData.into()),
        }
    }
    let lock = lock.ok_or(io::ErrorKind::InvalidData)?;
    Ok(Some(ReceivedState { lock, sockets, connection }))
}

async fn connect(root: &Path, now: bool) -> io::Result<Option<UnixStream>> {
    let socket = crate::admin::connect(&admin_socket(root)).await?;
    let request = Request::post(if now { "/takeover/now" } else { "/takeover" })
        .header(header::HOST, "localhost")
        .header(header::CONNECTION, "upgrade")
        .header(header::UPGRADE, PROTOCOL)
        .body(Bytes::new())
        .map_err(io::Error::other)?;
    let response =
        certus_runtime::net::http1::send(Box::new(socket), request).await.map_err(io::Error::other)?;
    match response.status() {
        StatusCode::SWITCHING_PROTOCOLS => {}
        StatusCode::CONFLICT => return Ok(None),
        status => return Err(io::Error::other(status.to_string())),
    }
    let upgraded = hyper::upgrade::on(response).await.map_err(io::Error::other)?;
    certus_runtime::net::http1::upgraded(upgraded).map(Some).ok_or_else(|| io::ErrorKind::InvalidData.into())
}
