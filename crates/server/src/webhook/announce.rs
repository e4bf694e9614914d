//! Turns the alarms of successive looks at the cluster into messages.
//!
//! No clock, no network.

use std::collections::{BTreeMap, BTreeSet};

use certus_client::view::alarms::{Alarm, Ending, Kind, Severity};
use certus_pki::{UnixTime, defaults};
use certus_wire::v1;

use super::message::Sender;
use super::outbox::{active, push};

/// The most subjects of one kind that count as announced.
const ACTIVE_MAX: usize = 2_000;
/// An alarm has ended when it was absent for this many seconds, so that one that flickers is announced once.
const ENDS_AFTER_SECS: i64 = 10;

/// The fate of each subject whose announced alarm has vanished.
pub(super) type Endings = BTreeMap<(Kind, String), Ending>;

/// Returns the announced alarms that the status no longer has.
pub(super) fn vanished(outbox: &v1::WebhookOutbox, alarms: &[Alarm]) -> Vec<(Kind, String)> {
    let of_kind = |kind: Kind| {
        let of_kind = Vec::from_iter(alarms.iter().filter(|alarm| alarm.kind == kind));
        // A subject that a shortened list lacks may still have the alarm.
        let is_complete = of_kind.iter().all(|alarm| alarm.is_complete);
        let observed = BTreeSet::from_iter(of_kind.into_iter().flat_map(|alarm| &alarm.subjects));
        let announced = outbox.active.iter().filter(move |alarm| alarm.kind == kind.name() && is_complete);
        let gone =
            announced.flat_map(|alarm| &alarm.subjects).filter(move |subject| !observed.contains(subject));
        gone.map(move |subject| (kind, subject.clone()))
    };
    sent_kinds(alarms).flat_map(of_kind).collect()
}

fn sent_kinds(alarms: &[Alarm]) -> impl Iterator<Item = Kind> {
    // A manager without a quorum sees only a part of the cluster.
    let has_quorum = alarms.iter().all(|alarm| alarm.kind != Kind::NoQuorum);
    Kind::ALL
        .iter()
        .copied()
        .filter(move |kind| *kind != Kind::WebhookFails && (has_quorum || *kind == Kind::NoQuorum))
}

