//! Imports from `openssl ca`, cfssl, mkcert, step-ca and Caddy.

use std::process::{Command, Stdio};

use test_requirements::has_program;

use super::{ACCEPT, accepted, figures, import, listed, shell};
use crate::support::harness::{World, until};
use crate::support::openssl::{Server, agrees};

const NEW_KEY: &str = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes";

/// A root, and an intermediate in a directory below it. Both count their serial numbers from 1000.
const OPENSSL_CA: &str = r"
for dir in old old/intermediate; do
    name=$(basename $dir | sed s/old/ca/)
    mkdir -p $dir/certs $dir/private $dir/newcerts $dir/crl; : > $dir/index.txt; echo 1000 > $dir/serial; echo 1A > $dir/crlnumber
    printf '[ca]\ndefault_ca=c\n[c]\ndatabase=D/index.txt\nserial=D/serial\ncrlnumber=D/crlnumber\nnew_certs_dir=D/newcerts
certificate=D/certs/N.cert.pem\nprivate_key=D/private/N.key.pem\ndefault_md=sha256\ndefault_crl_days=30\npolicy=p\ncopy_extensions=copy
[p]\ncommonName=supplied\n' | sed s,D/,$dir/,\;s,N\\.,$name., > $name.cnf
done
usage='-addext basicConstraints=critical,CA:true -addext keyUsage=critical,keyCertSign,cRLSign'
openssl req -x509 NEW_KEY -keyout old/private/ca.key.pem -out old/certs/ca.cert.pem -subj /CN=Root -days 20000
openssl req -new NEW_KEY -keyout old/intermediate/private/intermediate.key.pem -out csr -subj /CN=Issuing $usage
openssl ca -batch -config ca.cnf -in csr -days 15000 -out old/intermediate/certs/intermediate.cert.pem
for name in web Jürgen 東京; do
    openssl req -new NEW_KEY -keyout key -out csr -utf8 -subj /CN=$name -addext extendedKeyUsage=clientAuth
    openssl ca -batch -config intermediate.cnf -in csr -days 14000 -out $name.crt
done
openssl ca -config intermediate.cnf -revoke Jürgen.crt -crl_compromise 20200101000000Z
openssl ca -config intermediate.cnf -gencrl -out old/intermediate/crl/intermediate.crl.pem
rm old/intermediate/newcerts/1002.pem
";

#[test]
fn openssl_ca_with_an_intermediate_keeps_names_and_list_numbers() {
    if !has_program("openssl") {
        return;
    }
    let world = World::new();
    shell(&world, &OPENSSL_CA.replace("NEW_KEY", NEW_KEY));
    let issuer = "old/intermediate/certs/intermediate.cert.pem";
    let crl = ["ca", "crl", "--ca", issuer, "--ca-key", "old/intermediate/private/intermediate.key.pem"];
    world.run(&crl).failed(1, "CT-4108");
    world.run(&["cert", "verify", "Jürgen.crt", "--ca", issuer]).failed(1, "CT-1105");
    let init = [
        "cluster",
        "init",
        "--name",
        "prod",
        "--data-dir",
        "m",
        "--no-start",
        "--from-ca",
        "old/certs/ca.cert.pem",
    ];
    world.run(&init).failed(1, "CT-4108");
    let alone = world.run(&["ca", "import", "old/intermediate", "-o", "pki"]).failed(1, "CT-4109");
    assert!(alone.stderr.contains("--root"), "{}", alone.stderr);

    let report = import(&world, &[]);
    assert_eq!(report["tool"], "openssl");
    assert_eq!(
        figures(&report, ["certificates", "without_file", "revoked", "revoked_unlisted"]),
        [3, 1, 1, 0]
    );
    assert_eq!(listed(&world), ["Jürgen revoked", "web ok", "東京 ok"]);
    assert_eq!(accepted(&world, &[], ["web.crt", "Jürgen.crt", "東京.crt"]), [true, false, true]);
    assert_eq!(agrees(&world, "crl -in pki/intermediate.crl -noout -crlnumber").trim(), "crlNumber=0x1B");

    // web and the intermediate have the same serial number.
    world.run(&["cert", "revoke", "web.crt", "--ca", "pki"]).ok();
    assert_eq!(accepted(&world, &[], ["web.crt", "東京.crt"]), [false, true]);
    world.run(&["cert", "revoke", issuer, "--ca", "pki"]).ok();
    assert_eq!(accepted(&world, &[], ["東京.crt"]), [false]);
}

#[test]
fn cfssl_is_imported_with_its_list() {
    if !has_program("cfssl") || !has_program("openssl") {
        return;
    }
    let world = World::new();
    shell(
        &world,
        r#"mkdir old; cd old
        echo '{"CN": "Root", "key": {"algo": "ecdsa", "size": 256}}' | cfssl gencert -initca - | cfssljson -bare ca
        for name in a b c; do
            echo "{\"CN\": \"$name.test\", \"hosts\": [\"$name.test\"], \"key\": {\"algo\": \"ecdsa\", \"size\": 256}}" |
                cfssl gencert -ca ca.pem -ca-key ca-key.pem - | cfssljson -bare $name
        done
        cfssl certinfo -cert b.pem | sed -n 's/^  "serial_number": "\(.*\)",/\1/p' > ../serials
        cfssl gencrl ../serials ca.pem ca-key.pem > ../list; : > certs.db"#,
    );
    let report = import(&world, &["--crl", "list"]);
    assert_eq!(report["tool"], "cfssl");
    assert!(report["left_out"].to_string().contains("certs.db"), "{report}");
    assert_eq!(listed(&world), ["a.test ok", "b.test revoked", "c.test ok"]);
    assert_eq!(accepted(&world, &[], ["old/a.pem", "old/b.pem"]), [true, false]);
}

