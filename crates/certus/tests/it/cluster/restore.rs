//! A restore stops no traffic, and an admin puts on record what happened after the backup.

mod lists;
mod operators;
mod tokens;

use std::fs;

use rustix::process::Signal;
use serde_json::Value;
use test_requirements::has_program;

use crate::support::harness::{Daemon, Said, World, is_reached, port, service, until};

const PASSPHRASE: [&str; 2] = ["--passphrase-file", "pass"];

pub(crate) fn backup(world: &World) {
    world.write("pass", "correct horse\n");
    world.run(&[&["cluster", "backup", "b", "--force", "--data-dir", "m1"][..], &PASSPHRASE].concat()).ok();
}

fn restore(world: &World, options: &[&str]) -> Said {
    world.run(&[&["cluster", "restore", "b"][..], &PASSPHRASE, options].concat())
}

/// Loses the manager, and starts one from the backup.
pub(crate) fn lose(world: &World, manager: Daemon, options: &[&str]) -> Daemon {
    manager.end_by(Signal::KILL);
    fs::remove_dir_all(world.path("m1")).unwrap();
    restore(world, &[&["--data-dir", "m1"], options].concat()).ok();
    let manager = world.daemon(&["manager", "start", "--data-dir", "m1"]);
    manager.ready(&world.path("m1"));
    manager
}

fn worker(world: &World, id: &str, manager: &str, more: &str) -> Daemon {
    let (token, config) = (format!("{id}.token"), format!("{id}.yaml"));
    world.token(&token, &["--id", id]);
    world.write(&config, &format!("id: {id}\nmanagers: ['{manager}']\n{more}\n"));
    let node =
        world.daemon(&["worker", "start", "--data-dir", id, "--config", &config, "--token-file", &token]);
    node.ready(&world.path(id));
    let receipts = world.path(&format!("{id}/certs/worker-{id}/receipts"));
    until("the worker has its receipt", || receipts.exists(), || node.log());
    node
}

fn token_for(world: &World, file: &str, options: &[&str]) {
    world.write_secret(file, &world.run(&[&["token", "create"], options].concat()).ok().stdout);
}

pub(crate) fn join(world: &World, id: &str) -> (Daemon, String) {
    let (token, address) = (format!("{id}.token"), format!("127.0.0.1:{}", port()));
    token_for(world, &token, &["--role", "manager", "--id", id, "--replace"]);
    let join = ["manager", "join", "--manager", &world.manager_address(), "--token-file", &token];
    let manager = world.daemon(&[&join[..], &["--id", id, "--data-dir", id, "--listen", &address]].concat());
    manager.ready(&world.path(id));
    (manager, address)
}

/// Waits until the dry run of `approve --restored` lists this many entries of each kind.
fn waiting(world: &World, counts: &[(&str, usize)]) -> Value {
    let ask = || world.run(&["approve", "--restored", "--dry-run", "--json"]).ok().json();
    let is_listed = || {
        let plan = ask();
        counts.iter().all(|(kind, count)| plan[kind].as_array().unwrap().len() == *count)
    };
    until("the nodes have called", is_listed, || format!("{:#}", ask()));
    ask()
}

fn state(world: &World, id: &str) -> String {
    let nodes = world.run(&["node", "list", "--json"]).ok().json();
    let is_it = |node: &&Value| node["identity"].as_str().unwrap().ends_with(&format!("/worker/{id}"));
    let node = nodes["nodes"].as_array().unwrap().iter().find(is_it);
    node.map(|node| node["state"].as_str().unwrap().to_owned()).unwrap_or_default()
}

