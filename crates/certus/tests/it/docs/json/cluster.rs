//! The output of commands for clusters. Each part uses its own cluster, and they run in parallel.

use serde_json::Value;

use super::reference::Book;
use crate::support::harness::{Daemon, World, is_reached, open, port, service, until};

fn json(world: &World, words: &[&str]) -> Value {
    let said = world.run(&[words, &["--json"]].concat());
    assert!([0, 3].contains(&said.code), "{words:?}: {}", said.stderr);
    said.json()
}

/// Initialises a cluster in `m1` and starts its manager. Checks the output of `init`.
fn found(book: &Book, world: &World, options: &[&str]) -> Daemon {
    let listen = format!("127.0.0.1:{}", port());
    let init = ["cluster", "init", "--name", "prod", "--data-dir", "m1", "--no-start", "--listen", &listen];
    book.holds("certus cluster init", &json(world, &[&init[..], &["--id", "m1"], options].concat()));
    let manager = world.daemon(&["manager", "start", "--data-dir", "m1"]);
    if options.is_empty() {
        manager.ready(&world.path("m1"));
    }
    manager
}

fn worker(world: &World, id: &str, config: &[&str]) -> Daemon {
    let token = format!("{id}.token");
    world.token(&token, &["--id", id]);
    let address = world.manager_address();
    let words = ["worker", "start", "--manager", &address, "--token-file", &token, "--id", id];
    let node = world.daemon(&[&words[..], &["--data-dir", id], config].concat());
    node.ready(&world.path(id));
    node
}