#[test]
fn mkcert_is_imported_and_signs_no_list() {
    if !has_program("mkcert") {
        return;
    }
    let world = World::new();
    shell(
        &world,
        "export CAROOT=$PWD/old; mkdir sites; cd sites; for name in a b c; do mkcert -ecdsa $name.test; done",
    );
    let report = import(&world, &["--certs", "sites"]);
    assert_eq!(report["tool"], "mkcert");
    assert!(report["notes"].to_string().contains("may not sign CRLs"), "{report}");
    world.run(&["cert", "revoke", "b.test", "--ca", "pki"]).ok();
    assert_eq!(listed(&world), ["a.test ok", "b.test revoked", "c.test ok"]);
    assert!(world.run(&["ca", "crl", "--ca", "pki"]).failed(1, "CT-4110").stderr.contains("cRLSign"));
    assert!(!world.path("pki/ca.crl").exists());
}

/// No package has step-ca. These are the names, path lengths and key encryption of its source.
#[test]
fn the_files_of_step_ca_are_imported_with_their_encrypted_keys() {
    if !has_program("openssl") {
        return;
    }
    let world = World::new();
    let ca =
        "-addext keyUsage=critical,keyCertSign,cRLSign -addext basicConstraints=critical,CA:true,pathlen";
    let script = format!(
        "mkdir -p old/certs old/secrets old/db; : > old/db/MANIFEST; echo secret > password
        printf '[req]\\ndistinguished_name=d\\n[d]\\n' > cnf; export OPENSSL_CONF=cnf
        id='-addext subjectKeyIdentifier=hash'
        openssl req -x509 {NEW_KEY} -keyout root -out old/certs/root_ca.crt -subj /CN=Root -days 3650 $id {ca}:1
        openssl req -x509 {NEW_KEY} -keyout intermediate -out old/certs/intermediate_ca.crt -subj /CN=Issuing -days 3650 \
            -CA old/certs/root_ca.crt -CAkey root $id {ca}:0
        for name in root intermediate; do openssl ec -in $name -aes256 -passout file:password -out old/secrets/${{name}}_ca_key; done"
    );
    shell(&world, &script);
    let passphrase = ["--passphrase-file", "password"];
    let request = ["csr", "new", "--key", "old/secrets/root_ca_key", "--cn", "a", "--out", "a.csr"];
    world.run(&[&request[..], &passphrase].concat()).ok();
    let unknown = world.line("ca import old -o pki --passphrase-file password").failed(1, "CT-4109").stderr;
    assert!(
        unknown.contains("CN=Issuing") && unknown.contains("/crl") && !unknown.contains("CN=Root"),
        "{unknown}"
    );
    let report = import(&world, &[&passphrase[..], &[ACCEPT]].concat());
    assert_eq!([&report["tool"], &report["authorities"][1]["key"]], ["step-ca", "encrypted"]);
    world
        .run(&[&["cert", "issue", "--role", "server", "a.test", "--ca", "pki"][..], &passphrase].concat())
        .ok();
    assert_eq!(accepted(&world, &passphrase, ["pki/server/a.test.crt"]), [true]);

    let init = ["cluster", "init", "--name", "prod", "--data-dir", "m", "--no-start", "--json", "--from-ca"];
    let alone = world.run(&[&init[..], &["old/certs/intermediate_ca.crt"]].concat());
    assert!(alone.code == 1 && alone.stderr.contains("certus ca import"), "{}", alone.stderr);
    let whole = ["pki", "--ca-passphrase-file", passphrase[1]];
    assert_eq!(world.run(&[&init[..], &whole].concat()).ok().json()["adopted"]["leads_to_cluster"], false);
}

#[test]
fn caddy_is_imported_with_an_intermediate_that_lasts() {
    if !has_program("caddy") || !has_program("openssl") {
        return;
    }
    let world = World::new();
    let config = serde_json::json!({
        "admin": {"disabled": true, "config": {"persist": false}},
        "storage": {"module": "file_system", "root": world.path("old")},
        "apps": {
            "pki": {"certificate_authorities": {"local": {"install_trust": false}}},
            "tls": {
                "certificates": {"automate": ["a.test", "b.test", "c.test"]},
                "automation": {"policies": [{"issuers": [{"module": "internal"}]}]},
            },
        },
    });
    world.write("caddy.json", &config.to_string());
    let mut command = Command::new("caddy");
    command
        .args(["run", "--config", "caddy.json"])
        .current_dir(world.path(""))
        .env("HOME", world.path("user"));
    let caddy = Server(command.stdin(Stdio::null()).stderr(Stdio::null()).spawn().unwrap());
    let file = |name: &str, ending: &str| format!("old/certificates/local/{name}.test/{name}.test.{ending}");
    let has_all = || {
        ["a", "b", "c"]
            .iter()
            .all(|name| world.path(&file(name, "json")).metadata().is_ok_and(|meta| meta.len() > 0))
    };
    until("Caddy has its certificates", has_all, String::new);
    drop(caddy);

    let report = import(&world, &[]);
    assert_eq!([&report["tool"], &report["authorities"][2]["file"]], ["caddy", "pki/intermediate-2.crt"]);
    world.run(&["cert", "revoke", "b.test", "--ca", "pki"]).ok();
    let issued = world.run(&["cert", "issue", "--role", "server", "d.test", "--ca", "pki"]).ok();
    assert!(!issued.stderr.contains("shortened"), "{}", issued.stderr);
    assert_eq!(listed(&world), ["a.test ok", "b.test revoked", "c.test ok", "d.test ok"]);
    let files = [&file("a", "crt"), &file("b", "crt"), "pki/server/d.test.crt"];
    assert_eq!(accepted(&world, &[], files), [true, false, true]);
}
