//! Tokens with IP ranges or without an expiry, and the roots at their fixed URL.

use serde_json::json;

use super::Stage;
use crate::support::harness::World;

#[test]
fn uacme_gets_an_address_of_a_range_but_not_that_of_a_manager() {
    let Some(stage) = Stage::new(&["uacme", "openssl", "python3"]) else { return };
    let _web = stage.web_server();
    stage.network.trust(&stage.world.path("prod-roots.pem"));
    let range = format!("{}/24", stage.network.address(0));
    let (lines, created) = stage.lines_with("uacme", &["--san", &range]);
    let lines = lines.replace("uacme -", "uacme -c uacme -");
    stage.run(lines.lines().nth(1).unwrap());
    let issue = lines.lines().last().unwrap().strip_suffix(&stage.name).unwrap();
    let order =
        |address: &str| format!("UACME_CHALLENGE_PATH=www/.well-known/acme-challenge {issue} -f {address}");
    let address = stage.network.service_address();
    stage.run(&order(&address));
    let chain = format!("uacme/{address}/cert.pem");
    stage.run(&format!(
        "openssl verify -CAfile prod-roots.pem -verify_ip {address} -untrusted {chain} {chain}"
    ));
    assert!(stage.world.run(&["acme", "accounts"]).ok().stdout.contains(&range));

    let refuses = |address: &str, why: &str| {
        let said = stage.shell(&order(address));
        assert!(said.code != 0 && said.stderr.contains(why), "{}{}", said.stdout, said.stderr);
    };
    refuses(&stage.network.manager_address(1), "managers do not connect there");
    let id = created["id"].as_str().unwrap();
    let smaller = format!("{}/29", stage.network.address(0));
    stage.world.run(&["token", "set", id, "--remove-san", &range, "--san", &smaller]).ok();
    refuses(&address, &format!("its EAB credentials permit {}, {smaller}", stage.name));
}

#[test]
fn ranges_and_a_missing_expiry_are_shown_and_bad_ones_are_refused() {
    let world = World::new();
    let _manager = world.manager();
    let create = |options: &[&str]| world.run(&[&["token", "create"], options].concat());
    let said = create(&["--service", "--until-revoked", "--san", "10.0.0.0/24,FD00::/64"]).ok();
    assert!(said.stderr.contains("until it is revoked"), "{}", said.stderr);
    assert!(
        said.stdout.contains("HMAC key") && said.stdout.contains("--domains 10.0.0.1 "),
        "{}",
        said.stdout
    );
    let list = world.run(&["token", "list"]).ok().stdout;
    assert!(list.contains(" never ") && list.contains("10.0.0.0/24, fd00::/64"), "{list}");
    let token = world.run(&["token", "list", "--json"]).ok().json()["tokens"][0].clone();
    assert_eq!(
        [&token["until_revoked"], &token["secret_url"], &token["uses"]],
        [&json!(true), &json!(false), &json!(100_000)]
    );

    let set =
        |options: &[&str]| world.run(&[&["token", "set", token["id"].as_str().unwrap()], options].concat());
    assert_eq!(
        set(&["--profile", "short", "--json"]).ok().json()["names"],
        json!(["10.0.0.0/24", "fd00::/64"])
    );
    let changed =
        set(&["--add-san", "10.1.0.0/16,db.internal", "--remove-san", "10.0.0.0/24", "--json"]).ok();
    assert_eq!(changed.json()["names"], json!(["db.internal", "fd00::/64", "10.1.0.0/16"]));
    assert!(world.run(&["cluster", "audit"]).ok().stdout.contains("10.1.0.0/16"));

    let for_nodes = create(&["--json"]).ok().json();
    for (said, why) in [
        (set(&["--remove-san", "10.0.0.0/24"]), "the token has no SAN 10.0.0.0/24"),
        (set(&["--remove-san", "db.internal,fd00::/64,10.1.0.0/16"]), "number of SANs"),
        (
            world.run(&["token", "set", for_nodes["id"].as_str().unwrap(), "--san", "10.0.0.0/24"]),
            "only EAB credentials have IP ranges",
        ),
        (create(&["--service", "--san", "10.0.0.7/24"]), "not an IP range"),
        (create(&["--san", "10.0.0.0/24"]), "--service"),
        (create(&["--until-revoked"]), "--service"),
        (create(&["--role", "worker", "--secret-url"]), "--secret-url"),
        (create(&["--service", "--san", "a.internal", "--until-revoked", "--lifetime", "1h"]), "--lifetime"),
    ] {
        assert!(
            said.code != 0 && said.stdout.is_empty() && said.stderr.contains(why),
            "{why}: {}",
            said.stderr
        );
    }
}

#[test]
fn the_printed_lines_fetch_the_roots_and_refuse_others() {
    let Some(stage) = Stage::new(&["curl", "sha256sum"]) else { return };
    let lines = || {
        let printed = stage.world.run(&["token", "create", "--service", "--san", &stage.name]).ok().stdout;
        printed.split_once("machine:\n").unwrap().1.split_once("\n\n").unwrap().0.to_owned()
    };
    let fetches = |lines: &str| {
        stage.run(&format!("rm -f prod-roots.pem\n{lines}"));
        let fetched = std::fs::read_to_string(stage.world.path("prod-roots.pem")).unwrap();
        assert_eq!(fetched, stage.world.run(&["cluster", "bundle"]).ok().stdout);
        fetched.matches("BEGIN CERTIFICATE").count()
    };
    let before = lines();
    assert_eq!(fetches(&before), 1);
    stage.world.run(&["cluster", "root", "rotate"]).ok();
    assert_eq!(fetches(&lines()), 2);
    stage.run(&format!(
        "curl -fsS --cacert prod-roots.pem https://{}:7444/roots.pem | cmp - prod-roots.pem",
        stage.network.manager_address(1)
    ));
    assert_ne!(stage.shell(&format!("rm prod-roots.pem\n{before}")).code, 0);
    assert!(!stage.world.path("prod-roots.pem").exists());
}
