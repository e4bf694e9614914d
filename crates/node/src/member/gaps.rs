//! A node's report of where its enforcement is incomplete: connections that stay open, and what is not stored.

use std::collections::BTreeMap;

use certus_tls::{Credentials, LiveConnection};
use certus_wire::status::explanation_to_wire;
use certus_wire::traffic::bound_gaps;
use certus_wire::v1;
use tokio::sync::watch;

use crate::member::credential_task::State;

/// Returns the current report.
pub(super) fn report(credentials: &Credentials, state: &watch::Receiver<State>) -> v1::Gaps {
    let kept = credentials.registry().kept(credentials.now());
    let mut expired = credentials.registry().kept_expired(credentials.now());
    expired.retain(|connection| connection.peer.starts_with("spiffe://"));
    let state = state.borrow();
    let mut gaps = v1::Gaps {
        kept: u32::try_from(kept.len()).unwrap_or(u32::MAX),
        first_kept: grouped(kept, false),
        expired: grouped(expired, true),
        unsaved_trust: state.unsaved_trust.as_ref().map(explanation_to_wire),
        unsaved_certificate: state.unsaved_certificate.as_ref().map(explanation_to_wire),
        refused_reload: state.refused_reload.as_ref().map(explanation_to_wire),
        ..v1::Gaps::default()
    };
    bound_gaps(&mut gaps);
    gaps
}

fn grouped(connections: Vec<LiveConnection>, by_cert: bool) -> Vec<v1::KeptConnections> {
    let mut groups = BTreeMap::<_, u32>::new();
    for one in connections {
        *groups
            .entry((one.is_dialed, one.name, one.peer, one.kept_by, one.cert.filter(|_| by_cert)))
            .or_default() += 1;
    }
    let groups = groups.into_iter().map(|((dialed, name, peer, setting, cert), live)| v1::KeptConnections {
        dialed,
        name: name.to_string(),
        peer,
        live,
        cert: cert.map(certus_wire::cert_id_to_wire),
        setting: setting.unwrap_or_default(),
    });
    groups.collect()
}
