//! The limits and the peer policy that the listeners of nodes and of embedded endpoints share.

use certus_pki::csr_policy::NamePattern;
use certus_pki::{AcceptPolicy, Allow, KeyPolicy, Lifetime};

/// The default limit of connections. An idle connection takes two sockets and 8 KiB.
const CONNECTIONS_MAX: usize = certus_pki::defaults::LISTENER_CONNECTIONS_MAX;
/// The usual limit of gRPC servers. Each stream's window limits its memory.
const STREAMS_MAX: u32 = certus_pki::defaults::LISTENER_STREAMS_MAX;
/// The default limit of concurrent handshakes. A handshake takes a quarter of a millisecond of one core, and
/// more at once only delay each other.
const HANDSHAKES_MAX: usize = certus_pki::defaults::LISTENER_HANDSHAKES_MAX;

/// The limits of one listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The most open connections.
    pub connections: usize,
    /// The most open streams of one connection; h2 and quic.
    pub streams: u32,
    /// The most handshakes that run at once.
    pub handshakes: usize,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits { connections: CONNECTIONS_MAX, streams: STREAMS_MAX, handshakes: HANDSHAKES_MAX }
    }
}

/// Returns the policy for peers that `allow` accepts and that fulfil the other conditions too.
pub fn accept_policy(
    allow: Allow,
    required_sans: &[NamePattern],
    keys: KeyPolicy,
    allow_expired: Option<Lifetime>,
) -> AcceptPolicy {
    let accept = AcceptPolicy::new(allow).requiring(required_sans.to_vec()).with_keys(keys);
    match allow_expired {
        Some(grace) => accept.allowing_expired(grace),
        None => accept,
    }
}
