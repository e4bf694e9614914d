//! The content of a file fits its name, and an output replaces no input.

use std::fs;

use test_requirements::has_program;

use crate::cert::issuance::run;
use crate::support::harness::World;
use crate::support::openssl::{agrees, asked};

fn mesh() -> World {
    let world = World::new();
    run(&world, "cert ca -o ca").ok();
    run(&world, "cert agent web --ca ca").ok();
    run(&world, "csr create --key ca/web.key --cn web --out web.csr").ok();
    world.write("p", "secret\n");
    world
}

#[test]
fn the_name_of_a_file_selects_its_format() {
    let world = mesh();
    let export = "cert export ca/web.crt --key ca/web.key";
    for (out, blocks) in
        [("a.pem", (1, 1)), ("a.crt", (1, 0)), ("A.KEY", (0, 1)), ("a.der", (0, 0)), ("a.p7b", (0, 0))]
    {
        let said = run(&world, &format!("{export} --out {out}")).ok();
        let text = String::from_utf8_lossy(&fs::read(world.path(out)).unwrap()).into_owned();
        assert_eq!(
            (text.matches("BEGIN CERT").count(), text.matches("BEGIN PRIVATE").count()),
            blocks,
            "{out}"
        );
        assert_eq!(said.stderr.contains("the key is not in the file"), blocks.1 == 0, "{out}");
    }
    assert!(
        run(&world, &format!("{export} --passphrase-file p --out a.store")).ok().stdout.contains("PKCS#12")
    );
    run(&world, "key create --out k.der").ok();
    run(&world, "csr create --key k.der --cn k --out r.der").ok();
    run(&world, "cert sign r.der --role client --ca ca --out c.der").ok();
    run(&world, "cert renew k --ca ca").ok();
    for file in ["a.der", "k.der", "r.der", "c.der"] {
        assert_eq!(fs::read(world.path(file)).unwrap()[0], 0x30, "{file}");
    }
    run(&world, "cert info c.der --key k.der").ok();
}

#[test]
fn a_content_that_contradicts_the_name_is_refused() {
    let world = mesh();
    for line in [
        "cert export ca/web.crt --key ca/web.key --passphrase-file p --format pkcs12 --out b.pem",
        "cert export ca/web.crt --format pem --out b.p12",
        "cert export ca/web.crt --der --out b.pem",
        "cert export ca/web.crt --der --out b.key",
        "cert export ca/web.crt --key ca/web.key --only key --out b.crt",
        "cert export ca/web.crt --key ca/web.key --only key --format pkcs7 --out b",
        "key create --out b.p12",
        "key create --out b.crt",
        "csr create --key ca/web.key --cn web --out b.key",
        "cert sign web.csr --role client --ca ca --out b.pfx",
        "ca sign-intermediate web.csr --ca ca --out b.p7b",
    ] {
        run(&world, line).failed(2, "CT-5101");
        assert!(!world.path(line.rsplit(' ').next().unwrap()).exists(), "{line}");
    }
}

#[test]
fn force_replaces_no_input_and_loses_no_key() {
    let world = mesh();
    run(&world, "cert export ca/web.crt --key ca/web.key --out both.pem").ok();
    for line in [
        "cert export both.pem --only certs --force --out both.pem",
        "cert export both.pem --only key --force --out both.pem",
        "csr create --key both.pem --cn web --force --out both.pem",
        "cert sign web.csr --role client --ca ca --force --out both.pem",
        "cert sign web.csr --role client --ca ca --force --out ca/ca.crt",
        "ca sign-intermediate web.csr --ca ca --force --out ca/ca.ledger",
        "key create --passphrase-file p --force --out p",
    ] {
        let out = world.path(line.rsplit(' ').next().unwrap());
        let before = fs::read(&out).unwrap();
        let said = run(&world, line);
        assert!(said.code == 1 && said.stderr.contains("is not replaced"), "{line}: {}", said.stderr);
        assert_eq!(fs::read(&out).unwrap(), before, "{line}");
    }
    run(&world, "cert export both.pem --ca ca/ca.crt --force --out both.pem").ok();
}

#[test]
fn a_trust_store_without_a_passphrase_is_read_without_one() {
    let world = mesh();
    run(&world, "cert export --trust ca/ca.crt --empty-passphrase --out t.p12").ok();
    run(&world, "cert export t.p12 --out back.pem").ok();
    assert_eq!(fs::read(world.path("back.pem")).unwrap(), fs::read(world.path("ca/ca.crt")).unwrap());
    if has_program("openssl") {
        assert!(agrees(&world, "pkcs12 -in t.p12 -passin pass:").contains("BEGIN CERTIFICATE"));
    }
    if has_program("java") && has_program("javac") {
        let source = "import javax.net.ssl.*; class T { public static void main(String[] a) throws Exception {
            var all = TrustManagerFactory.getInstance(\"PKIX\"); all.init((java.security.KeyStore) null);
            System.out.println(((X509TrustManager) all.getTrustManagers()[0]).getAcceptedIssuers().length); } }";
        world.write("T.java", source);
        let (_, said) = asked(&world, "java", &["-Djavax.net.ssl.trustStore=t.p12", "T.java"]);
        assert_eq!(said.lines().next(), Some("1"), "{said}");
    }
}
