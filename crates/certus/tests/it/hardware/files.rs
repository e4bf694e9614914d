//! A CA in files whose keys are in a token.

use test_requirements::invariant;

use super::{PIN, issues, private_keys, tool, uri, with_tokens};

#[test]
fn each_key_type_signs_and_no_key_is_in_a_file() {
    let Some(world) = with_tokens(&["safe"]) else { return };
    for kind in ["p256", "p384", "rsa2048"] {
        let (root, issuer) = (uri("safe", kind), uri("safe", &format!("{kind}-issuer")));
        world
            .line(&format!(
                "ca init --preset private -o {kind} --key-type {kind} --ca-key {root} --issuer-key {issuer}"
            ))
            .ok();
        issues(&world, kind);
        world.shell(&format!("! grep -r 'PRIVATE KEY' {kind}")).ok();
    }
    assert_eq!(
        tool(&world, "safe", "-O --type privkey").matches("always sensitive, never extractable").count(),
        6
    );
    assert!(world.line("ca status --ca p256").ok().stdout.contains("pkcs11:token=safe;object=p256-issuer"));
    world.write_secret("new.pass", "a new passphrase");
    world.line("key change-passphrase p384/ca.key --new-passphrase-file new.pass").failed(1, "CT-1215");
    let key = world.line("key info p384/ca.key --json").json();
    assert!(
        key["key_type"] == "P-384" && key["form"] == "reference to pkcs11:token=safe;object=p384",
        "{key}"
    );

    tool(&world, "safe", "--keypairgen --key-type rsa:2048 --label card --id 09 --always-auth");
    let said = world
        .line(&format!("ca init --preset mesh -o card --key-type p256 --ca-key {}", uri("safe", "card")))
        .ok();
    assert!(said.stderr.contains("2048, not P-256"), "{}", said.stderr);
    issues(&world, "card");
    invariant!(!world.everything_said().contains(PIN));
}

#[test]
fn a_ca_moves_to_a_token_by_a_rotation_and_stays_there() {
    let Some(world) = with_tokens(&["safe"]) else { return };
    world.line("ca init --preset private -o c").ok();
    let to_token = [
        format!("--new-root-key {}", uri("safe", "root")),
        format!("--activate --issuer-key {}", uri("safe", "issuer")),
    ];
    for step in
        [&to_token[0], &to_token[1], "--finish", "", "--activate", "--finish", "--compromised --force --yes"]
    {
        world.line(&format!("ca rotate --ca c {step}")).ok();
    }
    world.line("ca add-issuer --ca c").ok();
    assert_eq!(private_keys(&world, "safe"), 7);
    issues(&world, "c");
    let again = world.line(&format!("ca rotate --ca c --force {}", to_token[0]));
    assert!(again.code != 0 && again.stderr.contains("another CA"), "{}", again.stderr);
}

#[test]
fn each_mistake_has_its_own_error() {
    let Some(world) = with_tokens(&["safe", "twin", "twin"]) else { return };
    world.line("ca init --preset mesh -o c").ok();
    for (label, id) in [("double", "01"), ("double", "02"), ("other", "03")] {
        tool(&world, "safe", &format!("--keypairgen --key-type EC:prime256v1 --label {label} --id {id}"));
    }
    world.write("open-pin", PIN);
    world.shell("cp /usr/lib/softhsm/libsofthsm2.so open.so; chmod 666 open.so; chmod 644 open-pin").ok();
    let other = uri("safe", "other");
    for (key, expected) in [
        (uri("twin", "a"), "2 PKCS#11 tokens match"),
        (uri("none", "a"), "token=safe;serial="),
        (uri("safe", "double"), "object=double;id=%02"),
        (uri("safe", "none"), "no such key"),
        (other.clone(), "does not match the CA's certificate"),
        (format!("{other}&module-path=none.so"), "cannot be found"),
        (format!("{other}&module-path=pin"), "not a library"),
        (format!("{other}&module-path=open.so"), "another user can replace"),
        (other.replace("=pin", "=open-pin"), "other users can read"),
        (other.replace("=pin", &format!("={PIN}")), "cannot be read"),
        (other.replace("?pin-source=pin", ""), "needs a PIN"),
        (other.replace("source=pin", &format!("value={PIN}")), "never part of a URI"),
    ] {
        let said = world.line(&format!("cert issue --role server web --ca c --ca-key {key}"));
        assert!(
            said.code != 0 && said.stderr.contains(expected) && !said.stderr.contains(PIN),
            "{key}: {}",
            said.stderr
        );
    }
    world.line(&format!("key create --output {other}")).failed(2, "CT-5101");
    world.shell("! ls | grep pkcs11").ok();
}

