//! Changes the application's containers, so that they may listen on loopback: their probes, their hooks and their end.

use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use serde_json::{Value, json};

use crate::probes::{self, Probe};

/// The name of the sidecar's container.
pub(super) const SIDECAR: &str = "certus";
/// Callers still send connections to a pod for a moment after its deletion has begun.
const PAUSE_SECS: u64 = 5;
const GRACE: &str = "terminationGracePeriodSeconds";
/// The default of Kubernetes.
const GRACE_SECS: u64 = 30;
const PROBES: [&str; 3] = ["/startupProbe", "/readinessProbe", "/livenessProbe"];
const HOOKS: [&str; 2] = ["/lifecycle/postStart", "/lifecycle/preStop"];
/// The actions with which kubelet connects to a port.
const ACTIONS: [&str; 3] = ["httpGet", "tcpSocket", "grpc"];
/// The characters that kubelet encodes in a path.
const IN_PATH: &AsciiSet = &CONTROLS
    .add(b' ')
    .add(b'"')
    .add(b'<')
    .add(b'>')
    .add(b'\\')
    .add(b'^')
    .add(b'`')
    .add(b'{')
    .add(b'|')
    .add(b'}');

/// Returns the place of each container that runs beside the sidecar, in the order in which Services look for a port.
fn places(spec: &Value) -> Vec<(&'static str, usize)> {
    let of = |list: &'static str| (0..spec[list].as_array().map_or(0, Vec::len)).map(move |at| (list, at));
    let stays = |&(list, at): &(&str, usize)| {
        spec[list][at]["restartPolicy"] == "Always" && spec[list][at]["name"] != SIDECAR
    };
    of("containers").chain(of("initContainers").filter(stays)).collect()
}

/// Returns the containers that run beside the sidecar, also other native sidecars.
pub(super) fn containers(spec: &Value) -> impl Iterator<Item = &Value> {
    places(spec).into_iter().map(|(list, at)| &spec[list][at])
}

/// Returns the TCP ports that a container declares.
pub(super) fn declared(container: &Value) -> impl Iterator<Item = &Value> {
    container["ports"].as_array().into_iter().flatten().filter(|port| is_tcp(port))
}

pub(super) fn is_tcp(port: &Value) -> bool {
    port["protocol"].as_str().is_none_or(|protocol| matches!(protocol, "TCP" | ""))
}

/// Returns the number and the names by which a Service means `port`. The first port with a name counts.
pub(super) fn targets(spec: &Value, port: u16) -> Vec<Value> {
    let all = || containers(spec).flat_map(declared);
    let means_it = |name: &&Value| {
        all().find(|one| one["name"] == **name).is_some_and(|one| one["containerPort"] == port)
    };
    [Value::from(port)]
        .into_iter()
        .chain(all().filter_map(|one| one.get("name")).filter(means_it).cloned())
        .collect()
}

/// Returns the action of the probe or hook at `place`, and its port in this pod. Kubelet looks a name up in the same container.
fn action_at(container: &Value, place: &str) -> Option<(&'static str, u16)> {
    let handler = container.pointer(place)?;
    let kind = ACTIONS.into_iter().find(|kind| handler[kind].is_object())?;
    let port = &handler[kind]["port"];
    let named = || {
        container["ports"].as_array()?.iter().find(|one| port.is_string() && one["name"] == *port)?["containerPort"].as_u64()
    };
    let port =
        port.as_u64().or_else(named).filter(|_| handler[kind]["host"].as_str().is_none_or(str::is_empty))?;
    Some((kind, port.try_into().ok()?))
}

/// Returns the sidecar's probe that the probe or hook at `place` calls already.
fn relayed_at(container: &Value, place: &str) -> Option<Probe> {
    action_at(container, place).filter(|action| *action == ("httpGet", probes::PORT))?;
    container.pointer(place)?["httpGet"]["path"].as_str()?.strip_prefix('/')?.parse().ok()
}

/// Returns the ports that a container's probes and hooks connect to.
pub(super) fn probed(container: &Value) -> impl Iterator<Item = u16> {
    let port = |place| {
        relayed_at(container, place).map(|probe| probe.port).or_else(|| Some(action_at(container, place)?.1))
    };
    PROBES.into_iter().chain(HOOKS).filter_map(port)
}

