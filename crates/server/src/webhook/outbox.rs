//! Turns the alarms of successive looks at the cluster into messages, and merges the outboxes of managers.
//!
//! No clock, no network.

use std::collections::{BTreeMap, BTreeSet};

use certus_client::view::alarms::{Alarm, Kind, named};
use certus_pki::{Sha256, SpiffeId, UnixTime, escape};
use certus_wire::v1;
use serde_json::json;

/// The most messages that wait. The oldest is dropped first.
const WAITING_MAX: usize = 100;
/// The most subjects of one kind that count as announced, and the most that a message lists.
const ACTIVE_MAX: usize = 2_000;
const LISTED_MAX: usize = 100;
/// An alarm has ended when it was absent for this many seconds, so that one that flickers is announced once.
const ENDS_AFTER_SECS: i64 = 10;

/// Returns the outbox of a new webhook.
pub(super) fn empty(record: &certus_ca::Webhook) -> v1::WebhookOutbox {
    let webhook = Sha256::of(&record.sealed).as_bytes().to_vec();
    v1::WebhookOutbox { set_at: record.set_at.secs(), webhook, ..Default::default() }
}

/// Returns false for the outbox of an earlier webhook. A new one is told of all alarms that last.
pub(super) fn is_for(outbox: &v1::WebhookOutbox, record: &certus_ca::Webhook) -> bool {
    outbox.webhook == Sha256::of(&record.sealed).as_bytes()
}

/// Returns the newer of two outboxes. If both have changed, as during a partition, the result has the alarms and
/// messages of both.
pub(super) fn merge(mut one: v1::WebhookOutbox, other: v1::WebhookOutbox) -> v1::WebhookOutbox {
    let includes = |one: &v1::WebhookOutbox, other: &v1::WebhookOutbox| {
        other.changes.iter().all(|(manager, count)| one.changes.get(manager) >= Some(count))
    };
    if includes(&one, &other) {
        return one;
    }
    if includes(&other, &one) {
        return other;
    }
    for (manager, count) in other.changes {
        let known = one.changes.entry(manager).or_default();
        *known = count.max(*known);
    }
    let mut active = active_of(&one);
    other.active.into_iter().for_each(|alarm| active.entry(alarm.kind).or_default().extend(alarm.subjects));
    set_active(&mut one, active);
    for message in other.waiting {
        if !one.waiting.contains(&message) {
            push(&mut one, message);
        }
    }
    one
}

/// The times since which the observed alarms differ from the announced ones.
#[derive(Default)]
pub(super) struct Observations {
    differs_since: BTreeMap<(Kind, String), UnixTime>,
}

impl Observations {
    /// Adds a message for each kind of alarm that has begun or ended for some subjects.
    pub(super) fn update(
        &mut self,
        outbox: &mut v1::WebhookOutbox,
        alarms: &[Alarm],
        own: &SpiffeId,
        now: UnixTime,
    ) {
        let earlier = std::mem::take(&mut self.differs_since);
        let mut active = active_of(outbox);
        // A manager without a quorum sees only a part of the cluster.
        let has_quorum = alarms.iter().all(|alarm| alarm.kind != Kind::NoQuorum);
        let is_sent = |kind: &Kind| *kind != Kind::WebhookFails && (has_quorum || *kind == Kind::NoQuorum);
        for kind in Kind::ALL.iter().copied().filter(is_sent) {
            let of_kind: Vec<&Alarm> = alarms.iter().filter(|alarm| alarm.kind == kind).collect();
            let observed: BTreeSet<String> =
                of_kind.iter().flat_map(|alarm| alarm.subjects.iter().cloned()).collect();
            let announced = active.entry(kind.name().to_owned()).or_default();
            let mut has_lasted = |subject: &&String, secs: i64| {
                let key = (kind, (*subject).clone());
                let since = earlier.get(&key).copied().unwrap_or(now);
                let has_lasted = now.secs_since(since) >= secs;
                self.differs_since.extend((!has_lasted).then_some((key, since)));
                has_lasted
            };
            let room = ACTIVE_MAX.saturating_sub(announced.len());
            let hold = i64::from(kind.hold().secs());
            let begun: Vec<String> = observed
                .difference(announced)
                .filter(|one| has_lasted(one, hold))
                .take(room)
                .cloned()
                .collect();
            // A subject that a shortened list lacks may still have the alarm.
            let is_complete = of_kind.iter().all(|alarm| alarm.is_complete);
            let ended: Vec<String> = announced
                .difference(&observed)
                .filter(|one| is_complete && has_lasted(one, ENDS_AFTER_SECS))
                .cloned()
                .collect();
            announced.retain(|subject| !ended.contains(subject));
            announced.extend(begun.iter().cloned());
            if let Some(alarm) =
                of_kind.iter().find(|alarm| alarm.subjects.iter().any(|one| begun.contains(one)))
            {
                push(outbox, began(alarm, &begun, own, now));
            }
            if !ended.is_empty() {
                let text = format!("resolved: {}{}", kind.title(), list(&ended));
                push(
                    outbox,
                    message(json!({ "event": "end", "alarm": kind.name() }), &text, &ended, own, now),
                );
            }
        }
        set_active(outbox, active);
    }
}

fn active_of(outbox: &v1::WebhookOutbox) -> BTreeMap<String, BTreeSet<String>> {
    outbox.active.iter().map(|alarm| (alarm.kind.clone(), alarm.subjects.iter().cloned().collect())).collect()
}

