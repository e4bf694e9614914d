//! The sockets of workloads: their directories, reloads, restarts, and the restrictions of the systemd unit.

use std::fs;
use std::io::{Read, Write};
use std::os::unix::fs::chown;
use std::os::unix::net::{UnixListener, UnixStream};
use std::process::Command;

use rustix::process::Signal;
use test_requirements::{Bounded, has_linux_calls, has_program, is_root, skipped};
use tonic::Code;

use super::fixture::Site;
use crate::support::harness::DEADLINE;
use crate::support::process::{proc, succeeds};
use crate::support::repository::repository;

#[test]
fn a_socket_that_others_could_reach_is_refused() {
    let site = Site::new();
    let _manager = site.world.manager();
    site.run("workload allow db --on db-1").ok();
    let start = site.configure("db-1", &site.section(&["db"]));
    for (dir, mode, says) in
        [("db", 0o751, "can enter"), ("db", 0o770, "can change"), ("", 0o777, "can replace")]
    {
        site.chmod(dir, mode);
        let said = site.run(&start).failed(1, "CT-3102").stderr;
        assert!(said.contains(says) && said.contains("0750 certus GROUP"), "{said}");
        site.chmod(dir, 0o750);
    }
    fs::write(site.socket("db"), "mine").unwrap();
    site.run(&start).failed(1, "CT-3104");
    assert_eq!(fs::read(site.socket("db")).unwrap(), b"mine");
    fs::remove_file(site.socket("db")).unwrap();

    // The socket of another process stays until that has closed it.
    let other = UnixListener::bind(site.socket("db")).unwrap();
    let worker = site.daemon(&start);
    site.until("the status names it", || {
        site.run("cluster status").stdout.contains("another process answers")
    });
    drop(other);
    // A child that another test has just forked can keep that socket open for a moment.
    worker.wait_for_log("serving a workload");
    site.save("db");

    site.chmod("db", 0o755);
    let _refused = UnixStream::connect(site.socket("db"));
    worker.wait_for_log("other users can enter");
    assert!(!site.socket("db").exists());
    site.chmod("db", 0o750);
    site.save("db");
}

#[test]
fn a_missing_directory_stops_only_its_workload_until_it_exists() {
    let site = Site::new();
    let _manager = site.world.manager();
    for workload in ["db", "web"] {
        site.run(&format!("workload allow {workload} --on db-1")).ok();
    }
    let config = site.section(&["db", "web"]);
    fs::remove_dir(site.world.path("db")).unwrap();
    let _worker = site.worker("db-1", &config);
    site.save("web");
    site.until("the status names it", || {
        site.run("cluster status").stdout.contains("workload/db at db-1: cannot use")
    });
    site.section(&["db"]);
    site.save("db");
}

#[test]
fn a_deleted_socket_is_opened_again() {
    let site = Site::new();
    let _manager = site.world.manager();
    site.run("workload allow db --on db-1").ok();
    let _worker = site.worker("db-1", &site.section(&["db"]));
    let first = site.save("db");
    fs::remove_file(site.socket("db")).unwrap();
    assert_eq!(site.save("db"), first);
}

#[test]
fn sockets_follow_reloads_and_restarts() {
    let site = Site::new();
    let _manager = site.world.manager();
    for workload in ["db", "web"] {
        site.run(&format!("workload allow {workload} --on *")).ok();
    }
    let start = site.configure("w-1", &site.section(&["db"]));
    let worker = site.daemon(&start);
    let first = site.save("db");
    let mut db = site.svids("db");
    db.next().unwrap();
    let reload = |config: &str| {
        site.world.write("w-1.yaml", config);
        worker.signal(Signal::HUP);
    };
    reload(&site.section(&["db", "web"]));
    site.save("web");
    // Other users can enter that directory.
    reload(&site.section(&["db"]).replace("db/api", "api"));
    worker.wait_for_log("keeping the old one");
    assert_eq!(site.save("db"), first);
    reload(&site.section(&["web"]));
    assert_eq!(db.end(), Code::Unavailable);
    site.until("the socket is removed", || !site.socket("db").exists());

    worker.end_by(Signal::KILL);
    assert!(site.socket("web").exists());
    let mut worker = site.daemon(&start);
    site.save("web");
    if has_linux_calls("a takeover") {
        let mut web = site.svids("web");
        let before = web.next().unwrap();
        let successor = site.daemon(&format!("{start} --take-over"));
        assert_eq!(web.end(), Code::Unavailable);
        assert_eq!(std::mem::replace(&mut worker, successor).ended(), 0);
        assert_ne!(site.save("web"), before);
    }
    assert_eq!(worker.end(), 0);
    assert!(!site.socket("web").exists());
}