/// Nodes, certificates, tokens.
pub(super) fn nodes(book: &Book) {
    let world = World::new();
    let manager = found(book, &world, &[]);
    let ask = |heading: &str, words: &[&str]| book.holds(heading, &json(&world, words));
    let (listener, soft, entrance, service) = (port(), port(), port(), service());
    let forward = format!("transport: tcp, forward: '127.0.0.1:{service}'");
    let listeners = format!(
        "listeners:\n  - {{name: web, {forward}, address: '127.0.0.1:{listener}', allow: 'spiffe://prod/worker/web-2'}}\n  \
         - {{name: soft, {forward}, address: '127.0.0.1:{soft}', allow: [plaintext, any], tls: {{mtls: permissive, mtls_until: 2099-01-01}}}}\n"
    );
    world.write("web-1.yaml", &listeners);
    let peers = format!(
        "peers:\n  - {{name: web, id: 'spiffe://prod/worker/web-1', transport: tcp, address: '127.0.0.1:{listener}', listen: '127.0.0.1:{entrance}'}}\n"
    );
    world.write("web-2.yaml", &peers);
    let web_1 = worker(&world, "web-1", &["--config", "web-1.yaml"]);
    let web_2 = worker(&world, "web-2", &["--config", "web-2.yaml"]);
    let away = worker(&world, "away", &[]);
    assert_eq!(away.end(), 0);

    until("a call goes through", || is_reached(entrance), || web_1.log() + &web_2.log());
    assert!(is_reached(soft), "{}", web_1.log());
    // The findings and the exit code depend on this machine.
    book.holds("certus doctor", &world.run(&["doctor", "--json"]).json());
    // Plaintext to a TLS port, for a recorded failure.
    use std::io::Write;
    let _ = open(listener).write_all(b"GET / HTTP/1.1\r\n\r\n");
    let failed = || json(&world, &["node", "failures", "--data-dir", "web-1"])["total"] != 0;
    until("a failure is kept", failed, || web_1.log());
    let _live = open(entrance);
    for heading in ["failures", "audit", "connections", "strict"] {
        ask(&format!("certus node {heading}"), &["node", heading, "--data-dir", "web-1"]);
    }
    let is_reported = || json(&world, &["node", "info", "web-1"])["reported"]["failures"].as_u64() > Some(0);
    until("the failure is reported", is_reported, || web_1.log());
    ask("certus node failures", &["node", "failures", "web-1"]);
    world.write(
        "pay-1.yaml",
        &format!("listeners: [{{service: pay, address: {}, forward: {service}}}]", port()),
    );
    world.token("pay-1.token", &["--id", "pay-1", "--member-of", "pay"]);
    let start = ["worker", "start", "--id", "pay-1", "--data-dir", "pay-1", "--config", "pay-1.yaml"];
    let replica = world.daemon(
        &[&start[..], &["--manager", &world.manager_address(), "--token-file", "pay-1.token"]].concat(),
    );
    until("the replica is listed", || world.run(&["service", "info", "pay"]).code == 0, || replica.log());
    world.write(
        "cluster.yaml",
        "access: [{to: pay, from: service:api, until: 2099-01-01}]\nsettings: {recover_within: 9d}",
    );
    ask("certus apply", &["apply", "cluster.yaml", "--dry-run"]);
    ask("certus apply", &["apply", "cluster.yaml"]);
    ask("certus apply --export", &["apply", "--export"]);
    ask(
        "certus access grant",
        &["access", "grant", "group:dba", "--to", "pay", "--for", "1h", "--reason", "a"],
    );
    ask("certus access list", &["access", "list"]);
    world.token("dana.token", &["--id", "dana", "--group", "dba"]);
    world
        .line(&format!("--home dana login certus://{} --token-file dana.token", world.manager_address()))
        .ok();
    ask("certus connect", &["--home", "dana", "connect"]);
    let connect = world.daemon(&["--home", "dana", "connect", "pay", "--listen", "0", "--json"]);
    until("it listens", || connect.out().ends_with("}\n"), || connect.log());
    book.holds("certus connect --listen", &serde_json::from_str(&connect.out()).unwrap());
    ask("certus access revoke", &["access", "revoke", "group:dba"]);
    ask("certus access suggest", &["access", "suggest"]);
    ask("certus access log", &["access", "log"]);
    ask("certus service list", &["service", "list"]);
    ask("certus node drain", &["node", "drain", "pay-1", "--wait"]);
    ask("certus service info", &["service", "info", "pay"]);
    ask("certus node undrain", &["node", "undrain", "--data-dir", "pay-1"]);
    ask("certus cluster connections", &["cluster", "connections"]);
    ask("certus manager remove --dry-run", &["cert", "revoke", "web-1", "--dry-run"]);
    ask("certus explain", &["explain", "CT-1108"]);
    ask("certus explain NODE", &["explain", "web-1"]);
    book.holds("certus explain NODE NODE", &world.run(&["explain", "web-1", "web-2", "--json"]).json());
    let dashboard = world.daemon(&["dashboard", "--port", "0", "--json"]);
    until("the link is printed", || dashboard.out().ends_with("}\n"), || dashboard.log());
    book.holds("certus dashboard", &serde_json::from_str(&dashboard.out()).unwrap());
    world.write("webhook", &format!("http://127.0.0.1:{service}/"));
    ask("certus cluster set", &["cluster", "set", "--notify-file", "webhook"]);
    world.run(&["cert", "ca", "--cn", "Another", "-o", "another"]).ok();
    ask("certus node shadow", &["node", "shadow", "--bundle", "another/ca.crt", "--data-dir", "web-1"]);
    ask("certus node reload", &["node", "reload", "--data-dir", "web-1"]);
    world.write("none.yaml", "listeners: []\n");
    ask("certus node shadow", &["node", "shadow", "--config", "none.yaml", "--data-dir", "web-1"]);

    world.run(&["key", "create", "--output", "issuer.key"]).ok();
    world.write("issuer.json", &world.run(&["jwt", "keys", "issuer.key"]).ok().stdout);
    let jwt =
        ["jwt", "create", "--key", "issuer.key", "--issuer", "ci", "--subject", "job", "--audience", "vault"];
    world.write_secret("job.jwt", &world.run(&jwt).ok().stdout);
    ask(
        "certus admit add",
        &[
            "admit",
            "add",
            "ci",
            "--issuer",
            "ci",
            "--keys",
            "issuer.json",
            "--claim-any",
            "sub=job,task",
            "--group",
            "a:sub=job",
        ],
    );
    ask("certus admit list", &["admit", "list"]);
    ask("certus admit test", &["admit", "test", "job.jwt"]);
    ask("certus admit confirm", &["admit", "confirm", "--unchanged-since", "1d"]);
    ask("certus block add", &["block", "add", "ann@example.org", "--wait"]);
    ask("certus block list", &["block", "list"]);
    ask("certus block remove", &["block", "remove", "ann@example.org"]);
    ask("certus admit remove", &["admit", "remove", "ci"]);
    world.write(
        "pod.yaml",
        "{kind: Pod, metadata: {annotations: {certus/inject: 'true'}}, spec: {containers: [{name: a}]}}",
    );
    ask("certus kubernetes inject", &["kubernetes", "inject", "pod.yaml"]);
    ask("certus workload allow", &["workload", "allow", "db", "--on", "web-*"]);
    ask("certus workload list", &["workload", "list"]);
    ask("certus explain WORKLOAD", &["explain", "db"]);
    ask("certus workload confirm", &["workload", "confirm", "--unchanged-since", "1d"]);
    ask("certus workload forbid", &["workload", "forbid", "db", "--wait"]);
    ask("certus cluster status", &["cluster", "status"]);
    ask("certus cluster bundle", &["cluster", "bundle"]);
    ask("certus cluster crl", &["cluster", "crl"]);
    ask("certus cluster bundle", &["cluster", "bundle", "--output", "roots.pem"]);
    ask("certus token create", &["token", "create", "--role", "worker", "--id", "x"]);
    ask("certus token list", &["token", "list"]);
    let id = json(&world, &["token", "list"])["tokens"][0]["id"].as_str().unwrap().to_owned();
    ask("certus token set", &["token", "set", &id, "--leaf-lifetime", "1d"]);
    ask("certus token revoke", &["token", "revoke", &id]);
    ask("certus token list", &["token", "list"]);
    ask("certus node list", &["node", "list"]);
    ask("certus node list", &["node", "list", "--limit", "1"]);
    for node in ["web-1", "away", "m1"] {
        ask("certus node info", &["node", "info", node]);
    }
    ask("certus cert list", &["cert", "list"]);
    ask("certus cert list", &["cert", "list", "--limit", "1", "--sort", "issued"]);
    let address = world.manager_address();
    for object in [&["web-1"][..], &["--data-dir", "web-1"], &[], &[&address]] {
        ask("certus cert info", &[&["cert", "info"], object].concat());
    }
    for object in [&[][..], &["--data-dir", "web-1"], &["--data-dir", "m1"]] {
        ask("certus cert rotate", &[&["cert", "rotate"], object].concat());
    }
    ask("certus cert rotate --node", &["cert", "rotate", "--node", "web-1"]);
    ask("certus cert rotate --all", &["cert", "rotate", "--all"]);
    ask("certus cert rotate --services", &["cert", "rotate", "--services"]);
    ask("certus cert revoke", &["cert", "revoke", "web-2", "--wait"]);
    ask("certus node remove", &["node", "remove", "away", "--yes", "--wait"]);
    ask("certus node remove --expired", &["node", "remove", "--expired", "1d", "--yes"]);
    ask("certus cluster audit", &["cluster", "audit"]);
    ask("certus cluster clock", &["cluster", "clock"]);
    ask("certus cluster clock --accept", &["cluster", "clock", "--accept"]);
    ask("certus cert list", &["cert", "list", "--all"]);
    ask("certus cert list --archived", &["cert", "list", "--archived"]);
    ask("certus node info", &["node", "info", "away"]);
    ask("certus cluster operators create", &["cluster", "operators", "create", "--data-dir", "m1"]);

    for step in [&[][..], &["--undo"], &["--compromised", "--yes"]] {
        let rotate = [&["cluster", "root", "rotate"][..], step].concat();
        ask("certus cluster root rotate", &rotate);
        ask("certus cluster status", &["cluster", "status"]);
    }

    // No CA is at that address, so the certificate is missing.
    world.run(&["ca", "init", "--preset", "mesh", "-o", "web"]).ok();
    let config = "listeners:
  - transport: tcp
    address: 127.0.0.1:0
    tls: {mtls: false, acme: {directory: 'https://127.0.0.1:9/dir', names: [www.example.org], ca: web/ca.crt}}
";
    world.write("acme.yaml", config);
    let agent = world.daemon(&["agent", "start", "--data-dir", "a", "--json", "--config", "acme.yaml"]);
    agent.ready(&world.path("a"));
    let said = || serde_json::from_str::<Value>(&agent.out());
    until("the agent says its id", || said().is_ok(), || agent.log());
    book.holds("certus agent start", &said().unwrap());
    let acme =
        |words: &[&str]| world.run(&[&["acme"], words, &["--data-dir", "a", "--json"]].concat()).json();
    book.holds("certus acme status", &acme(&["status"]));
    book.holds("certus acme renew", &acme(&["renew"]));
    assert_eq!((web_1.end(), agent.end(), manager.end()), (0, 0, 0));
}