#[test]
fn nodes_of_lost_and_of_unknown_managers_serve_and_renew_after_one_approval() {
    let world = World::new();
    let first = world.manager();
    let (second, at_second) = join(&world, "m2");
    backup(&world);
    let (third, at_third) = join(&world, "m3");
    let (listen, local) = (port(), port());
    let listener = format!(
        "listeners: [{{name: e, transport: tcp, address: '127.0.0.1:{listen}', forward: '127.0.0.1:{}', allow: \
         'spiffe://prod/worker/cli'}}]",
        service()
    );
    let peer = format!(
        "peers: [{{name: e, transport: tcp, id: 'spiffe://prod/worker/srv', address: '127.0.0.1:{listen}', listen: \
         '127.0.0.1:{local}'}}]"
    );
    let (server, _client) =
        (worker(&world, "srv", &at_second, &listener), worker(&world, "cli", &at_third, &peer));
    until("the service is reached", || is_reached(local), || server.log());
    for lost in [second, third] {
        lost.end_by(Signal::KILL);
    }
    let _manager = lose(&world, first, &[]);

    waiting(&world, &[("recorded", 2)]);
    assert!(is_reached(local), "{}", server.log());
    world.run(&["cert", "rotate", "--data-dir", "srv"]).failed(1, "CT-2202");
    assert!(world.run(&["cluster", "status"]).ok().stdout.contains("certus approve --restored"));
    let said = world.run(&["approve", "--restored"]).failed(2, "CT-5101").stderr;
    assert!(said.contains("which is not in the database and will be retired"), "{said}");
    world.run(&["approve", "--restored", "--yes"]).ok();
    for id in ["srv", "cli"] {
        world.run(&["cert", "rotate", "--data-dir", id]).ok();
        until("the node watches", || state(&world, id) == "ok", || server.log());
    }
    assert!(is_reached(local), "{}", server.log());
    // The issuer of m2 can sign no list any more, so it comes from the backup.
    world.run(&["cluster", "crl", "--output", "all.crl"]).ok();

    // The runbook "Join it anew".
    world.run(&["manager", "remove", "m2", "--yes"]).ok();
    fs::remove_dir_all(world.path("m2")).unwrap();
    join(&world, "m2");
}

#[test]
fn i10_nodes_keep_their_revocations_and_an_admin_confirms_them() {
    let world = World::new();
    let manager = world.manager();
    let address = world.manager_address();
    let (witness, stolen) = (worker(&world, "web-1", &address, ""), worker(&world, "web-2", &address, ""));
    let late = worker(&world, "web-3", &address, "");
    backup(&world);
    for (id, stolen) in [("web-2", stolen), ("web-3", late)] {
        stolen.end_by(Signal::KILL);
        world.run(&["cert", "revoke", id, "--reason", "key-compromise", "--wait"]).ok();
    }
    assert_eq!(witness.end(), 0);
    // Nodes of older versions have no journal, and keep only revocations.
    for id in ["web-1", "web-2", "web-3"] {
        let _ = fs::remove_file(world.path(&format!("{id}/certs/worker-{id}/journal")));
    }
    let _manager = lose(&world, manager, &[]);
    let start = |id: &str| {
        let node = world.daemon(&["worker", "start", "--data-dir", id, "--config", &format!("{id}.yaml")]);
        node.wait_for_log("watching the managers");
        node
    };

    // The thief renews at the manager that has forgotten the revocation, before any node reports it.
    let thief = start("web-2");
    world.run(&["cert", "rotate", "--data-dir", "web-2"]).ok();
    let witness = start("web-1");
    waiting(&world, &[("revocations", 2)]);
    // What a node has kept is in its files.
    assert_eq!(witness.end(), 0);
    let _witness = start("web-1");
    let plan = waiting(&world, &[("revocations", 2)]);
    let mut holders = plan["revocations"].as_array().unwrap().iter().map(|revocation| &revocation["holder"]);
    assert!(holders.any(|holder| holder == "spiffe://prod/worker/web-2"), "{plan}");
    assert_eq!(plan["revocations"][0]["reported_by"][0], "spiffe://prod/worker/web-1");
    // Once it is reported, the certificate gives no other one, which nodes would accept.
    let _late = start("web-3");
    world.run(&["cert", "rotate", "--data-dir", "web-3"]).failed(1, "CT-2201");

    world.run(&["approve", "--restored", "--yes"]).ok();
    thief.wait_for_log("CT-3109");
    waiting(&world, &[("revocations", 0)]);
}

