//! `certus cert sign` keeps the common name of a request only if it passes for nobody else.

use crate::support::harness::World;

#[test]
fn a_ca_in_files_signs_no_common_name_that_was_not_granted() {
    let world = World::new();
    world.line("ca init -o pki").ok();
    world.line("key create --output bob.key").ok();
    world.line("csr create --key bob.key --cn ann --dns bob.example.org --output bob.csr").ok();
    for (options, subject) in [
        ("--role client --email bob@example.org", "CN=bob@example.org"),
        ("--role client --allow-name *.example.org", "CN=bob.example.org"),
        ("--role agent --dns bob.example.org", "CN=bob.example.org"),
        ("--role client --dns ann", "CN=ann"),
        ("--role client --email bob@example.org --cn ann", "CN=ann"),
    ] {
        world.line(&format!("cert sign bob.csr {options} --ca pki --output bob.crt --force")).ok();
        let info = world.line("cert info bob.crt --json").ok().json();
        assert_eq!(info["certificates"][0]["subject"], subject, "{options}");
    }
    world
        .line("csr create --key bob.key --subject CN=bob@example.org,O=system:masters --output group.csr")
        .ok();
    for names in ["", "--email bob@example.org"] {
        world
            .line(&format!("cert sign group.csr --role client {names} --ca pki --output group.crt --force"))
            .ok();
        let info = world.line("cert info group.crt --json").ok().json();
        assert_eq!(info["certificates"][0]["subject"], "CN=bob@example.org");
    }
}

#[test]
fn a_wrongly_encoded_subject_is_signed_in_a_form_that_others_read() {
    if !test_requirements::has_python_module("cryptography") {
        return;
    }
    let world = World::new();
    let _manager = world.manager();
    world.line("ca init --preset mesh -o pki").ok();
    world.line("key create -o meter.key").ok();
    // `meter_17` and `R&D` as PrintableStrings, and an empty unit.
    let subject = "CN=#13086d657465725f3137,OU=#0c00,O=#1303522644";
    world.line(&format!("csr create --key meter.key --subject {subject} -o meter.csr")).ok();
    for signer in ["--ca pki", "--cluster"] {
        let said = world
            .line(&format!("cert sign meter.csr --role server --dns meter_17 -o meter.crt --force {signer}"))
            .ok();
        assert!(said.stderr.contains("wrongly encoded"), "{}", said.stderr);
        let read = "from cryptography import x509; print(x509.load_pem_x509_certificate(open('meter.crt', 'rb').read()).subject.rfc4514_string())";
        assert_eq!(world.shell(&format!("python3 -c \"{read}\"")).ok().stdout, "CN=meter_17,O=R&D\n");
    }
    world.line(&format!("cert issue --role client --subject {subject} --ca pki")).failed(1, "CT-1205");
}

#[test]
fn a_uri_that_go_cannot_parse_is_not_signed() {
    let world = World::new();
    world.line("ca init --preset mesh -o pki").ok();
    let issue =
        |uri| world.line(&format!("cert issue --role client ann --ca pki --force --san uri:{uri}")).code;
    for uri in [
        "spiffe://a..test/x",
        "https://a.test./",
        "https://a.test/%zz",
        "https://a.test:x/",
        "https://[zz/",
        "https://u[@a.test/",
    ] {
        assert_ne!(issue(uri), 0, "{uri}");
    }
    for uri in ["spiffe://a.test/x", "https://u:p@a.test:8443/%20?q#f", "https://[::1]/", "https://[::1]:1"] {
        assert_eq!(issue(uri), 0, "{uri}");
    }
}
