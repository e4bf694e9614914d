//! Waits for other programs, with a time limit.

use std::io;
use std::process::{Command, ExitStatus, Output};
use std::sync::mpsc;
use std::time::Duration;

/// No program that a test starts takes this long, also on a busy machine.
const LIMIT: Duration = Duration::from_secs(600);

/// The methods of [`Command`] that wait, with a time limit. They panic when it is over.
pub trait Bounded {
    /// As [`Command::output`].
    fn bounded_output(&mut self) -> io::Result<Output>;
    /// As [`Command::status`].
    fn bounded_status(&mut self) -> io::Result<ExitStatus>;
}

impl Bounded for Command {
    #[track_caller]
    fn bounded_output(&mut self) -> io::Result<Output> {
        run(self, Command::output)
    }

    #[track_caller]
    fn bounded_status(&mut self) -> io::Result<ExitStatus> {
        run(self, Command::status)
    }
}

/// Returns the result of `wait`, and panics if that takes too long.
#[track_caller]
pub fn bounded<T: Send + 'static>(what: &str, wait: impl FnOnce() -> T + Send + 'static) -> T {
    let (sender, result) = mpsc::channel();
    std::thread::spawn(move || sender.send(wait()));
    let Ok(result) = result.recv_timeout(LIMIT) else { panic!("never ended: {what}") };
    result
}

#[track_caller]
fn run<T: Send + 'static>(command: &mut Command, wait: fn(&mut Command) -> T) -> T {
    let mut moved = std::mem::replace(command, Command::new(""));
    let result;
    (result, *command) = bounded(&format!("{moved:?}"), move || (wait(&mut moved), moved));
    result
}
