//! Ways into a cluster without a token: `certus login` and `certus approve`.

use serde_json::Value;
use test_requirements::has_program;

use crate::cli::init::on_terminal;
use crate::support::approvals::{login_url, waiting};
use crate::support::harness::{Daemon, Said, World, until};

/// Runs a command as another user of the same machine.
fn as_user(world: &World, user: &str, words: &[&str]) -> Said {
    world.run(&[&["--home", user], words].concat())
}

/// Starts `certus login` for another user, and returns it with the code and the key that it shows.
fn login(world: &World, user: &str, url: &str) -> (Daemon, String, String) {
    let asker = world.daemon(&["--home", user, "login", url, "--id", user]);
    let is_shown = || asker.log().contains("certus approve");
    until("a code is shown", is_shown, || asker.log());
    let log = asker.log();
    let code = log.split("code ").nth(1).unwrap().split(',').next().unwrap().to_owned();
    let key = log.split("key ").nth(1).unwrap().chars().take(4).collect();
    (asker, code, key)
}

#[test]
fn a_login_that_has_waited_keeps_an_identity_from_meanwhile() {
    let world = World::new();
    let _manager = world.manager();
    let (ann, code, _) = login(&world, "ann", &login_url(&world));
    world.line("--home ann cluster init --name lab --data-dir m2 --no-start").ok();
    let identity = || std::fs::read(world.path("ann/certs/cli/credentials.pem")).unwrap();
    let before = identity();
    world.run(&["approve", &code, "--yes"]).ok();
    assert_eq!(ann.ended(), 1);
    test_requirements::invariant!(identity() == before);
}

#[test]
fn an_operator_approves_people_and_decides_what_they_may_do() {
    let world = World::new();
    let manager = world.manager();
    let url = login_url(&world);
    assert!(url.starts_with("certus://127.0.0.1:"), "{url}");

    let (ann, code, key) = login(&world, "ann", &url);
    let listed = waiting(&world);
    assert_eq!((listed.len(), &listed[0]["id"], &listed[0]["known"]), (1, &"ann".into(), &false.into()));
    // Without a terminal nobody can look at the request, and a high grant needs a look at the key.
    world.run(&["approve", &code]).failed(2, "CT-5101");
    world.run(&["approve", &code, "--grant", "admin", "--yes"]).failed(2, "CT-5101");
    let other = if key == "0000" { "1111" } else { "0000" };
    world.run(&["approve", &code, "--key", other, "--yes"]).failed(1, "CT-1201");
    world.run(&["approve", &code.to_lowercase(), "--yes"]).ok();
    assert_eq!(ann.ended(), 0);
    as_user(&world, "ann", &["cert", "list"]).ok();
    let denied = as_user(&world, "ann", &["token", "create"]).failed(1, "CT-2201");
    assert!(denied.stderr.contains("operate"), "{}", denied.stderr);
    let files = world.path("ann/certs/cli");
    assert!(files.join("client.crt").is_file() && files.join("ca.crt").is_file());
    assert_eq!(std::fs::read_link(files.join("node.key")).unwrap().to_str(), Some("client.key"));

    // An operator who may operate makes no operators, and removes none that may do more.
    world.run(&["cluster", "operators", "grant", "ann", "operate"]).ok();
    as_user(&world, "ann", &["token", "create"]).ok();
    as_user(&world, "ann", &["token", "create", "--role", "client"]).failed(1, "CT-2201");
    let (bob, code, key) = login(&world, "bob", &url);
    as_user(&world, "ann", &["approve", &code, "--yes"]).failed(1, "CT-2201");
    world.run(&["approve", &code, "--grant", "admin", "--key", &key, "--yes"]).ok();
    assert_eq!(bob.ended(), 0);
    let approved = world.run(&["cluster", "audit", "--event", "token_created"]).ok().stdout;
    assert!(approved.contains("bob, grant admin"), "{approved}");
    as_user(&world, "ann", &["cluster", "operators", "remove", "bob"]).failed(1, "CT-2201");
    let operators = world.run(&["cluster", "operators"]).ok().stdout;
    assert!(operators.contains("bob") && operators.contains("3 operators"), "{operators}");
    as_user(&world, "bob", &["cluster", "operators", "remove", "ann"]).ok();
    assert_ne!(as_user(&world, "ann", &["cert", "list"]).code, 0);

    let (eve, code, _) = login(&world, "eve", &url);
    world.run(&["approve", &code, "--refuse"]).ok();
    assert_eq!(eve.ended(), 1);
    assert!(waiting(&world).is_empty());
    // A program needs no approval.
    let token = world.run(&["token", "create", "--role", "client", "--id", "ci"]).ok().stdout;
    world.write("ci.token", &token);
    as_user(&world, "ci", &["login", &url, "--token-file", "ci.token", "--id", "ci"]).ok();
    as_user(&world, "ci", &["cluster", "status"]).ok();
    assert_eq!(manager.end(), 0);
}

