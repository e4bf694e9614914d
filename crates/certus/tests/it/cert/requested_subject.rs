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
