//! A worker's copy of the access rules of its services: enforced, stored, and ended by its own clock.

use std::time::Duration;

use certus_node_proxy::Access;
use certus_pki::{AccessRules, Epoch, UnixTime};
use certus_wire::access::rule_from_wire;
use certus_wire::v1;

use crate::member::kept_file::KeptFile;

/// The clock has whole seconds, so it is read this often in the last second of a rule.
const LAST_SECOND_PAUSE: Duration = Duration::from_millis(100);

pub(crate) struct KnownRules {
    /// The last accepted message of a manager.
    message: v1::AccessRules,
    rules: AccessRules,
    next_end: Option<UnixTime>,
    listeners: Access,
    file: KeptFile,
    /// The connections that new rules have cut, until the revision of those rules is reported.
    pub(crate) cut: usize,
}

impl KnownRules {
    /// Puts the rules in `file` in force.
    pub(crate) async fn load(listeners: Access, file: KeptFile, now: UnixTime) -> KnownRules {
        let message: v1::AccessRules = file.load().await;
        let mut known =
            KnownRules { rules: readable(&message), message, next_end: None, listeners, file, cut: 0 };
        known.enforce(now);
        known
    }

    /// Puts a manager's rules in force, unless they are older than the known ones. `epoch` is the node's own.
    pub(crate) async fn replace(&mut self, message: v1::AccessRules, epoch: Epoch, now: UnixTime) {
        let [known, offered] = [&self.message, &message].map(|one| certus_wire::epoch(one.version.as_ref()));
        if is_outdated(offered, known, epoch) {
            return;
        }
        // A worker that has never had a rule needs no file.
        self.file.is_outdated |=
            message != self.message && !(message.rules.is_empty() && self.message.rules.is_empty());
        let rules = readable(&message);
        self.message = message;
        if rules != self.rules {
            self.rules = rules;
            self.cut += self.enforce(now);
            tracing::info!(rules = self.rules.count(), cut = self.cut, "new access rules are in force");
        }
        self.file.save_or_remove(&self.message).await;
    }

    /// Ends the rules whose time is over, and repeats a failed write. Returns the time until the next call.
    pub(crate) async fn maintain(&mut self, now: UnixTime) -> Duration {
        if self.next_end.is_some_and(|end| end <= now) {
            let cut = self.enforce(now);
            tracing::info!(cut, "an access rule has ended");
        }
        self.file.save_or_remove(&self.message).await;
        let whole_seconds =
            |end: UnixTime| Duration::from_secs((end.secs_since(now) - 1).max(0).unsigned_abs());
        self.next_end.map_or(Duration::MAX, |end| whole_seconds(end).max(LAST_SECOND_PAUSE))
    }

    fn enforce(&mut self, now: UnixTime) -> usize {
        self.next_end = self.rules.next_end(now);
        self.listeners.set(&self.rules, now)
    }
}

/// A rule with a condition of a later version admits nobody here.
fn readable(message: &v1::AccessRules) -> AccessRules {
    message.rules.iter().filter_map(|rule| rule_from_wire(rule).ok()).collect()
}

/// Returns true for the rules of a manager that lags, or has older data. A version beyond the node's `epoch` counts as
/// that epoch: otherwise a compromised manager could make a worker ignore every later `apply`.
fn is_outdated(offered: Epoch, known: Epoch, epoch: Epoch) -> bool {
    offered < known.min(epoch)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn older_rules_are_ignored_and_no_version_blocks_the_next_apply() {
        let at = |revision| Epoch { generation: 1, revision };
        for (offered, known, epoch, expected) in [
            (5, 5, 9, false),
            (4, 5, 9, true),
            (10, 5, 9, false),
            (10, u64::MAX, 9, false),
            (5, u64::MAX, 9, true),
        ] {
            assert_eq!(is_outdated(at(offered), at(known), at(epoch)), expected, "{offered} {known} {epoch}");
        }
    }
}
