//! Errors of building, listening and connecting.

use std::io;

use certus_pki::accept::GRACE_MAX;
use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::{Lifetime, error_code};
use certus_runtime::net::listen::listen_hint;
use certus_tls::HandshakeError;

/// An endpoint that cannot be built, listen or connect.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum EndpointError {
    /// No source of certificates was set.
    #[error("no source of certificates is set")]
    NoSource,
    /// The builder lacks an option that the source needs.
    #[error("this source of certificates needs {0}")]
    Missing(&'static str),
    /// The grace period for expired certificates is too long.
    #[error("the grace period for expired certificates is too long")]
    GraceTooLong {
        /// The requested period.
        asked: Lifetime,
    },
    /// A policy that depends on the peer, although verification is off.
    #[error("the policy depends on the peer, but verification is off")]
    NothingVerified,
    /// Peers must be verified, but there are no roots.
    #[error("this source of certificates has no roots to verify peers with")]
    NoAuthority,
    /// The first certificates cannot be used.
    #[error("{}", .0.message)]
    Material(Diagnostic),
    /// The address cannot be bound.
    #[error("cannot listen on {address}")]
    Listen {
        /// The address.
        address: String,
        /// The system's error.
        #[source]
        error: io::Error,
    },
    /// The address to connect to has no host or no port.
    #[error("`{came}` is not an address to connect to")]
    BadAddress {
        /// The given address.
        came: String,
        /// The expected form.
        why: &'static str,
    },
    /// The URL to connect to cannot be used. The error does not repeat it, because it may contain a token
    /// (I7).
    #[error("{}", .0.message)]
    Url(Diagnostic),
    /// The peer is unreachable.
    #[error("{}", .0.message)]
    Unreachable(Diagnostic),
    /// The handshake failed, or the peer refused our certificate after it.
    #[error("the TLS handshake failed")]
    Handshake(#[source] HandshakeError),
}

impl Explain for EndpointError {
    fn explain(&self) -> Diagnostic {
        let diagnostic = || Diagnostic::new(error_code::CONFIGURATION, self.to_string());
        match self {
            EndpointError::NoSource => diagnostic()
                .compared("development() or tls(options)", "neither")
                .hint("for a first try: Node::builder().id(ID).cert_dir(DIR).development()"),
            EndpointError::Missing(what) => diagnostic().compared(what, "none"),
            EndpointError::GraceTooLong { asked } => diagnostic()
                .compared(format!("at most {GRACE_MAX}"), asked)
                .hint("renew the certificates instead"),
            EndpointError::NothingVerified => diagnostic()
                .compared(
                    "verification on, or a policy that accepts every peer",
                    "verification off, and a policy about peers",
                )
                .hint("remove danger::unverified"),
            EndpointError::NoAuthority => diagnostic().compared("roots", "none").hint(
                "client_certificates(NotAsked) for a public service; otherwise development() or files()",
            ),
            EndpointError::Material(why) | EndpointError::Url(why) | EndpointError::Unreachable(why) => {
                why.clone()
            }
            EndpointError::Listen { address, error } => Diagnostic::new(error_code::LISTEN, self.to_string())
                .fact("the system says", error)
                .hint(listen_hint(address, error)),
            EndpointError::BadAddress { why, came } => diagnostic().compared(why, came),
            EndpointError::Handshake(error) => error.explain(),
        }
    }
}

certus_pki::into_diagnostic!(EndpointError);
