//! What the commands have said. It reads no table, and knows no kind of holder.

use std::collections::{BTreeMap, BTreeSet};

use certus_ca::{Effects, Subject};
use certus_pki::UnixTime;

/// The withdrawn names, each with the incidents that have suspended it. `None` stands for any other command.
#[derive(Clone, Default)]
pub(super) struct Ledger {
    out: BTreeMap<String, BTreeSet<Option<usize>>>,
    /// The time of each reported compromise, and the name in its command.
    pub(super) incidents: Vec<(UnixTime, String)>,
    /// The parties that have got a certificate since their last compromise.
    pub(super) came_back: BTreeSet<String>,
}

impl Ledger {
    pub(super) fn is_out(&self, name: &str) -> bool {
        self.out.get(name).is_some_and(|causes| !causes.is_empty())
    }

    /// A command to withdraw `name` has succeeded.
    pub(super) fn withdraw(&mut self, name: String) {
        self.out.entry(name).or_default().insert(None);
    }

    /// A command has named `name`, and lets it back.
    pub(super) fn let_back(&mut self, name: &str) {
        self.out.remove(name);
    }

    /// Returns the place of a reported compromise. A repeated report is about the same theft.
    pub(super) fn incident(&mut self, at: UnixTime, name: String) -> usize {
        let known = self.incidents.iter().rposition(|(_, known)| *known == name);
        known.filter(|_| !self.came_back.contains(&name)).unwrap_or_else(|| {
            self.came_back.remove(&name);
            self.incidents.push((at, name));
            self.incidents.len() - 1
        })
    }

    /// A command has confirmed what one incident has suspended, among the names with this beginning.
    pub(super) fn confirm(&mut self, incident: usize, noun: &str) {
        for (_, causes) in self.out.iter_mut().filter(|(name, _)| name.starts_with(noun)) {
            causes.remove(&Some(incident));
        }
    }

    /// Notes all that a report calls withdrawn. A revoked holder is reported with its certificates.
    pub(super) fn read(&mut self, effects: &Effects, incident: Option<usize>) {
        for effect in effects.effects.iter().filter(|effect| !matches!(effect.subject, Subject::Holder(_))) {
            let cause = match effect.outcome.name() {
                "revoked" | "closed" | "blocked" => None,
                "suspended" if incident.is_some() => incident,
                _ => continue,
            };
            for name in &effect.names {
                self.out.entry(format!("{} {name}", effect.subject.name())).or_default().insert(cause);
            }
        }
    }
}
