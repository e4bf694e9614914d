//! Adds the sidecar and its volumes to one pod template.

use certus_pki::Diagnostic;
use serde_json::{Value, json};

use super::annotations::{CONFIG, Wishes, invalid};
use super::application::{self, SIDECAR as NAME, containers, declared};
use super::{Options, resources};
use crate::probes::{self, Probe};

const VOLUMES: [&str; 2] = ["certus-identity", "certus-start"];
const HEALTH_PORT: u16 = 7445;
/// Below the volume, because every user can change the root of an emptyDir.
const DATA_DIR: &str = "--data-dir=/var/lib/certus/worker";

/// The [`Options`] for one sidecar.
struct Settings {
    image: Value,
    managers: Value,
    roots: Value,
    audience: Value,
}

impl Settings {
    fn of(options: &Options, spec: &Value, earlier: &Value) -> Settings {
        let choose = |given: Option<Value>, earlier: &Value, default: Value| {
            given.or_else(|| (!earlier.is_null()).then(|| earlier.clone())).unwrap_or(default)
        };
        let text = |given: &Option<String>| given.as_deref().map(Value::from);
        let (sidecar, start) = (named(&spec["initContainers"], NAME), named(&spec["volumes"], VOLUMES[1]));
        let managers = (!options.managers.is_empty()).then(|| options.managers.clone().into());
        let image = concat!("localhost/certus:", env!("CARGO_PKG_VERSION"));
        let roots = &named(&sidecar["env"], "PIN")["valueFrom"]["configMapKeyRef"]["name"];
        let audience = &start["projected"]["sources"][0]["serviceAccountToken"]["audience"];
        // The defaults are those of the chart, with the release and the namespace `certus`.
        Settings {
            image: choose(text(&options.image), &sidecar["image"], image.into()),
            managers: choose(managers, &earlier["managers"], json!(["certus.certus.svc:7443"])),
            roots: choose(text(&options.roots), roots, "certus-root".into()),
            audience: choose(text(&options.audience), audience, "certus".into()),
        }
    }
}

/// Returns the item of a list with this name, or null.
fn named<'a>(list: &'a Value, name: &str) -> &'a Value {
    list.as_array().into_iter().flatten().find(|one| one["name"] == name).unwrap_or(&Value::Null)
}

/// Adds the sidecar, or replaces that with the configuration `earlier`.
///
/// Returns notes for the user.
pub(super) fn add(
    template: &mut Value,
    wishes: &Wishes,
    options: &Options,
    earlier: &Value,
) -> Result<Vec<String>, Diagnostic> {
    check_shape(template)?;
    let spec = &mut template["spec"];
    let own = [("initContainers", NAME), ("volumes", VOLUMES[0]), ("volumes", VOLUMES[1])];
    if let Some((list, name)) =
        own.into_iter().find(|(list, name)| earlier.is_null() && !named(&spec[*list], name).is_null())
    {
        return Err(invalid(&format!("a name in {list}"), "another one than the sidecar's", name));
    }
    let settings = Settings::of(options, spec, earlier);
    check_ports(spec, wishes)?;
    let mut doubts = doubts(spec, wishes);
    let served = Vec::from_iter(wishes.served.iter().map(|(_, inner)| *inner));
    application::guard_start_and_end(spec, &served, !earlier.is_null());
    let relayed = application::relay(spec, &served, &mut doubts);
    let mut sidecar = container(spec, &relayed, wishes, &settings);
    sidecar["resources"] =
        resources::of(spec, &wishes.resources, &named(&spec["initContainers"], NAME)["resources"])?;
    put(&mut spec["initContainers"], sidecar);
    let token = json!({ "serviceAccountToken": { "audience": settings.audience, "path": "token" } });
    let field = json!({ "fieldPath": format!("metadata.annotations['{CONFIG}']") });
    let config = json!({ "downwardAPI": { "items": [{ "path": "certus.yaml", "fieldRef": field }] } });
    put(&mut spec["volumes"], json!({ "name": VOLUMES[0], "emptyDir": { "medium": "Memory" } }));
    put(&mut spec["volumes"], json!({ "name": VOLUMES[1], "projected": { "sources": [token, config] } }));
    template["metadata"]["annotations"][CONFIG] = wishes.config(&settings.managers).to_string().into();
    Ok(doubts)
}

/// Returns the reasons why a pod with the sidecar may not work as its author expects.
fn doubts(spec: &Value, wishes: &Wishes) -> Vec<String> {
    let mut doubts = Vec::new();
    if spec["serviceAccountName"].as_str().is_none_or(|account| account == "default") {
        doubts.push("has the service account `default`, so `allow` cannot tell it from other pods: set serviceAccountName".to_owned());
    }
    if spec["hostNetwork"] == true {
        doubts.push(
            "has hostNetwork, so no NetworkPolicy closes its ports, and every program on its machine can use the sidecar's local ports".to_owned(),
        );
    }
    for container in containers(spec) {
        for port in application::probed(container).filter(|port| own_ports(wishes).any(|own| own == *port)) {
            doubts.push(format!("has a probe or hook of port {port}, which is now the sidecar's; it does not reach the application"));
        }
        for (_, inner) in &wishes.served {
            if declared(container).any(|port| port["containerPort"] == *inner && port["hostPort"].is_number())
            {
                doubts.push(format!("has a hostPort for port {inner}, which does not lead to the sidecar"));
            }
        }
    }
    doubts
}

