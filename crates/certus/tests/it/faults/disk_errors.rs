//! Disks that fail under running daemons: a file system that becomes read-only like ext4 after a fault, and a
//! disk whose fsync fails. No acknowledged change is lost.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use test_requirements::Bounded;
use test_requirements::{has_linux_calls, is_root, skipped};

use crate::faults::full_disk::founded_on;
use crate::support::harness::{Daemon, World};
use crate::support::process::{preloaded, succeeds};

/// An ext4 file system in a file, whose faults can be triggered. Unmounted on drop.
struct Ext4 {
    image: String,
    place: String,
}

impl Ext4 {
    fn mount(world: &World) -> Option<Ext4> {
        if !is_root("a file system that fails") {
            return None;
        }
        let (image, place) = (world.path("disk.img"), world.path("disk"));
        fs::File::create(&image).unwrap().set_len(96 << 20).unwrap();
        fs::create_dir_all(&place).unwrap();
        let disk = Ext4 { image: image.display().to_string(), place: place.display().to_string() };
        if !succeeds("mkfs.ext4", &["-q", "-F", &disk.image]) || !disk.mounted() {
            skipped("no ext4 on a loop device can be mounted");
            return None;
        }
        // In containers `/sys` is often read-only.
        if let Err(error) = fs::OpenOptions::new().write(true).open(disk.trigger()) {
            skipped(format_args!("the kernel cannot be told that ext4 has a fault: {error}"));
            return None;
        }
        Some(disk)
    }

    fn mounted(&self) -> bool {
        succeeds("mount", &["-o", "loop,errors=remount-ro", &self.image, &self.place])
    }

    /// Triggers a fault: the file system becomes read-only, also for open files.
    fn fail(&self) {
        fs::write(self.trigger(), "by a test").unwrap();
    }

    /// The kernel's file that triggers a fault of this file system.
    fn trigger(&self) -> PathBuf {
        let mounts = fs::read_to_string("/proc/mounts").unwrap();
        let device = mounts.lines().find_map(|line| {
            let mut words = line.split(' ');
            let device = words.next()?;
            (words.next()? == self.place).then(|| device.to_owned())
        });
        // Never another file system than this one.
        let name = device.unwrap().strip_prefix("/dev/loop").unwrap().parse::<u32>().unwrap();
        PathBuf::from(format!("/sys/fs/ext4/loop{name}/trigger_fs_error"))
    }

    /// Checks and mounts it again, once it is not in use.
    fn mend(&self) {
        assert!(succeeds("umount", &[&self.place]));
        // The exit code is 1 if it repaired something.
        let mended = Command::new("e2fsck").args(["-p", &self.image]).bounded_output().unwrap();
        assert!(mended.status.code() < Some(4), "{mended:?}");
        assert!(self.mounted());
    }
}

impl Drop for Ext4 {
    fn drop(&mut self) {
        succeeds("umount", &["-l", &self.place]);
    }
}

/// Lets `fsync` fail while a file exists.
const NOT_KEPT: &str = r#"
#define _GNU_SOURCE
#include <errno.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>
static int told(long call, int file) {
    const char *broken = getenv("TEST_DISK_BROKEN");
    if (broken && access(broken, F_OK) == 0) { errno = EIO; return -1; }
    return syscall(call, file);
}
int fsync(int file) { return told(SYS_fsync, file); }
int fdatasync(int file) { return told(SYS_fdatasync, file); }
"#;

/// Daemons on a disk whose fsync can fail.
struct Unkept {
    world: World,
    shim: PathBuf,
    broken: PathBuf,
}

impl Unkept {
    fn new() -> Option<Unkept> {
        let world = World::new();
        let shim = preloaded(&world, "unkept", NOT_KEPT)?;
        let broken = world.path("broken");
        Some(Unkept { world, shim, broken })
    }

    fn daemon(&self, words: &[&str]) -> Daemon {
        let mut command = self.world.command(words);
        command.env("LD_PRELOAD", &self.shim).env("TEST_DISK_BROKEN", &self.broken);
        self.world.daemon_with(command)
    }
}

/// Creates tokens until one is refused. Checks that the manager stops with the right error.
#[track_caller]
fn ends_in_words(world: &World, manager: Daemon, answered: &mut Vec<String>, system_says: &str) {
    let mut refused = None;
    // The first change that must be written fails.
    for _ in 0..10 {
        let said = world.run(&["token", "create", "--role", "worker"]);
        if said.code != 0 {
            refused = Some(said.stderr);
            break;
        }
        answered.push(said.stdout.trim_end().to_owned());
    }
    let refused = refused.unwrap_or_else(|| panic!("it goes on writing: {}", manager.log()));
    assert!(refused.contains("error CT-") && refused.contains("  hint "), "{refused}");
    assert!(!refused.contains("panicked"), "{refused}");
    let log = manager.log_path().to_owned();
    assert_eq!(manager.ended(), 1, "it ends, so that nothing is lost");
    let log = fs::read_to_string(log).unwrap();
    assert!(log.contains("CT-4103") && log.contains("free or repair the disk"), "{log}");
    assert!(log.contains(system_says) && !log.contains("panicked"), "{log}");
}

/// Checks that all acknowledged tokens are on record.
#[track_caller]
fn knows(world: &World, answered: &[String]) {
    let listed = world.run(&["token", "list", "--json"]).ok().json();
    let known = listed["tokens"].as_array().unwrap().len();
    assert!(known >= answered.len(), "{known} of {} tokens are on record (I4)", answered.len());
}