#[test]
#[ignore = "needs a software TPM: .ci/nightly tpm"]
fn a_tpm_holds_the_root_and_the_issuers() {
    let mut world = crate::support::harness::World::new();
    let bus = format!("unix:path={}", world.path("bus").display());
    world.set_variable("DBUS_SESSION_BUS_ADDRESS", &bus);
    world.set_variable("TPM2_PKCS11_STORE", world.path(""));
    ["TPM2TOOLS_TCTI", "TPM2_PKCS11_TCTI"]
        .into_iter()
        .for_each(|name| world.set_variable(name, "tabrmd:bus_type=session"));
    let serve = |line: &str, check: &str| {
        let server = world.daemon_with(world.command_of("bash".as_ref(), &["-c", &format!("exec {line}")]));
        crate::support::harness::until(line, || world.shell(check).code == 0, || server.log());
        server
    };
    let _servers = [
        serve(&format!("dbus-daemon --session --address={bus}"), "test -S bus"),
        serve(
            "swtpm socket --tpm2 --tpmstate dir=. --server type=unixio,path=tpm --ctrl type=unixio,path=tpm.ctrl --flags startup-clear",
            "test -S tpm",
        ),
        serve("tpm2-abrmd --allow-root --session --tcti=swtpm:path=tpm", "tpm2_getrandom --hex 1"),
    ];
    world.write_secret("pin", PIN);
    world
        .shell(&format!(
            "tpm2_ptool init; tpm2_ptool addtoken --pid 1 --label tpm --userpin {PIN} --sopin officer"
        ))
        .ok();
    let key = |object| uri("tpm", object) + "&module-name=tpm2_pkcs11";
    world
        .line(&format!(
            "ca init --preset private -o c --ca-key {} --issuer-key {}",
            key("root"),
            key("issuer")
        ))
        .ok();
    issues(&world, "c");
    world.line(&format!("ca init --preset mesh -o rsa --key-type rsa2048 --ca-key {}", key("rsa"))).ok();
    issues(&world, "rsa");
    let _manager =
        super::managers::init(&world, &format!("--root-key {} --issuer-key {}", key("prod"), key("m1")));
    world.line("cluster root rotate").ok();
    super::managers::issues_to_all(&world, "web");
}

#[test]
fn a_lost_key_stops_only_its_own_list_and_an_adoption_names_its_places() {
    let Some(world) = with_tokens(&["safe"]) else { return };
    world
        .line(&format!(
            "ca init --preset private -o c --ca-key {} --issuer-key {}",
            uri("safe", "root"),
            uri("safe", "lost")
        ))
        .ok();
    super::tool(&world, "safe", "--delete-object --type privkey --label lost");
    world.line("ca add-issuer --ca c").ok();
    let said = world.line("ca crl --ca c");
    assert!(said.code != 0 && said.stderr.contains("move intermediate.key away"), "{}", said.stderr);
    assert_eq!(std::fs::read_to_string(world.path("c/all.crl")).unwrap().matches("BEGIN").count(), 2);
    world.line("cluster init --name prod --data-dir m1 --no-start --from-ca c").failed(2, "CT-5101");
    let reused = format!("--from-ca c --issuer-key file --root-key {}", uri("safe", "root"));
    let said = world.line(&format!("cluster init --name prod --data-dir m1 --no-start {reused}"));
    assert!(said.code != 0 && said.stderr.contains("belongs to the imported CA"), "{}", said.stderr);
}

#[test]
fn no_successor_of_a_key_in_a_token_goes_into_a_file_unasked() {
    let Some(world) = with_tokens(&["safe"]) else { return };
    let keys = format!("--ca-key {} --issuer-key {}", uri("safe", "root"), uri("safe", "issuer"));
    world.line(&format!("ca init --preset private -o c {keys}")).ok();
    world.line(&format!("ca request -o team --cn A --issuer-key {}", uri("safe", "team"))).ok();
    world.line("ca request -o team --cn B --force").ok();
    world.shell("mv c/intermediate.key c/ca.key .").ok();
    for (line, option) in [
        ("ca add-issuer --ca c --ca-key ca.key", "--issuer-key"),
        ("ca rotate --ca c --compromised --yes", "--new-root-key"),
    ] {
        let said = world.line(line);
        assert!(said.code != 0 && said.stderr.contains(option), "{line}: {}", said.stderr);
    }
    world.shell("sed s/pin-source/pin-sorce/ intermediate.key >c/intermediate.key").ok();
    assert!(world.line("ca add-issuer --ca c --ca-key ca.key").stderr.contains("--issuer-key"));
    world.line("ca rotate --ca c --ca-key ca.key").ok();
    world.line(&format!("ca init --preset mesh -o first --ca-key {}", uri("safe", "first"))).ok();
    assert!(world.line("ca add-issuer --ca first").stderr.contains("--issuer-key"));
    world.line("ca init --preset mesh -o moving").ok();
    world.line(&format!("ca rotate --ca moving --new-root-key {}", uri("safe", "moving"))).ok();
    world.line("ca rotate --ca moving --compromised --yes").ok();
    world.line(&format!("ca init --preset private -o again {keys}").replace("object=", "object=again-")).ok();
    world.line("ca init --preset private -o again --force").ok();
    world.shell("! grep 'PRIVATE KEY' {c,team,again}/*.key first/ca.key moving/ca.key").ok();

    let root = uri("safe", "mixed");
    world.line(&format!("ca init --preset private -o mixed --ca-key {root} --passphrase-file pass")).ok();
    let certus = env!("CARGO_BIN_EXE_certus");
    world.shell(&format!("env -u CERTUS_PASSPHRASE {certus} ca add-issuer --ca mixed")).failed(1, "CT-1208");
}

#[test]
fn an_import_and_an_agent_take_a_key_in_a_token() {
    let Some(world) = with_tokens(&["safe"]) else { return };
    let make = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 900 -addext keyUsage=keyCertSign,cRLSign";
    world
        .shell(&format!(
            "mkdir step && {make} -subj /CN=Root -keyout r.key -out step/root.crt \
             && {make} -subj /CN=Int -keyout i.key -out step/int.crt -CA step/root.crt -CAkey r.key \
             && softhsm2-util --import i.key --token safe --label int --id 02 --pin {PIN}"
        ))
        .ok();
    world
        .line(&format!("ca import step -o c --accept-unknown-revocations --ca-key {}", uri("safe", "int")))
        .ok();
    world.line("cert issue --role server web --ca c -o .").ok();
    world.shell("openssl verify -trusted step/root.crt -untrusted web.crt web.crt").ok();

    world.line(&format!("ca init --preset mesh -o mesh --ca-key {}", uri("safe", "mesh"))).ok();
    world.line("init --ca-key mesh/ca.key --ca-pem mesh/ca.crt --cn a").ok();
    world.line("config check certus.yaml").ok();
}
