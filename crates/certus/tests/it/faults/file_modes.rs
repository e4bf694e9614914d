//! File modes of secrets as Kubernetes sets them, for a process that does not run as root.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, symlink};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use test_requirements::is_root;

use crate::support::harness::{Daemon, World, is_reached, port, service, until};

/// The user of a pod, and the group in `fsGroup`.
const USER: u32 = 65_532;
const GROUP: u32 = 2000;

/// The file systems of a pod: the binary, a writable volume, and Secrets.
struct Pod {
    world: World,
    program: PathBuf,
}

impl Pod {
    fn new() -> Option<Pod> {
        if !is_root("another user") {
            return None;
        }
        let world = World::new();
        let program = world.path("certus");
        world.copy_binary(&program);
        fs::set_permissions(world.path(""), Permissions::from_mode(0o755)).unwrap();
        let volume = world.path("volume");
        fs::create_dir(&volume).unwrap();
        chown(&volume, Some(0), Some(GROUP)).unwrap();
        fs::set_permissions(&volume, Permissions::from_mode(0o2770)).unwrap();
        Some(Pod { world, program })
    }

    fn command(&self, words: &[&str]) -> Command {
        let mut command = self.world.command_of(&self.program, words);
        command.env("CERTUS_HOME", self.world.path("volume/home")).uid(USER).gid(GROUP);
        command
    }

    fn daemon(&self, words: &[&str]) -> Daemon {
        self.world.daemon_with(self.command(words))
    }

    /// Lays out the directory `secret` like kubelet, with links to the files `names`. Returns their directory.
    fn secret(&self, names: &[&str]) -> PathBuf {
        let secret = self.world.path("secret");
        let data = secret.join("..2026");
        fs::create_dir_all(&data).unwrap();
        symlink("..2026", secret.join("..data")).unwrap();
        for name in names {
            symlink(Path::new("..data").join(name), secret.join(name)).unwrap();
        }
        for dir in [&secret, &data] {
            fs::set_permissions(dir, Permissions::from_mode(0o755)).unwrap();
        }
        data
    }
}

/// Changes a volume like kubelet with `fsGroup` when its pod moves, unless fsGroupChangePolicy forbids it.
fn open_to_group(path: &Path) {
    let meta = fs::symlink_metadata(path).unwrap();
    if meta.is_symlink() {
        return;
    }
    chown(path, None, Some(GROUP)).unwrap();
    let more = if meta.is_dir() { 0o2770 } else { 0o660 };
    fs::set_permissions(path, Permissions::from_mode(meta.permissions().mode() | more)).unwrap();
    if meta.is_dir() {
        for entry in fs::read_dir(path).unwrap() {
            open_to_group(&entry.unwrap().path());
        }
    }
}

/// Checks that only the pod's user can use its files below `path`.
#[track_caller]
fn assert_private(path: &Path) {
    let meta = fs::symlink_metadata(path).unwrap();
    let mode = meta.permissions().mode() & 0o777;
    assert!(meta.uid() != USER || meta.is_symlink() || mode & 0o077 == 0, "{}: {mode:o}", path.display());
    if meta.is_dir() {
        for entry in fs::read_dir(path).unwrap() {
            assert_private(&entry.unwrap().path());
        }
    }
}

const CORRECTED: &str = "corrected the mode";
const REPLACEABLE: &str = "the group of the data directory can delete and replace its files";

#[test]
fn a_manager_restarts_on_a_volume_that_was_opened_to_its_group() {
    let Some(pod) = Pod::new() else { return };
    let listen = format!("127.0.0.1:{}", port());
    // The root of the volume, which root owns, and a directory below it.
    for dir in ["volume", "volume/m1"] {
        let data = pod.world.path(dir);
        let init =
            ["cluster", "init", "--name", "prod", "--data-dir", dir, "--listen", &listen, "--no-start"];
        pod.world.run_with(pod.command(&[&init[..], &["--force"]].concat()), "").ok();
        // Starts the manager, uses it as the operator, and returns its log.
        let run = || {
            let manager = pod.daemon(&["manager", "start", "--data-dir", dir]);
            manager.ready(&data);
            let status = pod.world.run_with(pod.command(&["cluster", "status"]), "").ok();
            let log = manager.log_path().to_owned();
            assert_eq!(manager.end(), 0);
            (fs::read_to_string(log).unwrap(), status.stderr)
        };
        // With fsGroupChangePolicy: OnRootMismatch, every start is like this one.
        let (log, status) = run();
        assert!(!log.contains(CORRECTED) && !status.contains(CORRECTED), "{log}{status}");
        assert_eq!(log.contains(REPLACEABLE), dir == "volume", "{log}");

        open_to_group(&pod.world.path("volume"));
        let (log, status) = run();
        assert_eq!(
            (log.matches(CORRECTED).count(), status.matches(CORRECTED).count()),
            (1, 1),
            "{log}{status}"
        );
        assert_private(&data);
        assert_private(&pod.world.path("volume/home"));
        let doctor = pod.world.run_with(pod.command(&["doctor", "--json", "--data-dir", dir]), "").json();
        let checks = doctor["checks"].as_array().unwrap();
        let permissions = checks.iter().find(|check| check["name"] == "permissions").unwrap();
        assert_eq!(permissions["state"], "ok", "{permissions:#}");
    }
}

