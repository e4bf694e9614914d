//! An injected Deployment of 20 replicas, which Helm installs and rolls while another pod calls it.

use std::time::Instant;

use super::{Kubernetes, SERVICE, install};
use crate::support::harness::until;

const REPLICAS: usize = 20;
const ROLLED_OUT: &str = "kubectl rollout status deployment/web --timeout=280s";
/// Prints a line that changes if a manager is replaced or restarted.
const MANAGERS: &str =
    "kubectl -n certus get pods -o jsonpath='{.items[*].metadata.uid} {.items[*].status..restartCount}'";

#[test]
#[ignore = "needs a Kubernetes: .ci/nightly kubernetes"]
fn an_injected_deployment_is_rolled_without_a_failed_request() {
    let Some(kubernetes) = Kubernetes::new() else { return };
    install(&kubernetes, "--set publishRoots=true");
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
        "localhost/busybox:1\n          command: [sh, -c, '{SERVICE}', '{{{{ .Release.Revision }}}}']"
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
    release();
    kubernetes.apply("examples/edge.yaml");
    kubernetes.shell("kubectl rollout status deployment/edge --timeout=3m");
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
    withdraw(&kubernetes);
    assert_eq!(kubernetes.shell(MANAGERS), managers);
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
