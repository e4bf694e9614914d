//! Adds the sidecar to the workloads in a YAML stream, as their annotations say. A second run changes nothing.

mod annotations;
mod sidecar;
#[cfg(test)]
mod tests;

use certus_pki::{Diagnostic, error_code};
use serde_json::Value;

use annotations::Wishes;

/// The settings of all sidecars.
pub struct Options {
    /// The image of Certus.
    pub image: String,
    /// The addresses of the managers.
    pub managers: Vec<String>,
    /// The ConfigMap with the pin.
    pub roots: String,
    /// The audience of the pods' tokens.
    pub audience: String,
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

/// A pod template that serves ports, for the Services that select it.
struct Served {
    name: String,
    namespace: Value,
    labels: Value,
    /// The sidecar's port, and each name or number by which a Service may mean the application's.
    ports: Vec<(u16, Vec<Value>)>,
}

/// Adds the sidecar.
///
/// # Errors
/// The text is not YAML, or an annotation is not valid.
pub fn inject(text: &str, options: &Options) -> Result<Injected, Diagnostic> {
    let texts = documents(text.trim_start_matches('\u{feff}'));
    let before: Vec<Value> =
        texts.iter().enumerate().map(|(at, text)| parse(text, at + 1)).collect::<Result<_, _>>()?;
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
    if served.is_empty() {
        notes.push("no workload has an annotation certus/serve, certus/call or certus/inject, so nothing was changed".to_owned());
    }
    for one in &served {
        for (port, targets) in &one.ports {
            if objects(&mut after)
                .into_iter()
                .map(|service| retarget(service, one, *port, targets))
                .sum::<usize>()
                == 0
            {
                notes.push(format!(
                    "{}: no Service in the input leads to port {}; give its Service `targetPort: {port}`",
                    one.name, targets[0]
                ));
            }
        }
    }
    let mut output = String::new();
    for ((text, before), after) in texts.iter().zip(&before).zip(&after) {
        if before == after {
            output += text;
        } else {
            output += if text.starts_with("---") { "---\n" } else { "" };
            output += &serde_saphyr::to_string(after)
                .map_err(|error| Diagnostic::new(error_code::CONFIGURATION, error.to_string()))?;
        }
    }
    Ok(Injected {
        text: output,
        objects: objects(&mut after).into_iter().map(|object| object.clone()).collect(),
        notes,
    })
}

/// Splits a stream before each `---` at the start of a line, as kubectl does.
fn documents(text: &str) -> Vec<String> {
    let mut all = vec![String::new()];
    for line in text.split_inclusive('\n') {
        if line
            .strip_prefix("---")
            .is_some_and(|rest| rest.is_empty() || rest.starts_with(char::is_whitespace))
        {
            all.push(String::new());
        }
        all.last_mut().into_iter().for_each(|last| last.push_str(line));
    }
    all.retain(|text| !text.is_empty());
    all
}

/// Reads a document as Kubernetes does, by YAML 1.1: `0644` is octal, and `yes` is true.
fn parse(text: &str, number: usize) -> Result<Value, Diagnostic> {
    let options = serde_saphyr::options! { legacy_octal_numbers: true, with_snippet: false };
    let values = serde_saphyr::from_str_multiple_with_options::<Value, Vec<Value>>(text, options);
    let invalid = |error| {
        Diagnostic::new(error_code::CONFIGURATION, format!("document {number} is not valid YAML"))
            .fact("because", error)
    };
    Ok(values.map_err(invalid)?.into_iter().next().unwrap_or_default())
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

fn workload(
    object: &mut Value,
    name: &str,
    options: &Options,
    notes: &mut Vec<String>,
) -> Result<Option<Served>, Diagnostic> {
    let places = ["/spec/template", "/spec/jobTemplate/spec/template", ""];
    let Some(place) = places
        .into_iter()
        .find(|place| object.pointer(&format!("{place}/spec/containers/0")).is_some_and(Value::is_object))
    else {
        return Ok(None);
    };
    let (own, namespace) =
        (object["metadata"]["annotations"].clone(), object["metadata"]["namespace"].clone());
    let Some(template) = object.pointer_mut(place) else { return Ok(None) };
    let Some(wishes) = Wishes::read([&template["metadata"]["annotations"], &own])? else { return Ok(None) };
    let ports = sidecar::add(template, &wishes, options)?;
    if template["spec"]["serviceAccountName"].as_str().is_none_or(|account| account == "default") {
        notes.push(format!("{name} has the service account `default`, so `allow` cannot tell it from other pods: set serviceAccountName"));
    }
    Ok(Some(Served {
        name: name.to_owned(),
        namespace,
        labels: template["metadata"]["labels"].clone(),
        ports,
    }))
}

/// Leads the ports of a Service that has one of `targets` to `port`. Returns the number of its ports that lead there.
fn retarget(service: &mut Value, served: &Served, port: u16, targets: &[Value]) -> usize {
    let selector = service["spec"]["selector"].as_object().filter(|selector| !selector.is_empty());
    let selects =
        selector.is_some_and(|selector| selector.iter().all(|(name, value)| served.labels[name] == *value));
    if service["kind"] != "Service" || !selects || service["metadata"]["namespace"] != served.namespace {
        return 0;
    }
    let mut count = 0;
    for entry in service["spec"]["ports"]
        .as_array_mut()
        .into_iter()
        .flatten()
        .filter(|entry| entry.is_object() && entry["protocol"] != "UDP")
    {
        let target = entry.get("targetPort").unwrap_or(&entry["port"]);
        if targets.contains(target) || *target == port {
            entry["targetPort"] = port.into();
            count += 1;
        }
    }
    count
}
