//! Runs the benchmarks, and writes their figures into `docs/internals/performance.md`, the README and its chart.
//!
//! `table NAME…` runs only these, and keeps the rows of the others. The manual names the commit and the machine
//! of each run. `table none` only writes the README and its chart again.

mod chart;

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};

use crate::common::child::is_installed;
use crate::common::{self, Failure};

const MANUAL: &str = "docs/internals/performance.md";
const CHART: &str = "docs/performance.svg";
const BEGIN: &str = "<!-- written by: cargo bench -p certus-benches -- table -->\n";
const END: &str = "<!-- end of figures -->";

/// The headings of the manual, each with its runs.
const SECTIONS: [(&str, &[&str]); 4] = [
    (
        "The proxy",
        &[
            "handshakes",
            "carry",
            "links",
            "services",
            "idle",
            "latency",
            "grpc",
            "dashboard --proxy",
            "live --trials 50",
            "rotations",
        ],
    ),
    ("Issuing", &["replicated", "sign", "issuance", "acme", "hardware", "admission", "million", "offline"]),
    (
        "Many nodes",
        &[
            "watchers --nodes 1000",
            "watchers",
            "watchers --nodes 19000 --trials 20",
            "services --directory",
            "reconnect",
            "returning",
            "dashboard",
            "dashboard --hanging",
            "scale",
            "year",
        ],
    ),
    ("Waits and idle memory", &["failover", "revocation", "workloads", "weight", "programs"]),
];

/// The benchmarks that run the proxy's code in this program. They need neither the binary nor other CAs.
const OF_THE_PROXY: [&str; 8] =
    ["handshakes", "carry", "links", "idle", "latency", "grpc", "live", "rotations"];
/// The baselines. A benchmark omits the rows of one that is not installed.
const PROXIES: [&str; 4] = ["nginx", "haproxy", "stunnel", "envoy"];
const ISSUERS: [&str; 6] = ["cfssl", "bao", "pebble", "caddy", "softhsm2-util", "python3"];

/// Variables with which the benchmarks measure something other than this checkout's release build.
const OVERRIDES: [&str; 3] = ["CERTUS_BIN", "CERTUS_BASELINE", "CERTUS_BENCH_UNDER"];

/// The paths that the figures depend on.
const CODE: [&str; 5] = ["crates", "benches", ".cargo", "Cargo.toml", "Cargo.lock"];

/// The rows that the README repeats, and their names there.
const HEADLINES: [(&str, &str); 3] = [
    ("10000 nodes: a revocation reaches all, p99", "a revocation reaches 10,000 nodes, p99"),
    (
        "certificates issued durably by three managers",
        "certificates issued by three managers, replicated and on disk",
    ),
    ("no commit after the leader is killed, median", "failover after the leader is killed, median"),
];

pub(crate) fn main() -> Result<(), Failure> {
    std::env::set_current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join(".."))?;
    // Cargo adds `--bench`.
    let names: Vec<String> = std::env::args().skip(2).filter(|word| word != "--bench").collect();
    if names == ["none"] {
        return write_readme();
    }
    let chosen = choose(&names)?;
    check_environment()?;
    let origin = origin()?;
    require(&PROXIES)?;
    if chosen.iter().any(|run| !OF_THE_PROXY.iter().any(|name| run.starts_with(name))) {
        require(&ISSUERS)?;
        build_binary()?;
    }
    let mut failed = Vec::new();
    for (number, run) in (1..).zip(&chosen) {
        println!("== {run} ({number} of {})", chosen.len());
        match measure(run) {
            // After each run, so that an interruption loses no earlier one.
            Ok(rows) => {
                write_manual(run, &rows, &origin)?;
                // Fails while a later run has yet to write a row. The last call reports that.
                let _ = write_readme();
            }
            Err(error) => failed.push(format!("`{run}` keeps its earlier rows: {error}")),
        }
    }
    failed.extend(write_readme().err().map(|error| error.to_string()));
    if failed.is_empty() { Ok(()) } else { Err(failed.join("; ").into()) }
}

fn runs() -> impl Iterator<Item = &'static str> {
    SECTIONS.iter().flat_map(|(_, runs)| *runs).copied()
}

/// Returns the runs with these names, or all. A name is that of a benchmark, or a run with its options.
fn choose(names: &[String]) -> Result<Vec<&'static str>, Failure> {
    let is_named = |run: &str, name: &str| run == name || run.split(' ').next() == Some(name);
    if let Some(unknown) = names.iter().find(|name| !runs().any(|run| is_named(run, name))) {
        let known = runs().collect::<Vec<_>>().join("', '");
        return Err(format!("no run is called '{unknown}'; the runs are '{known}'").into());
    }
    Ok(runs().filter(|run| names.is_empty() || names.iter().any(|name| is_named(run, name))).collect())
}

fn check_environment() -> Result<(), Failure> {
    if common::profile()? == "dev" {
        return Err("the figures need a release build: cargo bench -p certus-benches -- table".into());
    }
    if let Some(variable) = OVERRIDES.iter().find(|variable| std::env::var_os(variable).is_some()) {
        return Err(format!("unset {variable}: the figures must be those of this checkout").into());
    }
    Ok(())
}

fn require(programs: &[&str]) -> Result<(), Failure> {
    let missing: Vec<&str> = programs.iter().copied().filter(|program| !is_installed(program)).collect();
    if !missing.is_empty() {
        return Err(format!("not installed: {}; run .ci/run --install-only", missing.join(", ")).into());
    }
    Ok(())
}