/// The times since which the observed alarms differ from the announced ones.
#[derive(Default)]
pub(super) struct Observations {
    differs_since: BTreeMap<(Change, String), UnixTime>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Change {
    Begin(Kind),
    /// The newest failure decides the kind of a route's alarm, so two causes may take turns.
    BeginOfRoute,
    End(Kind),
}

impl Observations {
    /// Adds the messages for the alarms that have begun or ended, and for the critical ones that last.
    pub(super) fn update(
        &mut self,
        outbox: &mut v1::WebhookOutbox,
        alarms: &[Alarm],
        endings: &Endings,
        sender: &Sender<'_>,
    ) {
        let (earlier, now) = (std::mem::take(&mut self.differs_since), sender.now);
        for kind in sent_kinds(alarms) {
            let mut has_lasted = |change: Change, subject: &String, secs: i64| {
                let key = (change, subject.clone());
                let since = earlier.get(&key).copied().unwrap_or(now).min(now);
                let has_lasted = now.secs_since(since) >= secs;
                self.differs_since.extend((!has_lasted).then_some((key, since)));
                has_lasted
            };
            let of_kind = Vec::from_iter(alarms.iter().filter(|alarm| alarm.kind == kind));
            let observed =
                BTreeSet::from_iter(of_kind.iter().flat_map(|alarm| alarm.subjects.iter().cloned()));
            let state = active(outbox, kind.name());
            let mut announced = BTreeSet::from_iter(state.subjects.drain(..));
            let lasting = Vec::from_iter(observed.intersection(&announced).cloned());
            let begin = if Kind::ROUTES.contains(&kind) { Change::BeginOfRoute } else { Change::Begin(kind) };
            let new = observed
                .difference(&announced)
                .filter(|one| has_lasted(begin, one, kind.hold().secs().into()));
            let begun = Vec::from_iter(new.take(ACTIVE_MAX.saturating_sub(announced.len())).cloned());
            let mut ended: BTreeMap<Ending, Vec<String>> = BTreeMap::new();
            for ((_, subject), ending) in
                endings.iter().filter(|((own, _), ending)| *own == kind && **ending != Ending::Pending)
            {
                if has_lasted(Change::End(kind), subject, ENDS_AFTER_SECS) && announced.remove(subject) {
                    ended.entry(*ending).or_default().push(subject.clone());
                }
            }
            announced.extend(begun.iter().cloned());
            state.subjects = Vec::from_iter(announced);

            let alarm_of = |subjects: &[String]| {
                of_kind.iter().find(|alarm| alarm.subjects.iter().any(|one| subjects.contains(one)))
            };
            let is_critical = |alarm: &&&Alarm| alarm.severity == Severity::Critical;
            // A warning that has become critical is due at once.
            let is_due = now.secs().abs_diff(state.critical_at) >= u64::from(defaults::ALARM_REPEAT.secs());
            let repeated = alarm_of(&lasting).filter(is_critical).filter(|_| is_due);
            let is_first = lasting.is_empty() && alarm_of(&begun).filter(is_critical).is_some();
            state.critical_at = if repeated.is_some() || is_first { now.secs() } else { state.critical_at };
            let begin = alarm_of(&begun).map(|alarm| sender.begin(alarm, &begun));
            let repeat = repeated.map(|alarm| sender.repeat(alarm, &lasting));
            let ends = ended.iter().map(|(ending, subjects)| sender.end(kind, *ending, subjects));
            begin.into_iter().chain(repeat).chain(ends).for_each(|message| push(outbox, message));
        }
        outbox.active.retain(|alarm| !alarm.subjects.is_empty());
    }
}

#[cfg(test)]
#[path = "../../../client/src/view/alarms/every_kind.rs"]
mod every_kind;

#[cfg(test)]
mod tests {
    use certus_client::view::alarms;

    use super::*;

    const START: i64 = 1_000_000;

    #[test]
    fn every_alarm_is_sent_with_its_own_words() {
        for status in every_kind::statuses() {
            let (alarms, mut chat) = (alarms::of(&status), Chat::default());
            for secs in [0, 600] {
                let sender = Sender {
                    own: &"spiffe://prod/manager/m1".parse().unwrap(),
                    now: UnixTime::from_secs(status.now + secs),
                };
                chat.0.update(&mut chat.1, &alarms, &Endings::new(), &sender);
            }
            let bodies = chat.1.waiting.iter().map(|message| serde_json::from_str(&message.body).unwrap());
            let bodies: Vec<serde_json::Value> = bodies.collect();
            // A webhook that fails cannot say so.
            for Alarm { kind, diagnostic: why, .. } in
                alarms.iter().filter(|alarm| alarm.kind != Kind::WebhookFails)
            {
                let body = bodies
                    .iter()
                    .find(|body| body["alarm"] == kind.name())
                    .unwrap_or_else(|| panic!("{kind:?}"));
                assert_eq!([&body["message"], &body["hint"]], [&why.message, why.hint.as_ref().unwrap()]);
            }
        }
    }

    #[derive(Default)]
    struct Chat(Observations, v1::WebhookOutbox);