/// gRPC clients send the socket's path as `:authority`, in each of HPACK's forms.
#[test]
fn every_authority_is_accepted() {
    let site = Site::new();
    let _manager = site.world.manager();
    let _worker = site.worker("db-1", &site.section(&["db"]));
    site.channel("db");
    let frame = |kind: u8, flags: u8, stream: u8, payload: &[u8]| {
        [&[0, 0, u8::try_from(payload.len()).unwrap(), kind, flags, 0, 0, 0, stream], payload].concat()
    };
    // The last is `/a` in Huffman code.
    for authority in [&b"\x40\x0a:authority\x0crun%2Fa.sock"[..], b"\x41\x0b/run/a.sock", b"\x41\x82\x60\x7f"]
    {
        let mut socket = UnixStream::connect(site.socket("db")).unwrap();
        socket.set_read_timeout(Some(DEADLINE)).unwrap();
        socket.write_all(&[&b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"[..], &frame(4, 0, 0, &[])].concat()).unwrap();
        // The second request names the entry of the dynamic table.
        for (stream, authority) in [(1, authority), (3, b"\xbe")] {
            let headers = [b"\x83\x86\x04\x02/a", authority].concat();
            socket.write_all(&frame(1, 5, stream, &headers)).unwrap();
            let mut head = [0; 9];
            while head[8] != stream {
                socket.read_exact(&mut head).unwrap();
                socket.read_exact(&mut vec![0; head[2].into()]).unwrap();
            }
            assert_eq!(head[3], 1, "no HEADERS frame for {authority:?}");
        }
    }
}

/// The worker runs as under `ProtectSystem=strict`, `PrivateUsers=yes` and `UMask=0077`: only its state and runtime
/// directories are writable, and it knows no user but root and itself.
#[test]
fn only_its_group_reaches_a_socket_under_the_restrictions_of_the_unit() {
    const WORKER: u32 = 64_001;
    const GROUP: u32 = 64_002;
    if !is_root("other users") || !["setpriv", "unshare", "curl"].iter().all(|name| has_program(name)) {
        return;
    }
    if !succeeds("unshare", &["--mount", "unshare", "--user", "true"]) {
        return skipped("no user namespace can be made");
    }
    let unit = fs::read_to_string(repository().join("deploy/systemd/certus-worker.service")).unwrap();
    for line in ["RuntimeDirectory=certus", "RuntimeDirectoryMode=0755", "RuntimeDirectoryPreserve=yes"] {
        assert!(unit.lines().any(|own| own == line), "{line}");
    }
    let site = Site::new();
    let _manager = site.world.manager();
    site.run("workload allow db --on db-1").ok();
    let start = site.configure("db-1", &site.section(&["run/db"]).replace("id: run/db", "id: db"));
    fs::create_dir(site.world.path("db-1")).unwrap();
    site.world.copy_binary(&site.world.path("certus"));
    for (name, group, mode) in [
        ("certus", WORKER, 0o755),
        ("db-1", WORKER, 0o700),
        ("db-1.token", WORKER, 0o600),
        ("db-1.yaml", WORKER, 0o600),
        ("run", WORKER, 0o755),
        ("run/db", GROUP, 0o750),
    ] {
        chown(site.world.path(name), Some(WORKER), Some(group)).unwrap();
        site.chmod(name, mode);
    }
    let script = format!(
        r#"set -e; umask 077
        for dir in "$PWD" "$PWD/db-1" "$PWD/run"; do mount --bind "$dir" "$dir"; done
        mount -o remount,bind,ro "$PWD"; cd "$PWD"
        exec unshare --user sh -c 'until grep -q {WORKER} /proc/self/gid_map; do sleep 0.05; done
            exec setpriv --reuid {WORKER} --regid {WORKER} --clear-groups --bounding-set -all --no-new-privs ./certus {start}'"#
    );
    let worker =
        site.world.daemon_with(site.world.command_of("unshare".as_ref(), &["--mount", "sh", "-c", &script]));
    site.until("the user namespace exists", || proc(worker.pid(), "uid_map").is_empty());
    for map in ["uid_map", "gid_map"] {
        fs::write(
            format!("/proc/{}/{map}", worker.pid().as_raw_nonzero()),
            format!("0 0 1\n{WORKER} {WORKER} 1\n"),
        )
        .unwrap();
    }
    site.save("run/db");
    let call = |group: u32| {
        let mut curl = Command::new("setpriv");
        curl.args([
            "--reuid",
            "64003",
            "--regid",
            &group.to_string(),
            "--clear-groups",
            "curl",
            "-qsi",
            "--noproxy",
            "*",
        ]);
        curl.args(["--http2-prior-knowledge", "-X", "POST", "--unix-socket"]).arg(site.socket("run/db"));
        curl.arg("http://localhost/SpiffeWorkloadAPI/FetchJWTSVID").bounded_output().unwrap()
    };
    assert!(String::from_utf8_lossy(&call(GROUP).stdout).contains("grpc-status: 12"), "{:?}", call(GROUP));
    assert_eq!(call(GROUP + 1).status.code(), Some(7), "another group cannot connect");
}
