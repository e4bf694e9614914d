//! No useless certificate and no partial CA is created, and printed commands can be pasted.

use std::process::Command;

use test_requirements::Bounded;
use test_requirements::has_program;

use crate::support::harness::World;
use crate::support::openssl::agrees;

fn names(world: &World, file: &str) -> serde_json::Value {
    world.run(&["cert", "info", file, "--json"]).ok().json()["certificates"][0]["names"].clone()
}

#[test]
fn every_command_refuses_what_tls_init_refuses() {
    let world = World::new();
    world.run(&["cert", "ca", "-o", "q"]).ok();
    world.run(&["key", "new", "--out", "k"]).ok();
    let no_hosts = [
        "shop.example.com:443",
        "shop.example.com.",
        "192.168.1.300",
        "010.000.000.007",
        "www..example.com",
        "my server",
        "1001",
    ];
    for name in no_hosts {
        world.run(&["tls", "init", "-o", "t", "--hosts", name]).failed(1, "CT-1205");
        let issue = ["cert", "issue", "--role", "server", name, "--ca", "q", "-o", "."];
        let said = world.run(&issue).failed(1, "CT-1205").stderr;
        assert!(said.contains("--dns") && said.contains("expected"), "{said}");
        world.run(&["csr", "new", "--key", "k", "--cn", name, "--out", "r.csr", "--force"]).ok();
        let sign = ["cert", "sign", "r.csr", "--role", "server", "--ca", "q", "--out", "r.crt"];
        world.run(&sign).failed(1, "CT-1205");
        // With a subject alternative name, the common name is only a description.
        world.run(&[&sign[..], &["--dns", "shop.example.com", "--force"]].concat()).ok();
    }
    assert!(!world.path("t").exists());
    world
        .run(&["cert", "issue", "--role", "server", "a.example.com,b.example.com", "--ca", "q"])
        .failed(1, "CT-1205");
    world.run(&["cert", "issue", "--role", "server", "--ca", "q"]).failed(2, "CT-5101");
    // Lists may contain blanks.
    world
        .run(&[
            "cert",
            "issue",
            "--role",
            "server",
            "My shop",
            "--dns",
            "a.example.com, b.example.com",
            "--ca",
            "q",
        ])
        .ok();
    assert_eq!(names(&world, "q/My shop.crt"), serde_json::json!(["a.example.com", "b.example.com"]));
}

#[test]
fn a_server_request_gets_at_least_its_common_name() {
    let world = World::new();
    world.run(&["cert", "ca", "-o", "q"]).ok();
    world.run(&["key", "new", "--out", "k"]).ok();
    world.run(&["csr", "new", "--key", "k", "--cn", "old.example.com", "--out", "r.csr"]).ok();
    let sign = |extra: &[&str]| {
        let all = [&["cert", "sign", "r.csr", "--ca", "q", "--out", "r.crt", "--force"], extra].concat();
        world.run(&all)
    };
    let said = sign(&["--role", "server"]).ok().stderr;
    assert!(said.contains("dns:old.example.com, the common name of the request"), "{said}");
    world
        .run(&[
            "cert",
            "verify",
            "--ca",
            "q",
            "--name",
            "dns:old.example.com",
            "--purpose",
            "server",
            "r.crt",
        ])
        .ok();
    sign(&["--role", "server", "--allow-name", "*.example.com"]).ok();
    sign(&["--role", "server", "--allow-name", "*.example.org"]).failed(1, "CT-1212");
    // An agent needs no name, and the request's common name alone does not add one.
    let said = sign(&["--role", "agent"]).ok().stderr;
    assert!(said.contains("has no SAN"), "{said}");
    assert_eq!(names(&world, "r.crt"), serde_json::json!([]));
    sign(&["--role", "agent", "--cn", "web-1"]).ok();
    assert_eq!(names(&world, "r.crt"), serde_json::json!(["web-1"]));
}

#[test]
fn malformed_names_of_a_request_are_shown_and_corrected() {
    if !has_program("openssl") {
        return;
    }
    let world = World::new();
    world.run(&["cert", "ca", "-o", "q"]).ok();
    let request = |names: &str, more: &str| {
        let new =
            "req -new -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout k -out r.csr -subj /CN=web";
        agrees(&world, &format!("{new} -addext subjectAltName={names} {more}"));
    };
    let sign = |allow: &str| {
        let words = ["cert", "sign", "r.csr", "--role", "server", "--ca", "q", "--out", "r.crt", "--force"];
        world.run(&[&words[..], &["--allow-name", allow]].concat())
    };
    request("DNS:10.0.0.7,IP:10.0.0.7", "-addext basicConstraints=CA:TRUE");
    let said = world.run(&["csr", "info", "r.csr"]).ok().stdout;
    assert!(said.contains("dns:10.0.0.7") && said.contains("an address, not a DNS name"), "{said}");
    let said = sign("10.0.0.0/8").ok().stderr;
    assert!(said.contains("the request is for a CA"), "{said}");
    assert_eq!(names(&world, "r.crt"), serde_json::json!(["10.0.0.7"]));
    request("DNS:web.example.com.", "");
    let asked = world.run(&["csr", "info", "r.csr", "--json"]).ok().json();
    let unusable = asked["names_not_issued"][0].as_str().unwrap();
    assert!(unusable.starts_with("dns:web.example.com."), "{unusable}");
    let said = sign("*.example.com").ok().stderr;
    assert!(said.contains("dns:web.example.com. was corrected to dns:web.example.com"), "{said}");
    sign("*.example.org").failed(1, "CT-1212");
    request("RID:1.2.3.4,DNS:web.example.com", "");
    let said = sign("*.example.com").failed(1, "CT-1212").stderr;
    assert!(said.contains("other:1.2.3.4"), "{said}");
}