/// Commands for keys at rest.
pub(super) fn keys(book: &Book) {
    let world = World::new();
    let manager = found(book, &world, &["--autolock"]);
    world.write("pass", "correct horse\n");
    // The generated key above was not saved: create the cluster again with our own passphrase.
    drop(manager);
    let listen = format!("127.0.0.1:{}", port());
    let words = ["cluster", "init", "--name", "prod", "--data-dir", "m2", "--no-start", "--listen", &listen];
    let locked = ["--force", "--autolock", "--passphrase-file", "pass"];
    book.holds("certus cluster init", &json(&world, &[&words[..], &locked].concat()));
    let manager = world.daemon(&["manager", "start", "--data-dir", "m2"]);
    let unlock = || world.run(&["node", "unlock", "--data-dir", "m2", "--passphrase-file", "pass", "--json"]);
    let mut said = None;
    let unlocked = || {
        let tried = unlock();
        let done = tried.code == 0;
        said = done.then(|| tried.json());
        done
    };
    until("the manager is unlocked", unlocked, || manager.log());
    book.holds("certus node unlock", &said.unwrap());
    manager.ready(&world.path("m2"));
    for verb in ["status", "rotate", "off", "on"] {
        let said = json(&world, &["cluster", "autolock", verb, "--data-dir", "m2"]);
        book.holds("certus cluster autolock on", &said);
    }
    for verb in ["take-offline", "bring-online"] {
        let words = ["cluster", "root", verb, "root.key", "--data-dir", "m2", "--passphrase-file", "pass"];
        book.holds("certus cluster root take-offline", &json(&world, &words));
    }
    assert_eq!(manager.end(), 0);
}

