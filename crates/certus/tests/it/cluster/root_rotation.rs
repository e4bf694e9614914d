//! `certus cluster root rotate`: what an operator sees, and whether programs of others accept a node that has
//! the same certificate throughout.

use certus_pki::PrivateKey;
use certus_pki::key::Passphrase;
use test_requirements::has_program;

use crate::support::harness::{World, port, until};
use crate::support::recording_proxy::RecordingProxy;
use crate::support::verifiers::{GNUTLS, OPENSSL, all_accept, verifiers, worker};

/// Writes the roots of the cluster to `file`, and the one that is in none of the `known` files also to `new`.
fn save_roots(world: &World, file: &str, known: &[&str], new: &str) {
    world.run(&["cluster", "bundle", "--output", file]).ok();
    let read = |file: &str| std::fs::read_to_string(world.path(file)).unwrap();
    let known: String = known.iter().map(|file| read(file)).collect();
    let (roots, end) = (read(file), "-----END CERTIFICATE-----");
    let mut roots = roots.split_inclusive(end).filter(|root| root.contains(end));
    let found = roots.find(|root| !known.contains(root.trim()));
    world.write(new, &format!("{}\n", found.unwrap().trim_start()));
}

#[test]
fn the_root_that_a_fourth_rotation_leaves_behind_is_named() {
    let world = World::new();
    let _manager = world.manager();
    let rotate = |more: &[&str]| world.run(&[&["cluster", "root", "rotate"][..], more].concat()).ok().stdout;
    let old_roots =
        || world.run(&["cluster", "status", "--json"]).json()["root_rotation"]["old_files_roots"].clone();
    for _ in 0..3 {
        assert!(!rotate(&[]).contains("refuse the cluster"));
        rotate(&["--finish"]);
    }
    let before = old_roots();
    let first = format!("`{}`", before[2].as_str().unwrap());
    assert!(world.run(&["cluster", "status"]).stdout.contains(&first));
    let said = rotate(&[]);
    assert!(said.contains(&format!("only {first} refuse the cluster from now on")), "{said}");
    assert!(said.contains(&format!("only one of these roots: {}.", first.trim_matches('`'))), "{said}");
    assert!(!world.run(&["cluster", "status"]).stdout.contains(&first));

    world.token("undone", &[]);
    rotate(&["--undo"]);
    assert_eq!(old_roots(), before);
    // The chain still has the key of the undone root, but not as a root.
    let join = [
        "worker",
        "start",
        "--manager",
        &world.manager_address(),
        "--token-file",
        "undone",
        "--data-dir",
        "w",
    ];
    let refused = world.run(&join).failed(1, "CT-2101").stderr;
    let pin = &std::fs::read_to_string(world.path("undone")).unwrap()[32..64];
    assert_eq!(refused.matches(pin).count(), 1, "{refused}");
}

