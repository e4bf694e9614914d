//! The cluster `others` of an archive, with an admission rule, programs, workloads and a webhook; and an imported CA.

use std::net::TcpListener;
use std::sync::LazyLock;

use certus_pki::{Certificate, pem};
use serde_json::{Value, json};
use test_requirements::{has_program, invariant, skipped};

use super::{lists_the_same, read};
use crate::observing::webhook::Receiver;
use crate::support::harness::{Daemon, Said, World, port, until};
use crate::workloads::fixture::{Site, leaf};

/// The address in the stored URL of the webhook.
const WEBHOOK: &str = "127.0.0.1:27463";

/// All archives share one receiver, because it keeps its port until the tests end.
static RECEIVER: LazyLock<Option<Receiver>> = LazyLock::new(|| {
    let listener = TcpListener::bind(WEBHOOK).inspect_err(|_| skipped(format_args!("{WEBHOOK} is in use")));
    listener.ok().map(Receiver::at)
});

/// The cluster, with new addresses.
struct Others {
    site: Site,
    address: String,
    public: String,
}

impl Others {
    fn run(&self, line: &str) -> Said {
        self.site.world.line(&format!("--manager {} {line}", self.address))
    }

    fn lists_the_same(&self, noun: &str, options: &str) {
        let line = format!("--manager {} {noun} list {options} --json", self.address);
        let words: Vec<&str> = line.split_whitespace().collect();
        lists_the_same(&self.site.world, &words, &format!("others/{noun}-list.json"));
    }

    fn start_manager(&self, dir: &str) -> Daemon {
        let Others { site, address, public } = self;
        site.world.start(dir, &format!("manager start --listen {address} --public-listen {public}"))
    }

    fn worker(&self, dir: &str, options: &str) -> String {
        format!("worker start --manager {} --data-dir {dir} {options}", self.url())
    }

    /// Returns the manager's address with the pin of the root.
    fn url(&self) -> String {
        let status = self.run("cluster status --json").ok().json();
        format!(
            "certus://{}#{}",
            self.address,
            status["login_url"].as_str().unwrap().split_once('#').unwrap().1
        )
    }

    /// Writes a token of the issuer that the rule `jobs` trusts. Returns the options that join with it.
    fn job(&self, id: &str) -> String {
        let issuer = "--key others/issuer.key --issuer https://issuer.example --audience spiffe://others";
        self.site.world.line(&format!("jwt create {issuer} --subject {id} --output {id}.jwt --force")).ok();
        format!("--oidc file:{id}.jwt")
    }
}

/// Checks the cluster as it was stopped, and as it is restored from its backup.
pub(super) fn cluster_goes_on(mut world: World) {
    world.set_variable("CERTUS_HOME", world.path("others/home"));
    world.set_variable("HERE", world.path("others"));
    let [address, public] = [port(), port()].map(|port| format!("127.0.0.1:{port}"));
    let others = Others { site: Site::of(world), address, public };
    let receiver = RECEIVER.as_ref().inspect(|receiver| receiver.clear());

    let manager = others.start_manager("others/m1");
    rows_are_kept(&others);
    lists_are_kept(&others);
    // A restore closes the tokens.
    others.lists_the_same("token", "");
    others.run("cluster audit --all").ok();
    the_rule_admits_and_the_block_holds(&others);
    the_worker_keeps_its_program_and_workload(&others);
    the_secret_url_answers(&others);
    if let Some(receiver) = receiver {
        let _login = others.site.daemon(&format!("--home bob login {} --id bob", others.url()));
        assert_eq!(receiver.wait_for("begin", "approval_waits")["cluster"], "others");
    }
    assert_eq!(manager.end(), 0);

    let restore = "cluster restore others/others.backup --passphrase-file pass --data-dir others/copy";
    others.site.world.line(&format!("{restore} --listen {}", others.address)).ok();
    let _restored = others.start_manager("others/copy");
    rows_are_kept(&others);
    the_block_holds(&others, "job-2-again");
    others.run("approve --restored --yes").ok();
    lists_are_kept(&others);
    others.site.daemon(&others.worker("job-4", &others.job("job-4"))).wait_for_log("watching the managers");
}

fn rows_are_kept(others: &Others) {
    let world = &others.site.world;
    others.lists_the_same("cert", "--all");
    others.lists_the_same("node", "--all");
    // Each list has one rule; so the forbidden workload has none. The fields that are left out count live nodes, except
    // `all_user_names`: that option no longer has an effect, and is not listed.
    for noun in ["admit", "workload"] {
        let before = read(world, &format!("others/{noun}-list.json"));
        let now = others.run(&format!("{noun} list --json")).ok().json();
        invariant!(now["rules"].as_array().unwrap().len() == 1, "{now:#}");
        for (field, value) in before["rules"][0].as_object().unwrap() {
            if !["all_user_names", "admitted", "nodes", "running", "workers"].contains(&field.as_str()) {
                assert_eq!(now["rules"][0][field], *value, "{noun} list: {field}");
            }
        }
    }
    assert!(others.run("cluster status --json").ok().json()["webhook"].is_object());
}

