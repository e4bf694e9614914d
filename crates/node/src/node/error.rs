//! Errors of starting a node.

use certus_node_proxy::error::ProxyError;
use certus_os::files::FileError;
use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::error_code;
use certus_tls::IdentityError;

use crate::admin::AdminError;
use crate::member::enrol::EnrolError;

/// A node that cannot start.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// A file cannot be used.
    #[error(transparent)]
    File(FileError),
    /// There are no usable credentials, and joining failed.
    #[error(transparent)]
    Enrol(EnrolError),
    /// Its certificate or trusted roots cannot be used.
    #[error("{}", .0.message)]
    Material(Diagnostic),
    /// The stored key and certificate form no identity.
    #[error("the stored credentials are unusable")]
    Identity(#[source] IdentityError),
    /// An address cannot be bound, or the proxy cannot start.
    #[error(transparent)]
    Carry(ProxyError),
    /// The admin socket or the metrics address cannot be bound.
    #[error(transparent)]
    Admin(AdminError),
}

impl StartError {
    /// Returns true if the error is transient: the same start may succeed later without any change by the
    /// operator.
    pub fn is_passing(&self) -> bool {
        matches!(self, StartError::Enrol(error) if error.is_passing())
    }
}

impl Explain for StartError {
    fn explain(&self) -> Diagnostic {
        match self {
            StartError::File(error) => error.explain(),
            StartError::Enrol(error) => error.explain(),
            StartError::Identity(error) => {
                let mut why = error.explain();
                why.code = error_code::OWN_CERTIFICATE;
                why
            }
            StartError::Material(why) => why.clone(),
            StartError::Carry(error) => error.explain(),
            StartError::Admin(error) => error.explain(),
        }
    }
}

certus_pki::into_diagnostic!(StartError);