/// While the root is replaced, which is undone once, and replaced again.
#[test]
fn programs_with_an_old_or_the_new_root_accept_a_node_throughout() {
    let world = World::new();
    let (manager, at, verifiers) = (world.manager(), port(), verifiers(&world));
    let node = worker(&world, at);
    let accept = |files: &[&str]| all_accept(&world, &verifiers, at, files);
    let rotate = |more: &[&str]| {
        let said = world.run(&[&["cluster", "root", "rotate"][..], more].concat()).ok().stdout;
        assert!(said.contains("enforced  by 1 of 1"), "{said}");
        said
    };
    let chain = || std::fs::read_to_string(world.path("web-1/certs/worker-web-1/node.crt")).unwrap();
    let has = |count: usize| {
        let stored = || chain().matches("BEGIN").count() == count;
        until(&format!("a chain of {count} is stored"), stored, || node.log());
    };
    let leaf = || chain().split("-----END").next().unwrap().to_owned();
    let before = leaf();
    save_roots(&world, "first-bundle.pem", &[], "first.pem");
    accept(&["first.pem"]);
    world.token("early", &["--id", "web-2"]);

    let said = rotate(&[]);
    assert!(said.contains("prod root 2"), "{said}");
    save_roots(&world, "both.pem", &["first.pem"], "undone.pem");
    let status = world.run(&["cluster", "status"]).ok().stdout;
    assert!(status.contains("rotation") && status.contains("1 of 1 connected nodes"), "{status}");
    let pin = &status.split_once("certus://").unwrap().1.split_once('#').unwrap().1[..4];
    assert!(status.lines().any(|line| line.contains(pin) && line.contains("prod root 2")), "{status}");
    has(3);
    accept(&["first.pem", "undone.pem"]);
    // A token from before names the former root.
    let address = world.manager_address();
    let words = ["worker", "start", "--manager", &address, "--id", "web-2", "--data-dir", "web-2"];
    let late = world.daemon(&[&words[..], &["--token-file", "early"]].concat());
    late.ready(&world.path("web-2"));
    assert_eq!(late.end(), 0);
    world.run(&["cluster", "root", "rotate"]).failed(1, "CT-4126");

    rotate(&["--undo"]);
    has(2);
    accept(&["first.pem"]);

    rotate(&[]);
    save_roots(&world, "both-again.pem", &["first.pem"], "second.pem");
    rotate(&["--finish"]);
    world.run(&["cluster", "bundle", "--output", "one.pem"]).ok();
    let size = |file: &str| std::fs::read_to_string(world.path(file)).unwrap().matches("BEGIN").count();
    assert_eq!(["first-bundle.pem", "both.pem", "both-again.pem", "one.pem"].map(size), [1, 2, 2, 1]);
    accept(&["first.pem", "second.pem"]);

    // Two cross-certificates lead to the first root.
    rotate(&[]);
    save_roots(&world, "both-at-last.pem", &["first.pem", "second.pem"], "third.pem");
    has(4);
    accept(&["first.pem", "second.pem"]);
    // GnuTLS 3.7 compares its roots only with the subject and the issuer of the last certificate, so it does not find
    // the newest one below two cross-certificates. The manual names two files with which it does.
    let (gnutls, others): (Vec<_>, Vec<_>) =
        verifiers.iter().copied().partition(|one| one.name == GNUTLS.name);
    all_accept(&world, &others, at, &["third.pem"]);
    assert!(gnutls.iter().all(|one| !one.accepts(&world, at, "third.pem")), "remove this exception");
    let read = |file: &str| std::fs::read_to_string(world.path(file)).unwrap();
    let last = format!("-----BEGIN{}", chain().rsplit_once("-----BEGIN").unwrap().1);
    world.write("kept.pem", &(read("first.pem") + &read("third.pem")));
    world.write("completed.pem", &(read("third.pem") + &last));
    accept(&["kept.pem", "completed.pem"]);
    rotate(&["--finish"]);
    assert_eq!(leaf(), before, "the certificate is the same");

    // The operator follows too, and sees what happened.
    let audit = world.run(&["cluster", "audit"]).ok().stdout;
    assert!(audit.contains("root replaced") && audit.contains("root rotation finished"), "{audit}");
    world.run(&["cluster", "root", "rotate", "--compromised"]).failed(2, "CT-5101");
    let said = world.run(&["cluster", "root", "rotate", "--compromised", "--yes", "--json"]).ok().json();
    assert_eq!((&said["step"], &said["enforcement"]["enforced"]), (&"compromised".into(), &1.into()));
    let next = said["next"].to_string();
    assert!(
        next.contains("the attacker can present certificates that they accept: certus cluster bundle"),
        "{next}"
    );
    save_roots(&world, "last-bundle.pem", &["third.pem"], "last.pem");
    accept(&["last.pem"]);
    if has_program(OPENSSL.program) {
        assert!(!OPENSSL.accepts(&world, at, "third.pem"), "nothing leads from the stolen root");
    }
    assert_eq!((node.end(), manager.end()), (0, 0));
}

#[test]
fn a_key_in_a_file_signs_the_next_root_and_is_never_sent() {
    let world = World::new();
    let manager = world.manager();
    world.write("pass", "secret word\n");
    until(
        "an issuer is signed ahead",
        || world.path("m1/manager/issuer-next.crt").exists(),
        || manager.log(),
    );
    let offline =
        ["cluster", "root", "take-offline", "root.key", "--data-dir", "m1", "--passphrase-file", "pass"];
    world.run(&offline).ok();
    let key = std::fs::read_to_string(world.path("root.key")).unwrap();
    world.run(&["cluster", "root", "rotate"]).failed(1, "CT-4122");
    let proxy = RecordingProxy::start(&world);
    let rotate = ["cluster", "root", "rotate", "--root-key", "root.key", "--passphrase-file", "pass"];
    let said = world.run(&[&["--manager", &proxy.address], &rotate[..]].concat()).ok().stdout;
    assert!(said.contains("prod root 2"), "{said}");
    assert_eq!(std::fs::read_to_string(world.path("root.key")).unwrap(), key, "the key stays in its file");

    let received = proxy.received();
    let has = |part: &[u8]| received.windows(part.len()).any(|window| window == part);
    assert!(has(b"prod root 2"), "the certificate that the key signed was sent");
    let passphrase = Passphrase::new("secret word".to_owned());
    let plain = PrivateKey::from_pem_with(&key, Some(&passphrase)).ok().unwrap();
    let document = plain.to_pkcs8_der().ok().unwrap();
    // PKCS#8 of a P-256 key: the 32 bytes of the secret follow the tag and length 04 20.
    let at = document.windows(2).position(|pair| pair == [0x04, 0x20]).unwrap() + 2;
    assert!(!has(&document[at..at + 32]), "the key was sent");
    let plain = plain.to_pem().ok().unwrap();
    for line in key.lines().chain(plain.lines()).filter(|line| !line.starts_with('-')) {
        assert!(!has(line.as_bytes()), "a line of the key's file was sent");
    }
    assert!(!has(b"secret word"), "the passphrase was sent");
    // An undo would need that key.
    let said = world.run(&[&offline[..], &["--force"]].concat()).failed(1, "CT-4101").stderr;
    assert!(said.contains("the only key of the previous root"), "{said}");
    assert_eq!(std::fs::read_to_string(world.path("root.key")).unwrap(), key);
    world.run(&["cluster", "root", "rotate", "--finish"]).ok();
    assert_eq!(manager.end(), 0);
}
