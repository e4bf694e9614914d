//! Roots in the trust stores of a machine. No test changes those of the machine that it runs on.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use test_requirements::Bounded;
use test_requirements::{has_program, is_root};

use crate::support::harness::World;

/// The user `nobody`.
const NOBODY: u32 = 65_534;

/// A system as Debian has it, in a directory.
fn debian(world: &World) {
    for dir in [
        "usr/local/share/ca-certificates",
        "usr/share/ca-certificates",
        "etc/ssl/certs",
        "etc/ca-certificates/update.d",
    ] {
        fs::create_dir_all(world.path("sys").join(dir)).unwrap();
    }
    world.write("sys/etc/ca-certificates.conf", "");
}

/// A program that always fails.
fn failing(world: &World, name: &str) {
    fs::create_dir_all(world.path(name).parent().unwrap()).unwrap();
    world.write_program(name, "#!/bin/sh\nexit 1\n");
}

#[test]
fn a_root_is_trusted_by_a_system_until_it_is_removed() {
    if !has_program("update-ca-certificates") {
        return;
    }
    let world = World::new();
    debian(&world);
    world.run(&["ca", "init", "--preset", "mesh", "--permit", ".internal", "-o", "c"]).ok();
    // Every system trusts some public CA.
    world.run(&["ca", "init", "--preset", "mesh", "-o", "public"]).ok();
    let public = fs::read_to_string(world.path("public/ca.crt")).unwrap();
    world.write("sys/usr/share/ca-certificates/public.crt", &public);
    world.write("sys/etc/ca-certificates.conf", "public.crt\n");
    let trust = |verb: &str| {
        let said = world.run(&["trust", verb, "c/ca.crt", "--sysroot", "sys", "--json"]).ok();
        let json = said.json();
        let store = &json["stores"][0];
        (store["trusted"].as_bool().unwrap(), store["changed"].as_bool().unwrap(), said.stderr)
    };
    assert_eq!(trust("status"), (false, false, String::new()));
    // Limited to some names, so there is nothing to warn of.
    assert_eq!(trust("install"), (true, true, String::new()));
    assert_eq!(trust("install"), (true, false, String::new()));
    let bundle = world.path("sys/etc/ssl/certs/ca-certificates.crt");
    let root = fs::read_to_string(world.path("c/ca.crt")).unwrap();
    assert!(fs::read_to_string(&bundle).unwrap().contains(root.trim()));
    // If the update fails, programs still trust it, and `status` says so.
    failing(&world, "broken/update-ca-certificates");
    let mut uninstall = world.command(&["trust", "uninstall", "c/ca.crt", "--sysroot", "sys"]);
    uninstall.env("PATH", world.path("broken"));
    let said = world.run_with(uninstall, "").failed(1, "CT-3101");
    assert!(said.stderr.contains("update-ca-certificates failed"), "{}", said.stderr);
    assert_eq!(trust("status"), (true, false, String::new()));
    assert_eq!(trust("uninstall"), (false, true, String::new()));
    let left = fs::read_to_string(&bundle).unwrap();
    assert!(left.contains(public.trim()) && !left.contains(root.trim()));

    world.run(&["ca", "init", "--preset", "mesh", "-o", "open"]).ok();
    let said = world.run(&["trust", "install", "open/ca.crt", "--sysroot", "sys"]).ok();
    assert!(said.stderr.contains("pose as any web site"), "{}", said.stderr);
    world.run(&["cert", "issue", "--role", "server", "a.internal", "--ca", "c", "-o", "c"]).ok();
    world.run(&["trust", "install", "c/a.internal.crt", "--sysroot", "sys"]).failed(1, "CT-1214");
    world.run(&["trust", "install", "c/ca.crt", "--sysroot", "none"]).failed(1, "CT-3101");
}

/// Returns for each root of `file` whether the image trusts it after the command.
fn in_image(world: &World, verb: &str, file: &str) -> Vec<bool> {
    let json = world.run(&["trust", verb, file, "--sysroot", "sys", "--json"]).ok().json();
    json["roots"].as_array().unwrap().iter().map(|root| root["stores"][0]["trusted"] == true).collect()
}

/// Makes the roots `a` and `b`, and `both.pem`. Returns their texts.
fn two_roots(world: &World) -> [String; 2] {
    let roots = ["a", "b"].map(|dir| {
        world.run(&["ca", "init", "--preset", "mesh", "-o", dir]).ok();
        fs::read_to_string(world.path(dir).join("ca.crt")).unwrap()
    });
    world.write("both.pem", &roots.concat());
    roots
}

