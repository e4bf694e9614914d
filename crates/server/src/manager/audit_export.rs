//! Exports the cluster's audit records to a file or to syslog.
//!
//! Each manager with that option exports its own copy of the records. It stores its position, so that a
//! restart neither repeats nor misses a record.

mod output;

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use certus_pki::Diagnostic;
use certus_raft::storage::blocking;
use certus_runtime::metrics::{Metrics, SideTask};
use certus_server_core::keys::ManagerDir;
use certus_server_core::state::replicated_state::ReplicatedState;
use certus_wire::v1;
use serde_json::{Map, Value, json};
use tracing::{info, warn};

use crate::api::audit_entries;
use crate::archive::audit;
use crate::archive::files::Files;
use crate::context::ManagerContext;
use output::Output;

/// How often to poll for new records. An operator who revokes does not wait for the export.
const INTERVAL: Duration = Duration::from_secs(1);
const AT_ONCE: usize = 500;
/// The pause while syslog's queue is full. The queue may hold only ten records, so every burst fills it.
const BUSY_PAUSE: Duration = Duration::from_millis(50);
/// The time without progress after which a reader counts as stalled.
const STALLED_AFTER: Duration = Duration::from_secs(5);
/// In the data directory: the number of the last record that was sent.
const POSITION: &str = "audit.sent";

/// Where audit records are sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AuditLog {
    /// A file, one JSON object a line. It may be moved away at any time.
    File(PathBuf),
    /// The system's log.
    Syslog,
}

impl std::fmt::Display for AuditLog {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            AuditLog::File(path) => path.display().fmt(f),
            AuditLog::Syslog => f.write_str("syslog"),
        }
    }
}

impl FromStr for AuditLog {
    type Err = !;

    fn from_str(text: &str) -> Result<AuditLog, Self::Err> {
        Ok(if text == "syslog" { AuditLog::Syslog } else { AuditLog::File(text.into()) })
    }
}

/// Returns the task that sends records until the manager stops.
pub(crate) fn start(
    context: &ManagerContext,
    log: AuditLog,
    data_dir: &Path,
) -> impl Future<Output = ()> + use<> {
    let state = context.state.clone();
    let metrics = context.node_metrics.clone();
    let export =
        Export { state, dir: context.dir.clone(), metrics, log, position: data_dir.join(POSITION), last: 0 };
    let stopping = context.stopping.clone();
    async move {
        stopping.run_until_cancelled(export.run()).await;
    }
}

struct Export {
    state: Arc<ReplicatedState>,
    dir: ManagerDir,
    metrics: Metrics,
    log: AuditLog,
    position: PathBuf,
    /// The number of the last record that was sent.
    last: u64,
}

impl Export {
    async fn run(mut self) {
        self.last = blocking(|| self.resume());
        let mut progress = Instant::now();
        let mut is_failing = false;
        loop {
            let before = self.last;
            let sent = blocking(|| self.send_next());
            if sent.is_ok() || self.last != before {
                progress = Instant::now();
            }
            let pause = match sent {
                Ok(()) => {
                    if std::mem::take(&mut is_failing) {
                        info!(log = %self.log, "the audit log is exported again");
                    }
                    if self.last == before { INTERVAL } else { Duration::ZERO }
                }
                Err(error)
                    if error.kind() == io::ErrorKind::WouldBlock && progress.elapsed() < STALLED_AFTER =>
                {
                    BUSY_PAUSE
                }
                Err(error) => {
                    if !std::mem::replace(&mut is_failing, true) {
                        let is_stalled = error.kind() == io::ErrorKind::WouldBlock;
                        let error =
                            if is_stalled { "the reader takes no more".into() } else { error.to_string() };
                        warn!(log = %self.log, %error, "the audit log cannot be exported; trying again");
                    }
                    INTERVAL
                }
            };
            self.metrics.task_failing(SideTask::AuditLog, is_failing);
            tokio::time::sleep(pause).await;
        }
    }

