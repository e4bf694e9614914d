//! Writes a node's audit events and its connections to files: one JSON object a line, in two files of limited size.
//!
//! Nothing proves that lines were not changed afterwards. For that, send them to another machine.

pub(crate) mod connections;
pub(crate) mod dedup;

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use certus_os::files::data_file::{append_whole, open_own};
use certus_pki::defaults::AUDIT_FILE_BYTES_MAX;
use certus_pki::escape::shorten;
use certus_runtime::log_throttle::LogThrottle;
use certus_runtime::metrics::{Metrics, Side, SideTask};
use certus_runtime::ownership::Ownership;
use certus_runtime::report::audit::{AUDIT_TARGET, AuditEvent};
use certus_tls::Clock;
use serde_json::json;
use tokio::sync::broadcast;
use tokio::sync::broadcast::error::RecvError;
use tokio::task::spawn_blocking;
use tokio_util::sync::CancellationToken;

use dedup::{Deduplicator, Line};

/// The names of the files in the data directory, the newer one first.
pub const AUDIT_FILES: [&str; 2] = ["audit.jsonl", "audit.1.jsonl"];
/// How often repeated events are checked for lines that are due.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Unauthenticated clients choose some names and reasons, so their length is limited.
const FIELD_CHARS_MAX: usize = 500;

/// Writes the events of one node to its data directory until `stop`, or until the trail is dropped.
pub(crate) async fn keep(
    dir: PathBuf,
    mut events: broadcast::Receiver<AuditEvent>,
    clock: Clock,
    ownership: Ownership,
    metrics: Metrics,
    stop: CancellationToken,
) {
    let mut repeats = Deduplicator::default();
    let mut writer = Some(Writer::new(dir, ownership, metrics));
    let mut check = tokio::time::interval(CHECK_INTERVAL);
    check.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        let (lines, is_last) = tokio::select! {
            // Events come before `stop`, so that none is lost. The timer comes first, so that a flood cannot
            // delay it.
            biased;
            _ = check.tick() => (repeats.due(clock()), false),
            event = events.recv() => match event {
                Ok(event) => (repeats.add(event).into_iter().collect(), false),
                Err(RecvError::Lagged(missed)) => {
                    tracing::warn!(missed, "some audit events were not written: too many at once");
                    continue;
                }
                Err(RecvError::Closed) => (repeats.flush(), true),
            },
            () = stop.cancelled() => (repeats.flush(), true),
        };
        if !lines.is_empty() {
            writer = write(writer, lines).await;
        }
        if is_last || writer.is_none() {
            return;
        }
    }
}

/// Writes in a blocking thread: a slow disk delays only this task.
async fn write(writer: Option<Writer>, lines: Vec<Line>) -> Option<Writer> {
    let mut writer = writer?;
    let written = spawn_blocking(move || {
        writer.write(&lines);
        writer
    });
    written.await.ok()
}

struct Writer {
    dir: PathBuf,
    /// The newer file first.
    names: [&'static str; 2],
    /// The newer file and its length.
    file: Option<(File, u64)>,
    throttle: LogThrottle,
    /// Once another process owns the directory, events are only logged.
    ownership: Ownership,
    metrics: Metrics,
}

impl Writer {
    fn new(dir: PathBuf, ownership: Ownership, metrics: Metrics) -> Writer {
        Writer { dir, names: AUDIT_FILES, file: None, throttle: LogThrottle::default(), ownership, metrics }
    }

    fn write(&mut self, lines: &[Line]) {
        for line in lines {
            to_log(line);
            self.write_text(&text(line));
        }
    }

    fn write_text(&mut self, text: &str) {
        let ownership = self.ownership.clone();
        let written = ownership.write(|| self.append(text)).unwrap_or(Ok(()));
        self.metrics.task_failing(SideTask::AuditFile, written.is_err());
        if let Err(error) = written {
            self.file = None;
            if let Some(before) = self.throttle.allow(Instant::now()) {
                let (dir, file) = (self.dir.display(), self.names[0]);
                tracing::error!(%error, %dir, file, before, "cannot write audit events to the file");
            }
        }
    }

