//! Terminal output: results to standard output, messages to standard error.
//!
//! Nothing else in this program writes to either. Colour never carries meaning alone.
//!
//! Untrusted text is escaped here, so commands pass values as they are. A line break is layout in `result`,
//! `info` and `report_document`. Everywhere else it is escaped if a value has it.

mod list;
mod misplaced;
mod text;

use std::fmt::Write as _;
use std::fs::{File, Permissions};
use std::io::{IsTerminal, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::sync::atomic::{AtomicBool, Ordering};

use certus_pki::{Diagnostic, ErrorCode, error_code, escape};
use serde::Serialize;

use crate::args::LogForm;
pub use certus_client::view::format::{count, thousands};

pub use list::Listing;
pub use misplaced::{find_secrets, without_secrets};

/// The output settings of this run.
#[derive(Clone, Copy)]
pub struct Terminal {
    json: bool,
    /// True if log lines are JSON. All other output to standard error is JSON then, too.
    json_log: bool,
    colour: bool,
    /// True if the result names arguments that could not be read, as errors do.
    has_errors_in_result: bool,
}

/// How a command ended, unless it failed with an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    /// Done.
    Done,
    /// A check found problems and printed them.
    Problems,
    /// Some requested objects could not be read; the others were printed, with the reasons.
    Failed,
}

impl Exit {
    /// Returns the exit code.
    pub const fn number(self) -> u8 {
        match self {
            Exit::Done => 0,
            Exit::Problems => 3,
            Exit::Failed => 1,
        }
    }

    /// Returns the exit code of an error: 2 if the command or the configuration is wrong, so that callers do
    /// not retry, else 1.
    pub fn failure(code: ErrorCode) -> u8 {
        if matches!(code, error_code::USAGE | error_code::CONFIGURATION) { 2 } else { 1 }
    }

    /// Returns the exit code for a service manager: 4 if only an operator can help, so that the service is
    /// not restarted again and again.
    pub fn service_failure(diagnostic: &Diagnostic) -> u8 {
        if NEEDS_OPERATOR.contains(&diagnostic.code) { 4 } else { Exit::failure(diagnostic.code) }
    }
}

/// Errors that neither time nor a restart repairs. Errors of the clock, the disk and the network may pass.
const NEEDS_OPERATOR: [ErrorCode; 13] = [
    error_code::FORMER_MANAGER,
    error_code::REVOKED,
    error_code::TOKEN_EXPIRED,
    error_code::TOKEN_USED_UP,
    error_code::TOKEN_WRONG_ROLE,
    error_code::ID_IN_USE,
    error_code::TOKEN_REVOKED,
    error_code::TOKEN_WRONG_ID,
    error_code::NOT_A_TOKEN,
    error_code::NOT_ENROLLED,
    error_code::REMOVED,
    error_code::NO_MANAGER_DATA,
    error_code::NEWER_FORMAT,
];

