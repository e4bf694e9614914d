//! What the benchmarks share: a CA in memory, child processes and their CPU time, an echo service.
//!
//! None of this is measured itself.

pub(crate) mod authority;
pub(crate) mod bare;
pub(crate) mod carriers;
pub(crate) mod cfssl;
pub(crate) mod child;
pub(crate) mod cluster;
pub(crate) mod direct;
pub(crate) mod figure;
pub(crate) mod filled;
pub(crate) mod foreign;
pub(crate) mod history;
pub(crate) mod http_signer;
pub(crate) mod multiplexed;
pub(crate) mod node;
pub(crate) mod service;

use std::error::Error;
use std::path::PathBuf;

pub(crate) type Failure = Box<dyn Error + Send + Sync>;

/// The name of the running benchmark.
pub(crate) fn name() -> String {
    std::env::args().nth(1).unwrap_or_default()
}

/// Whether the long run was selected: `cargo bench … -- --long`.
pub(crate) fn long() -> bool {
    has("--long")
}

/// The directory `target/PROFILE`. Cargo keeps this program below its `build`.
pub(crate) fn profile_dir() -> Result<PathBuf, Failure> {
    let program = std::env::current_exe()?;
    let dir = program.ancestors().find(|dir| dir.ends_with("build")).and_then(|build| build.parent());
    Ok(dir.ok_or("this program is not in Cargo's target directory")?.to_owned())
}

/// The Cargo profile of this program.
pub(crate) fn profile() -> Result<String, Failure> {
    Ok(profile_dir()?.file_name().unwrap_or_default().to_string_lossy().replace("debug", "dev"))
}

/// Another build of this program, whose proxy is measured in the same run: `--against PROGRAM`.
pub(crate) fn other_build() -> Option<PathBuf> {
    value_of("--against").map(PathBuf::from)
}

/// Whether an option was given.
pub(crate) fn has(option: &str) -> bool {
    std::env::args().any(|argument| argument == option)
}

/// The value of an option.
pub(crate) fn value_of(option: &str) -> Option<String> {
    std::env::args().skip_while(|argument| argument != option).nth(1)
}

/// The number of an option, or `otherwise`.
pub(crate) fn number_of(option: &str, otherwise: usize) -> Result<usize, Failure> {
    value_of(option).map_or(Ok(otherwise), |number| Ok(number.parse()?))
}

/// The median of `values`.
pub(crate) fn median(values: impl IntoIterator<Item = f64>) -> f64 {
    quantile(values, 0.5)
}

/// The quantile of `values` at `share`.
pub(crate) fn quantile(values: impl IntoIterator<Item = f64>, share: f64) -> f64 {
    let mut values: Vec<f64> = values.into_iter().collect();
    values.sort_by(f64::total_cmp);
    let last = values.len().saturating_sub(1);
    values.get((last as f64 * share).round() as usize).copied().unwrap_or(f64::NAN)
}

/// The runtime of both ends of every pair: one worker thread, so that no program gains from a second core.
pub(crate) fn runtime() -> Result<tokio::runtime::Runtime, Failure> {
    Ok(tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?)
}

/// The load of the machine, for the header of each table.
pub(crate) fn load() -> String {
    std::fs::read_to_string("/proc/loadavg").unwrap_or_default().split(' ').next().unwrap_or("?").to_owned()
}
