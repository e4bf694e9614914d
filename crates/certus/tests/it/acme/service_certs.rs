//! Certificates of services, which get them from the managers over ACME.

mod pending;

use std::net::TcpListener;

use serde_json::Value;

use crate::support::harness::{Daemon, World, ask, port, until};

/// The name of the service.
pub(crate) const NAME: &str = "web.apps.internal";

/// Starts a manager with its port for ACME clients at `port`.
pub(crate) fn manager(world: &World, port: u16) -> Daemon {
    assert_eq!(world.manager().end(), 0);
    let address = format!("127.0.0.1:{port}");
    let manager = world.daemon(&["manager", "start", "--data-dir", "m1", "--public-listen", &address]);
    manager.ready(&world.path("m1"));
    manager
}

/// Gives each of these agents an account, and a certificate with the same name. Then stops them, so that they do not
/// renew. Returns the id of their token, which has the options `terms`.
pub(crate) fn agents(world: &World, manager: &Daemon, agents: &[&str], terms: &[&str]) -> String {
    let uses = agents.len().to_string();
    let create = ["token", "create", "--service", "--proven", "--san", NAME, "--uses", &uses, "--json"];
    let created = world.run(&[&create[..], terms].concat()).ok().json();
    let text = |name: &str| created[name].as_str().unwrap();
    world.run(&["cluster", "bundle", "--output", "roots.pem"]).ok();
    world.write_secret("eab.key", text("hmac_key"));
    let config = format!(
        "listeners:
  - transport: tcp
    address: 127.0.0.1:0
    tls:
      mtls: false
      acme: {{directory: '{}', names: [{NAME}], ca: roots.pem, eab_id: '{}', eab_key_file: eab.key}}
",
        text("directory"),
        text("id"),
    );
    world.write("acme.yaml", &config);
    let start = |dir: &&str| world.daemon(&["agent", "start", "--data-dir", dir, "--config", "acme.yaml"]);
    let running: Vec<Daemon> = agents.iter().map(start).collect();
    let log = || running.iter().map(Daemon::log).collect::<String>() + &manager.log();
    until("each has a certificate", || listed(world, "--services").len() == agents.len(), log);
    for agent in running {
        assert_eq!(agent.end(), 0);
    }
    text("id").to_owned()
}

/// The certificates with the name.
pub(crate) fn listed(world: &World, option: &str) -> Vec<Value> {
    let list = world.run(&["cert", "list", "--prefix", NAME, option, "--json"]).ok().json();
    list["certificates"].as_array().unwrap().clone()
}

#[test]
fn a_revocation_by_name_leaves_no_certificate_valid() {
    let world = World::new();
    let manager = manager(&world, port());
    agents(&world, &manager, &["a", "b"], &[]);
    let revoked = world.run(&["cert", "revoke", NAME, "--json"]).ok().json();
    assert_eq!(revoked["serials"].as_array().unwrap().len(), 2, "{revoked}");
    assert_eq!(revoked["still_valid"], Value::Null);
    assert_eq!(listed(&world, "--services"), [] as [Value; 0]);
    let again = world.run(&["cert", "revoke", NAME]).failed(1, "CT-2214").stderr;
    assert!(!again.contains("certus cert revoke"), "{again}");
    assert_eq!(manager.end(), 0);
}

#[test]
fn the_next_command_for_a_token_has_the_same_home() {
    let world = World::new();
    let manager = manager(&world, port());
    let create = ["token", "create", "--service", "--san", NAME];
    let next = |options: &[&str]| {
        let said = world.run(&[options, &create].concat()).ok().stdout;
        said.lines().find(|line| line.starts_with("certus ")).unwrap().to_owned()
    };
    assert_eq!(next(&[]), "certus cluster bundle --output prod-roots.pem");
    let command = next(&["--home", "home"]);
    assert_eq!(command, "certus --home home cluster bundle --output prod-roots.pem");
    world.run(&command.split(' ').skip(1).collect::<Vec<_>>()).ok();
    assert!(world.path("prod-roots.pem").exists());
    assert_eq!(manager.end(), 0);
}

#[test]
fn the_port_for_acme_clients_opens_when_it_is_free() {
    let world = World::new();
    let port = port();
    let other = TcpListener::bind(("127.0.0.1", port)).unwrap();
    let manager = manager(&world, port);
    let create = || world.run(&["token", "create", "--service", "--san", NAME, "--json"]).ok();
    let closed = create();
    assert_eq!(closed.json()["directory"], Value::Null);
    assert!(closed.stderr.contains("port for ACME clients is closed"), "{}", closed.stderr);
    let warning = "goes on without its port for ACME clients";
    assert!(ask(&world.path("m1"), "/ready").contains(warning));
    drop(other);
    manager.wait_for_log("for ACME clients is open");
    assert!(create().json()["directory"].as_str().unwrap().contains(&format!(":{port}/")));
    assert!(!ask(&world.path("m1"), "/ready").contains(warning));
    assert_eq!(manager.log().matches(warning).count(), 1, "{}", manager.log());
    assert_eq!(manager.end(), 0);
}
