//! The nodes whose calls have failed during the alarm of a route.
//!
//! Such an alarm names two services. The success of other nodes of these services must not resolve it.

use std::collections::BTreeMap;

use certus_client::view::alarms::route_name;
use certus_client::view::flows::Row;
use certus_client::view::judgement::Judged;
use certus_pki::UnixTime;

/// The most pairs of one route. Beyond it, the first ones stand for all.
const PAIRS_MAX: usize = 100;

/// For each route, the callers and servers with their last failure.
#[derive(Default)]
pub(crate) struct FailedPairs(BTreeMap<String, BTreeMap<[String; 2], Failed>>);

/// The last failure of one pair.
pub(crate) struct Failed {
    at: UnixTime,
    /// The peer entries that the caller had used until then.
    entries: Vec<String>,
}

impl Failed {
    /// Judges a later row of the pair. A node that restarts forgets its failure, so an earlier success does not count,
    /// nor that of only some entries.
    pub(crate) fn judge(&self, row: &Row<'_>) -> Judged {
        let is_later =
            row.flow.by_caller.iter().chain(&row.flow.by_server).any(|end| end.last_at >= self.at.secs());
        let are_all_tried = self.entries.iter().all(|name| entries_of(row).contains(name));
        Judged { has_succeeded: row.judged.has_succeeded && is_later && are_all_tried, ..row.judged }
    }
}

impl FailedPairs {
    /// Adds the rows between single nodes that need attention.
    pub(crate) fn add(&mut self, rows: &[Row<'_>], cluster: &str) {
        for row in rows.iter().filter(|row| row.judged.needs_attention) {
            let pairs = self.0.entry(route_name(row, cluster)).or_default();
            let pair = [row.flow.caller.clone(), row.flow.server.clone()];
            if pairs.len() < PAIRS_MAX || pairs.contains_key(&pair) {
                pairs.extend(row.judged.failure.map(|(_, failure)| {
                    (pair, Failed { at: failure.at, entries: entries_of(row).to_vec() })
                }));
            }
        }
    }

    pub(crate) fn retain(&mut self, is_open: impl Fn(&str) -> bool) {
        self.0.retain(|route, _| is_open(route));
    }

    pub(crate) fn of(&self, route: &str) -> impl Iterator<Item = (&[String; 2], &Failed)> {
        self.0.get(route).into_iter().flatten()
    }
}

fn entries_of<'a>(row: &Row<'a>) -> &'a [String] {
    row.flow.by_caller.as_ref().map_or(&[], |end| &end.names)
}

#[cfg(test)]
mod tests {
    use certus_wire::v1;

    use super::*;

    #[test]
    fn only_a_later_success_of_all_entries_counts() {
        let names = |letters: &str| Vec::from_iter(letters.chars().map(String::from));
        let failed = Failed { at: UnixTime::from_secs(10), entries: names("ab") };
        for (last_at, used, counts) in [(11, "ab", true), (9, "ab", false), (11, "a", false)] {
            let by_caller = Some(v1::FlowEnd { last_at, names: names(used), ..Default::default() });
            let list = v1::FlowList {
                flows: vec![v1::Flow { by_caller, ..Default::default() }],
                ..Default::default()
            };
            let rows = certus_client::view::flows::rows(&list, "prod", UnixTime::from_secs(20));
            assert_eq!(failed.judge(&rows[0]).has_succeeded, counts, "{last_at} {used}");
        }
    }
}