/// Checks the types of the fields that are written.
fn check_shape(template: &Value) -> Result<(), Diagnostic> {
    let containers = containers(&template["spec"]);
    let objects =
        [&template["metadata"], &template["metadata"]["annotations"], &template["metadata"]["labels"]]
            .into_iter()
            .chain(containers.flat_map(|one| [one, &one["lifecycle"]]));
    let lists = [&template["spec"]["initContainers"], &template["spec"]["volumes"]];
    match objects
        .filter(|one| !one.is_object())
        .chain(lists.into_iter().filter(|one| !one.is_array()))
        .find(|one| !one.is_null())
    {
        Some(wrong) => Err(invalid("the pod template", "a mapping or a list", &wrong.to_string())),
        None => Ok(()),
    }
}

/// Returns the sidecar's ports.
fn own_ports(wishes: &Wishes) -> impl Iterator<Item = u16> {
    wishes
        .served
        .iter()
        .map(|(outer, _)| *outer)
        .chain(wishes.called.iter().map(|(local, _)| local.port()))
        .chain([HEALTH_PORT, probes::PORT])
}

/// The containers of a pod share its ports.
fn check_ports(spec: &Value, wishes: &Wishes) -> Result<(), Diagnostic> {
    if containers(spec).any(|container| container["name"] == NAME) {
        return Err(invalid("the name of a container", "another one than the sidecar's", NAME));
    }
    let served = &wishes.served;
    if let Some((_, port)) =
        served.iter().find(|(_, port)| served.iter().filter(|other| other.1 == *port).count() > 1)
    {
        return Err(invalid("certus/serve", "each port once", &port.to_string()));
    }
    let of_application =
        containers(spec).flat_map(declared).filter_map(|port| port["containerPort"].as_u64());
    let mut taken: Vec<u64> =
        of_application.chain(wishes.served.iter().map(|(_, inner)| u64::from(*inner))).collect();
    for port in own_ports(wishes).map(u64::from) {
        if taken.contains(&port) {
            let why =
                invalid("a port of the sidecar", "one that nothing else in the pod has", &port.to_string());
            return Err(why
                .hint("choose another one in certus/serve (OWN_PORT=APPLICATION_PORT) or certus/call. The sidecar always has 7445 and 7446"));
        }
        taken.push(port);
    }
    Ok(())
}

fn container(spec: &Value, relayed: &[Probe], wishes: &Wishes, settings: &Settings) -> Value {
    let fixed = [
        "worker",
        "start",
        "--config=/run/certus/certus.yaml",
        "--pin=$(PIN)",
        "--service-account-token=/run/certus/token",
        DATA_DIR,
    ];
    let more = [format!("--health-listen=[::]:{HEALTH_PORT}")]
        .into_iter()
        // Kubernetes expands `$(NAME)` in arguments.
        .chain(relayed.iter().map(|probe| format!("--probe={probe}").replace('$', "$$")));
    let ports = wishes.served.iter().map(
        |(outer, _)| json!({ "name": format!("mtls-{outer}"), "containerPort": outer, "protocol": "TCP" }),
    );
    let ready = json!({ "path": "/ready", "port": HEALTH_PORT });
    let mut sidecar = json!({
        "name": NAME,
        "image": settings.image,
        // Starts before the application, and stops after it.
        "restartPolicy": "Always",
        "args": fixed.map(str::to_owned).into_iter().chain(more).collect::<Vec<_>>(),
        "env": [
            { "name": "PIN", "valueFrom": { "configMapKeyRef": { "name": settings.roots, "key": "pin" } } },
            { "name": "POD_NAMESPACE", "valueFrom": { "fieldRef": { "fieldPath": "metadata.namespace" } } },
        ],
        "ports": Value::from_iter(ports),
        "startupProbe": { "httpGet": ready, "periodSeconds": 1, "failureThreshold": 120 },
        "readinessProbe": { "httpGet": ready },
        "securityContext": {
            "allowPrivilegeEscalation": false,
            "readOnlyRootFilesystem": true,
            "runAsNonRoot": spec["securityContext"]["runAsUser"] != 0,
            "capabilities": { "drop": ["ALL"] },
            "seccompProfile": { "type": "RuntimeDefault" },
        },
        "volumeMounts": [
            { "name": VOLUMES[1], "mountPath": "/run/certus", "readOnly": true },
            { "name": VOLUMES[0], "mountPath": "/var/lib/certus" },
        ],
    });
    if !wishes.services.is_empty() {
        // A replica is ready only with its application, which waits for this probe.
        sidecar["startupProbe"]["httpGet"]["path"] = "/started".into();
        // Kubelet runs this hook beside the pause of the application.
        sidecar["lifecycle"]["preStop"]["exec"]["command"] =
            json!(["certus", "node", "drain", "--wait", "--timeout=20s", DATA_DIR]);
    }
    sidecar
}

/// Replaces the item with the same name, or puts a new one first: other init containers may call services.
fn put(list: &mut Value, item: Value) {
    let mut items = list.as_array().cloned().unwrap_or_default();
    match items.iter_mut().find(|known| known["name"] == item["name"]) {
        Some(known) => *known = item,
        None => items.insert(0, item),
    }
    *list = items.into();
}
