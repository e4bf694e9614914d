//! A command that succeeds has made the certificate that its user meant, and one that verifiers accept.

use std::fs;

use test_requirements::has_program;

use crate::support::harness::{Said, World};
use crate::support::openssl::agrees;

const DAY: i64 = 24 * 60 * 60;
const NEW: &str = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes";

/// Runs a command whose words have no spaces.
pub(crate) fn run(world: &World, line: &str) -> Said {
    world.run(&line.split_whitespace().collect::<Vec<_>>())
}

/// Makes `NAME.pem` and `NAME-key.pem` with openssl, signed by the CA of that name or by itself.
fn foreign(world: &World, name: &str, ca: Option<&str>, options: &str) {
    let ca = ca.map(|ca| format!("-CA {ca}.pem -CAkey {ca}-key.pem")).unwrap_or_default();
    agrees(world, &format!("{NEW} -keyout {name}-key.pem -out {name}.pem -subj /CN={name} {ca} {options}"));
}

const LEAF: &str = "-days 90 -addext basicConstraints=CA:FALSE";

#[test]
fn a_renewal_keeps_the_extensions_of_another_tool() {
    if !has_program("openssl") {
        return;
    }
    let world = World::new();
    foreign(&world, "ca", None, "-days 3000");
    let extensions = [
        "extendedKeyUsage=critical,serverAuth,1.3.6.1.5.5.8.2.2",
        "keyUsage=digitalSignature,nonRepudiation,keyAgreement",
        "subjectAltName=DNS:vpn.example.com,otherName:1.3.6.1.4.1.311.20.2.3;UTF8:vpn@example.com",
        "authorityInfoAccess=OCSP;URI:http://ocsp.example.com",
        "crlDistributionPoints=URI:http://example.com/ca.crl",
        "certificatePolicies=1.2.3.4",
        "tlsfeature=status_request",
        "1.2.3.5=ASN1:UTF8String:private",
    ];
    foreign(&world, "vpn", Some("ca"), &format!("{LEAF} -addext {}", extensions.join(" -addext ")));
    let lines = || {
        let text = agrees(
            &world,
            "x509 -in vpn.pem -noout -text -certopt no_serial,no_validity,no_pubkey,no_sigdump",
        );
        let is_id = |line: &&str| line.matches(':').count() > 15;
        let mut lines: Vec<_> = text.lines().filter(|line| !is_id(line) && !line.contains("Basic")).collect();
        lines.sort_unstable();
        lines.join("\n")
    };
    let (before, file) = (lines(), fs::read(world.path("vpn.pem")).unwrap());
    for which in ["vpn.pem", "--all"] {
        run(&world, &format!("cert renew {which} --ca ca.pem")).ok();
        assert_eq!(lines(), before, "{which}");
    }
    assert_ne!(fs::read(world.path("vpn.pem")).unwrap(), file);
    run(&world, "cert renew vpn.pem --ca ca.pem --key-type rsa2048").ok();
    assert!(lines().contains("Digital Signature, Non Repudiation, Key Encipherment\n"), "{}", lines());

    // Without purposes, a certificate has all.
    foreign(&world, "any", Some("ca"), LEAF);
    agrees(&world, "x509 -in any.pem -outform DER -out any.cer");
    run(&world, "cert renew any.cer --ca ca.pem").ok();
    assert!(!agrees(&world, "x509 -inform DER -in any.cer -noout -text").contains("Key Usage"));

    foreign(&world, "logged", Some("ca"), &format!("{LEAF} -addext 1.3.6.1.4.1.11129.2.4.2=DER:04020000"));
    let file = fs::read(world.path("logged.pem")).unwrap();
    let said = run(&world, "cert renew logged.pem --ca ca.pem").failed_check();
    assert!(said.stdout.contains("timestamps") && said.stdout.contains("cert issue"), "{}", said.stdout);
    assert_eq!(fs::read(world.path("logged.pem")).unwrap(), file);
}

#[test]
fn a_renewal_turns_no_ca_into_a_leaf_and_ignores_no_key_type() {
    let world = World::new();
    run(&world, "cert ca -o ca").ok();
    run(&world, "ca request -o team --cn Team").ok();
    run(&world, "ca sign-intermediate team/intermediate.csr --ca ca --out team.crt").ok();
    let before = fs::read(world.path("team.crt")).unwrap();
    run(&world, "cert renew --all --ca ca").ok();
    assert!(run(&world, "cert renew Team --ca ca").failed_check().stdout.contains("ca sign-intermediate"));
    assert_eq!(fs::read(world.path("team.crt")).unwrap(), before);
    run(&world, "cert agent a --ca ca").ok();
    fs::remove_file(world.path("ca/a.key")).unwrap();
    assert!(run(&world, "cert renew a --ca ca --key-type p384").failed_check().stdout.contains("--key-type"));
}

