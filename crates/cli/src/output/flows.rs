//! Flows, and the failures in a node's report, as `--json` prints them.

use certus_client::view::flows::{FlowState, Row};
use certus_pki::Diagnostic;
use certus_wire::status::explanation_from_wire;
use certus_wire::v1;
use serde::Serialize;

use crate::output::format::{self, DiagnosticData};

/// The connections from one party to another.
#[derive(Serialize)]
pub struct FlowData {
    caller: String,
    server: String,
    state: FlowState,
    /// The report of each end; `None` if it reports nothing of this flow.
    by_caller: Option<EndData>,
    by_server: Option<EndData>,
}

#[derive(Serialize)]
struct EndData {
    /// The first names of its listeners or peer entries.
    names: Vec<String>,
    live: u64,
    accepted: u64,
    last_accepted_at: Option<String>,
    failures: u64,
    last_failure_at: Option<String>,
    last_failure: Option<DiagnosticData>,
}

impl FlowData {
    pub fn of(row: &Row<'_>) -> FlowData {
        let end = |end: &v1::FlowEnd| {
            let why =
                end.last_failure.as_ref().and_then(|failure| explanation_from_wire(failure.why.clone()?));
            EndData {
                names: end.names.clone(),
                live: end.live,
                accepted: end.accepted,
                last_accepted_at: (end.last_at > 0).then(|| format::rfc3339(end.last_at)),
                failures: end.failures,
                last_failure_at: end.last_failure.as_ref().map(|failure| format::rfc3339(failure.last_at)),
                last_failure: why.as_ref().map(DiagnosticData::from),
            }
        };
        FlowData {
            caller: row.caller.name.clone(),
            server: row.server.name.clone(),
            state: row.state,
            by_caller: row.flow.by_caller.as_ref().map(end),
            by_server: row.flow.by_server.as_ref().map(end),
        }
    }
}

/// The failures of one link with one error code. The fields are those of a failure on this machine, and `count`.
#[derive(Serialize)]
pub struct FailureData {
    at: String,
    side: &'static str,
    name: String,
    transport: String,
    from: String,
    peer: String,
    why: DiagnosticData,
    count: u64,
}

impl FailureData {
    pub fn of(
        traffic: &v1::Traffic,
        link: &v1::Link,
        failure: &v1::Failure,
        why: &Diagnostic,
    ) -> FailureData {
        let endpoint =
            traffic.endpoints.iter().find(|one| one.dialed == link.dialed && one.name == link.name);
        FailureData {
            at: format::rfc3339(failure.last_at),
            side: if link.dialed { "client" } else { "server" },
            name: link.name.clone(),
            transport: endpoint.map(|endpoint| endpoint.transport.clone()).unwrap_or_default(),
            from: failure.address.clone(),
            peer: link.peer.clone(),
            why: why.into(),
            count: failure.count,
        }
    }
}
