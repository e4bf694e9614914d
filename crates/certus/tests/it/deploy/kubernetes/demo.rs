//! The demo in `deploy/kubernetes/demo` without a cluster: its containers are processes, and its API server is the
//! mock.

use std::collections::BTreeMap;
use std::fs;
use std::net::TcpStream;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

use serde_json::Value;
use test_requirements::{has_program, invariant};

use super::objects::{containers, list, text};
use super::{arguments, folder, read};
use crate::kubernetes::api_server::{ApiServer, NAMESPACE};
use crate::support::harness::{Daemon, World, port, until};

/// `kubectl get` with the mock, which has only the Secrets and ConfigMaps.
const KUBECTL: &str = r#"#!/usr/bin/env python3
import http.client, json, re, ssl, sys

verb, kind, *words = sys.argv[1:]
if verb != "get":
    sys.exit(f"kubectl {verb} is more than reading")
found = {
    "pods": {"items": [{"status": {"hostIP": "127.0.0.1"}}]},
    "service": {"spec": {"ports": [{"nodePort": NODE_PORT}]}},
}.get(kind)
if not found:
    trust = ssl.create_default_context(cafile="ACCOUNT/ca.crt")
    server = http.client.HTTPSConnection("127.0.0.1", API_PORT, context=trust)
    bearer = {"Authorization": "Bearer " + open("ACCOUNT/token").read()}
    server.request("GET", f"/api/v1/namespaces/NAMESPACE/{kind}s/{words[0]}", headers=bearer)
    answer = server.getresponse()
    found = json.load(answer)
    if answer.status != 200:
        sys.exit(found["message"])
path = next(word for word in words if word.startswith("--output=jsonpath={"))
for name, index in re.findall(r"\.((?:\\.|\w)+)|\[(\d+)\]", path.split("{")[1]):
    found = found[int(index)] if index else found[name.replace("\\", "")]
print(found, end="")
"#;

/// The objects of the demo.
struct Demo {
    world: World,
    api: ApiServer,
    objects: Vec<Value>,
    /// The ports in the manifests, and those of the processes.
    ports: BTreeMap<&'static str, u16>,
}

impl Demo {
    fn object(&self, kind: &str, name: &str) -> &Value {
        let is_named = |object: &&Value| object["kind"] == kind && object["metadata"]["name"] == name;
        self.objects.iter().find(is_named).unwrap_or_else(|| panic!("no {kind} {name}"))
    }

    /// Returns a text with the ports of the processes, which listen on loopback only.
    fn with_ports(&self, text: &str) -> String {
        let replaced = |part: &str| {
            let digits = part.trim_end_matches(|c: char| !c.is_ascii_digit());
            match self.ports.get(digits) {
                Some(port) => format!("{port}{}", &part[digits.len()..]),
                None => part.to_owned(),
            }
        };
        let text = text.replace("[::]", "127.0.0.1");
        text.split_inclusive(|c: char| !c.is_ascii_digit()).map(replaced).collect()
    }

    /// Mounts the volumes of a pod.
    fn pod(&self, kind: &str, name: &str) -> Pod<'_> {
        let template = &self.object(kind, name)["spec"]["template"];
        let mounts = containers(template).flat_map(|container| list(&container["volumeMounts"]));
        let directory = |volume: &Value| self.world.path(&format!("{name}-{}", text(volume)));
        let mounts = mounts.map(|mount| {
            (text(&mount["mountPath"]).to_owned(), directory(&mount["name"]).display().to_string())
        });
        let pod = Pod { demo: self, template, mounts: mounts.collect() };
        for volume in list(&template["spec"]["volumes"]) {
            let directory = directory(&volume["name"]);
            fs::create_dir(&directory).unwrap();
            let file = |key: &str| directory.join(key).display().to_string();
            if let Some(secret) = volume["secret"]["secretName"].as_str() {
                let data = self.api.secret(secret).unwrap_or_else(|| panic!("no Secret {secret}"));
                data.iter().for_each(|(key, value)| drop(self.world.write_secret(&file(key), value)));
            }
            if let Some(map) = volume["configMap"]["name"].as_str() {
                let items: Vec<&str> =
                    list(&volume["configMap"]["items"]).iter().map(|item| text(&item["key"])).collect();
                let data = self.object("ConfigMap", map)["data"].as_object().unwrap();
                for (key, value) in
                    data.iter().filter(|(key, _)| items.is_empty() || items.contains(&key.as_str()))
                {
                    self.world.write(&file(key), &pod.located(&self.with_ports(text(value))));
                }
            }
        }
        pod
    }

    /// Runs the containers of a Job one after another.
    fn run_job(&self, name: &str) {
        let pod = self.pod("Job", name);
        for container in containers(pod.template) {
            self.world.run_with(pod.command(container), "").ok();
        }
    }
}

