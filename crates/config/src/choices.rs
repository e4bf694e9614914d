//! Keys that accept one of a few words, each word with its meaning.
//!
//! The reader, the schema and `config info` use the same tables.

use certus_node::programs::Format;
use certus_node::{Balance, CloseNotify, E2e, OnStale, Transport};
use certus_pki::{KeyType, OnOutdated};
use certus_tls::Versions;

pub(super) const TRANSPORTS: [(&str, Transport); 5] = [
    ("tcp", Transport::Tcp),
    ("h2", Transport::H2),
    ("ws", Transport::Ws),
    ("quic", Transport::Quic),
    ("postgres", Transport::Postgres),
];
pub(super) const BALANCES: [(&str, Balance); 2] =
    [("first", Balance::First), ("least-connections", Balance::LeastConnections)];
pub(super) const CRL_OUTDATED: [(&str, OnOutdated); 2] =
    [("refuse", OnOutdated::Refuse), ("accept", OnOutdated::Accept)];
pub(super) const E2E: [(&str, E2e); 2] = [("auto", E2e::Auto), ("never", E2e::Never)];
pub(super) const CLOSE_NOTIFY: [(&str, CloseNotify); 2] =
    [("required", CloseNotify::Required), ("optional", CloseNotify::Optional)];
pub(super) const VERSIONS: [(&str, Versions); 2] = [("1.3", Versions::Tls13), ("1.2+", Versions::Tls12AndUp)];
/// Only HS256 must be enabled explicitly, because every verifier of such tokens can also sign them.
pub(super) const BEARER_ALGORITHMS: [(&str, bool); 1] = [("HS256", true)];
pub(super) const ON_STALE: [(&str, OnStale); 2] = [("open", OnStale::Open), ("closed", OnStale::Closed)];

/// An ACME challenge type (RFC 8555 §8, RFC 8737).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ChallengeType {
    TlsAlpn01,
    Http01,
    Dns01,
}

pub(super) const ACME_CHALLENGES: [(&str, ChallengeType); 3] = [
    ("tls-alpn-01", ChallengeType::TlsAlpn01),
    ("http-01", ChallengeType::Http01),
    ("dns-01", ChallengeType::Dns01),
];

/// The types of the keys that a worker makes for others.
pub(super) const KEY_TYPES: [(&str, KeyType); 6] = [
    ("p256", KeyType::P256),
    ("p384", KeyType::P384),
    ("ed25519", KeyType::Ed25519),
    ("rsa2048", KeyType::Rsa(2048)),
    ("rsa3072", KeyType::Rsa(3072)),
    ("rsa4096", KeyType::Rsa(4096)),
];

/// The key types for which public ACME CAs issue certificates.
pub(super) const ACME_KEY_TYPES: [(&str, KeyType); 5] = [
    ("p256", KeyType::P256),
    ("p384", KeyType::P384),
    ("rsa2048", KeyType::Rsa(2048)),
    ("rsa3072", KeyType::Rsa(3072)),
    ("rsa4096", KeyType::Rsa(4096)),
];

pub(super) const PROGRAM_PROFILES: [(&str, &str); 4] =
    [("server", "server"), ("client", "client"), ("mutual", "mutual"), ("short", "short")];
pub(super) const PROGRAM_FORMATS: [(&str, Format); 3] =
    [("pem", Format::Pem), ("pkcs12", Format::Pkcs12), ("truststore", Format::TrustStore)];
/// The values of `--starttls`.
pub(super) const STARTTLS: [(&str, &str); 7] = [
    ("postgres", "postgres"),
    ("mysql", "mysql"),
    ("smtp", "smtp"),
    ("imap", "imap"),
    ("pop3", "pop3"),
    ("ftp", "ftp"),
    ("ldap", "ldap"),
];

/// A value of `mtls`. `permissive` needs `mtls_until` as well.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MtlsWord {
    /// Callers must present a certificate.
    Required,
    /// Callers are not asked for a certificate.
    Off,
    /// Callers may also use plaintext, until a given time.
    Permissive,
}

impl MtlsWord {
    /// The words for the configuration and the command line.
    pub const WORDS: [(&'static str, MtlsWord); 3] =
        [("true", MtlsWord::Required), ("false", MtlsWord::Off), ("permissive", MtlsWord::Permissive)];
}

/// Returns the word for `value`.
pub(super) fn word_for<T: PartialEq>(words: &[(&'static str, T)], value: &T) -> &'static str {
    words.iter().find(|(_, known)| known == value).map_or("", |(word, _)| word)
}
