//! Managers in pods: the processes are real, the API server is a mock.

mod api_client;
pub(crate) mod api_server;
mod disaster_recovery;
mod init_container;
pub(crate) mod kube_apiserver;
mod networks;
mod operations;
mod peer_names;
mod pod_signer;
mod publish;
mod real_api_server;
mod real_cluster;
mod service_account;
mod sidecars;

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Command;

use rustix::process::Signal;
use serde_json::Value;

use crate::support::harness::{Daemon, World, port, until};
use api_server::{ApiServer, Data};
use test_requirements::invariant;

/// A pod, which keeps its addresses.
struct Pod {
    name: String,
    api: u16,
    health: u16,
    metrics: u16,
}

impl Pod {
    fn new(ordinal: usize) -> Pod {
        Pod { name: format!("certus-{ordinal}"), api: port(), health: port(), metrics: port() }
    }

    fn address(&self) -> String {
        format!("127.0.0.1:{}", self.api)
    }

    /// Starts the command as the manifests do.
    fn start(&self, world: &World, api: &ApiServer) -> Daemon {
        let mut command = self.command(world);
        api.mount(&mut command);
        world.daemon_with(command)
    }

    /// Returns the command of the manifests without the service account.
    fn command(&self, world: &World) -> Command {
        let (address, health) = (self.address(), format!("127.0.0.1:{}", self.health));
        let metrics = format!("0.0.0.0:{}", self.metrics);
        let data_dir = format!("{}/manager", self.name);
        let mut command = world.command(&["kubernetes", "manager", "--data-dir", &data_dir]);
        command.args(["--join-secret", "certus-join", "--operator-secret", "certus-operator"]);
        command.args(["--name", &self.name, "--advertise", &address, "--listen", &address]);
        command.args(["--health-listen", &health, "--metrics-listen", &metrics, "--metrics-open"]);
        command
    }

    fn is_ready(&self) -> bool {
        answer(self.health, "/ready") == (200, "ready\n".to_owned())
    }

    fn has_manager(&self, world: &World) -> bool {
        world.path(&self.name).join("manager/manager").exists()
    }
}

/// Returns status and body of an HTTP response; 0 if nobody answers.
fn answer(port: u16, path: &str) -> (u16, String) {
    answer_at("127.0.0.1", port, path)
}

fn answer_at(host: &str, port: u16, path: &str) -> (u16, String) {
    let mut said = String::new();
    if let Ok(mut stream) = TcpStream::connect((host, port)) {
        let _ = write!(stream, "GET {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n");
        let _ = stream.read_to_string(&mut said);
    }
    let status = said.split(' ').nth(1).and_then(|status| status.parse().ok()).unwrap_or_default();
    (status, said.split_once("\r\n\r\n").map(|(_, body)| body.to_owned()).unwrap_or_default())
}

fn logs(daemons: &[&Daemon], api: &ApiServer) -> String {
    logs_of(daemons) + &api.shown()
}

fn logs_of(daemons: &[&Daemon]) -> String {
    daemons.iter().map(|daemon| format!("---\n{}", daemon.log())).collect()
}

/// Logs in as the first operator, as the command's help says.
fn log_in(world: &World, pod: &Pod, api: &ApiServer, daemons: &[&Daemon]) {
    let token = || api.value("certus-operator", "token");
    until("the operator's token is there", || token().is_some(), || logs(daemons, api));
    world.write_secret("operator.token", &token().unwrap());
    let url = format!("certus://{}", pod.address());
    let said = world.run(&["login", &url, "--token-file", "operator.token", "--json"]).ok().json();
    assert_eq!(said["identity"], "spiffe://certus.prod/client/operator");
}

fn voters(world: &World) -> Vec<String> {
    let said = world.run(&["manager", "list", "--json"]);
    let managers = if said.code == 0 { said.json()["managers"].clone() } else { Value::Null };
    let managers = managers.as_array().cloned().unwrap_or_default();
    let voters = managers.iter().filter(|manager| manager["voter"] == true);
    let id = |manager: &Value| manager["identity"].as_str().unwrap().rsplit('/').next().unwrap().to_owned();
    let mut voters: Vec<String> = voters.map(id).collect();
    voters.sort();
    voters
}