/// A stranger who asks for the id of somebody else gets nothing, even if an operator does not notice.
#[test]
fn an_approval_takes_no_id_from_its_holder() {
    let world = World::new();
    let manager = world.manager();
    let url = login_url(&world);
    let (ann, code, _) = login(&world, "ann", &url);
    world.run(&["approve", &code, "--yes"]).ok();
    assert_eq!(ann.ended(), 0);
    let stranger = world.daemon(&["--home", "stranger", "login", &url, "--id", "ann"]);
    until("it asks", || waiting(&world).len() == 1, || stranger.log());
    let refused = world.run(&["approve", "ann", "--yes"]).failed(1, "CT-2106");
    assert!(refused.stderr.contains("--id"), "{}", refused.stderr);
    as_user(&world, "ann", &["cert", "list"]).ok();
    world.run(&["approve", "ann", "--refuse"]).ok();
    assert_eq!(stranger.ended(), 1);
    assert_eq!(manager.end(), 0);
}

#[test]
fn a_pin_protects_against_other_clusters() {
    let world = World::new();
    let manager = world.manager();
    let url = login_url(&world);
    let (address, pin) = url.split_once('#').unwrap();
    as_user(&world, "ann", &["login", address]).failed(2, "CT-5101");
    let other: String = pin.chars().map(|digit| if digit == '0' { '1' } else { '0' }).collect();
    let refused = as_user(&world, "ann", &["login", &format!("{address}#{other}")]);
    assert_eq!(refused.code, 1, "{}", refused.stderr);
    assert!(waiting(&world).is_empty(), "another cluster learns nothing");
    assert_eq!(manager.end(), 0);
}

/// Somebody may have talked the operator into it, so the list and the question show who asks.
#[test]
fn an_operator_at_a_terminal_sees_who_asks_and_compares_the_key() {
    if !has_program("python3") {
        return;
    }
    let world = World::new();
    let manager = world.manager();
    let url = login_url(&world);
    let machine = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let (ann, code, key) = login(&world, "ann", &url);
    let asks = waiting(&world).remove(0);
    let address = asks["address"].as_str().unwrap();
    assert_eq!((&asks["code"], &asks["machine"]), (&code.as_str().into(), &machine.as_str().into()));
    assert!(address.starts_with("127.0.0.1:"), "{asks}");
    assert!(asks["key_hash"].as_str().unwrap().starts_with(&key), "{key}: {asks}");
    let listed = world.run(&["approve"]).ok().stdout;
    for shown in [&code, &format!("{machine} {address}"), &key] {
        assert!(listed.contains(shown), "{shown}: {listed}");
    }

    let approve = ["approve", &code];
    let compares = "Does the other terminal";
    let said = on_terminal(&world, &approve, &[(compares, "n\r")]);
    assert_eq!((said.code, waiting(&world).len()), (2, 1), "{}", said.stdout);
    let said = on_terminal(&world, &approve, &[(compares, "y\r")]).ok().stdout;
    assert!(said.contains(&format!("client ann   from {machine} at {address}")), "{said}");
    assert_eq!(ann.ended(), 0);

    // For a high grant the operator types the key's first digits, which only the other terminal shows.
    let (bob, code, key) = login(&world, "bob", &url);
    let (digits, other) = ("first digits of the key", if key == "0000" { "1111\r" } else { "0000\r" });
    let approve = ["approve", &code, "--grant", "admin"];
    let said = on_terminal(&world, &approve, &[(digits, other)]);
    assert!(said.code == 1 && said.stdout.contains("CT-1201"), "{}", said.stdout);
    on_terminal(&world, &approve, &[(digits, &format!("{key}\r"))]).ok();
    assert_eq!(bob.ended(), 0);
    // Who comes second learns who was first, also after the asker has noticed the approval.
    let again = as_user(&world, "bob", &["approve", &code, "--yes"]).failed(1, "CT-4101");
    assert!(again.stderr.contains("client/cli-ann-"), "{}", again.stderr);
    assert!(waiting(&world).is_empty());
    assert_eq!(manager.end(), 0);
}

