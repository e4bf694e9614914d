//! Checks the manifests for Kubernetes with the programs that read them, and their commands with the binary.

mod admission;
mod demo;
mod inject;
pub(crate) mod objects;
mod values;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use serde_json::Value;
use test_requirements::{has_program, has_python_module, invariant};

use super::agrees;
use crate::support::harness::{World, port};
use crate::support::repository::repository;
use objects::{containers, list, mistakes, pods, text};
use test_requirements::Bounded;

/// The oldest and the newest version of Kubernetes for which the manifests are checked.
const VERSIONS: [&str; 2] = ["1.30", "1.37"];

/// Kinds of other projects, for which Kubernetes has no schema.
const EXTENSIONS: [&str; 4] =
    ["cert-manager.io/", "gateway.networking.k8s.io/", "monitoring.coreos.com/", "apiserver.config.k8s.io/"];

/// Checks the objects of a group with the Python classes of its project, and prints how many there are.
const CHECK_EXTENSION: &str = r#"
import importlib, sys, yaml

module, group, *files = sys.argv[1:]
models = importlib.import_module(f"{module}.v1")
objects = [object for file in files for object in yaml.safe_load_all(open(file)) if object]
objects = [object for object in objects if object["apiVersion"] == f"{group}/v1"]
for object in objects:
    getattr(models, object["kind"]).model_validate(object, extra="forbid")
print(len(objects))
"#;

/// The hash of a cluster's root.
const ROOT: &str = "4c8b0e3b81f6084f34df9cdc36619bdd946dd5fc9407b2453415e9e8719aad98";

/// Values of the chart, as options of `helm template`.
const VALUES: [&[&str]; 7] = [
    &[],
    &["--set=monitoring.serviceMonitor=true,monitoring.prometheusRule=true,monitoring.labels.release=prom"],
    &[
        "--set=tokenReview=true,publishRoots=true",
        "--set=cluster=prod,workers={shop/web,shop/db},podCertificates={shop/api=api.shop.svc}",
        "--set=service.type=LoadBalancer,image.tag=1.2.3,image.pullSecrets[0].name=registry",
    ],
    &[
        "--set=replicas=5,storage.size=20Gi,storage.className=fast,networkPolicy.enabled=false",
        "--set=priorityClassName=system-cluster-critical,nodeSelector.disk=ssd,tolerations[0].operator=Exists",
    ],
    &["--set=replicas=1,extraArgs[0]=--log=json", "--set-json=networkPolicy.metricsFrom=[]"],
    &[
        "--set=enabled=true,openshift=true,fullnameOverride=pki,passphrase.secretName=unlock",
        "--set=podLabels.team=a,podAnnotations.team=a,commonLabels.owner=b,commonAnnotations.owner=b",
        "--set=serviceAccount.name=ca,serviceAccount.annotations.role=c,podCertificates={shop/api}",
        "--set=service.type=LoadBalancer,service.loadBalancerSourceRanges={192.0.2.0/24}",
        "--set=service.ipFamilyPolicy=PreferDualStack,service.externalTrafficPolicy=Local",
        "--set=image.digest=sha256:4c8b0e3b81f6084f34df9cdc36619bdd946dd5fc9407b2453415e9e8719aad98",
    ],
    &[
        "--set=nameOverride=issuing,podSecurityContext.runAsUser=1000,securityContext.runAsGroup=1000",
        "--set=extraEnv[0].name=CERTUS_LOG,extraEnv[0].value=debug,extraArgs[0]=--health-listen=0.0.0.0:7445",
        r#"--set-json=extraVolumes=[{"name":"audit","emptyDir":{}}]"#,
        r#"--set-json=extraVolumeMounts=[{"name":"audit","mountPath":"/audit"}]"#,
        r#"--set-json=affinity={"nodeAffinity":{}}"#,
        r#"--set-json=topologySpreadConstraints=[{"topologyKey":"rack","maxSkew":1,"whenUnsatisfiable":"DoNotSchedule"}]"#,
    ],
];

pub(crate) fn folder() -> PathBuf {
    repository().join("deploy/kubernetes")
}

/// Returns the files with objects for the API server.
fn files() -> Vec<PathBuf> {
    let entries = |folder: PathBuf| fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let folders = [folder(), folder().join("examples"), folder().join("demo")];
    let is_yaml = |file: &PathBuf| file.extension().is_some_and(|kind| kind == "yaml");
    let all = folders.into_iter().flat_map(entries).filter(is_yaml);
    let files: Vec<PathBuf> = all.filter(|file| !file.ends_with("kustomization.yaml")).collect();
    assert!(files.len() > 5, "{files:?}");
    files
}

pub(crate) fn parse(yaml: &str) -> Vec<Value> {
    serde_saphyr::from_multiple(yaml).unwrap_or_else(|error| panic!("{error}\n{yaml}"))
}

pub(crate) fn read(file: &Path) -> Vec<Value> {
    parse(&fs::read_to_string(file).unwrap())
}

fn chart() -> PathBuf {
    repository().join("deploy/helm/certus")
}

