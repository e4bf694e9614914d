//! What the values of the chart do, and what an upgrade must not change.

use std::fs;
use std::process::Command;

use serde_json::{Value, json};
use test_requirements::has_program;

use super::objects::{list, text};
use super::{agrees, chart, files, parse, read, render, template};
use crate::support::harness::World;

/// The values of the first chart. `helm upgrade --reuse-values` passes only these.
const FIRST_VALUES: &str = r#"
image: {repository: localhost/certus, tag: "", pullPolicy: IfNotPresent, pullSecrets: []}
replicas: 3
cluster: ""
workers: []
podCertificates: []
extraArgs: []
storage: {size: 2Gi, className: ""}
resources: {requests: {cpu: 100m, memory: 128Mi}, limits: {memory: 1Gi}}
service: {type: ClusterIP, annotations: {}}
networkPolicy:
  enabled: true
  metricsFrom: [{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: monitoring}}}]
monitoring: {serviceMonitor: false, prometheusRule: false, labels: {}}
nodeSelector: {}
tolerations: []
priorityClassName: ""
"#;
const IDS: [&str; 3] = ["runAsUser", "runAsGroup", "fsGroup"];

fn stateful_set(values: &[&str]) -> Value {
    let objects = parse(&render("ca", "security", values));
    objects.into_iter().find(|object| object["kind"] == "StatefulSet").unwrap()
}

#[test]
fn an_upgrade_keeps_names_and_immutable_fields() {
    if !has_program("helm") {
        return;
    }
    let labels =
        ["--set=commonLabels.team=a,commonAnnotations.team=a,podLabels.app\\.kubernetes\\.io/name=b"];
    let objects = parse(&render("ca", "security", &labels));
    let name = |object: &Value| format!("{}/{}", text(&object["kind"]), text(&object["metadata"]["name"]));
    assert_eq!(
        objects.iter().map(name).collect::<Vec<_>>().join(" "),
        "NetworkPolicy/ca PodDisruptionBudget/ca ServiceAccount/ca Secret/ca-join Secret/ca-operator \
         ClusterRole/ca.security-pods ClusterRoleBinding/ca.security-pods Role/ca RoleBinding/ca Service/ca Service/ca-peers StatefulSet/ca"
    );
    let spec = &objects.last().unwrap()["spec"];
    let selector = json!({ "app.kubernetes.io/name": "certus", "app.kubernetes.io/instance": "ca" });
    assert_eq!(spec["selector"], json!({ "matchLabels": selector }));
    assert_eq!(spec["template"]["metadata"]["labels"]["app.kubernetes.io/name"], "certus");
    assert_eq!([&spec["serviceName"], &spec["podManagementPolicy"]], ["ca-peers", "Parallel"]);
    let claim =
        json!({ "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": "2Gi" } } });
    assert_eq!(spec["volumeClaimTemplates"], json!([{ "metadata": { "name": "data" }, "spec": claim }]));
}

#[test]
fn the_reused_values_of_the_first_chart_make_the_same_objects() {
    if !has_program("helm") {
        return;
    }
    let world = World::new();
    agrees(Command::new("cp").arg("-RL").arg(chart()).arg(world.path("chart")));
    world.write("chart/values.yaml", FIRST_VALUES);
    let output = template(&world.path("chart"), "ca", "security", &["--is-upgrade"]);
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    assert_eq!(parse(&String::from_utf8(output.stdout).unwrap()), parse(&render("ca", "security", &[])));
}

#[test]
fn values_remove_the_user_ids_and_nothing_else() {
    if !has_program("helm") {
        return;
    }
    let context =
        |values: &[&str]| stateful_set(values)["spec"]["template"]["spec"]["securityContext"].take();
    let mut expected = context(&[]);
    for id in IDS {
        assert_eq!(expected.as_object_mut().unwrap().remove(id), Some(65532.into()));
    }
    let members = format!("--set={}", IDS.map(|id| format!("podSecurityContext.{id}=null")).join(","));
    for value in ["--set=openshift=true", "--set=podSecurityContext=null", &members] {
        assert_eq!(context(&[value]), expected, "{value}");
    }
    assert_eq!(context(&["--set=podSecurityContext.fsGroup=1000650000"])["fsGroup"], 1_000_650_000);
}