#[test]
fn pods_that_start_at_once_form_one_cluster_and_one_that_lost_its_volume_comes_back() {
    let world = World::new();
    let api = ApiServer::start(&world, "kubernetes");
    let pods = [0, 1, 2].map(Pod::new);
    // An interrupted attempt has left the identity of another cluster.
    let init = ["--home", "other", "cluster", "init", "--no-start", "--listen", "127.0.0.1:7443"];
    world.run(&[&init[..], &["--id", "certus-1", "--data-dir", "certus-1/manager"]].concat()).ok();
    fs::remove_dir_all(world.path("certus-1/manager/manager")).unwrap();
    let mut daemons = pods.each_ref().map(|pod| pod.start(&world, &api));
    log_in(&world, &pods[0], &api, &daemons.each_ref());
    let all = ["certus-0", "certus-1", "certus-2"];
    let all_vote = |daemons: &[Daemon; 3]| {
        for pod in &pods {
            until("the pod is ready", || pod.is_ready(), || logs(&daemons.each_ref(), &api));
            // Kubernetes may stop another one now.
            assert!(answer(pod.metrics, "/metrics").1.contains("certus_manager_voter 1"));
        }
        until("three managers vote", || voters(&world) == all, || logs(&daemons.each_ref(), &api));
    };
    all_vote(&daemons);
    let created = |daemons: &[Daemon; 3]| {
        daemons.iter().filter(|daemon| daemon.log().contains("has created the cluster")).count()
    };
    assert_eq!(created(&daemons), 1);
    let root = api.value("certus-join", "root").unwrap();
    assert_eq!(api.value("certus-join", "cluster").as_deref(), Some("certus.prod"));
    // The identity made with the cluster is the operator's by now.
    let operators = world.run(&["cluster", "operators", "--json"]).ok().json();
    assert_eq!(operators["operators"].as_array().unwrap().len(), 1, "{operators:#}");

    // Probes get no details, and nothing else.
    assert_eq!(answer(pods[1].health, "/health"), (200, "ok\n".to_owned()));
    assert_eq!(answer(pods[1].health, "/metrics").0, 404);
    assert_eq!(answer(pods[1].metrics, "/ready"), (200, "ready\n".to_owned()));
    assert!(answer(pods[1].metrics, "/metrics").1.contains("certus_ready 1"));

    // Kubelet replaces the service account's token from time to time.
    api.replace_token("second");
    let [first, second, third] = daemons;
    first.end_by(Signal::KILL);
    fs::remove_dir_all(world.path("certus-0")).unwrap();
    daemons = [pods[0].start(&world, &api), second, third];
    all_vote(&daemons);
    assert_eq!(created(&daemons), 0, "{}", daemons[0].log());
    assert_eq!(api.value("certus-join", "root").as_ref(), Some(&root));
    let managers = || api.value("certus-join", "managers").unwrap();
    let is_named = || pods.iter().all(|pod| managers().contains(&pod.address()));
    until("the Secret has the addresses", is_named, || api.shown());

    // With its data a pod needs no API server.
    api.allow("certus-join", &[]);
    let [first, second, third] = daemons;
    assert_eq!(second.end(), 0);
    daemons = [first, pods[1].start(&world, &api), third];
    all_vote(&daemons);
    for daemon in daemons {
        assert_eq!(daemon.end(), 0);
    }
    let token = fs::read_to_string(world.path("operator.token")).unwrap();
    invariant!(!world.everything_said().contains(&token), "a token is in a log");
}

/// The service account of the pod can read and change the Secret as before.
#[test]
fn after_a_removal_as_compromised_only_operators_admit_pods() {
    let world = World::new();
    let api = ApiServer::start(&world, "kubernetes");
    let pods = [0, 1, 2].map(Pod::new);
    let [first, thief, third] = pods.each_ref().map(|pod| pod.start(&world, &api));
    log_in(&world, &pods[0], &api, &[&first, &thief, &third]);
    let all = ["certus-0", "certus-1", "certus-2"];
    let are_voters = || voters(&world) == all;
    until("three managers vote", are_voters, || logs(&[&first, &thief, &third], &api));

    world.run(&["manager", "remove", "certus-1", "--compromised", "--yes"]).ok();
    assert_eq!(thief.ended(), 1);
    let operator = api.value("certus-operator", "token");
    let requests = ["certus-1", "certus-7", "operator"];
    requests.iter().for_each(|name| api.set("certus-join", &format!("request.{name}"), ""));
    let refused =
        "certus-1 was removed as compromised: until it has joined again, only operators create tokens";
    let is_refused = || first.log().contains(refused) || third.log().contains(refused);
    until("the requests are refused", is_refused, || logs(&[&first, &third], &api));
    fs::remove_dir_all(world.path("certus-1")).unwrap();
    let second = pods[1].start(&world, &api);
    second.wait_for_log("waits for a token");
    for name in requests {
        assert_eq!(api.value("certus-join", &format!("token.{name}")), None);
    }
    assert_eq!(api.value("certus-operator", "token"), operator);

    let create = ["token", "create", "--role", "manager", "--id", "certus-1", "--replace"];
    let token = world.run(&create).ok().stdout;
    api.set("certus-join", "token.certus-1", token.trim());
    until("the pod is back", are_voters, || logs(&[&first, &second, &third], &api));
    let is_answered = || api.value("certus-join", "token.certus-7").is_some();
    until("requests are answered again", is_answered, || logs(&[&first, &second, &third], &api));
    assert_eq!(api.value("certus-join", "request.certus-1"), None);
    for daemon in [first, second, third] {
        assert_eq!(daemon.end(), 0);
    }
}