/// A backup, its content, and unknown certificates after a restore.
pub(super) fn backups(book: &Book) {
    let world = World::new();
    let manager = found(book, &world, &[]);
    let ask = |heading: &str, words: &[&str]| book.holds(heading, &json(&world, words));
    world.write("pass", "correct horse\n");
    let backup = ["cluster", "backup", "b", "--data-dir", "m1", "--passphrase-file", "pass"];
    ask("certus cluster backup", &backup);
    let late = worker(&world, "late", &[]);
    assert_eq!(manager.end(), 0);
    let restore = ["cluster", "restore", "b", "--passphrase-file", "pass"];
    ask("certus cluster restore --verify", &[&restore[..], &["--verify"]].concat());
    ask("certus cluster restore", &[&restore[..], &["--data-dir", "m2"]].concat());
    let manager = world.daemon(&["manager", "start", "--data-dir", "m2"]);
    manager.ready(&world.path("m2"));
    let unknown = || json(&world, &["cert", "list", "--unknown"]);
    until("the late one called", || !unknown()["certificates"].as_array().unwrap().is_empty(), || late.log());
    book.holds("certus cert list --unknown", &unknown());
    ask("certus approve --restored", &["approve", "--restored", "--yes"]);
    assert_eq!(manager.end(), 0);
}