#[test]
fn i10_a_worker_that_cannot_reach_the_restored_manager_refuses_renewals_of_a_revoked_certificate() {
    let world = World::new();
    let manager = world.manager();
    let (address, listen) = (world.manager_address(), port());
    let listener = format!(
        "listeners: [{{transport: tcp, address: '127.0.0.1:{listen}', forward: '127.0.0.1:{}', allow: \
         ['spiffe://prod/worker/honest', 'spiffe://prod/worker/stolen']}}]",
        service()
    );
    let server = worker(&world, "srv", &address, &listener);
    let clients = [("honest", port()), ("stolen", port())];
    for (id, local) in clients {
        let peer = format!(
            "peers: [{{transport: tcp, id: 'spiffe://prod/worker/srv', address: '127.0.0.1:{listen}', listen: \
             '127.0.0.1:{local}'}}]"
        );
        let client = worker(&world, id, &address, &peer);
        until("the service is reached", || is_reached(local), || client.log());
        client.end_by(Signal::KILL);
    }
    backup(&world);
    world.run(&["cert", "revoke", "stolen", "--reason", "key-compromise", "--wait"]).ok();
    let moved = format!("127.0.0.1:{}", port());
    let _manager = lose(&world, manager, &["--listen", &moved]);

    for (id, local) in clients {
        let config = format!("{id}.yaml");
        let client =
            world.daemon(&["worker", "start", "--data-dir", id, "--config", &config, "--manager", &moved]);
        client.wait_for_log("watching the managers");
        for _ in 0..2 {
            world.run(&["cert", "rotate", "--data-dir", id]).ok();
            assert_eq!(is_reached(local), id == "honest", "{id}: {}", server.log());
        }
    }
    server.wait_for_log("CT-1105");
}

#[test]
fn a_moved_manager_names_its_new_address_to_those_that_join() {
    let world = World::new();
    let _first = world.manager();
    let _second = join(&world, "m2");
    backup(&world);
    let moved = format!("127.0.0.1:{}", port());
    let steps = restore(&world, &["--data-dir", "moved", "--listen", &moved]).ok().stderr;
    assert!(steps.contains(&format!("manager join --manager {moved} ")), "{steps}");
}

#[test]
fn an_unrecorded_certificate_gives_no_grant_and_can_be_revoked() {
    let world = World::new();
    let manager = world.manager();
    let address = world.manager_address();
    let (_renewed, url) = (worker(&world, "web-1", &address, ""), format!("certus://{address}"));
    backup(&world);
    world.run(&["cert", "rotate", "--data-dir", "web-1"]).ok();
    token_for(&world, "ann.token", &["--role", "client", "--id", "ann", "--grant", "admin"]);
    world.run(&["--home", "ann", "login", &url, "--token-file", "ann.token"]).ok();
    assert_eq!(worker(&world, "off", &address, "").end(), 0);
    let _manager = lose(&world, manager, &[]);

    let as_ann = |words: &[&str]| world.run(&[&["--home", "ann"], words].concat());
    let refused = as_ann(&["node", "list"]).failed(1, "CT-2202").stderr;
    let key = refused.split("--key ").nth(1).unwrap().split([' ', ';', '\n']).next().unwrap();
    let plan = waiting(&world, &[("recorded", 1), ("left", 1)]);
    let approve = ["approve", "--restored", "ann", "--grant", "operate", "--yes"];
    world.run(&approve).failed(2, "CT-5101");
    world.run(&[&approve[..], &["--key", key]].concat()).ok();
    as_ann(&["node", "list"]).ok();
    as_ann(&["approve", "--restored", "--yes"]).failed(1, "CT-2201");

    // The revocation of a node includes what it got after the backup.
    let revoked = world.run(&["cert", "revoke", "web-1", "--json"]).ok().json();
    assert!(revoked["serials"].as_array().unwrap().contains(&plan["recorded"][0]["serial"]), "{revoked:#}");
    // No manager has seen this one.
    let revoke = ["cert", "revoke", "off/certs/worker-off/node.crt"];
    world.run(&revoke).ok();
    assert!(world.line("block list").ok().stdout.contains("worker/off"));
    world.run(&revoke).failed(1, "CT-2214");
}