impl Terminal {
    /// Creates the output of a command, with results as JSON or as text.
    pub fn new(json: bool) -> Terminal {
        let wanted = std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());
        let colour = wanted && std::io::stderr().is_terminal();
        Terminal { json, json_log: false, colour, has_errors_in_result: false }
    }

    /// Sets the format of log lines. If it is JSON, all output to standard error is JSON.
    pub fn with_log_format(self, log: LogForm) -> Terminal {
        Terminal { json_log: log == LogForm::Json, ..self }
    }

    /// Hides misplaced secrets in results too, for commands that list unreadable arguments there.
    pub fn with_errors_in_result(self, has_errors_in_result: bool) -> Terminal {
        Terminal { has_errors_in_result, ..self }
    }

    /// Returns whether results and errors are JSON.
    pub const fn json(self) -> bool {
        self.json
    }

    /// Returns whether the user can answer a prompt.
    pub fn can_ask(self) -> bool {
        std::io::stdin().is_terminal() && std::io::stderr().is_terminal()
    }

    /// Returns true with `--json`.
    pub fn is_json(self) -> bool {
        self.json
    }

    /// Prints a result as text.
    pub fn result(self, text: &str) {
        self.write_result(&(text::lines(text) + "\n"));
    }

    /// Prints a result as one JSON document.
    pub fn data<T: Serialize>(self, value: &T) {
        self.document(serde_json::to_string_pretty(value));
    }

    fn document(self, json: serde_json::Result<String>) {
        match json {
            Ok(text) => _ = self.write_json(&(text + "\n")),
            Err(error) => to_stderr(&format!("error: the result is not JSON: {error}")),
        }
    }

    /// Prints a result as JSON if requested, else as text. `value` must have every untrusted text that `text`
    /// shows outside a table.
    pub fn report<T: Serialize>(self, value: &T, text: impl FnOnce() -> String) {
        let json = serde_json::to_string_pretty(value);
        if self.json {
            return self.document(json);
        }
        self.result(&text::with_values_on_one_line(&text(), &json.unwrap_or_default()));
    }

    /// Prints like [`Terminal::report`] a text with multi-line values that Certus made, such as PEM.
    pub fn report_document<T: Serialize>(self, value: &T, text: impl FnOnce() -> String) {
        if self.json { self.data(value) } else { self.result(&text()) }
    }

    /// Prints like [`Terminal::report_document`] a result that must arrive, so a closed pipe is an error too.
    pub fn hand_over<T: Serialize>(self, value: &T, text: &str) -> Result<(), Diagnostic> {
        match self.try_report(value, text)? {
            true => Ok(()),
            false => Err(Diagnostic::new(error_code::FILE, "the reader has closed standard output")),
        }
    }

    /// The same, but returns false for a closed pipe.
    pub fn try_report<T: Serialize>(self, value: &T, text: &str) -> Result<bool, Diagnostic> {
        let data = || serde_json::to_string_pretty(value).unwrap_or_default();
        let line = if self.json { escape::json(&data()).into_owned() } else { text::lines(text) };
        to_stdout(format!("{line}\n").as_bytes())
    }

    /// Prints one JSON object on a line of its own, for output without an end. Returns whether it was written.
    pub fn line<T: Serialize>(self, value: &T) -> bool {
        self.write_json(&(serde_json::to_string(value).unwrap_or_default() + "\n"))
    }

    /// Prints the facts of a daemon that has started. The daemon continues if they cannot be written.
    pub fn announce<T: Serialize>(self, value: &T, text: &str) {
        let _ = self.hand_over(value, text);
    }

    /// Writes the content of a file to standard output.
    pub fn bytes(self, content: &[u8]) -> Result<(), Diagnostic> {
        to_stdout(content).map(drop)
    }

    /// Prepares standard output for a secret. A shell creates the file behind `>` with its umask, so a regular file loses the
    /// permissions of its group and of others.
    ///
    /// # Errors
    /// Every user can read the file, and its mode cannot be changed.
    pub fn keep_private(self) -> Result<(), Diagnostic> {
        let Ok(file) = std::io::stdout().as_fd().try_clone_to_owned().map(File::from) else { return Ok(()) };
        let mode = || file.metadata().ok().filter(std::fs::Metadata::is_file).map(|meta| meta.mode() & 0o777);
        if let Some(open) = mode().filter(|mode| mode & 0o077 != 0) {
            // The result is read back, because some file systems ignore the call.
            let _ = file.set_permissions(Permissions::from_mode(open & 0o700));
        }
        let Some(open) = mode().filter(|mode| mode & 0o004 != 0) else { return Ok(()) };
        let message = "the output has a secret, and goes to a file that every user can read";
        Err(Diagnostic::new(error_code::FILE_MODE, message)
            .compared("mode 0600", format!("mode {open:04o}, which this user cannot change"))
            .hint(
                "run `chmod 600 FILE`, and repeat the command; on a disk without modes, use `| cat > FILE`",
            ))
    }

    fn write_json(self, json: &str) -> bool {
        self.write_result(&escape::json(json))
    }

    /// Writes a part of a result. The first error is printed at once, and the command then ends as a failure,
    /// because a lost result such as a token cannot be recovered. Returns false if no reader is left.
    fn write_result(self, text: &str) -> bool {
        let hidden = self.has_errors_in_result.then(|| without_secrets(text));
        to_stdout(hidden.as_deref().unwrap_or(text).as_bytes()).unwrap_or_else(|diagnostic| {
            if !OUTPUT_FAILED.swap(true, Ordering::Relaxed) {
                self.error(&diagnostic);
            }
            false
        })
    }

    /// Prints a message for the user.
    pub fn info(self, text: &str) {
        if self.json_log {
            let words: Vec<&str> = text.split_whitespace().collect();
            to_stderr(&log_line("INFO", &words.join(" "), None));
        } else {
            to_stderr(&text::lines(text));
        }
    }

    /// Shows the progress of long work on one line, which the next call replaces. Prints nothing without a
    /// terminal.
    pub fn progress(self, text: &str) {
        let mut out = std::io::stderr().lock();
        if !self.json && out.is_terminal() {
            let _ = write!(out, "\r\u{1b}[K{}", escape::line(text));
            let _ = out.flush();
        }
    }

    /// Prints a message that needs attention.
    pub fn note(self, text: &str) {
        if self.json_log {
            return to_stderr(&log_line("WARN", text, None));
        }
        to_stderr(&format!("{} {}", self.coloured("note", YELLOW), escape::line(text)));
    }

    /// Prints a diagnostic about something that works but needs attention.
    pub fn warning(self, diagnostic: &Diagnostic) {
        if self.json_log {
            return to_stderr(&log_line("WARN", &diagnostic.message, Some(diagnostic)));
        }
        to_stderr(&self.format_diagnostic("warning", YELLOW, diagnostic));
    }

    /// Prints an error with its facts and hint.
    pub fn error(self, diagnostic: &Diagnostic) {
        if self.json {
            to_stderr(&escape::json(&error_json(diagnostic).to_string()));
        } else if self.json_log {
            to_stderr(&log_line("ERROR", &diagnostic.message, Some(diagnostic)));
        } else {
            to_stderr(&self.error_text(diagnostic));
        }
    }

    fn error_text(self, diagnostic: &Diagnostic) -> String {
        self.format_diagnostic("error", RED, diagnostic)
    }

    fn format_diagnostic(self, word: &str, colour: &str, diagnostic: &Diagnostic) -> String {
        let message = escape::line(&diagnostic.message);
        let mut text = format!("{} {}: {message}", self.coloured(word, colour), diagnostic.code);
        let hint = diagnostic.hint.iter().map(|hint| ("hint", hint.as_str()));
        let facts = diagnostic.facts.iter().map(|(label, value)| (shown_label(label), value.as_str()));
        for (label, value) in facts.chain(hint).filter(|(_, value)| !value.is_empty()) {
            let _ = write!(text, "\n  {:<10}  {}", escape::line(label), escape::line(value));
        }
        text
    }

    fn coloured(self, word: &str, colour: &str) -> String {
        if self.colour { format!("\u{1b}[{colour}m{word}\u{1b}[0m") } else { word.to_owned() }
    }
}