fn template(chart: &Path, release: &str, namespace: &str, values: &[&str]) -> Output {
    let mut helm = Command::new("helm");
    helm.args(["template", release, "--namespace", namespace])
        .args(values)
        .arg(chart)
        .bounded_output()
        .unwrap()
}

/// Returns the objects of the chart as YAML.
pub(crate) fn render(release: &str, namespace: &str, values: &[&str]) -> String {
    let output = template(&chart(), release, namespace, values);
    assert!(output.status.success(), "{values:?}: {}", String::from_utf8_lossy(&output.stderr));
    let yaml = String::from_utf8(output.stdout).unwrap();
    let lines: Vec<&str> = yaml.lines().filter(|line| !line.starts_with("# Source: ")).collect();
    let yaml = lines.join("\n");
    let objects: Vec<&str> = yaml.split("---\n").map(str::trim).filter(|object| !object.is_empty()).collect();
    objects.join("\n---\n") + "\n"
}

/// Returns the arguments of a container, with its variables in them.
fn arguments(container: &Value) -> Vec<String> {
    let with_variables = |argument: &Value| {
        let filled = list(&container["env"]).iter().fold(text(argument).to_owned(), |argument, variable| {
            // What Kubernetes fills in is a name, or the hash of the cluster's root from a ConfigMap.
            let is_root = !variable["valueFrom"]["configMapKeyRef"].is_null();
            let filled_in = if is_root { ROOT } else { "web-0" };
            let value = variable["value"].as_str().unwrap_or(filled_in);
            argument.replace(&format!("$({})", text(&variable["name"])), value)
        });
        assert!(!filled.contains("$("), "{filled}: the container has no such variable");
        filled
    };
    list(&container["args"]).iter().map(with_variables).collect()
}

/// Checks that the binary knows the commands of its containers and of their probes.
fn check_commands(objects: &[Value]) {
    let ours = |container: &&Value| text(&container["image"]).starts_with("localhost/certus:");
    for container in pods(objects).into_iter().flat_map(containers).filter(ours) {
        let mut commands = vec![arguments(container)];
        if let Some(probe) = container.pointer("/startupProbe/exec/command") {
            let words: Vec<&str> = list(probe).iter().map(text).collect();
            assert_eq!(words[0], "certus");
            commands.push(words[1..].iter().map(|word| (*word).to_owned()).collect());
        }
        for command in commands {
            agrees(Command::new(env!("CARGO_BIN_EXE_certus")).args(command).arg("--help"));
        }
    }
}

#[test]
fn the_containers_use_valid_commands() {
    for file in files() {
        check_commands(&read(&file));
    }
}

#[test]
fn the_objects_fit_together_and_have_no_secrets() {
    for file in files() {
        let objects = read(&file);
        assert_eq!(mistakes(&objects), Vec::<String>::new(), "{}", file.display());
        for object in &objects {
            let is_secret = object["kind"] == "Secret";
            assert!(!is_secret || object["data"].is_null() && object["stringData"].is_null(), "{object}");
            invariant!(!object.to_string().contains("PRIVATE KEY"), "{}", file.display());
        }
        for image in pods(&objects).into_iter().flat_map(containers).map(|one| text(&one["image"])) {
            let version = image.strip_prefix("localhost/certus:");
            assert!(version.is_none_or(|version| version == env!("CARGO_PKG_VERSION")), "{image}");
        }
    }
}

#[test]
fn mistakes_in_manifests_are_found() {
    let yaml = fs::read_to_string(folder().join("certus.yaml")).unwrap();
    let wrong = [
        ("targetPort: acme", "targetPort: amce"),
        ("port: health", "port: healthy"),
        ("- port: managers", "- port: manager"),
        ("serviceName: certus-peers", "serviceName: certus-peer"),
        ("serviceAccountName: certus", "serviceAccountName: default"),
        ("- name: data\n              mountPath", "- name: date\n              mountPath"),
        (
            "matchLabels:\n      app.kubernetes.io/name: certus",
            "matchLabels:\n      app.kubernetes.io/name: cert",
        ),
    ];
    for (right, wrong) in wrong {
        assert!(yaml.contains(right), "{right}");
        assert!(!mistakes(&parse(&yaml.replace(right, wrong))).is_empty(), "{wrong}");
    }
}

#[test]
fn the_nodes_in_the_examples_have_valid_configurations() {
    let world = World::new();
    let mut checked = 0;
    for map in files().iter().flat_map(|file| read(file)).filter(|object| object["kind"] == "ConfigMap") {
        world.write("certus.yaml", text(&map["data"]["certus.yaml"]));
        let mut command = world.command(&["config", "check", "certus.yaml", "--no-files"]);
        command.env("POD", "web-0").env("NAMESPACE", "default");
        world.run_with(command, "").ok();
        checked += 1;
    }
    assert!(checked > 0);
}

/// Returns a value without its texts.
fn shape(value: &Value) -> Value {
    match value {
        Value::Object(fields) => fields.iter().map(|(key, value)| (key.clone(), shape(value))).collect(),
        Value::Array(elements) => elements.iter().map(shape).collect(),
        _ => Value::Null,
    }
}

