//! Data that users stored with a released version can be opened.
//!
//! `CERTUS_RELEASED` names a directory of archives. Each has a cluster, an agent and CAs in files, and the
//! lists that the old version printed. Later ones have more. All programs run with a clock that shows the day on
//! which the archive was written, so nothing in it has expired.

mod migration;
mod night;
mod others;

use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;
use test_requirements::{has_program, invariant};

use crate::support::harness::{World, port, until};

/// The fields of a row that never change.
const LASTING: [&str; 15] = [
    "identity",
    "node",
    "serial",
    "issued_at",
    "expires_at",
    "key_hash",
    "how",
    "revoked_at",
    "reason",
    "id",
    "uses",
    "created_at",
    "admitted_at",
    "grant",
    "proven",
];

fn archives() -> Vec<PathBuf> {
    let Some(folder) = std::env::var_os("CERTUS_RELEASED") else {
        test_requirements::skipped("CERTUS_RELEASED names no folder with data of released versions");
        return Vec::new();
    };
    let files = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    files.filter(|path| path.extension().is_some_and(|end| end == "gz")).collect()
}

/// Unpacks the archive, and sets the clock to ten minutes after its creation. None without a C compiler.
fn unpacked(archive: &Path) -> Option<World> {
    let mut world = World::new();
    let mut unpack = Command::new("tar");
    unpack.arg("-xpzf").arg(archive).args(["--strip-components=1", "-C"]).arg(world.path(""));
    world.run_with(unpack, "").ok();
    let made_at = read(&world, "token-list.json")["tokens"][0]["created_at"].as_str().unwrap().to_owned();
    let then = made_at.parse::<jiff::Timestamp>().unwrap().as_second() + 600;
    world.shift_clock(then - jiff::Timestamp::now().as_second()).then_some(world)
}

fn read(world: &World, file: &str) -> Value {
    serde_json::from_slice(&std::fs::read(world.path(file)).unwrap()).unwrap()
}

/// Checks that every row of the old version's list is still listed with the same values.
fn lists_the_same(world: &World, words: &[&str], file: &str) {
    let before = read(world, file);
    let now = world.run(words).ok().json();
    let (name, before) = before.as_object().unwrap().iter().find(|(_, value)| value.is_array()).unwrap();
    let lasting = |row: &Value| LASTING.map(|field| row[field].clone());
    let now: Vec<_> = now[name].as_array().unwrap().iter().map(lasting).collect();
    assert!(!before.as_array().unwrap().is_empty());
    for row in before.as_array().unwrap() {
        invariant!(now.contains(&lasting(row)), "{file}: {row:#}\nnow: {now:#?}");
    }
}

