//! Keeps keys, certificates, roots and CRLs in files for other programs, and makes these programs reload.
//!
//! The worker stages them below its data directory (`keeper`). A [`Delivery`] copies them to the programs, in the
//! worker or as root in `certus deliver`, and records its [`Outcome`]. Internal: the binary is its only user.

mod delivery;
mod job;
mod keeper;
mod outcome;
mod reload;
mod ssh_host;
mod staging;
mod writes;
mod writing;

use std::path::PathBuf;
use std::sync::Arc;

use certus_pki::{Diagnostic, KeyType, Lifetime, San};
use futures_util::future::BoxFuture;

use crate::crl_file::CrlFileSpec;
pub use certus_node_proxy::SshUsers;
pub use certus_ssh::Sshd;
pub use delivery::Delivery;
pub(crate) use keeper::Keeper;
pub use outcome::{Outcome, Record, State};
pub use ssh_host::SshSpec;

/// The time after which a command is killed, unless its entry sets another.
pub const THEN_TIMEOUT: Lifetime = Lifetime::from_secs(60);
/// The longest such time. An entry's next reload waits for the running one.
pub const THEN_TIMEOUT_MAX: Lifetime = Lifetime::from_minutes(10);

/// The files that a worker keeps for other programs, and their delivery.
#[derive(Clone, Default)]
#[non_exhaustive]
pub struct Programs {
    /// The files.
    pub plan: Plan,
    /// The directory in which `certus deliver` records its outcome. With `None` the worker delivers.
    pub delivery_dir: Option<PathBuf>,
    /// Connects for the checks.
    pub probe: Option<Probe>,
}

/// The files that a configuration asks for.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Plan {
    /// The entries of `certificates`.
    pub certificates: Vec<ProgramSpec>,
    /// The section `publish`.
    pub publish: Option<CrlFileSpec>,
    /// The section `ssh`.
    pub ssh: Option<SshSpec>,
}

/// Connects to a server, and returns the chain that it presents: DER, leaf first.
pub type Probe = Arc<dyn Fn(CheckSpec) -> BoxFuture<'static, Result<Vec<Vec<u8>>, Diagnostic>> + Send + Sync>;

/// An entry of `certificates`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ProgramSpec {
    /// The directory of the files. It is also the entry's name.
    pub dir: PathBuf,
    /// The names in the certificate.
    pub names: Vec<San>,
    /// `server`, `client`, `mutual` or `short`.
    pub profile: &'static str,
    /// The type of the key.
    pub key_type: KeyType,
    /// `None` for the longest one.
    pub lifetime: Option<Lifetime>,
    /// The owner of the secret files, by name or number.
    pub owner: Option<String>,
    /// Their group, by name or number.
    pub group: Option<String>,
    /// Their mode.
    pub mode: u32,
    /// Further files.
    pub also: Vec<Format>,
    /// The file with the password of the PKCS#12 files.
    pub password_file: Option<PathBuf>,
    /// True if the program gets the CRLs.
    pub has_crl: bool,
    /// True if the program also trusts the root that the cluster has adopted.
    pub trusts_adopted: bool,
    /// A shell command that makes the program read the files again.
    pub then: Option<String>,
    /// The time after which that command is killed.
    pub then_timeout: Lifetime,
    /// Where the program serves the certificate.
    pub check: Option<CheckSpec>,
}

impl ProgramSpec {
    /// Creates an entry with the defaults.
    pub fn new(dir: PathBuf, names: Vec<San>) -> ProgramSpec {
        ProgramSpec {
            dir,
            names,
            profile: "server",
            key_type: KeyType::P256,
            lifetime: None,
            owner: None,
            group: None,
            mode: certus_os::files::replace::SECRET_MODE,
            also: Vec::new(),
            password_file: None,
            has_crl: true,
            trusts_adopted: false,
            then: None,
            then_timeout: THEN_TIMEOUT,
            check: None,
        }
    }

    /// Returns the entry's name in the status, the metrics and the outcome.
    pub fn name(&self) -> String {
        self.dir.display().to_string()
    }
}

/// A further file of an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Format {
    /// The chain and the key in one PEM file.
    Pem,
    /// The key and the chain as PKCS#12.
    Pkcs12,
    /// The roots as PKCS#12, for Java.
    TrustStore,
}

/// A server that must present the certificate of its entry.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct CheckSpec {
    /// `HOST:PORT`.
    pub address: String,
    /// The name for SNI.
    pub server_name: String,
    /// The protocol before TLS, as for `--starttls`.
    pub starttls: Option<&'static str>,
    /// The type of the entry's key. A server may have a certificate for each type.
    pub key_type: KeyType,
}

impl CheckSpec {
    /// Creates a check of a server that begins with TLS.
    pub fn new(address: String, server_name: String) -> CheckSpec {
        CheckSpec { address, server_name, starttls: None, key_type: KeyType::P256 }
    }
}
