//! The sidecar's requests and limits.
//!
//! By default, a pod that a ResourceQuota accepts is still accepted, and one of the class Guaranteed keeps its class.

use std::collections::BTreeMap;

use certus_pki::Diagnostic;
use serde_json::{Value, json};

use super::annotations::invalid;
use super::application;

struct Resource {
    name: &'static str,
    request: &'static str,
    limit: &'static str,
    /// The request and the limit in a pod of the class Guaranteed, which reserves all of it.
    guaranteed: &'static str,
    /// Less is a wrong unit, such as `128m` of memory.
    least: &'static str,
}

/// An idle connection takes about 16 KiB.
const RESOURCES: [Resource; 2] = [
    Resource { name: "cpu", request: "20m", limit: "500m", guaranteed: "200m", least: "0" },
    Resource { name: "memory", request: "32Mi", limit: "256Mi", guaranteed: "128Mi", least: "1M" },
];

/// Returns the `resources` of the sidecar: by the annotations in `given`, else as in the `earlier` sidecar, else the defaults.
pub(super) fn of(
    spec: &Value,
    given: &BTreeMap<String, String>,
    earlier: &Value,
) -> Result<Value, Diagnostic> {
    let is_tuned = earlier.is_object()
        && *earlier != json!({ "requests": { "cpu": RESOURCES[0].request, "memory": RESOURCES[1].request } });
    let mut all = if is_tuned { earlier.clone() } else { defaults(spec) };
    for Resource { name, request: example, least, .. } in RESOURCES {
        let annotation = |kind: &str| format!("certus/{name}-{kind}");
        let value = |kind: &str, list: &str| match given.get(&annotation(kind)).map(String::as_str) {
            None => Ok(all[list][name].clone()),
            Some("none") => Ok(Value::Null),
            Some(text) if amount(&text.into()) >= amount(&least.into()) => Ok(text.into()),
            Some(text) => Err(invalid(
                &annotation(kind),
                &format!("a quantity such as {example}, at least {least}; or none"),
                text,
            )),
        };
        let (mut request, mut limit) = (value("request", "requests")?, value("limit", "limits")?);
        // If only one is given, the other follows it, also to keep the class Guaranteed.
        let were_equal = is_guaranteed(spec) && all["requests"][name] == all["limits"][name];
        if let Some((low, high)) =
            amount(&request).zip(amount(&limit)).filter(|(low, high)| low > high || were_equal)
        {
            match ["request", "limit"].map(|kind| given.get(&annotation(kind))) {
                [Some(_), Some(_)] if low <= high => {}
                [Some(request), Some(limit)] => {
                    return Err(invalid(
                        &annotation("request"),
                        &format!("at most the limit, {limit}"),
                        request,
                    ));
                }
                [Some(_), None] => limit = request.clone(),
                [None, _] => request = limit.clone(),
            }
        }
        fit_into_pod(spec, name, &mut request, &limit)?;
        for (list, value) in [("requests", request), ("limits", limit)] {
            let mut values = all[list].as_object().cloned().unwrap_or_default();
            values.insert(name.to_owned(), value);
            values.retain(|_, value| !value.is_null());
            all[list] = values.into();
        }
    }
    all.as_object_mut().into_iter().for_each(|lists| lists.retain(|_, list| *list != json!({})));
    Ok(all)
}

/// Checks the sidecar's amounts of the resource `name` against those of the whole pod, if it has any.
fn fit_into_pod(spec: &Value, name: &str, request: &mut Value, limit: &Value) -> Result<(), Diagnostic> {
    let requested = |resources: &Value| {
        amount(&resources["requests"][name]).or_else(|| amount(&resources["limits"][name]))
    };
    let Some(room) = requested(&spec["resources"]) else { return Ok(()) };
    // Kubernetes would take the limit for the request.
    if request.is_null() && !limit.is_null() {
        *request = "0".into();
    }
    let taken: f64 = application::containers(spec).filter_map(|one| requested(&one["resources"])).sum();
    for (kind, own, most) in [
        ("request", &*request, Some(room - taken)),
        ("limit", limit, amount(&spec["resources"]["limits"][name])),
    ] {
        if amount(own).zip(most).is_some_and(|(own, most)| own > most) {
            return Err(invalid(
                &format!("certus/{name}-{kind}"),
                "what the pod's spec.resources leave",
                &own.to_string(),
            ));
        }
    }
    Ok(())
}

fn defaults(spec: &Value) -> Value {
    let mut all = json!({});
    // The sidecar shares the resources of the whole pod, and its requests might exceed them.
    if spec["resources"].as_object().is_some_and(|own| !own.is_empty()) {
        return all;
    }
    let is_guaranteed = is_guaranteed(spec);
    for Resource { name, request, limit, guaranteed, .. } in RESOURCES {
        all["requests"][name] = if is_guaranteed { guaranteed } else { request }.into();
        if application::containers(spec).all(|one| !one["resources"]["limits"][name].is_null()) {
            all["limits"][name] = if is_guaranteed { guaranteed } else { limit }.into();
        }
    }
    all
}

fn is_guaranteed(spec: &Value) -> bool {
    let reserves = |own: &Value, name: &str| {
        amount(&own["limits"][name])
            .is_some_and(|limit| amount(&own["requests"][name]).is_none_or(|request| request >= limit))
    };
    application::containers(spec)
        .all(|one| RESOURCES.iter().all(|resource| reserves(&one["resources"], resource.name)))
}

/// Returns a quantity of Kubernetes in thousandths.
fn amount(quantity: &Value) -> Option<f64> {
    let text = quantity.as_str().map_or_else(|| quantity.to_string(), str::to_owned);
    let number = text.trim_end_matches(|c: char| c.is_ascii_alphabetic());
    let power = |unit: &str, units: [&str; 6]| {
        (1..).zip(units).find_map(|(power, known)| (known == unit).then_some(power))
    };
    let factor = match &text[number.len()..] {
        "" => 1.0,
        _ if number.contains(['e', 'E']) => return None,
        "m" => 1e-3,
        unit if unit.ends_with('i') => 1024_f64.powi(power(unit, ["Ki", "Mi", "Gi", "Ti", "Pi", "Ei"])?),
        unit => 1e3_f64.powi(power(unit, ["k", "M", "G", "T", "P", "E"])?),
    };
    Some((number.parse::<f64>().ok()? * factor * 1e3).round()).filter(|amount| *amount >= 0.0)
}