#[test]
fn data_of_released_versions_can_be_opened() {
    for archive in archives() {
        let Some(world) = unpacked(&archive) else { return };
        let subject = subject_of_worker(&world);
        let [address, public] = [(); 2].map(|()| format!("127.0.0.1:{}", port()));
        let start =
            ["manager", "start", "--data-dir", "m1", "--listen", &address, "--public-listen", &public];
        let manager = world.daemon(&start);
        manager.ready(&world.path("m1"));
        let blocks = world.run(&["--manager", &address, "block", "list"]).ok().stdout;
        invariant!(blocks.contains("worker/web-2"), "the first answer comes after the migration: {blocks}");
        lists_the_same(&world, &["--manager", &address, "cert", "list", "--all", "--json"], "cert-list.json");
        lists_the_same(&world, &["--manager", &address, "node", "list", "--json"], "node-list.json");
        lists_the_same(&world, &["--manager", &address, "token", "list", "--json"], "token-list.json");
        // Exits with 3 if the hash of an entry is not the one that the old version computed.
        world.run(&["--manager", &address, "cluster", "audit", "--all"]).ok();

        if world.path("ca-adopted").exists() {
            adopted_ca_roots_and_operators_go_on(&world, &address);
            services_go_on(&world, &address, &public);
            killed_managers_go_on(&world);
        }

        // The admitted worker continues, the revoked one does not, and the third one joins.
        let words = ["--manager", &address, "worker", "start", "--config", "/dev/null", "--data-dir"];
        let worker = world.daemon(&[&words[..], &["web-1"]].concat());
        worker.ready(&world.path("web-1"));
        worker.wait_for_log("watching the managers");
        world.run(&["--manager", &address, "cert", "rotate", "web-1"]).ok();
        worker.wait_for_log("renewed with a new key");
        let late =
            world.daemon(&[&words[..], &["web-3", "--id", "web-3", "--token-file", "web-3.token"]].concat());
        late.wait_for_log("watching the managers");
        let revoked = world.daemon(&[&words[..], &["web-2"]].concat());
        let log = revoked.log_path().to_owned();
        assert_ne!(revoked.ended(), 0);
        let said = std::fs::read_to_string(log).unwrap();
        assert!(said.contains("CT-1105") || said.contains("CT-3109"), "{said}");

        let verify =
            ["cluster", "restore", "released.backup", "--verify", "--passphrase-file", "pass", "--json"];
        assert_eq!(world.run(&verify).ok().json()["cluster"], "released");
        let restore =
            ["cluster", "restore", "released.backup", "--passphrase-file", "pass", "--data-dir", "copy"];
        let copy = format!("127.0.0.1:{}", port());
        world.run(&[&restore[..], &["--listen", &copy]].concat()).ok();
        let restored = world.daemon(&["manager", "start", "--data-dir", "copy", "--public-listen", "off"]);
        restored.ready(&world.path("copy"));
        lists_the_same(&world, &["--manager", &copy, "cert", "list", "--all", "--json"], "cert-list.json");
        // Neither an upgrade nor a restore changes the subject of nodes.
        assert_eq!(subject_of_worker(&world), subject);
        let has_bare_id = subject == "CN=web-1";
        let status = world.line(&format!("--manager {copy} cluster status")).ok().stdout;
        assert_eq!(status.contains("--node-subject role/id"), has_bare_id, "{subject}: {status}");
        if has_bare_id {
            let set = world.line(&format!("--manager {copy} cluster set --node-subject role/id")).ok();
            assert!(set.stderr.contains("web-1"), "{}", set.stderr);
        }
        let agent = world.daemon(&["agent", "start", "--config", "/dev/null", "--data-dir", "agent"]);
        agent.ready(&world.path("agent"));

        for ca in ["ca-fleet", "ca-mesh", "ca-private", "ca-dev"] {
            let listed = world.run(&["cert", "list", "--ca", ca, "--json"]).ok().json();
            assert!(!listed["certificates"].as_array().unwrap().is_empty(), "{ca}: {listed}");
            let issue = ["cert", "issue", "--role", "server", "later.example.com", "--ca", ca];
            world.run(&[&issue[..], &["--passphrase-file", "pass"]].concat()).ok();
        }
    }
}

#[test]
fn rules_programs_a_webhook_and_imports_of_released_versions_go_on() {
    let (archives, mut seen) = (archives(), 0);
    for archive in &archives {
        let Some(world) = unpacked(archive) else { return };
        if world.path("others").exists() {
            others::imported_ca_goes_on(&world);
            others::cluster_goes_on(world);
            seen += 1;
        }
    }
    if seen == 0 && !archives.is_empty() {
        test_requirements::skipped("CERTUS_RELEASED has no archive with the cluster `others`");
    }
}

#[test]
fn blocks_steps_and_journals_of_released_versions_go_on() {
    let (archives, mut seen) = (archives(), 0);
    for archive in &archives {
        let Some(world) = unpacked(archive) else { return };
        if world.path("night").exists() {
            night::cluster_goes_on(world);
            seen += 1;
        }
    }
    if seen == 0 && !archives.is_empty() {
        test_requirements::skipped("CERTUS_RELEASED has no archive with the cluster `night`");
    }
}

/// Returns the subject in the current certificate of `web-1`.
fn subject_of_worker(world: &World) -> Value {
    let info = world.line("cert info web-1/certs/worker-web-1/node.crt --json").ok().json();
    info["certificates"][0]["subject"].clone()
}