fn set_active(outbox: &mut v1::WebhookOutbox, active: BTreeMap<String, BTreeSet<String>>) {
    let active = active.into_iter().filter(|(_, subjects)| !subjects.is_empty());
    outbox.active = active
        .map(|(kind, subjects)| v1::ActiveAlarm { kind, subjects: subjects.into_iter().collect() })
        .collect();
}

fn push(outbox: &mut v1::WebhookOutbox, message: v1::Notification) {
    outbox.waiting.push(message);
    outbox.waiting.drain(..outbox.waiting.len().saturating_sub(WAITING_MAX));
}

fn began(alarm: &Alarm, subjects: &[String], own: &SpiffeId, now: UnixTime) -> v1::Notification {
    let why = &alarm.diagnostic;
    let hint = why.hint.as_ref().map(|hint| format!(" Next: {hint}")).unwrap_or_default();
    let text = format!(
        "{}: {}{}. {}: {}.{hint}",
        alarm.severity.name(),
        alarm.kind.title(),
        list(subjects),
        why.code,
        why.message
    );
    let fields = json!({
        "event": "begin",
        "alarm": alarm.kind.name(),
        "severity": alarm.severity.name(),
        "code": why.code.to_string(),
        "message": why.message,
        "hint": why.hint,
    });
    message(fields, &text, subjects, own, now)
}

/// Returns the message that is sent when the webhook is set.
pub(super) fn test_message(own: &SpiffeId, now: UnixTime) -> v1::Notification {
    message(json!({ "event": "test" }), "the alarms of this cluster arrive here", &[], own, now)
}

/// The subject of an alarm about the whole cluster is empty.
fn list(subjects: &[String]) -> String {
    if subjects.iter().all(String::is_empty) { String::new() } else { format!(" ({})", named(subjects)) }
}

fn message(
    mut body: serde_json::Value,
    text: &str,
    subjects: &[String],
    own: &SpiffeId,
    now: UnixTime,
) -> v1::Notification {
    let subjects: Vec<&String> = subjects.iter().filter(|subject| !subject.is_empty()).collect();
    body["text"] = format!("Certus {}: {}", own.cluster, for_chat(text)).into();
    body["cluster"] = own.cluster.as_str().into();
    body["manager"] = own.id.as_str().into();
    body["at"] = now.to_string().into();
    body["count"] = subjects.len().into();
    body["subjects"] = json!(subjects[..subjects.len().min(LISTED_MAX)]);
    let body = escape::json(&body.to_string()).into_owned();
    let mut id = format!("msg_{}", Sha256::of(body.as_bytes()));
    id.truncate(36);
    v1::Notification { id, body }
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
    use certus_client::view::alarms;

    use super::*;

    /// Looks at a cluster whose workers `away` are offline, and returns the new messages.
    fn look(
        observations: &mut Observations,
        outbox: &mut v1::WebhookOutbox,
        secs: i64,
        away: &[&str],
    ) -> Vec<String> {
        let offline =
            away.iter().map(|id| v1::Offline { node: format!("spiffe://prod/worker/{id}"), since: None });
        let status = v1::ClusterStatus { offline: offline.collect(), ..Default::default() };
        let own = "spiffe://prod/manager/m1".parse().unwrap();
        observations.update(outbox, &alarms::of(&status), &own, UnixTime::from_secs(secs));
        let line = |message: v1::Notification| {
            let body: serde_json::Value = serde_json::from_str(&message.body).unwrap();
            format!("{} {}", body["event"], body["subjects"]).replace(['"', '[', ']'], "")
        };
        outbox.waiting.drain(..).map(line).collect()
    }

    #[test]
    fn an_alarm_is_sent_once_for_each_subject_after_it_has_lasted() {
        let (mut observations, mut outbox) = Default::default();
        let mut look = |secs, away: &[&str]| look(&mut observations, &mut outbox, secs, away).join("; ");
        assert_eq!([look(0, &["a", "b"]), look(10, &["a"]), look(20, &["a", "b"])], ["", "", ""]);
        assert_eq!(
            [look(300, &["a", "b"]), look(320, &["a", "b"]), look(330, &["a", "b"])],
            ["begin a", "begin b", ""]
        );
        assert_eq!(
            [look(340, &["b"]), look(345, &["a", "b"]), look(350, &[]), look(360, &[])],
            ["", "", "", "end a,b"]
        );
    }

    #[test]
    fn outboxes_that_changed_apart_keep_the_alarms_of_both() {
        let outbox = |changes: &[(&str, u64)], kinds: &[&str]| v1::WebhookOutbox {
            changes: changes.iter().map(|(manager, count)| ((*manager).to_owned(), *count)).collect(),
            active: kinds
                .iter()
                .map(|kind| v1::ActiveAlarm { kind: (*kind).into(), subjects: vec![String::new()] })
                .collect(),
            ..Default::default()
        };
        let (old, new) = (outbox(&[("m1", 1)], &["a"]), outbox(&[("m1", 1), ("m2", 1)], &["b"]));
        assert_eq!([merge(old.clone(), new.clone()), merge(new.clone(), old)], [new.clone(), new.clone()]);
        assert_eq!(merge(outbox(&[("m1", 2)], &["c"]), new), outbox(&[("m1", 2), ("m2", 1)], &["b", "c"]));
    }

    #[test]
    fn text_of_others_mentions_nobody() {
        assert_eq!(for_chat("<!channel> @all [a](b)\n"), "‹!channel› ＠all (a)(b)\\n");
    }
}
