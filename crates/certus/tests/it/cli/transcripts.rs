//! Transcripts: exit code, standard output and standard error, word for word.

use test_requirements::{Bounded, invariant};

use crate::support::harness::World;

/// Runs a command and compares all its output.
#[track_caller]
fn transcript(world: &World, words: &[&str], code: i32, stdout: &str, stderr: &str) {
    let said = world.run(words);
    let dir = world.path("").display().to_string();
    // Without the permission to lock memory, daemons print a note first.
    let answers = |line: &&str| !line.contains("memory is not locked");
    let shown = |text: &str| {
        let text: String = text.split_inclusive('\n').filter(answers).collect();
        text.replace(dir.trim_end_matches('/'), "DIR")
    };
    let came = (said.code, shown(&said.stdout), shown(&said.stderr));
    assert_eq!(came, (code, stdout.to_owned(), stderr.to_owned()), "certus {}", words.join(" "));
}

#[test]
fn usage_errors_have_hints() {
    let world = World::new();
    transcript(
        &world,
        &["cert", "list", "--expirin", "30d"],
        2,
        "",
        "error CT-5101: unexpected argument '--expirin' found
  try         --expiring
  usage       certus cert list --expiring <TIME>
  hint        run `certus cert list --help`
",
    );
    transcript(
        &world,
        &["cert", "list", "--expiring", "soon"],
        2,
        "",
        "error CT-5101: invalid value 'soon' for '--expiring <TIME>': `soon` is not a duration, expected a whole number above zero and a unit: 30s, 5m, 36h, 90d, 10y
  hint        run `certus cert list --help`
",
    );
    transcript(
        &world,
        &["token", "create", "--role", "manager"],
        2,
        "",
        "error CT-5101: a join token for a manager needs the manager's id
  expected    --id ID
  actual      none
  hint        run `certus token create --role manager --id m2`
",
    );
    let said = world.run(&["token", "create", "--grant", "operate"]).failed(2, "CT-5101").stderr;
    assert!(said.contains("add --role client"), "{said}");
    transcript(
        &world,
        &["manager", "start", "--token-file", "t"],
        2,
        "",
        "error CT-5101: --token-file is for a worker, not for `certus manager start`
  hint        run `certus worker start --help`
",
    );
    transcript(
        &world,
        &["--manager", "nowhere", "cluster", "status"],
        2,
        "",
        "error CT-5101: `nowhere` is not a manager's address
  given by    --manager or CERTUS_MANAGER
  expected    HOST:PORT, as 10.0.0.7:7443
",
    );
}

#[test]
fn an_agent_refuses_options_of_other_nodes() {
    let world = World::new();
    transcript(
        &world,
        &["agent", "start", "--token-file", "t"],
        2,
        "",
        "error CT-5101: --token-file is for a worker, not for `certus agent start`
  hint        run `certus worker start --help`
",
    );
    world.write("a.yaml", "listeners:\n  - {transport: quic, address: '127.0.0.1:0', tls: {mtls: true}}\n");
    transcript(
        &world,
        &["agent", "start", "--config", "a.yaml"],
        2,
        "",
        "error CT-5102: mtls: needs a ca: no trusted roots are configured
  file        a.yaml, line 2
  text        - {transport: quic, address: '127.0.0.1:0', tls: {mtls: true}}
  expected    ca or ca_pem in the same `tls`, or in the file's
  actual      neither
",
    );
    world.run(&["agent", "start", "--enable-mtls"]).failed(2, "CT-5102");
    world.run(&["agent", "start", "--enable-mtls=sometimes"]).failed(2, "CT-5101");
    // Managers always use mutual TLS, so only `true` is accepted.
    world.run(&["manager", "start", "--enable-mtls", "--data-dir", "none"]).failed(1, "CT-4102");
    for command in [&["manager", "start"], &["cluster", "init"], &["manager", "join"]] {
        let said = world.run(&[&command[..], &["--enable-mtls=false"]].concat()).failed(2, "CT-5101").stderr;
        assert!(said.contains("managers always use mutual TLS"), "{said}");
    }
    world.write("w.yaml", "id: web-1\n");
    world.run(&["agent", "start", "--config", "w.yaml"]).failed(2, "CT-5102");
}

