//! The sections `admit`, `workloads` and `settings` of a cluster's file.

use std::fs;

use serde_json::{Value, json};

use super::services::json;
use crate::support::approvals::login_url;
use crate::support::cluster::Group;
use crate::support::harness::{Said, until};

const CI: &str = "ci: {issuer: ci, keys: issuer.json, claim: {sub: job}, grant: admin}";
const VMS: &str = "vms: {issuer: ci, keys: issuer.json, claim_any: {sub: [a, b]}, member_of: api}";

fn cluster() -> Group {
    let group = Group::of_one(&[]);
    group.world.line("key create --output issuer.key").ok();
    group.world.write("issuer.json", &group.world.line("jwt keys issuer.key").ok().stdout);
    group
}

fn apply(group: &Group, file: &str, options: &str) -> Said {
    group.world.write("cluster.yaml", file);
    group.world.line(format!("apply cluster.yaml {options}").trim_end())
}

fn names(group: &Group, list: &str, key: &str) -> Value {
    json(group, list)["rules"].as_array().unwrap().iter().map(|rule| rule[key].clone()).collect()
}

#[test]
fn all_sections_change_together_or_not_at_all() {
    let group = cluster();
    let world = &group.world;
    let file = |lifetime: &str| {
        let vms = VMS.replace("member_of", &format!("lifetime: {lifetime}, member_of"));
        format!(
            "access: [{{to: pay, from: service:api}}]\nadmit: {{{CI}, {vms}}}\nworkloads: {{db: [db-*, web-1]}}\nsettings: {{leaf_lifetime: 7d, forget_after: 60d}}"
        )
    };
    let before = world.line("apply --export").ok().stdout;
    // The rule's lifetime fits the present settings, but not those of the file.
    let refused = apply(&group, &file("8d"), "");
    assert!(refused.code != 0 && refused.stderr.contains("vms"), "{}", refused.stderr);
    let planned = apply(&group, &file("2d"), "--dry-run");
    assert!(
        planned.code == 3 && planned.stdout.contains("~ settings leaf_lifetime: 90d -> 7d"),
        "{}",
        planned.stdout
    );
    assert_eq!(world.line("apply --export").ok().stdout, before);

    apply(&group, &file("2d"), "").ok();
    assert_eq!(json(&group, "cluster set")["settings"]["leaf_lifetime_secs"], 7 * 86_400);
    assert_eq!(
        json(&group, "cluster audit --event workload_allowed")["entries"].as_array().map(Vec::len),
        Some(1)
    );
    let export = world.line("apply --export").ok().stdout;
    for same in [file("2d"), export.clone(), world.line("apply --export --json").ok().stdout] {
        assert_eq!(apply(&group, &same, "--json").ok().json()["differs"], false, "{same}");
    }
    // A section that the file lacks stays, and one that shrinks needs a confirmation.
    apply(&group, "workloads: {}", "").failed(2, "CT-5101");
    apply(&group, "workloads: {}", "--yes").ok();
    assert_eq!(names(&group, "admit list", "name").as_array().map(Vec::len), Some(2));
    assert_eq!(json(&group, "access list")["access"][0]["from"], "service:api");
    apply(&group, &export, "").ok();
    assert_eq!(world.line("apply --export").ok().stdout, export);
}

#[test]
fn a_pipeline_can_narrow_its_own_rule_and_a_reader_can_plan() {
    let group = cluster();
    let world = &group.world;
    let reader = "pr: {issuer: ci, keys: issuer.json, claim: sub=pr, grant: read}";
    apply(&group, &format!("admit: {{{CI}, {reader}}}"), "").ok();
    for subject in ["job", "pr"] {
        world.line(&format!("jwt create --key issuer.key --issuer ci --subject {subject} --audience spiffe://prod --output {subject}.jwt")).ok();
        world.line(&format!("--home {subject} login {} --oidc file:{subject}.jwt", login_url(world))).ok();
    }
    world.write("next.yaml", &format!("admit: {{{}, {reader}, {VMS}}}", CI.replace("admin", "operate")));
    let planned = world.line("--home pr apply next.yaml --dry-run");
    assert!(
        planned.code == 3 && planned.stdout.contains("~ admit ci: {grant: admin} -> {grant: operate}"),
        "{}{}",
        planned.stdout,
        planned.stderr
    );
    world.line("--home pr apply next.yaml").failed(1, "CT-2201");
    world.line("--home job apply next.yaml").ok();
    world.line("apply next.yaml --dry-run").ok();
}

