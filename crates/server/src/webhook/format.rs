//! The forms of a message: plain JSON, or what a chat service takes.

use hyper::Uri;
use serde_json::{Value, json};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Format {
    Json,
    Slack,
    Teams,
    GoogleChat,
}

impl Format {
    pub(super) const ALL: [Format; 4] = [Format::Json, Format::Slack, Format::Teams, Format::GoogleChat];

    /// Returns the value of `--notify-format`.
    pub(super) const fn name(self) -> &'static str {
        match self {
            Format::Json => "json",
            Format::Slack => "slack",
            Format::Teams => "teams",
            Format::GoogleChat => "google-chat",
        }
    }

    pub(super) fn named(name: &str) -> Option<Format> {
        Format::ALL.into_iter().find(|format| format.name() == name)
    }

    /// Returns the form that the service at `url` takes.
    pub(super) fn of_url(url: &Uri) -> Format {
        let host = url.host().unwrap_or_default().to_ascii_lowercase();
        match host.as_str() {
            "hooks.slack.com" | "hooks.slack-gov.com" if url.path().starts_with("/services/") => {
                Format::Slack
            }
            "chat.googleapis.com" => Format::GoogleChat,
            _ if host.ends_with(".api.powerplatform.com") || host.ends_with(".webhook.office.com") => {
                Format::Teams
            }
            _ => Format::Json,
        }
    }

    pub(super) fn is_chat(self) -> bool {
        self != Format::Json
    }

    /// Converts the plain JSON of a message.
    pub(super) fn body(self, plain: &str) -> String {
        let fields: Value = serde_json::from_str(plain).unwrap_or_default();
        let text = fields["text"].as_str().unwrap_or_default();
        match self {
            Format::Json => return plain.to_owned(),
            Format::Slack => json!({ "text": text.replace('&', "&amp;"), "unfurl_links": false }),
            // It refuses a message with any field that it does not know.
            Format::GoogleChat => json!({ "text": text }),
            // The workflow that Teams offers posts each attachment, and fails without one after it has answered 202.
            Format::Teams => {
                let color = match (fields["severity"].as_str(), fields["outcome"].as_str()) {
                    (Some("critical"), _) => "Attention",
                    (Some("warning"), _) => "Warning",
                    (_, Some("resolved")) => "Good",
                    _ => "Default",
                };
                // A TextRun is not read as Markdown.
                let run = json!({ "type": "TextRun", "text": text, "color": color });
                let card = json!({ "type": "AdaptiveCard", "version": "1.2", "body": [{ "type": "RichTextBlock", "inlines": [run] }] });
                let attachment = json!({ "contentType": "application/vnd.microsoft.card.adaptive", "content": card });
                json!({ "type": "message", "attachments": [attachment] })
            }
        }
        .to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_host_chooses_the_form() {
        for (url, format) in [
            ("https://hooks.slack.com/services/T/B/x", Format::Slack),
            ("https://hooks.slack.com/triggers/T/1/x", Format::Json),
            ("https://chat.googleapis.com/v1/spaces/A/messages?key=k", Format::GoogleChat),
            ("https://default0.1.environment.api.powerplatform.com:443/powerautomate/x", Format::Teams),
            ("https://example.com/hooks.slack.com", Format::Json),
        ] {
            assert_eq!(Format::of_url(&url.parse().unwrap()), format, "{url}");
        }
    }
}
