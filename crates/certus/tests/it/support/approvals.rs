//! Queries for tests of `certus login` and `certus approve`, and answers to confirmation prompts.

use serde_json::Value;

use crate::support::harness::World;

/// Returns who waits for an approval.
pub(crate) fn waiting(world: &World) -> Vec<Value> {
    world.run(&["approve", "--json"]).ok().json()["waiting"].as_array().unwrap().clone()
}

pub(crate) fn login_url(world: &World) -> String {
    world.run(&["cluster", "status", "--json"]).ok().json()["login_url"].as_str().unwrap().to_owned()
}

/// Runs a command on a terminal, gives `answer` if it asks, and returns its exit code. Needs python3.
pub(crate) fn on_terminal(world: &World, line: &str, answer: &str) -> i32 {
    const SCRIPT: &str = "import contextlib, os, pty, sys
child, terminal = pty.fork()
if not child: os.execv(sys.argv[2], sys.argv[2:])
seen = b''
with contextlib.suppress(OSError):
    while b'y/N' not in seen and (more := os.read(terminal, 999)): seen += more
if b'y/N' in seen: os.write(terminal, sys.argv[1].encode() + b'\\r')
sys.exit(os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]))";
    let mut python =
        world.command_of("python3".as_ref(), &["-c", SCRIPT, answer, env!("CARGO_BIN_EXE_certus")]);
    python.args(line.split(' '));
    world.run_with(python, "").code
}
