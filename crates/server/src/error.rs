//! The errors of a manager's start.

use std::net::SocketAddr;
use std::path::PathBuf;

use certus_node::admin::AdminError;
use certus_os::files::FileError;
use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::{Epoch, error_code};
use certus_raft::OpenError;
use certus_raft::storage::StorageError;
use certus_server_core::keys::KeysError;
use certus_server_core::state::replicated_state::StateError;
use certus_server_core::state::replicated_state::clock_check::ClockError;
use certus_tls::{IdentityError, PublishError};

/// A manager did not start.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// The data directory has no manager's data.
    #[error("{} does not exist: no cluster was initialised here", .path.display())]
    NoData {
        /// The missing directory.
        path: PathBuf,
    },
    /// The data directory has no certificate of this manager.
    #[error("{} holds no certificate of this manager", .path.display())]
    NoIdentity {
        /// The data directory.
        path: PathBuf,
    },
    /// The node's files cannot be used.
    #[error(transparent)]
    Files(FileError),
    /// The manager's secrets cannot be used.
    #[error(transparent)]
    Keys(KeysError),
    /// The store cannot be opened.
    #[error("the manager's store cannot be opened")]
    Storage(#[source] StorageError),
    /// The store of the only manager lacks its issuer.
    #[error("the manager's store is older than its certificate")]
    OlderStore {
        /// The epoch of the store.
        applied: Epoch,
        /// The epoch of the certificate's bundle.
        trusted: Epoch,
    },
    /// The start panicked, most likely because of a damaged store.
    #[error("the manager's store holds impossible data: it is damaged, or this is a bug")]
    Panicked {
        /// The message of the panic.
        message: String,
    },
    /// The manager was stopped before it had the cluster's state.
    #[error("the manager was stopped before it knew the state of the cluster")]
    NotCaughtUp,
    /// The log cannot be opened.
    #[error("the manager's log cannot be opened")]
    Open(#[source] OpenError),
    /// The clock differs too much from the cluster's time.
    #[error(transparent)]
    Clock(ClockError),
    /// The state cannot be read.
    #[error(transparent)]
    State(StateError),
    /// The manager's certificate and key do not belong together.
    #[error(transparent)]
    Identity(IdentityError),
    /// The manager's certificate is not usable now.
    #[error("the manager's own certificate cannot be used")]
    Unusable(#[source] PublishError),
    /// The manager's certificate expired while it was off, and the manager could not replace it.
    #[error("the manager's own certificate expired while it was off, and could not be renewed: {}", .0.message)]
    NotRenewed(Diagnostic),
    /// The address cannot be used.
    #[error("the API cannot listen on {address}")]
    Listen {
        /// The address.
        address: SocketAddr,
        /// The system's error.
        #[source]
        error: std::io::Error,
    },
    /// The admin socket cannot be used.
    #[error(transparent)]
    Admin(AdminError),
}

impl Explain for StartError {
    fn explain(&self) -> Diagnostic {
        let store = |error: &dyn std::error::Error| {
            Diagnostic::new(error_code::STORE, self.to_string()).fact("because", error)
        };
        match self {
            StartError::NoData { path } => Diagnostic::new(error_code::NO_MANAGER_DATA, self.to_string())
                .compared("the data of a manager", path.display())
                .hint("certus cluster init --name NAME --data-dir DIR"),
            StartError::NoIdentity { .. } => Diagnostic::new(error_code::OWN_CERTIFICATE, self.to_string())
                .hint("certs/ belongs to the data directory: restore it"),
            StartError::NotCaughtUp => Diagnostic::new(error_code::UNAVAILABLE, self.to_string())
                .hint("start it again while a quorum of the managers runs"),
            StartError::Files(error) => error.explain(),
            StartError::Keys(error) => error.explain(),
            StartError::Storage(error) => error.explain(),
            StartError::OlderStore { applied, trusted } => Diagnostic::new(error_code::OWN_CERTIFICATE, self.to_string())
                .compared(format!("epoch {trusted}"), format!("epoch {applied}"))
                .hint("put back the whole data directory of one moment; otherwise certus cluster restore FILE --data-dir NEW_DIR"),
            StartError::Panicked { message } => Diagnostic::new(error_code::STORE, self.to_string())
                .fact("because", message)
                .hint("restore the files; otherwise certus cluster restore FILE --data-dir NEW_DIR"),
            StartError::Open(OpenError::Storage(error)) => error.explain(),
            StartError::Open(error) => store(error),
            StartError::Clock(error) => error.explain(),
            StartError::State(error) => error.explain(),
            StartError::Identity(error) => error.explain(),
            StartError::Unusable(error) => error.explain(),
            StartError::NotRenewed(why) => {
                let mut why = why.clone();
                why.message = self.to_string();
                why
            }
            StartError::Listen { address, error } => cannot_listen(self.to_string(), *address, error),
            StartError::Admin(error) => error.explain(),
        }
    }
}

certus_pki::into_diagnostic!(StartError);

/// Returns the diagnostic for an address that cannot be bound, with `message` and a hint.
pub(crate) fn cannot_listen(message: String, address: SocketAddr, error: &std::io::Error) -> Diagnostic {
    Diagnostic::new(error_code::LISTEN, message).fact("address", address).fact("because", error).hint(
        format!(
            "{}: --listen IP:PORT",
            certus_runtime::net::listen::listen_hint(&address.to_string(), error)
        ),
    )
}
