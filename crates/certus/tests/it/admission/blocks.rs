//! `certus block`, and what a name or a rule's lifetime covers.

use serde_json::{Value, json};

use super::fixture::{Issuer, log_in};
use crate::support::approvals::login_url;
use crate::support::harness::{World, until};

fn texts(list: &Value, field: &str) -> Vec<String> {
    list.as_array().unwrap().iter().filter_map(|one| Some(one[field].as_str()?.to_owned())).collect()
}

#[test]
fn a_party_that_was_never_seen_is_blocked_until_the_block_is_removed() {
    let (world, issuer) = (World::new(), Issuer::start());
    let _manager = world.manager();
    let url = login_url(&world);
    issuer.rule(&world, "deploy", &["--grant", "read"]);
    let subject = format!("--issuer {} --subject repo:shop", issuer.url);
    for (run, party) in ["client/ci-0", "Ann@Example.org", &subject].into_iter().enumerate() {
        let try_login = || {
            let token = issuer.token(&json!({ "run_id": run, "email": "ann@example.ORG" }));
            log_in(&world, &url, &format!("job-{run}"), &token)
        };
        let blocks = || world.line("block list --json").ok().json()["blocks"].clone();
        world.line(&format!("block add {party} --dry-run")).ok();
        assert_eq!(blocks(), json!([]));
        world.line(&format!("block add {party} --message ticket-4711")).ok();
        assert_eq!(texts(&blocks(), "message"), ["ticket-4711"]);
        assert!(texts(&blocks(), "by")[0].starts_with("spiffe://prod/client/"));
        let refusal = try_login();
        let text = refusal.stdout + &refusal.stderr;
        assert!(text.contains("CT-2106") && text.contains("blocked") && !text.contains("4711"), "{text}");
        world.line(&format!("block remove {party}")).ok();
        assert!(world.line(&format!("block remove {party}")).stderr.contains("CT-2202"));
        try_login().ok();
    }
}

#[test]
fn an_operator_is_removed_by_her_address_and_only_an_admin_lets_her_back() {
    let (world, issuer) = (World::new(), Issuer::start());
    let _manager = world.manager();
    let url = login_url(&world);
    issuer.rule(&world, "staff", &["--grant", "operate"]);
    let token = |run: u32, name: &str, email: &str| {
        issuer.token(&json!({ "run_id": run, "sub": name, "email": email }))
    };
    log_in(&world, &url, "ann", &token(1, "ann", "ann@example.org")).ok();
    log_in(&world, &url, "bob", &token(2, "bob", "bob@example.org")).ok();
    world.line("cluster operators remove ann@example.org --yes").ok();
    assert_ne!(world.line("--home ann node list").code, 0);
    assert_ne!(log_in(&world, &url, "again", &token(3, "ann", "renamed@example.org")).code, 0);
    assert_ne!(world.line("--home bob block remove ann@example.org").code, 0);
    let node = world.line("node info ci-1 --json").ok().json();
    assert_eq!(texts(&node["blocks"], "address"), ["ann@example.org"]);
    world.line("block remove ann@example.org").ok();
    log_in(&world, &url, "again", &token(1, "ann", "ann@example.org")).ok();
}

#[test]
fn a_name_means_all_its_valid_certificates() {
    let world = World::new();
    let _manager = world.manager();
    let issue = |dir: &str| {
        world.line(&format!("cert issue --cluster --role client ann --output-dir {dir}")).ok();
        texts(&world.line(&format!("cert info {dir}/ann.crt --json")).ok().json()["certificates"], "serial")
            .remove(0)
    };
    let serials = ["laptop", "phone", "tablet"].map(issue);
    let shown = |line: &str| {
        let said = world.line(line).ok().stdout;
        serials.each_ref().map(|serial| said.contains(serial))
    };
    assert_eq!([shown("cert list --json"), shown("cert info ann --json")], [[true; 3]; 2]);
    world.line(&format!("cert revoke {}", serials[2])).ok();
    assert_eq!([shown("cert list --json"), shown("cert info ann --json")], [[true, true, false], [true; 3]]);
    assert_eq!(shown("cert revoke ann --yes --json"), [true, true, false]);
    assert_eq!(shown("cert list --json"), [false; 3]);
}

#[test]
fn the_certificate_of_a_program_ends_with_that_of_a_worker_by_a_rule() {
    let (world, issuer) = (World::new(), Issuer::start());
    let _manager = world.manager();
    issuer.rule(&world, "machines", &["--san", "db.internal", "--lifetime", "1h"]);
    world.write_secret("vm.jwt", &issuer.token(&json!({})));
    world.write(
        "vm.yaml",
        &format!("certificates: [{{names: [db.internal], dir: '{}'}}]", world.path("tls").display()),
    );
    let start = format!("worker start --manager {} --oidc file:vm.jwt --config vm.yaml", login_url(&world));
    let worker = world.start("vm", &start);
    until("the program has a certificate", || world.path("tls/tls.crt").exists(), || worker.log());
    let [own, program] = ["vm/certs/worker-ci-1/node.crt", "tls/tls.crt"].map(|file| {
        texts(&world.line(&format!("cert info {file} --json")).ok().json()["certificates"], "expires_at")
            .remove(0)
    });
    assert!(program <= own, "{program} {own}");
}
