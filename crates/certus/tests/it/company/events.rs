//! The company's signature through rotations, a compromise, a restore, its expiry and its removal.

use test_requirements::has_program;

use super::{CA, COMPLETE, answer, company_accepts, company_accepts_service, sign, state};
use crate::support::harness::{Daemon, World, answers, is_reached, open, port, until};
use crate::support::verifiers::{OPENSSL, all_accept, verifiers, worker};

/// Starts a worker that calls `web-1`. Returns the port of its peer entry.
pub(super) fn caller(world: &World, at: u16) -> (Daemon, u16) {
    let here = port();
    world.write(
        "app.yaml",
        &format!(
            "peers: [{{id: 'spiffe://prod/worker/web-1', transport: tcp, address: '127.0.0.1:{at}', listen: '127.0.0.1:{here}'}}]"
        ),
    );
    world.token("app.token", &[]);
    let line = format!(
        "worker start --manager {} --id app --token-file app.token --config app.yaml",
        world.manager_address()
    );
    (world.start("app", &line), here)
}

#[test]
fn the_companys_programs_accept_the_cluster_throughout_a_rotation() {
    if !has_program("openssl") {
        return;
    }
    let world = World::new();
    let (_manager, at, verifiers) = (world.manager(), port(), verifiers(&world));
    let (_worker, (_caller, here)) = (worker(&world, at), caller(&world, at));
    let mut live = open(here);
    assert!(answers(&mut live));
    let mut accepted = |step: &str, expected: &str| {
        assert_eq!(state(&world), expected);
        all_accept(&world, &verifiers, at, &["company.pem"]);
        assert!(
            company_accepts_service(&world, &format!("{step}.example.org")) && answers(&mut live),
            "{step}"
        );
    };
    world.token("old-pin", &[]);
    answer(&world, CA, "");
    world.line(COMPLETE).ok();
    accepted("signed", "signed");

    assert!(world.line("cluster root rotate").ok().stdout.contains("cluster root request"));
    accepted("begun", "awaited");
    world.line("cluster root rotate --undo").ok();
    world.line("cluster root rotate --overlap 1h").ok();
    world.line("cluster root rotate --finish").failed(1, "CT-4128");
    world.line(COMPLETE).failed(1, "CT-4127");
    answer(&world, CA, "");
    assert!(world.line(COMPLETE).failed(2, "CT-5101").stderr.contains("`CN=prod root`"));
    world.line("cluster root complete prod.crt --yes").ok();
    world.line("cluster root rotate --undo").failed(1, "CT-4126");
    world.line("cluster root rotate --finish --force").ok();
    accepted("finished", "signed");
    let _late = world.start(
        "late",
        &format!("worker start --manager {} --id late --token-file old-pin", world.manager_address()),
    );
    assert!(company_accepts(&world, "late/certs/worker-late/node.crt"));

    let serial = world.line("cluster status --json").json()["company"]["serial"].as_str().unwrap().to_owned();
    assert!(world.line("cluster root rotate --compromised --yes").ok().stdout.contains(&serial));
    assert!(state(&world) == "missing" && !OPENSSL.accepts(&world, at, "company.pem"));
    until("the nodes have renewed", || is_reached(here), String::new);
}

#[test]
fn the_company_cannot_make_a_node_or_a_manager() {
    if !has_program("openssl") || !has_program("curl") {
        return;
    }
    let world = World::new();
    let (_manager, at) = (world.manager(), port());
    let _worker = worker(&world, at);
    answer(&world, CA, "");
    world.line(COMPLETE).ok();
    world.shell("openssl req -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout x.key -out prod.csr -subj /CN=x").ok();
    sign(
        &world,
        "subjectAltName=URI:spiffe://prod/manager/x\nextendedKeyUsage=serverAuth,clientAuth\nkeyUsage=digitalSignature",
        "",
    );
    let said = world.shell(&format!(
        "curl -sS --noproxy '*' --cacert company.pem --cert prod.crt --key x.key https://localhost:{at}/"
    ));
    assert!(said.code != 0 && said.stderr.contains("unknown ca"), "{}", said.stderr);
    assert_eq!(world.line("cluster bundle").ok().stdout.matches("BEGIN").count(), 1);
}

