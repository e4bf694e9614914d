//! `cert verify` and `cert check`: exit codes and output.

use certus_forge::{Ca, CaSpec, KeyType, LeafSpec};

use crate::support::harness::World;

#[test]
fn the_exit_codes_are_for_valid_invalid_and_usage_errors() {
    let world = World::new();
    world.run(&["tls", "init", "-o", "certs", "--hosts", "host-a=10.0.0.1"]).ok();
    world.run(&["tls", "init", "-o", "other", "--hosts", "host-a"]).ok();
    let verify = |options: &[&str]| {
        world.run(
            &[&["cert", "verify", "--ca", "certs/ca.crt"], options, &["certs/host-a/server.crt"]].concat(),
        )
    };
    let said = verify(&["--purpose", "server", "--name", "dns:host-a", "--name", "ip:10.0.0.1"]).ok();
    assert!(said.stdout.starts_with("valid   certs/host-a/server.crt"), "{}", said.stdout);
    verify(&["--purpose", "client"]).failed(1, "CT-1109");
    verify(&["--name", "dns:host-b"]).failed(1, "CT-1213");
    verify(&["--at", "2050-01-01"]).failed(1, "CT-1102");
    verify(&["--at", "2020-01-01T00:00:00Z"]).failed(1, "CT-1103");
    verify(&["--max-depth", "0"]).ok();
    verify(&["--at", "yesterday"]).failed(2, "CT-5101");
    verify(&["--name", "what is this"]).failed(2, "CT-5101");
    world.run(&["cert", "verify", "certs/host-a/server.crt"]).failed(2, "CT-5101");
    world.run(&["cert", "verify", "--ca", "nowhere", "certs/host-a/server.crt"]).failed(1, "CT-3101");
    let foreign = world.run(&["cert", "verify", "--ca", "other", "certs/host-a/server.crt"]);
    assert_eq!(foreign.code, 1, "{}", foreign.stderr);
    let text = std::fs::read_to_string(world.path("certs/host-a/server.crt")).unwrap();
    let piped = world.command(&["cert", "verify", "--ca", "certs", "-", "--json"]);
    assert_eq!(world.run_with(piped, &text).ok().json()["valid"], true);
}

#[test]
fn a_check_exits_with_3_and_lists_expiring_certificates() {
    let world = World::new();
    world.run(&["tls", "init", "-o", "certs", "--hosts", "host-a,host-b", "--days", "20"]).ok();
    let said = world.run(&["cert", "check", "--ca", "certs"]).failed_check();
    assert!(said.stdout.contains("host-a") && said.stdout.contains("3 of 4 certificates"), "{}", said.stdout);
    world.run(&["cert", "check", "--ca", "certs", "--days", "7"]).ok();
    world.run(&["cert", "check", "certs"]).failed_check();
    world.run(&["cert", "check", "certs/host-a/server.crt", "--within", "19d"]).ok();
    // Only the newest certificate of a file counts.
    let again = ["cert", "issue", "--role", "server", "host-a", "--ca", "certs", "--force", "--days", "90"];
    world.run(&again).ok();
    let said = world.run(&["cert", "check", "--ca", "certs", "--json"]).failed_check().json();
    assert_eq!(said["near"].as_array().unwrap().len(), 2, "{said}");
    // Revoked certificates are not reported.
    world.run(&["cert", "revoke", "host-b", "--ca", "certs"]).ok();
    let said = world.run(&["cert", "check", "--ca", "certs", "--json"]).failed_check().json();
    assert_eq!(said["near"][0]["name"], "certus-client");
}

