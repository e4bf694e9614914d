//! Builds the PROXY protocol header that describes a client to the service.

use std::net::SocketAddr;

use certus_pki::{Certificate, Subject};
use certus_tls::Admission;
use certus_transport::proxy_protocol::{Ends, Facts, Header, TlsFacts};

/// The addresses of a connection, as far as they are known.
#[derive(Clone, Copy)]
pub(crate) struct Addresses {
    /// The client, from the socket or from a trusted proxy.
    pub(crate) from: SocketAddr,
    /// The address that the client connected to.
    pub(crate) to: Option<SocketAddr>,
    /// The client's TLS version, `1.2` or `1.3`.
    pub(crate) tls: Option<&'static str>,
}

/// Returns the header for one client.
pub(crate) fn header(admission: &Admission, addresses: Addresses) -> Header {
    let peer = admission.peer();
    let tls = peer.map(|_| TlsFacts {
        certificate: !admission.resumed(),
        certificate_in_session: true,
        verified: true,
        version: addresses.tls.map(|version| format!("TLSv{version}")),
        common_name: admission.chain().first().and_then(|leaf| common_name(leaf)),
    });
    let facts = Facts {
        authority: None,
        tls,
        spiffe_id: peer.and_then(|peer| peer.spiffe_id()),
        key_fingerprint: peer.map(|peer| peer.peer.key_hash.to_string()),
    };
    let ends = match addresses.to {
        Some(destination) => Ends::Tcp { source: addresses.from, destination },
        None => Ends::Unspecified,
    };
    Header { ends, facts }
}

/// Returns the common name, unless control characters in it could forge a line of the service's log.
fn common_name(leaf: &[u8]) -> Option<String> {
    let subject = Subject::from_der(&Certificate::from_der(leaf).ok()?.subject_der).ok()?;
    subject.first_common_name().filter(|name| !name.chars().any(char::is_control))
}
