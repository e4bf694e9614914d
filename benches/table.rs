//! Runs the benchmarks, and writes their figures into `docs/internals/performance.md`, the README and its chart.
//!
//! `table NAME…` runs only these, and keeps the rows of the others. `table none` only writes the files again.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};

use crate::common::Failure;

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
            "reconnect",
            "returning",
            "dashboard",
            "dashboard --hanging",
        ],
    ),
    ("Waits and idle memory", &["failover", "revocation", "workloads", "weight", "programs"]),
];

/// The rows that the README repeats.
const HEADLINES: [&str; 4] = [
    "10000 nodes: a revocation reaches all, p99",
    "certificates issued durably by three managers",
    "no commit after the leader is killed, median",
    "no commit while the leader shuts down, median",
];

/// The ratios in the chart.
const BARS: [&str; 5] = [
    "full handshake, over Envoy",
    "bulk on `tcp`, over Envoy",
    "small request on `tcp`, over Envoy",
    "memory of an idle connection, over Envoy",
    "a certificate, 16 at a time, over OpenBao",
];

pub(crate) fn main() -> Result<(), Failure> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let chosen: Vec<String> = std::env::args().skip(2).filter(|word| !word.starts_with('-')).collect();
    let runs = SECTIONS.iter().flat_map(|(_, runs)| *runs);
    for run in
        runs.filter(|run| chosen.is_empty() || chosen.iter().any(|name| run.split(' ').next() == Some(name)))
    {
        // After each run, so that a failure loses no earlier one.
        write_manual(&root.join(MANUAL), run, &measure(run)?)?;
    }
    let manual = std::fs::read_to_string(root.join(MANUAL))?;
    let headlines =
        HEADLINES.iter().filter_map(|what| Some(format!("| {what} | {} |\n", figure_of(&manual, what)?)));
    replace(
        &root.join("README.md"),
        &format!("| what | figure |\n|---|---|\n{}\n", headlines.collect::<String>()),
    )?;
    Ok(std::fs::write(root.join(CHART), chart(&manual))?)
}

/// Runs a benchmark, shows its output, and returns its rows.
fn measure(run: &str) -> Result<String, Failure> {
    println!("== {run}");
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
    if bench.wait()?.success() { Ok(rows) } else { Err(format!("`{run}` failed").into()) }
}

fn write_manual(path: &Path, measured: &str, rows: &str) -> Result<(), Failure> {
    let whole = std::fs::read_to_string(path)?;
    // Rows after the mark are not this program's.
    let former = whole.split(END).next().unwrap_or_default();
    let cpus = std::fs::read_to_string("/proc/cpuinfo")?;
    let model = cpus.lines().find_map(|line| line.strip_prefix("model name")?.split(": ").nth(1));
    let cores = std::thread::available_parallelism()?;
    let machine = format!("{cores} cores ({})", model.unwrap_or(std::env::consts::ARCH));
    let machines = machines(former, measured, &machine);
    let mut text = format!("Release builds on Linux. The cores are shared with the clients.\n\n{machines}\n");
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
    replace(path, &text)
}

/// Returns the list of machines with their runs. Only the run `measured` moves to `machine`.
fn machines(former: &str, measured: &str, machine: &str) -> String {
    let mut runs_by_machine = BTreeMap::<&str, Vec<String>>::new();
    for run in SECTIONS.iter().flat_map(|(_, runs)| *runs) {
        let name = format!("`{run}`");
        let mut items = former.lines().filter_map(|line| line.strip_prefix("- ")?.split_once(": "));
        let before = items.find(|(_, runs)| runs.contains(&name)).map(|(machine, _)| machine);
        if let Some(machine) = if *run == measured { Some(machine) } else { before } {
            runs_by_machine.entry(machine).or_default().push(name);
        }
    }
    runs_by_machine.iter().map(|(machine, runs)| format!("- {machine}: {}\n", runs.join(", "))).collect()
}

/// Replaces the text between the two marks of a file.
fn replace(path: &Path, text: &str) -> Result<(), Failure> {
    let whole = std::fs::read_to_string(path)?;
    let ((before, _), (_, after)) = whole
        .split_once(BEGIN)
        .zip(whole.split_once(END))
        .ok_or_else(|| format!("{} lacks its marks", path.display()))?;
    Ok(std::fs::write(path, format!("{before}{BEGIN}\n{text}{END}{after}"))?)
}

fn figure_of<'a>(manual: &'a str, what: &str) -> Option<&'a str> {
    let cells = manual.lines().find_map(|line| line.strip_prefix(&format!("| {what} |")))?;
    Some(cells.split('|').nth(1)?.trim_matches([' ', '*']))
}

/// Draws each ratio as a bar, in front of a bar of length 1.
fn chart(manual: &str) -> String {
    let height = 12 + 24 * BARS.len();
    let mut svg = format!(
        "<svg xmlns='http://www.w3.org/2000/svg' width='640' height='{height}' font-family='sans-serif' font-size='13'>\n<rect width='640' height='{height}' fill='#fff'/>\n"
    );
    for (top, what) in (10..).step_by(24).zip(BARS) {
        let Some(ratio) = figure_of(manual, what).and_then(|figure| figure.parse::<f64>().ok()) else {
            continue;
        };
        let (label, base, width) = (what.replace('`', ""), top + 13, ratio * 280.0);
        svg += &format!("<text x='10' y='{base}'>{label}</text><text x='600' y='{base}'>{ratio:.2}</text>\n");
        svg += &format!(
            "<path d='M310 {top}h280v16H310' fill='#ddd'/><path d='M310 {top}h{width:.0}v16H310' fill='#1b6ec2'/>\n"
        );
    }
    svg + "</svg>\n"
}