    /// Returns the number of the last record that an earlier process exported. With a file, its last line
    /// tells that even if the position was not saved.
    fn resume(&self) -> u64 {
        let saved = fs::read_to_string(&self.position).ok().and_then(|text| text.trim().parse().ok());
        let written = || {
            let AuditLog::File(path) = &self.log else { return None };
            let text = output::last_line(path)?;
            let number = serde_json::from_str::<Value>(&text).ok()?["number"].as_u64()?;
            // The line may be from another cluster.
            (line(self.entries(number.checked_sub(1)?, 1).ok()?.first()?) == text).then_some(number)
        };
        saved.max(written()).unwrap_or(0)
    }

    fn entries(&self, after: u64, limit: usize) -> io::Result<Vec<v1::AuditEntry>> {
        let (state, files) = (&self.state, Files::of(&self.dir));
        let entries = || -> Result<_, Diagnostic> {
            let page = state.scan(|view| Ok(audit::page(view, &files, after, limit)))??;
            Ok(state.scan(|view| audit_entries(view, page.records))?)
        };
        entries().map_err(|error| io::Error::other(error.to_string()))
    }

    /// Sends the next records, or as many as the reader takes without waiting.
    fn send_next(&mut self) -> io::Result<()> {
        let entries = self.entries(self.last, AT_ONCE)?;
        if entries.is_empty() {
            return Ok(());
        }
        let mut output = match &self.log {
            AuditLog::File(path) => Output::file(path)?,
            AuditLog::Syslog => Output::syslog(certus_os::system::syslog_socket())?,
        };
        let before = self.last;
        let sent = entries.iter().try_for_each(|entry| {
            output.write(&line(entry))?;
            self.last = entry.number;
            Ok(())
        });
        if self.last != before {
            output.sync()?;
            // Ignore errors: at worst, a restart repeats the last records in syslog.
            let _ = self.save_position();
        }
        sent
    }

    /// Overwrites the number in place, which needs no free space. Numbers only grow, so no digit is left
    /// over.
    fn save_position(&self) -> io::Result<()> {
        let mut file = OpenOptions::new().write(true).create(true).truncate(false).open(&self.position)?;
        file.write_all(format!("{}\n", self.last).as_bytes())
    }
}

/// Formats a record as a JSON line: the same keys as `certus cluster audit --json`, and the hash by which the
/// next record refers to this record.
fn line(entry: &v1::AuditEntry) -> String {
    let facts: Map<String, Value> =
        entry.facts.iter().map(|fact| (fact.label.clone(), fact.value.clone().into())).collect();
    let code = |code| certus_pki::ErrorCode::from_number(u16::try_from(code).unwrap_or_default()).to_string();
    let hash: String = entry.hash.iter().map(|byte| format!("{byte:02x}")).collect();
    let object = json!({
        "number": entry.number,
        "at": certus_pki::UnixTime::from_secs(entry.at).to_string(),
        "event": entry.event,
        "by": Some(&entry.by).filter(|by| !by.is_empty()),
        "from": Some(&entry.from).filter(|from| !from.is_empty()),
        "facts": facts,
        "refused": entry.refused.map(code),
        "hash": hash,
    });
    certus_pki::escape::json(&object.to_string()).into_owned()
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixDatagram;

    use super::*;

    #[test]
    fn the_systems_log_receives_a_line_for_each_record() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        let log = UnixDatagram::bind(&path).unwrap();
        let entry = v1::AuditEntry {
            number: 7,
            event: "node_revoked".into(),
            from: "10.0.0.7\n\u{202e}".into(),
            facts: vec![v1::Fact { label: "node".into(), value: "spiffe://prod/worker/web-1".into() }],
            hash: vec![0xab],
            ..v1::AuditEntry::default()
        };
        Output::syslog(&path).unwrap().write(&line(&entry)).unwrap();
        let mut received = [0; 1024];
        let length = log.recv(&mut received).unwrap();
        let text = std::str::from_utf8(&received[..length]).unwrap();
        let (head, json) = text.split_once(": ").unwrap();
        assert_eq!(head, format!("<86>certus[{}]", std::process::id()));
        let json: Value = serde_json::from_str(json).unwrap();
        assert_eq!((&json["number"], &json["hash"], &json["by"]), (&7.into(), &"ab".into(), &Value::Null));
        assert_eq!(json["from"], "10.0.0.7\n\u{202e}");
        assert!(!text.contains(certus_pki::escape::is_unprintable));
        assert_eq!(json["facts"]["node"], "spiffe://prod/worker/web-1");
    }
}
