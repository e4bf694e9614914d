//! `cert export`: other programs read each format, and it can be converted back.

use std::fs;

use test_requirements::has_program;

use crate::support::harness::World;
use crate::support::openssl::{agrees, mode};

fn fleet(key_type: &str) -> World {
    let world = World::new();
    let hosts = ["--hosts", "host-a,host-b", "--key-type", key_type];
    world.run(&[&["tls", "init", "-o", "certs"], &hosts[..]].concat()).ok();
    world.write("p", "secret\n");
    world
}

const LEAF: &str = "certs/host-a/server.crt";
const KEY: &str = "certs/host-a/server.key";

#[test]
fn openssl_opens_containers_of_both_strengths_and_with_an_empty_passphrase() {
    if !has_program("openssl") {
        return;
    }
    let world = fleet("p256");
    for (options, passphrase, encryption) in [
        (&["--passphrase-file", "p"][..], "secret", "AES-256-CBC"),
        (
            &["--passphrase-file", "p", "--legacy", "--alias", "my laptop"],
            "secret",
            "pbeWithSHA1And3-KeyTripleDES-CBC",
        ),
        (&["--empty-passphrase"], "", "AES-256-CBC"),
    ] {
        let words =
            ["cert", "export", LEAF, "--key", KEY, "--ca", "certs/ca.crt", "--out", "a.p12", "--force"];
        world.run(&[&words[..], options].concat()).ok();
        let said = agrees(&world, &format!("pkcs12 -in a.p12 -info -nodes -passin pass:{passphrase}"));
        assert!(said.contains(encryption) && said.contains("BEGIN PRIVATE KEY"), "{said}");
        // The chain may contain the root already.
        let subjects = said.matches("subject=").count();
        assert_eq!(subjects, 2, "{said}");
        let name =
            if options.contains(&"--alias") { "friendlyName: my laptop" } else { "friendlyName: host-a" };
        assert!(said.contains(name), "{said}");
        assert_eq!(mode(&world.path("a.p12")), 0o600);
    }
}

#[test]
fn keys_are_written_in_the_requested_encoding() {
    if !has_program("openssl") {
        return;
    }
    for (key_type, form, label, other) in [
        ("p256", "sec1", "-----BEGIN EC PRIVATE KEY-----", "pkcs1"),
        ("rsa2048", "pkcs1", "-----BEGIN RSA PRIVATE KEY-----", "sec1"),
    ] {
        let world = fleet(key_type);
        let export = |options: &[&str]| {
            let words = ["cert", "export", LEAF, "--key", KEY, "--out", "out", "--force", "--only", "key"];
            world.run(&[&words[..], options].concat())
        };
        let public = agrees(&world, &format!("pkey -in {KEY} -pubout"));
        export(&["--format", "pem", "--key-form", form]).ok();
        assert!(fs::read_to_string(world.path("out")).unwrap().starts_with(label));
        assert_eq!(agrees(&world, "pkey -in out -pubout"), public);
        assert_eq!(mode(&world.path("out")), 0o600);
        export(&["--format", "der", "--key-form", form]).ok();
        assert_eq!(agrees(&world, "pkey -inform DER -in out -pubout"), public);
        export(&["--format", "pem", "--passphrase-file", "p"]).ok();
        assert_eq!(agrees(&world, "pkey -in out -passin pass:secret -pubout"), public);
        export(&["--format", "pem", "--key-form", other]).failed(1, "CT-1202");
        export(&["--format", "pem", "--key-form", form, "--passphrase-file", "p"]).failed(2, "CT-5101");
    }
}

#[test]
fn certificates_are_exported_as_pkcs7_and_pem() {
    if !has_program("openssl") {
        return;
    }
    let world = fleet("ed25519");
    world.run(&["cert", "export", LEAF, "--ca", "certs/ca.crt", "--format", "pkcs7", "--out", "a.p7b"]).ok();
    let said = agrees(&world, "pkcs7 -inform DER -in a.p7b -print_certs -noout");
    assert!(said.contains("CN = host-a") && said.matches("subject=").count() == 2, "{said}");
    assert_eq!(mode(&world.path("a.p7b")), 0o644);
    world.run(&["cert", "export", LEAF, "--key", KEY, "--format", "pem", "--out", "a.pem"]).ok();
    let text = fs::read_to_string(world.path("a.pem")).unwrap();
    assert!(text.starts_with("-----BEGIN CERTIFICATE-----") && text.contains("-----BEGIN PRIVATE KEY-----"));
    // Now the file contains its key.
    world.run(&["cert", "export", "a.pem", "--passphrase-file", "p", "--out", "a.p12"]).ok();
    agrees(&world, "pkcs12 -in a.p12 -noout -passin pass:secret");
    world.run(&["cert", "export", LEAF, "--passphrase-file", "p", "--out", "b.p12"]).failed(2, "CT-5101");
    world.run(&["cert", "export", LEAF, "--key", KEY, "--out", "b.p12"]).failed(2, "CT-5101");
}