#[test]
fn i10_a_node_in_a_later_generation_is_named_with_a_remedy_that_works() {
    let world = World::new();
    let manager = world.manager();
    let address = world.manager_address();
    let node = worker(&world, "web-1", &address, "");
    for id in ["web-2", "web-3"] {
        assert_eq!(worker(&world, id, &address, "").end(), 0);
    }
    backup(&world);
    // As with a clock that is years ahead.
    let manager = lose(&world, manager, &["--generation", "9000000000"]);
    node.wait_for_log("epoch=9000000000.");
    let manager = lose(&world, manager, &[]);
    until("the node is named", || state(&world, "web-1") == "later_generation", || node.log());
    let remedy = "certus cluster restore FILE --generation 9000000001";
    assert!(world.run(&["cluster", "status"]).ok().stdout.contains(remedy));
    let said = world.run(&["cert", "revoke", "web-2", "--wait", "--timeout", "1s"]);
    assert!(said.code == 3 && said.stdout.contains(remedy), "{}", said.stdout);

    backup(&world);
    let _manager = lose(&world, manager, &["--generation", "9000000001"]);
    until("the node follows", || state(&world, "web-1") == "ok", || node.log());
    world.run(&["cert", "revoke", "web-3", "--wait"]).ok();
}

#[test]
fn a_dry_run_says_the_same_as_the_restore_and_leaves_nothing() {
    let world = World::new();
    let _manager = world.manager();
    let _second = join(&world, "m2");
    let last_backup = || world.run(&["cluster", "status", "--json"]).ok().json()["last_backup_at"].clone();
    assert_eq!(last_backup(), Value::Null);
    backup(&world);
    assert!(last_backup().is_string());
    restore(&world, &["--verify", "--distrust", "m9"]).failed(1, "CT-2202");

    fs::create_dir(world.path("tmp")).unwrap();
    let words = ["cluster", "restore", "b", "--data-dir", "new", "--distrust", "m2", "--json"];
    let mut dry_run = world.command(&[&words[..], &PASSPHRASE, &["--dry-run"]].concat());
    dry_run.env("TMPDIR", world.path("tmp"));
    let planned = world.run_with(dry_run, "").ok().json();
    assert!(!world.path("new").exists() && fs::read_dir(world.path("tmp")).unwrap().next().is_none());
    let done = world.run(&[&words[..], &PASSPHRASE].concat()).ok().json();
    for field in ["other_managers", "tokens_voided", "effects"] {
        assert!(!done[field].is_null() && planned[field] == done[field], "{planned:#}\n{done:#}");
    }
}

#[test]
fn with_an_offline_root_a_restore_uses_the_next_issuer_and_then_needs_the_key() {
    let mut world = World::new();
    let manager = world.manager();
    world.write("pass", "correct horse\n");
    let offline = ["cluster", "root", "take-offline", "root.key", "--data-dir", "m1"];
    world.run(&[&offline[..], &PASSPHRASE].concat()).ok();
    backup(&world);
    assert_eq!(manager.end(), 0);

    // The first issuer ends on day 365, and the one signed ahead on day 550.
    if !world.shift_clock(280 * 86_400) {
        return;
    }
    restore(&world, &["--data-dir", "next"]).ok();
    let issuer = |file: &str| fs::read(world.path(file)).unwrap();
    assert_eq!(issuer("next/manager/issuer.crt"), issuer("m1/manager/issuer-next.crt"));

    world.shift_clock(600 * 86_400);
    assert!(restore(&world, &["--verify"]).failed(1, "CT-4122").stderr.contains("--root-key FILE"));
    let with_key = ["--data-dir", "new", "--root-key", "root.key", "--root-passphrase-file", "pass"];
    assert!(restore(&world, &with_key).ok().stdout.contains("root key  online again"));
    world.daemon(&["manager", "start", "--data-dir", "new"]).ready(&world.path("new"));
}

#[test]
fn lost_managers_that_come_back_give_way_and_running_ones_do_not() {
    let world = World::new();
    let first = world.manager();
    let others = ["m2", "m3"].map(|id| join(&world, id).0);
    backup(&world);
    let former = |home: &str| {
        world.line(&format!("{home}cluster status --json")).json()["restore"]["former_managers"].clone()
    };
    let have = |home: &str, count: usize, gave_way: bool| {
        former(home)
            .as_array()
            .is_some_and(|all| all.len() == count && all.iter().all(|one| one["gave_way"] == gave_way))
    };

    // A drill without `--drill`, beside the running cluster.
    restore(&world, &["--data-dir", "copy", "--listen", &format!("127.0.0.1:{}", port())]).ok();
    let copy = world.start("copy", "--home other manager start");
    world.line("--home other cluster operators create --data-dir copy --force").ok();
    until("the copy names the managers", || have("--home other ", 3, false), || copy.log());
    world.line("token create").ok();
    assert_eq!(copy.end(), 0);

    for lost in others {
        lost.end_by(Signal::KILL);
    }
    let restored = lose(&world, first, &[]);
    for lost in ["m2", "m3"].map(|id| world.daemon(&["manager", "start", "--data-dir", id])) {
        lost.wait_for_log("CT-1105");
        assert_eq!(lost.ended(), 1);
    }
    until("the status names them", || have("", 2, true), || restored.log());
}