#[test]
fn an_image_gets_every_root_of_a_file_with_links_that_are_valid_inside() {
    if !has_program("update-ca-certificates") {
        return;
    }
    let world = World::new();
    debian(&world);
    let [a, _] = two_roots(&world);
    world.write_program(
        "sys/etc/ca-certificates/update.d/hook",
        &format!("#!/bin/sh\n: > '{}'\n", world.path("ran").display()),
    );
    symlink("/only/in/the/image", world.path("sys/etc/ssl/certs/own.pem")).unwrap();
    let targets = || {
        let entries = fs::read_dir(world.path("sys/etc/ssl/certs")).unwrap().flatten();
        entries.filter_map(|entry| fs::read_link(entry.path()).ok()).collect::<Vec<_>>()
    };
    // Debian ignores a file with this ending.
    world.write("sys/usr/local/share/ca-certificates/a.pem", &a);
    assert_eq!(in_image(&world, "status", "both.pem"), [false, false]);
    assert_eq!(in_image(&world, "install", "both.pem"), [true, true]);
    let to_roots =
        targets().iter().filter(|target| target.starts_with("/usr/local/share/ca-certificates")).count();
    assert_eq!((to_roots, targets().len()), (2, 5), "{:?}", targets());
    assert_eq!(in_image(&world, "uninstall", "both.pem"), [false, false]);
    assert_eq!(targets(), [Path::new("/only/in/the/image")]);
    assert!(!world.path("ran").exists());

    // A root that a package provides cannot be removed.
    world.write("sys/usr/share/ca-certificates/a.crt", &a);
    world.write("sys/etc/ca-certificates.conf", "a.crt\n");
    in_image(&world, "install", "a/ca.crt");
    let said = world.run(&["trust", "uninstall", "a/ca.crt", "--sysroot", "sys"]).failed(1, "CT-3101");
    assert!(said.stderr.contains("still trusts the root"), "{}", said.stderr);
}

#[test]
fn an_absolute_link_in_an_image_does_not_lead_out_of_it() {
    let world = World::new();
    let [a, b] = two_roots(&world);
    fs::create_dir_all(world.path("sys/etc/pki/ca-trust/source/anchors")).unwrap();
    let outside = world.path("outside");
    let inside = world.path("sys").join(outside.strip_prefix("/").unwrap()).join("pem");
    symlink(&outside, world.path("sys/etc/pki/ca-trust/extracted")).unwrap();
    fs::create_dir_all(&inside).unwrap();
    fs::write(inside.join("tls-ca-bundle.pem"), format!("# a public CA\n{a}")).unwrap();
    assert_eq!(in_image(&world, "install", "b/ca.crt"), [true]);
    assert_eq!(in_image(&world, "status", "both.pem"), [true, true]);
    assert_eq!(in_image(&world, "uninstall", "b/ca.crt"), [false]);
    let left = fs::read_to_string(inside.join("tls-ca-bundle.pem")).unwrap();
    assert!(left.contains(a.trim()) && !left.contains(b.trim()) && !outside.exists());
}

#[test]
fn the_one_command_that_needs_root_is_printed() {
    if !is_root("another user") || !has_program("update-ca-certificates") {
        return;
    }
    let world = World::new();
    debian(&world);
    world.run(&["ca", "init", "--preset", "mesh", "--permit", ".internal", "-o", "c"]).ok();
    world.write("root.crt", &fs::read_to_string(world.path("c/ca.crt")).unwrap());
    fs::set_permissions(world.path(""), Permissions::from_mode(0o755)).unwrap();
    // The build may be below a directory that others cannot access.
    let program = world.path("certus");
    world.copy_binary(&program);
    let mut install = world.command_of(&program, &["trust", "install", "root.crt", "--sysroot", "sys"]);
    install.uid(NOBODY).gid(NOBODY);
    let said = world.run_with(install, "").failed(1, "CT-3101");
    let printed = said.stderr.lines().find_map(|line| Some(line.split_once("hint")?.1.trim()));
    let printed = printed.unwrap().strip_prefix("sudo ").unwrap();
    let status = || world.run(&["trust", "status", "c/ca.crt", "--sysroot", "sys"]).ok().stdout;
    assert!(status().contains("not trusted"));
    let ran =
        Command::new("sh").args(["-c", printed]).env("HOME", world.path("user")).bounded_output().unwrap();
    assert!(ran.status.success(), "{printed}: {}", String::from_utf8_lossy(&ran.stderr));
    assert!(!status().contains("not trusted"));
}