#[test]
fn a_cluster_that_is_not_the_first_is_deleted() {
    let world = World::new();
    let api = ApiServer::start(&world, "kubernetes");
    let pod = Pod::new(0);
    // Any other change of the Secret is no reason to give up.
    api.overtake("founding", Data::from([("note".to_owned(), "of a user".to_owned())]));
    let daemon = pod.start(&world, &api);
    until("it is ready", || pod.is_ready(), || logs(&[&daemon], &api));
    daemon.wait_for_log("the Secret was changed meanwhile");

    // A second process with the name of this pod, whose Secret names the first cluster at the last moment.
    let (other_world, twin) = (World::new(), Pod::new(0));
    let other = ApiServer::start(&other_world, "kubernetes");
    let named = ["cluster", "root", "managers"];
    let named = named.map(|key| (key.to_owned(), api.value("certus-join", key).unwrap()));
    other.overtake("root", named.into());
    let second = twin.start(&other_world, &other);
    let asks = || other.value("certus-join", "request.certus-0").is_some();
    until("it asks for a token", asks, || logs(&[&second], &other));
    second.wait_for_log("another process has created the cluster first");
    assert!(!twin.has_manager(&other_world));
    assert_eq!(answer(twin.health, "/health").0, 200);
    assert_eq!(answer(twin.health, "/ready"), (503, "not ready\n".to_owned()));
    assert_eq!(second.end(), 0);

    // A manager that runs is not replaced.
    api.set("certus-join", "request.certus-0", "");
    let refuses = || daemon.log().contains("certus-0 runs, and its token would replace it");
    until("the request is refused", refuses, || logs(&[&daemon], &api));
    assert_eq!(api.value("certus-join", "token.certus-0"), None);
    assert_eq!(daemon.end(), 0);
}

#[test]
fn creating_a_cluster_can_be_interrupted() {
    let world = World::new();
    let api = ApiServer::start(&world, "kubernetes");
    api.allow("certus-operator", &[]);
    let pod = Pod::new(0);
    // Stopped after it has created the cluster, which the Secret does not name yet.
    api.fail(Some("root"));
    let daemon = pod.start(&world, &api);
    until("it cannot write", || daemon.log().contains("etcdserver"), || logs(&[&daemon], &api));
    assert!(pod.has_manager(&world) && api.value("certus-join", "root").is_none());
    assert_eq!(api.value("certus-join", "founding").as_deref(), Some("certus-0"));
    daemon.end_by(Signal::KILL);
    api.fail(None);
    let daemon = pod.start(&world, &api);
    until("it goes on", || pod.is_ready(), || logs(&[&daemon], &api));
    assert!(!daemon.log().contains("has created the cluster"), "{}", daemon.log());
    assert_eq!(api.value("certus-join", "founding"), None);

    // The log names the missing right. With it, the operator gets the token.
    let is_logged = || daemon.log().contains("must allow `patch` on this Secret");
    until("the missing right is logged", is_logged, || daemon.log());
    api.allow("certus-operator", &["patch"]);
    log_in(&world, &pod, &api, &[&daemon]);
    let first = api.value("certus-operator", "token");
    api.set("certus-join", "request.operator", "");
    let is_new = || api.value("certus-operator", "token") != first;
    until("there is another token on request", is_new, || logs(&[&daemon], &api));
    assert_eq!(daemon.end(), 0);

    // Stopped before it has created anything.
    let (world, pod) = (World::new(), Pod::new(0));
    let api = ApiServer::start(&world, "kubernetes");
    api.set("certus-join", "founding", "certus-0");
    let daemon = pod.start(&world, &api);
    until("it creates the cluster", || pod.is_ready(), || logs(&[&daemon], &api));
    assert_eq!(daemon.end(), 0);
}

#[test]
fn outside_of_a_pod_the_command_says_what_to_use() {
    let world = World::new();
    let words = ["kubernetes", "manager", "--data-dir", "m", "--join-secret", "s", "--advertise", "a:1"];
    let mut command = world.command(&words);
    command.env_remove("KUBERNETES_SERVICE_HOST");
    let said = world.run_with(command, "").failed(2, "CT-5101");
    assert!(said.stderr.contains("certus cluster init"), "{}", said.stderr);
    assert!(!world.path("m").exists());
}

#[test]
fn workers_answer_probes() {
    let world = World::new();
    let manager = world.manager();
    world.token("w1.token", &[]);
    let (address, health) = (world.manager_address(), port());
    let listen = format!("127.0.0.1:{health}");
    let words = ["worker", "start", "--manager", &address, "--token-file", "w1.token", "--data-dir", "w1"];
    let worker = world.daemon(&[&words[..], &["--id", "web-1", "--health-listen", &listen]].concat());
    let is_ready = || answer(health, "/ready") == (200, "ready\n".to_owned());
    until("it is ready", is_ready, || worker.log());
    assert_eq!((answer(health, "/health").0, answer(health, "/metrics").0), (200, 404));
    assert_eq!((worker.end(), manager.end()), (0, 0));
}
