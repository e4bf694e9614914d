//! Writes the line of each connection to the node's data directory, and without one to the log.

use std::path::PathBuf;
use std::time::Duration;

use certus_runtime::metrics::Metrics;
use certus_runtime::ownership::Ownership;
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;
use tokio_util::sync::CancellationToken;

use super::Writer;

const FILES: [&str; 2] = ["access.jsonl", "access.1.jsonl"];
/// The most lines of one write, and the time in which they gather.
const LINES_AT_ONCE: usize = 2_048;
const GATHERED_FOR: Duration = Duration::from_millis(50);

/// Writes lines until `stop`.
pub(crate) async fn keep(
    dir: Option<PathBuf>,
    mut queue: mpsc::Receiver<String>,
    (ownership, metrics): (Ownership, Metrics),
    stop: CancellationToken,
) {
    let mut writer = dir.map(|dir| Writer { names: FILES, ..Writer::new(dir, ownership.clone(), metrics) });
    loop {
        let mut lines = Vec::new();
        tokio::select! {
            biased;
            _ = queue.recv_many(&mut lines, LINES_AT_ONCE) => {}
            () = stop.cancelled() => {}
        }
        if lines.is_empty() {
            return;
        }
        let is_behind = lines.len() == LINES_AT_ONCE;
        // After a takeover, the files belong to the next process.
        match writer.take_if(|_| !ownership.is_handed_over()) {
            Some(mut own) => {
                let written = spawn_blocking(move || {
                    own.write_text(&(lines.join("\n") + "\n"));
                    own
                });
                writer = written.await.ok();
            }
            None => lines.iter().for_each(|line| tracing::info!(line, "a connection has ended")),
        }
        if !is_behind {
            stop.run_until_cancelled(tokio::time::sleep(GATHERED_FOR)).await;
        }
    }
}
