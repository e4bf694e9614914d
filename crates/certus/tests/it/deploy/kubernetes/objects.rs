//! Whether the objects of a file fit together, which schemas do not check.

use serde_json::Value;

/// References by name: where they are, and to which kind.
const REFERENCES: [(&str, &str); 4] = [
    ("/spec/serviceName", "Service"),
    ("/spec/template/spec/serviceAccountName", "ServiceAccount"),
    ("/roleRef/name", "Role"),
    ("/configMap/name", "ConfigMap"),
];

/// Returns the elements of a list; none if there is no list.
pub(crate) fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

pub(crate) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_else(|| panic!("not a text: {value}"))
}

/// Returns the pod template of an object.
fn pod(object: &Value) -> Option<&Value> {
    object.pointer("/spec/template").or_else(|| object.pointer("/spec/jobTemplate/spec/template"))
}

/// Returns all pod templates.
pub(super) fn pods(objects: &[Value]) -> Vec<&Value> {
    objects.iter().filter_map(pod).collect()
}

pub(super) fn containers(pod: &Value) -> impl Iterator<Item = &Value> {
    ["initContainers", "containers"].into_iter().flat_map(|kind| list(&pod["spec"][kind]))
}

/// Returns the references to objects, ports and volumes that do not exist.
pub(super) fn mistakes(objects: &[Value]) -> Vec<String> {
    let mut mistakes = Vec::new();
    for object in objects {
        let mut missing = missing_names(object, objects);
        missing.extend(missing_ports(object, objects));
        if let Some(pod) = pod(object) {
            let volumes = list(&pod["spec"]["volumes"]);
            missing.extend(volumes.iter().flat_map(|volume| missing_names(volume, objects)));
            missing.extend(missing_in_pod(pod, list(&object["spec"]["volumeClaimTemplates"])));
        }
        mistakes.extend(
            missing.iter().map(|what| format!("{} {}: {what}", object["kind"], object["metadata"]["name"])),
        );
    }
    mistakes
}

fn missing_names(part: &Value, objects: &[Value]) -> Vec<String> {
    let is_missing = |(name, kind): &(&Value, &str)| {
        let is_kind = |object: &Value| text(&object["kind"]).trim_start_matches("Cluster") == *kind;
        !objects.iter().any(|object| is_kind(object) && object["metadata"]["name"] == **name)
    };
    let references = REFERENCES.iter().filter_map(|(path, kind)| Some((part.pointer(path)?, *kind)));
    references.filter(is_missing).map(|(name, kind)| format!("no {kind} {name}")).collect()
}

/// Checks the selector of an object, and the ports of what it selects.
fn missing_ports(object: &Value, objects: &[Value]) -> Vec<String> {
    let spec = &object["spec"];
    let selectors = ["/selector/matchLabels", "/podSelector/matchLabels", "/selector"];
    let Some(selector) = selectors.iter().find_map(|path| spec.pointer(path)) else { return Vec::new() };
    let mut selected = match text(&object["kind"]) {
        "ServiceMonitor" => objects.iter().filter(|object| object["kind"] == "Service").collect(),
        "StatefulSet" | "Deployment" => vec![&spec["template"]],
        _ => pods(objects),
    };
    selected.retain(|object| selects(selector, &object["metadata"]["labels"]));
    if selected.is_empty() {
        return vec![format!("nothing has the labels {selector}")];
    }
    let offered: Vec<&Value> = selected.into_iter().flat_map(port_names).collect();
    let rules = list(&spec["ingress"]).iter().flat_map(|rule| list(&rule["ports"]));
    let used = list(&spec["endpoints"]).iter().chain(rules).map(|port| &port["port"]);
    let used = used.chain(list(&spec["ports"]).iter().map(|port| &port["targetPort"]));
    // Only a name must be declared.
    used.filter(|port| port.is_string() && !offered.contains(port))
        .map(|port| format!("no port {port}"))
        .collect()
}

fn selects(selector: &Value, labels: &Value) -> bool {
    let wanted = selector.as_object().filter(|wanted| !wanted.is_empty());
    wanted.is_some_and(|wanted| wanted.iter().all(|(key, value)| labels[key] == *value))
}

/// Returns the names of the ports of a pod or a Service.
fn port_names(object: &Value) -> Vec<&Value> {
    let ports = containers(object).flat_map(|container| list(&container["ports"]));
    ports.chain(list(&object["spec"]["ports"])).map(|port| &port["name"]).collect()
}

/// Checks the probes and volumes of the containers. `claims` are the volumes that a StatefulSet adds.
fn missing_in_pod(pod: &Value, claims: &[Value]) -> Vec<String> {
    let volumes = list(&pod["spec"]["volumes"]).iter().map(|volume| &volume["name"]);
    let volumes: Vec<&Value> = volumes.chain(claims.iter().map(|claim| &claim["metadata"]["name"])).collect();
    let mut missing = Vec::new();
    for container in containers(pod) {
        let mounts = list(&container["volumeMounts"]).iter().map(|mount| &mount["name"]);
        missing.extend(mounts.filter(|name| !volumes.contains(name)).map(|name| format!("no volume {name}")));
        let probes = ["startupProbe", "livenessProbe", "readinessProbe"];
        let used = probes.iter().filter_map(|probe| container[probe].pointer("/httpGet/port"));
        let ports: Vec<&Value> = list(&container["ports"]).iter().map(|port| &port["name"]).collect();
        missing.extend(
            used.filter(|port| port.is_string() && !ports.contains(port))
                .map(|port| format!("no port {port}")),
        );
    }
    missing
}