#[test]
fn i4_a_manager_whose_disk_turns_read_only_says_so_and_loses_nothing() {
    let world = World::new();
    let Some(disk) = Ext4::mount(&world) else { return };
    let dir = founded_on(&world, &world.path("disk"));
    let start = ["manager", "start", "--data-dir", &dir];
    let manager = world.daemon(&start);
    manager.ready(Path::new(&dir));
    let mut answered: Vec<String> = (0..5).map(|number| world.token(&format!("t{number}"), &[])).collect();
    disk.fail();
    ends_in_words(&world, manager, &mut answered, "Read-only file system");
    // A restart on this disk fails with an error too, as under a service manager.
    let again = world.run(&start);
    assert_eq!(again.code, 1, "{}", again.stderr);
    assert!(again.stderr.contains("error CT-") && again.stderr.contains("  hint "), "{}", again.stderr);
    assert!(again.stderr.contains("Read-only") && !again.stderr.contains("panicked"), "{}", again.stderr);
    disk.mend();
    let manager = world.daemon(&start);
    manager.ready(Path::new(&dir));
    knows(&world, &answered);
    assert_eq!(manager.end(), 0);
}

#[test]
fn i4_a_manager_whose_disk_does_not_keep_what_it_is_told_says_so_and_loses_nothing() {
    let Some(unkept) = Unkept::new() else { return };
    let world = &unkept.world;
    assert_eq!(world.manager().end(), 0);
    let start = ["manager", "start", "--data-dir", "m1"];
    let manager = unkept.daemon(&start);
    manager.ready(&world.path("m1"));
    let mut answered: Vec<String> = (0..5).map(|number| world.token(&format!("t{number}"), &[])).collect();
    fs::write(&unkept.broken, "").unwrap();
    ends_in_words(world, manager, &mut answered, "Input/output error");
    fs::remove_file(&unkept.broken).unwrap();
    let manager = unkept.daemon(&start);
    manager.ready(&world.path("m1"));
    knows(world, &answered);
    assert_eq!(manager.end(), 0);
}

/// Checks that a worker reports the failed disk and continues.
#[track_caller]
fn goes_on(world: &World, worker: &Daemon, dir: &Path, system_says: &str) {
    world.run(&["cert", "rotate", "--node", "web-1"]).ok();
    worker.wait_for_log("in memory only");
    let line = worker.log().lines().find(|line| line.contains("in memory only")).unwrap().to_owned();
    assert!(line.contains("CT-3302") && line.contains(system_says), "{line}");
    worker.ready(dir);
    // A revocation is enforced all the same.
    world.token("other", &["--id", "web-2"]);
    let address = world.manager_address();
    let other = ["worker", "start", "--manager", &address, "--id", "web-2", "--data-dir", "w2"];
    let other = world.daemon(&[&other[..], &["--token-file", "other"]].concat());
    other.ready(&world.path("w2"));
    world.run(&["cert", "revoke", "web-2", "--wait"]).ok();
    worker.wait_for_log("a trust update is in force");
}

/// I9: a node continues with a read-only disk. After the repair and a restart it works as before.
#[test]
fn i9_a_worker_whose_disk_turns_read_only_goes_on() {
    let world = World::new();
    let Some(disk) = Ext4::mount(&world) else { return };
    let manager = world.manager();
    let (address, dir) = (world.manager_address(), world.path("disk/w1"));
    let data_dir = dir.display().to_string();
    world.token("token", &["--id", "web-1"]);
    let start = ["worker", "start", "--manager", &address, "--id", "web-1", "--data-dir", &data_dir];
    let worker = world.daemon(&[&start[..], &["--token-file", "token"]].concat());
    worker.ready(&dir);
    disk.fail();
    goes_on(&world, &worker, &dir, "Read-only file system");
    if has_linux_calls("seeing that ext4 has failed") {
        let said = world.run(&["doctor", "--data-dir", &data_dir]);
        assert!(said.code == 3 && said.stdout.contains("w1 cannot be written"), "{}", said.stdout);
    }
    assert_eq!(worker.end(), 0);
    disk.mend();
    let worker = world.daemon(&start);
    worker.ready(&dir);
    world.run(&["cert", "rotate", "--node", "web-1"]).ok();
    worker.wait_for_log("renewed with a new key");
    assert_eq!(worker.end(), 0);
    assert_eq!(manager.end(), 0);
}

/// I9: a renewed certificate that cannot be saved is used, and is saved when the disk works again.
#[test]
fn i9_a_worker_whose_disk_does_not_keep_what_it_is_told_goes_on_and_writes_later() {
    let Some(unkept) = Unkept::new() else { return };
    let world = &unkept.world;
    let manager = world.manager();
    let (address, dir) = (world.manager_address(), world.path("w1"));
    world.token("token", &["--id", "web-1"]);
    let start = ["worker", "start", "--manager", &address, "--id", "web-1", "--data-dir", "w1"];
    let worker = unkept.daemon(&[&start[..], &["--token-file", "token"]].concat());
    worker.ready(&dir);
    fs::write(&unkept.broken, "").unwrap();
    goes_on(world, &worker, &dir, "Input/output error");
    fs::remove_file(&unkept.broken).unwrap();
    worker.wait_for_log("is stored now");
    assert_eq!(worker.end(), 0);
    assert_eq!(manager.end(), 0);
}
