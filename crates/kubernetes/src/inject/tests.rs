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
            && matches!(&first.notes[..], [note] if note.contains("closes port 9090")),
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
        ("containers:", "noContainers:"),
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
    let disabled =
        injected(WEB).unwrap().text.replace("certus/allow:", "certus/inject: 'false'\n    certus/allow:");
    for (text, note) in [
        (format!("{WEB}{canary}"), "without a sidecar"),
        (
            WEB.replace("containerPort: 8080}", "containerPort: 8080}, {containerPort: 9091}"),
            "closes port 9091",
        ),
        (WEB.replace("{selector:", "{clusterIP: None, selector:"), "headless"),
        (WEB.replace("{selector:", "{type: LoadBalancer, selector:"), "callers from outside need mutual TLS"),
        (WEB.replace("full=1", "a b"), "livenessProbe"),
        (WEB.replace("port: http}, period", "port: 8443}, period"), "now the sidecar's"),
        (WEB.replace("containerPort: 8080", "containerPort: 8080, hostPort: 80"), "hostPort"),
        (disabled, "keeps its earlier sidecar"),
    ] {
        let mut notes = injected(&text).unwrap().notes;
        notes.retain(|note| !note.contains("closes port 9090"));
        assert!(notes.len() == 1 && notes[0].contains(note), "{note}: {notes:?}");
    }
}

#[test]
fn a_network_policy_allows_only_the_ports_of_the_sidecar() {
    let text =
        WEB.replace("5432=db", "[::]:5432=db").replace("{name: web, ", "{name: web, namespace: shop, ");
    let first = injected(text.trim_end()).unwrap();
    let [_, web, _, policy] = &first.objects[..] else { panic!("{}", first.text) };
    assert_eq!(injected(&first.text).unwrap().objects, first.objects);
    assert_eq!(web["spec"]["template"]["metadata"]["labels"]["certus/workload"], "deployment-web");
    assert_eq!(policy["metadata"], json!({ "name": "certus-deployment-web", "namespace": "shop" }));
    let expected = json!({
        "podSelector": { "matchLabels": { "certus/workload": "deployment-web" } },
        "policyTypes": ["Ingress"],
        "ingress": [{ "ports": [{ "port": 8443, "protocol": "TCP" }, { "port": 5432, "protocol": "TCP" }] }],
    });
    assert_eq!(policy["spec"], expected);

    let only_calls = injected(&first.text.replace("certus/serve", "a").replace("certus/allow", "b")).unwrap();
    assert!(only_calls.objects[1]["spec"]["template"]["metadata"]["labels"]["certus/workload"].is_null());
    let labels = ["a", "b"].map(|end| {
        network_policy::label(&json!({ "kind": "Job", "metadata": { "name": "n".repeat(80) + end } }))
    });
    assert!(labels[0] != labels[1] && labels[0].len() == 63, "{labels:?}");
}

#[test]
fn a_policy_of_the_user_is_not_widened_and_leaves_no_way_around_the_sidecar() {
    let own = "podSelector: {matchLabels: {app: web}}";
    let by_expression = "podSelector: {matchExpressions: [{key: app, operator: In, values: [web]}]}";
    // The first port of the user's policy afterwards, and whether ours allows anything. `None` is a refusal.
    for (selector, rule, expected) in [
        (own, "ports: [{port: 8080}], from: [{podSelector: {}}]", Some((json!(8443), false))),
        (by_expression, "ports: [{port: http}]", Some((json!(8443), false))),
        (own, "ports: [{port: 8080, protocol: UDP}]", Some((json!(8080), false))),
        ("podSelector: {}", "ports: [{port: 8443}]", Some((json!(8443), false))),
        ("podSelector: {matchLabels: {app: db}}", "ports: [{port: 8080}]", Some((json!(8080), true))),
        ("policyTypes: [Egress]", "ports: [{port: 8080}]", Some((json!(8080), true))),
        ("podSelector: {}", "ports: [{port: 8080}]", None),
        (own, "from: [{podSelector: {}}]", None),
        (own, "ports: [{protocol: TCP}]", None),
        (own, "ports: [{port: 8000, endPort: 9000}]", None),
        (own, "ports: [{port: 7446}]", None),
    ] {
        let text = format!("{WEB}---\nkind: NetworkPolicy\nspec: {{{selector}, ingress: [{{{rule}}}]}}\n");
        let outcome = injected(&text).ok().map(|first| {
            assert_eq!(injected(&first.text).unwrap().objects, first.objects);
            let port = &first.objects[3]["spec"]["ingress"][0]["ports"][0]["port"];
            (port.clone(), first.objects[4]["spec"]["ingress"].is_array())
        });
        assert_eq!(outcome, expected, "{selector}; {rule}");
    }
}