/// Managers that join, are promoted, leave, are removed and lost.
pub(super) fn managers(book: &Book) {
    let world = World::new();
    let first = found(book, &world, &[]);
    let ask = |heading: &str, words: &[&str]| book.holds(heading, &json(&world, words));
    let address = world.manager_address();
    let joined = |id: &str, options: &[&str]| {
        let (token, listen) = (format!("{id}.token"), format!("127.0.0.1:{}", port()));
        let made = world.run(&["token", "create", "--role", "manager", "--id", id]).ok();
        world.write(&token, &made.stdout);
        let words = ["manager", "join", "--manager", &address, "--token-file", &token, "--data-dir", id];
        let words = [&words[..], &["--id", id, "--listen", &listen, "--no-start"], options].concat();
        book.holds("certus manager join", &json(&world, &words));
        let manager = world.daemon(&["manager", "start", "--data-dir", id]);
        manager.ready(&world.path(id));
        manager
    };
    let vote = |id: &str| {
        let listed = json(&world, &["manager", "list"]);
        let managers = listed["managers"].as_array().unwrap().clone();
        let ends = format!("/{id}");
        let of = managers.iter().find(|one| one["identity"].as_str().unwrap().ends_with(&ends));
        of.is_some_and(|manager| manager["voter"] == true)
    };
    let second = joined("m2", &["--learner"]);
    ask("certus manager promote", &["manager", "promote", "m2"]);
    until("m2 votes", || vote("m2"), || first.log());
    ask("certus manager list", &["manager", "list"]);
    ask("certus node info", &["node", "info", "m2"]);
    let refused = world.run(&["cert", "revoke", "m2"]).failed(1, "CT-2201").stderr;
    assert!(refused.contains("hint        certus manager remove m2"), "{refused}");
    world.run(&["node", "remove", "m2", "--yes"]).failed(1, "CT-2201");
    ask("certus manager leave", &["manager", "leave", "--data-dir", "m2"]);
    assert_eq!(second.ended(), 0);
    let third = joined("m3", &[]);
    until("m3 votes", || vote("m3"), || first.log());
    ask("certus manager remove --dry-run", &["manager", "remove", "m3", "--dry-run"]);
    ask("certus manager remove", &["manager", "remove", "m3", "--yes"]);
    drop(third);
    let fourth = joined("m4", &[]);
    until("m4 votes", || vote("m4"), || first.log());
    world.line("cluster operators create --data-dir m1 --id ann --force").ok();
    drop(fourth);
    book.holds("certus cluster status without a majority", &world.line("cluster status --json").json());
    ask("certus manager allow-reads", &["manager", "allow-reads", "ann", "--data-dir", "m1"]);
    assert_eq!(first.end(), 0);
    ask("certus cluster recover", &["cluster", "recover", "--data-dir", "m1", "--yes"]);
}

/// A cluster that adopts a CA in files.
pub(super) fn adopted(book: &Book) {
    let world = World::new();
    world.run(&["cert", "ca", "--cn", "Old Mesh", "-o", "certs"]).ok();
    world.run(&["cert", "issue", "--role", "agent", "db.test", "--ca", "certs"]).ok();
    let manager = found(book, &world, &["--from-ca", "certs", "--without-ca-keys"]);
    manager.ready(&world.path("m1"));
    world.line("ca crl --ca certs").ok();
    book.holds("certus cluster crl --add", &world.line("cluster crl --add certs/all.crl --json").ok().json());
    for command in ["cluster status", "cert list --adopted", "cluster root distrust-adopted"] {
        let words: Vec<&str> = command.split(' ').collect();
        let confirmed: &[&str] = if command.contains("distrust") { &["--yes"] } else { &[] };
        book.holds(&format!("certus {command}"), &json(&world, &[&words[..], confirmed].concat()));
    }
    world.line("cluster root rotate --compromised --yes").ok();
    book.holds("certus cluster done", &world.line("cluster done urls --json").ok().json());
    let holds = |command: &str, options: &str| {
        book.holds(
            &format!("certus {command}"),
            &world.line(&format!("{command} {options} --json")).ok().json(),
        )
    };
    holds("cluster root request", "-o prod.csr");
    let read = |file: &str| std::fs::read_to_string(world.path(file)).unwrap();
    world.line("ca init --preset mesh -o company").ok();
    world.line("ca sign-intermediate prod.csr --ca company --path-length 1 -o prod.crt").ok();
    world.write("answer.pem", &(read("prod.crt") + &read("company/ca.crt")));
    holds("cluster root complete", "answer.pem");
    holds("cluster status", "");
    holds("cluster root remove-signature", "--yes");
    assert_eq!(manager.end(), 0);
}