#[test]
fn a_volume_that_everybody_can_change_is_used_below_its_root() {
    let Some(pod) = Pod::new() else { return };
    let volume = pod.world.path("volume");
    // An emptyDir.
    fs::set_permissions(&volume, Permissions::from_mode(0o2777)).unwrap();
    let start = ["agent", "start", "--data-dir", "volume"];
    let refused = pod.world.run_with(pod.command(&start), "").failed(1, "CT-3102");
    assert!(refused.stderr.contains("--data-dir volume/certus"), "{}", refused.stderr);
    let agent = pod.daemon(&["agent", "start", "--data-dir", "volume/certus"]);
    agent.ready(&volume.join("certus"));
    assert_eq!(agent.end(), 0);
    assert_private(&volume);
}

#[test]
fn a_pod_reads_the_key_of_a_secret_by_its_group() {
    let Some(pod) = Pod::new() else { return };
    let world = &pod.world;
    world.run(&["ca", "init", "--preset", "mesh", "-o", "ca"]).ok();
    let data = pod.secret(&["agent.crt", "agent.key"]);
    let issue = ["cert", "issue", "--role", "agent", "agent", "--ca", "ca", "-o", "secret/..2026"];
    world.run(&issue).ok();
    let root = fs::read_to_string(world.path("ca/ca.crt")).unwrap().replace('\n', "\n    ");
    let config = format!(
        "tls:\n  ca_pem: |\n    {root}\n  cert: secret/agent.crt\n  key: secret/agent.key\n  mtls: false\nlisteners:\n  - {{transport: tcp, address: '127.0.0.1:{}', forward: '127.0.0.1:1', allow: any}}\n",
        port()
    );
    fs::set_permissions(world.write("a.yaml", &config), Permissions::from_mode(0o644)).unwrap();
    let start = ["agent", "start", "--data-dir", "volume/a1", "--config", "a.yaml"];
    let key = data.join("agent.key");
    // A Secret with `fsGroup`, then a `podCertificate` or service account token.
    for (owner, mode) in [(0, 0o440), (0, 0o640), (USER, 0o640)] {
        chown(&key, Some(owner), Some(GROUP)).unwrap();
        fs::set_permissions(&key, Permissions::from_mode(mode)).unwrap();
        let agent = pod.daemon(&start);
        agent.ready(&world.path("volume/a1"));
        assert_eq!(agent.end(), 0);
    }
    chown(&key, Some(0), Some(GROUP)).unwrap();
    fs::set_permissions(&key, Permissions::from_mode(0o444)).unwrap();
    let open = world.run_with(pod.command(&start), "").failed(1, "CT-3102");
    assert!(open.stderr.contains("fsGroup"), "{}", open.stderr);
    // Without fsGroup.
    chown(&key, Some(0), Some(0)).unwrap();
    fs::set_permissions(&key, Permissions::from_mode(0o400)).unwrap();
    let closed = world.run_with(pod.command(&start), "").failed(1, "CT-3101");
    assert!(closed.stderr.contains("fsGroup"), "{}", closed.stderr);
}

