//! The messages that wait for the webhook: which is sent next, and how the outboxes of managers merge.
//!
//! No clock, no network.

use std::collections::BTreeSet;

use certus_pki::{Sha256, UnixTime};
use certus_wire::v1;

/// The most messages that wait. The oldest is dropped first.
const WAITING_MAX: usize = 100;
/// The seconds after which a refused message is sent again. They double up to the second value.
const RETRY_SECS: [i64; 2] = [5, 60];
/// A message that has failed for this many seconds is dropped.
const GIVEN_UP_SECS: i64 = 86_400;
/// The longest pause that a receiver can ask for.
const PAUSE_SECS_MAX: i64 = 600;

/// The messages that a failure says something about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scope {
    /// The receiver has answered, and may take the next one.
    Message,
    /// It has not answered, or wants no message for this many seconds.
    All(i64),
}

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
    one.generation = one.generation.max(other.generation);
    let includes = |one: &v1::WebhookOutbox, other: &v1::WebhookOutbox| {
        other.changes.iter().all(|(manager, count)| one.changes.get(manager) >= Some(count))
    };
    if includes(&one, &other) {
        return one;
    }
    if includes(&other, &one) {
        return v1::WebhookOutbox { generation: one.generation, ..other };
    }
    for (manager, count) in other.changes {
        let known = one.changes.entry(manager).or_default();
        *known = count.max(*known);
    }
    for alarm in other.active {
        let known = active(&mut one, &alarm.kind);
        known.subjects = Vec::from_iter(BTreeSet::from_iter(known.subjects.drain(..).chain(alarm.subjects)));
        known.critical_at = known.critical_at.max(alarm.critical_at);
    }
    for message in other.waiting {
        if one.waiting.iter().all(|known| known.id != message.id) {
            push(&mut one, message);
        }
    }
    one
}

/// Returns the announced subjects of the alarm `kind`.
pub(super) fn active<'a>(outbox: &'a mut v1::WebhookOutbox, kind: &str) -> &'a mut v1::ActiveAlarm {
    let at = outbox.active.partition_point(|alarm| *alarm.kind < *kind);
    if outbox.active.get(at).is_none_or(|alarm| alarm.kind != kind) {
        outbox.active.insert(at, v1::ActiveAlarm { kind: kind.to_owned(), ..Default::default() });
    }
    &mut outbox.active[at]
}

pub(super) fn push(outbox: &mut v1::WebhookOutbox, message: v1::Notification) {
    outbox.waiting.push(message);
    if outbox.waiting.len() > WAITING_MAX {
        drop_message(outbox, 0, &[]);
    }
}

/// Returns the message to send, other than those `tried` in this round: the oldest new one, or else the one that has
/// waited longest for its next attempt. An earlier message about the same subject is offered first.
pub(super) fn next<'a>(
    outbox: &'a v1::WebhookOutbox,
    tried: &[String],
    now: UnixTime,
) -> Option<&'a v1::Notification> {
    // A time that is far ahead comes from a wrong clock.
    let has_come = |time: i64| !(1..=PAUSE_SECS_MAX).contains(&time.saturating_sub(now.secs()));
    let left = || outbox.waiting.iter().filter(|message| !tried.contains(&message.id));
    let due = left().filter(|message| has_come(message.retry_at)).min_by_key(|message| message.retry_at)?;
    left()
        .find(|message| message.id == due.id || is_related(message, due))
        .filter(|_| has_come(outbox.paused_until))
}

/// Removes a message that the receiver has taken, and the earlier ones that would contradict it.
pub(super) fn delivered(outbox: &mut v1::WebhookOutbox, message: &v1::Notification, now: UnixTime) {
    outbox.delivered_at = now.secs();
    let Some(at) = outbox.waiting.iter().position(|known| known.id == message.id) else { return };
    outbox.waiting.remove(at);
    for earlier in (0..at).rev() {
        if is_related(&outbox.waiting[earlier], message) {
            drop_message(outbox, earlier, &message.subjects);
        }
    }
}

/// Records that a message was not delivered.
pub(super) fn failed(
    outbox: &mut v1::WebhookOutbox,
    message: &v1::Notification,
    scope: Scope,
    now: UnixTime,
) {
    let Some(at) = outbox.waiting.iter().position(|known| known.id == message.id) else { return };
    let (message, now) = (&mut outbox.waiting[at], now.secs());
    let pause = match scope {
        Scope::Message => (RETRY_SECS[0] << message.failures.min(8)).min(RETRY_SECS[1]),
        Scope::All(pause) => {
            outbox.paused_until = now + pause.clamp(0, PAUSE_SECS_MAX);
            0
        }
    };
    message.failed_at = if message.failures == 0 { now } else { message.failed_at };
    message.failures = message.failures.saturating_add(1);
    message.retry_at = now + pause;
    if scope == Scope::Message && now - message.failed_at >= GIVEN_UP_SECS {
        drop_message(outbox, at, &[]);
    }
}

