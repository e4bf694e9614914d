//! Adds the sidecar to the workloads in a YAML stream, as their annotations say. A second run changes nothing.

mod annotations;
mod application;
mod network_policy;
mod resources;
mod services;
mod sidecar;
#[cfg(test)]
mod tests;
mod yaml;

use certus_pki::{Diagnostic, error_code};
use serde_json::Value;

use annotations::{CONFIG, Wishes};
use services::Served;

/// The settings of all sidecars. Each that is not given is that of a workload's earlier sidecar, or else the default.
#[derive(Default)]
pub struct Options {
    /// The image of Certus.
    pub image: Option<String>,
    /// The addresses of the managers.
    pub managers: Vec<String>,
    /// The ConfigMap with the pin.
    pub roots: Option<String>,
    /// The audience of the pods' tokens.
    pub audience: Option<String>,
}

/// The result of [`inject`].
pub struct Injected {
    /// The YAML. Documents without a change are as they came.
    pub text: String,
    /// The same objects.
    pub objects: Vec<Value>,
    /// Notes for the user.
    pub notes: Vec<String>,
}

/// Adds the sidecar, and a NetworkPolicy for each workload that serves a port.
///
/// # Errors
/// The text is not YAML, an annotation is not valid, or a NetworkPolicy leaves a way around the sidecar.
pub fn inject(text: &str, options: &Options) -> Result<Injected, Diagnostic> {
    let stream = yaml::Stream::read(text)?;
    let mut before = stream.documents.clone();
    let mut after = before.clone();
    let (mut served, mut notes) = (Vec::new(), Vec::new());
    for object in objects(&mut after) {
        let name = format!(
            "{} {}",
            object["kind"].as_str().unwrap_or_default(),
            object["metadata"]["name"].as_str().unwrap_or_default()
        );
        served.extend(workload(object, &name, options, &mut notes).map_err(|why| why.fact("in", &name))?);
    }
    if served.iter().all(|one| one.ports.is_empty()) {
        objects(&mut after).into_iter().try_for_each(|object| check_annotated(object))?;
    }
    if served.is_empty() && notes.is_empty() {
        notes.push(
            "no annotation asks for a sidecar, so nothing was changed; see certus kubernetes inject --help"
                .to_owned(),
        );
    }
    let bare: Vec<Value> = objects(&mut after)
        .into_iter()
        .filter_map(|object| {
            object.pointer(template_place(object)?).map(|template| template["metadata"].clone())
        })
        .filter(|metadata| metadata["annotations"][CONFIG].is_null())
        .collect();
    for one in &served {
        notes.extend(services::lead_to(one, &objects(&mut before), objects(&mut after), &bare));
    }
    let pods: Vec<(Value, Value)> = objects(&mut after)
        .into_iter()
        .filter_map(|object| {
            let labels = &object.pointer(template_place(object)?)?["metadata"]["labels"];
            Some((object["metadata"]["namespace"].clone(), labels.clone()))
        })
        .collect();
    for one in served.iter().filter(|one| !one.ports.is_empty()) {
        let policy = network_policy::close_ports(one, objects(&mut after), &pods, &mut notes)?;
        after.extend(policy);
    }
    Ok(Injected {
        text: stream.write(&after)?,
        objects: objects(&mut after).into_iter().map(|object| object.clone()).collect(),
        notes,
    })
}

/// Refuses `certus/serve` on an object without pods, such as a Service. Beside a served workload it is harmless: kustomize
/// copies common annotations to every object.
fn check_annotated(object: &Value) -> Result<(), Diagnostic> {
    let annotations = &object["metadata"]["annotations"];
    let is_asked = !annotations["certus/serve"].is_null() && annotations["certus/inject"] != "false";
    if !is_asked || template_place(object).is_some() {
        return Ok(());
    }
    let message = format!("certus/serve has no effect on a {}", object["kind"].as_str().unwrap_or_default());
    Err(Diagnostic::new(error_code::CONFIGURATION, message)
        .hint("move the annotations to the workload, or to its pod template"))
}

/// Returns the objects of the documents, with the items of lists.
fn objects(documents: &mut [Value]) -> Vec<&mut Value> {
    let mut all = Vec::new();
    for document in documents {
        match document["kind"].as_str().is_some_and(|kind| kind.ends_with("List"))
            && document["items"].is_array()
        {
            true => all.extend(document["items"].as_array_mut().into_iter().flatten()),
            false => all.push(document),
        }
    }
    all.retain(|object| object.is_object());
    all
}

/// Returns the place of an object's pod template, if it has one.
fn template_place(object: &Value) -> Option<&'static str> {
    ["/spec/template", "/spec/jobTemplate/spec/template", ""]
        .into_iter()
        .find(|place| object.pointer(&format!("{place}/spec/containers/0")).is_some_and(Value::is_object))
}

fn workload(
    object: &mut Value,
    name: &str,
    options: &Options,
    notes: &mut Vec<String>,
) -> Result<Option<Served>, Diagnostic> {
    let Some(place) = template_place(object) else { return Ok(None) };
    let (own, of_job) = (object["metadata"].clone(), object["spec"]["jobTemplate"]["metadata"].clone());
    let label = network_policy::label(object);
    let Some(template) = object.pointer_mut(place) else { return Ok(None) };
    let annotations = &template["metadata"]["annotations"];
    let earlier: Value =
        annotations[CONFIG].as_str().and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default();
    let Some(wishes) = Wishes::read([annotations, &of_job["annotations"], &own["annotations"]])? else {
        if !earlier.is_null() {
            notes.push(format!("{name} keeps its earlier sidecar and its callers; to remove it, apply the manifests from before the injection"));
        }
        return Ok(None);
    };
    let doubts = sidecar::add(template, &wishes, options, &earlier)?;
    if own["resourceVersion"].is_string() {
        application::clear_replaced(&mut template["spec"]);
    }
    if !wishes.served.is_empty() {
        template["metadata"]["labels"][network_policy::LABEL] = label.into();
    } else if let Some(labels) = template.pointer_mut("/metadata/labels").and_then(Value::as_object_mut) {
        labels.remove(network_policy::LABEL);
    }
    let others = application::containers(&template["spec"])
        .flat_map(|container| services::items(&container["ports"]))
        .filter(|port| {
            !application::is_tcp(port)
                || wishes.served.iter().all(|(_, inner)| port["containerPort"] != *inner)
        })
        .filter_map(|port| port["containerPort"].as_u64())
        .collect();
    let opened = wishes.called.iter().map(|(local, _)| local).filter(|local| !local.ip().is_loopback());
    let ports = wishes
        .served
        .iter()
        .map(|(outer, inner)| (*outer, application::targets(&template["spec"], *inner)))
        .collect();
    notes.extend(doubts.iter().map(|doubt| format!("{name} {doubt}")));
    Ok(Some(Served {
        name: name.to_owned(),
        namespace: own["namespace"].clone(),
        labels: template["metadata"]["labels"].clone(),
        ports,
        earlier: annotations::served_in(&earlier),
        opened: opened.map(|local| local.port()).collect(),
        others,
    }))
}
