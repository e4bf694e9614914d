//! `certus ca import` reads the mounts of a server.

use serde_json::Value;
use test_requirements::has_program;

use super::Bao;
use crate::support::harness::World;

#[test]
fn a_root_and_its_intermediate_are_imported_and_sign_the_next_issuer() {
    if !has_program("bao") {
        return;
    }
    let world = World::new();
    let bao = Bao::start(&world);
    bao.pki();
    bao.run(&["secrets", "enable", "-path=issuing", "pki"]);
    let sign_ca = |request: &str, file: &str| {
        let request = format!("csr=@{request}");
        let words = [
            "write",
            "-field=certificate",
            "pki/root/sign-intermediate",
            &request,
            "format=pem_bundle",
            "ttl=600h",
        ];
        world.write(file, &bao.run(&[&words[..], &["use_csr_values=true"]].concat()));
    };
    let generate = [
        "write",
        "-field=csr",
        "issuing/intermediate/generate/internal",
        "common_name=issuing",
        "key_type=ec",
    ];
    world.write("csr", &bao.run(&generate));
    sign_ca("csr", "issuing.crt");
    bao.run(&["write", "issuing/intermediate/set-signed", "certificate=@issuing.crt"]);
    bao.run(&["write", "issuing/roles/web", "allow_any_name=true", "key_type=ec", "ttl=1h"]);
    let issue = |name: &str| {
        bao.run(&["write", "-field=serial_number", "issuing/issue/web", &format!("common_name={name}")])
    };
    let serials = ["a.internal", "b.internal", "c.internal"].map(issue);
    let revoke = |serial: &str| bao.run(&["write", "issuing/revoke", &format!("serial_number={serial}")]);
    revoke(&serials[1]);

    let import = |path: &str, token: &str| {
        let url = format!("https://127.0.0.1:{}{path}", bao.port);
        let mut command = world.command(&["ca", "import", &url, "-o", "pki", "--json"]);
        command.env("VAULT_TOKEN", token).env("VAULT_CACERT", "bao/vault-ca.pem");
        world.run_with(command, "")
    };
    let refused = import("/issuing", "wrong");
    assert!(
        refused.code == 1 && refused.stderr.contains("403") && !world.path("pki").exists(),
        "{}",
        refused.stderr
    );
    let figures = |report: Value| {
        ["certificates", "new_certificates", "new_revoked"].map(|field| report[field].as_u64())
    };
    assert_eq!(figures(import("", "root").ok().json()), [3, 3, 1].map(Some));
    revoke(&serials[2]);
    assert_eq!(figures(import("/v1/issuing", "root").ok().json()), [3, 0, 1].map(Some));

    world.run(&["ca", "request", "--output-dir", "pki", "--cn", "next"]).ok();
    sign_ca("pki/intermediate-2.csr", "next.crt");
    world.run(&["ca", "complete", "next.crt", "--output-dir", "pki"]).ok();
    world.run(&["cert", "issue", "--role", "server", "d.internal", "--ca", "pki"]).ok();
    world.run(&["ca", "crl", "--ca", "pki", "--out", "all.crl"]).ok();
    let is_valid =
        |file: &str| world.run(&["cert", "verify", file, "--ca", "bare.crt", "--crl", "all.crl"]).code == 0;
    std::fs::copy(world.path("pki/ca.crt"), world.path("bare.crt")).unwrap();
    let files = ["a", "b", "c"].map(|name| format!("pki/imported/{name}.internal.crt"));
    assert_eq!(files.map(|file| is_valid(&file)), [true, false, false]);
    assert!(is_valid("pki/server/d.internal.crt"));
}

/// The root is in `pki`, and the intermediate in `pki_int`, which has revoked all its certificates but the first.
fn with_two_mounts(world: &World, count: usize) -> Bao<'_> {
    let bao = Bao::start(world);
    bao.pki();
    let run = |line: &str| bao.run(&line.split(' ').collect::<Vec<_>>());
    run("secrets enable -path=pki_int pki");
    world.write(
        "csr",
        &run("write -field=csr pki_int/intermediate/generate/internal common_name=Staff key_type=ec"),
    );
    world.write(
        "int.crt",
        &run("write -field=certificate pki/root/sign-intermediate csr=@csr ttl=600h format=pem_bundle"),
    );
    run("write pki_int/intermediate/set-signed certificate=@int.crt");
    run("write pki_int/roles/web allow_any_name=true key_type=ec ttl=1h");
    // The list then lacks new revocations.
    run("write pki_int/config/crl auto_rebuild=true");
    for number in 0..count {
        let serial =
            run(&format!("write -field=serial_number pki_int/issue/web common_name=h{number}.internal"));
        if number > 0 {
            run(&format!("write pki_int/revoke serial_number={serial}"));
        }
    }
    bao
}

