//! `certus doctor` and `certus explain`.

use std::path::PathBuf;

use clap::Args;

/// `certus doctor`.
#[derive(Args)]
#[command(
    after_help = "Checks this user's identity, the data directories on this machine, and the managers. It
skips what does not exist, so it runs on a manager's machine, a worker's or a laptop. It changes
nothing. Exits with 3 if a check failed.

Examples:
  certus doctor
  certus doctor --data-dir /var/lib/certus --config /etc/certus/certus.yaml
  certus doctor --strict --json
      for a timer: exits with 3 for warnings too"
)]
pub struct Doctor {
    /// Data directory of a node [default: all that exist in $CERTUS_HOME]
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    /// Configuration file of the node
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Exit with 3 for warnings too
    #[arg(long)]
    pub strict: bool,
    /// Free disk space that the data directory needs: 500M, 10G [default: depends on its size]
    #[arg(long, value_name = "SIZE", value_parser = size)]
    pub min_free: Option<u64>,
}

/// Parses a number of bytes with an optional unit, each 1024 times the one before.
fn size(text: &str) -> Result<u64, String> {
    let units = [('K', 10), ('M', 20), ('G', 30), ('T', 40)];
    let unit = units.iter().find_map(|(unit, bits)| Some((text.strip_suffix(*unit)?, *bits)));
    let (digits, bits) = unit.unwrap_or((text, 0));
    let bytes = digits.parse::<u64>().ok().and_then(|number| number.checked_mul(1 << bits));
    bytes.ok_or_else(|| "expected a size, for example 500M or 10G".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_have_units() {
        assert_eq!((size("512"), size("500M"), size("2G")), (Ok(512), Ok(500 << 20), Ok(2 << 30)));
        assert!(["", "G", "1X", "-1M", "99999999999T"].iter().all(|text| size(text).is_err()));
    }
}

/// `certus explain`.
#[derive(Args)]
#[command(
    after_help = "Exits with 3 if the node needs attention, or if the first node cannot or may not reach the second.

Examples:
  certus explain CT-1108
      the page of the manual; needs no cluster
  certus explain web-1
      its state, its lifetime and where that comes from, and what to do
  certus explain web-2 db-1
      why web-2 can or cannot reach db-1, with the condition of `allow` that decides
  certus explain api-1 service:payments
      the same for a replica of that service
  certus explain workload/shop db-1
      the same for a workload, as the caller or as the server"
)]
pub struct Explanation {
    /// An error code, or a node: its id, ROLE/ID, or workload/NAME
    #[arg(value_name = "CODE|NODE")]
    pub subject: String,
    /// The node or workload that the first one connects to
    #[arg(value_name = "SERVER")]
    pub server: Option<String>,
}
