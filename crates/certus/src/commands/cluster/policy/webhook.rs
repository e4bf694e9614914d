//! The file of `--notify-file`, and the state of the webhook as text and as data. The URL is never shown.

use std::path::Path;

use certus_cli::files;
use certus_cli::output::format::{self, DiagnosticData};
use certus_cli::output::terminal::count;
use certus_pki::{Diagnostic, UnixTime, error_code};
use certus_wire::status::explanation_from_wire;
use certus_wire::v1;
use serde::Serialize;

/// The state without a webhook.
pub(super) const NONE: &str = "none; to set one: certus cluster set --notify-file FILE";

/// The state of the webhook, as data.
#[derive(Serialize)]
pub(crate) struct WebhookData {
    set_at: String,
    set_by: String,
    /// The form of its messages.
    format: String,
    /// When an alarm was last delivered.
    delivered_at: Option<String>,
    /// Why deliveries fail, and since when.
    fault: Option<DiagnosticData>,
    failing_since: Option<String>,
    /// The number of messages that wait.
    waiting: u32,
}

impl WebhookData {
    pub(crate) fn of(webhook: &v1::WebhookStatus) -> WebhookData {
        let fault = webhook.fault.clone().and_then(explanation_from_wire);
        WebhookData {
            set_at: format::rfc3339(webhook.set_at),
            set_by: webhook.by.clone(),
            format: format_of(webhook).to_owned(),
            delivered_at: (webhook.delivered_at > 0).then(|| format::rfc3339(webhook.delivered_at)),
            failing_since: fault.as_ref().map(|_| format::rfc3339(webhook.failing_since)),
            fault: fault.as_ref().map(DiagnosticData::from),
            waiting: webhook.waiting,
        }
    }
}

fn format_of(webhook: &v1::WebhookStatus) -> &str {
    if webhook.format.is_empty() { "json" } else { &webhook.format }
}

/// Formats the state on one line.
pub(crate) fn text(webhook: &v1::WebhookStatus, now: UnixTime) -> String {
    let ago = |secs| format::at(secs).relative_to(now);
    let state = match webhook.fault.clone().and_then(explanation_from_wire) {
        Some(why) => format!(
            "began to fail {}, with {} waiting: {why}",
            ago(webhook.failing_since),
            count(webhook.waiting.into(), "message")
        ),
        None if webhook.delivered_at > 0 => format!("last message {}", ago(webhook.delivered_at)),
        None => "no alarm so far".to_owned(),
    };
    format!(
        "{}, set {} by {}; {state}",
        format_of(webhook),
        ago(webhook.set_at),
        format::short_node(&webhook.by)
    )
}

/// Reads the URL, and the signing secret if one follows it.
pub(super) fn read(path: &Path) -> Result<v1::SetWebhookRequest, Diagnostic> {
    let hint = "write the URL into a file, or give it on standard input with `--notify-file -`";
    if path.to_string_lossy().contains("://") {
        let message = "the webhook's URL is never an argument: other users can see those";
        return Err(Diagnostic::new(error_code::USAGE, message).hint(hint));
    }
    let text = files::read_text_file(path)?;
    match text.split_whitespace().collect::<Vec<_>>()[..] {
        [url] => Ok(v1::SetWebhookRequest { url: url.to_owned(), ..Default::default() }),
        [url, secret] if text.trim().contains('\n') => Ok(v1::SetWebhookRequest {
            url: url.to_owned(),
            secret: secret.to_owned(),
            format: String::new(),
        }),
        ref words => {
            Err(Diagnostic::new(error_code::USAGE, "the file must have a URL, and at most a signing secret")
                .compared("one word on each of at most two lines", count(words.len() as u64, "word"))
                .hint(format!("{hint}; `--no-notify` removes the webhook")))
        }
    }
}
