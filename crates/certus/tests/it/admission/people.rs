//! `certus login --sso` at npm's `oidc-provider`. `provider.mjs` runs it, and plays the person.

use std::path::Path;

use test_requirements::{has_program, missing};

use crate::support::approvals::login_url;
use crate::support::harness::{World, port, until};

#[test]
fn a_person_logs_in_by_both_flows_until_she_leaves_the_group() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let (tools, script) =
        (root.join("../../target/tools/browser"), root.join("tests/it/admission/provider.mjs"));
    if !has_program("node") {
        return;
    }
    if !tools.join("node_modules/oidc-provider").exists() {
        return missing("oidc-provider is not installed (.ci/run --install-only)");
    }
    let world = World::new();
    let node = |words: &[&str]| {
        world.command_of(
            "node".as_ref(),
            &[&[script.to_str().unwrap(), tools.to_str().unwrap()], words].concat(),
        )
    };
    let (_manager, port) = (world.manager(), port());
    let provider = world.daemon_with(node(&["serve", &port.to_string()]));
    until("the provider listens", || provider.out().contains("listening"), || provider.log());
    let issuer = format!("http://127.0.0.1:{port}");
    let add = |lifetime| {
        world
            .run(&[
                "admit",
                "add",
                "staff",
                "--issuer",
                &issuer,
                "--client-id",
                "certus",
                "--claim",
                "groups=ops",
                "--grant",
                "operate",
                "--replace",
                "--lifetime",
                lifetime,
            ])
            .ok()
    };
    let url = login_url(&world);
    let log_in = |name: &str, options: &[&str]| {
        let mut command = world.command(&[&["--home", name, "login"], options].concat());
        // No browser of this machine is started.
        command.env("SSH_CONNECTION", "yes");
        let login = world.daemon_with(command);
        let link = || {
            login
                .log()
                .split_inclusive('\n')
                .find_map(|line| Some(line[line.find(&issuer)?..].strip_suffix('\n')?.to_owned()))
        };
        until("it shows the address", || link().is_some(), || login.log());
        world.run_with(node(&["visit", &link().unwrap(), name]), "").ok();
        let log = login.log_path().to_owned();
        (login.ended(), std::fs::read_to_string(log).unwrap())
    };
    let status = |name| world.run(&["--home", name, "cluster", "status"]);

    add("1h");
    world.write("groups.json", r#"{"ann": ["dev", "ops"], "bob": ["ops"], "eve": ["dev"]}"#);
    for (name, flow) in [("ann", &[&url, "--sso"][..]), ("bob", &[&url, "--sso", "--no-browser"])] {
        let (code, log) = log_in(name, flow);
        assert_eq!(code, 0, "{log}");
        status(name).ok();
    }
    let audit = world.run(&["cluster", "audit"]).ok().stdout;
    assert!(
        audit.lines().any(|line| ["ann-example.org_", "staff", &issuer, "subject ann"]
            .iter()
            .all(|fact| line.contains(fact))),
        "{audit}"
    );
    let (code, log) = log_in("eve", &[&url, "--sso"]);
    assert!(code != 0 && log.contains("groups=dev") && !log.contains("=ops"), "{log}");

    add("10s");
    assert_eq!(log_in("ann", &[]).0, 0);
    world.write("groups.json", r#"{"ann": ["dev"]}"#);
    until("her access ends", || status("ann").stderr.contains("login --sso"), String::new);
    assert_ne!(log_in("ann", &["--sso"]).0, 0);
}