/// Managers keep requests in memory only.
#[test]
fn an_asker_waits_for_its_manager_to_restart() {
    let world = World::new();
    let manager = world.manager();
    let (ann, ..) = login(&world, "ann", &login_url(&world));
    assert_eq!(manager.end(), 0);
    ann.wait_for_log("no manager answers");
    let manager = world.daemon(&["manager", "start", "--data-dir", "m1"]);
    manager.ready(&world.path("m1"));
    until("it shows another code", || ann.log().matches("certus approve").count() == 2, || ann.log());
    ann.wait_for_log("its manager was restarted");
    world.run(&["approve", "ann", "--yes"]).ok();
    assert_eq!((ann.ended(), manager.end()), (0, 0));
}

#[test]
fn the_pin_comes_from_a_url_or_an_option() {
    let world = World::new();
    let manager = world.manager();
    let url = login_url(&world);
    let (address, pin) = url.strip_prefix("certus://").unwrap().split_once('#').unwrap();
    let approved = |asker: &Daemon, id: &str| {
        until("it asks", || waiting(&world).iter().any(|one| one["id"] == id), || asker.log());
        world.run(&["approve", id, "--yes"]).ok();
    };
    for (user, manager) in [("ann", &["--manager", &url][..]), ("bob", &["--manager", address, "--pin", pin])]
    {
        let asker = world.daemon(&[&["--home", user, "login", "--id", user], manager].concat());
        approved(&asker, user);
        assert_eq!(asker.ended(), 0, "{user}");
        as_user(&world, user, &["cert", "list"]).ok();
    }
    let start = ["worker", "start", "--manager", address, "--pin", pin, "--id", "web-1", "--data-dir", "w1"];
    let worker = world.daemon(&start);
    approved(&worker, "web-1");
    worker.ready(&world.path("w1"));
    assert_eq!((worker.end(), manager.end()), (0, 0));
}

