//! Closes the ports that bypass the sidecar: the application's, and that of the probes and hooks.
//!
//! NetworkPolicies add up, and none can forbid a port. So ours allows only the sidecar's ports: with more, it would
//! open what a policy outside of the input has closed. Kubelet needs no rule.

use certus_pki::{Diagnostic, Sha256, error_code};
use serde_json::{Value, json};

use super::application::is_tcp;
use super::services::{self, Served, items};
use crate::probes;

/// The label by which a policy selects the pods of one workload. Pods without the sidecar lack it, so the policy
/// does not affect them during a rollout, or after the sidecar was removed.
pub(super) const LABEL: &str = "certus/workload";
/// The limit of a label's value.
const LABEL_CHARS_MAX: usize = 63;

/// Returns the value of [`LABEL`] for a workload.
pub(super) fn label(workload: &Value) -> String {
    let metadata = &workload["metadata"];
    let name = metadata["name"].as_str().or(metadata["generateName"].as_str()).unwrap_or_default();
    let whole = format!("{}-{name}", workload["kind"].as_str().unwrap_or_default()).to_lowercase();
    let trimmed = whole.trim_end_matches(['-', '.']);
    if trimmed.len() <= LABEL_CHARS_MAX {
        return trimmed.to_owned();
    }
    let hash = &Sha256::of(whole.as_bytes()).to_string()[..8];
    let start: String = whole.chars().take(LABEL_CHARS_MAX - hash.len() - 1).collect();
    format!("{}-{hash}", start.trim_end_matches(['-', '.']))
}

/// Returns the policy for a workload, unless it has replaced an earlier one in `objects`. If the user's own policies
/// select the pods, these decide who may call: their rules move to the sidecar's ports, and ours allows nothing.
/// `pods` has the labels of all pod templates with their namespaces.
///
/// # Errors
/// A policy of the user leaves a way around the sidecar.
pub(super) fn close_ports(
    served: &Served,
    objects: Vec<&mut Value>,
    pods: &[(Value, Value)],
    notes: &mut Vec<String>,
) -> Result<Option<Value>, Diagnostic> {
    let label = served.labels[LABEL].as_str().unwrap_or_default();
    let name = format!("certus-{label}");
    let mut others = served.others.clone();
    others.extend(objects.iter().flat_map(|object| services::other_targets(served, object)));
    let mut earlier = None;
    let mut has_own = false;
    for policy in objects {
        if policy["kind"] != "NetworkPolicy" || !policy["spec"].is_object() {
            continue;
        }
        let namespace = &policy["metadata"]["namespace"];
        if !may_be_same(namespace, &served.namespace) {
            continue;
        }
        if policy["metadata"]["name"] == name && *namespace == served.namespace {
            earlier = Some(policy);
        } else if limits_ingress(policy) && selects(policy, &served.labels) {
            let selected =
                pods.iter().filter(|pod| may_be_same(namespace, &pod.0) && selects(policy, &pod.1));
            let is_shared = selected.count() > 1 || selects(policy, &json!({}));
            move_rules(policy, served, is_shared).map_err(|port| left_open(policy, served, port))?;
            has_own = true;
        }
    }
    let ports = Value::from_iter(served.open_ports().map(|port| json!({ "port": port, "protocol": "TCP" })));
    let mut spec = json!({ "podSelector": { "matchLabels": { LABEL: label } }, "policyTypes": ["Ingress"] });
    if !has_own {
        spec["ingress"] = json!([{ "ports": ports }]);
        notes.extend(others.iter().map(|port| {
            format!("{}: NetworkPolicy {name} closes port {port} too; serve it, or allow it in a NetworkPolicy of your own", served.name)
        }));
    }
    if let Some(earlier) = earlier {
        earlier["spec"] = spec;
        return Ok(None);
    }
    let mut metadata = json!({ "name": name });
    if !served.namespace.is_null() {
        metadata["namespace"] = served.namespace.clone();
    }
    Ok(Some(
        json!({ "apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": metadata, "spec": spec }),
    ))
}

/// Changes the served ports in the rules of a policy to the sidecar's, unless other pods share the policy.
/// The error is a port that must be closed, and is still allowed.
fn move_rules(policy: &mut Value, served: &Served, is_shared: bool) -> Result<(), Value> {
    let rules = policy.pointer_mut("/spec/ingress").and_then(Value::as_array_mut);
    for rule in rules.into_iter().flatten() {
        let entries = rule.get_mut("ports").and_then(Value::as_array_mut);
        for entry in entries.into_iter().flatten().filter(|entry| is_tcp(entry) && entry["endPort"].is_null())
        {
            let earlier = served.earlier.iter().find(|(outer, _)| entry["port"] == *outer);
            let meant = earlier.map_or_else(|| entry["port"].clone(), |(_, inner)| Value::from(*inner));
            let sidecars = served.ports.iter().find(|(_, targets)| targets.contains(&meant));
            if let Some((port, _)) = sidecars.filter(|_| !is_shared) {
                entry["port"] = (*port).into();
            }
        }
        let of_application = served.ports.iter().flat_map(|(_, targets)| targets.iter().cloned());
        if let Some(port) = of_application.chain([probes::PORT.into()]).find(|port| allows(rule, port)) {
            return Err(port);
        }
    }
    Ok(())
}

/// Returns true if an ingress rule allows a TCP port, given by number or name.
fn allows(rule: &Value, port: &Value) -> bool {
    let matches = |entry: &Value| {
        let range = entry["port"].as_u64().zip(entry["endPort"].as_u64());
        entry["port"].is_null()
            || entry["port"] == *port
            || range.zip(port.as_u64()).is_some_and(|((first, last), port)| (first..=last).contains(&port))
    };
    items(&rule["ports"]).next().is_none() || items(&rule["ports"]).filter(|entry| is_tcp(entry)).any(matches)
}

fn left_open(policy: &Value, served: &Served, port: Value) -> Diagnostic {
    let name = policy["metadata"]["name"].as_str().unwrap_or_default();
    let sidecars = Vec::from_iter(served.ports.iter().map(|(port, _)| port.to_string())).join(", ");
    let message = format!("NetworkPolicy {name} lets callers reach port {port} without mutual TLS");
    Diagnostic::new(error_code::CONFIGURATION, message).fact("in", &served.name).hint(format!(
        "list the `ports` in each of its rules, with the sidecar's ({sidecars}) instead of that one; or leave these pods out of its podSelector"
    ))
}

/// An object without a namespace gets the one that kubectl or Helm is told.
fn may_be_same(one: &Value, other: &Value) -> bool {
    one == other || one.is_null() || other.is_null()
}

fn limits_ingress(policy: &Value) -> bool {
    let types = &policy["spec"]["policyTypes"];
    items(types).next().is_none() || items(types).any(|kind| kind == "Ingress")
}

/// Returns true if a policy applies to pods with these labels.
fn selects(policy: &Value, labels: &Value) -> bool {
    let selector = &policy["spec"]["podSelector"];
    let is_met = |expression: &Value| {
        let value = &labels[expression["key"].as_str().unwrap_or_default()];
        let is_listed = items(&expression["values"]).any(|listed| listed == value);
        match expression["operator"].as_str() {
            Some("In") => is_listed,
            Some("NotIn") => !is_listed,
            Some("DoesNotExist") => value.is_null(),
            _ => !value.is_null(),
        }
    };
    selector["matchLabels"].as_object().into_iter().flatten().all(|(name, value)| labels[name] == *value)
        && items(&selector["matchExpressions"]).all(is_met)
}
