//! The formats of `certus ssh`. None of them needs an sshd.

use super::reference::Book;
use crate::support::harness::{World, until};

pub(super) fn run(book: &Book) {
    let world = World::new();
    let _manager = world.manager();
    let ssh = format!("{{users: {{root: any}}, sshd_config: {}}}", world.path("sshd_config").display());
    world.write("db.yaml", &format!("manager: {}\nssh: {ssh}\n", world.manager_address()));
    book.holds(
        "certus ssh setup",
        &world.line("ssh setup --config db.yaml --undo --dry-run --json").ok().json(),
    );
    book.holds("certus ssh config", &world.line("ssh config db.internal --json").ok().json());
    if !test_requirements::has_program("ssh") {
        return book.skip("certus ssh explain");
    }
    world.write("ssh.conf", &world.line("ssh config db.internal").ok().stdout);
    world.token("db.token", &["--san", "db.internal"]);
    let _worker = world.start("db", "worker start --id db --config db.yaml --token-file db.token");
    let explain = || world.line("ssh explain root@db.internal --ssh-config ssh.conf --json");
    until("the worker reports the account", || explain().code == 0, || explain().stderr);
    book.holds("certus ssh explain", &explain().json());
}
