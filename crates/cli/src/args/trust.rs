//! `certus trust …`.

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};

/// The commands of `certus trust`.
#[derive(Subcommand)]
pub enum TrustCommand {
    /// Add a root to the trust stores of this machine
    #[command(
        after_help = "Without FILE, the command uses the CA in the current directory or in certs/, or else the root of
this user's cluster. Restart running applications afterwards.

Examples:
  certus trust install
  certus trust install certs/ca.crt --store nss
      only Chrome and Firefox of this user
  certus trust install ca.crt --sysroot /mnt/image
      into an image that is being built"
    )]
    Install(TrustArgs),
    /// Remove a root from the trust stores of this machine
    #[command(after_help = "Examples:
  certus trust uninstall certs/ca.crt")]
    Uninstall(TrustArgs),
    /// Show which trust stores of this machine have a root
    #[command(after_help = "Examples:
  certus trust status certs/ca.crt --json")]
    Status(TrustArgs),
}

/// The root, and the stores.
#[derive(Args)]
pub struct TrustArgs {
    /// File with one root or several [default: the CA here, else this user's cluster]
    #[arg(value_name = "FILE")]
    pub file: Option<PathBuf>,
    /// Only these trust stores [default: all that exist]
    #[arg(long, value_name = "STORE", value_delimiter = ',')]
    pub store: Vec<TrustStoreName>,
    /// Change the system trust store below this directory, such as a mounted image; no other store is changed
    #[arg(long, value_name = "DIR")]
    pub sysroot: Option<PathBuf>,
}

/// A kind of trust store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum TrustStoreName {
    /// The system's, which most applications read
    System,
    /// Chrome's and Firefox's, of this user
    Nss,
    /// Java's, unless the system updates it
    Java,
}