/// Returns the label of a fact for people. JSON keeps the released labels.
pub fn shown_label(label: &str) -> &str {
    match label {
        "came" => "actual",
        "meant" => "try",
        "it says" => "text",
        other => other,
    }
}

const RED: &str = "1;31";
const YELLOW: &str = "1;33";

/// Returns a diagnostic as `{"error": {"code", "message", "facts": [{"label", "value"}], "hint"}}`.
fn error_json(diagnostic: &Diagnostic) -> serde_json::Value {
    let fact = |(label, value): &(String, String)| serde_json::json!({ "label": label, "value": value });
    serde_json::json!({ "error": {
        "code": diagnostic.code.to_string(),
        "message": diagnostic.message,
        "facts": diagnostic.facts.iter().map(fact).collect::<Vec<_>>(),
        "hint": diagnostic.hint,
    }})
}

/// Returns a line in the format of the JSON log, with the facts of a diagnostic by their labels.
fn log_line(level: &str, message: &str, diagnostic: Option<&Diagnostic>) -> String {
    let mut line = serde_json::json!({
        "timestamp": format!("{:.6}", jiff::Timestamp::now()),
        "level": level,
        "message": message,
        "target": "certus",
    });
    if let Some(diagnostic) = diagnostic {
        let facts = diagnostic.facts.iter().map(|(label, value)| (label.clone(), value.clone().into()));
        line["code"] = diagnostic.code.to_string().into();
        line["facts"] = serde_json::Value::Object(facts.collect());
        line["hint"] = diagnostic.hint.clone().into();
    }
    escape::json(&line.to_string()).into_owned()
}