fn lists_are_kept(others: &Others) {
    others.run("cluster bundle --output others.pem --force").ok();
    let lists = || others.run("cluster crl --output others.crl --force");
    until("the manager has its lists", || lists().code == 0, || lists().stderr);
    one_is_revoked(
        &others.site.world,
        "--ca others.pem --crl others.crl",
        "others/printer.internal",
        "others/scanner.internal",
    );
}

fn one_is_revoked(world: &World, options: &str, valid: &str, revoked: &str) {
    world.line(&format!("cert verify {valid}.crt {options}")).ok();
    let said = world.line(&format!("cert verify {revoked}.crt {options}"));
    let text = said.stdout + &said.stderr;
    invariant!(said.code != 0 && text.contains("CT-1105"), "{revoked}: {text}");
}

fn the_rule_admits_and_the_block_holds(others: &Others) {
    let site = &others.site;
    let admitted = site.daemon(&others.worker("others/job-1", &others.job("job-1")));
    let nodes = || others.run("admit list --json").ok().json()["rules"][0]["nodes"].clone();
    until("the rule counts its worker", || nodes() == json!(["job-1"]), || admitted.log());
    let new = site.daemon(&others.worker("job-3", &others.job("job-3")));
    new.wait_for_log("watching the managers");
    the_block_holds(others, "job-2");
}

fn the_block_holds(others: &Others, dir: &str) {
    let blocked = others.site.daemon(&others.worker(dir, &others.job("job-2")));
    let has_answer =
        || ["error CT-", "watching the managers"].iter().any(|text| blocked.log().contains(text));
    until("the join is answered", has_answer, || blocked.log());
    invariant!(blocked.log().contains("error CT-2106"), "{}", blocked.log());
}

fn the_worker_keeps_its_program_and_workload(others: &Others) {
    let site = &others.site;
    let served = || {
        let chain = std::fs::read_to_string(site.world.path("others/tls/tls.crt")).unwrap();
        Certificate::from_der(&pem::decode(&chain).unwrap()[0].der).unwrap().serial.to_string()
    };
    let before = served();
    let worker = site.daemon(&others.worker("others/db-1", "--config others/db-1.yaml"));
    worker.wait_for_log("an application has its current files");
    let svid = || site.svids("others/run").next();
    site.until("the workload has a certificate", || svid().is_ok());
    assert_eq!(leaf(&svid().unwrap()).uris, ["spiffe://others/workload/db"]);
    others.run(&format!("cert rotate {}", served())).ok();
    until("the program's files are renewed", || served() != before, || worker.log());
    site.world.line("cert verify others/tls/tls.crt --ca others.pem").ok();
}

fn the_secret_url_answers(others: &Others) {
    let world = &others.site.world;
    let token = read(world, "others/secret-url.json");
    let listed = others.run("token list --json").ok().json();
    let listed = listed["tokens"].as_array().unwrap().iter().find(|row| row["id"] == token["id"]).unwrap();
    assert_eq!((&listed["names"], &listed["secret_url"]), (&token["names"], &Value::Bool(true)));
    if !has_program("certbot") {
        return;
    }
    let url = token["directory"].as_str().unwrap().replace("127.0.0.1:27462", &others.public);
    let register = |url: &str| {
        world.shell(&format!(
            "rm -rf account; no_proxy='*' REQUESTS_CA_BUNDLE=others.pem certbot register -n --agree-tos --server {url} \
             --register-unsafely-without-email --config-dir account --work-dir work --logs-dir work"
        ))
    };
    register(&url).ok();
    let secret = url.rsplit('/').nth(1).unwrap();
    invariant!(register(&url.replace(secret, &"A".repeat(secret.len()))).code != 0);
}

/// The CA knows its imported certificates, signs a list with the imported revocation, and issues.
pub(super) fn imported_ca_goes_on(world: &World) {
    let listed = world.line("cert list --ca ca-imported --all").ok().stdout;
    let is_revoked =
        |name: &str| listed.lines().find(|line| line.contains(name)).unwrap().contains("revoked");
    invariant!(!is_revoked("kept.example.org") && is_revoked("gone.example.org"), "{listed}");
    world.line("cert issue --role server later.example.org --ca ca-imported").ok();
    world.line("ca crl --ca ca-imported --output imported.crl").ok();
    let [kept, gone] = ["kept", "gone"].map(|name| format!("ca-imported/imported/{name}.example.org"));
    one_is_revoked(world, "--ca ca-imported/ca.crt --crl imported.crl", &kept, &gone);
}