#[test]
fn an_offline_root_is_signed_and_a_backup_keeps_the_signature_until_it_expires() {
    let mut world = World::new();
    if !has_program("openssl") || !world.shift_clock(0) {
        return;
    }
    world.set_variable("CERTUS_PASSPHRASE", "a long passphrase");
    world.write_secret("pass", "a long passphrase");
    let (manager, at) = (world.manager(), port());
    let (web, (app, here)) = (worker(&world, at), caller(&world, at));
    world.line("cluster root take-offline root.key --data-dir m1").ok();
    world.line("cluster root request -o prod.csr").failed(1, "CT-4122");
    world.line("cluster root request -o prod.csr --root-key root.key").ok();
    sign(&world, CA, "-days 2");
    world.line(COMPLETE).ok();
    assert!(world.line("doctor").stdout.contains("CT-4128"));
    world.line("cluster backup prod.backup --passphrase-file pass --data-dir m1").ok();

    // The stored chain of a restarted worker has the signature too.
    web.end();
    let start =
        |world: &World, id: &str| world.start(id, &format!("worker start --id {id} --config {id}.yaml"));
    let web = start(&world, "web-1");
    assert!(OPENSSL.accepts(&world, at, "company.pem"));
    web.end();
    manager.end();
    world.line("cluster restore prod.backup --passphrase-file pass --data-dir m2").ok();
    let manager = world.start("m2", "manager start");
    assert_eq!(state(&world), "signed");
    let web = start(&world, "web-1");
    until("the chain stays", || OPENSSL.accepts(&world, at, "company.pem"), || web.log());

    assert_eq!([web, app, manager].map(Daemon::end), [0; 3]);
    world.shift_clock(3 * 86_400);
    let _all =
        [world.start("m2", "manager start --accept-clock"), start(&world, "web-1"), start(&world, "app")];
    assert!(state(&world) == "expired" && is_reached(here));
    assert!(!OPENSSL.accepts(&world, at, "company.pem"), "the expired certificate is still presented");
}

#[test]
fn what_needs_a_new_issuer_waits_for_the_company_and_a_removed_signature_is_remembered() {
    if !has_program("openssl") {
        return;
    }
    let world = World::new();
    let _manager = world.manager();
    answer(&world, CA, "");
    let signed = world.line(&format!("{COMPLETE} --json")).ok().json();
    world.line("cluster root rotate").ok();
    for line in [
        "cluster set --issuer-lifetime 1500d --leaf-lifetime 480d",
        "cert issue --cluster --role client bob -o .",
        "token create --role manager --id m2",
    ] {
        world.line(line).failed(1, "CT-4128");
    }
    world.line("cluster root rotate --undo").ok();
    assert!(company_accepts_service(&world, "a.example.org"));
    assert!(world.line("cluster root remove-signature --yes --json").ok().stdout.contains("loses_root"));
    let serial = signed["company"]["serial"].as_str().unwrap();
    assert!(world.line("cluster root rotate --compromised --yes").ok().stdout.contains(serial));
}

#[test]
fn delivered_files_lose_an_expired_signature() {
    let mut world = World::new();
    if !has_program("openssl") || !world.shift_clock(0) {
        return;
    }
    let manager = world.manager();
    super::have_signed(&world, CA, "-days 2");
    world.token("token", &["--san", "a.example.org"]);
    world.write("a.yaml", "certificates: [{names: a.example.org, dir: tls}]");
    let line = "worker start --id a --config a.yaml";
    let worker =
        world.start("a", &format!("{line} --manager {} --token-file token", world.manager_address()));
    until("the company accepts the files", || company_accepts(&world, "tls/tls.crt"), || worker.log());
    assert_eq!([worker, manager].map(Daemon::end), [0; 2]);
    world.shift_clock(3 * 86_400);
    let (_manager, worker) = (world.start("m1", "manager start --accept-clock"), world.start("a", line));
    until("the chain is short", || world.shell("grep -c BEGIN tls/tls.crt").stdout == "2\n", || worker.log());
}
