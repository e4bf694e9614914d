//! `certus ca import`, with CAs that the real tools have made.

mod faults;
mod issuers;
mod other_tools;
mod untidy;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use serde_json::Value;
use test_requirements::has_program;

use crate::support::harness::World;
use crate::support::openssl::{agrees, asked, mode, openssl};

const EASY_RSA: &str = "/usr/share/easy-rsa/easyrsa";

const ACCEPT: &str = "--accept-unknown-revocations";

/// Shell functions for `openssl ca`. A CA is a directory, and its database is `$2` or `index.txt` there.
pub(crate) const OPENSSL: &str = r#"
KEY='-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes'
place() {
    db=${2:-$1/index.txt}; mkdir -p $1/private $1/newcerts $(dirname $db); : > $db; echo 1000 > $1/serial
    printf '%s\n' '[ca]' default_ca=c '[c]' dir=$1 database=$db 'serial=$dir/serial' 'new_certs_dir=$dir/newcerts' \
        'certificate=$dir/ca.crt' 'private_key=$dir/private/ca.key' default_md=sha256 default_days=365 default_crl_days=30 \
        unique_subject=no policy=p '[p]' commonName=supplied '[client]' extendedKeyUsage=clientAuth authorityKeyIdentifier=keyid \
        '[sub]' basicConstraints=critical,CA:true,pathlen:0 keyUsage=critical,keyCertSign,cRLSign subjectKeyIdentifier=hash > $1/openssl.cnf
}
root() { openssl req -x509 $KEY -keyout $1/private/ca.key -out $1/ca.crt -subj /CN=Root -days 7300 -addext keyUsage=critical,keyCertSign,cRLSign; }
sub() {
    openssl req $KEY -keyout $2/private/ca.key -subj /CN=$3 -out r.csr
    openssl ca -batch -config $1/openssl.cnf -extensions sub -days 3650 -notext -in r.csr -out $2/ca.crt
}
rekey() { mv $2/ca.crt $2/ca-old.crt; mv $2/private/ca.key $2/private/ca-old.key; sub "$@"; }
client() {
    openssl req $KEY -keyout $2.key -subj /CN=$2 -out r.csr
    openssl ca -batch -config $1/openssl.cnf -extensions client -notext -in r.csr -out $2.crt; cat $2.crt $1/ca.crt > $2.pem
}
twin() {
    openssl req $KEY -keyout $2.key -subj /CN=$2 -out r.csr
    openssl x509 -req -in r.csr -CA $1/ca.crt -CAkey $1/private/ca.key -set_serial 0x$3 -days 700 -extfile $1/openssl.cnf -extensions client -out $2.crt
    cp $2.crt $1; cat $2.crt $1/ca.crt > $2.pem
}
revoke() { openssl ca -config $1/openssl.cnf -revoke $2.crt -crl_reason keyCompromise; }
list() { openssl ca -config $1/openssl.cnf -gencrl -out $1/ca.crl; }
"#;

/// Runs a script that uses the functions of [`OPENSSL`].
#[track_caller]
pub(crate) fn with_openssl(script: &str) -> Option<World> {
    let world = has_program("openssl").then(World::new)?;
    shell(&world, &format!("{OPENSSL}{script}"));
    Some(world)
}

/// Runs a shell script in the test's directory, and checks that it succeeds.
#[track_caller]
fn shell(world: &World, script: &str) {
    let (succeeded, said) = asked(world, "sh", &["-ec", script]);
    assert!(succeeded, "{script}\n{said}");
}

#[track_caller]
fn easy_rsa(world: &World, lines: &[&str]) {
    let settings = "export EASYRSA_BATCH=1 EASYRSA_PKI=$PWD/old EASYRSA_ALGO=ec EASYRSA_CURVE=prime256v1";
    let lines: Vec<String> = lines.iter().map(|line| format!("{EASY_RSA} {line}")).collect();
    shell(world, &format!("{settings}\n{}", lines.join("\n")));
}

/// Makes the CA `old`: alice is valid, bob is on its list, and dave was revoked after that.
fn with_easy_rsa() -> Option<World> {
    if !has_program(EASY_RSA) || !has_program("openssl") {
        return None;
    }
    let world = World::new();
    let clients = ["alice", "bob", "dave"].map(|name| format!("build-client-full {name} nopass"));
    easy_rsa(&world, &["init-pki", "build-ca nopass", &clients[0], &clients[1], &clients[2]]);
    shell(&world, "cp old/issued/*.crt .");
    easy_rsa(&world, &["revoke bob keyCompromise", "gen-crl", "revoke dave"]);
    Some(world)
}