/// Swaps the files of a listener like kubelet, while callers connect. `key` and `cert` name them.
fn swap_under_traffic((owner, mode): (u32, u32), key: &str, cert: &str) {
    let Some(pod) = Pod::new() else { return };
    let world = &pod.world;
    world.run(&["ca", "init", "--preset", "mesh", "-o", "ca"]).ok();
    let mut before = pod.secret(&["ca.crt", "tls.crt", "tls.key", "bundle.pem"]);
    let mut swap = |generation: u32| {
        let (issued, name) = (format!("issued-{generation}"), format!("..{generation}"));
        let issue =
            ["cert", "issue", "--role", "server", "web", "--ip", "127.0.0.1", "--ca", "ca", "--force"];
        world.run(&[&issue[..], &["-o", &issued]].concat()).ok();
        let read = |file: &str| fs::read_to_string(world.path(file)).unwrap();
        let (key, cert) = (read(&format!("{issued}/web.key")), read(&format!("{issued}/web.crt")));
        let data = world.path("secret").join(&name);
        fs::create_dir(&data).unwrap();
        fs::set_permissions(&data, Permissions::from_mode(0o755)).unwrap();
        let bundle = format!("{key}{cert}");
        for (file, text) in
            [("ca.crt", read("ca/ca.crt")), ("tls.crt", cert), ("tls.key", key), ("bundle.pem", bundle)]
        {
            fs::write(data.join(file), text).unwrap();
            chown(data.join(file), Some(owner), Some(GROUP)).unwrap();
            fs::set_permissions(data.join(file), Permissions::from_mode(mode)).unwrap();
        }
        symlink(&name, world.path("secret/..data_tmp")).unwrap();
        fs::rename(world.path("secret/..data_tmp"), world.path("secret/..data")).unwrap();
        fs::remove_dir_all(std::mem::replace(&mut before, data)).unwrap();
        world.run(&["cert", "info", &format!("{issued}/web.crt"), "--json"]).ok().json()["certificates"][0]["serial"].clone()
    };
    swap(0);
    let (address, local) = (format!("127.0.0.1:{}", port()), port());
    let listener = format!(
        "tls: {{ca: secret/ca.crt, cert: secret/{cert}, key: secret/{key}, mtls: false}}\nlisteners:\n  \
         - {{transport: tcp, address: '{address}', forward: '127.0.0.1:{}', allow: any, e2e: never}}\n",
        service()
    );
    fs::set_permissions(world.write("web.yaml", &listener), Permissions::from_mode(0o644)).unwrap();
    let web = pod.daemon(&["agent", "start", "--data-dir", "volume/web", "--config", "web.yaml"]);
    let peer = format!(
        "tls: {{ca: ca/ca.crt, strict: true}}\npeers:\n  \
         - {{id: by-name, transport: tcp, address: '{address}', listen: '127.0.0.1:{local}'}}\n"
    );
    world.write("caller.yaml", &peer);
    let caller = world.daemon(&["agent", "start", "--data-dir", "caller", "--config", "caller.yaml"]);
    web.ready(&world.path("volume/web"));
    caller.ready(&world.path("caller"));

    std::thread::scope(|scope| {
        let swapping = scope.spawn(|| {
            for generation in 1..=5 {
                let serial = swap(generation);
                assert!(serial.is_string());
                let shown = || world.run(&["cert", "info", &address, "--json"]).json();
                until(
                    "it shows the new certificate",
                    || shown()["certificates"][0]["serial"] == serial,
                    || web.log(),
                );
            }
        });
        while !swapping.is_finished() {
            assert!(is_reached(local), "{}{}", caller.log(), web.log());
        }
    });
    assert_eq!((caller.end(), web.end()), (0, 0));
}

#[test]
fn i9_no_handshake_fails_while_a_secret_is_swapped() {
    swap_under_traffic((0, 0o440), "tls.key", "tls.crt");
}

#[test]
fn i9_no_handshake_fails_while_the_bundle_of_a_pod_is_swapped() {
    swap_under_traffic((USER, 0o640), "bundle.pem", "bundle.pem");
}

#[test]
fn a_pod_signs_with_the_ca_key_of_a_secret() {
    let Some(pod) = Pod::new() else { return };
    let world = &pod.world;
    world.run_with(pod.command(&["ca", "init", "--preset", "mesh", "-o", "volume/pki"]), "").ok();
    let key = pod.secret(&["ca.key"]).join("ca.key");
    fs::rename(world.path("volume/pki/ca.key"), &key).unwrap();
    chown(&key, Some(0), Some(GROUP)).unwrap();
    let add = || {
        let words = ["ca", "add-issuer", "--ca", "volume/pki", "--ca-key", "secret/ca.key"];
        world.run_with(pod.command(&words), "")
    };
    fs::set_permissions(&key, Permissions::from_mode(0o444)).unwrap();
    add().failed(1, "CT-3102");
    fs::set_permissions(&key, Permissions::from_mode(0o440)).unwrap();
    add().ok();
}