#[test]
fn due_renewals_fail_when_the_root_ends_and_name_the_way() {
    let mut world = World::new();
    run(&world, "cert ca -o ca").ok();
    run(&world, "cert agent a --ca ca").ok();
    let due = "cert renew --due --ca ca";
    for day in [65, 130, 195, 260, 325, 330] {
        if !world.shift_clock(day * DAY) {
            return;
        }
        run(&world, due).ok();
    }
    for (day, way) in [(336, "`certus ca rotate --ca ca`"), (366, "--compromised"), (500, "--compromised")] {
        world.shift_clock(day * DAY);
        let said = run(&world, due).failed_check();
        assert!(said.stderr.contains(way), "day {day}: {}", said.stderr);
    }
    world.shift_clock(366 * DAY);
    for line in ["ca rotate --ca ca", "ca add-issuer --ca ca"] {
        let said = run(&world, line).failed(1, "CT-1102").stderr;
        assert!(said.contains("ca rotate --ca ca --compromised"), "{line}: {said}");
    }
    world.shift_clock(355 * DAY);
    run(&world, "ca rotate --ca ca").ok();
    assert!(run(&world, due).failed_check().stderr.contains("--activate"));
    run(&world, "ca rotate --ca ca --activate").ok();
    run(&world, due).ok();
    // The cross-certificate, which ends with the old root, does not shorten it.
    assert!(run(&world, "cert list --ca ca --json").ok().stdout.contains("\"ok\""));
    world.shift_clock(400 * DAY);
    run(&world, "cert verify --ca ca/ca.crt ca/a.crt").ok();
}

#[test]
fn due_renewals_fail_when_the_issuer_ends_and_name_the_way() {
    let mut world = World::new();
    run(&world, "ca init -o pki --issuer-lifetime 100d").ok();
    run(&world, "cert issue --role server web --ca pki").ok();
    let due = "cert renew --due --ca pki";
    // The first run still gains ten days.
    for day in [80, 81, 101] {
        if !world.shift_clock(day * DAY) {
            return;
        }
        let said = run(&world, due).failed_check();
        assert!(said.stderr.contains("`certus ca add-issuer --ca pki`"), "day {day}: {}", said.stderr);
    }
    run(&world, "ca add-issuer --ca pki").ok();
    run(&world, due).ok();
    run(&world, "cert check --days 80 pki/server/web.crt").ok();
}

#[test]
fn the_limits_of_every_ca_above_a_certificate_apply() {
    if !has_program("openssl") {
        return;
    }
    let below = |root: &str| {
        let world = World::new();
        foreign(&world, "root", None, root);
        foreign(&world, "sub", Some("root"), "-days 900");
        let read = |name: &str| fs::read_to_string(world.path(name)).unwrap();
        world.write("sub.pem", &(read("sub.pem") + &read("root.pem")));
        world
    };
    let issue = "cert issue web --ca sub.pem --role";
    let world =
        below("-days 20 -addext extendedKeyUsage=serverAuth -addext basicConstraints=CA:TRUE,pathlen:1");
    assert!(run(&world, &format!("{issue} agent")).failed(1, "CT-1109").stderr.contains("--role server"));
    assert!(run(&world, &format!("{issue} server")).ok().stderr.contains("shortened"));
    assert!(!crate::support::openssl::openssl(&world, &format!("x509 -in web.crt -checkend {}", 21 * DAY)).0);
    run(&world, "ca request -o team --cn Team").ok();
    let said = run(&world, "ca sign-intermediate team/intermediate.csr --ca sub.pem");
    assert!(said.code == 1 && said.stderr.contains("path length"), "{}", said.stderr);
    let said = run(&below("-days 900 -addext keyUsage=cRLSign"), &format!("{issue} server"));
    assert!(said.code == 1 && said.stderr.contains("keyCertSign"), "{}", said.stderr);
}

#[test]
fn subjects_of_openssl_keep_their_order() {
    let world = World::new();
    run(&world, "cert ca -o ca").ok();
    for (given, expected, is_noted) in [
        ("C = US, O = Acme, CN = joe", "CN=joe,O=Acme,C=US", false),
        ("subject=C=US, O=Acme, CN=joe", "CN=joe,O=Acme,C=US", false),
        ("C = US, O = \"Acme, Inc.\", CN = joe", "CN=joe,O=Acme\\, Inc.,C=US", false),
        ("/C=US/O=Acme, Inc./CN=joe", "CN=joe,O=Acme\\, Inc.,C=US", false),
        ("CN = joe, O = Acme, C = US", "CN=joe,O=Acme,C=US", false),
        ("C=US,O=Acme,CN=joe", "C=US,O=Acme,CN=joe", true),
    ] {
        let said =
            world.run(&["cert", "issue", "--role", "client", "--ca", "ca", "--force", "--subject", given]);
        assert_eq!(said.ok().stderr.contains("reverse"), is_noted, "{given}");
        let info = run(&world, "cert info ca/joe.crt --json").ok().json();
        assert_eq!(info["certificates"][0]["subject"], expected, "{given}");
    }
}