#[test]
fn a_missing_identity_has_a_hint() {
    let world = World::new();
    transcript(
        &world,
        &["cert", "list"],
        1,
        "",
        "error CT-5104: this user has no identity for a cluster
  expected    an identity in DIR/home/certs/cli
  actual      none
  otherwise   --ca DIR selects a file-based CA
  hint        if the identity is in another directory, add --home DIR. To get one that an operator approves: certus login. To create a new cluster with one: certus cluster init
",
    );
    let said = world.run(&["cert", "list", "--json"]);
    let error: serde_json::Value = serde_json::from_str(&said.stderr).unwrap();
    assert_eq!(error["error"]["code"], "CT-5104");
    assert_eq!(error["error"]["facts"][1], serde_json::json!({ "label": "came", "value": "none" }));
    assert_eq!((said.code, said.stdout.as_str()), (1, ""));
}

#[test]
fn an_unwritable_result_is_a_failure() {
    let world = World::new();
    let _manager = world.manager();
    for words in [
        &["token", "create"][..],
        &["cert", "list"],
        &["cert", "list", "--json"],
        &["cluster", "status"],
        &["completions", "bash"],
        &["--version"],
    ] {
        let full = std::fs::File::options().write(true).open("/dev/full").unwrap();
        let output = world.command(words).stdout(full).bounded_output().unwrap();
        let said = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(1), "{words:?}: {said}");
        assert!(said.contains("CT-3101"), "{words:?}: {said}");
        // A closed pipe is not an error.
        let (reader, writer) = std::io::pipe().unwrap();
        drop(reader);
        let output = world.command(words).stdout(writer).bounded_output().unwrap();
        assert_eq!(output.status.code(), Some(0), "{words:?}: {}", String::from_utf8_lossy(&output.stderr));
    }
}

#[test]
fn an_inaccessible_directory_is_not_reported_as_missing() {
    let world = World::new();
    world.write("file", "");
    world.run(&["manager", "start", "--data-dir", "nowhere"]).failed(1, "CT-4102");
    world.run(&["manager", "start", "--data-dir", "file"]).failed(1, "CT-3101");
}

#[test]
fn a_configuration_is_checked_with_its_lines() {
    let world = World::new();
    world.write(
        "good.yaml",
        "listeners:\n  - {name: web, transport: tcp, address: 127.0.0.1:9443, forward: 127.0.0.1:8080}\n",
    );
    transcript(
        &world,
        &["config", "check", "good.yaml"],
        0,
        "good.yaml is valid, for an agent
  listener  web   127.0.0.1:9443 (tcp, TLS) to 127.0.0.1:8080, for nobody
",
        "note listener web has no `allow`: it refuses all callers
",
    );
    world.write("unknown.yaml", "id: web-1\nlisteners:\n  - name: web\n    tranport: tcp\n");
    let said = world.run(&["config", "check", "unknown.yaml"]).failed(3, "CT-5102").stderr;
    assert!(said.contains("tranport") && said.contains("unknown.yaml, line 4"), "{said}");
    world.write("quic.yaml", "peers:\n  - {id: abc, transport: quic, address: 'a:1', plaintext: true}\n");
    transcript(
        &world,
        &["config", "check", "quic.yaml"],
        3,
        "",
        "error CT-5102: id: not a peer's id
  file        quic.yaml, line 2
  text        - {id: abc, transport: quic, address: 'a:1', plaintext: true}
  expected    spiffe://CLUSTER/ROLE/ID, an agent's id of 64 hexadecimal digits, or by-name
",
    );
    world.run(&["config", "check", "none.yaml"]).failed(1, "CT-3101");
}

#[test]
fn help_shows_the_commands_of_the_manual() {
    let world = World::new();
    let bare = world.run(&[]);
    assert_eq!((bare.code, bare.stdout.as_str()), (2, ""));
    let help = world.run(&["--help"]).ok().stdout;
    assert_eq!(help.trim_end(), bare.stderr.trim_end());
    for words in ["Begin:", "\n  worker start "] {
        assert!(help.contains(words), "{help}");
    }
    let start = world.run(&["worker", "start", "--help"]).ok().stdout;
    assert!(start.contains("Usage: certus worker start"), "{start}");
    assert!(world.run(&["--version"]).ok().stdout.starts_with("certus 0."));
}

#[test]
fn commands_that_do_not_exist_have_a_hint() {
    let world = World::new();
    for (words, instead) in
        [(&["audit"][..], "certus cluster audit"), (&["cluster", "rotate"], "certus cert rotate --all")]
    {
        let said = world.run(words).failed(2, "CT-5101").stderr;
        assert!(said.contains(instead), "{words:?}: {said}");
    }
}