fn is_related(one: &v1::Notification, other: &v1::Notification) -> bool {
    one.kind == other.kind && one.subjects.iter().any(|subject| other.subjects.contains(subject))
}

/// Drops a message that was not delivered. Its subjects, except for those `told` since, are announced anew.
fn drop_message(outbox: &mut v1::WebhookOutbox, at: usize, told: &[String]) {
    let message = outbox.waiting.remove(at);
    let later = &outbox.waiting[at..];
    let is_outdated = |subject: &String| {
        told.contains(subject)
            || later.iter().any(|one| one.kind == message.kind && one.subjects.contains(subject))
    };
    let untold = Vec::from_iter(message.subjects.iter().filter(|subject| !is_outdated(subject)).cloned());
    let subjects = &mut active(outbox, &message.kind).subjects;
    subjects.retain(|subject| !untold.contains(subject));
    if message.is_end {
        subjects.extend(untold);
        subjects.sort();
    }
    outbox.active.retain(|alarm| !alarm.subjects.is_empty());
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns an outbox with the messages `+a`, which begins an alarm for `a`, and `-a`, which ends it.
    fn waiting(messages: &[&str]) -> v1::WebhookOutbox {
        let mut outbox = v1::WebhookOutbox::default();
        for id in messages {
            let (is_end, subjects) = (id.starts_with('-'), Vec::from_iter(id[1..].chars().map(String::from)));
            let announced = &mut active(&mut outbox, "k").subjects;
            announced.retain(|subject| !subjects.contains(subject));
            announced.extend(subjects.iter().filter(|_| !is_end).cloned());
            push(
                &mut outbox,
                v1::Notification {
                    id: (*id).into(),
                    kind: "k".into(),
                    subjects,
                    is_end,
                    ..Default::default()
                },
            );
        }
        outbox
    }

    /// Offers all that is due to a receiver that refuses `refused`. Returns what was offered.
    fn round(outbox: &mut v1::WebhookOutbox, secs: i64, refused: &[&str]) -> String {
        let (now, mut tried) = (UnixTime::from_secs(secs), Vec::new());
        while let Some(message) = next(outbox, &tried, now).cloned() {
            match refused.contains(&&*message.id) {
                true => failed(outbox, &message, Scope::Message, now),
                false => delivered(outbox, &message, now),
            }
            tried.push(message.id);
        }
        tried.join(" ")
    }

    #[test]
    fn a_refused_message_holds_up_no_other_and_is_tried_again() {
        let mut outbox = waiting(&["+a", "+b"]);
        let offered = [1, 5, 6, 15, 16].map(|secs| round(&mut outbox, secs, &["+a"]));
        assert_eq!(offered, ["+a +b", "", "+a", "", "+a"]);
        round(&mut outbox, 1 + GIVEN_UP_SECS, &["+a"]);
        assert!(outbox.waiting.is_empty() && outbox.active[0].subjects == ["b"], "`a` is announced anew");
    }

    #[test]
    fn no_beginning_arrives_after_its_end() {
        let mut outbox = waiting(&["+a", "-a"]);
        assert_eq!([round(&mut outbox, 1, &["+a", "-a"]), round(&mut outbox, 9, &[])], ["+a -a", "+a -a"]);
        let mut outbox = waiting(&["+ab", "-a"]);
        assert_eq!([round(&mut outbox, 1, &["+ab"]), round(&mut outbox, 99, &[])], ["+ab -a", ""]);
        assert!(outbox.active.is_empty(), "`b` is announced anew");
    }

    #[test]
    fn a_receiver_gets_the_pause_that_it_asks_for() {
        let mut outbox = waiting(&["+a", "+b"]);
        let first = outbox.waiting[0].clone();
        failed(&mut outbox, &first, Scope::All(30), UnixTime::from_secs(1));
        assert_eq!([30, 31].map(|secs| round(&mut outbox, secs, &[])), ["", "+b +a"]);
    }

    #[test]
    fn outboxes_that_changed_apart_keep_the_alarms_of_both() {
        let outbox = |changes: &[(&str, u64)], kinds: &[&str]| v1::WebhookOutbox {
            changes: changes.iter().map(|(manager, count)| ((*manager).to_owned(), *count)).collect(),
            active: kinds
                .iter()
                .map(|kind| v1::ActiveAlarm {
                    kind: (*kind).into(),
                    subjects: vec![String::new()],
                    critical_at: 0,
                })
                .collect(),
            ..Default::default()
        };
        let (old, new) = (outbox(&[("m1", 1)], &["a"]), outbox(&[("m1", 1), ("m2", 1)], &["b"]));
        assert_eq!([merge(old.clone(), new.clone()), merge(new.clone(), old)], [new.clone(), new.clone()]);
        assert_eq!(merge(outbox(&[("m1", 2)], &["c"]), new), outbox(&[("m1", 2), ("m2", 1)], &["b", "c"]));
    }
}