/// Operators, and who asks to be one.
pub(super) fn operators(book: &Book) {
    let world = World::new();
    let manager = found(book, &world, &[]);
    let ask = |heading: &str, words: &[&str]| book.holds(heading, &json(&world, words));
    let url = json(&world, &["cluster", "status"])["login_url"].as_str().unwrap().to_owned();
    let asker = world.daemon(&["--home", "ann", "login", &url, "--id", "ann", "--json"]);
    asker.wait_for_log("certus approve");
    ask("certus approve", &["approve"]);
    ask("certus approve CODE", &["approve", "ann", "--yes"]);
    let out = asker.out_at_end();
    book.holds("certus login", &serde_json::from_str(&out).unwrap());
    ask("certus cluster operators", &["cluster", "operators"]);
    ask("certus cluster operators list", &["cluster", "operators", "list"]);
    ask("certus cluster operators grant", &["cluster", "operators", "grant", "ann", "operate"]);
    ask("certus cluster operators remove", &["cluster", "operators", "remove", "ann"]);
    ask("certus cluster set", &["cluster", "set", "--recover-within", "7d"]);
    assert_eq!(manager.end(), 0);
}

/// Services, which get their certificates over ACME: here an agent, which is an ACME client too.
pub(super) fn services(book: &Book) {
    let world = World::new();
    assert_eq!(found(book, &world, &[]).end(), 0);
    let start = ["manager", "start", "--data-dir", "m1", "--public-listen"];
    let manager = world.daemon(&[&start[..], &[&format!("127.0.0.1:{}", port())]].concat());
    manager.ready(&world.path("m1"));
    let ask = |heading: &str, words: &[&str]| book.holds(heading, &json(&world, words));
    let create = ["token", "create", "--service", "--proven", "--san", "*.apps.internal"];
    let created = json(&world, &create);
    book.holds("certus token create --service", &created);
    ask("certus token list", &["token", "list"]);
    world.run(&["cluster", "bundle", "--output", "roots.pem"]).ok();
    let key = world.write("eab.key", created["hmac_key"].as_str().unwrap());
    std::fs::set_permissions(key, std::os::unix::fs::PermissionsExt::from_mode(0o600)).unwrap();
    let config = format!(
        "listeners:
  - transport: tcp
    address: 127.0.0.1:0
    tls:
      mtls: false
      acme: {{directory: '{}', names: [web.apps.internal], ca: roots.pem, eab_id: '{}', eab_key_file: eab.key}}
",
        created["directory"].as_str().unwrap(),
        created["id"].as_str().unwrap(),
    );
    world.write("acme.yaml", &config);
    let agent = world.daemon(&["agent", "start", "--data-dir", "a", "--config", "acme.yaml"]);
    let account = || {
        let listed = json(&world, &["cert", "list", "--services"]);
        let certificates = listed["certificates"].as_array().unwrap().clone();
        certificates.iter().find_map(|one| Some(one["account"].as_str()?.to_owned()))
    };
    until("the service has a certificate", || account().is_some(), || agent.log() + &manager.log());
    let account = account().unwrap();
    for words in [&["cert", "list"][..], &["cert", "list", "--limit", "1"], &["cert", "list", "--services"]] {
        ask("certus cert list", words);
    }
    ask("certus cert info", &["cert", "info", "web.apps.internal"]);
    ask("certus cert rotate NAME", &["cert", "rotate", "web.apps.internal"]);
    ask("certus cert revoke", &["cert", "revoke", "web.apps.internal"]);
    ask("certus acme accounts", &["acme", "accounts"]);
    ask("certus acme confirm", &["acme", "confirm", &account]);
    ask("certus acme deactivate", &["acme", "deactivate", &account]);
    ask("certus acme accounts", &["acme", "accounts"]);
    assert_eq!((agent.end(), manager.end()), (0, 0));
}
