//! `certificates` in `config check` and `config info`.

use crate::support::harness::World;

#[test]
fn an_entry_is_shown_with_its_defaults_and_read_again() {
    let world = World::new();
    let entry =
        "{names: [db.internal], dir: /etc/db/tls, owner: no-such-user, group: 0, mode: 0440, also: pem,
     check: {address: '127.0.0.1:5432', starttls: postgres}}";
    world.write("w.yaml", &format!("certificates:\n  - {entry}\n"));
    let said = world.run(&["config", "check", "w.yaml"]).ok();
    assert!(
        said.stdout.contains("/etc/db/tls   for db.internal (server), checked at 127.0.0.1:5432"),
        "{}",
        said.stdout
    );
    assert!(said.stderr.contains("there is no user `no-such-user`"), "{}", said.stderr);
    let shown = |file| world.run(&["config", "info", file, "--json"]).ok().json()["configuration"].clone();
    let first = shown("w.yaml");
    assert_eq!(first["certificates"][0]["mode"], "0440");
    assert_eq!(first["certificates"][0]["check"]["server_name"], "db.internal");
    world.write("again.yaml", &world.run(&["config", "info", "w.yaml"]).ok().stdout);
    assert_eq!(shown("again.yaml"), first);
}

#[test]
fn a_wrong_entry_is_refused_with_its_line() {
    let world = World::new();
    for (entries, expected) in [
        ("{dir: a}", "has no names"),
        ("{names: a}", "missing key `dir`"),
        ("{names: 'a b', dir: a}", "names:"),
        ("{names: a, dir: a}, {names: b, dir: a/}", "the same directory"),
        ("{names: a, dir: a, mode: 0644}", "0600 or 0640"),
        ("{names: a, dir: a, lifetime: 5s}", "at least 10s"),
        ("{names: a, dir: a, also: [jks]}", "pem, pkcs12, truststore"),
        ("{names: a, dir: a, password_file: p}", "this entry writes no PKCS#12 file"),
        ("{names: a, dir: a, then_timeout: 1h}", "1s to 10m"),
        ("{names: a, dir: a, profile: client, check: {address: 'a:1'}}", "profile client"),
    ] {
        world.write("w.yaml", &format!("certificates: [{entries}]\n"));
        let said = world.run(&["config", "check", "w.yaml"]).failed(3, "CT-5102").stderr;
        assert!(said.contains(expected) && said.contains("line 1"), "{entries}: {said}");
    }
    world.write("w.yaml", "certificates: [{names: a, dir: a}]\n");
    let said = world.run(&["agent", "start", "--data-dir", "a", "--config", "w.yaml"]).failed(2, "CT-5102");
    assert!(said.stderr.contains("certificates: is for nodes of a cluster"), "{}", said.stderr);
}

#[test]
fn a_key_of_postgres_gets_a_mode_that_postgresql_accepts() {
    let world = World::new();
    for (owner, mode) in [("postgres", "0600"), ("root", "0640")] {
        world.write(
            "w.yaml",
            &format!("certificates: [{{names: a, dir: a, owner: {owner}, group: postgres}}]"),
        );
        let shown = world.run(&["config", "info", "w.yaml", "--json"]).ok().json();
        assert_eq!(shown["configuration"]["certificates"][0]["mode"], mode);
    }
}
