//! `certificates` of a worker, and `certus deliver`.

mod as_root;
mod config;
mod in_worker;
mod independence;
mod served;
mod servers;

use std::fs;
use std::os::unix::fs::{PermissionsExt, chown};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::support::harness::{Daemon, Said, World, ask, port, until};

/// The user of a worker that leaves the delivery to root. No account has this number.
const WORKER: u32 = 64_123;

/// Starts the cluster `prod`, and creates the token of the worker `db-1`.
fn cluster() -> (World, Daemon) {
    let world = World::new();
    let manager = world.manager();
    world.token("token", &["--id", "db-1", "--san", "db.internal", "--san", "app", "--san", "127.0.0.1"]);
    set_mode(&world, "token", 0o600);
    (world, manager)
}

fn set_mode(world: &World, name: &str, mode: u32) {
    fs::set_permissions(world.path(name), fs::Permissions::from_mode(mode)).unwrap();
}

fn configure(world: &World, config: &str) {
    world.write("w.yaml", config);
    set_mode(world, "w.yaml", 0o644);
}

fn start(world: &World, mut command: Command) -> Daemon {
    command.args(["worker", "start", "--manager", &world.manager_address(), "--id", "db-1"]);
    command.args(["--data-dir", "w", "--config", "w.yaml", "--token-file", "token"]);
    world.daemon_with(command)
}

/// Starts a worker that delivers its files itself, and waits until it is ready.
fn worker(world: &World) -> Daemon {
    let worker = start(world, world.command(&[]));
    worker.ready(&world.path("w"));
    worker
}

/// Starts a worker as another user, without any privilege. It leaves the delivery to [`deliver`].
fn unprivileged_worker(world: &World) -> Daemon {
    set_mode(world, "", 0o755);
    world.copy_binary(&world.path("certus"));
    set_mode(world, "certus", 0o755);
    fs::create_dir_all(world.path("w")).unwrap();
    set_mode(world, "w", 0o700);
    for own in ["w", "token"] {
        chown(world.path(own), Some(WORKER), Some(WORKER)).unwrap();
    }
    let user = WORKER.to_string();
    let words = ["--reuid", &user, "--regid", &user, "--clear-groups", "--no-new-privs", "./certus"];
    let mut command = world.command_of("setpriv".as_ref(), &words);
    command.env("CERTUS_DELIVERY_DIR", "delivered");
    start(world, command)
}

/// Starts a worker of this user that leaves the delivery to [`deliver`], and waits until it is ready.
fn staging_worker(world: &World) -> Daemon {
    let mut command = world.command(&[]);
    command.env("CERTUS_DELIVERY_DIR", "delivered");
    let worker = start(world, command);
    worker.ready(&world.path("w"));
    worker
}

fn deliver(world: &World) -> Said {
    world.run(&["deliver", "--config", "w.yaml", "--data-dir", "w", "--delivery-dir", "delivered"])
}

/// Runs `test`, and meanwhile `certus deliver` after each request, as `certus-deliver.path` does.
fn with_path_unit(world: &World, test: impl FnOnce()) {
    struct Ends<'a>(&'a AtomicBool);
    impl Drop for Ends<'_> {
        fn drop(&mut self) {
            self.0.store(true, Ordering::Relaxed);
        }
    }
    let has_ended = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let mut seen = None;
            while !has_ended.load(Ordering::Relaxed) {
                let changed =
                    fs::metadata(world.path("w/programs/request")).and_then(|meta| meta.modified()).ok();
                if std::mem::replace(&mut seen, changed) != changed {
                    deliver(world);
                }
                std::thread::sleep(Duration::from_millis(20));
            }
        });
        let _ends = Ends(&has_ended);
        test();
    });
}

/// Returns the text of a file, or nothing.
fn text(world: &World, name: &str) -> String {
    fs::read_to_string(world.path(name)).unwrap_or_default()
}

/// Waits until `cluster status` has all these texts.
#[track_caller]
fn wait_for_status(world: &World, texts: &[&str]) {
    let status = || world.run(&["cluster", "status"]).stdout;
    let has_all = || {
        std::thread::sleep(Duration::from_millis(200));
        let status = status();
        texts.iter().all(|text| status.contains(text))
    };
    until(&format!("a status with {texts:?}"), has_all, || status() + &world.everything_said());
}

fn is_failing(world: &World, name: &str) -> bool {
    ask(&world.path("w"), "/metrics").contains(&format!("certus_program_failing{{name=\"{name}\"}} 1"))
}

/// Waits until the worker has logged `times` times that an entry is current.
#[track_caller]
fn wait_until_current(worker: &Daemon, name: &str, times: usize) {
    let is_about = |line: &&str| line.contains("has its current files") && line.contains(name);
    until(
        &format!("{name} is current"),
        || worker.log().lines().filter(is_about).count() >= times,
        || worker.log(),
    );
}

/// Lets a program miss two reloads in a row, of which each succeeds. The worker must run `then` a third time, and no
/// more once the program has caught up.
fn loses_reloads(world: &World, start_worker: impl FnOnce() -> Daemon) {
    if !test_requirements::has_program("python3") {
        return;
    }
    // The first reload is for the first files. It ignores the next two, and obeys the fourth.
    let program = "import socket, ssl, sys
context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
listener = socket.create_server(('127.0.0.1', int(sys.argv[1])))
context.load_cert_chain('tls/tls.crt', 'tls/tls.key')
while True:
    connection, _ = listener.accept()
    if len(open('reloads').readlines()) >= 4:
        context.load_cert_chain('tls/tls.crt', 'tls/tls.key')
    try:
        context.wrap_socket(connection, server_side=True).close()
    except OSError:
        pass
";
    let (at, reloads) = (port(), || text(world, "reloads").lines().count());
    let steps = format!("crl: false, then: 'echo >> reloads', check: {{address: '127.0.0.1:{at}'}}");
    configure(world, &format!("certificates: [{{names: db.internal, dir: tls, {steps}}}]"));
    let node = start_worker();
    until("the first files are delivered", || reloads() == 1, || node.log());
    let _program = world.python_server("program.py", program, at);
    wait_until_current(&node, "tls", 1);
    assert_eq!(reloads(), 1, "a program that does not run yet needs no second reload");

    world.run(&["cert", "rotate", "db.internal"]).ok();
    node.wait_for_log("still serves another certificate");
    wait_until_current(&node, "tls", 2);
    assert_eq!((reloads(), is_failing(world, "tls")), (4, false), "{}", node.log());
}