#[test]
fn the_issuer_for_cert_manager_is_the_one_that_the_command_prints() {
    let world = World::new();
    let [listen, public] = [(); 2].map(|()| format!("127.0.0.1:{}", port()));
    let init = ["cluster", "init", "--name", "prod", "--data-dir", "m1", "--listen", &listen, "--no-start"];
    world.run(&init).ok();
    let manager = world.daemon(&["manager", "start", "--data-dir", "m1", "--public-listen", &public]);
    manager.ready(&world.path("m1"));
    let created =
        world.run(&["token", "create", "--service", "--san", "*.default.svc", "--json"]).ok().json();
    let client = list(&created["clients"]).iter().find(|client| client["client"] == "cert-manager").unwrap();
    let issuer = |objects: Vec<Value>| {
        let issuer = objects.iter().find(|object| object["kind"] == "ClusterIssuer").unwrap();
        shape(&issuer["spec"])
    };
    assert_eq!(
        issuer(parse(text(&client["text"]))),
        issuer(read(&folder().join("examples/cert-manager.yaml")))
    );
}

#[test]
fn the_chart_makes_valid_objects() {
    if !has_program("helm") {
        return;
    }
    agrees(Command::new("helm").args(["lint", "--strict"]).arg(chart()));
    let world = World::new();
    let mut files = Vec::new();
    for (number, values) in VALUES.into_iter().enumerate() {
        let yaml = render("ca", "security", values);
        assert_eq!(mistakes(&parse(&yaml)), Vec::<String>::new(), "{values:?}");
        for object in parse(&yaml).iter().filter(|object| !text(&object["kind"]).starts_with("Cluster")) {
            assert_eq!(object["metadata"]["namespace"], "security", "{object}");
        }
        files.push(world.write(&format!("{number}.yaml"), &yaml));
    }
    check_schemas(&files, &VERSIONS);
    files.iter().for_each(|file| check_commands(&read(file)));
}

/// The manifests are for users without helm. After a change of the chart run
/// `CERTUS_GENERATE=1 cargo test -p certus --test it deploy::`.
#[test]
fn the_manifests_are_those_of_the_chart() {
    if !has_program("helm") {
        return;
    }
    let file = folder().join("certus.yaml");
    let expected = format!(
        "# Generated from deploy/helm/certus with its default values.\n{}",
        render("certus", "certus", &[])
    );
    if std::env::var_os("CERTUS_GENERATE").is_some() {
        fs::write(&file, &expected).unwrap();
    }
    let same = fs::read_to_string(&file).unwrap() == expected;
    assert!(
        same,
        "certus.yaml is not what the chart makes: CERTUS_GENERATE=1 cargo test -p certus --test it deploy::"
    );
    let chart = &read(&repository().join("deploy/helm/certus/Chart.yaml"))[0];
    assert_eq!([&chart["version"], &chart["appVersion"]], [env!("CARGO_PKG_VERSION"); 2]);
}

/// Returns what `kubectl apply -k deploy/kubernetes` applies.
fn kustomized() -> Vec<Value> {
    // Without a configuration it knows no cluster.
    let mut kubectl = Command::new("kubectl");
    parse(&agrees(kubectl.env("KUBECONFIG", "/dev/null").arg("kustomize").arg(folder())))
}

#[test]
fn kustomize_reads_the_manifests() {
    if !has_program("kubectl") {
        return;
    }
    let objects = kustomized();
    assert_eq!(mistakes(&objects), Vec::<String>::new());
    assert_eq!(objects.len(), read(&folder().join("certus.yaml")).len() + 1);
}

#[test]
fn the_manifests_follow_the_schemas() {
    let has_newer_fields = |file: &PathBuf| file.ends_with("pod-certificate.yaml");
    let (newer, others): (Vec<PathBuf>, Vec<PathBuf>) = files().into_iter().partition(has_newer_fields);
    check_schemas(&others, &VERSIONS);
    check_schemas(&newer, &VERSIONS[1..]);
    check_extension("cloudcoil.models.cert_manager", "cert-manager.io", &files());
}

fn check_schemas(files: &[PathBuf], versions: &[&str]) {
    if !has_python_module("kubernetes_validate") {
        return;
    }
    let mut validate = Command::new("python3");
    validate.args(["-m", "kubernetes_validate", "--strict", "--quiet"]);
    validate.args(versions.iter().map(|version| format!("--kubernetes-version={version}"))).args(files);
    let output = agrees(&mut validate);
    let is_known = |line: &str| EXTENSIONS.iter().any(|group| line.contains(&format!(" {group}")));
    let unknown: Vec<&str> = output.lines().filter(|line| !is_known(line)).collect();
    assert!(unknown.is_empty(), "{unknown:?}");
}

/// Checks the objects of another project, for which Kubernetes has no schema.
fn check_extension(module: &str, group: &str, files: &[PathBuf]) {
    if has_python_module(module) {
        let mut python = Command::new("python3");
        let checked = agrees(python.args(["-c", CHECK_EXTENSION, module, group]).args(files));
        assert_ne!(checked.trim(), "0", "{group}");
    }
}