#[test]
fn containers_are_converted_back() {
    if !has_program("openssl") {
        return;
    }
    let world = fleet("rsa2048");
    let public = agrees(&world, &format!("pkey -in {KEY} -pubout"));
    let chain = "-inkey certs/host-a/server.key -in certs/host-a/server.crt -certfile certs/ca.crt";
    agrees(&world, &format!("pkcs12 -export {chain} -passout pass:secret -out a.p12"));
    agrees(&world, &format!("pkcs12 -export {chain} -passout pass: -out empty.p12"));
    agrees(&world, "crl2pkcs7 -nocrl -certfile certs/host-a/server.crt -certfile certs/ca.crt -out a.p7b");
    world.write("nothing", "");
    let by_file = |file| ["--key-passphrase-file", file];
    for (file, options) in
        [("a.p12", &by_file("p")[..]), ("empty.p12", &[]), ("empty.p12", &by_file("nothing"))]
    {
        let words = ["cert", "export", file, "--format", "pem", "--out", "a.pem", "--force"];
        world.run(&[&words[..], options].concat()).ok();
        assert_eq!(agrees(&world, "pkey -in a.pem -pubout"), public, "{file}");
        let info = world.run(&["cert", "info", "a.pem", "--json"]).ok().json();
        assert_eq!(info["certificates"].as_array().unwrap().len(), 2, "{file}");
        assert_eq!(
            (&info["certificates"][0]["subject"], &info["keys"][0]["fits"][0]),
            (&"CN=host-a".into(), &"CN=host-a".into())
        );
        let only = ["--only", "key", "--key-form", "pkcs1"];
        world.run(&[&words[..], options, &only].concat()).ok();
        assert!(
            fs::read_to_string(world.path("a.pem")).unwrap().starts_with("-----BEGIN RSA PRIVATE KEY-----")
        );
    }
    let said =
        world.run(&["cert", "export", "a.p12", "--format", "pem", "--out", "b.pem"]).failed(1, "CT-1208");
    assert!(said.stderr.contains("--key-passphrase-file"), "{}", said.stderr);
    world.run(&["cert", "export", "a.p7b", "--format", "pem", "--out", "b.pem"]).ok();
    let text = fs::read_to_string(world.path("b.pem")).unwrap();
    assert_eq!((text.matches("BEGIN CERTIFICATE").count(), text.matches("KEY").count()), (2, 0));
    // A container is converted to the other strength.
    let again = ["cert", "export", "a.p12", "--passphrase-file", "p", "--legacy", "--out", "old.p12"];
    world.run(&again).ok();
    let said = agrees(&world, "pkcs12 -in old.p12 -info -nokeys -passin pass:secret");
    assert!(said.contains("pbeWithSHA1And3-KeyTripleDES-CBC"), "{said}");
}

#[test]
fn a_chain_in_the_wrong_order_is_reported() {
    let world = fleet("p256");
    let read = |name: &str| fs::read_to_string(world.path(name)).unwrap();
    let leaf = read(LEAF);
    let end = leaf.find("-----END CERTIFICATE-----\n").unwrap() + "-----END CERTIFICATE-----\n".len();
    world.write("reversed.pem", &(read("certs/ca.crt") + &leaf[..end]));
    let words = ["cert", "export", "reversed.pem", "--key", KEY, "--passphrase-file", "p", "--out", "a.p12"];
    let said = world.run(&words).failed(1, "CT-1201").stderr;
    assert!(
        said.contains("certificate 2 of the file, CN=host-a") && said.contains("reorder the file"),
        "{said}"
    );
    let said = world.run(&["cert", "export", "reversed.pem", "--der", "--out", "a.der"]).ok().stderr;
    assert!(said.contains("only the first certificate was written") && said.contains("CN=host-a"), "{said}");
}

#[test]
fn an_option_without_an_effect_is_refused() {
    let world = World::new();
    world.line("ca init -o pki").ok();
    world.line("cert issue --role server web --ca pki -o .").ok();
    world.write_secret("pass", "a passphrase for this test");
    for options in [
        "--key web.key --only key --passphrase-file pass --output out.der",
        "--ca pki/ca.crt --output out.der",
        "--legacy --output out.pem",
    ] {
        world.line(&format!("cert export web.crt {options}")).failed(2, "CT-5101");
    }
    assert!(!world.path("out.der").exists() && !world.path("out.pem").exists());
}
