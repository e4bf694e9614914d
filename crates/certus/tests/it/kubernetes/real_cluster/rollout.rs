//! An injected Deployment of 20 replicas, which Helm installs and rolls under a ResourceQuota while another pod calls it.

use std::time::Instant;

use serde_json::json;

use super::{Kubernetes, SERVICE, install};
use crate::support::harness::until;

const REPLICAS: usize = 20;
const ROLLED_OUT: &str = "kubectl rollout status deployment/web --timeout=280s";
/// The container has limits for the quota.
const MORE: &str = "
          resources: {requests: {cpu: 1m, memory: 8Mi}, limits: {cpu: 500m, memory: 64Mi}}
          livenessProbe: {httpGet: {path: /index.html, port: http}, timeoutSeconds: 10}";
/// Prints a line that changes if a manager is replaced or restarted.
const MANAGERS: &str =
    "kubectl -n certus get pods -o jsonpath='{.items[*].metadata.uid} {.items[*].status..restartCount}'";

#[test]
#[ignore = "needs a Kubernetes: .ci/nightly kubernetes"]
fn an_injected_deployment_is_rolled_without_a_failed_request() {
    let Some(kubernetes) = Kubernetes::new() else { return };
    install(&kubernetes, "--set publishRoots=true,tokenReview=false");
    let managers = kubernetes.shell(MANAGERS);
    kubernetes.shell(
        "helm upgrade certus $DEPLOY/helm/certus -n certus --reset-then-reuse-values --wait --set tokenReview=true
         certus admit add web --service-account default/web
         certus admit add edge --service-account default/edge
         helm plugin install $DEPLOY/helm/certus-inject
         mkdir -p web/templates",
    );
    kubernetes.world.write("web/Chart.yaml", "{apiVersion: v2, name: web, version: 1.0.0}");
    let example = kubernetes.shell("cat $DEPLOY/kubernetes/examples/sidecar.yaml");
    let image = format!(
        "localhost/busybox:1\n          command: [sh, -c, '{SERVICE}', '{{{{ .Release.Revision }}}}']{MORE}"
    );
    let template = example.replace("replicas: 2", &format!("replicas: {REPLICAS}"));
    kubernetes
        .world
        .write("web/templates/web.yaml", &template.replace("registry.example.com/web:1.0", &image));
    let release = || {
        let start = Instant::now();
        kubernetes
            .shell(&format!("helm upgrade --install web ./web --post-renderer certus-inject; {ROLLED_OUT}"));
        let pods = || kubernetes.shell("kubectl get pods -l app=web -o name").lines().count();
        until("the former pods are gone", || pods() == REPLICAS, || kubernetes.state());
        println!("{REPLICAS} new pods after {:.0?}", start.elapsed());
    };
    kubernetes.apply("examples/edge.yaml");
    kubernetes.shell(
        "kubectl rollout status deployment/edge --timeout=3m
         kubectl create quota all --hard=requests.cpu=100,requests.memory=100Gi,limits.cpu=100,limits.memory=100Gi",
    );
    kubernetes.eventually(
        "{ kubectl run bare --image=none --dry-run=server 2>&1 || true; } | grep 'must specify limits'",
    );
    release();
    hooks_and_probes_arrive(&kubernetes);
    kubernetes.shell(
        "kubectl get pods -l app=web -o jsonpath='{.items[0].metadata.name}' >deleted
         kubectl create token web --audience certus --bound-object-kind Pod --bound-object-name $(cat deleted) >token
         certus admit test token",
    );

    kubernetes.under_traffic(|| {
        release();
        release();
    });
    only_running_pods_are_listed(&kubernetes);
    let said = kubernetes.try_shell("certus admit test token", "");
    assert!(
        said.code != 0 && (said.stdout.clone() + &said.stderr).contains("was deleted"),
        "{}",
        said.stdout
    );
    // The pods of `edge` have no limits.
    kubernetes.shell("kubectl delete quota all");
    withdraw(&kubernetes);
    assert_eq!(kubernetes.shell(MANAGERS), managers);
}

/// A pod of the class Guaranteed with a short grace period, whose two containers call their ports `http`.
fn hooks_and_probes_arrive(kubernetes: &Kubernetes) {
    let container = |name: &str, address: &str, port: u16| {
        let script = format!(
            "trap exit TERM; echo >/dev/shm/index.html; httpd -vv -f -p {address}:{port} -h /dev & wait"
        );
        json!({
            "name": name, "image": "localhost/busybox:1", "command": ["sh", "-c", script],
            "ports": [{ "name": "http", "containerPort": port }],
            "resources": { "limits": { "cpu": "100m", "memory": "64Mi" } },
            "readinessProbe": { "httpGet": { "path": "/shm", "port": "http" }, "periodSeconds": 1 },
        })
    };
    let mut exporter = container("exporter", "0.0.0.0", 9113);
    exporter["lifecycle"] = json!({ "preStop": { "httpGet": { "path": "/drain", "port": 8080 } } });
    let pod = json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": { "name": "two", "annotations": { "certus/serve": "8080", "certus/allow": "edge" } },
        "spec": {
            "serviceAccountName": "web", "terminationGracePeriodSeconds": 3,
            "containers": [container("app", "127.0.0.1", 8080), exporter],
        },
    });
    kubernetes.world.write("two.json", &pod.to_string());
    kubernetes.shell(
        "certus kubernetes inject two.json | kubectl apply -f -
         kubectl wait --for=condition=Ready --timeout=2m pod/two
         test $(kubectl get pod two -o jsonpath={.status.qosClass}) = Guaranteed
         kubectl logs two -c exporter | grep url:/shm/
         kubectl logs two -c app -f >app.log &
         until grep url:/shm/ app.log; do sleep 0.1; done
         kubectl delete pod two; wait
         grep url:/drain app.log",
    );
}

fn only_running_pods_are_listed(kubernetes: &Kubernetes) {
    let start = Instant::now();
    let running = "kubectl get pods -l app=web -o name | cut -d/ -f2 | sort";
    for list in ["node list", "cert list"] {
        kubernetes
            .eventually(&format!("diff <({running}) <(certus {list} | grep -o 'web-[a-z0-9-]*' | sort -u)"));
    }
    let status = kubernetes.shell("certus cluster status");
    assert!(!status.contains(&kubernetes.shell("cat deleted")), "{status}");
    println!("the lists have only running pods after {:.0?}\n{status}", start.elapsed());
}

/// Without its rule, an account loses its calls, and its new pods do not start.
fn withdraw(kubernetes: &Kubernetes) {
    let curl = kubernetes.curl();
    kubernetes.shell("certus admit remove edge --revoke; kubectl rollout restart deployment/edge");
    kubernetes.eventually(&format!("! {curl}"));
    kubernetes.eventually("kubectl logs -l app=edge -c certus | grep 'certus admit add'");
    kubernetes.shell(
        "certus admit add edge --service-account default/edge
         kubectl rollout status deployment/edge --timeout=3m",
    );
    kubernetes.eventually(&curl);
}
