//! Refuses options that a transport or this machine does not support.
//!
//! Silently ignoring such an option would mislead the operator, so it is an error.

use std::io;
use std::net::{IpAddr, SocketAddr, UdpSocket};

use certus_pki::{Diagnostic, error_code};

use crate::error::ProxyError;
use crate::spec::{Backend, ListenerSpec, Mtls, PeerSpec, Transport};

const NO_PLAINTEXT: &str = "`plaintext`: QUIC always uses TLS (RFC 9001)";
const NO_PERMISSIVE: &str = "`Mtls::Permissive`: QUIC always uses TLS (RFC 9001)";
const NO_PLAINTEXT_CLIENTS: &str = "`Allow::Plaintext`: QUIC always uses TLS (RFC 9001)";
const NO_PROXY_HEADER: &str =
    "`proxy_protocol.accept`: its header precedes the first byte of a TCP connection";

const NO_ACME: &str = "`acme`: the CA validates names over TCP";

/// Checks the options of a listener.
pub(crate) fn check_listener(spec: &ListenerSpec) -> Result<(), ProxyError> {
    let unsupported = [
        (spec.plaintext, NO_PLAINTEXT),
        (matches!(spec.tls.mtls, Mtls::Permissive { .. }), NO_PERMISSIVE),
        (spec.allow.mentions_plaintext(), NO_PLAINTEXT_CLIENTS),
        (spec.proxy_protocol.accept, NO_PROXY_HEADER),
        (spec.acme.is_some(), NO_ACME),
    ];
    check(&spec.name, spec.transport, &unsupported)
}

/// Checks that connections can be opened from `source` to `service`. Sends nothing.
///
/// # Errors
/// This machine does not have the address, or it is on loopback and the service is not on this machine.
pub fn check_source_address(source: IpAddr, service: Option<&Backend>) -> Result<(), Diagnostic> {
    let refuse = |what: String, error: io::Error| {
        Diagnostic::new(error_code::LISTEN, format!("`forward_from`: {source} {what}"))
            .fact("the system says", error)
            .hint("`ip address` lists the addresses; on Linux, those from 127.0.0.2 on work for a service on loopback")
    };
    let socket = UdpSocket::bind((source, 0))
        .map_err(|error| refuse("is not an address of this machine".to_owned(), error))?;
    let Some(service) = service.and_then(|service| service.to_string().parse::<SocketAddr>().ok()) else {
        return Ok(());
    };
    match socket.connect(service) {
        // A missing route may come later.
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => {
            Err(refuse(format!("cannot reach {service}"), error))
        }
        _ => Ok(()),
    }
}

/// Checks the options of a peer.
pub(crate) fn check_peer(spec: &PeerSpec) -> Result<(), ProxyError> {
    check(&spec.name, spec.transport, &[(spec.plaintext, NO_PLAINTEXT)])
}

fn check(name: &str, transport: Transport, unsupported: &[(bool, &'static str)]) -> Result<(), ProxyError> {
    match unsupported.iter().find(|(is_set, _)| *is_set && transport == Transport::Quic) {
        Some((_, what)) => Err(ProxyError::NotOverQuic { name: name.to_owned(), what }),
        None => Ok(()),
    }
}