#[test]
fn a_drill_has_no_webhook_and_no_public_port_and_serves_no_node() {
    let world = World::new();
    let manager = world.manager();
    let web = worker(&world, "web", &world.manager_address(), "");
    let hook = service();
    world.write_secret("hook", &format!("http://127.0.0.1:{hook}/\n"));
    world.line("cluster set --notify-file hook").ok();
    world.line("cert issue --cluster --role client ann").ok();
    let is_open = "the port for ACME clients is open";
    manager.wait_for_log(is_open);
    backup(&world);
    restore(&world, &["--drill", "--data-dir", "drill", "--listen", "0.0.0.0:17443"]).failed(2, "CT-5101");
    let address = format!("127.0.0.1:{}", port());
    restore(&world, &["--drill", "--data-dir", "drill", "--listen", &address]).ok();
    let drill = world.start("drill", "--home drill/home manager start");
    world.line("cluster operators create --data-dir drill").failed(2, "CT-5101");
    world.line("--home drill/home cluster operators create --data-dir drill").ok();
    let status = || world.line("--home drill/home cluster status --json").ok().json();
    assert!(status()["webhook"].is_null() && status()["restore"]["drill"] == true, "{:#}", status());

    assert_eq!(web.end(), 0);
    fs::remove_file(world.path("web/certs/worker-web/managers")).unwrap();
    let web = world.daemon(&["worker", "start", "--data-dir", "web", "--id", "web", "--manager", &address]);
    web.wait_for_log("restore drill");
    assert_eq!(status()["connected"], serde_json::json!([]));
    assert!(!drill.log().contains(is_open), "{}", drill.log());
}

#[test]
fn i10_a_distrusted_issuer_and_an_ended_root_stay_out_or_are_named() {
    if !has_program("openssl") {
        return;
    }
    let world = World::new();
    let first = world.manager();
    let (_second, at_second) = join(&world, "m2");
    let db = lists::deliverer(&world);
    world.line("cluster root rotate").ok();
    let issue =
        || world.line(&format!("--manager {at_second} cert issue --cluster --role client thief --force"));
    until("m2 signs", || issue().code == 0, || issue().stderr);
    world.line("cluster crl --output all.crl").ok();
    backup(&world);
    let accepts = || {
        world.shell("openssl verify -crl_check_all -trusted tls/ca.crt -CRLfile tls/crl.pem -untrusted thief.crt thief.crt").code == 0
    };
    until("the lists accept it", accepts, || db.log());
    world.line("manager remove m2 --compromised --yes").ok();
    world.line("cluster root rotate --finish --force --yes").ok();
    let roots = || fs::read_to_string(world.path("tls/ca.crt")).unwrap().matches("BEGIN").count();
    until("the programs have both changes", || !accepts() && roots() == 1, || db.log());
    let manager = lose(&world, first, &[]);
    // The compromise has made the operator and the worker renew.
    world.line("cluster operators create --data-dir m1 --force").ok();
    waiting(&world, &[("recorded", 1)]);
    world.line("approve --restored --yes").ok();
    let is_back = || {
        assert!(!accepts() && roots() == 1, "{}", db.log());
        let status = world.line("cluster status").stdout;
        state(&world, "db") == "ok" && !status.contains(" m2: ") && world.line("cluster crl").code == 0
    };
    until("the manager has both on record", is_back, || manager.log());

    world.line("approve --restored --yes").ok();
    world.line("cluster root rotate").ok();
    world.line("cluster root rotate --finish --force --yes").ok();
    let _manager = lose(&world, manager, &[]);
    world.line("cluster operators create --data-dir m1 --force").ok();
    let is_named = || {
        world
            .line("cluster status")
            .stdout
            .contains("was removed from the trust bundle after the backup, and is trusted again")
    };
    until("the status names the root", is_named, || db.log());
}

