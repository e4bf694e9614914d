//! Sends the cluster's audit records on: to a file, or to the system's log.
//!
//! Each manager that is told to does so, with its own copy of the records. It remembers how far it came, so that a
//! restart neither repeats nor misses one.

use std::fs::OpenOptions;
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use certus_wire::v1;
use serde_json::{Map, Value, json};
use tracing::warn;

use crate::api::audit_entries;
use crate::state::replicated_state::ReplicatedState;
use crate::storage::blocking;

/// How often new records are looked for. An operator who revokes does not wait for this.
const INTERVAL: Duration = Duration::from_secs(1);
const AT_ONCE: usize = 500;
/// The socket of the system's log.
const SYSLOG: &str = "/dev/log";
/// Facility `authpriv`, severity `info` (RFC 5424 6.2.1).
const PRIORITY: u8 = 10 * 8 + 6;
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

impl FromStr for AuditLog {
    type Err = std::convert::Infallible;

    fn from_str(text: &str) -> Result<AuditLog, Self::Err> {
        Ok(if text == "syslog" { AuditLog::Syslog } else { AuditLog::File(text.into()) })
    }
}

/// Sends records until the manager stops.
pub(crate) async fn run(state: Arc<ReplicatedState>, log: AuditLog, data_dir: PathBuf) {
    let position = data_dir.join(POSITION);
    let mut sent = blocking(|| std::fs::read_to_string(&position).ok());
    let mut last: u64 = sent.take().and_then(|text| text.trim().parse().ok()).unwrap_or(0);
    let mut has_failed = false;
    loop {
        let after = certus_ca::after_audit_record(last);
        let entries =
            state.scan(|view| audit_entries(view, certus_ca::audit(view, Some(&after), AT_ONCE)?.items));
        let entries = entries.unwrap_or_default();
        if entries.is_empty() {
            tokio::time::sleep(INTERVAL).await;
            continue;
        }
        match blocking(|| send(&log, &entries)) {
            Ok(()) => {
                last = entries.last().map_or(last, |entry| entry.number);
                // If this fails, a restart repeats the last records.
                let _ = blocking(|| std::fs::write(&position, format!("{last}\n")));
                has_failed = false;
            }
            Err(error) => {
                if !std::mem::replace(&mut has_failed, true) {
                    warn!(?log, %error, "audit records cannot be sent on; trying again");
                }
                tokio::time::sleep(INTERVAL * 5).await;
            }
        }
    }
}

fn send(log: &AuditLog, entries: &[v1::AuditEntry]) -> io::Result<()> {
    let lines = entries.iter().map(line);
    match log {
        AuditLog::File(path) => append(path, &lines.map(|line| line + "\n").collect::<String>()),
        AuditLog::Syslog => to_syslog(Path::new(SYSLOG), lines),
    }
}

fn to_syslog(socket: &Path, lines: impl IntoIterator<Item = String>) -> io::Result<()> {
    let (sender, id) = (UnixDatagram::unbound()?, std::process::id());
    lines.into_iter().try_for_each(|line| {
        sender.send_to(format!("<{PRIORITY}>certus[{id}]: {line}").as_bytes(), socket).map(drop)
    })
}

/// Opened each time, so that a file that was moved away is created again.
fn append(path: &Path, text: &str) -> io::Result<()> {
    let mut file = OpenOptions::new().append(true).create(true).mode(0o600).open(path)?;
    file.write_all(text.as_bytes())?;
    file.sync_data()
}

/// The same keys as `certus cluster audit --json`, and the hash by which the next record refers to this one.
fn line(entry: &v1::AuditEntry) -> String {
    let facts: Map<String, Value> =
        entry.facts.iter().map(|fact| (fact.label.clone(), fact.value.clone().into())).collect();
    let code = |code| certus_pki::ErrorCode::from_number(u16::try_from(code).unwrap_or_default()).to_string();
    let hash: String = entry.hash.iter().map(|byte| format!("{byte:02x}")).collect();
    json!({
        "number": entry.number,
        "at": certus_pki::UnixTime::from_secs(entry.at).to_string(),
        "event": entry.event,
        "by": Some(&entry.by).filter(|by| !by.is_empty()),
        "from": Some(&entry.from).filter(|from| !from.is_empty()),
        "facts": facts,
        "refused": entry.refused.map(code),
        "hash": hash,
    })
    .to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_systems_log_receives_a_line_for_each_record() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        let log = UnixDatagram::bind(&path).unwrap();
        let entry = v1::AuditEntry {
            number: 7,
            event: "node_revoked".into(),
            from: "10.0.0.7".into(),
            facts: vec![v1::Fact { label: "node".into(), value: "spiffe://prod/worker/web-1".into() }],
            hash: vec![0xab],
            ..v1::AuditEntry::default()
        };
        to_syslog(&path, [line(&entry)]).unwrap();
        let mut received = [0; 1024];
        let length = log.recv(&mut received).unwrap();
        let text = std::str::from_utf8(&received[..length]).unwrap();
        let (head, json) = text.split_once(": ").unwrap();
        assert_eq!(head, format!("<86>certus[{}]", std::process::id()));
        let json: Value = serde_json::from_str(json).unwrap();
        assert_eq!((&json["number"], &json["hash"], &json["by"]), (&7.into(), &"ab".into(), &Value::Null));
        assert_eq!(json["from"], "10.0.0.7");
        assert_eq!(json["facts"]["node"], "spiffe://prod/worker/web-1");
    }
}
