//! The cost of `certificates`: memory and idle CPU of a worker with 100 entries, beside one without any.
//!
//! `--entries N` (100), `--seconds N` of idle time (60).

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use crate::common;
use crate::common::child::{Child, free_port};
use crate::common::cluster::{Cluster, certus, on_disk};
use crate::common::figure::Figure;
use crate::common::{Failure, number_of};

const DELIVERED_WITHIN: Duration = Duration::from_secs(120);
/// The time until the threads for blocking calls have ended.
const SETTLE: Duration = Duration::from_secs(15);

pub(crate) fn main() -> Result<(), Failure> {
    let entries = number_of("--entries", 100)?;
    let seconds = number_of("--seconds", 60)?;
    let dir = on_disk()?;
    let runtime = common::runtime()?;
    let cluster = runtime.block_on(Cluster::start_with(dir.path(), certus()?))?;
    let manager = cluster.members[0].address.to_string();
    let workers = [worker(dir.path(), &manager, "bare", 0)?, worker(dir.path(), &manager, "full", entries)?];
    let begin = Instant::now();
    while !(0..entries).all(|number| dir.path().join(format!("tls/{number}/tls.crt")).exists()) {
        if begin.elapsed() > DELIVERED_WITHIN {
            return Err("the files are not delivered".into());
        }
        std::thread::sleep(Duration::from_millis(50));
    }
    println!("{entries} entries have their files after {:.1} s", begin.elapsed().as_secs_f64());
    std::thread::sleep(SETTLE);
    let before = [workers[0].cpu()?, workers[1].cpu()?];
    std::thread::sleep(Duration::from_secs(seconds as u64));
    println!("{:<8} {:>14} {:>20}", "entries", "MiB anonymous", format!("CPU ms in {seconds} s"));
    for ((worker, before), entries) in workers.iter().zip(before).zip([0, entries]) {
        println!(
            "{entries:<8} {:>14.1} {:>20.0}",
            worker.anonymous()? / 1024.0,
            (worker.cpu()? - before) * 1000.0
        );
    }
    let more = (workers[1].anonymous()? - workers[0].anonymous()?) / 1024.0;
    Figure::new(format!("more memory of a worker with {entries} entries in `certificates`"), more, "MiB")
        .at_most(5.0)
        .print();
    Ok(())
}

/// Starts a worker that delivers this many entries itself.
fn worker(dir: &Path, manager: &str, id: &str, entries: usize) -> Result<Child, Failure> {
    let command = || {
        let mut command = Command::new(certus()?);
        command.current_dir(dir).env("CERTUS_HOME", dir.join("home"));
        Ok::<_, Failure>(command)
    };
    let token = command()?.args(["token", "create", "--id", id, "--san", "web.internal"]).output()?;
    if !token.status.success() {
        return Err(String::from_utf8_lossy(&token.stderr).into());
    }
    let entries: Vec<String> =
        (0..entries).map(|number| format!("{{names: web.internal, dir: tls/{number}}}")).collect();
    let config = format!("{id}.yaml");
    std::fs::write(dir.join(&config), format!("certificates: [{}]", entries.join(", ")))?;
    let mut start = command()?;
    start.args(["worker", "start", "--manager", manager, "--id", id, "--data-dir", id, "--config", &config]);
    start.env("CERTUS_TOKEN", String::from_utf8(token.stdout)?.trim());
    Ok(Child::running(start.stdin(Stdio::null()).stderr(Stdio::null()).spawn()?, free_port()?))
}