/// Formats rows under headings, with two blanks between columns.
pub fn table(headings: &[&str], rows: impl IntoIterator<Item = Vec<String>>) -> String {
    let mut table = comfy_table::Table::new();
    table.load_style(comfy_table::presets::NOTHING);
    table.set_content_arrangement(comfy_table::ContentArrangement::Disabled);
    table.set_header(headings.to_vec());
    for row in rows {
        table.add_row(cells(&row));
    }
    for column in table.column_iter_mut() {
        column.set_padding((0, 2));
    }
    table.lines().map(|line| line.trim_end().to_owned()).collect::<Vec<_>>().join("\n")
}

/// Escapes the cells of a row, before their widths are measured.
pub fn cells(row: &[String]) -> Vec<String> {
    row.iter().map(|cell| escape::line(cell).into_owned()).collect()
}

/// Returns whether a result could not be written.
pub fn output_failed() -> bool {
    OUTPUT_FAILED.load(Ordering::Relaxed)
}

static OUTPUT_FAILED: AtomicBool = AtomicBool::new(false);

/// Writes to standard output. Returns false if the reader has closed it (`| head`), which is not an error.
fn to_stdout(content: &[u8]) -> Result<bool, Diagnostic> {
    let mut out = std::io::stdout().lock();
    match out.write_all(content).and_then(|()| out.flush()) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => Ok(false),
        Err(error) => Err(Diagnostic::new(error_code::FILE, "cannot write to standard output")
            .fact("the system says", &error)
            .hint("only the output is lost: what the command has changed stays changed. Check the result before you repeat it")),
    }
}

fn to_stderr(text: &str) {
    let _ = writeln!(std::io::stderr().lock(), "{}", without_secrets(text));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_show_their_facts_aligned() {
        let diagnostic = Diagnostic::new(error_code::TOKEN_EXPIRED, "the token expired 3 h ago")
            .fact("now", "2026-11-22 14:03:10Z")
            .hint("certus token create");
        let text = Terminal { colour: false, ..Terminal::new(false) }.error_text(&diagnostic);
        let expected = "error CT-2103: the token expired 3 h ago\n  now         2026-11-22 14:03:10Z\n  hint        certus token create";
        assert_eq!(text, expected);
        assert_eq!(error_json(&diagnostic)["error"]["code"], "CT-2103");
    }

    #[test]
    fn a_service_exits_with_4_if_only_an_operator_can_help() {
        let of = |code: ErrorCode| Exit::service_failure(&Diagnostic::new(code, ""));
        let codes = [error_code::REMOVED, error_code::OWN_CERTIFICATE, error_code::UNREACHABLE];
        assert_eq!(codes.map(of), [4, 1, 1]);
        assert_eq!(of(error_code::CONFIGURATION), 2);
    }

    #[test]
    fn tables_are_plain() {
        let rows = [vec!["a".into(), "worker".into()], vec!["long-name".into(), "x".into()]];
        assert_eq!(table(&["NODE", "ROLE"], rows), "NODE       ROLE\na          worker\nlong-name  x");
    }

    #[test]
    fn numbers_are_readable() {
        assert_eq!([thousands(7), thousands(4212), thousands(1_234_567)], ["7", "4,212", "1,234,567"]);
        assert_eq!([count(1, "node"), count(0, "node")], ["1 node", "0 nodes"]);
    }
}