/// Returns every file below a directory, with its content.
fn files(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let of = |path: PathBuf| {
        if path.is_dir() { files(&path) } else { [(path.clone(), fs::read(path).unwrap())].into() }
    };
    paths.flat_map(of).collect()
}

/// Imports `old` into `pki`, and checks that it is unchanged.
#[track_caller]
fn import(world: &World, more: &[&str]) -> Value {
    let before = files(&world.path("old"));
    let report =
        world.run(&[&["ca", "import", "old", "--output-dir", "pki", "--json"], more].concat()).ok().json();
    assert!(before == files(&world.path("old")), "the source has changed");
    report
}

/// Returns the name and state of each certificate in `pki`, sorted.
#[track_caller]
fn listed(world: &World) -> Vec<String> {
    let list = world.run(&["cert", "list", "--ca", "pki", "--all", "--json"]).ok().json();
    let line =
        |cert: &Value| format!("{} {}", cert["name"].as_str().unwrap(), cert["state"].as_str().unwrap());
    let mut lines: Vec<String> = list["certificates"].as_array().unwrap().iter().map(line).collect();
    lines.sort();
    lines
}

/// Creates the lists of `pki`, and returns whether OpenSSL accepts each of the files with them.
#[track_caller]
fn accepted<const N: usize>(world: &World, more: &[&str], files: [&str; N]) -> [bool; N] {
    world.run(&[&["ca", "crl", "--ca", "pki", "--out", "all.crl"], more].concat()).ok();
    shell(world, "cat pki/*.crt > cas.pem");
    files.map(|file| {
        let line =
            format!("verify -crl_check_all -CAfile pki/ca.crt -untrusted cas.pem -CRLfile all.crl {file}");
        let (is_accepted, said) = openssl(world, &line);
        assert!(is_accepted || said.contains("certificate revoked"), "{said}");
        is_accepted
    })
}

fn figures<const N: usize>(report: &Value, fields: [&str; N]) -> [u64; N] {
    fields.map(|field| report[field].as_u64().unwrap())
}

#[test]
fn easy_rsa_keeps_its_revocations_and_a_second_import_adds_what_is_new() {
    let Some(world) = with_easy_rsa() else { return };
    let dry = import(&world, &["--dry-run"]);
    assert!(!world.path("pki").exists());
    let report = import(&world, &[]);
    for report in [&dry, &report] {
        assert_eq!(report["tool"], "easy-rsa");
        assert_eq!(
            figures(report, ["new_certificates", "new_revoked", "revoked_unlisted", "without_names"]),
            [3, 2, 1, 1]
        );
    }
    assert!(report["notes"].to_string().contains("180 days"), "{report}");
    assert_eq!(listed(&world), ["alice ok", "bob revoked", "dave revoked"]);
    assert_eq!([mode(&world.path("pki")), mode(&world.path("pki/ca.key"))], [0o700, 0o600]);
    assert_eq!(accepted(&world, &[], ["alice.crt", "bob.crt", "dave.crt"]), [true, false, false]);
    assert!(agrees(&world, "crl -in all.crl -noout -text").contains("Key Compromise"));
    for name in ["bob", "bob.crt", "dave.crt"] {
        assert_ne!(world.run(&["cert", "renew", name, "--ca", "pki"]).code, 0, "{name}");
    }

    let ledger = fs::read(world.path("pki/ca.ledger")).unwrap();
    assert_eq!(figures(&import(&world, &[]), ["certificates", "new_certificates", "new_revoked"]), [3, 0, 0]);
    assert_eq!(fs::read(world.path("pki/ca.ledger")).unwrap(), ledger);

    // A second certificate for alice, as after a renewal. A key that was taken offline does not come back.
    shell(
        &world,
        "rm old/issued/alice.crt old/reqs/alice.req old/private/alice.key; mv pki/ca.key offline.key",
    );
    easy_rsa(&world, &["build-client-full alice nopass"]);
    assert_eq!(figures(&import(&world, &[]), ["certificates", "new_certificates"]), [4, 1]);
    assert!(!world.path("pki/ca.key").exists());
    assert_eq!(listed(&world), ["alice ok", "alice replaced", "bob revoked", "dave revoked"]);
    let revoked = world.run(&["cert", "revoke", "alice", "--ca", "pki", "--json"]).ok().json();
    assert_eq!(revoked["serials"].as_array().unwrap().len(), 2);
    assert_eq!(
        accepted(&world, &["--ca-key", "offline.key"], ["alice.crt", "old/issued/alice.crt"]),
        [false, false]
    );
}