#[test]
fn i10_no_file_undoes_a_revocation_or_a_suspension_even_after_a_restore() {
    let mut group = cluster();
    let _witness = group.worker("web-1");
    let file = format!("admit: {{{VMS}}}\nworkloads: {{db: db-1, shop: web-1}}");
    let skipped = |group: &Group| {
        let said = apply(group, &file, "--json");
        assert_eq!(said.code, 3, "{}{}", said.stdout, said.stderr);
        said.json()["skipped"].as_array().unwrap().len()
    };
    group.world.write_secret("pass", "correct horse\n");
    group.world.line("cluster backup b --data-dir m1 --passphrase-file pass").ok();
    apply(&group, &file, "").ok();
    // Without --revoke, the removal is only a difference from the file.
    group.world.line("admit remove vms").ok();
    apply(&group, &file, "").ok();
    group.world.line("admit remove vms --revoke").ok();
    group.world.line("workload forbid db --wait").ok();
    assert_eq!(skipped(&group), 2);

    group.kill("m1");
    fs::remove_dir_all(group.world.path("m1")).unwrap();
    group.world.line("cluster restore b --data-dir m1 --passphrase-file pass").ok();
    group.start("m1");
    assert_eq!(skipped(&group), 3);
    let info = || json(&group, "node info web-1");
    until(
        "the worker has returned its journal",
        || info()["enforces_revision"].is_u64(),
        || info().to_string(),
    );
    group.world.line("approve --restored --yes").ok();
    assert_eq!(skipped(&group), 2);
    assert_eq!(
        (names(&group, "admit list", "name"), names(&group, "workload list", "on")),
        (json!([]), json!(["web-1"]))
    );

    let world = &group.world;
    world.line("--home eve cluster operators create --data-dir m1 --id eve").ok();
    world.line("--home eve admit add vms --issuer ci --keys issuer.json --claim sub=eve").ok();
    world.line("--home eve workload allow db --on db-1").ok();
    world.line("cert revoke client/eve --reason key-compromise").ok();
    assert_eq!(skipped(&group), 2);
    assert!(names(&group, "admit list", "suspended_at")[0].is_string());
    // Only `admit remove --revoke` would end the attacker's workers too.
    assert_eq!(apply(&group, "admit: {}", "--yes").code, 3);
    assert_eq!(names(&group, "admit list", "name"), json!(["vms"]));
}

#[test]
fn no_file_brings_back_replaced_keys_or_drops_a_claim_unasked() {
    let group = cluster();
    let (world, file) = (&group.world, format!("admit: {{{CI}}}"));
    apply(&group, &file.replace("sub: job", "sub: job, ref: main"), "").ok();
    apply(&group, &file, "").failed(2, "CT-5101");
    apply(&group, &file, "--yes").ok();

    world.line("key create --output next.key").ok();
    world.write("next.json", &world.line("jwt keys next.key").ok().stdout);
    world.line("admit add ci --replace --issuer ci --keys next.json --grant admin").ok();
    world.write("both.json", &world.line("jwt keys next.key issuer.key").ok().stdout);
    let renamed =
        format!("admit: {{{}, {}}}", CI.replace("issuer.json", "next.json"), CI.replacen("ci", "new", 1));
    for old in [file.clone(), file.replace("issuer.json", "both.json"), renamed] {
        let said = apply(&group, &old, "");
        assert!(said.code == 3 && said.stdout.contains("again that was taken out"), "{}", said.stdout);
    }
    // The file can always take a key out.
    world.line("admit add ci --replace --issuer ci --keys both.json --grant admin").ok();
    apply(&group, &file.replace("issuer.json", "next.json"), "").ok();
    assert_eq!(
        apply(&group, &file.replace("issuer.json", "next.json"), "--json").ok().json()["differs"],
        false
    );
}