fn adopted_ca_roots_and_operators_go_on(world: &World, address: &str) {
    let run = |words: &[&str]| world.run(&[&["--manager", address][..], words].concat());
    world.run(&["ca", "status", "--ca", "ca-adopted"]).ok();
    let adopted = run(&["cert", "list", "--adopted"]).ok().stdout;
    let is_revoked =
        |name: &str| adopted.lines().find(|line| line.contains(name)).unwrap().contains("revoked");
    assert!(!is_revoked("kept.example.com") && is_revoked("gone.example.com"), "{adopted}");

    // The second rotation is still under way, and the file from before the first one accepts the nodes.
    let (before, now) = (read(world, "status.json"), run(&["cluster", "status", "--json"]).ok().json());
    for field in ["/roots", "/root_rotation/began_at", "/root_rotation/finish_at", "/founded_at"] {
        assert_eq!(now.pointer(field).unwrap(), before.pointer(field).unwrap(), "{field}");
    }
    world.run(&["cert", "verify", "web-1/certs/worker-web-1/node.crt", "--ca", "roots-first.pem"]).ok();

    lists_the_same(world, &["--manager", address, "cluster", "operators", "--json"], "operators.json");
    run(&["--home", "home-reader", "node", "list"]).ok();
    run(&["--home", "home-reader", "token", "create"]).failed(1, "CT-2201");
}

fn services_go_on(world: &World, address: &str, public: &str) {
    let run = |words: &[&str]| world.run(&[&["--manager", address][..], words].concat());
    lists_the_same(world, &["--manager", address, "acme", "accounts", "--json"], "acme-accounts.json");
    world.write("lists.pem", &run(&["cluster", "crl"]).ok().stdout);
    let verify =
        |file: &str| world.run(&["cert", "verify", file, "--ca", "roots-first.pem", "--crl", "lists.pem"]);
    verify("shop.apps.pem").ok();
    let revoked = verify("old.apps.pem");
    assert!(revoked.code != 0 && format!("{}{}", revoked.stdout, revoked.stderr).contains("CT-1105"));
    if !has_program("certbot") {
        return;
    }
    // certbot keeps an account under the address of its server.
    let accounts = world.path("certbot/accounts");
    std::fs::rename(accounts.join("127.0.0.1:27447"), accounts.join(public)).unwrap();
    for account in std::fs::read_dir(accounts.join(public).join("acme/directory")).unwrap() {
        let file = account.unwrap().path().join("regr.json");
        std::fs::write(&file, std::fs::read_to_string(&file).unwrap().replace("127.0.0.1:27447", public))
            .unwrap();
    }
    let token = read(world, "service-token.json");
    let binding = format!("--eab-kid {} --eab-hmac-key={}", token["id"], token["hmac_key"]).replace('"', "");
    // The account orders again, and its token makes another account.
    for (directory, binding) in [("certbot", ""), ("certbot-2", &binding[..])] {
        let line = format!(
            "certonly -n --webroot -w . -d {directory}.apps.internal --server https://{public}/acme/directory \
             --config-dir {directory} --work-dir work --logs-dir work --agree-tos \
             --register-unsafely-without-email {binding}"
        );
        let mut certbot =
            world.command_of(Path::new("certbot"), &line.split_whitespace().collect::<Vec<_>>());
        certbot.env("REQUESTS_CA_BUNDLE", world.path("roots-first.pem")).env("no_proxy", "*");
        world.run_with(certbot, "").ok();
    }
}

/// The last entries of these managers are in their Raft logs only.
fn killed_managers_go_on(world: &World) {
    let addresses = [(); 3].map(|()| format!("127.0.0.1:{}", port()));
    let all = addresses.join(",");
    let start = |(id, address): (&str, &String)| {
        let start = ["manager", "start", "--data-dir", id, "--listen", address, "--advertise", address];
        world.daemon(&[&start[..], &["--manager", &all]].concat())
    };
    let managers: Vec<_> =
        ["three/m1", "three/m2", "three/m3"].into_iter().zip(&addresses).map(start).collect();
    for address in &addresses {
        let list = ["--home", "three/home", "--manager", address, "token", "list", "--json"];
        let create = ["--home", "three/home", "--manager", address, "token", "create"];
        let logs = || managers.iter().map(|manager| manager.log()).collect();
        until("the manager commits a change", || world.run(&create).code == 0, logs);
        lists_the_same(world, &list, "three/token-list.json");
    }
}