/// Keeps calls from the container of each served port before it listens, and after it has stopped.
pub(super) fn guard_start_and_end(spec: &mut Value, served: &[u16], is_repeated: bool) {
    let pause = json!({ "sleep": { "seconds": PAUSE_SECS } });
    let grace = spec[GRACE].as_u64().unwrap_or(GRACE_SECS);
    let had_pause = is_repeated && containers(spec).any(|one| one["lifecycle"]["preStop"] == pause);
    // Earlier versions added the pause, and no time for it.
    let mut needs_time = had_pause && grace <= PAUSE_SECS;
    let owners = Vec::from_iter(served.iter().map(|port| owner(spec, *port)));
    for (&(list, at), port) in owners.iter().zip(served) {
        if spec[list][at]["readinessProbe"].is_null() {
            spec[list][at]["readinessProbe"] = json!({ "tcpSocket": { "port": port }, "periodSeconds": 2 });
        }
    }
    // The other containers pause too, because the application may need them. A grace period of zero asks for an end at once.
    let mut pausing = places(spec);
    pausing.retain(|&(list, at)| {
        (list == "containers" || owners.contains(&(list, at)))
            && spec[list][at]["lifecycle"]["preStop"].is_null()
    });
    if grace > 0 && owners.iter().any(|owner| pausing.contains(owner)) {
        pausing.into_iter().for_each(|(list, at)| add_pause(&mut spec[list][at], pause.clone()));
        needs_time |= !had_pause;
    }
    // The pause counts against the grace period, and the application keeps the time that it had.
    if needs_time {
        spec[GRACE] = grace.max(1).saturating_add(PAUSE_SECS).into();
    }
}

/// Returns the place of the container that declares `port`, or else probes it, or else of the first.
fn owner(spec: &Value, port: u16) -> (&'static str, usize) {
    let find =
        |has: &dyn Fn(&Value) -> bool| places(spec).into_iter().find(|&(list, at)| has(&spec[list][at]));
    find(&|one| declared(one).any(|own| own["containerPort"] == port))
        .or_else(|| find(&|one| probed(one).any(|own| own == port)))
        .unwrap_or(("containers", 0))
}

fn add_pause(container: &mut Value, pause: Value) {
    container["lifecycle"]["preStop"] = pause;
    for probe in PROBES {
        if let Some(own) = container.pointer_mut(&format!("{probe}/{GRACE}"))
            && let Some(secs) = own.as_u64()
        {
            *own = secs.saturating_add(PAUSE_SECS).into();
        }
    }
}

/// Sets the fields to null that a relayed probe may have had. `kubectl apply` keeps a field of a live object that is only left out.
pub(super) fn clear_replaced(spec: &mut Value) {
    for (list, at) in places(spec) {
        for place in PROBES {
            let container = &mut spec[list][at];
            if let Some(field) = relayed_at(container, place).and_then(|probe| probe.replaced_field()) {
                container[&place[1..]][field] = Value::Null;
            }
        }
    }
}

/// Sends the probes and hooks of the served ports through the sidecar. Returns them, and adds notes to `doubts`.
pub(super) fn relay(spec: &mut Value, served: &[u16], doubts: &mut Vec<String>) -> Vec<Probe> {
    let mut all = Vec::new();
    for (list, at) in places(spec) {
        let container = &mut spec[list][at];
        for place in PROBES.into_iter().chain(HOOKS) {
            let name = place.rsplit('/').next().unwrap_or(place);
            let is_hook = HOOKS.contains(&place);
            // Kubelet runs no other action of a hook.
            let action = action_at(container, place)
                .filter(|(kind, port)| served.contains(port) && (!is_hook || *kind == "httpGet"));
            if let Some(((kind, port), handler)) = action.zip(container.pointer_mut(place)) {
                doubts.extend(redirect(handler, kind, port).is_none().then(|| {
                    format!("has a {name} that the sidecar cannot relay; it fails if the application listens on loopback only")
                }));
            }
            let relayed = relayed_at(container, place);
            if let Some(port) = relayed.as_ref().map(|probe| probe.port).filter(|port| !served.contains(port))
            {
                doubts.push(format!("has a {name} that still goes to port {port}; if the application has left that port, inject the original again"));
            }
            all.extend(relayed.filter(|probe| !all.contains(probe)));
        }
    }
    all
}

/// Replaces the action `kind` of a probe or hook by a request to the sidecar.
fn redirect(handler: &mut Value, kind: &str, port: u16) -> Option<()> {
    let text = |field: &str| handler[kind][field].as_str().unwrap_or_default();
    let probe = match kind {
        "tcpSocket" => Probe::tcp(port),
        "grpc" => Probe::grpc(port, text("service")),
        _ => {
            let target = text("path").split('#').next().unwrap_or_default();
            let (path, query) = target.split_at(target.find('?').unwrap_or(target.len()));
            let path = utf8_percent_encode(path.strip_prefix('/').unwrap_or(path), IN_PATH);
            Probe::http(port, format!("/{path}{query}").parse().ok()?, text("scheme") == "HTTPS")
        }
    };
    let mut former = handler.as_object_mut()?.remove(kind)?;
    handler["httpGet"] = json!({ "path": format!("/{probe}"), "port": probes::PORT });
    if !former["scheme"].is_null() {
        handler["httpGet"]["scheme"] = "HTTP".into();
    }
    if !former["httpHeaders"].is_null() {
        handler["httpGet"]["httpHeaders"] = former["httpHeaders"].take();
    }
    Some(())
}
