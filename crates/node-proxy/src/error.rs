//! The errors of starting or reconfiguring a proxy.

use std::io;

use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::error_code;
use certus_runtime::net::listen::listen_hint;

use crate::spec::Transport;

/// A proxy cannot start or apply a configuration.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ProxyError {
    /// An address cannot be listened on.
    #[error("`{name}` cannot listen on {address}")]
    Listen {
        /// The name of the listener or peer.
        name: String,
        /// The address.
        address: String,
        /// The system's error.
        #[source]
        error: io::Error,
    },
    /// QUIC does not support an option that is set.
    #[error("`{name}`: {what}")]
    NotOverQuic {
        /// The name of the listener or peer.
        name: String,
        /// The option, and why QUIC does not support it.
        what: &'static str,
    },
    /// This machine cannot provide a Unix socket or a source address.
    #[error("`{name}`: {}", .why.message)]
    Host {
        /// The name of the listener or peer.
        name: String,
        /// The reason.
        why: Diagnostic,
    },
    /// Certificates or roots cannot be used.
    #[error("`{name}`: {}", .why.message)]
    Material {
        /// The name of the listener or peer.
        name: String,
        /// The reason.
        why: Diagnostic,
    },
}

impl Explain for ProxyError {
    fn explain(&self) -> Diagnostic {
        match self {
            ProxyError::Listen { address, error, .. } => {
                let mut hint = listen_hint(address, error);
                if error.kind() == io::ErrorKind::AddrInUse {
                    hint.push_str(
                        ". If this node has the port at another address, stop the node and start it again",
                    );
                }
                Diagnostic::new(error_code::LISTEN, self.to_string())
                    .fact("the system says", error)
                    .hint(hint)
            }
            ProxyError::NotOverQuic { .. } => Diagnostic::new(error_code::CONFIGURATION, self.to_string())
                .compared("tcp, h2 or ws", Transport::Quic),
            ProxyError::Material { name, why } | ProxyError::Host { name, why } => {
                why.clone().fact("of", name)
            }
        }
    }
}

certus_pki::into_diagnostic!(ProxyError);