/// Injects a pod that serves port 8080. Returns its spec, after checking that a second run changes nothing.
fn pod(annotations: &str, spec: &str) -> Result<Value, Diagnostic> {
    let first = injected(&format!(
        "kind: Pod\nmetadata: {{annotations: {{certus/serve: '8080', certus/allow: a, {annotations}}}}}\nspec: {{{spec}}}"
    ))?;
    assert_eq!(injected(&first.text).unwrap().objects, first.objects);
    Ok(first.objects[0]["spec"].clone())
}

#[test]
fn all_that_kubelet_sends_arrives_at_its_own_container() {
    let spec = pod(
        "",
        "containers: [{name: exporter, ports: [{name: http, containerPort: 9113}], livenessProbe: {httpGet: {port: http}}, \
           startupProbe: {httpGet: {port: 8080, host: db}}, readinessProbe: {tcpSocket: {port: 8080}}}], \
         initContainers: [{name: web, restartPolicy: Always, ports: [{name: http, containerPort: 8080}], \
           startupProbe: {grpc: {port: 8080, service: a.B}}, \
           livenessProbe: {httpGet: {port: http, scheme: HTTPS, path: 'a b#c', httpHeaders: [{name: A, value: b}]}}, \
           lifecycle: {postStart: {httpGet: {port: 8080}}, preStop: {httpGet: {port: http, path: /drain}}}}]",
    )
    .unwrap();
    let (exporter, web) = (&spec["containers"][0], &spec["initContainers"][1]);
    assert_eq!(exporter["livenessProbe"], json!({ "httpGet": { "port": "http" } }));
    assert_eq!(exporter["startupProbe"], json!({ "httpGet": { "port": 8080, "host": "db" } }));
    assert_eq!(web["lifecycle"]["preStop"], json!({ "httpGet": { "path": "/8080/drain", "port": 7446 } }));
    let headers = json!([{ "name": "A", "value": "b" }]);
    assert_eq!(
        web["livenessProbe"]["httpGet"],
        json!({ "path": "/https:8080/a%20b", "port": 7446, "scheme": "HTTP", "httpHeaders": headers })
    );
    let expected = ["8080", "grpc:8080/a.B", "https:8080/a%20b", "8080/", "8080/drain"]
        .map(|one| format!("--probe={one}"));
    assert_eq!(spec["initContainers"][0]["args"].as_array().unwrap()[7..], expected);
    assert_eq!(application::targets(&spec, 8080), [8080], "for a Service, `http` is the exporter's port");
}

#[test]
fn the_application_keeps_its_grace_period_after_the_pause() {
    for (grace, hooks, expected) in [
        ("null", "{}", json!([35, 5])),
        ("3", "{}", json!([8, 5])),
        ("0", "{}", json!([0, null])),
        ("3", "{preStop: {sleep: {seconds: 1}}}", json!([3, 1])),
    ] {
        let spec =
            pod("", &format!("terminationGracePeriodSeconds: {grace}, containers: [{{lifecycle: {hooks}}}]"))
                .unwrap();
        let pause = &spec["containers"][0]["lifecycle"]["preStop"]["sleep"]["seconds"];
        assert_eq!(json!([spec["terminationGracePeriodSeconds"], pause]), expected);
    }
}