/// Certificates revoked in a CA directory are invalid if that directory is trusted, with or without a list.
#[test]
fn revocations_of_a_ca_directory_are_used() {
    let world = World::new();
    world.run(&["tls", "init", "-o", "certs", "--hosts", "host-a,host-b"]).ok();
    let verify =
        |host: &str| world.run(&["cert", "verify", "--ca", "certs", &format!("certs/{host}/server.crt")]);
    verify("host-a").ok();
    world.run(&["cert", "revoke", "host-a", "--ca", "certs", "--reason", "key-compromise"]).ok();
    verify("host-a").failed(1, "CT-1105");
    verify("host-b").ok();
    // Another tool's directory has only the list. It counts even if it is overdue.
    world.run(&["ca", "crl", "--ca", "certs", "--lifetime", "1s"]).ok();
    std::fs::remove_file(world.path("certs/ca.ledger")).unwrap();
    verify("host-a").failed(1, "CT-1105");
    verify("host-b").ok();
}

#[test]
fn an_unusable_root_is_reported_and_the_others_work() {
    let world = World::new();
    world.run(&["tls", "init", "-o", "certs", "--hosts", "host-a"]).ok();
    let p521 = Ca::root_from(&CaSpec { key_type: KeyType::P521, ..CaSpec::named("P521 Root") }).pem;
    let roots = format!("{p521}{}", std::fs::read_to_string(world.path("certs/ca.crt")).unwrap());
    std::fs::write(world.path("roots.pem"), &roots).unwrap();
    let leaf = "certs/host-a/server.crt";
    let said = world.run(&["cert", "verify", "--ca", "roots.pem", leaf]).ok();
    assert!(said.stderr.contains("ignored an invalid root") && said.stderr.contains("CN=P521 Root"));
    let data = world.run(&["cert", "verify", "--ca", "roots.pem", leaf, "--json"]).ok();
    assert_eq!(data.stderr, "");
    assert_eq!(data.json()["unusable_roots"].as_array().unwrap().len(), 1);
    std::fs::write(world.path("roots.pem"), &p521).unwrap();
    world.run(&["cert", "verify", "--ca", "roots.pem", leaf]).failed(1, "CT-1202");
}

#[test]
fn the_systems_roots_are_trusted_on_request() {
    let world = World::new();
    world.run(&["tls", "init", "-o", "certs", "--hosts", "host-a"]).ok();
    let verify = |variable: &str, value: &str| {
        let mut command = world.command(&["cert", "verify", "--system", "certs/host-a/server.crt"]);
        command.env_remove("SSL_CERT_FILE").env_remove("SSL_CERT_DIR").env(variable, world.path(value));
        world.run_with(command, "")
    };
    verify("SSL_CERT_FILE", "certs/ca.crt").ok();
    std::fs::create_dir(world.path("trusted")).unwrap();
    std::fs::copy(world.path("certs/ca.crt"), world.path("trusted/0a1b2c3d.0")).unwrap();
    std::fs::write(world.path("trusted/README"), "nothing").unwrap();
    verify("SSL_CERT_DIR", "trusted").ok();
    world.run(&["tls", "init", "-o", "other", "--hosts", "host-a"]).ok();
    let said = verify("SSL_CERT_FILE", "other/ca.crt");
    assert_eq!(said.code, 1, "{}", said.stderr);
}

#[test]
fn a_chain_the_wrong_way_round_is_named() {
    let world = World::new();
    world.run(&["ca", "init", "--preset", "private", "-o", "pki", "--cn", "Example"]).ok();
    world.run(&["cert", "issue", "--role", "server", "web.example.com", "--ca", "pki", "-o", "web"]).ok();
    let text = std::fs::read_to_string(world.path("web/web.example.com.crt")).unwrap();
    let blocks: Vec<&str> = text.split_inclusive("-----END CERTIFICATE-----\n").collect();
    assert!(blocks.len() >= 2, "{text}");
    std::fs::write(world.path("reversed.pem"), blocks.iter().rev().copied().collect::<String>()).unwrap();
    world.run(&["cert", "verify", "--ca", "pki", "web/web.example.com.crt", "--strict"]).ok();
    let said = world.run(&["cert", "verify", "--ca", "pki", "reversed.pem"]);
    assert!(said.stderr.contains("CT-1111") && said.stderr.contains("in reverse order"), "{}", said.stderr);
    // An issuer on its own is what was asked about, and no server.
    std::fs::write(world.path("issuer.pem"), blocks[1]).unwrap();
    world.run(&["cert", "verify", "--ca", "pki", "issuer.pem"]).ok();
    world.run(&["cert", "verify", "--ca", "pki", "issuer.pem", "--purpose", "server"]).failed(1, "CT-1111");
}