#[test]
fn a_store_whose_tool_is_missing_is_reported_with_the_others() {
    let world = World::new();
    world.run(&["ca", "init", "--preset", "mesh", "-o", "c"]).ok();
    fs::create_dir_all(world.path("user/.mozilla/firefox/a.default")).unwrap();
    world.write("user/.mozilla/firefox/a.default/cert9.db", "");
    failing(&world, "java/bin/keytool");
    fs::create_dir_all(world.path("java/lib/security")).unwrap();
    world.write("java/lib/security/cacerts", "");
    let mut status = world.command(&["trust", "status", "c/ca.crt", "--store", "nss,java"]);
    status.env("JAVA_HOME", world.path("java")).env("PATH", world.path("none"));
    let said = world.run_with(status, "").failed(1, "CT-3101");
    assert!(said.stderr.contains("install libnss3-tools"), "{}", said.stderr);
    for (store, state) in [("nss", "unknown"), ("java", "not trusted")] {
        let line = said.stdout.lines().find(|line| line.starts_with(store)).unwrap();
        assert!(line.contains(state), "{}", said.stdout);
    }
}

#[test]
fn browsers_trust_a_root_until_it_is_removed() {
    if !has_program("certutil") {
        return;
    }
    let world = World::new();
    world.run(&["ca", "init", "--preset", "mesh", "-o", "c"]).ok();
    for dir in [".pki/nssdb", ".local/share/pki/nssdb", ".mozilla/firefox/a.default"] {
        let dir = world.path("user").join(dir);
        fs::create_dir_all(&dir).unwrap();
        let database = format!("sql:{}", dir.display());
        let made =
            Command::new("certutil").args(["-N", "--empty-password", "-d", &database]).bounded_status();
        assert!(made.unwrap().success());
    }
    let trust = |verb: &str| {
        let mut command = world.command(&["trust", verb, "c/ca.crt", "--store", "nss", "--json"]);
        command.env_remove("XDG_DATA_HOME").env_remove("XDG_CONFIG_HOME");
        let json = world.run_with(command, "").ok().json();
        let stores = json["stores"].as_array().unwrap().clone();
        stores.iter().map(|store| store["trusted"].as_bool().unwrap()).collect::<Vec<_>>()
    };
    assert_eq!(trust("status"), [false; 3]);
    // A user has imported it: once with trust, and once only for e-mail.
    for (dir, flags) in [(".pki/nssdb", "C,,"), (".local/share/pki/nssdb", ",C,")] {
        let mut add = Command::new("certutil");
        add.args(["-A", "-n", "our root", "-t", flags, "-i", "c/ca.crt", "-d", &format!("sql:user/{dir}")]);
        assert!(add.current_dir(world.path("")).bounded_status().unwrap().success());
    }
    assert_eq!(trust("status"), [true, false, false]);
    assert_eq!(trust("install"), [true; 3]);
    assert_eq!(trust("uninstall"), [false; 3]);
}

#[test]
fn java_trusts_a_root_until_it_is_removed() {
    if !has_program("keytool") {
        return;
    }
    let world = World::new();
    world.run(&["ca", "init", "--preset", "mesh", "-o", "c"]).ok();
    // A Java of its own: the programs of the installed one, with another store.
    let java = fs::canonicalize(find("keytool")).unwrap();
    let home = world.path("java");
    fs::create_dir_all(home.join("lib/security")).unwrap();
    fs::create_dir_all(home.join("bin")).unwrap();
    symlink(&java, home.join("bin/keytool")).unwrap();
    let store = home.join("lib/security/cacerts");
    let make = [
        "-genkeypair",
        "-alias",
        "other",
        "-dname",
        "CN=other",
        "-storepass",
        "changeit",
        "-keypass",
        "changeit",
        "-keyalg",
        "EC",
        "-keystore",
    ];
    assert!(Command::new("keytool").args(make).arg(&store).bounded_output().unwrap().status.success());
    let trust = |verb: &str| {
        let mut command = world.command(&["trust", verb, "c/ca.crt", "--store", "java", "--json"]);
        command.env("JAVA_HOME", &home);
        world.run_with(command, "").ok().json()["stores"][0]["trusted"].as_bool().unwrap()
    };
    assert!(!trust("status"));
    assert!(trust("install"));
    assert!(!trust("uninstall"));
    let mut import = Command::new("keytool");
    import
        .args(["-importcert", "-noprompt", "-alias", "our root", "-storepass", "changeit", "-keystore"])
        .arg(&store);
    assert!(import.arg("-file").arg(world.path("c/ca.crt")).bounded_output().unwrap().status.success());
    assert!(trust("status") && !trust("uninstall"));
}

fn find(program: &str) -> std::path::PathBuf {
    let path = std::env::var_os("PATH").unwrap();
    std::env::split_paths(&path).map(|dir| dir.join(program)).find(|file| file.is_file()).unwrap()
}
