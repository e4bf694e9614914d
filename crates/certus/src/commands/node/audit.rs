//! `certus node audit`: shows the security events in the data directory of a node on this machine. The node
//! need not run.

use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::path::Path;

use certus_cli::args::Audit;
use certus_cli::context::Context;
use certus_cli::output::terminal::{Exit, count};
use certus_node::AUDIT_FILES;
use certus_pki::{Diagnostic, error_code};
use serde::{Deserialize, Serialize};

#[derive(Serialize)]
struct Report {
    kept: usize,
    /// Lines that could not be parsed.
    unreadable: usize,
    events: Vec<Event>,
}

/// A line of the file.
#[derive(Serialize, Deserialize)]
struct Event {
    at: String,
    event: String,
    times: u64,
    name: String,
    side: Option<String>,
    transport: String,
    remote: String,
    peer: String,
    code: String,
    message: String,
    expected: String,
    came: String,
}

pub(crate) fn run(context: &Context, audit: &Audit) -> Result<Exit, Diagnostic> {
    let mut data_dir = context.data_dir(audit.node.data_dir.clone(), "worker")?;
    if audit.node.data_dir.is_none() {
        let agent = context.data_dir(None, "agent")?;
        let has_events = |dir: &Path| AUDIT_FILES.iter().any(|name| dir.join(name).exists());
        if !has_events(&data_dir) && (has_events(&agent) || !data_dir.exists() && agent.exists()) {
            data_dir = agent;
        }
    }
    let mut report = Report { kept: 0, unreadable: 0, events: Vec::new() };
    let [newer, older] = AUDIT_FILES.map(|name| data_dir.join(name));
    let found = [report.read_file(&older)?, report.read_file(&newer)?];
    report.keep_newest(audit.last);
    if found == [false, false] && !data_dir.is_dir() {
        return Err(Diagnostic::new(error_code::FILE, format!("there is no node in {}", data_dir.display()))
            .hint("add --data-dir DIR with the directory of a worker or an agent"));
    }
    context.terminal.report(&report, || {
        let mut lines: Vec<String> = report.events.iter().flat_map(Event::text).collect();
        let shown = report.events.len();
        lines.push(format!("{shown} of {}, newest first", count(report.kept as u64, "event")));
        lines.join("\n")
    });
    if report.unreadable > 0 {
        let lines = count(report.unreadable as u64, "line");
        context.terminal.note(&format!("{lines} in {} could not be read", data_dir.display()));
    }
    Ok(Exit::Done)
}

impl Report {
    /// Reads the events of one file. Returns false if it does not exist. Each file has at most 16 MiB.
    fn read_file(&mut self, file: &Path) -> Result<bool, Diagnostic> {
        let cannot = |error: io::Error| {
            Diagnostic::new(error_code::FILE, format!("cannot read {}", file.display()))
                .fact("the system says", error)
                .hint("run this as the node's user")
        };
        let opened = match File::open(file) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
            opened => opened.map_err(cannot)?,
        };
        for line in BufReader::new(opened).split(b'\n') {
            // A line that was truncated by a crash or damaged does not affect the others.
            match serde_json::from_slice(&line.map_err(cannot)?) {
                Ok(event) => self.events.push(event),
                Err(_) => self.unreadable += 1,
            }
        }
        Ok(true)
    }

    /// Keeps the newest events, newest first. Sorts by time, because repeated events are written later than
    /// others.
    fn keep_newest(&mut self, last: usize) {
        self.kept = self.events.len();
        self.events.reverse();
        // Times are RFC 3339 in UTC, which sort as text.
        self.events.sort_by(|one, other| other.at.cmp(&one.at));
        self.events.truncate(last);
    }
}

impl Event {
    fn text(&self) -> Vec<String> {
        let Event { at, event, times, name, transport, remote, peer, code, message, .. } = self;
        let who = match (peer.is_empty(), remote.is_empty()) {
            (true, _) => remote.clone(),
            (false, true) => peer.clone(),
            (false, false) => format!("{peer} ({remote})"),
        };
        let way = if transport.is_empty() { String::new() } else { format!(" ({transport})") };
        let often = if *times > 1 { format!("  {times} times") } else { String::new() };
        let mut lines = vec![
            format!("{at}  {event}  {name}{way}  {who}{often}").trim_end().to_owned(),
            format!("  {code}  {message}"),
        ];
        let compared = [("expected", &self.expected), ("actual", &self.came)];
        let compared = compared.into_iter().filter(|(_, value)| !value.is_empty());
        lines.extend(compared.map(|(label, value)| format!("      {label:<10}  {value}")));
        lines
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_come_first_and_a_damaged_line_is_skipped() {
        let dir = tempfile::tempdir().unwrap();
        let event = |at: &str| {
            let rest = "\"event\":\"refused\",\"times\":1,\"name\":\"\",\"side\":null,\"transport\":\"\",\"remote\":\"\",\"peer\":\"\",\"code\":\"\",\"message\":\"\",\"expected\":\"\",\"came\":\"\"";
            format!("{{\"at\":\"{at}\",{rest}}}\n").into_bytes()
        };
        let (first, second, third) = ("2026-11-22T14:03:10Z", "2026-11-22T14:03:20Z", "2026-11-22T14:03:30Z");
        let file = dir.path().join("audit.jsonl");
        std::fs::write(&file, [event(first), event(third), b"\xff\n".to_vec(), event(second)].concat())
            .unwrap();
        let mut report = Report { kept: 0, unreadable: 0, events: Vec::new() };
        assert!(report.read_file(&file).unwrap());
        report.keep_newest(2);
        let times: Vec<&str> = report.events.iter().map(|event| event.at.as_str()).collect();
        assert_eq!((times, report.kept, report.unreadable), (vec![third, second], 3, 1));
    }
}
