//! `certus config check` opens the files that a configuration names, and reports each error with its key and
//! line.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use crate::support::harness::World;

const STRICT: &str = "tls:
  ca: certs/ca.crt
  cert: certs/a/agent.crt
  key: certs/a/agent.key
  strict: true
  mtls: true
listeners:
  - {name: web, transport: tcp, address: '127.0.0.1:9', forward: '127.0.0.1:8', allow: 'dns:b'}
";

/// Creates a CA and an agent's certificate.
fn world() -> World {
    let world = World::new();
    world.run(&["ca", "init", "--preset", "mesh", "-o", "certs"]).ok();
    issue(&world, "a", &[]);
    world.write("strict.yaml", STRICT);
    world
}

fn issue(world: &World, name: &str, more: &[&str]) {
    let out = format!("certs/{name}");
    fs::create_dir_all(world.path(&out)).unwrap();
    let words = ["cert", "issue", "--role", "agent", "agent", "--ca", "certs", "--force", "-o", &out];
    world.run(&[&words, more].concat()).ok();
}

#[test]
fn files_are_opened_and_each_error_has_its_line() {
    let world = world();
    let check = |more: &[&str]| world.run(&[&["config", "check", "strict.yaml"], more].concat());
    let right = check(&[]).ok();
    assert!(right.stdout.starts_with("strict.yaml is valid, for an agent"), "{}", right.stdout);
    assert!(!right.stderr.contains("error") && !right.stderr.contains("warning"), "{}", right.stderr);

    // Two errors at once, each with its line.
    fs::set_permissions(world.path("certs/a/agent.key"), fs::Permissions::from_mode(0o644)).unwrap();
    fs::rename(world.path("certs/ca.crt"), world.path("moved.crt")).unwrap();
    let wrong = check(&[]);
    assert_eq!(wrong.code, 3, "{}", wrong.stderr);
    for words in
        ["error CT-3101", "strict.yaml, line 2: tls.ca", "error CT-3102", "strict.yaml, line 4: tls.key"]
    {
        assert!(wrong.stderr.contains(words), "{words}: {}", wrong.stderr);
    }
    assert!(wrong.stdout.contains("has 2 errors"), "{}", wrong.stdout);
    let findings = check(&["--json"]).json()["findings"].clone();
    assert_eq!((&findings[0]["key"], &findings[0]["line"]), (&"tls.ca".into(), &2.into()), "{findings}");
    assert_eq!((&findings[1]["state"], &findings[1]["code"]), (&"failure".into(), &"CT-3102".into()));
    // Files for another machine are not checked.
    let elsewhere = check(&["--no-files", "--json"]).ok().json();
    assert_eq!((&elsewhere["files_opened"], &elsewhere["findings"]), (&false.into(), &serde_json::json!([])));

    fs::rename(world.path("moved.crt"), world.path("certs/ca.crt")).unwrap();
    issue(&world, "a", &["--key-type", "rsa2048"]);
    let rsa = check(&[]);
    assert_eq!(rsa.code, 3);
    let words = "certificate must use ECDSA or Ed25519, got RSA-2048";
    assert!(rsa.stderr.contains(words) && rsa.stderr.contains("line 3: tls.cert"), "{}", rsa.stderr);
    // The agent reports the same.
    let agent = world.run(&["agent", "start", "--data-dir", "agent", "--config", "strict.yaml"]);
    assert!(agent.code == 1 && agent.stderr.contains(words), "{}", agent.stderr);
}

/// Configurations that start without any use, or do not start.
#[test]
fn a_configuration_that_cannot_work_is_an_error() {
    let world = world();
    fs::create_dir_all(world.path("certs/b")).unwrap();
    world.run(&["cert", "issue", "--role", "server", "b", "--ca", "certs", "-o", "certs/b"]).ok();
    let id = "00".repeat(32);
    let peer = format!("peers: [{{id: {id}, transport: tcp, address: 'a:1', listen: '127.0.0.1:9'}}]\n");
    world.write("twice.yaml", &format!("{STRICT}{peer}"));
    let said = world.run(&["config", "check", "twice.yaml"]).failed(3, "CT-5102");
    assert!(said.stderr.contains("listener web is there"), "{}", said.stderr);
    // The exit code tells a service manager not to retry.
    world.run(&["agent", "start", "--data-dir", "agent", "--config", "twice.yaml"]).failed(2, "CT-5102");

    let tls = STRICT.split("listeners:").next().unwrap().replace("a/agent", "b/b");
    world.write("one-sided.yaml", &(tls + &peer));
    let said = world.run(&["config", "check", "one-sided.yaml"]).failed(3, "CT-1109");
    assert!(
        said.stderr.contains("clientAuth") && said.stderr.contains("line 3: tls.cert"),
        "{}",
        said.stderr
    );
}

