//! New roots and issuers while a program does not reload, or its worker is off.

use std::fs;

use serde_json::{Value, json};

use crate::support::cluster::Group;
use crate::support::cluster::gateway::Gateway;
use crate::support::cluster::issuers::take_root_offline;
use crate::support::harness::{World, until};

/// Starts one manager and an nginx whose reload fails while the file `broken` exists, and does nothing while `deaf` does.
fn start() -> Option<(Group, Gateway)> {
    ["nginx", "curl"].into_iter().all(test_requirements::has_program).then(|| {
        let group = Group::of_one(&[]);
        let gateway = Gateway::start(&group, "test -e deaf && exit 0; test ! -e broken");
        (group, gateway)
    })
}

fn status(world: &World) -> Value {
    world.line("cluster status --json").json()
}

#[track_caller]
fn wait_for(world: &World, what: &str, holds: impl Fn(&Value) -> bool) {
    let look = || {
        std::thread::sleep(std::time::Duration::from_millis(200));
        holds(&status(world))
    };
    until(what, look, || format!("{:#}\n{}", status(world), world.everything_said()));
}

fn is_finished(status: &Value) -> bool {
    status["root_rotation"]["former_key_hash"].is_null()
}

#[test]
fn a_new_root_waits_for_a_failing_reload_across_a_restart() {
    let Some((mut group, gateway)) = start() else { return };
    let broken = group.world.write("broken", "");
    assert_eq!(group.world.line("cluster root rotate --timeout 2s --json").json()["held"], true);
    assert_eq!(group.world.line("cluster root rotate --finish --json").ok().json()["step"], "waiting");
    let forced = group.world.line("cluster root rotate --finish --force --dry-run").ok().stdout;
    assert!(forced.contains("an application on edge)"), "{forced}");
    group.kill("m1");
    group.start("m1");
    let world = &group.world;
    wait_for(world, "the worker is named", |status| {
        status["outstanding"]["lists_awaited"]["names"] == json!(["edge"])
            && status.to_string().contains("`then` failed")
    });
    world.line("cert issue --cluster --role client ann").ok();
    gateway.require_accepted("ann");
    assert_eq!(status(world)["root_rotation"]["held"], true);
    fs::remove_file(broken).unwrap();
    world.line("cert revoke ann").ok();
    wait_for(world, "the rotation finishes", is_finished);
    gateway.require_no_refusal();
}

#[test]
fn a_worker_that_is_off_is_named_and_holds_up_only_the_end_of_a_rotation() {
    let Some((group, mut gateway)) = start() else { return };
    let world = &group.world;
    gateway.edge.take().unwrap().end();
    let program = "edge.internal on edge in edge-tls";
    let plan = || world.line("cluster root rotate --dry-run").ok().stdout;
    until("a dry run names it", || plan().contains(&format!("the CRL of a new CA ({program})")), plan);
    let set = world.line("cluster set --key-type p384").ok();
    assert!(set.stderr.contains(program), "{}", set.stderr);
    let rotated = world.line("cluster root rotate --timeout 60s").ok().stdout;
    assert!(
        rotated.contains("signs from now on")
            && rotated.contains(&format!("the CRL of a new CA ({program})")),
        "{rotated}"
    );
    world.line("cluster root rotate --finish").ok();
    wait_for(world, "it alone is left", |status| {
        status["outstanding"]["finish_waits_for"]["names"] == json!([program])
    });

    // It comes back without the entry.
    let _edge = group.start_worker("edge", &[]);
    wait_for(world, "the rotation finishes", is_finished);
}

#[test]
fn a_rotation_does_not_finish_while_a_program_serves_its_former_certificate() {
    let Some((group, mut gateway)) = start() else { return };
    let world = &group.world;
    let deaf = world.write("deaf", "");
    world.line("cluster root rotate").ok();
    let is_left = |status: &Value| {
        status["outstanding"]["finish_waits_for"]["names"] == json!(["edge.internal on edge in edge-tls"])
    };
    wait_for(world, "the check fails", |status| {
        is_left(status) && status.to_string().contains("serves another")
    });
    let named = |options: &str, outcome: &str| {
        let plan = world.line(&format!("cluster root rotate {options} --dry-run --json")).ok().json();
        let mut effects = plan["effects"].as_array().unwrap().iter();
        effects
            .find(|one| one["subject"] == "program" && one["outcome"] == outcome)
            .map(|one| one["names"].clone())
    };
    for (options, outcome) in [("--finish", "below_former_root"), ("--finish --force", "distrusted")] {
        assert_eq!(named(options, outcome), Some(json!(["edge.internal on edge in edge-tls"])));
        assert_eq!(named(options, "unchanged"), Some(json!(["app.internal on app in app-tls"])));
    }
    gateway.edge.take().unwrap().end();
    assert_eq!(world.line("cluster root rotate --finish --json").ok().json()["step"], "waiting");
    assert!(is_left(&status(world)));
    fs::remove_file(deaf).unwrap();
    let _edge = group.start_worker("edge", &["--config", "edge.yaml"]);
    wait_for(world, "the rotation finishes", is_finished);
}

