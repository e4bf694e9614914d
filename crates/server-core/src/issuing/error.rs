//! Errors of background tasks.

use certus_os::files::FileError;
use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::{UnixTime, error_code};
use certus_tls::{IdentityError, PublishError};

use crate::issuing::issuance::IssueError;
use crate::keys::KeysError;
use crate::state::replicated_state::StateError;

/// A background task of a manager failed.
#[derive(Debug, thiserror::Error)]
pub enum MaintenanceError {
    #[error(transparent)]
    State(StateError),
    #[error(transparent)]
    Issue(IssueError),
    #[error(transparent)]
    Publish(PublishError),
    #[error(transparent)]
    Files(FileError),
    #[error(transparent)]
    Keys(KeysError),
    #[error("a key could not be generated")]
    Key(#[source] certus_pki::key::KeyError),
    #[error(transparent)]
    Identity(IdentityError),
    #[error("the manager has no identity")]
    NoIdentity,
    #[error("a new intermediate CA would expire with the root, no later than the current one")]
    RootExpires { root: UnixTime, current: UnixTime },
}

impl Explain for MaintenanceError {
    fn explain(&self) -> Diagnostic {
        match self {
            MaintenanceError::State(error) => error.explain(),
            MaintenanceError::Issue(error) => error.explain(),
            MaintenanceError::Publish(error) => error.explain(),
            MaintenanceError::Files(error) => error.explain(),
            MaintenanceError::Keys(error) => error.explain(),
            MaintenanceError::Key(error) => error.explain(),
            MaintenanceError::Identity(error) => error.explain(),
            MaintenanceError::NoIdentity => Diagnostic::new(error_code::OWN_CERTIFICATE, self.to_string()),
            MaintenanceError::RootExpires { root, current } => {
                Diagnostic::new(error_code::ISSUER_TOO_SHORT, self.to_string())
                    .fact("root expires", root)
                    .fact("current issuer expires", current)
            }
        }
    }
}

certus_pki::into_diagnostic!(MaintenanceError);
