//! The alarms about calls that are refused or fail.

use super::{Found, Kind, own};
use crate::view::flows::{self, FlowState, Row, label};

/// Returns the subject of the alarm about a row: its two services. It stays when a service gains or loses nodes.
pub fn route_name(row: &Row<'_>, cluster: &str) -> String {
    [&row.flow.caller, &row.flow.server].map(|name| label(&flows::service_of(name), cluster)).join(" → ")
}

/// Returns the labels of the caller and the server in a [`route_name`].
pub fn route_parties(name: &str) -> impl Iterator<Item = &str> {
    name.split(" → ")
}

impl Found<'_> {
    pub(super) fn routes(&mut self) {
        let Some(list) = &self.status.failing_routes else { return };
        let cluster = &self.status.cluster;
        for row in flows::rows(list, cluster, self.now).iter().filter(|row| row.judged.needs_attention) {
            let Some((cause, at, by)) = &row.failure else { continue };
            let [caller, server] = row.example().map(|name| label(name, cluster));
            let (kind, outcome) = match row.state {
                FlowState::Refused => (Kind::RouteRefused, "was refused"),
                _ => (Kind::RouteFails, "failed"),
            };
            let message = format!("a call from {caller} to {server} {outcome}: {}", cause.message);
            let to_explain = row.to_explain(cluster);
            let command = match &to_explain {
                Some([caller, server]) => format!("certus explain {caller} {server}"),
                None => format!("certus node failures {by}"),
            };
            let hint = format!("run `{command}`. After a repair, the next successful call ends this alarm");
            let why = own(kind, message).fact("cause", cause.code).fact("reported by", by);
            let mut why = why.fact("last failure", at.relative_to(self.now)).hint(hint);
            if [&row.caller.label, &row.server.label] != [&caller, &server] {
                let command = "`certus cluster connections --by node --failed`";
                why = why.fact(
                    "other nodes",
                    format!("{command} lists each pair of {}", route_name(row, cluster)),
                );
            }
            self.add(kind, vec![route_name(row, cluster)], !list.more, why);
            self.alarms.last_mut().into_iter().for_each(|alarm| alarm.to_explain.clone_from(&to_explain));
        }
    }
}
