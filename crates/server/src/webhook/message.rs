//! The messages of the webhook, as JSON.

use certus_client::view::alarms::{Alarm, Ending, Kind, named};
use certus_pki::{Sha256, SpiffeId, UnixTime, escape};
use certus_wire::v1;
use serde_json::{Value, json};

/// The most subjects that a message lists.
const LISTED_MAX: usize = 100;
/// The longest text. Google Chat takes 4,096 characters, and Slack cuts at 4,000.
const TEXT_CHARS_MAX: usize = 3_000;

/// The manager that sends, and its time.
pub(super) struct Sender<'a> {
    pub(super) own: &'a SpiffeId,
    pub(super) now: UnixTime,
}

impl Sender<'_> {
    /// Returns the message that is sent when the webhook is set.
    pub(super) fn test(&self) -> v1::Notification {
        self.message(json!({ "event": "test" }), "the alarms of this cluster arrive here", &[])
    }

    /// Returns the message after a restore or a recovery. `open` has the alarms that this manager knows as announced.
    pub(super) fn restored(&self, open: &[v1::ActiveAlarm]) -> v1::Notification {
        let open = Vec::from_iter(open.iter().map(|alarm| &alarm.kind));
        let text = "the cluster was restored or recovered, so earlier alarms may never be reported as ended. `certus cluster status` shows the active ones";
        self.message(json!({ "event": "restored", "open": open }), text, &[])
    }

    pub(super) fn begin(&self, alarm: &Alarm, subjects: &[String]) -> v1::Notification {
        self.of_alarm("begin", "", alarm, subjects)
    }

    pub(super) fn repeat(&self, alarm: &Alarm, subjects: &[String]) -> v1::Notification {
        self.of_alarm("repeat", ", still active", alarm, subjects)
    }

    pub(super) fn end(&self, kind: Kind, ending: Ending, subjects: &[String]) -> v1::Notification {
        let (outcome, word, more) = match ending {
            Ending::Resolved => ("resolved", "resolved", ""),
            Ending::Improved => ("improved", "ended", ", but another alarm about it is still active"),
            Ending::Withdrawn => ("withdrawn", "ended", ", by a revocation or a removal"),
            Ending::Over | Ending::Pending => ("over", "no longer reported", ""),
        };
        let text = format!("{word}: {}{}{more}", kind.title(), list(subjects));
        let message = self.message(
            json!({ "event": "end", "alarm": kind.name(), "outcome": outcome }),
            &text,
            subjects,
        );
        v1::Notification { kind: kind.name().to_owned(), is_end: true, ..message }
    }

    fn of_alarm(&self, event: &str, more: &str, alarm: &Alarm, subjects: &[String]) -> v1::Notification {
        let Alarm { kind, severity, diagnostic: why, .. } = alarm;
        let hint = why.hint.as_ref().map(|hint| format!(" Next: {hint}")).unwrap_or_default();
        let text = format!(
            "{}{more}: {}{}. {}: {}.{hint}",
            severity.name(),
            kind.title(),
            list(subjects),
            why.code,
            why.message
        );
        let fields = json!({
            "event": event,
            "alarm": kind.name(),
            "severity": severity.name(),
            "code": why.code.to_string(),
            "message": why.message,
            "hint": why.hint,
        });
        v1::Notification { kind: kind.name().to_owned(), ..self.message(fields, &text, subjects) }
    }

    fn message(&self, mut body: Value, text: &str, subjects: &[String]) -> v1::Notification {
        let named: Vec<&String> = subjects.iter().filter(|subject| !subject.is_empty()).collect();
        body["text"] =
            format!("Certus {}: {}", self.own.cluster, escape::shorten(&for_chat(text), TEXT_CHARS_MAX))
                .into();
        body["cluster"] = self.own.cluster.as_str().into();
        body["manager"] = self.own.id.as_str().into();
        body["at"] = self.now.to_string().into();
        body["count"] = named.len().into();
        body["subjects"] = json!(named[..named.len().min(LISTED_MAX)]);
        let body = escape::json(&body.to_string()).into_owned();
        let mut id = format!("msg_{}", Sha256::of(body.as_bytes()));
        id.truncate(36);
        v1::Notification { id, body, subjects: subjects.to_vec(), ..Default::default() }
    }
}

/// The subject of an alarm about the whole cluster is empty.
fn list(subjects: &[String]) -> String {
    if subjects.iter().all(String::is_empty) { String::new() } else { format!(" ({})", named(subjects)) }
}

/// Replaces the characters by which a node's text could mention people or disguise a link in a chat.
fn for_chat(text: &str) -> String {
    let inert = |c| match c {
        '<' => '‹',
        '>' => '›',
        '@' => '＠',
        '[' => '(',
        ']' => ')',
        other => other,
    };
    escape::line(text).chars().map(inert).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_of_others_mentions_nobody() {
        assert_eq!(for_chat("<!channel> @all [a](b)\n"), "‹!channel› ＠all (a)(b)\\n");
    }
}