#[test]
fn listeners_peers_and_the_token_are_checked_too() {
    let world = world();
    let own = STRICT.replace(
        "allow: 'dns:b'}",
        "allow: 'dns:b', tls: {cert: certs/b/agent.crt, key: certs/a/agent.key}}",
    );
    world.write("own.yaml", &own);
    issue(&world, "b", &[]);
    let wrong = world.run(&["config", "check", "own.yaml"]);
    assert_eq!(wrong.code, 3);
    assert!(wrong.stderr.contains("CT-1201") && wrong.stderr.contains("line 8: listeners.web.tls.key"));

    world.write("worker.yaml", "id: web-1\nmanagers: ['a:1']\ntoken_file: token\n");
    let check = || world.run(&["config", "check", "worker.yaml"]);
    let missing = check();
    assert!(missing.code == 3 && missing.stderr.contains("line 3: token_file"), "{}", missing.stderr);
    world.write("token", "not a token");
    assert!(check().stderr.contains("CT-2110"));
    let token = world.write("token", &"ab".repeat(32));
    fs::set_permissions(&token, fs::Permissions::from_mode(0o644)).unwrap();
    let open = check().ok();
    assert!(open.stderr.contains("warning CT-3102"), "{}", open.stderr);
    assert!(!open.stderr.contains("abab"), "a token is never shown");
    fs::set_permissions(&token, fs::Permissions::from_mode(0o400)).unwrap();
    assert!(!check().ok().stderr.contains("CT-3102"));
}

#[test]
fn files_from_editors_and_templates_are_parsed_or_refused_with_a_reason() {
    let world = World::new();
    let listener = "transport: tcp, address: '127.0.0.1:9443', forward: '127.0.0.1:8080', allow: any";
    let good = format!(
        "id: web-1\ntls: {{strict: True}}\nlisteners:\n  - {{{listener}, tls: {{mtls: FALSE}}}}\npeers:\n  # - {{id: x}}\n"
    );
    world.write("template.yaml", &good);
    world.run(&["config", "check", "--no-files", "template.yaml"]).ok();

    let utf_16: Vec<u8> =
        [0xfeff].into_iter().chain("id: web-1\n".encode_utf16()).flat_map(u16::to_le_bytes).collect();
    std::fs::write(world.path("utf-16.yaml"), utf_16).unwrap();
    let said = world.run(&["config", "check", "utf-16.yaml"]).failed(3, "CT-5102").stderr;
    assert!(said.contains("actual      UTF-16") && said.contains("save it as UTF-8"), "{said}");
    world.run(&["agent", "start", "--data-dir", "a", "--config", "utf-16.yaml"]).failed(2, "CT-5102");
    std::fs::write(world.path("latin.yaml"), b"# Andr\xe9\nid: web-1\n").unwrap();
    world.run(&["config", "check", "latin.yaml"]).failed(3, "CT-5102");

    for (name, text, says) in [
        ("empty", "listeners:\n  - transport:\n    address: 'a:1'\n", "the key has no value"),
        ("twice", "id: a\nid: b\n", "duplicate mapping key: id"),
    ] {
        let file = format!("{name}.yaml");
        world.write(&file, text);
        let said = world.run(&["config", "check", "--no-files", &file]).failed(3, "CT-5102").stderr;
        assert!(said.contains(says), "{name}: {said}");
    }
}

#[test]
fn the_published_file_is_shown() {
    let world = World::new();
    let publish = "publish: {crl: lists.crl, then: nginx -s reload}";
    world.write("worker.yaml", &format!("id: web-1\nmanagers: ['a:1']\n{publish}\n"));
    let check = ["config", "check", "--no-files", "worker.yaml"];
    let said = world.run(&check).ok().stdout;
    assert!(said.contains("publish   CRLs in lists.crl, then runs: nginx -s reload"), "{said}");
    let said = world.run(&[&check[..], &["--json"]].concat()).ok().json();
    assert_eq!(said["publish"], serde_json::json!({"crl": "lists.crl", "then": "nginx -s reload"}));
}

#[test]
fn an_agent_takes_its_flags_before_its_file_and_reads_a_pipe_once() {
    let world = World::new();
    let address = format!("127.0.0.1:{}", crate::support::harness::port());
    let listeners = format!("listeners: [{{transport: ws, address: '{address}'}}]\n");
    world.write("bare.yaml", &listeners);
    world.write("a.yaml", &format!("agent: {{id: web-1, data_dir: here}}\n{listeners}"));
    for (options, dir, name) in [
        ("--config bare.yaml --home h", "h/agent", "certus-agent"),
        ("--config a.yaml", "here", "web-1"),
        ("--config pipe --data-dir there --id web-2", "there", "web-2"),
    ] {
        let writer = if options.contains("pipe") { "mkfifo pipe; cat a.yaml > pipe &" } else { "" };
        let mut shell = std::process::Command::new("sh");
        let line = format!("{writer} exec \"$0\" agent start {options}");
        shell.current_dir(world.path("")).args(["-c", &line, env!("CARGO_BIN_EXE_certus")]);
        let agent = world.daemon_with(shell);
        agent.ready(&world.path(dir));
        let shown = world.run(&["cert", "info", &address]);
        assert!(shown.stdout.contains(name), "{options}: {}{}", shown.stdout, shown.stderr);
        assert_eq!(agent.end(), 0);
    }
    let refused = world.run(&["agent", "start", "--config", "a.yaml", "--enable-mtls"]);
    assert!(refused.stderr.contains("needs a ca"), "{}", refused.stderr);
}