#[test]
fn the_resources_follow_the_application_unless_annotations_set_them() {
    let guaranteed = "requests: {cpu: 1000m}, limits: {cpu: 1, memory: 1Gi}";
    for (own, annotations, expected) in [
        ("", "", Some("20m - 32Mi -")),
        ("limits: {memory: 1Gi}", "", Some("20m - 32Mi 256Mi")),
        ("requests: {cpu: 0.5}, limits: {cpu: 1, memory: 1Gi}", "", Some("20m 500m 32Mi 256Mi")),
        (guaranteed, "", Some("200m 200m 128Mi 128Mi")),
        (guaranteed, "certus/cpu-limit: none, certus/memory-request: 1G", Some("200m - 1G 1G")),
        ("", "certus/cpu-limit: 10m, certus/memory-limit: 64Mi", Some("10m 10m 32Mi 64Mi")),
        ("", "certus/cpu-limit: 10m, certus/cpu-request: '1'", None),
        ("", "certus/memory-limit: 64MB", None),
        ("", "certus/memory-limit: 128m", None),
        (guaranteed, "certus/cpu-limit: 500m", Some("500m 500m 128Mi 128Mi")),
        ("", "certus/cpu-limit: '-1'", None),
    ] {
        let shown = pod(annotations, &format!("containers: [{{resources: {{{own}}}}}]")).ok().map(|spec| {
            let all = &spec["initContainers"][0]["resources"];
            ["cpu", "memory"]
                .map(|name| ["requests", "limits"].map(|list| all[list][name].as_str().unwrap_or("-")))
                .concat()
                .join(" ")
        });
        assert_eq!(shown.as_deref(), expected, "{own} {annotations}");
    }
}

#[test]
fn concatenated_json_objects_are_a_stream() {
    let objects = yaml::Stream::read(WEB).unwrap().documents;
    let output = injected(&String::from_iter(objects.iter().map(|one| format!("{one:#}")))).unwrap().text;
    assert_eq!(injected(&output).unwrap().objects, injected(WEB).unwrap().objects);
}

#[test]
fn all_containers_pause_and_a_live_object_loses_its_replaced_probe() {
    let spec =
        pod("", "containers: [{name: proxy}, {name: web, livenessProbe: {grpc: {port: 8080}}}]").unwrap();
    assert!([0, 1].iter().all(|at| spec["containers"][at]["lifecycle"]["preStop"].is_object()));
    assert!(spec["containers"][0]["readinessProbe"].is_null());
    let live = WEB.replace("{name: web, ", "{resourceVersion: '1', ").replace("httpGet", "tcpSocket");
    let probe = "/spec/template/spec/containers/0/livenessProbe/tcpSocket";
    assert_eq!(injected(&live).unwrap().objects[1].pointer(probe), Some(&Value::Null));
}

#[test]
fn the_sidecar_fits_into_the_resources_of_the_whole_pod() {
    let own = "resources: {requests: {cpu: 100m}, limits: {cpu: 200m}}";
    for (annotation, expected) in [
        ("", Some(json!({}))),
        ("certus/cpu-limit: 100m", Some(json!({ "requests": { "cpu": "0" }, "limits": { "cpu": "100m" } }))),
        ("certus/cpu-limit: 300m", None),
        ("certus/cpu-request: 1m", None),
    ] {
        let spec = pod(annotation, &format!("{own}, containers: [{{{own}}}]"));
        assert_eq!(spec.ok().map(|spec| spec["initContainers"][0]["resources"].clone()), expected);
    }
}

#[test]
fn a_member_of_a_service_starts_before_its_application_and_drains_before_its_end() {
    let member = WEB
        .replace("certus/call: \"5432=db:5432\"", "certus/member-of: web, certus/call: \"5432=service:db\"");
    let first = injected(&member).unwrap();
    assert_eq!(injected(&first.text).unwrap().text, first.text);
    let template = &first.objects[1]["spec"]["template"];
    let config: Value =
        serde_json::from_str(template["metadata"]["annotations"][CONFIG].as_str().unwrap()).unwrap();
    assert_eq!(
        (&config["listeners"][0]["service"], &config["peers"][0]["service"]),
        (&json!("web"), &json!("db"))
    );
    let sidecar = &template["spec"]["initContainers"][0];
    assert_eq!(sidecar["startupProbe"]["httpGet"]["path"], "/started");
    assert_eq!(sidecar["lifecycle"]["preStop"]["exec"]["command"][2], "drain");
    assert!(injected(&member.replace("member-of: web", "member-of: 'web,admin'")).is_err());
}