    impl Chat {
        /// Returns the new messages after a look at `status`, in which all vanished subjects have this fate.
        fn look(&mut self, secs: i64, status: v1::ClusterStatus, ending: Ending) -> String {
            let alarms = alarms::of(&v1::ClusterStatus { now: START + secs, ..status });
            let endings = vanished(&self.1, &alarms).into_iter().map(|one| (one, ending)).collect();
            let sender = Sender {
                own: &"spiffe://prod/manager/m1".parse().unwrap(),
                now: UnixTime::from_secs(START + secs),
            };
            self.0.update(&mut self.1, &alarms, &endings, &sender);
            let line = |message: v1::Notification| {
                let body: serde_json::Value = serde_json::from_str(&message.body).unwrap();
                let how = body.get("outcome").unwrap_or(&body["severity"]);
                format!("{} {how} {}", body["event"], body["subjects"])
                    .replace(['"', '[', ']'], "")
                    .trim()
                    .to_owned()
            };
            self.1.waiting.drain(..).map(line).collect::<Vec<_>>().join("; ")
        }
    }

    fn away(ids: &str) -> v1::ClusterStatus {
        let offline =
            ids.chars().map(|id| v1::Offline { node: format!("spiffe://prod/worker/{id}"), since: None });
        v1::ClusterStatus { offline: offline.collect(), ..Default::default() }
    }

    #[test]
    fn an_alarm_is_sent_once_for_each_subject_after_it_has_lasted() {
        let mut chat = Chat::default();
        for (secs, ids, expected) in [
            (0, "ab", ""),
            (10, "a", ""),
            (20, "ab", ""),
            (300, "ab", "begin warning a"),
            (320, "ab", "begin warning b"),
            (9_000, "ab", ""),
            (9_010, "b", ""),
            (9_015, "ab", ""),
            (9_020, "", ""),
            (9_030, "", "end resolved a,b"),
        ] {
            assert_eq!(chat.look(secs, away(ids), Ending::Resolved), expected, "at {secs}");
        }
    }

    #[test]
    fn a_route_that_is_refused_and_fails_in_turn_is_announced() {
        let mut chat = Chat::default();
        let told = [(0, 1108), (30, 3107), (60, 1108), (90, 3107)].map(|(secs, code)| {
            let why = Some(v1::Explanation { code, ..Default::default() });
            let last_failure = Some(v1::Failure { why, last_at: START + secs, ..Default::default() });
            let by_server = Some(v1::FlowEnd { failing: true, last_failure, ..Default::default() });
            let [caller, server] = ["web-*", "db-*"].map(|id| format!("spiffe://prod/worker/{id}"));
            let flows = vec![v1::Flow { caller, server, by_server, ..Default::default() }];
            let failing_routes = Some(v1::FlowList { flows, ..Default::default() });
            let status = v1::ClusterStatus { cluster: "prod".into(), failing_routes, ..Default::default() };
            chat.look(secs, status, Ending::Pending)
        });
        assert_eq!(told, ["", "", "begin warning web-* → db-*", ""]);
    }

    #[test]
    fn an_alarm_does_not_end_while_its_subject_is_worse() {
        let mut chat = Chat::default();
        for (secs, ids, ending, expected) in [
            (0, "a", Ending::Pending, ""),
            (300, "a", Ending::Pending, "begin warning a"),
            (305, "", Ending::Resolved, ""),
            (310, "", Ending::Pending, ""),
            (900, "", Ending::Pending, ""),
            (905, "", Ending::Withdrawn, ""),
            (915, "", Ending::Withdrawn, "end withdrawn a"),
        ] {
            assert_eq!(chat.look(secs, away(ids), ending), expected, "at {secs}");
        }
    }

    #[test]
    fn a_critical_alarm_is_repeated_and_a_warning_that_becomes_one_is_told() {
        let mut chat = Chat::default();
        let roots = vec![v1::Authority { not_after: START + 100, ..Default::default() }];
        let status = v1::ClusterStatus { roots, ..Default::default() };
        let told = [0, 99, 100, 3_699, 3_700].map(|secs| chat.look(secs, status.clone(), Ending::Resolved));
        assert_eq!(told, ["begin warning", "", "repeat critical", "", "repeat critical"]);
        let mut chat = Chat::default();
        let told = [200, 205, 3_800].map(|secs| chat.look(secs, status.clone(), Ending::Resolved));
        assert_eq!(told, ["begin critical", "", "repeat critical"]);
    }
}
