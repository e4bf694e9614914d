//! Finds the certificates of the callers that listeners report by name.

use std::collections::BTreeMap;

use certus_ca::store::{StoreError, View};
use certus_client::view::reach::peer_of;
use certus_pki::access::alternatives;
use certus_pki::{
    AccessRule, AgentProof, Allow, Caller, Certificate, ClusterName, OtherNames, Peer, SpiffeId, UnixTime,
    Verdict,
};
use certus_wire::traffic::condition_from_wire;
use certus_wire::v1;

/// The credential by which the managers judge a caller.
pub(super) enum Known {
    /// The certificate of a node, a workload or an application.
    Certified(Box<(Peer, OtherNames)>),
    /// The subject of a bearer token.
    Bearer(String),
    /// A revoked node, which no rule admits.
    Revoked,
}

impl Known {
    /// Returns true if `allow` admits the caller at a listener of `cluster`.
    pub(super) fn matches(&self, allow: &Allow, cluster: &ClusterName) -> bool {
        let mut caller = Caller::known(None, AgentProof::Absent);
        match self {
            Known::Certified(certified) => {
                (caller.peer, caller.names) = (Some(&certified.0), Some(&certified.1))
            }
            Known::Bearer(subject) => caller.bearer = Some(subject),
            Known::Revoked => return false,
        }
        allow.in_cluster(cluster).judge(&caller) == Verdict::Yes
    }
}

/// Returns the callers of the listeners of services, by name. One whose certificate is from elsewhere is missing.
pub(super) fn identify(
    view: &dyn View,
    cluster: &ClusterName,
    listeners: &[v1::ListenerUse],
    now: UnixTime,
) -> Result<BTreeMap<String, Known>, StoreError> {
    let mut all = BTreeMap::new();
    for caller in listeners.iter().filter(|one| !one.service.is_empty()).flat_map(|one| &one.callers) {
        if !all.contains_key(&caller.name) {
            all.extend(find(view, cluster, &caller.name, now)?.map(|known| (caller.name.clone(), known)));
        }
    }
    Ok(all)
}

pub(super) fn find(
    view: &dyn View,
    cluster: &ClusterName,
    name: &str,
    now: UnixTime,
) -> Result<Option<Known>, StoreError> {
    let certified = |der: &[u8], name: &str, names| {
        peer_of(der, name).map(|peer| Known::Certified(Box::new((peer, names))))
    };
    if let Some(subject) = name.strip_prefix("jwt:") {
        return Ok(Some(Known::Bearer(subject.to_owned())));
    }
    if let Ok(node) = name.parse::<SpiffeId>() {
        let Some(record) = certus_ca::node(view, &node)?.filter(|record| record.identity == node) else {
            return Ok(None);
        };
        return Ok(match record.state {
            certus_ca::NodeState::Active => certus_ca::cert(view, &record.newest)?
                .and_then(|cert| certified(&cert.der, name, OtherNames::default())),
            _ => Some(Known::Revoked),
        });
    }
    let (name, names) = match name.strip_prefix(&format!("{}/workload/", cluster.uri())) {
        Some(workload) => (format!("workload/{workload}"), OtherNames::of_workload(cluster, workload)),
        None => (name.to_owned(), OtherNames::default()),
    };
    let Some(cert) = certus_ca::service_certs_called(view, &name, now)?.pop() else { return Ok(None) };
    // An application gets in only at a listener with its own roots, where `cn:` matches.
    let names = match Certificate::from_der(&cert.der) {
        Ok(leaf) if !name.starts_with("workload/") => names.with_common_name(&leaf),
        _ => names,
    };
    Ok(certified(&cert.der, &name, names))
}

/// Returns the `allow` of a listener as rules. One that is too long for a report may admit anybody.
pub(super) fn rules_of(listener: &v1::ListenerUse) -> Vec<AccessRule> {
    let allow = listener.allow.as_ref().and_then(condition_from_wire).unwrap_or(Allow::Anyone);
    alternatives(allow).into_iter().map(|from| AccessRule { from, until: None }).collect()
}
