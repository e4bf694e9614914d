//! Keys, certificates and trusted roots from outside a Certus cluster: from files and the environment ([`Source`]),
//! from ACME CAs (`acme`) and from Vault (`vault`). Also here: verification keys for JWTs ([`bearer`]), the Certificate
//! Transparency monitor (`ct_watch`), and the HTTPS client for all these servers (`https`).
//!
//! A source provides a generation: one consistent set of them. A new generation is read and checked as a whole, or the
//! last good one stays in force (I9). [`publish`] turns generations into TLS credentials.
//!
//! ```no_run
//! use certus_sources::{FilePaths, FileSource, Needs, Source};
//! use certus_runtime::clock::system_clock;
//!
//! # async fn run() -> Result<(), Box<dyn std::error::Error>> {
//! let files = FilePaths::separate("tls/node.crt", "tls/node.key", Some("tls/ca.crt"));
//! let source = FileSource::new(files, Needs::BOTH)?;
//! let mut watch = Source::from(source).start(Default::default(), system_clock()).await?;
//! let generation = watch.current();
//! println!("{}", generation.digest());
//! while let Some(generation) = watch.changed().await {
//!     println!("rotated to {}", generation.digest());
//! }
//! # Ok(())
//! # }
//! ```

// The data that every source provides, and the task that follows a source.
mod check;
mod error;
mod keys;
mod material;
mod pem_input;
pub mod publish;
mod read;
mod reader;
#[cfg(feature = "remote")]
mod renewal;
mod spec;
mod watch;

// The sources.
#[cfg(feature = "remote")]
pub mod acme;
pub mod bearer;
#[cfg(feature = "remote")]
pub mod ct_watch;
#[cfg(feature = "remote")]
pub mod https;
mod local;
#[cfg(feature = "remote")]
pub mod oidc;
#[cfg(feature = "remote")]
pub mod vault;

pub use certus_pki::OnOutdated;
pub use certus_runtime::metrics::SourceStatus;
pub use check::{Found, Look};
pub use error::SourceError;
pub use keys::{OwnKeys, check_own};
pub use local::crl::{CrlSpec, KnownCertificates, LastLists};
pub use local::development::Development;
pub use local::env::{DEFAULT_CA, DEFAULT_CERT, DEFAULT_KEY, EnvSource};
pub use local::ephemeral::Ephemeral;
pub use local::file::{FilePaths, FileSource, InlinePem, POLL_DEFAULT};
pub use material::{CHAIN_MAX, Material, MaterialError, Needs, Pair, Part, ROOTS_MAX};
pub use pem_input::{Texts, read_bundle, read_texts};
pub use read::consistent_read::{Readers, read_text};
pub use read::token_file::read_token;
pub use read::token_file::{OpenTokenFile, check_token_mode};
pub use spec::{MaterialSpec, Pem};
pub use watch::{Source, Watch};

/// The largest file or text of a source. A bundle of public roots has 230 KiB.
pub const FILE_BYTES_MAX: u64 = 1 << 20;
