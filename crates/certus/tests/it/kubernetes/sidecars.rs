//! Pods with a sidecar: rules, names, TokenReview, published roots and probes.

use std::fs;

use super::api_server::ApiServer;
use super::service_account::mount_in;
use super::{Pod, answer, log_in};
use crate::support::harness::{Daemon, Said, World, is_reached, port, service, until};

/// One manager in a pod, and its operator.
struct Cluster {
    manager: Daemon,
    api: ApiServer,
    pod: Pod,
    world: World,
}

impl Cluster {
    fn start(options: &[&str]) -> Cluster {
        let world = World::new();
        let api = ApiServer::start(&world, "kubernetes");
        world.run(&["key", "new", "--out", "accounts.key", "--key-type", "rsa2048"]).ok();
        api.publish_keys(&world.run(&["jwt", "keys", "accounts.key"]).ok().stdout);
        let pod = Pod::new(0);
        let mut command = pod.command(&world);
        api.mount(&mut command);
        command.args(options);
        let manager = world.daemon_with(command);
        log_in(&world, &pod, &api, &[&manager]);
        Cluster { manager, api, pod, world }
    }

    fn run(&self, line: &str) -> String {
        self.world.run(&line.split(' ').collect::<Vec<_>>()).ok().stdout
    }

    /// Returns the command of the sidecar in a new pod of `account`, which is NAMESPACE/NAME.
    fn sidecar(&self, account: &str, pod: &str, options: &[&str]) -> std::process::Command {
        let (namespace, account) = account.split_once('/').unwrap();
        let token = format!("{pod}.jwt");
        mount_in(namespace, &self.world, &token, account, pod);
        let pin = self.api.value("certus-join", "root").unwrap();
        let mut command =
            self.world.command(&["worker", "start", "--manager", &self.pod.address(), "--pin", &pin]);
        command.args(["--service-account-token", &token, "--data-dir", pod]).args(options);
        command
    }

    fn joins(&self, account: &str, pod: &str, options: &[&str]) -> Daemon {
        let worker = self.world.daemon_with(self.sidecar(account, pod, options));
        worker.wait_for_log("watching the managers");
        worker
    }

    fn tries(&self, account: &str, pod: &str) -> Said {
        self.world.run_with(self.sidecar(account, pod, &["--join-timeout", "2s"]), "")
    }

    /// Returns the certificate of a node as JSON text.
    fn certificate(&self, id: &str) -> String {
        self.run(&format!("cert info {id} --json"))
    }
}

fn has_name(certificate: &str, name: &str) -> bool {
    certificate.contains(&format!("\"{name}\"")) || certificate.contains(&format!(":{name}\""))
}

#[test]
fn rules_admit_an_account_or_a_namespace_with_the_names_of_their_services() {
    let cluster = Cluster::start(&[]);
    let refused = cluster.tries("shop/web", "web-0").failed(1, "CT-2201").stderr;
    assert!(refused.contains("certus admit add web.shop --service-account shop/web"), "{refused}");
    let start = ["worker", "start", "--manager", &cluster.pod.address(), "--pin", &"ab".repeat(32)];
    let files = ["--service-account-token", "web-0.jwt", "--data-dir", "stale"];
    let stale = cluster.world.run(&[&start[..], &files].concat()).failed(1, "CT-2101").stderr;
    assert!(stale.contains("ConfigMap"), "{stale}");
    cluster.run("admit add web --service-account shop/web --service front");
    cluster.run("admit add lab --service-account lab/*");
    let web = cluster.joins("shop/web", "web-1", &[]);
    let job = cluster.joins("lab/job", "job-1", &[]);
    cluster.tries("shop/job", "job-2").failed(1, "CT-2201");

    let of_web = cluster.certificate("web-1.shop");
    for name in ["front", "front.shop", "front.shop.svc", "web.shop.serviceaccount"] {
        assert!(has_name(&of_web, name), "{name}\n{of_web}");
    }
    // The cluster domain is that of this machine's resolver.
    assert!(of_web.contains("front.shop.svc."), "{of_web}");
    let of_job = cluster.certificate("job-1.lab");
    assert!(has_name(&of_job, "job.lab.svc") && !has_name(&of_job, "job"), "{of_job}");

    // A renewal needs the rule.
    cluster.run("cert rotate web-1.shop");
    web.wait_for_log("renewed with a new key");
    cluster.run("admit remove web");
    cluster.tries("shop/web", "web-2").failed(1, "CT-2201");
    cluster.world.run(&["cert", "rotate", "web-1.shop"]);
    web.wait_for_log("may not join");

    assert!(cluster.run("node list").contains("job-1.lab"));
    assert_eq!(job.end(), 0);
    for list in ["node list", "cert list", "cluster status"] {
        until(list, || !cluster.run(list).contains("job-1.lab"), || cluster.run(list));
    }
}

