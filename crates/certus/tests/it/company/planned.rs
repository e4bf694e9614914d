//! Planned work below a company: its programs refuse nobody, and the status says what is left.

use test_requirements::has_program;

use super::{CA, COMPLETE, answer, company_accepts_service, have_signed, state, step};
use crate::support::cluster::Group;
use crate::support::cluster::gateway::Gateway;
use crate::support::harness::{World, until};

#[test]
fn an_nginx_with_only_the_companys_root_refuses_nobody() {
    if !["openssl", "nginx", "curl"].into_iter().all(has_program) {
        return;
    }
    let group = Group::of(2, None, &[]);
    let world = &group.world;
    let first = have_signed(world, CA, "");
    world.write("ca.cnf", "[ca]\ndefault_ca=c\n[c]\ndatabase=index\ndefault_md=sha256\n");
    world.shell("touch index; openssl ca -config ca.cnf -cert company.pem -keyfile company.key -gencrl -crldays 9 -out company.crl").ok();
    let gateway = Gateway::of_company(&group);
    let accepts_new = |name: &str| {
        world.line(&format!("cert issue --cluster --role client {name}")).ok();
        gateway.require_accepted(name);
        world.line(&format!("cert revoke {name}")).ok();
    };
    let renewed = have_signed(world, CA, "");
    for (name, line) in [
        ("begun", "cluster root rotate --timeout 60s"),
        ("undone", "cluster root rotate --undo"),
        ("again", "cluster root rotate --timeout 60s"),
        ("alone", "manager remove m2 --yes"),
    ] {
        world.line(line).ok();
        accepts_new(name);
    }
    assert!(step(world, "company").is_some() && step(world, "revoke-signatures").is_none());
    let current = have_signed(world, CA, "");
    accepts_new("signed");
    world.line("cluster root rotate --finish").ok();
    until(
        "the rotation finishes",
        || step(world, "finish").is_none(),
        || world.line("cluster status").stdout,
    );
    accepts_new("finished");
    gateway.require_no_refusal();
    let left = step(world, "revoke-signatures").unwrap();
    assert!(left.contains(&first) && left.contains(&renewed) && !left.contains(&current), "{left}");
}

#[test]
fn no_rotation_begins_that_would_exceed_the_path_length() {
    if !has_program("openssl") {
        return;
    }
    let world = World::new();
    let _manager = world.manager();
    have_signed(&world, &CA.replace("pathlen:1", "pathlen:2"), "");
    world.line("cluster root rotate").ok();
    world.line("cluster root rotate --finish --force").ok();
    assert!(state(&world) == "through_former_root" && step(&world, "company").is_some());
    assert_eq!(step(&world, "revoke-signatures"), None);
    world.line("cluster root rotate --dry-run").failed(1, "CT-4128");
    world.line("cluster root rotate").failed(1, "CT-4128");
    assert!(company_accepts_service(&world, "a.example.org"));
    have_signed(&world, CA, "");
    assert!(step(&world, "revoke-signatures").is_some() && step(&world, "company-chains").is_some());
}

#[test]
fn reports_name_the_programs_that_a_new_signature_leaves_behind() {
    if !has_program("openssl") {
        return;
    }
    let mut world = World::new();
    world.set_variable("CERTUS_PASSPHRASE", "a long passphrase");
    let _manager = world.manager();
    have_signed(&world, CA, "-days 20");
    world.line("cert issue --cluster --role client ann --lifetime 30d").ok();
    world.line("cert issue --cluster --role client bob --lifetime 10d").ok();
    have_signed(&world, CA, "");
    assert!(step(&world, "company-chains").unwrap().contains("(ann)"));
    world.line("cert issue --cluster --role client ann --lifetime 30d --force").ok();
    assert_eq!(step(&world, "company-chains"), None);

    let begun = world.line("cluster root rotate").ok().stdout;
    assert!(begun.contains("1. root-files") && begun.contains("2. company"), "{begun}");
    world.line("cluster root take-offline root.key --data-dir m1").failed(1, "CT-4128");
    assert!(!world.path("root.key").exists());
    answer(&world, CA, "");
    let signed = world.line(&format!("{COMPLETE} --yes")).ok().stdout;
    assert!(signed.contains("only one of these roots: CN=prod root."), "{signed}");
    assert!(!signed.contains("--undo") && !signed.contains("Applications will not be affected"), "{signed}");
    assert!(
        !world
            .line("cluster root rotate --finish --force")
            .ok()
            .stdout
            .contains("keep working with the roots")
    );
}

#[test]
fn a_rotation_waits_for_the_company_beyond_the_former_signature() {
    let mut world = World::new();
    if !has_program("openssl") || !world.shift_clock(0) {
        return;
    }
    let manager = world.manager();
    have_signed(&world, CA, "-days 2");
    assert!(company_accepts_service(&world, "a.example.org"));
    world.line("cluster root rotate --overlap 1h").ok();
    assert!(
        world.line("cluster status").stdout.contains("new intermediate CAs exceed the previous path length")
    );
    manager.end();
    world.shift_clock(3 * 86_400);
    let _manager = world.start("m1", "manager start --accept-clock");
    assert_eq!(state(&world), "expired");
    world.line("cluster root rotate --finish").failed(1, "CT-4128");
    // If the clock was wrong, the former signature must fit this issuer again.
    world.line("cert issue --cluster --role server b.example.org -o .").ok();
    let chain = world
        .shell("openssl crl2pkcs7 -nocrl -certfile b.example.org.crt | openssl pkcs7 -print_certs -noout");
    assert!(!chain.ok().stdout.contains("prod root 2"));
}

#[test]
fn a_manager_that_missed_a_rotation_leaves_the_ended_root_while_the_next_one_waits() {
    if !has_program("openssl") {
        return;
    }
    let mut group = Group::of_three();
    let (absent, roomy) = (group.follower(), CA.replace("pathlen:1", "pathlen:2"));
    let address = group.place(&absent).address.clone();
    let is_accepted = |world: &World| {
        let issue =
            format!("cert issue --cluster --role server a.example.org -o . --force --manager {address}");
        world.line(&issue).code == 0 && super::company_accepts(world, "a.example.org.crt")
    };
    have_signed(&group.world, &roomy, "");
    until("its issuer signs", || is_accepted(&group.world), || group.logs());
    group.kill(&absent);
    group.world.line("cluster root rotate --timeout 5s");
    have_signed(&group.world, &roomy, "");
    group.world.line("cluster root rotate --finish --force --timeout 5s");
    group.world.line("cluster root rotate --timeout 5s");
    assert_eq!(state(&group.world), "awaited");
    group.start(&absent);
    until("its issuer is signed again", || is_accepted(&group.world), || group.logs());
}