#[test]
fn the_mounts_of_all_cas_are_read_to_their_end_or_the_import_stops() {
    if !has_program("bao") {
        return;
    }
    let world = World::new();
    let bao = with_two_mounts(&world, 8);
    let import = |mount: &str, rules: &[(&str, &str)]| {
        let policy: String = rules
            .iter()
            .map(|(path, more)| format!("path \"{path}\" {{\ncapabilities = [\"list\"]\n{more}\n}}\n"))
            .collect();
        world.write("policy.hcl", &policy);
        bao.run(&["policy", "write", "import", "policy.hcl"]);
        let url = format!("https://127.0.0.1:{}/{mount}", bao.port);
        let mut command = world.command(&["ca", "import", &url, "-o", "pki", "--json", "--dry-run"]);
        command.env("VAULT_TOKEN", bao.run(&["token", "create", "-policy=import", "-field=token"]));
        command.env("VAULT_CACERT", "bao/vault-ca.pem");
        world.run_with(command, "")
    };
    for mount in ["pki", "pki_int"] {
        for limit in ["", "pagination_limit = 1", "pagination_limit = 3\nrequired_parameters = [\"limit\"]"] {
            let report = import(mount, &[("pki/certs", limit), ("pki_int/certs", limit)]).ok().json();
            assert_eq!([&report["certificates"], &report["revoked"]], [8, 7], "{mount} {limit}");
        }
    }
    for (mount, rules, why) in [
        ("pki", &[("pki/certs", "")][..], "CN=Staff"),
        ("pki", &[("pki/certs", ""), ("pki_int/roles", "")], "may not list pki_int/certs"),
        ("pki_int", &[("pki_int/certs", "")], "no mount that the token can see"),
    ] {
        let said = import(mount, rules).stderr;
        assert!(said.contains(why) && said.contains("--accept-unknown-revocations"), "{said}");
    }
    // Its revoked certificates remain, and nothing shows the key that signed them.
    bao.run(&["delete", "pki_int/issuer/default"]);
    world.write("root.crt", &bao.run(&["read", "-field=certificate", "pki/cert/ca"]));
    bao.run(&["secrets", "disable", "pki"]);
    let url = format!("https://127.0.0.1:{}/pki_int", bao.port);
    let mut command = world.command(&["ca", "import", &url, "-o", "pki", "--root", "root.crt"]);
    command.env("VAULT_TOKEN", "root").env("VAULT_CACERT", "bao/vault-ca.pem");
    let said = world.run_with(command, "").failed(1, "CT-4109").stderr;
    assert!(said.contains("CN=Staff: it has revoked valid certificates"), "{said}");
}

#[test]
fn a_policy_that_hides_any_certificate_stops_the_import() {
    if !has_program("bao") {
        return;
    }
    let world = World::new();
    let bao = with_two_mounts(&world, 4);
    bao.run(&["secrets", "enable", "-path=unused", "pki"]);
    let listing = bao.run(&["list", "-format=json", "pki_int/certs"]);
    let serials: Vec<String> = serde_json::from_str(&listing).unwrap();
    let import = |more: &str, visible: &[&String]| {
        let rule = |path: &str, capability: &str, more: &str| {
            format!("path \"{path}\" {{\ncapabilities = [\"{capability}\"]\n{more}\n}}\n")
        };
        let mut policy = rule("+/certs", "list", "") + &rule("pki_int/certs", "list", more);
        policy.extend(visible.iter().map(|serial| rule(&format!("pki_int/cert/{serial}"), "read", "")));
        world.write("policy.hcl", &policy);
        bao.run(&["policy", "write", "import", "policy.hcl"]);
        let url = format!("https://127.0.0.1:{}", bao.port);
        let mut command = world.command(&["ca", "import", &url, "-o", "pki", "--json", "--dry-run"]);
        command.env("VAULT_TOKEN", bao.run(&["token", "create", "-policy=import", "-field=token"]));
        command.env("VAULT_CACERT", "bao/vault-ca.pem");
        world.run_with(command, "")
    };
    let stops = |more: &str, visible: &[&String]| {
        let run = import(more, visible);
        assert!(
            run.code == 1 && run.stderr.contains("hides certificates"),
            "{more} {visible:?}: {}",
            run.stderr
        );
    };
    for limit in ["", "pagination_limit = 2", "allowed_parameters = { after = [], limit = [] }"] {
        let filter =
            format!("{limit}\nlist_scan_response_keys_filter_path = \"pki_int/cert/{{{{ .key }}}}\"");
        assert_eq!(import(&filter, &serials.iter().collect::<Vec<_>>()).ok().json()["revoked"], 3);
        stops(&filter, &[]);
        for hidden in &serials {
            let visible: Vec<&String> = serials.iter().filter(|serial| *serial != hidden).collect();
            stops(&filter, &visible);
        }
    }
}