#[test]
fn i10_a_worker_that_knows_of_its_own_removal_returns_its_journal() {
    let world = World::new();
    let manager = world.manager();
    let web = worker(&world, "web", &world.manager_address(), "");
    backup(&world);
    world.line("block add worker/thief --wait").ok();
    world.line("cert revoke web").ok();
    assert_eq!(web.ended(), 1);
    let _manager = lose(&world, manager, &[]);
    assert_eq!(world.daemon(&["worker", "start", "--data-dir", "web", "--config", "web.yaml"]).ended(), 1);
    assert!(world.line("block list").ok().stdout.contains("worker/thief"));
}

#[test]
fn i10_a_worker_from_after_the_backup_reports_its_revocations_before_it_is_recorded() {
    let world = World::new();
    let manager = world.manager();
    world.line("cert issue --cluster --role client thief").ok();
    backup(&world);
    let _web = worker(&world, "web", &world.manager_address(), "");
    world.line("cert revoke thief.crt --wait").ok();
    let _manager = lose(&world, manager, &[]);
    waiting(&world, &[("recorded", 1), ("revocations", 1)]);
    world.line("approve --restored --yes").ok();
    waiting(&world, &[("recorded", 0), ("revocations", 0)]);
}

#[test]
fn i10_a_rotation_that_was_undone_after_the_backup_is_named_with_the_command_that_undoes_it() {
    let world = World::new();
    let manager = world.manager();
    let _web = worker(&world, "web", &world.manager_address(), "");
    world.line("cluster root rotate").ok();
    backup(&world);
    world.line("cluster root rotate --undo").ok();
    world.line("block add worker/nobody --wait").ok();
    let said = restore(&world, &["--data-dir", "m9", "--dry-run"]).ok();
    let said = said.stdout + &said.stderr;
    assert!(said.contains("--undo") && !said.contains("cluster bundle"), "{said}");
    let manager = lose(&world, manager, &[]);
    let is_named =
        || world.line("cluster status").stdout.contains("again: certus cluster root rotate --undo");
    until("the status names the root", is_named, || manager.log());
    world.line("cluster root rotate --undo").ok();
    assert!(!world.line("cluster status").stdout.contains("trusted again"));
}

/// Workers refuse that manager, so none can return the theft.
#[test]
fn i10_the_status_keeps_what_the_operator_knows_of_a_stolen_root() {
    for (option, is_stolen) in [("--compromised --yes", true), ("", false)] {
        let world = World::new();
        let manager = world.manager();
        backup(&world);
        world.line(format!("cluster root rotate {option}").trim()).ok();
        world.line("cluster status");
        let _manager = lose(&world, manager, &[]);
        world.line("cluster operators create --data-dir m1 --force").ok();
        let status = world.line("cluster status").stdout;
        assert!(status.contains(". repeat-lost:"), "{status}");
        assert_eq!(status.contains(". replace-root:"), is_stolen, "{status}");
    }
}

#[test]
fn i10_a_block_that_returns_after_its_id_has_joined_is_enforced_or_named() {
    let world = World::new();
    let manager = world.manager();
    let address = world.manager_address();
    let witness = worker(&world, "web", &address, "");
    backup(&world);
    for id in ["plain", "replaced"] {
        world.line(&format!("block add worker/{id} --wait")).ok();
    }
    assert_eq!(witness.end(), 0);
    // A node that joins within the second of its block is revoked, whatever its token says.
    crate::support::harness::next_second();
    let _manager = lose(&world, manager, &[]);
    for (id, more) in [("plain", &[][..]), ("replaced", &["--replace"])] {
        token_for(&world, "token", &[&["--id", id], more].concat());
        let start = ["worker", "start", "--manager", &address, "--token-file", "token", "--id", id];
        let joined = world.daemon(&[&start[..], &["--data-dir", id]].concat());
        joined.ready(&world.path(id));
    }
    let witness = world.daemon(&["worker", "start", "--data-dir", "web", "--config", "web.yaml"]);
    let has_step = || world.line("cluster status").stdout.contains(". unblocked-worker-replaced:");
    until("a step names the worker", has_step, || witness.log());
    until("the other one is revoked", || state(&world, "plain") == "revoked", || witness.log());
    world.line("cluster done unblocked-worker-replaced").ok();
}