#[test]
fn a_removed_manager_leaves_a_list_that_outlives_its_certificates_by_hand() {
    if !test_requirements::has_program("openssl") {
        return;
    }
    let group = Group::of(2, None, &[]);
    let world = &group.world;
    let at = |id: &str, line: &str| world.line(&format!("--manager {} {line}", group.place(id).address)).ok();
    at("m2", "cert issue --cluster --role client bob");
    at("m2", "cluster crl");
    at("m2", "cert issue --cluster --role client ann --lifetime 365d");
    assert!(!at("m1", "manager remove m2 --yes").stdout.contains("replace each manually issued certificate"));
    world.write("all.crl", &at("m1", "cluster crl").stdout);
    world.write("ca.crt", &at("m1", "cluster bundle").stdout);
    let late = certus_node::system_clock()().secs() + 360 * 86_400;
    world.shell(&format!("openssl verify -attime {late} -crl_check_all -trusted ca.crt -CRLfile all.crl -untrusted ann.crt ann.crt")).ok();
    assert!(!at("m1", "cluster status").stdout.contains("manual renewal"));
}

#[test]
fn the_list_of_the_next_issuer_for_services_is_published_weeks_ahead() {
    let Some(world) = World::with_clock() else { return };
    let manager = world.manager();
    world.line("cluster set --leaf-lifetime 100d --operator-lifetime 100d --issuer-lifetime 360d").ok();
    let issuer_of = |name: &str| {
        world.line(&format!("cert issue --cluster --role client {name}")).ok();
        let chain = certus_pki::pem::decode(&fs::read_to_string(world.path(&format!("{name}.crt"))).unwrap())
            .unwrap();
        certus_pki::Certificate::from_der(&chain[1].der).unwrap().key_hash().to_string()
    };
    let first = issuer_of("ann");
    drop(manager);
    let later = |time: &str| {
        world.advance_clock(time);
        let manager = world.start("m1", "manager start --accept-clock");
        world.line("cluster operators create --data-dir m1").ok();
        manager
    };
    let manager = later("340d");
    assert_eq!(issuer_of("bob"), first);
    let lists = world.line("cluster crl --json").ok().stdout;
    drop(manager);
    let _manager = later("21d");
    let next = issuer_of("eve");
    assert!(next != first && lists.contains(&next), "{next}\n{lists}");
}

#[test]
fn the_removal_of_an_absent_manager_names_the_revocations_that_it_has_not_listed() {
    let mut group = Group::of_three();
    let [m1, m2] = ["m1", "m2"].map(|id| format!("--manager {}", group.place(id).address));
    take_root_offline(&group.world);
    let token = group.world.line("token create --role worker --id ann").ok().stdout;
    group.world.write_secret("ann.token", &token);
    assert_eq!(group.world.start("ann", &format!("worker start {m2} --token-file ann.token")).end(), 0);
    let issued = group.world.line("cert info ann --json").ok().json();
    let lists = || group.world.line(&format!("{m1} cluster crl --json")).stdout;
    until("its list is copied", || lists().contains("issuer m2"), lists);
    group.kill("m2");
    let revoke = || group.world.line(&format!("{m1} cert revoke ann"));
    until("it is revoked", || revoke().stdout.starts_with("revoked"), || group.logs());
    let plan = || group.world.line(&format!("{m1} manager remove m2 --dry-run")).stdout;
    let named =
        format!("has not added them to its CRL ({})", issued["certificates"][0]["serial"].as_str().unwrap());
    until("the dry run names it", || plan().contains(&named), plan);
}

#[test]
fn the_removal_of_a_manager_names_the_programs_of_a_worker_that_is_off() {
    if !["nginx", "curl"].into_iter().all(test_requirements::has_program) {
        return;
    }
    let group = Group::of(2, None, &[]);
    let mut gateway = Gateway::start(&group, "true");
    gateway.edge.take().unwrap().end();
    let plan = || group.world.line("manager remove m2 --dry-run").ok().stdout;
    until(
        "a dry run names it",
        || plan().contains("the CRL of a new CA (edge.internal on edge in edge-tls)"),
        plan,
    );
}

#[test]
fn an_operator_who_removes_the_only_manager_that_she_knows_reaches_the_next() {
    let group = Group::of(2, None, &[]);
    let world = &group.world;
    world.line("cluster operators create --data-dir m1 --id ann --home ann").ok();
    world.line("--home ann manager remove m1 --yes").ok();
    until(
        "m1 has stopped",
        || std::net::TcpStream::connect(&group.place("m1").address).is_err(),
        || group.logs(),
    );
    let list = || world.line("--home ann manager list");
    until("she reaches m2", || list().code == 0, || list().stderr);
}
