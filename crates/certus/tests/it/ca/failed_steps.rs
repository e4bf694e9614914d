//! Each file operation of each writing command fails in turn, and the CA goes on working.

use std::os::unix::fs::MetadataExt;

use test_requirements::has_program;

use crate::support::harness::{World, preloaded};

/// Fails operation number `FAIL_AT` below the working directory, and from then on each one on the same path. The file
/// `failed` has that path. A later process fails on it too if `FAIL_AT` is 0.
const FAILING: &str = r#"
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
static char failed[4096];
static int count;
static int fails(const char *path) {
    if (!strstr(path, "/trial/")) return 0;
    int at = atoi(getenv("FAIL_AT"));
    FILE *note = at == 0 ? fopen("../failed", "r") : ++count == at ? fopen("../failed", "w") : 0;
    if (note && at) fputs(strcpy(failed, path), note);
    if (note && !at) fgets(failed, sizeof failed, note);
    if (note) fclose(note);
    if (strcmp(path, failed)) return 0;
    errno = EIO;
    return 1;
}
static int fails_open(int file) {
    char link[64], path[4096] = "";
    sprintf(link, "/proc/self/fd/%d", file);
    return readlink(link, path, sizeof path - 1) > 0 && fails(path);
}
#define AS(name, condition) long own_##name(long, long, long) __asm__(#name); \
    long own_##name(long a, long b, long c) { \
        return (condition) ? -1 : ((long (*)(long, long, long))dlsym(RTLD_NEXT, #name))(a, b, c); \
    }
AS(open64, (b & O_CREAT) && fails((char *)a))
AS(rename, fails((char *)b))
AS(unlink, fails((char *)a))
AS(mkdir, fails((char *)a))
AS(write, fails_open(a))
AS(fchmod, fails_open(a))
AS(fsync, fails_open(a))
AS(fdatasync, fails_open(a))
"#;

fn project(world: &World) {
    world.line("ca init --preset private -o project/pki").ok();
    for name in ["a", "b"] {
        world.line(&format!("cert issue --role server {name} --ca project/pki -o project/tls")).ok();
    }
    world.line("ca crl --ca project/pki").ok();
}

fn survives_each_failure(command: &str) {
    let world = World::new();
    let Some(failing) = preloaded(&world, "failing", FAILING).filter(|_| has_program("openssl")) else {
        return;
    };
    project(&world);
    let certus = format!("LD_PRELOAD={} {}", failing.display(), env!("CARGO_BIN_EXE_certus"));
    for step in 1.. {
        let said = world.shell(&format!(
            "rm -rf trial failed; cp -a project trial; cd trial; FAIL_AT={step} {certus} {command} --ca pki"
        ));
        let Ok(failed) = std::fs::read_to_string(world.path("failed")) else {
            assert!(said.code == 0 && step > 10, "{step}: {}", said.stderr);
            return;
        };
        let context = format!("step {step} at {failed}: {}{}", said.stdout, said.stderr);
        assert!([0, 1, 3].contains(&said.code), "{context}");
        if command == "cert renew --all" && failed.contains("/tls/") && said.code != 0 {
            let renewed =
                |name| world.shell(&format!("cmp project/tls/{name}.key trial/tls/{name}.key")).code != 0;
            assert!(
                said.code == 3 && said.stdout.contains("not renewed") && (renewed("a") || renewed("b")),
                "{context}"
            );
        }
        // An output stays broken. The CA's own files must work again.
        let at = if failed.contains("/tls") { 0 } else { 1000 };
        let next = world.shell(&format!(
            "set -e; cd trial; export FAIL_AT={at}; {certus} cert issue --role server next --ca pki -o .; {certus} ca crl --ca pki
             openssl verify -trusted pki/ca.crt -crl_check -CRLfile pki/all.crl -untrusted next.crt next.crt"
        ));
        assert_eq!(next.code, 0, "{context}\n{}", next.stderr);
    }
}

#[test]
fn issuing() {
    survives_each_failure("cert issue --role server c -o tls");
}

#[test]
fn renewing() {
    survives_each_failure("cert renew --all");
}

#[test]
fn revoking() {
    survives_each_failure("cert revoke a");
}

#[test]
fn signing_crls() {
    survives_each_failure("ca crl");
}

#[test]
fn adding_an_intermediate() {
    survives_each_failure("ca add-issuer");
}

#[test]
fn rotating_the_root() {
    survives_each_failure("ca rotate");
}

#[test]
fn an_output_below_a_file_or_an_unknown_name_fails_alone() {
    let world = World::new();
    project(&world);
    world.line("cert issue --role server c --ca project/pki -o project/tls/a.crt").failed(1, "CT-3101");
    let said = world.line("cert renew a nobody b --ca project/pki --json");
    let report = said.json();
    assert_eq!(
        (said.code, report["made"].as_array().unwrap().len(), report["left"][0]["name"].as_str()),
        (3, 2, Some("nobody"))
    );
}

#[test]
fn a_mount_may_deny_or_ignore_modes() {
    let world = World::new();
    let certus = |name, fchmod: &str| {
        let source = format!(
            "#include <errno.h>\n#include <unistd.h>\n#include <sys/syscall.h>\nint fchmod(int file, unsigned mode) {{ {fchmod} }}"
        );
        preloaded(&world, name, &source)
            .map(|shim| format!("LD_PRELOAD={} {}", shim.display(), env!("CARGO_BIN_EXE_certus")))
    };
    let Some(denied) = certus("denies", "errno = EPERM; return -1;") else { return };
    world.shell(&format!("{denied} ca init -o one && {denied} cert issue --role server web --ca one")).ok();
    let ignored = certus("ignores", "return syscall(SYS_fchmod, file, 0755);").unwrap();
    world.shell(&format!("{ignored} ca init -o two")).failed(1, "CT-3102");
    assert!(!world.path("two/ca.key").exists());
    world.write_secret("pass", "a long passphrase");
    world.shell(&format!("{ignored} ca init -o two --passphrase-file pass")).ok();
}

#[test]
fn a_host_that_cannot_be_written_fails_alone() {
    let world = World::new();
    world.line("tls init -o certs --hosts h1").ok();
    world.write("certs/h3", "in the way");
    // Undoing the batch leaves a directory that the user has made.
    world.shell("mkdir -m 751 certs/h2").ok();
    let said = world.line("tls init -o certs --add-hosts --hosts h2,h3,h4").failed(1, "CT-3101");
    assert!(said.stderr.contains("h3") && !said.stdout.contains("h3"), "{}{}", said.stdout, said.stderr);
    assert_eq!(std::fs::metadata(world.path("certs/h2")).unwrap().mode() & 0o777, 0o751);
    assert!(["h2", "h4"].iter().all(|host| world.path(&format!("certs/{host}/server.crt")).exists()));
}

#[test]
fn a_mounted_certificate_keeps_its_key() {
    let world = World::new();
    project(&world);
    let mounted = |command: &str| {
        world.shell(&format!(
            "unshare --mount sh -c 'mount --bind project/tls/a.crt project/tls/a.crt && {command}'"
        ))
    };
    if mounted("cp project/tls/a.key before.key").code != 0 {
        return test_requirements::skipped("no mount namespace can be made");
    }
    let said = mounted(&format!("{} cert renew --all --ca project/pki", env!("CARGO_BIN_EXE_certus")));
    assert!(
        said.code == 3 && said.stdout.contains("mount point") && said.stdout.contains("b.crt"),
        "{}{}",
        said.stdout,
        said.stderr
    );
    world.shell("cmp before.key project/tls/a.key").ok();
}
