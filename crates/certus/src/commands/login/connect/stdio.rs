//! Relays standard input and output.
//!
//! Threads copy them to a pair of sockets: a terminal or a file cannot be polled, and a blocked read must not delay the exit.

use std::fs::File;
use std::io::{self, IsTerminal, Read, Write};
use std::net::Shutdown;
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;

use certus_cli::args::Destination;
use certus_cli::output::terminal::Terminal;
use certus_node::proxy::SingleUse;
use certus_pki::{Diagnostic, error_code};
use tokio::sync::oneshot;

/// Returns when the server's data has ended, and all of it is written.
pub(super) async fn relay(terminal: Terminal, peer: SingleUse, to: &Destination) -> Result<(), Diagnostic> {
    if io::stdin().is_terminal() {
        terminal.note(&format!("what you type goes to {to}; for a local port, add --listen PORT"));
    }
    let failed = |error: io::Error| {
        Diagnostic::new(error_code::FILE, "cannot relay standard input and output")
            .fact("the system says", error)
    };
    let (client, written) = start_copying().map_err(failed)?;
    let relayed = peer.relay(client).await;
    let written = written.await.unwrap_or(Ok(()));
    relayed.and(written.map_err(failed))
}

fn start_copying() -> io::Result<(tokio::net::UnixStream, oneshot::Receiver<io::Result<()>>)> {
    let (client, mut reading) = UnixStream::pair()?;
    let mut writing = reading.try_clone()?;
    // Unbuffered, unlike `io::stdout`.
    let mut output = File::from(io::stdout().as_fd().try_clone_to_owned()?);
    let (done, written) = oneshot::channel();
    std::thread::Builder::new().spawn(move || {
        let _ = copy(&mut io::stdin(), &mut writing);
        writing.shutdown(Shutdown::Write)
    })?;
    std::thread::Builder::new().spawn(move || {
        let copied = copy(&mut reading, &mut output);
        // ssh keeps standard input open until this process has ended.
        let _ = reading.shutdown(Shutdown::Both);
        done.send(copied)
    })?;
    client.set_nonblocking(true)?;
    Ok((tokio::net::UnixStream::from_std(client)?, written))
}

/// With trait objects, `io::copy` does not use splice(2), which locks a pipe for as long as it waits.
fn copy(from: &mut dyn Read, to: &mut dyn Write) -> io::Result<()> {
    io::copy(from, to).map(drop)
}
