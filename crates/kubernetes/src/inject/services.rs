//! Leads the Services of a workload to its sidecar.

use std::collections::BTreeSet;

use serde_json::Value;

use super::application::is_tcp;

/// A pod template that serves ports, for the Services and NetworkPolicies that select it.
pub(super) struct Served {
    pub(super) name: String,
    pub(super) namespace: Value,
    pub(super) labels: Value,
    /// The sidecar's port, and each name or number by which a Service may mean the application's.
    pub(super) ports: Vec<(u16, Vec<Value>)>,
    /// The ports of the earlier sidecar, each with the application's.
    pub(super) earlier: Vec<(u16, u16)>,
    /// The ports that `certus/call` opens to other pods.
    pub(super) opened: Vec<u16>,
    /// The ports that the containers declare, and that are not served.
    pub(super) others: BTreeSet<u64>,
}

impl Served {
    /// Returns the sidecar's ports that are meant for other pods.
    pub(super) fn open_ports(&self) -> impl Iterator<Item = u16> {
        self.ports.iter().map(|(port, _)| *port).chain(self.opened.iter().copied())
    }
}

/// Changes the targets of the Services in `after`, which were those in `before`. `bare` has the metadata of the pod
/// templates without a sidecar. Returns notes for the user.
pub(super) fn lead_to(
    served: &Served,
    before: &[&mut Value],
    after: Vec<&mut Value>,
    bare: &[Value],
) -> Vec<String> {
    let (mut reached, mut notes) = (Vec::new(), Vec::new());
    for (was, object) in before.iter().zip(after) {
        if was["metadata"]["namespace"] != served.namespace {
            continue;
        }
        let name = was["metadata"]["name"].as_str().unwrap_or_default();
        if was["kind"] != "Service" || !selects(was, &served.labels) {
            continue;
        }
        for (at, entry) in
            items(&was["spec"]["ports"]).enumerate().filter(|(_, entry)| entry.is_object() && is_tcp(entry))
        {
            let target = target(entry);
            let earlier = served
                .earlier
                .iter()
                .find(|(outer, _)| *target == *outer)
                .map(|(_, inner)| Value::from(*inner));
            let meant = earlier.as_ref().unwrap_or(target);
            let Some((port, _)) =
                served.ports.iter().find(|(port, targets)| targets.contains(meant) || *meant == *port)
            else {
                if let Some(inner) = earlier {
                    notes.push(format!("Service {name} leads to port {inner} without mutual TLS again"));
                    object["spec"]["ports"][at]["targetPort"] = inner;
                }
                continue;
            };
            object["spec"]["ports"][at]["targetPort"] = (*port).into();
            reached.push(*port);
            if was["spec"]["clusterIP"] == "None" && entry["port"] != *port {
                notes.push(format!("Service {name} is headless, so its callers must connect to port {port}"));
            }
            if let Some(kind @ ("LoadBalancer" | "NodePort")) = was["spec"]["type"].as_str() {
                notes.push(format!(
                    "Service {name} is a {kind}, so callers from outside need mutual TLS at its port {} too",
                    entry["port"]
                ));
            }
            if bare.iter().any(|metadata| selects(was, &metadata["labels"])) {
                notes.push(format!(
                    "Service {name} also selects pods without a sidecar, which have no port {port}"
                ));
            }
        }
    }
    let missing = served.ports.iter().filter(|(port, _)| !reached.contains(port));
    notes.extend(missing.map(|(port, targets)| {
        format!("{}: no Service with the same `namespace` in the input leads to port {}; give its Service `targetPort: {port}`", served.name, targets[0])
    }));
    notes.dedup();
    notes
}

/// Returns the numbers of the ports beside the sidecar's to which `object` leads, if it is a Service of these pods.
pub(super) fn other_targets(served: &Served, object: &Value) -> Vec<u64> {
    let is_theirs = object["kind"] == "Service"
        && object["metadata"]["namespace"] == served.namespace
        && selects(object, &served.labels);
    let entries = items(&object["spec"]["ports"]).filter(|_| is_theirs);
    let targets = entries.filter_map(|entry| target(entry).as_u64());
    targets.filter(|target| served.open_ports().all(|open| u64::from(open) != *target)).collect()
}

/// Returns the pod's port for an entry in the `ports` of a Service.
fn target(entry: &Value) -> &Value {
    entry.get("targetPort").filter(|port| !port.is_null() && **port != 0).unwrap_or(&entry["port"])
}

pub(super) fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn selects(service: &Value, labels: &Value) -> bool {
    let selector = service["spec"]["selector"].as_object().filter(|selector| !selector.is_empty());
    selector.is_some_and(|selector| selector.iter().all(|(name, value)| labels[name] == *value))
}
