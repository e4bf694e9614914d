//! The guard of one SSH connection: a process that holds its place at the worker, and ends it when the worker says so.
//!
//! Its standard input is a handle of sshd's process for the connection. It prints the key that sshd may trust.

use std::io;
use std::path::Path;
use std::time::Duration;

use certus_cli::output::format;
use certus_cli::output::terminal::{Exit, Terminal};
use certus_client::files::admin_socket;
use certus_node::admin::{Streamed, post_streamed};
use certus_os::system;
use certus_pki::{Diagnostic, UnixTime, error_code};
use certus_ssh::session::{Message, ROUTE};
use tokio::signal::unix::{SignalKind, signal};

/// A session that was revoked while the worker was off ends this long after its start, at most.
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// A line has one public key.
const LINE_BYTES_MAX: usize = 4 << 10;

pub(super) fn run(data_dir: &str, request: &str) -> Result<Exit, Diagnostic> {
    let guard = async {
        // `pkill certus` is meant for the worker, and must not leave sessions without their guards.
        let _ignored = [SignalKind::terminate(), SignalKind::interrupt(), SignalKind::hangup()].map(signal);
        let sshd = tokio::task::spawn_blocking(|| system::wait_for_process(io::stdin()));
        let socket = admin_socket(Path::new(data_dir));
        tokio::select! {
            Ok(Ok(())) = sshd => Ok(()),
            must_end = follow(&socket, request) => if must_end { system::terminate_process(io::stdin()) } else { Ok(()) },
        }
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let guarded = runtime.and_then(|runtime| {
        let guarded = runtime.block_on(guard);
        // A thread may still wait for sshd.
        runtime.shutdown_background();
        guarded
    });
    guarded.map(|()| Exit::Done).map_err(|error| {
        Diagnostic::new(error_code::SSH_SETUP, "cannot guard the session").fact("the system says", error)
    })
}

/// Registers the session, and again after each restart of the worker. Returns true when it must end, and false if this
/// guard has none: the login was refused, or another guard has it.
async fn follow(socket: &Path, request: &str) -> bool {
    let mut expiry: Option<UnixTime> = None;
    loop {
        let mut pending = Vec::new();
        let read = |piece: &[u8]| {
            pending.extend_from_slice(piece);
            while let Some(end) = pending.iter().position(|byte| *byte == b'\n') {
                let line = Vec::from_iter(pending.drain(..=end));
                let (key, until) = match Message::parse(String::from_utf8_lossy(&line).trim_end()).ok_or(())?
                {
                    Message::Admitted(key, until) => (key, Some(until)),
                    Message::Guarded(key) => (key, None),
                    Message::Heartbeat => continue,
                    Message::End => return Err(()),
                };
                if expiry.is_none() {
                    expiry = until;
                    Terminal::new(false).result(&key.to_string());
                }
            }
            if pending.len() > LINE_BYTES_MAX { Err(()) } else { Ok(()) }
        };
        let response = post_streamed(socket, ROUTE, request.as_bytes(), read).await;
        let Some(expiry) = expiry else { return false };
        match response {
            Ok(Streamed::Stopped(())) => return true,
            Ok(Streamed::Refused(status, _)) if status == 403 => return true,
            // Without a worker, only the expiry is known.
            _ if expiry < format::now() => return true,
            _ => tokio::time::sleep(RETRY_PAUSE).await,
        }
    }
}