#[test]
fn allow_names_a_service_account_or_a_namespace() {
    let cluster = Cluster::start(&[]);
    cluster.run("admit add shop --service-account shop/*");
    cluster.run("admit add lab --service-account lab/*");
    let (application, listeners) = (service(), [port(), port()]);
    let listener = |port: u16, allow: &str| {
        format!(
            "{{name: l{port}, transport: tcp, address: '127.0.0.1:{port}', forward: '127.0.0.1:{application}', \
             allow: 'serviceaccount:{allow}'}}"
        )
    };
    let both = [listener(listeners[0], "shop/edge"), listener(listeners[1], "shop/*")];
    cluster.world.write("web.yaml", &format!("listeners: [{}]", both.join(", ")));
    let _web = cluster.joins("shop/web", "web-0", &["--config", "web.yaml"]);

    for (account, pod, expected) in [
        ("shop/edge", "edge-0", [true, true]),
        ("shop/other", "edge-1", [false, true]),
        ("lab/edge", "edge-2", [false, false]),
    ] {
        let local = [port(), port()];
        let peers = [0, 1].map(|at| {
            format!(
                "{{name: p{at}, id: 'spiffe://certus.prod/worker/web-0.shop', transport: tcp, \
                 address: '127.0.0.1:{}', listen: '127.0.0.1:{}'}}",
                listeners[at], local[at]
            )
        });
        cluster.world.write("caller.yaml", &format!("peers: [{}]", peers.join(", ")));
        let caller = cluster.joins(account, pod, &["--config", "caller.yaml"]);
        caller.ready(&cluster.world.path(pod));
        assert_eq!(local.map(is_reached), expected, "{account}\n{}", caller.log());
    }
}

#[test]
fn the_token_of_a_deleted_pod_is_refused_if_the_managers_may_ask() {
    let cluster = Cluster::start(&[]);
    cluster.run("admit add web --service-account shop/web");
    cluster.api.delete_pod("web-0");
    let deleted = cluster.joins("shop/web", "web-0", &[]);
    cluster.manager.wait_for_log("may not ask TokenReview");
    assert!(!cluster.run("cluster status").contains("TokenReview"), "it never had the right");

    // The right needs no restart, and applies to renewals too.
    cluster.api.allow("tokenreviews", &["create"]);
    cluster.world.run(&["cert", "rotate", "web-0.shop"]);
    deleted.wait_for_log("its pod or its service account was deleted");
    cluster.api.delete_pod("web-1");
    let said = cluster.tries("shop/web", "web-1");
    assert!(said.code == 1 && said.stderr.contains("was deleted"), "{}", said.stderr);
    cluster.joins("shop/web", "web-2", &[]);
}

#[test]
fn a_manager_that_loses_the_right_to_ask_raises_an_alarm_until_it_is_back() {
    let cluster = Cluster::start(&["--service-account", "shop/web"]);
    cluster.api.allow("tokenreviews", &["create"]);
    let _first = cluster.joins("shop/web", "web-0", &[]);
    cluster.api.allow("tokenreviews", &[]);
    let _second = cluster.joins("shop/web", "web-1", &[]);
    cluster.manager.wait_for_log("TokenReview has stopped working");
    let status = || cluster.run("cluster status");
    assert!(
        status().contains("may not ask TokenReview") && status().contains("tokenReview=true"),
        "{}",
        status()
    );
    assert!(cluster.world.run(&["doctor"]).stdout.contains("CT-2113"));
    cluster.api.allow("tokenreviews", &["create"]);
    until("the alarm ends without a join", || !status().contains("TokenReview"), status);
}

#[test]
fn a_rule_that_requires_the_review_admits_and_renews_only_with_it() {
    // Neither the option nor the rule for the account takes the place of the strict rule.
    let cluster = Cluster::start(&["--service-account", "shop/web"]);
    cluster.run("admit add web --service-account shop/web");
    cluster.run("admit add lab --service-account lab/*");
    cluster.run("admit add shop --service-account shop/* --require-review");
    assert!(cluster.run("admit list").contains("service account shop/*\nrequires  TokenReview"));
    let refused = cluster.tries("shop/web", "web-0").failed(1, "CT-2113").stderr;
    assert!(refused.contains("tokenReview=true"), "{refused}");
    let test = || cluster.world.run(&["admit", "test", "web-0.jwt"]);
    assert!(test().code == 3 && test().stdout.contains("refused   CT-2113"), "{}", test().stdout);
    assert!(cluster.run("cluster status").contains("required by the rule: shop"));
    let _other = cluster.joins("lab/job", "job-0", &[]);

    cluster.api.allow("tokenreviews", &["create"]);
    test().ok();
    let web = cluster.joins("shop/web", "web-0", &[]);
    cluster.api.allow("tokenreviews", &[]);
    cluster.world.run(&["cert", "rotate", "web-0.shop"]);
    web.wait_for_log("requires TokenReview");
    assert!(!web.log().contains("renewed with a new key"), "{}", web.log());
    cluster.api.allow("tokenreviews", &["create"]);
    web.wait_for_log("renewed with a new key");
}