/// A pod whose volumes are directories.
struct Pod<'a> {
    demo: &'a Demo,
    template: &'a Value,
    /// The directory of each path at which a volume is mounted.
    mounts: BTreeMap<String, String>,
}

impl Pod<'_> {
    /// Returns a text with the directories of the volumes.
    fn located(&self, text: &str) -> String {
        self.mounts.iter().fold(text.to_owned(), |text, (path, directory)| {
            let text = text.replace(&format!("{path}/"), &format!("{directory}/"));
            match text.strip_suffix(path.as_str()) {
                Some(before) => format!("{before}{directory}"),
                None => text,
            }
        })
    }

    /// Returns the command of a container.
    fn command(&self, container: &Value) -> Command {
        let world = &self.demo.world;
        let here = |word: &str| self.located(&self.demo.with_ports(word));
        let (entry, arguments) = (list(&container["command"]), arguments(container));
        let mut command = match entry.first() {
            Some(program) => world.command_of(Path::new(text(program)), &[]),
            None => world.command(&[]),
        };
        command.args(entry.iter().skip(1).map(|word| here(text(word))));
        command.args(arguments.iter().map(|word| here(word)));
        if arguments.first().is_some_and(|word| word == "kubernetes") {
            self.demo.api.mount(&mut command);
        }
        command
    }

    /// Starts a container that keeps running, and waits until its startup probe succeeds.
    fn start(&self, container: &Value) -> Daemon {
        let daemon = self.demo.world.daemon_with(self.command(container));
        if let Some(probe) = container.pointer("/startupProbe/exec/command") {
            let words: Vec<String> = list(probe).iter().map(|word| self.located(text(word))).collect();
            let words: Vec<&str> = words.iter().skip(1).map(String::as_str).collect();
            until("the container has started", || self.demo.world.run(&words).code == 0, || daemon.log());
        }
        daemon
    }
}

#[test]
fn the_demo_reaches_its_service_with_what_was_published() {
    if !["bash", "curl", "python3"].into_iter().all(has_program) {
        return;
    }
    let world = World::new();
    let api = ApiServer::start(&world, "kubernetes");
    let objects = read(&folder().join("demo/demo.yaml"));
    let ports = ["8443", "8080", "7445"].map(|number| (number, port())).into();
    let demo = Demo { world, api, objects, ports };
    let (world, api) = (&demo.world, &demo.api);
    for rule in list(&demo.object("Role", "demo-publish")["rules"]) {
        let verbs: Vec<&str> = list(&rule["verbs"]).iter().map(text).collect();
        list(&rule["resourceNames"]).iter().for_each(|name| api.allow(text(name), &verbs));
    }

    demo.run_job("demo-ca");
    demo.run_job("demo-publish");
    let pod = demo.pod("Deployment", "demo");
    let daemons: Vec<Daemon> = containers(pod.template).map(|container| pod.start(container)).collect();
    let logs = || daemons.iter().map(Daemon::log).collect::<Vec<_>>().join("---\n");
    let listens = || demo.ports.values().all(|port| TcpStream::connect(("127.0.0.1", *port)).is_ok());
    until("the pod is ready", listens, logs);

    // The user may read both objects.
    api.allow("demo-trust", &["get"]);
    api.allow("demo-token", &["get"]);
    let kubectl = KUBECTL
        .replace("NODE_PORT", &demo.ports["8443"].to_string())
        .replace("API_PORT", &api.port.to_string())
        .replace("ACCOUNT", &api.account.display().to_string())
        .replace("NAMESPACE", NAMESPACE);
    fs::create_dir(world.path("bin")).unwrap();
    fs::create_dir(world.path("tmp")).unwrap();
    world.write_program("bin/kubectl", &kubectl);
    symlink(env!("CARGO_BIN_EXE_certus"), world.path("bin/certus")).unwrap();
    let mut script = world.command_of(&folder().join("demo/demo.sh"), &[]);
    let path = format!("{}:{}", world.path("bin").display(), std::env::var("PATH").unwrap());
    script.env("PATH", path).env("TMPDIR", world.path("tmp")).env("PORT", port().to_string());
    let said = world.run_with(script, "");
    assert_eq!(said.stdout, "Hello from a pod behind Certus.\n", "{}\n{}", said.stderr, logs());
    assert_eq!(said.code, 0, "{}", said.stderr);
    assert_eq!(fs::read_dir(world.path("tmp")).unwrap().count(), 0);
    let token = api.secret("demo-token").unwrap().remove("token").unwrap();
    invariant!(!world.everything_said().contains(token.trim()), "a token is in a log");
}
