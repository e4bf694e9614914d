//! Managers, pods that join, and what pods publish, with the API server of Kubernetes itself and the rights of the
//! manifests.

use std::fs;
use std::process::Command;

use rustix::process::Signal;

use super::kube_apiserver::KubeApiServer;
use super::{Pod, logs_of, voters};
use crate::deploy::kubernetes::objects::text;
use crate::deploy::kubernetes::{folder, parse, read, render};
use crate::support::approvals::login_url;
use crate::support::harness::{Daemon, World, until};

const NAMESPACE: &str = "prod";

/// The pods of the chart, whose managers also admit those of the service account `web`.
struct Managers<'a> {
    server: &'a KubeApiServer<'a>,
    world: &'a World,
    pods: [Pod; 3],
}

impl Managers<'_> {
    fn start(&self, ordinal: usize) -> Daemon {
        let (world, pod) = (self.world, &self.pods[ordinal]);
        let account = world.path(&format!("account-{}", pod.name));
        let mut command = pod.command(world);
        self.server.mount(&mut command, &account);
        let keys = format!(
            "certus://127.0.0.1:{}?ca-bundle=kubernetes/ca.crt&jwt-file={}/token",
            self.server.port,
            account.display()
        );
        command.args(["--service-account", "prod/web=web.prod.svc", "--service-account-keys", &keys]);
        world.daemon_with(command)
    }

    fn value(&self, secret: &str, key: &str) -> String {
        let path = format!("jsonpath={{.data.{key}}}");
        self.server.kubectl(&["get", "secret", secret, "-n", NAMESPACE, "-o", &path]).ok().stdout
    }

    fn all_vote(&self, daemons: &[Daemon; 3]) {
        let are_ready = || {
            voters(self.world) == ["certus-0", "certus-1", "certus-2"] && self.pods.iter().all(Pod::is_ready)
        };
        until("three managers vote", are_ready, || logs_of(&daemons.each_ref()));
    }
}

#[test]
#[ignore = "needs the API server of Kubernetes: .ci/nightly kubernetes"]
fn pods_use_the_api_server_of_kubernetes_with_the_rights_of_the_manifests() {
    let world = World::new();
    let server = KubeApiServer::start(&world);
    server.kubectl(&["create", "namespace", NAMESPACE]).ok();
    // Helm applies objects in this way.
    let chart = parse(&render("certus", NAMESPACE, &[]));
    let apply = || server.send(&["apply", "--server-side", "-n", NAMESPACE], &chart).ok();
    apply();
    let pods = [0, 1, 2].map(Pod::new);
    pods.iter().for_each(|pod| drop(server.account(NAMESPACE, "certus", &pod.name)));
    let managers = Managers { server: &server, world: &world, pods };

    let daemons = [0, 1, 2].map(|ordinal| managers.start(ordinal));
    let has_token = || !managers.value("certus-operator", "token").is_empty();
    until("the operator's token is there", has_token, || logs_of(&daemons.each_ref()));
    log_in(&managers);
    managers.all_vote(&daemons);
    let root = managers.value("certus-join", "root");

    // An upgrade of the chart keeps what the managers wrote. One that lost its volume joins again.
    apply();
    let [first, second, third] = daemons;
    first.end_by(Signal::KILL);
    fs::remove_dir_all(world.path("certus-0")).unwrap();
    let daemons = [managers.start(0), second, third];
    managers.all_vote(&daemons);
    assert_eq!(managers.value("certus-join", "root"), root);
    assert!(!daemons[0].log().contains("has created the cluster"), "{}", daemons[0].log());

    join_as_pod(&managers);
    publish(&server, &world);
    may_only_use_its_secrets(&managers);
    for daemon in daemons {
        assert_eq!(daemon.end(), 0);
    }
}

/// Logs in with the command of `docs/kubernetes-install.md`.
fn log_in(managers: &Managers<'_>) {
    let world = managers.world;
    let script = format!(
        "kubectl -n {NAMESPACE} get secret certus-operator -o jsonpath='{{.data.token}}' | base64 -d | \
         '{}' login certus://{} --token-file -",
        env!("CARGO_BIN_EXE_certus"),
        managers.pods[0].address()
    );
    let mut shell = world.command_of("sh".as_ref(), &["-c", &script]);
    shell.env("KUBECONFIG", world.path("kubeconfig"));
    world.run_with(shell, "").ok();
}

/// The managers' account reads no other Secret, and its token ends with the pod.
fn may_only_use_its_secrets(managers: &Managers<'_>) {
    let (server, world) = (managers.server, managers.world);
    let token = fs::read_to_string(world.path("account-certus-1/token")).unwrap();
    let get = |secret: &str| {
        let address = format!("https://127.0.0.1:{}", server.port);
        let mut kubectl = Command::new("kubectl");
        kubectl.args(["--kubeconfig=/dev/null", "--server", &address, "--token", &token, "-n", NAMESPACE]);
        kubectl.arg("--certificate-authority").arg(world.path("kubernetes/ca.crt"));
        kubectl.args(["get", "secret", secret]);
        world.run_with(kubectl, "")
    };
    get("certus-join").ok();
    assert!(get("web-tls").stderr.contains("Forbidden"));
    server.kubectl(&["delete", "pod", "certus-1", "-n", NAMESPACE, "--grace-period=0", "--force"]).ok();
    until("the token is refused", || get("certus-join").stderr.contains("Unauthorized"), String::new);
}

/// A worker joins with a token that only this cluster accepts.
fn join_as_pod(managers: &Managers<'_>) {
    let (server, world) = (managers.server, managers.world);
    server.kubectl(&["create", "serviceaccount", "web", "-n", NAMESPACE]).ok();
    server.account(NAMESPACE, "web", "web-0");
    let url = login_url(world);
    let start = |audience: &str| {
        let token = server.token(NAMESPACE, "web", "web-0", &["--audience", audience]);
        world.write_secret("web.jwt", &token);
        let start = ["worker", "start", "--manager", &url, "--service-account-token", "web.jwt"];
        world.daemon(&[&start[..], &["--data-dir", "web-0"]].concat())
    };
    assert_eq!(start("spiffe://certus.test").ended(), 1);
    let worker = start("spiffe://certus.prod");
    worker.ready(&world.path("web-0"));
    let shown = world.run(&["cert", "info", "web-0.prod"]).ok().stdout;
    assert!(shown.contains("web.prod.svc"), "{shown}");
    assert_eq!(worker.end(), 0);
}

/// Publishes with the rights of the demo.
fn publish(server: &KubeApiServer<'_>, world: &World) {
    let mut rights = read(&folder().join("demo/demo.yaml"));
    rights.retain(|object| ["ServiceAccount", "Role", "RoleBinding"].contains(&text(&object["kind"])));
    server.send(&["create", "-n", NAMESPACE], &rights).ok();
    let account = server.account(NAMESPACE, "demo-publish", "demo-publish-0");
    let publish = |config_map: &str| {
        let mut command = world.command(&["kubernetes", "publish", "--secret", "demo-token/token=web.jwt"]);
        command.args(["--config-map", &format!("{config_map}/ca.crt=kubernetes/ca.crt")]);
        server.mount(&mut command, &account);
        world.run_with(command, "")
    };
    publish("demo-trust").ok();
    publish("demo-trust").ok();
    let path = "jsonpath={.data.ca\\.crt}";
    let trust = server.kubectl(&["get", "configmap", "demo-trust", "-n", NAMESPACE, "-o", path]).ok();
    assert_eq!(trust.stdout, fs::read_to_string(world.path("kubernetes/ca.crt")).unwrap());
    publish("other").failed(1, "CT-3124");
}
