//! The places from which a token comes. The token services are stand-ins on loopback.

use serde_json::json;

use super::fixture::{Issuer, worker};
use crate::support::approvals::login_url;
use crate::support::harness::{World, until};

#[test]
fn each_source_gives_a_token_and_later_commands_renew_with_it() {
    let Some(world) = World::with_clock() else { return };
    let issuer = Issuer::start();
    let _manager = world.manager();
    let url = login_url(&world);
    issuer.rule(&world, "jobs", &["--grant", "read", "--lifetime", "10m"]);
    issuer.rule(&world, "azure", &["--grant", "read", "--audience", "api://certus"]);
    let run = |words: &[&str]| {
        let mut command = world.command(words);
        command.env("ACTIONS_ID_TOKEN_REQUEST_URL", format!("{}/github?api-version=2.0", issuer.url));
        command.env("ACTIONS_ID_TOKEN_REQUEST_TOKEN", "of-the-job");
        command
            .env("GCE_METADATA_HOST", &issuer.url["http://".len()..])
            .env("AZURE_POD_IDENTITY_AUTHORITY_HOST", &issuer.url);
        command
            .env("JOB_TOKEN", issuer.token(&issuer.state.lock().map(|state| state.claims.clone()).unwrap()));
        world.run_with(command, "")
    };
    let command = r#"command:test "$CERTUS_AUDIENCE" = spiffe://prod && echo "$JOB_TOKEN""#;
    let sources: [&[&str]; 5] = [
        &["azure", "--oidc-audience", "api://certus"],
        &["env:JOB_TOKEN"],
        &[command],
        &["gcp"],
        &["github"],
    ];
    for (number, source) in sources.into_iter().enumerate() {
        issuer.state.lock().unwrap().claims = json!({ "run_id": number });
        let said =
            run(&[&["--home", &number.to_string(), "login", &url, "--json", "--oidc"], source].concat());
        assert_eq!(said.ok().json()["identity"], format!("spiffe://prod/client/ci-{number}"));
    }
    let renewals = || world.run(&["cluster", "audit"]).ok().stdout.matches("node renewed").count();
    // The certificate is due, and the issuer's tokens of ten minutes are still valid.
    world.advance_clock("7m");
    until(
        "the job renews",
        || run(&["--home", "4", "node", "list"]).ok().code == 0 && renewals() > 0,
        String::new,
    );

    let token = issuer.token(&json!({}));
    for (source, expected) in [
        ("env:UNSET", "UNSET is not set"),
        ("command:echo no >&2; false", "exit status: 1"),
        ("file:home/clusters.json", "no JWT"),
        ("azure", "--oidc-audience"),
        (&token, "file:PATH"),
    ] {
        let said = run(&["--home", "none", "login", &url, "--oidc", source]);
        assert!(
            said.code != 0 && said.stderr.contains(expected) && !said.stderr.contains(&token),
            "{}",
            said.stderr
        );
    }
}

#[test]
fn an_expired_worker_waits_for_its_token_also_at_its_start() {
    let Some(world) = World::with_clock() else { return };
    let issuer = Issuer::start();
    let _manager = world.manager();
    issuer.rule(&world, "machines", &["--lifetime", "2m"]);
    world.write_secret("vm.jwt", &issuer.token(&json!({})));
    let first = worker(&world, "vm");
    first.ready(&world.path("vm"));
    assert_eq!(first.end(), 0);
    std::fs::remove_file(world.path("vm.jwt")).unwrap();
    world.advance_clock("3m");
    let second = worker(&world, "vm");
    second.wait_for_log("certificate expired");
    world.write_secret("vm.jwt", &issuer.token(&json!({})));
    second.ready(&world.path("vm"));
}