#[test]
fn long_host_names_are_issued_and_found() {
    let world = World::new();
    let long = format!("{}.example.com", "a".repeat(60));
    let said = world.run(&["tls", "init", "-o", "certs", "--hosts", &long]).ok().stdout;
    assert!(said.contains(&format!("server.* to {long}")), "{said}");
    let other = format!("b{long}");
    world.run(&["cert", "issue", "--role", "server", &other, "--ca", "certs"]).ok();
    let file = format!("certs/{other}/server.crt");
    let name = format!("dns:{other}");
    world.run(&["cert", "verify", "--ca", "certs", "--name", &name, "--purpose", "server", &file]).ok();
    world.run(&["cert", "revoke", &other, "--ca", "certs"]).ok();
    world.run(&["cert", "issue", "--role", "client", &"c".repeat(70), "--ca", "certs"]).failed(1, "CT-1205");
}

#[test]
fn an_agent_gets_the_name_of_its_host() {
    let world = World::new();
    world.run(&["cert", "ca", "-o", "c"]).ok();
    let made = world.run(&["cert", "agent", "-o", "c", "--json"]).ok().json();
    let host = rustix::system::uname().nodename().to_string_lossy().to_lowercase();
    assert_eq!(made["made"][0]["name"].as_str().unwrap().to_lowercase(), host);
}

#[test]
fn a_ca_is_created_with_all_its_hosts_or_not_at_all() {
    let world = World::new();
    let init = |words: &[&str]| world.run(&[&["tls", "init", "-o", "u", "--hosts"], words].concat());
    init(&["host-a,ca.crt"]).failed(1, "CT-1205");
    init(&["host-a,b.example.org", "--permit", "example.com"]).failed(1, "CT-1211");
    init(&["host-a", "--client-cn", &"c".repeat(70)]).failed(1, "CT-1205");
    assert!(!world.path("u").exists());
    std::fs::create_dir_all(world.path("u/host-b")).unwrap();
    world.write("u/host-b/server.key", "somebody's");
    init(&["host-a,host-b"]).failed(1, "CT-4101");
    assert!(!world.path("u/ca.crt").exists() && !world.path("u/host-a").exists());
    init(&["host-a,host-c"]).ok();
}

#[test]
fn a_changed_address_of_a_host_is_reported() {
    let world = World::new();
    let said = world.run(&["tls", "init", "-o", "my certs", "--hosts", "host-a,host-b=10.0.0.2"]).ok().stdout;
    for part in [
        "no IP address in the certificate of host-a:",
        "--hosts host-a=192.168.1.10",
        "browsers do not accept Ed25519",
    ] {
        assert!(said.contains(part), "{part}\n{said}");
    }
    let said = world
        .run(&["tls", "init", "-o", "my certs", "--hosts", "host-a=10.9.9.9,host-b=10.0.0.2", "--add-hosts"])
        .ok()
        .stdout;
    assert!(said.contains("host-a lacks 10.9.9.9") && !said.contains("next"), "{said}");
    paste(&world, &said, "to replace it: ");
    // The host's key type does not help if the CA's is unsupported.
    let more =
        ["tls", "init", "-o", "my certs", "--hosts", "host-c=10.0.0.3", "--add-hosts", "--key-type", "p256"];
    assert!(world.run(&more).ok().stdout.contains("browsers do not accept Ed25519"));
    assert_eq!(names(&world, "my certs/host-a/server.crt"), serde_json::json!(["host-a", "10.9.9.9"]));
    let said =
        world.run(&["tls", "init", "-o", "p", "--hosts", "a=10.0.0.1", "--key-type", "p256"]).ok().stdout;
    assert!(!said.contains("note"), "{said}");
}

/// Runs the command after some text of an output, with a shell.
#[track_caller]
fn paste(world: &World, said: &str, behind: &str) -> String {
    let line =
        said.lines().find_map(|line| line.split_once(behind)).unwrap_or_else(|| panic!("{behind}: {said}")).1;
    let line = line.split("   ").next().unwrap().replacen("certus", env!("CARGO_BIN_EXE_certus"), 1);
    let like = world.command(&[]);
    let mut shell = Command::new("sh");
    shell.args(["-c", &line]).current_dir(world.path(""));
    for (name, value) in like.get_envs() {
        match value {
            Some(value) => shell.env(name, value),
            None => shell.env_remove(name),
        };
    }
    let output = shell.bounded_output().unwrap();
    assert!(output.status.success(), "{line}\n{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

#[test]
fn printed_commands_work_with_blanks_in_paths() {
    let world = World::new();
    let said = world.run(&["ca", "init", "-o", "my pki", "--cn", "X"]).ok().stdout;
    paste(&world, &said.replace(" NAME ", " web "), "next  1  ");
    let said = world.run(&["cert", "revoke", "web", "--ca", "my pki"]).ok().stdout;
    paste(&world, &said, "next      ");
    let said = world.run(&["ca", "rotate", "--ca", "my pki"]).ok().stdout;
    let said = paste(&world, &said, "      2  ");
    assert!(said.contains("next  1  copy 'my pki/all.crl'"), "{said}");
    paste(&world, &said, "      2  ");
}