#[test]
fn the_first_command_gets_its_certificate_with_the_token_of_the_environment() {
    let world = World::new();
    let _manager = world.manager();
    for (home, words) in [("ci", &["node", "list"][..]), ("cd", &["login"])] {
        let token = world.run(&["token", "create", "--role", "client", "--id", home]).ok().stdout;
        let run = |words: &[&str]| {
            let mut command = world.command(words);
            command.env("CERTUS_HOME", world.path(home)).env("CERTUS_TOKEN", token.trim());
            command.env("CERTUS_MANAGER", world.manager_address());
            world.run_with(command, "").ok()
        };
        let first = run(words);
        assert!((first.stdout + &first.stderr).contains(&format!("spiffe://prod/client/{home}")));
        // The token is used up, and no longer needed.
        let second = run(&["node", "list"]);
        assert!(second.stdout.contains(home) && !second.stderr.contains("CERTUS_TOKEN"), "{}", second.stderr);
    }
}

#[test]
fn the_roots_of_a_ca_in_files_are_written_to_a_file() {
    let world = World::new();
    world.run(&["cert", "ca", "-o", "ca"]).ok();
    world.run(&["ca", "bundle", "--ca", "ca", "-o", "roots.pem"]).ok();
    let printed = world.run(&["ca", "bundle", "--ca", "ca"]).ok().stdout;
    assert_eq!(std::fs::read_to_string(world.path("roots.pem")).unwrap(), printed);
    world.run(&["ca", "bundle", "--ca", "ca", "-o", "roots.pem"]).failed(1, "CT-4101");
    world.run(&["ca", "bundle", "--ca", "ca", "-o", "ca/ca.key", "--force"]).failed(2, "CT-5101");
}

#[test]
fn first_commands_at_the_same_time_share_one_token() {
    let world = World::new();
    let _manager = world.manager();
    let token = world.run(&["token", "create", "--role", "client", "--id", "ci"]).ok().stdout;
    let list = |home: &str| {
        let mut command = world.command(&["node", "list"]);
        command.env("CERTUS_HOME", world.path(home)).env("CERTUS_TOKEN", token.trim());
        command.env("CERTUS_MANAGER", world.manager_address());
        command.stdout(std::process::Stdio::null());
        command
    };
    let commands = [(); 4].map(|()| list("ci").spawn().unwrap());
    for mut command in commands {
        assert!(command.wait().unwrap().success());
    }
    let spent = world.run_with(list("other"), "").failed(1, "CT-2104").stderr;
    assert!(spent.contains("--role client --grant GRANT"), "{spent}");
}

#[test]
fn hints_name_the_ca_that_the_command_was_given() {
    let world = World::new();
    world.run(&["tls", "init", "-o", "my pki", "--hosts", "web"]).ok();
    world.run(&["cert", "revoke", "web", "--ca", "my pki"]).ok();
    let said = world.run(&["cert", "renew", "web", "--ca", "my pki"]).stderr;
    assert!(said.contains("certus cert issue --ca 'my pki' --role server web --force"), "{said}");
}

#[test]
fn a_passphrase_in_an_argument_is_not_repeated() {
    let world = World::new();
    for words in [
        &["key", "change-passphrase", "web.key", "hunter2"][..],
        &["key", "create", "-o", "web.key", "--passphrase-file", "pass:hunter2"],
    ] {
        let said = world.run(words).failed(2, "CT-5101").stderr;
        invariant!(!said.contains("hunter2"), "{said}");
    }
}

#[test]
fn a_dry_run_of_a_renewal_checks_the_name_constraints() {
    let world = World::new();
    let steps = world.run(&["ca", "init", "-o", "pki", "--permit", ".internal"]).ok().stdout;
    assert!(steps.contains("certus cert issue --role server NAME.internal --ca pki"), "{steps}");
    world.run(&["cert", "issue", "--role", "server", "web.internal", "--ca", "pki"]).ok();
    let dry =
        world.run(&["cert", "renew", "web.internal", "--dns", "example.com", "--ca", "pki", "--dry-run"]);
    assert!(dry.stdout.contains("not renewed") && !dry.stdout.contains("would be renewed"), "{}", dry.stdout);
}
