//! The user who runs the manager replaces a lost operator identity, and the old one is revoked.

mod settings;

use crate::support::harness::World;

#[test]
fn a_lost_operator_identity_is_replaced_on_the_managers_machine() {
    let world = World::new();
    let manager = world.manager();
    let home = world.path("home");
    let lost = world.path("home.lost");
    std::fs::rename(&home, &lost).unwrap();
    world.run(&["cluster", "status"]).failed(1, "CT-5104");

    let said = world.run(&["cluster", "operators", "create", "--data-dir", "m1", "--force"]).ok();
    assert!(said.stdout.starts_with("created   spiffe://prod/client/cli-"), "{}", said.stdout);
    world.run(&["cluster", "status"]).ok();
    world.run(&["token", "create", "--role", "worker"]).ok();
    let lost = lost.to_str().unwrap();
    world.run(&["--home", lost, "cluster", "status"]).failed(1, "CT-1114");
    let log = manager.log();
    assert!(log.contains("a token for an operator was created at the admin socket"), "{log}");

    assert_eq!(manager.end(), 0);
    world.run(&["cluster", "operators", "create", "--data-dir", "m1"]).failed(1, "CT-3104");
    world.run(&["cluster", "operators", "create", "--data-dir", "nothing"]).failed(1, "CT-4102");
}

#[test]
fn no_identity_is_destroyed_and_no_block_ends_without_force() {
    let world = World::new();
    let _manager = world.manager();
    let create = |options: &str| world.line(&format!("cluster operators create --data-dir m1 {options}"));
    world.write("file", "");
    assert_ne!(create("--home file/x --force").code, 0);
    for id in ["ann", "eve"] {
        create(&format!("--home {id} --id {id}")).ok();
    }
    world.shell("cp -a ann former-ann; cp -a ann damaged; echo x > damaged/certs/cli/credentials.pem").ok();
    // Her own key, which needs no option.
    create("--home ann --id ann").ok();
    world.line("cluster operators remove eve --compromised --yes").ok();
    world.line("--home lab cluster init --name prod --data-dir m2 --no-start").ok();

    let refusals = [
        ("bob", "", "has another key"),
        ("bob", " --id ann", "has another key"),
        ("former-ann", " --id ann", "has another key"),
        ("bob", " --id eve", "is blocked"),
        ("ann", " --id new", "your key as spiffe://prod/client/ann"),
        ("lab", " --id new", "another root"),
        ("damaged", " --id new", "already has an identity"),
    ];
    for (home, id, cause) in refusals {
        let key = || std::fs::read(world.path(home).join("certs/cli/credentials.pem")).ok();
        let before = key();
        let said = create(&format!("--home {home}{id}")).failed(1, "CT-4101").stderr;
        assert!(said.contains(cause) && said.contains("--force"), "{home}{id}: {said}");
        test_requirements::invariant!(key() == before, "{home}{id}");
    }
    world.line("node list").ok();
    world.line("--home ann node list").ok();

    // A revoked key is no loss.
    create("--home eve --id new").ok();
    create("--home lab --id eve --force").ok();
    world.line("--home lab token create").ok();
}

#[test]
fn an_operator_who_removes_himself_is_told_that_it_is_done() {
    let world = World::new();
    let _manager = world.manager();
    let own = world.run(&["cluster", "operators", "--json"]).ok().json()["operators"][0]["id"].clone();
    let token = world.run(&["token", "create", "--role", "client", "--id", "bob", "--grant", "admin"]).ok();
    world.write("bob.token", &token.stdout);
    world
        .run(&[
            "--home",
            "bob",
            "login",
            &crate::support::approvals::login_url(&world),
            "--token-file",
            "bob.token",
        ])
        .ok();
    let remove = ["cluster", "operators", "remove", own.as_str().unwrap()];
    assert!(world.run(&remove).ok().stdout.starts_with("removed"));
    let left = world.run(&["--home", "bob", "cluster", "operators", "--json"]).ok().json();
    assert_eq!(left["operators"].as_array().unwrap().len(), 1, "{left:#}");
    assert_eq!(world.run(&remove).code, 1, "he can do nothing any more");
}

#[test]
fn an_operator_saves_nothing_from_a_drill_and_follows_a_restore_on_request() {
    let world = World::new();
    let production = world.manager();
    world.write_secret("pass", "a passphrase for this test\n");
    world.run(&["cluster", "backup", "backup", "--data-dir", "m1", "--passphrase-file", "pass"]).ok();
    let copy = format!("127.0.0.1:{}", crate::support::harness::port());
    let restore = ["cluster", "restore", "backup", "--data-dir", "copy", "--passphrase-file", "pass"];
    world.run(&[&restore[..], &["--listen", &copy]].concat()).ok();
    let restored = world.daemon(&["manager", "start", "--data-dir", "copy"]);
    restored.ready(&world.path("copy"));
    let saved = || {
        ["clusters.json", "certs/cli/bundle.pem", "certs/cli/credentials.pem"]
            .map(|file| std::fs::read(world.path("home").join(file)).unwrap())
    };
    let before = saved();
    world.run(&["--manager", &copy, "cluster", "status"]).ok();
    world.run(&["--manager", &copy, "manager", "list"]).ok();
    let refused = world.run(&["--manager", &copy, "cert", "rotate"]).failed(2, "CT-5101").stderr;
    let url = format!("certus://{copy}");
    assert!(refused.contains(&format!("certus login {url}")), "{refused}");
    assert!(saved() == before);

    // It was no drill.
    assert_eq!(production.end(), 0);
    world.run(&["login", &url]).ok();
    world.run(&["cert", "rotate"]).ok();
    world.run(&["cluster", "root", "rotate", "--compromised", "--yes"]).ok();
    world.run(&["cluster", "status"]).ok();
}

#[test]
fn commands_of_one_operator_write_her_files_one_after_the_other() {
    let world = World::new();
    let _manager = world.manager();
    for _ in 0..5 {
        // Each command that finds these files missing writes them again.
        world.shell("cd home/certs/cli && rm client.key client.crt").ok();
        std::thread::scope(|scope| {
            for _ in 0..8 {
                scope.spawn(|| world.run(&["node", "list"]).ok());
            }
        });
    }
}
