//! The manual's rules for jobs and machines, with tokens that have the claims of their issuers.

use certus_pki::Signer;
use certus_pki::jwt::{JwtKey, JwtKeys};
use serde_json::{Value, json};

use super::fixture::{Issuer, log_in, worker};
use crate::support::approvals::login_url;
use crate::support::harness::{World, rotate, until};
use crate::support::repository::repository;

/// Returns the command that adds the rule `name` in the manual, and its issuer.
pub(super) fn rule_line(name: &str) -> (String, String) {
    let page = ["docs/admission.md", "docs/cloud-machines.md", "docs/sso.md"]
        .map(|page| std::fs::read_to_string(repository().join(page)).unwrap())
        .concat()
        .replace("\n$ ", "\n")
        .replace("\\\n", "")
        .replace('\'', "");
    let line =
        page.lines().find(|line| line.starts_with(&format!("certus admit add {name} --issuer "))).unwrap();
    let words: Vec<&str> = line.split_whitespace().skip(1).collect();
    (words.join(" "), words[4].to_owned())
}

/// Adds a rule of the manual with fixed keys. Returns a function that signs tokens of its issuer.
fn add(world: &World, name: &str, options: &str) -> impl Fn(Value) -> String + use<> {
    let (issuer, (line, url)) = (Issuer::start(), rule_line(name));
    let key = JwtKey::new(issuer.state.lock().unwrap().key.public_key().clone());
    world.write("keys.json", &JwtKeys::new(vec![key]).to_jwks());
    world.line(format!("{line} --keys keys.json {options}").trim()).ok();
    move |mut claims| {
        claims["iss"] = url.clone().into();
        issuer.token(&claims)
    }
}

fn connected(world: &World, count: usize) -> Vec<String> {
    let ids = || {
        let list = world.line("node list --connected --json").ok().json();
        Vec::from_iter(
            list["nodes"]
                .as_array()
                .unwrap()
                .iter()
                .filter_map(|node| Some(node["identity"].as_str()?.split_once("/worker/")?.1.to_owned())),
        )
    };
    until("the workers are connected", || ids().len() == count, || world.everything_said());
    ids()
}

#[test]
fn parallel_jobs_and_repeated_runs_log_in_until_their_subject_is_blocked() {
    let world = World::new();
    let _manager = world.manager();
    let url = login_url(&world);
    for rule in ["deploy", "pipeline"] {
        let sign = add(&world, rule, "");
        let job = |number: usize, run: u32, sub: &str| {
            let claims = json!({ "sub": sub, "run_id": run, "job_id": number, "ref": "refs/heads/main", "project_id": "4711", "ref_protected": "true" });
            log_in(&world, &url, &format!("{rule}{number}"), &sign(claims))
        };
        let (branch, environment) =
            ("repo:acme/shop:ref:refs/heads/main", "repo:acme/shop:environment:production");
        for (number, (run, sub)) in
            [(7, branch), (7, branch), (7, environment), (8, branch)].into_iter().enumerate()
        {
            job(number, run, sub).ok();
        }
        let work = || {
            [0, 1, 2, 3].map(|number| world.line(&format!("--home {rule}{number} token create")).code == 0)
        };
        assert_eq!(work(), [true; 4]);
        world.line(&format!("block add --issuer {} --subject {branch}", rule_line(rule).1)).ok();
        assert_eq!(work(), [false, false, true, false]);
        assert_ne!(job(4, 9, branch).code, 0);
    }
}

#[test]
fn the_machines_of_one_service_account_or_role_join() {
    let world = World::new();
    let _manager = world.manager();
    let (google, aws) = (add(&world, "machines", ""), add(&world, "batch", ""));
    let named = |name| {
        google(json!({ "google": { "compute_engine": { "project_id": "shop", "instance_name": name } } }))
    };
    let in_role = || aws(json!({ "sub": "arn:aws:iam::123456789012:role/batch" }));
    let _all = [("a", named("web-x7k2")), ("b", named("web-9qpl")), ("c", in_role()), ("d", in_role())].map(
        |(name, token)| {
            world.write_secret(&format!("{name}.jwt"), &token);
            worker(&world, name)
        },
    );
    connected(&world, 4);
}

#[test]
fn i10_a_scale_set_joins_with_one_token_keeps_its_ids_and_obeys_a_block() {
    let Some(world) = World::with_clock() else { return };
    let _manager = world.manager();
    let token = add(&world, "web", "--lifetime 3m")(json!({ "aud": "api://certus", "oid": "PRINCIPAL" }));
    let start = |name: &str| {
        world.write_secret(&format!("{name}.jwt"), &token);
        worker(&world, name)
    };
    let first = start("a");
    let own = connected(&world, 1).remove(0);
    let second = start("b");
    let both = connected(&world, 2);
    assert_eq!(second.end(), 0);
    world.advance_clock("4m");
    let second = start("b");
    second.ready(&world.path("b"));
    first.ready(&world.path("a"));
    assert_eq!(connected(&world, 2), both);

    let other = both.iter().find(|id| **id != own).unwrap();
    let removed = world.line(&format!("node remove {other} --yes")).ok().stdout;
    assert!(removed.contains("worker/web_*"), "{removed}");
    assert_ne!(second.ended(), 0);
    world.line(&format!("token create --id {other} --replace")).ok();
    start("emptied").wait_for_log("is blocked");
    assert_eq!(world.line("admit test a.jwt").code, 3);
    rotate(&world, &first, &own);
    world.line(&format!("block remove worker/{other}")).ok();
    let _third = start("c");
    connected(&world, 2);
}