/// Builds the binary that the benchmarks start. `cargo bench` would leave an older one in place.
fn build_binary() -> Result<(), Failure> {
    let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    // Cargo has set these for this process. Build scripts that watch them would run again.
    for (name, _) in std::env::vars_os() {
        if ["CARGO_PKG_", "CARGO_MANIFEST_"].iter().any(|prefix| name.to_string_lossy().starts_with(prefix)) {
            cargo.env_remove(name);
        }
    }
    let profile_dir = common::profile_dir()?;
    let target = profile_dir.parent().ok_or("this program is not in Cargo's target directory")?;
    let profile = common::profile()?;
    let built = cargo.args(["build", "--profile", &profile, "--target-dir"]).arg(target).status()?;
    if built.success() { Ok(()) } else { Err(format!("cargo build --profile {profile} failed").into()) }
}

/// Describes the code that is measured, its profile, and this machine.
fn origin() -> Result<String, Failure> {
    let git = |arguments: &[&str]| {
        let output = Command::new("git").args(arguments).arg("--").args(CODE).output().ok();
        let output =
            output.filter(|output| output.status.success()).ok_or("the figures need a Git checkout")?;
        Ok::<_, Failure>(String::from_utf8(output.stdout)?.trim().to_owned())
    };
    let commit = git(&["log", "-1", "--format=%h"])?;
    let changes = if git(&["status", "--porcelain"])?.is_empty() { "" } else { " with uncommitted changes" };
    let cpus = std::fs::read_to_string("/proc/cpuinfo")?;
    let model = cpus.lines().find_map(|line| line.strip_prefix("model name")?.split(": ").nth(1));
    let cores = std::thread::available_parallelism()?;
    let (profile, model) = (common::profile()?, model.unwrap_or(std::env::consts::ARCH));
    Ok(format!("Commit {commit}{changes}, profile `{profile}`, {cores} cores ({model})"))
}

/// Runs a benchmark, shows its output, and returns its rows.
fn measure(run: &str) -> Result<String, Failure> {
    let mut bench =
        Command::new(std::env::current_exe()?).args(run.split(' ')).stdout(Stdio::piped()).spawn()?;
    let mut rows = String::new();
    for line in BufReader::new(bench.stdout.take().ok_or("no output")?).lines() {
        let line = line?;
        println!("{line}");
        if line.starts_with("| ") {
            rows += &format!("{line} `{run}` |\n");
        }
    }
    match bench.wait()? {
        status if !status.success() => Err(status.to_string().into()),
        _ if rows.is_empty() => Err("it printed no figure".into()),
        _ => Ok(rows),
    }
}

fn write_readme() -> Result<(), Failure> {
    let manual = std::fs::read_to_string(MANUAL)?;
    let mut table = "| what | figure |\n|---|---|\n".to_owned();
    for (what, name) in HEADLINES {
        table += &format!("| {name} | {} |\n", cells_of(&manual, what)?.0);
    }
    std::fs::write(CHART, chart::draw(&manual)?)?;
    replace("README.md", &(table + "\n"))
}

fn write_manual(measured: &str, rows: &str, origin: &str) -> Result<(), Failure> {
    let whole = std::fs::read_to_string(MANUAL)?;
    // Rows after the mark are not this program's.
    let former = whole.split(END).next().unwrap_or_default();
    let origins = origins(former, measured, origin);
    let mut text = format!("On Linux. The cores are shared with the clients.\n\n{origins}\n");
    for (heading, runs) in SECTIONS {
        text += &format!(
            "## {heading}\n\n| what | aim | figure | Certus itself | bench |\n|---|---|---|---|---|\n"
        );
        for run in runs {
            let source = if *run == measured { rows } else { former };
            text.extend(
                source.split_inclusive('\n').filter(|line| line.ends_with(&format!("| `{run}` |\n"))),
            );
        }
        text.push('\n');
    }
    replace(MANUAL, &text)
}

/// Returns the list of commits and machines, each with its runs. Only the run `measured` moves to `origin`.
fn origins(former: &str, measured: &str, origin: &str) -> String {
    let mut runs_by_origin = BTreeMap::<&str, Vec<String>>::new();
    for run in runs() {
        let name = format!("`{run}`");
        let mut items = former.lines().filter_map(|line| line.strip_prefix("- ")?.split_once(": "));
        let before = items.find(|(_, runs)| runs.contains(&name)).map(|(origin, _)| origin);
        if let Some(origin) = if run == measured { Some(origin) } else { before } {
            runs_by_origin.entry(origin).or_default().push(name);
        }
    }
    runs_by_origin.iter().map(|(origin, runs)| format!("- {origin}: {}\n", runs.join(", "))).collect()
}

/// Replaces the text between the two marks of a file.
fn replace(path: &str, text: &str) -> Result<(), Failure> {
    let whole = std::fs::read_to_string(path)?;
    let ((before, _), (_, after)) = whole
        .split_once(BEGIN)
        .zip(whole.split_once(END))
        .ok_or_else(|| format!("{path} lacks its marks"))?;
    Ok(std::fs::write(path, format!("{before}{BEGIN}\n{text}{END}{after}"))?)
}

/// Returns the figure of a row, and the absolute value beside it.
fn cells_of<'a>(manual: &'a str, what: &str) -> Result<(&'a str, &'a str), Failure> {
    let row = manual.lines().find_map(|line| line.strip_prefix(&format!("| {what} |")));
    let mut cells = row.unwrap_or_default().split('|').skip(1).map(|cell| cell.trim_matches([' ', '*']));
    Ok(cells
        .next()
        .zip(cells.next())
        .ok_or_else(|| format!("{MANUAL} lacks the row '{what}' for the README; run `table`"))?)
}
