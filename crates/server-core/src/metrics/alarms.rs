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