#[test]
fn what_a_certificate_lacks_is_noted() {
    let world = World::new();
    run(&world, "cert ca -o ca").ok();
    let noted = |line: &str| run(&world, line).ok().stderr;
    assert!(noted("cert issue --role server a --dns *.test --ca ca").contains("reject *.test"));
    assert_eq!(noted("cert issue --role server b --dns *.app.test --ca ca"), "");
    if has_program("openssl") {
        let asks = "-addext extendedKeyUsage=serverAuth,clientAuth -addext tlsfeature=status_request";
        agrees(&world, &format!("req -new -key ca/a.key -subj /CN=a -out a.csr {asks}"));
        let said = noted("cert sign a.csr --role server --dns a --ca ca");
        assert!(said.contains("left out: clientAuth;") && said.contains("1.3.6.1.5.5.7.1.24"), "{said}");
    }
}

#[test]
fn init_refuses_what_would_have_no_effect() {
    let world = World::new();
    let stock =
        "ff02::1 ip6-allnodes\nfe00::0 ip6-localnet\n0.0.0.0 ads.example\n255.255.255.255 broadcasthost\n";
    for text in ["", "# none\n", "name,ip\n", stock] {
        world.write("hosts", text);
        let said = run(&world, "tls init -o certs --hosts-file hosts");
        assert!(said.code != 0 && said.stderr.contains("no hosts"), "{text}: {}", said.stderr);
        assert!(!world.path("certs").exists());
    }
    world.write("hosts", &format!("{stock}10.0.0.5 db\n"));
    let made = run(&world, "tls init -o certs --hosts-file hosts --json").ok().json();
    assert_eq!(made["made"].as_array().unwrap().len(), 3, "{made}");
    run(&world, "tls init -o certs --add-hosts --hosts b --permit b").failed(2, "CT-5101");
    run(&world, "cert ca -o other --issuer-lifetime 30d").failed(2, "CT-5101");
}

#[test]
fn roots_with_a_path_length_are_rotated() {
    for options in ["--preset mesh --path-length 0", "--path-length 1"] {
        let world = World::new();
        run(&world, &format!("ca init -o pki {options}")).ok();
        fs::copy(world.path("pki/ca.crt"), world.path("old.crt")).unwrap();
        run(&world, "ca rotate --ca pki").ok();
        run(&world, "ca rotate --ca pki --activate").ok();
        run(&world, "cert issue --role server web --ca pki -o out").ok();
        for root in ["old.crt", "pki/ca.crt"] {
            run(&world, &format!("cert verify --ca {root} out/web.crt")).ok();
            if has_program("openssl") {
                agrees(&world, &format!("verify -CAfile {root} -untrusted out/web.crt out/web.crt"));
            }
        }
    }
}

#[test]
fn what_no_verifier_could_use_is_refused_or_noted() {
    let world = World::new();
    run(&world, "ca init -o pki --permit a.example.com,10.1.0.0/16").ok();
    run(&world, "ca request -o team --cn Team").ok();
    for command in ["ca add-issuer", "ca sign-intermediate team/intermediate.csr"] {
        run(&world, &format!("{command} --ca pki --permit other.org,192.168.0.0/16")).failed(1, "CT-1211");
        for overlapping in ["10.0.0.0/8", "b.a.example.com", "example.com"] {
            run(&world, &format!("{command} --ca pki --permit {overlapping}")).ok();
        }
    }
    let client = "cert issue --role client --ca pki";
    assert!(run(&world, &format!("{client} ann.smith")).ok().stderr.contains("OpenSSL rejects"));
    assert_eq!(run(&world, &format!("{client} ann")).ok().stderr, "");
    run(&world, &format!("{client} bob --crl-url example.com/ca.crl")).failed(2, "CT-5101");
    run(&world, "csr create --key pki/client/ann.smith.key --cn ann --out ann.csr").ok();
    let said = run(&world, "cert sign ann.csr --role client --ca pki --out pki/client/ann.crt --force").ok();
    assert!(said.stderr.contains("ann.key is not the key"), "{}", said.stderr);
    world.run(&["ca", "request", "-o", "nameless", "--subject", ""]).failed(1, "CT-1205");
    run(&world, "ca request -o pki --cn Next").ok();
    assert!(run(&world, "ca add-issuer --ca pki").stderr.contains("would replace the key"));
    run(&world, "cert ca -o mesh --client-cn bob").failed(2, "CT-5101");
}
