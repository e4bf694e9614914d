//! The cluster's alarms as a metric.

use std::collections::BTreeMap;

use certus_client::view::alarms::{Alarm, Kind, Severity};
use prometheus_client::encoding::EncodeLabelSet;

use super::{ManagerMetrics, gauge};

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, EncodeLabelSet)]
pub(super) struct ByAlarm {
    alarm: &'static str,
    severity: &'static str,
}

impl ManagerMetrics {
    /// Replaces the alarms. Each kind has a series, also while it has no subject.
    pub fn alarms(&self, alarms: &[Alarm]) {
        let labels =
            |kind: Kind, severity: Severity| ByAlarm { alarm: kind.name(), severity: severity.name() };
        let mut counts =
            BTreeMap::from_iter(Kind::ALL.iter().map(|kind| (labels(*kind, kind.severity()), 0)));
        for alarm in alarms {
            *counts.entry(labels(alarm.kind, alarm.severity)).or_default() += alarm.subjects.len() as u64;
        }
        let critical = Kind::ALL.iter().map(|kind| labels(*kind, Severity::Critical));
        for ended in critical.filter(|one| !counts.contains_key(one)) {
            self.0.alarms.remove(&ended);
        }
        for (labels, count) in counts {
            self.0.alarms.get_or_create(&labels).set(gauge(count));
        }
    }
}

#[cfg(test)]
#[path = "../../../client/src/view/alarms/every_kind.rs"]
mod every_kind;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_alarm_has_a_series() {
        for status in every_kind::statuses() {
            let (metrics, alarms) = (ManagerMetrics::default(), certus_client::view::alarms::of(&status));
            let (mut registry, mut text) = (prometheus_client::registry::Registry::default(), String::new());
            metrics.register(&mut registry);
            metrics.alarms(&alarms);
            prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
            for alarm in alarms {
                let (kind, severity) = (alarm.kind.name(), alarm.severity.name());
                let line = format!("certus_manager_alarms{{alarm=\"{kind}\",severity=\"{severity}\"}} 1\n");
                assert!(text.contains(&line), "{line}");
            }
        }
    }
}