    fn append(&mut self, text: &str) -> io::Result<()> {
        let [newer, older] = self.names.map(|name| self.dir.join(name));
        if self.file.as_ref().is_some_and(|(_, bytes)| bytes + text.len() as u64 > AUDIT_FILE_BYTES_MAX) {
            self.file = None;
            std::fs::rename(&newer, &older)?;
        }
        // If the file was moved away, a new one is created.
        if !newer.exists() {
            self.file = None;
        }
        if self.file.is_none() {
            self.file = Some(open(&newer)?);
        }
        let Some((file, bytes)) = &mut self.file else { return Ok(()) };
        append_whole(file, text.as_bytes())?;
        *bytes += text.len() as u64;
        Ok(())
    }
}

/// Opens a file for appending, and returns its length. Ends a line that a crash has left incomplete.
fn open(path: &Path) -> io::Result<(File, u64)> {
    let mut file = open_own(path)?;
    let bytes = file.seek(SeekFrom::End(0))?;
    let mut last = *b"\n";
    if bytes > 0 {
        file.seek(SeekFrom::End(-1))?;
        file.read_exact(&mut last)?;
    }
    if last != *b"\n" {
        file.write_all(b"\n")?;
    }
    Ok((file, bytes))
}

/// Returns the line of the file. Its format is stable: docs/reference/monitoring.md describes it.
fn text(line: &Line) -> String {
    let Line { event, times } = line;
    let short = |text: &str| shorten(text, FIELD_CHARS_MAX);
    let object = json!({
        "at": event.at.to_string(),
        "event": event.kind.as_str(),
        "times": times,
        "name": short(&event.name),
        "side": event.side.map(Side::as_str),
        "transport": event.transport,
        "remote": event.remote,
        "peer": short(&event.peer),
        "code": event.why.code.to_string(),
        "message": short(&event.why.message),
        "expected": short(event.fact("expected")),
        "came": short(event.fact("came")),
    });
    format!("{}\n", certus_pki::escape::json(&object.to_string()))
}

/// Logs the same fields, for log collectors.
fn to_log(line: &Line) {
    let Line { event, times } = line;
    tracing::info!(
        target: AUDIT_TARGET,
        event = event.kind.as_str(),
        times,
        name = event.name,
        side = event.side.map(Side::as_str).unwrap_or_default(),
        transport = event.transport,
        remote = event.remote,
        peer = event.peer,
        code = %event.why.code,
        expected = event.fact("expected"),
        came = event.fact("came"),
        "{}", event.why.message
    );
}

#[cfg(test)]
mod tests {
    use certus_pki::diagnostic::Diagnostic;
    use certus_pki::{UnixTime, error_code};

    use super::*;
    use certus_runtime::report::audit::{AuditKind, ConnectionDetails, Trail};

    pub(super) fn refusal(at: i64, remote: &str, peer: &str, why: Diagnostic) -> AuditEvent {
        let trail = Trail::of_endpoint(std::sync::Arc::new(move || UnixTime::from_secs(at)), "web");
        let mut events = trail.subscribe();
        let details = ConnectionDetails { side: Side::Server, name: "web", transport: "tcp", remote, peer };
        trail.report(AuditKind::Refused, details, why);
        events.try_recv().unwrap()
    }

    fn line(peer: &str) -> Line {
        let why = Diagnostic::new(error_code::NOT_ALLOWED, "no").compared("a", "b");
        let event = refusal(1_800_000_000, "10.0.0.9:4000", peer, why);
        Line { event, times: 1 }
    }

    #[test]
    fn i6_two_files_of_a_bounded_size_hold_the_newest() {
        let dir = tempfile::tempdir().unwrap();
        let [newer, older] = AUDIT_FILES.map(|name| dir.path().join(name));
        let bytes = |path: &Path| path.metadata().map_or(0, |meta| meta.len());
        // A crash has left an incomplete line.
        std::fs::write(&newer, "{\"at\":").unwrap();
        let mut writer = Writer::new(dir.path().to_owned(), Ownership::default(), Metrics::new());
        let long = "p".repeat(2 * FIELD_CHARS_MAX);
        let lines = vec![line(&long); 1_000];
        while bytes(&older) == 0 {
            writer.write(&lines);
        }
        let first = std::fs::read(&older).unwrap();
        while std::fs::read(&older).unwrap() == first {
            writer.write(&lines);
        }
        writer.write(&[line("the last")]);
        assert!(bytes(&newer) <= AUDIT_FILE_BYTES_MAX && bytes(&older) <= AUDIT_FILE_BYTES_MAX);
        let text = std::fs::read_to_string(&newer).unwrap();
        let last: serde_json::Value = serde_json::from_str(text.lines().last().unwrap()).unwrap();
        assert_eq!((&last["peer"], &last["code"]), (&json!("the last"), &json!("CT-1108")));
        assert_eq!(
            (&last["expected"], &last["came"], &last["side"]),
            (&json!("a"), &json!("b"), &json!("server"))
        );
        let mode = std::os::unix::fs::PermissionsExt::mode(&newer.metadata().unwrap().permissions());
        assert_eq!(mode & 0o777, 0o600);
        assert_eq!(
            String::from_utf8(first).unwrap().lines().next(),
            Some("{\"at\":"),
            "the incomplete line is ended and kept"
        );
    }
}