#[test]
fn no_command_undoes_the_revocations_of_a_ca_that_was_not_imported() {
    let Some(world) = with_easy_rsa() else { return };
    world.run(&["cert", "issue", "--role", "client", "carol", "--ca", "old"]).ok();
    world.run(&["cert", "issue", "--role", "client", "erin", "--ca", "old"]).ok();
    world.run(&["cert", "revoke", "erin", "--ca", "old"]).ok();
    for ca in ["old", "old/ca.crt"] {
        let init = ["cluster", "init", "--name", "prod", "--data-dir", "m", "--no-start", "--from-ca", ca];
        for words in [&["ca", "crl", "--ca", ca][..], &init] {
            assert!(world.run(words).failed(1, "CT-4108").stderr.contains("certus ca import"));
        }
        for file in ["bob.crt", "dave.crt"] {
            world.run(&["cert", "verify", file, "--ca", ca]).failed(1, "CT-1105");
            assert!(world.run(&["cert", "renew", file, "--ca", ca]).stderr.contains("revoked"));
        }
        world.run(&["cert", "verify", "alice.crt", "--ca", ca]).ok();
    }
    assert!(!world.path("old/ca.crl").exists() && !world.path("m/manager").exists());

    // What Certus did in that directory comes along.
    import(&world, &[]);
    assert_eq!(listed(&world), ["alice ok", "bob revoked", "carol ok", "dave revoked", "erin revoked"]);

    // Each sign is enough, and one that cannot be read is refused too.
    shell(&world, "mv old/index.txt index.txt");
    world.run(&["ca", "rotate", "--ca", "old"]).failed(1, "CT-4108");
    shell(&world, "mv old/revoked .");
    world.run(&["ca", "crl", "--ca", "old"]).failed(1, "CT-4108");
    shell(&world, "rm old/crl.pem; mv revoked old");
    world.run(&["ca", "crl", "--ca", "old"]).failed(1, "CT-4108");
    shell(&world, "rm -r old/revoked; cut -c1-30 index.txt > old/index.txt");
    world.run(&["ca", "crl", "--ca", "old"]).failed(1, "CT-4108");
    world.run(&["cert", "renew", "alice.crt", "--ca", "old"]).failed(1, "CT-4108");
}

#[test]
fn a_list_or_a_database_alone_keeps_a_revocation() {
    let Some(world) = with_easy_rsa() else { return };
    shell(&world, "rm -r old/revoked old/issued old/certs_by_serial old/index.txt.old; mv old/index.txt .");
    // The list lacks dave.
    assert!(world.line("ca import old -o pki").failed(1, "CT-4109").stderr.contains(ACCEPT));
    assert_eq!(figures(&import(&world, &[ACCEPT]), ["certificates", "revoked_without_certificate"]), [0, 1]);
    assert!(import(&world, &[])["revocations_from"][0]["unknown"].is_string(), "the directory remembers it");
    let is_unknown = || world.line("ca status --ca pki").ok().stderr.contains("unknown revocations");
    assert!(is_unknown());
    assert_eq!(accepted(&world, &[], ["alice.crt", "bob.crt"]), [true, false]);

    shell(&world, r"sed 's/$/\r\n/' index.txt > old/index.txt");
    assert_eq!(figures(&import(&world, &[]), ["without_file", "new_revoked"]), [3, 1]);
    assert!(!is_unknown());
    assert_eq!(listed(&world), ["alice ok", "bob revoked", "dave revoked"]);

    // The certificate takes the place of its row.
    import(&world, &["--certs", "alice.crt"]);
    assert_eq!(listed(&world), ["alice ok", "bob revoked", "dave revoked"]);
    world.run(&["cert", "renew", "alice", "--ca", "pki"]).ok();
}

#[test]
fn a_revoked_certificate_hides_no_older_one_that_is_valid() {
    let Some(world) = with_easy_rsa() else { return };
    shell(&world, "rm old/issued/alice.crt old/reqs/alice.req old/private/alice.key");
    easy_rsa(&world, &["build-client-full alice nopass", "revoke alice"]);
    import(&world, &[]);
    assert_eq!(listed(&world), ["alice ok", "alice revoked", "bob revoked", "dave revoked"]);
}
