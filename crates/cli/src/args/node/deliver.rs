//! `certus deliver`.

use std::path::PathBuf;

use clap::Args;

/// `certus deliver`.
#[derive(Args)]
#[command(
    after_help = "Copies the files that a worker has staged for `certificates`, `publish` and `ssh` to the applications,
sets owner and mode, runs `then` and `check`, and exits. It skips what is already done, and calls no
manager. The configuration must be writable only by root. Exits with 3 if an entry failed.

certus-deliver.path runs it when the worker has something new, and every 30 seconds. A worker
without --delivery-dir does all this itself.

Examples:
  certus deliver
      as root, with the paths of the systemd units
  certus deliver --config worker.yaml --data-dir /srv/worker --delivery-dir /srv/delivered --json"
)]
pub struct Deliver {
    /// Configuration file of the worker
    #[arg(long, value_name = "FILE", default_value = "/etc/certus/certus.yaml")]
    pub config: PathBuf,
    /// Data directory of the worker
    #[arg(long, value_name = "DIR", default_value = "/var/lib/certus/worker")]
    pub data_dir: PathBuf,
    /// Directory for the record of what was delivered, which the worker reads
    #[arg(long, value_name = "DIR", default_value = "/var/lib/certus-deliver")]
    pub delivery_dir: PathBuf,
    /// File with lines NAME=VALUE for the variables in the configuration [default: certus.env beside the configuration, if it exists]
    #[arg(long, value_name = "FILE")]
    pub env_file: Option<PathBuf>,
    /// Print the entries only if files were written, a command ran, or a state changed
    #[arg(long)]
    pub changes_only: bool,
}