#[test]
fn a_pod_whose_certificate_expired_in_an_outage_renews_by_itself() {
    let mut cluster = Cluster::start(&[]);
    cluster.run("admit add web --service-account shop/web --lifetime 10s");
    let health = port();
    let web = cluster.joins("shop/web", "web-0", &["--health-listen", &format!("127.0.0.1:{health}")]);
    assert_eq!(cluster.manager.end(), 0);
    until("the certificate expires", || answer(health, "/ready").0 == 503, || web.log());
    cluster.manager = cluster.pod.start(&cluster.world, &cluster.api);
    until("the pod is ready again", || answer(health, "/ready").0 == 200, || web.log());
}

#[test]
fn the_roots_reach_each_admitted_namespace_and_follow_a_rotation() {
    let cluster = Cluster::start(&["--publish-roots", "certus-root", "--service-account", "lab/job"]);
    cluster.manager.wait_for_log("publishRoots=true");
    cluster.api.allow("certus-root", &["create", "patch"]);
    cluster.run("admit add web --service-account shop/web");
    let published = |namespace: &str, key: &str| {
        let map = cluster.api.config_map(&format!("{namespace}/certus-root"));
        map.and_then(|mut map| map.remove(key)).unwrap_or_default()
    };
    let have_roots = |count: usize| {
        let has = |namespace| published(namespace, "ca.crt").matches("BEGIN CERTIFICATE").count() == count;
        until("the roots are published", || has("shop") && has("lab"), || cluster.manager.log());
    };
    have_roots(1);
    let first = published("shop", "pin");
    assert_eq!(Some(&first), cluster.api.value("certus-join", "root").as_ref());
    assert_eq!(cluster.api.config_map("certus-root"), None);

    cluster.run("cluster root rotate");
    have_roots(2);
    let finishes = || cluster.world.run(&["cluster", "root", "rotate", "--finish", "--force"]);
    until("the rotation is finished", || finishes().code == 0, || finishes().stderr);
    have_roots(1);
    let pin = published("shop", "pin");
    assert_ne!(pin, first);
    cluster.run("cluster bundle --output ca.crt");
    assert_eq!(published("shop", "ca.crt"), fs::read_to_string(cluster.world.path("ca.crt")).unwrap());
    let is_named = || cluster.api.value("certus-join", "root").as_ref() == Some(&pin);
    until("the Secret has the same pin", is_named, || cluster.api.shown());
    cluster.joins("shop/web", "web-0", &[]);
}

/// A gRPC health service, and a web server with TLS 1.2.
const GRPC_AND_HTTPS: &str = "
http2.createServer((request, response) => request.once('data', (message) => {
  const status = request.url == '/grpc.health.v1.Health/Check' && { '': 1, sick: 2 }[message.subarray(7)];
  response.writeHead(200, { 'content-type': 'application/grpc' }).addTrailers({ 'grpc-status': status ? 0 : 5 });
  response.end(Buffer.from(status ? [0, 0, 0, 0, 2, 8, status] : []));
})).listen(process.argv[1], '127.0.0.1');
https.createServer({ key: fs.readFileSync('a.key'), cert: fs.readFileSync('a.crt'), maxVersion: 'TLSv1.2' },
  (_, response) => response.writeHead(204).end()).listen(process.argv[2], '127.0.0.1');";

#[test]
fn the_sidecar_relays_only_the_listed_probes_and_only_their_status() {
    let cluster = Cluster::start(&["--service-account", "shop/web"]);
    let (open, closed) = (service(), port());
    let probes = [format!("{open}/healthz?full=1"), open.to_string(), closed.to_string()];
    let (grpc, https) = (port(), port());
    let others = [
        format!("grpc:{grpc}/"),
        format!("grpc:{grpc}/sick"),
        format!("grpc:{grpc}/unknown"),
        format!("https:{https}/a"),
    ];
    let options = Vec::from_iter(probes.iter().chain(&others).flat_map(|probe| ["--probe", probe]));
    let _web = cluster.joins("shop/web", "web-0", &options);
    let ask = |probe: &String| answer(certus_kubernetes::probes::PORT, &format!("/{probe}"));
    assert_eq!(probes.each_ref().map(ask), [200, 200, 502].map(|status| (status, String::new())));
    for other in [format!("{open}/admin"), format!("{open}/healthz"), String::new()] {
        assert_eq!(ask(&other).0, 404, "{other}");
    }
    if test_requirements::has_program("node") && test_requirements::has_program("openssl") {
        let world = &cluster.world;
        world.shell("openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=a -keyout a.key -out a.crt").ok();
        let words = ["-e", GRPC_AND_HTTPS, &grpc.to_string(), &https.to_string()];
        let servers = world.daemon_with(world.command_of("node".as_ref(), &words));
        let statuses = || others.each_ref().map(|probe| ask(probe).0);
        until(
            "the servers answer",
            || statuses() == [200, 503, 502, 204],
            || format!("{:?}{}", statuses(), servers.log()),
        );
    }
}