#[test]
fn the_manager_reads_its_passphrase_from_the_secret() {
    if !has_program("helm") {
        return;
    }
    let set = stateful_set(&["--set=passphrase.secretName=unlock,passphrase.key=word"]);
    let pod = &set["spec"]["template"]["spec"];
    let (secret, container) = (&pod["volumes"][0]["secret"], &pod["containers"][0]);
    assert_eq!([&secret["secretName"], &secret["items"][0]["key"]], ["unlock", "word"]);
    let (folder, file) =
        (text(&container["volumeMounts"][1]["mountPath"]), text(&secret["items"][0]["path"]));
    assert!(list(&container["args"]).contains(&format!("--passphrase-file={folder}/{file}").into()));
}

#[test]
fn each_value_for_pods_adds_only_its_own_right() {
    if !has_program("helm") {
        return;
    }
    let rules = |value: &str| {
        let objects = parse(&render("ca", "security", &[value]));
        objects.into_iter().find(|object| object["kind"] == "ClusterRole").unwrap()["rules"].take()
    };
    let (review, publish) = ("--set=publishRoots=false", "--set=tokenReview=false,publishRoots=true");
    let rule =
        json!({ "apiGroups": ["authentication.k8s.io"], "resources": ["tokenreviews"], "verbs": ["create"] });
    assert_eq!(rules(review), json!([rule]));
    let rule = json!({
        "apiGroups": [""], "resources": ["configmaps"], "resourceNames": ["ca-root"], "verbs": ["create", "patch"],
    });
    assert_eq!(rules(publish), json!([rule]));
    // A change of the StatefulSet would restart the managers.
    assert_eq!(stateful_set(&["--set=tokenReview=false"]), stateful_set(&[]));
    assert!(!render("ca", "security", &["--set=tokenReview=false"]).contains("ClusterRole"));
    assert!(stateful_set(&[publish]).to_string().contains("--publish-roots=$(NAME)-root"));
}

#[test]
fn names_that_are_too_long_are_refused() {
    if !has_program("helm") {
        return;
    }
    let (namespace, longest_release) = ("n".repeat(47), "r".repeat(53));
    render("ca", &namespace, &[]);
    render("pki", &namespace, &["--set=cluster=prod"]);
    render("pki", &namespace, &["--set=extraArgs={--cluster=prod}"]);
    for (release, hint) in [("pki", "--set cluster=NAME"), (&longest_release, "--set fullnameOverride=NAME")]
    {
        let output = template(&chart(), release, &namespace, &[]);
        assert!(
            !output.status.success() && String::from_utf8_lossy(&output.stderr).contains(hint),
            "{output:?}"
        );
    }
}

#[test]
fn values_that_cannot_work_are_refused() {
    if !has_program("helm") {
        return;
    }
    for (release, values, hint) in [
        ("my.ca", "replicas=3", "fullnameOverride"),
        ("1ca", "replicas=3", "fullnameOverride"),
        ("on", "replicas=3", "fullnameOverride"),
        ("ca", "cluster=a,extraArgs={--cluster=b}", "remove --cluster"),
        ("ca", "enabled=false", "`condition`"),
        ("ca", "service.externalTrafficPolicy=Local", "service.type"),
    ] {
        let output = template(&chart(), release, "security", &["--set", values]);
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && said.contains(hint), "{release} {values}: {said}");
    }
    let set = stateful_set(&["--set=storage.className=-"]);
    assert_eq!(set["spec"]["volumeClaimTemplates"][0]["spec"]["storageClassName"], "");
}

/// The manual removes the ids for OpenShift with `sed '/: 65532$/d'`.
#[test]
fn the_manifests_assume_no_address_family_and_their_ids_can_be_removed() {
    for file in files() {
        let yaml = fs::read_to_string(&file).unwrap();
        assert!(!yaml.contains("0.0.0.0:"), "{}", file.display());
        let kept: Vec<&str> = yaml.lines().filter(|line| !line.ends_with(": 65532")).collect();
        let objects = parse(&kept.join("\n"));
        assert_eq!(objects.len(), read(&file).len());
        let objects = Value::from(objects).to_string();
        assert!(IDS.iter().all(|id| !objects.contains(&format!("\"{id}\""))), "{}", file.display());
    }
}
