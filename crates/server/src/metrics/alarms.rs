//! The cluster's alarms as a metric.

use std::collections::BTreeMap;

use certus_client::view::alarms::Alarm;
use prometheus_client::encoding::EncodeLabelSet;

use super::{ManagerMetrics, gauge};

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, EncodeLabelSet)]
pub(super) struct ByAlarm {
    alarm: &'static str,
    severity: &'static str,
}

impl ManagerMetrics {
    /// Replaces the alarms.
    pub(crate) fn alarms(&self, alarms: &[Alarm]) {
        let mut counts: BTreeMap<ByAlarm, u64> = BTreeMap::new();
        for alarm in alarms {
            let labels = ByAlarm { alarm: alarm.kind.name(), severity: alarm.severity.name() };
            *counts.entry(labels).or_default() += alarm.subjects.len() as u64;
        }
        self.0.alarms.clear();
        for (labels, count) in counts {
            self.0.alarms.get_or_create(&labels).set(gauge(count));
        }
    }
}
