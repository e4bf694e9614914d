//! `certus deliver` as root trusts nothing that the worker's user, or the program's, can write.

use std::fs;
use std::os::unix::fs::{MetadataExt, chown, lchown, symlink};
use std::path::{Path, PathBuf};

use rustix::fs::{CWD, FileType, Mode, mknodat};
use rustix::process::Signal;
use test_requirements::{has_program, is_root};

use super::{
    WORKER, cluster, configure, deliver, is_failing, set_mode, text, unprivileged_worker, wait_for_status,
    with_path_unit,
};
use crate::support::harness::{World, until};

fn can_run() -> bool {
    is_root("a worker of another user") && has_program("setpriv")
}

fn staged_entry(world: &World) -> PathBuf {
    let mut files = fs::read_dir(world.path("w/programs")).unwrap().flatten();
    files.find(|file| file.file_name().to_string_lossy().starts_with("entry-")).unwrap().path()
}

#[test]
fn files_that_nobody_delivers_are_reported_and_publish_shares_the_delivery() {
    if !can_run() {
        return;
    }
    let (world, _manager) = cluster();
    let then = "then: 'id -u >> reloads'";
    let entry = format!("{{names: app, dir: tls, owner: '${{OWNER:-1}}', group: 2, {then}}}");
    configure(&world, &format!("certificates: [{entry}]\npublish: {{crl: etc/certus.crl, {then}}}"));
    world.write_secret("certus.env", "# a comment\nOWNER='7'\n");
    let node = unprivileged_worker(&world);
    wait_for_status(&world, &["tls at db-1: `certus deliver` has not delivered"]);
    deliver(&world).ok();
    assert_eq!(text(&world, "reloads"), "0\n");
    let key = fs::metadata(world.path("tls/tls.key")).unwrap();
    assert_eq!((key.uid(), key.gid(), key.mode() & 0o777), (7, 2, 0o640));
    assert_eq!(text(&world, "etc/certus.crl"), text(&world, "tls/crl.pem"));
    with_path_unit(&world, || {
        until("the report ends", || !is_failing(&world, "tls"), || node.log());
        set_mode(&world, "w.yaml", 0o664);
        node.signal(Signal::HUP);
        wait_for_status(
            &world,
            &["tls at db-1: `certus deliver` cannot use w.yaml", "other users can change"],
        );
    });
}

#[test]
fn deliver_copies_only_a_key_with_its_chain_to_where_root_says() {
    if !can_run() {
        return;
    }
    let (world, _manager) = cluster();
    configure(&world, "certificates: [{names: app, dir: own/tls, crl: false, then: 'echo >> reloads'}]");
    fs::create_dir(world.path("own")).unwrap();
    chown(world.path("own"), Some(WORKER), None).unwrap();
    let node = unprivileged_worker(&world);
    until("it has staged", || world.path("w/programs/request").exists(), || node.log());
    assert_eq!(node.end(), 0);
    let staged = staged_entry(&world);
    let good = fs::read_to_string(&staged).unwrap();
    let of_root = world.write_secret("of-root.pem", &good);
    let write = |path: &Path, text: &str| {
        fs::write(path, text).unwrap();
        chown(path, Some(WORKER), None).unwrap();
    };
    let chain = good.split("-----BEGIN PRIVATE").next().unwrap();
    let other_key = text(&world, "w/certs/worker-db-1/node.key");
    let replacements: [(&str, &dyn Fn()); 7] = [
        ("symbolic link", &|| symlink(&of_root, &staged).unwrap()),
        ("hard link", &|| fs::hard_link(&of_root, &staged).unwrap()),
        ("another owner", &|| fs::write(&staged, &good).unwrap()),
        ("not a regular file", &|| mknodat(CWD, &staged, FileType::Fifo, Mode::RUSR, 0).unwrap()),
        ("at most", &|| write(&staged, &good.repeat(500))),
        ("not what a worker stages", &|| write(&staged, "some text")),
        ("not what a worker stages", &|| write(&staged, &format!("{chain}{other_key}"))),
    ];
    for (reason, replace) in replacements {
        fs::remove_file(&staged).unwrap();
        replace();
        let said = deliver(&world).failed(3, "CT-3130").stderr;
        assert!(said.contains(reason), "{said}");
        assert!(!world.path("own/tls").exists() && !world.path("reloads").exists(), "{reason}");
    }
    write(&staged, &format!("smuggled\n{good}"));

    // The user who owns a directory on the way cannot redirect the files.
    fs::create_dir(world.path("elsewhere")).unwrap();
    symlink("../elsewhere", world.path("own/tls")).unwrap();
    lchown(world.path("own/tls"), Some(WORKER), None).unwrap();
    assert!(deliver(&world).failed(3, "CT-3101").stderr.contains("a link that another user can replace"));
    assert_eq!(fs::read_dir(world.path("elsewhere")).unwrap().count(), 0);
    fs::remove_file(world.path("own/tls")).unwrap();

    // Nor can the worker redirect the reads, or change what root believes.
    fs::rename(world.path("w/programs"), world.path("w/moved")).unwrap();
    symlink("moved", world.path("w/programs")).unwrap();
    deliver(&world).failed(1, "CT-3101");
    fs::remove_file(world.path("w/programs")).unwrap();
    fs::rename(world.path("w/moved"), world.path("w/programs")).unwrap();
    world.write_secret("certus.env", "");
    for (file, exit, code) in
        [("w.yaml", 2, "CT-5102"), ("certus.env", 2, "CT-5102"), ("delivered", 1, "CT-3101")]
    {
        chown(world.path(file), Some(WORKER), None).unwrap();
        assert!(deliver(&world).failed(exit, code).stderr.contains("other users can change"), "{file}");
        chown(world.path(file), Some(0), None).unwrap();
    }
    assert!(!world.path("own/tls").exists());

    for _ in 0..2 {
        deliver(&world).ok();
        assert_eq!(text(&world, "own/tls/tls.crt") + &text(&world, "own/tls/tls.key"), good);
        assert_eq!(text(&world, "reloads"), "\n");
    }
    fs::remove_file(world.path("own/tls/tls.key")).unwrap();
    deliver(&world).ok();
    assert!(world.path("own/tls/tls.key").exists());
}

#[test]
fn each_delivery_knows_the_lost_reloads_of_the_former_ones() {
    if !can_run() {
        return;
    }
    let (world, _manager) = cluster();
    with_path_unit(&world, || super::loses_reloads(&world, || unprivileged_worker(&world)));
}
