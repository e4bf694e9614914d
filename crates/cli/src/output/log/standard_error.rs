//! Standard error as the log's output. A write never fails, and blocks for a second at most.
//!
//! If the disk is full, the terminal is closed, or a pipe's reader has stopped, the daemon continues and its
//! log lines are lost.

use std::io::{self, Write};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use certus_os::system;
use certus_pki::escape;

use crate::args::LogForm;
use crate::output::terminal::without_secrets;

/// A writer of log lines in this format to standard error. It escapes untrusted text.
pub(super) struct StandardError(pub(super) LogForm);

impl Write for StandardError {
    /// Writes one line. Counts lines that cannot be written, and logs the count after the next successful
    /// write.
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let text = without_secrets(&String::from_utf8_lossy(line));
        let text = text.strip_suffix('\n').unwrap_or(&text);
        let text = match self.0 {
            LogForm::Text => escape::line(text),
            LogForm::Json => escape::json(text),
        };
        if write_line(format!("{text}\n").as_bytes()).is_err() {
            LOST.fetch_add(1, Ordering::Relaxed);
            return Ok(line.len());
        }
        let lost = LOST.swap(0, Ordering::Relaxed);
        if lost > 0 {
            tracing::warn!(lost, "log lines were lost: standard error could not be written");
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Lines lost since the last successful write.
static LOST: AtomicU64 = AtomicU64::new(0);
/// True if the last line had to wait too long. Later lines then do not wait.
static STALLED: AtomicBool = AtomicBool::new(false);

/// A pipe that is ready accepts at least this much without blocking (pipe(7), PIPE_BUF).
const CHUNK_BYTES: usize = 4096;
/// Enough for a busy reader. The wait blocks a thread of the runtime, so it must be short.
const READY_TIMEOUT: Duration = Duration::from_secs(1);

fn write_line(line: &[u8]) -> io::Result<()> {
    let mut out = io::stderr().lock();
    for chunk in line.chunks(CHUNK_BYTES) {
        wait_until_ready(&out)?;
        out.write_all(chunk)?;
    }
    Ok(())
}

fn wait_until_ready(out: &io::StderrLock<'_>) -> io::Result<()> {
    let limit = if STALLED.load(Ordering::Relaxed) { Duration::ZERO } else { READY_TIMEOUT };
    // A signal that interrupts the wait counts as a timeout: it costs one line.
    let is_ready = system::wait_until_writable(out, limit);
    STALLED.store(!is_ready, Ordering::Relaxed);
    if is_ready { Ok(()) } else { Err(io::ErrorKind::TimedOut.into()) }
}