#[test]
fn everything_that_certus_issues_passes_strict() {
    for (preset, key_type) in
        [("fleet", "ed25519"), ("mesh", "p384"), ("private", "rsa2048"), ("dev", "p256")]
    {
        let world = World::new();
        let run = |line: &str| world.run(&line.split(' ').collect::<Vec<_>>());
        run(&format!("ca init --preset {preset} -o pki --key-type {key_type} --exclude example.org")).ok();
        run("ca crl --ca pki --out all.crl").ok();
        for role in ["server", "client", "agent"] {
            let issue =
                format!("cert issue --role {role} {role} --ca pki --key-type {key_type} -o out --crl-url");
            assert_eq!(run(&format!("{issue} example.com/ca.crl")).code, 2);
            run(&format!("{issue} http://example.com/ca.crl")).ok();
            let file =
                if preset == "dev" { format!("out/{role}-cert.pem") } else { format!("out/{role}.crt") };
            run(&format!("cert verify {file} --ca pki --crl all.crl --strict")).ok();
        }
    }
}

#[test]
fn strict_refuses_what_causes_a_remark() {
    let world = World::new();
    let root = Ca::root("root");
    let leaf = root.leaf(&LeafSpec { dns: vec!["a..example.com".into()], ..LeafSpec::named("a") });
    std::fs::write(world.path("ca.crt"), &root.pem).unwrap();
    std::fs::write(world.path("a.der"), &leaf.der).unwrap();
    let accepted = world.run(&["cert", "verify", "a.der", "--ca", "ca.crt"]).ok();
    assert!(accepted.stdout.contains("RFC 5280 4.2.1.6"), "{}", accepted.stdout);
    world.run(&["cert", "verify", "a.der", "--ca", "ca.crt", "--strict"]).failed(1, "CT-1214");
}

#[test]
fn a_crl_with_a_distribution_point_counts_for_the_certificates_that_name_it() {
    if !test_requirements::has_program("openssl") {
        return;
    }
    let world = World::new();
    world.line("ca init --preset mesh -o pki").ok();
    for (name, url) in [("ann", "one"), ("bob", "one"), ("cyd", "two")] {
        world
            .line(&format!("cert issue --role agent {name} --ca pki -o . --crl-url http://ca.test/{url}"))
            .ok();
    }
    world.line("cert issue --role agent dan --ca pki -o .").ok();
    world.shell("touch index; echo 01 > number; cp pki/ca.crt root.pem").ok();
    for (point, accepted) in [
        ("fullname=URI:http://ca.test/one\nonlyuser=TRUE", &["ann"][..]),
        ("onlyuser=TRUE", &["ann", "cyd", "dan"]),
        ("onlyCA=TRUE", &[]),
        ("onlysomereasons=keyCompromise", &[]),
    ] {
        world.write("ca.cnf", &format!(
            "[ca]\ndefault_ca=d\n[d]\ndatabase=index\ncrlnumber=number\ncertificate=pki/ca.crt\nprivate_key=pki/ca.key\n\
             default_md=sha256\ndefault_crl_days=2\ncrl_extensions=list\n[list]\nissuingDistributionPoint=critical,@point\n[point]\n{point}\n"
        ));
        world
            .shell(
                "openssl ca -config ca.cnf -revoke bob.crt || true; openssl ca -config ca.cnf -gencrl -out list.crl",
            )
            .ok();
        for name in ["ann", "bob", "cyd", "dan"] {
            let ours = world.line(&format!("cert verify --ca root.pem --crl list.crl {name}.crt")).code == 0;
            let theirs = world
                .shell(&format!("openssl verify -crl_check -CRLfile list.crl -CAfile root.pem {name}.crt"))
                .code
                == 0;
            assert_eq!([ours, theirs], [accepted.contains(&name); 2], "{point}: {name}");
        }
    }
}