#[test]
fn audit_records_are_sent_on_and_followed() {
    let world = World::new();
    let manager = world.manager();
    assert_eq!(manager.end(), 0);
    let start = ["manager", "start", "--data-dir", "m1", "--audit-log", "audit.jsonl"];
    let manager = world.daemon(&start);
    manager.ready(&world.path("m1"));
    let following = world.daemon(&["cluster", "audit", "--follow", "--json", "--event", "token-created"]);
    let sent = || std::fs::read_to_string(world.path("audit.jsonl")).unwrap_or_default();
    until("the beginning is sent", || sent().contains("cluster_founded"), || manager.log());
    world.run(&["token", "create"]).ok();
    until("a token is sent", || sent().contains("token_created"), || manager.log());
    until("a token is followed", || following.out().contains("token_created"), || following.log());
    let entry: Value = serde_json::from_str(following.out().lines().next().unwrap()).unwrap();
    assert!(entry["by"].as_str().unwrap().starts_with("spiffe://prod/client/"), "{entry}");
    assert_eq!(entry["from"], "127.0.0.1");

    // A restart neither repeats nor misses one, and log rotation may move the file away.
    let numbers = |text: &str| -> Vec<u64> {
        let entries = text.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
        entries.map(|entry| entry["number"].as_u64().unwrap()).collect()
    };
    assert_eq!(manager.end(), 0);
    std::fs::rename(world.path("audit.jsonl"), world.path("old.jsonl")).unwrap();
    let manager = world.daemon(&start);
    manager.ready(&world.path("m1"));
    world.run(&["token", "create"]).ok();
    until("another is sent", || sent().contains("token_created"), || manager.log());
    let all = std::fs::read_to_string(world.path("old.jsonl")).unwrap() + &sent();
    let numbers = numbers(&all);
    assert!(numbers.iter().copied().eq(1..=numbers.len() as u64), "{numbers:?}");
    assert_eq!(manager.end(), 0);
}

#[test]
fn an_approval_is_for_the_named_role_and_for_a_machine_that_can_join() {
    let world = World::new();
    let _manager = world.manager();
    let (_asker, code, _) = login(&world, "web-7", &login_url(&world));
    world.run(&["approve", "worker/web-7", "--yes"]).failed(1, "CT-2202");
    world.run(&["cluster", "root", "rotate", "--compromised", "--yes"]).ok();
    world.run(&["approve", &code, "--yes"]).failed(1, "CT-2202");
}

#[test]
fn refusals_are_on_the_audit_record_in_bounded_numbers() {
    let world = World::new();
    let _manager = world.manager();
    let url = login_url(&world);
    for (id, grant) in [("rita", "read"), ("otto", "operate"), ("ann", "admin")] {
        let token = world.run(&["token", "create", "--role", "client", "--id", id, "--grant", grant]).ok();
        world.write_secret(id, &token.stdout);
        as_user(&world, &format!("{id}-home"), &["login", &url, "--token-file", id]).ok();
    }
    let audit = |options: &[&str]| {
        let listed = world.run(&[&["cluster", "audit", "--all", "--json"], options].concat()).ok().json();
        listed["entries"].as_array().unwrap().clone()
    };
    let refused = |id: &str| audit(&["--refused", "--node", id]);
    // The table of calls, the plan of a token and the check of a revocation refuse these.
    let attempts: [&[&str]; 3] = [
        &["cluster", "set", "--recover-within", "1d"],
        &["token", "create", "--role", "client"],
        &["cert", "revoke", "ann"],
    ];
    for (before, attempt) in attempts.into_iter().enumerate() {
        as_user(&world, "otto-home", attempt).failed(1, "CT-2201");
        let entries = refused("otto");
        assert_eq!(
            (entries.len(), &entries[before]["from"]),
            (before + 1, &"127.0.0.1".into()),
            "{entries:#?}"
        );
    }
    for _ in 0..12 {
        let said = as_user(&world, "rita-home", &["token", "create"]).failed(1, "CT-2201").stderr;
        assert!(said.contains("certus cluster operators grant rita operate"), "{said}");
    }
    assert_eq!(refused("rita").len(), 10);
    as_user(&world, "rita-home", &["token", "revoke", "3f09c1a2b4d5"]).failed(1, "CT-2201");
    assert_eq!(refused("rita").last().unwrap()["facts"]["call"], "RevokeToken");

    let (_eve, code, _) = login(&world, "eve", &url);
    world.run(&["approve", &code, "--refuse"]).ok();
    assert_eq!(audit(&["--event", "approval_refused", "--node", "eve"]).len(), 1);
    world.token("web", &["--id", "web", "--replace", "--san", "web.internal"]);
    let facts = &audit(&["--event", "token_created", "--node", "web"])[0]["facts"];
    assert_eq!((&facts["replace"], &facts["names"]), (&"true".into(), &"web.internal".into()));
}
