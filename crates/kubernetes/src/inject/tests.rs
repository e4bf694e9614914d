//! Injection into a small stream of objects.

use serde_json::json;

use super::*;

const WEB: &str = r#"# A comment.
kind: ConfigMap
data: {a: 0644}
---
kind: Deployment
metadata: {name: web, annotations: {certus/serve: "8080", certus/allow: "edge, shop/*", certus/call: "5432=db:5432"}}
spec:
  template:
    metadata: {labels: {app: web, tier: front}}
    spec:
      serviceAccountName: web
      automountServiceAccountToken: no
      containers:
        - name: web
          ports: [{name: http, containerPort: 8080}]
          args: ["on", "0644", "1e3", "null", "1:20", "y", "0o7", "1_000", "2026-01-01", "~", "", " a", "a: b", "x\ny\n"]
          livenessProbe: {httpGet: {path: "/healthz?full=1", port: http}, periodSeconds: 3}
      volumes: [{name: s, secret: {defaultMode: 0440}}]
---
kind: Service
spec: {selector: {app: web}, ports: [{port: 80, targetPort: http}, {port: 9090}]}
"#;

fn injected(text: &str) -> Result<Injected, Diagnostic> {
    inject(text, &Options::default())
}

#[test]
fn a_second_run_changes_nothing_and_other_values_stay() {
    let first = injected(WEB).unwrap();
    assert!(
        first.text.starts_with("# A comment.\nkind: ConfigMap\ndata: {a: 0644}\n---\n")
            && first.notes.is_empty(),
        "{}",
        first.text
    );
    let second = injected(&first.text).unwrap();
    assert_eq!((&second.text, &second.objects), (&first.text, &first.objects));
    let pod = &first.objects[1]["spec"]["template"]["spec"];
    assert_eq!(
        (&pod["volumes"][2]["secret"]["defaultMode"], &pod["automountServiceAccountToken"]),
        (&json!(0o440), &json!(false))
    );
    // Kubernetes reads these as something else unless they are quoted.
    for word in ["on", "0644", "1e3", "null", "y", "0o7", "1_000", "~"] {
        assert!(!first.text.contains(&format!("- {word}\n")), "{word}\n{}", first.text);
    }
    let liveness = json!({ "httpGet": { "path": "/8080/healthz?full=1", "port": 7446 }, "periodSeconds": 3 });
    assert_eq!(pod["containers"][0]["livenessProbe"], liveness);
    assert_eq!(
        pod["initContainers"][0]["args"].as_array().unwrap()[7..],
        ["--probe=8080", "--probe=8080/healthz?full=1"]
    );
    assert_eq!(
        first.objects[2]["spec"]["ports"],
        json!([{ "port": 80, "targetPort": 8443 }, { "port": 9090 }])
    );
}

#[test]
fn a_wrong_annotation_is_an_error() {
    for (from, to) in [
        ("\"8080\"", "8080"),
        ("\"8080\"", "\"8443\""),
        ("certus/allow", "certus/alow"),
        ("edge, shop/*", ""),
        ("shop/*", "sh*/web"),
        ("5432=db", "8080=db"),
        ("db:5432", "db"),
        ("5432=db", "[::]:8080=db"),
        ("5432=db", "localhost:5432=db"),
        ("volumes: [{name: s, secret: {defaultMode: 0440}}]", "volumes: 3"),
        ("kind: Service", "kind: ["),
        ("\"8080\"", "\"8080,8080\""),
        ("db:5432", "db:0"),
        ("name: s,", "name: certus-identity,"),
        ("      containers:", "      initContainers: [{name: certus}]\n      containers:"),
    ] {
        assert!(injected(&WEB.replace(from, to)).is_err(), "{to}");
    }
}

#[test]
fn a_second_run_keeps_the_options_of_the_first() {
    let given = |text: &str| Some(text.to_owned());
    let options =
        Options { image: given("i"), managers: vec!["m:1".into()], roots: given("r"), audience: given("a") };
    let first = inject(WEB, &options).unwrap().text;
    assert_eq!(injected(&first).unwrap().text, first);
    let upgraded = inject(&first, &Options { image: given("j"), ..Options::default() }).unwrap();
    assert_eq!(upgraded.objects[1]["spec"]["template"]["spec"]["initContainers"][0]["image"], "j");
}

#[test]
fn services_follow_a_change_of_the_served_ports() {
    let first = injected(&WEB.replace("\"8080\"", "\"8080,9090\"")).unwrap().objects;
    for (serve, targets) in
        [("9090,8080", [8444, 8443]), ("9090", [8080, 8443]), ("9443=8080,9090", [9443, 8444])]
    {
        let mut objects = first.clone();
        objects[1]["metadata"]["annotations"]["certus/serve"] = serve.into();
        let second = injected(&json!({ "kind": "List", "items": objects }).to_string()).unwrap();
        let ports = &second.objects[2]["spec"]["ports"];
        assert_eq!(
            [&ports[0]["targetPort"], &ports[1]["targetPort"]],
            targets.map(Value::from).each_ref(),
            "{serve}"
        );
    }
}

#[test]
fn a_pod_that_may_not_work_gets_a_note() {
    let canary =
        "---\nkind: Pod\nmetadata: {labels: {app: web, app: web}}\nspec: {containers: [{name: a}]}\n";
    let policy = "---\nkind: NetworkPolicy\nspec: {ingress: [{ports: [{port: 8080}]}]}\n";
    let disabled =
        injected(WEB).unwrap().text.replace("certus/allow:", "certus/inject: 'false'\n    certus/allow:");
    for (text, note) in [
        (format!("{WEB}{canary}"), "without a sidecar"),
        (format!("{WEB}{policy}"), "now need port 8443"),
        (WEB.replace("{selector:", "{clusterIP: None, selector:"), "headless"),
        (WEB.replace("port: http}, period", "port: http, scheme: HTTPS}, period"), "livenessProbe"),
        (disabled, "keeps its earlier sidecar"),
    ] {
        let notes = injected(&text).unwrap().notes;
        assert!(notes.len() == 1 && notes[0].contains(note), "{note}: {notes:?}");
    }
}
