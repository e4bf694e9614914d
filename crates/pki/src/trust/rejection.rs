//! Rejections of peers, with the expected and the actual value.

use crate::base::diagnostic::{Diagnostic, Explain};
use crate::base::error_code;
use crate::base::hash::Sha256;
use crate::base::time::UnixTime;
use crate::chain::{CHAIN_MAX, Purpose};
use crate::key::KeyType;
use crate::names::name::{ClusterName, SpiffeId};
use crate::x509::cert::{CertificateError, NoIdentity};
use crate::x509::revocation::Reason;
use crate::x509::serial::Serial;

/// The reason to reject a peer's certificate. The peer receives only the TLS alert.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    /// The chain does not lead to a trusted root.
    #[error("the certificate is from an authority that is not trusted here")]
    UnknownAuthority {
        /// The last issuer of the chain.
        came: String,
        /// The key of the root in the chain, if it has one.
        key: Option<Sha256>,
        /// The trusted roots.
        expected: Vec<Sha256>,
    },
    /// A certificate has expired.
    #[error("{what} expired {}", .not_after.relative_to(*.now))]
    Expired {
        /// The part of the chain.
        what: &'static str,
        /// The current time.
        now: UnixTime,
        /// The end of the validity period.
        not_after: UnixTime,
    },
    /// A certificate is not valid yet.
    #[error("{what} becomes valid {}", .not_before.relative_to(*.now))]
    NotYetValid {
        /// The part of the chain.
        what: &'static str,
        /// The current time.
        now: UnixTime,
        /// The start of the validity period.
        not_before: UnixTime,
    },
    /// The peer presented no certificate.
    #[error("the peer sent no certificate")]
    NoCertificate,
    /// The certificate was revoked.
    #[error("the certificate was revoked ({reason})")]
    Revoked {
        /// The certificate's serial number.
        serial: Serial,
        /// The time of the revocation.
        at: UnixTime,
        /// The reason of the revocation.
        reason: Reason,
    },
    /// The issuer is not an active issuer of the cluster.
    #[error("the certificate's issuer is not one of the cluster's active intermediate CAs for nodes")]
    IssuerNotActive {
        /// The issuer's key.
        issuer: Sha256,
    },
    /// The certificate belongs to another cluster.
    #[error("the certificate names another cluster")]
    WrongCluster {
        /// The peer's identity.
        came: SpiffeId,
        /// The expected cluster.
        expected: ClusterName,
    },
    /// The policy does not accept the peer.
    #[error("{came} is not accepted here")]
    NotAllowed {
        /// The peer's name.
        came: String,
        /// The accepted peers.
        expected: String,
    },
    /// The certificate is not for the dialed name.
    #[error("certificate is valid for {}, not {expected}", listed(.came))]
    WrongName {
        /// The dialed name.
        expected: String,
        /// The names of the certificate.
        came: Vec<String>,
    },
    /// The certificate lacks a required name.
    #[error("the certificate has no SAN that matches {expected}")]
    NameMissing {
        /// The required name or pattern.
        expected: String,
        /// The names of the certificate.
        came: Vec<String>,
    },
    /// The key type is not accepted.
    #[error("certificate must use {expected}, got {came}")]
    KeyNotAccepted {
        /// The accepted key types.
        expected: String,
        /// The actual key type.
        came: KeyType,
    },
    /// The certificate is not valid for this side of a connection.
    #[error("the certificate may not be used by a TLS {}", match .needed { Purpose::Server => "server", Purpose::Client => "client" })]
    WrongPurpose {
        /// The peer's side.
        needed: Purpose,
    },
    /// The certificate does not have exactly one identity.
    #[error("the certificate has no identity")]
    NoIdentity(#[source] NoIdentity),
    /// The peer presented a CA certificate, or one whose key may not sign handshakes.
    #[error("the certificate is not a leaf that may sign handshakes")]
    NotALeaf {
        /// True for a CA certificate.
        is_ca: bool,
    },
    /// A signature in the chain is invalid.
    #[error("a signature in the chain is invalid")]
    BadSignature,
    /// A certificate cannot be parsed.
    #[error("a certificate in the chain cannot be read")]
    Certificate(#[source] CertificateError),
    /// The chain has too many certificates.
    #[error("the chain has {came} certificates, at most {CHAIN_MAX} are read")]
    ChainTooLong {
        /// The number of certificates.
        came: usize,
    },
    /// The chain is rejected for another reason, which `certus cert verify` also reports.
    #[error("the chain is rejected: {why}")]
    Path {
        /// The [`Diagnostic`] of a [`crate::ChainRejection`], in one line with its code.
        why: String,
    },
}

fn listed(names: &[String]) -> String {
    if names.is_empty() { "no name".to_owned() } else { names.join(", ") }
}

impl Rejection {
    /// Returns the label for metrics.
    pub const fn label(&self) -> &'static str {
        match self {
            Rejection::UnknownAuthority { .. } => "unknown_authority",
            Rejection::Expired { .. } => "expired",
            Rejection::NotYetValid { .. } => "not_yet_valid",
            Rejection::NoCertificate => "no_certificate",
            Rejection::Revoked { .. } => "revoked",
            Rejection::IssuerNotActive { .. } => "issuer_not_active",
            Rejection::WrongCluster { .. } => "wrong_cluster",
            Rejection::NotAllowed { .. } => "not_allowed",
            Rejection::WrongName { .. } => "wrong_name",
            Rejection::NameMissing { .. } => "name_missing",
            Rejection::KeyNotAccepted { .. } => "key_not_accepted",
            Rejection::WrongPurpose { .. } => "wrong_purpose",
            Rejection::NoIdentity(_) => "no_identity",
            Rejection::NotALeaf { .. } => "not_a_leaf",
            Rejection::BadSignature => "bad_signature",
            Rejection::Certificate(_) | Rejection::ChainTooLong { .. } | Rejection::Path { .. } => {
                "malformed"
            }
        }
    }
}

impl Explain for Rejection {
    fn explain(&self) -> Diagnostic {
        let new = |code| Diagnostic::new(code, self.to_string());
        match self {
            Rejection::UnknownAuthority { came: actual, key, expected } => {
                /// A system trusts more than a hundred roots.
                const NAMED_MAX: usize = 4;
                let expected = match expected.len() {
                    ..=NAMED_MAX => {
                        format!(
                            "root {}",
                            expected.iter().map(Sha256::short).collect::<Vec<_>>().join(" or ")
                        )
                    }
                    count => format!("one of {count} trusted roots"),
                };
                let actual = key.map_or_else(|| actual.clone(), |key| format!("{actual} ({})", key.short()));
                new(error_code::UNKNOWN_AUTHORITY).compared(expected, actual).hint(
                    "the peer belongs to another CA, joined a cluster that was initialised again, or did \
                     not send its intermediate CA; a self-signed certificate is trusted if it is in the `ca` file",
                )
            }
            Rejection::Expired { now, not_after, .. } => new(error_code::EXPIRED)
                .fact("now", now)
                .fact("not after", not_after)
                .hint("see why it was not renewed: certus cert info, and the log of the peer"),
            Rejection::NotYetValid { now, not_before, .. } => new(error_code::NOT_YET_VALID)
                .fact("now", now)
                .fact("not before", not_before)
                .hint("one of the two clocks is wrong: compare `date -u` on both machines"),
            Rejection::NoCertificate => {
                new(error_code::NO_CERTIFICATE).compared("a certificate", "none").hint(
                    "connect through a certus peer, or give your client its certificate and key; clients do \
                     not send one whose key `key_types` does not accept",
                )
            }
            Rejection::Revoked { serial, at, .. } => new(error_code::REVOKED)
                .fact("serial", serial)
                .fact("revoked", at)
                .hint("the peer needs a new certificate; in a cluster, certus token create --id ID --replace lets the node join again with a new key"),
            Rejection::IssuerNotActive { issuer } => new(error_code::ISSUER_NOT_ACTIVE)
                .compared("an active intermediate CA", issuer.short())
                .hint("if the peer is a node, renew it: certus cert rotate --node ID. An application certificate \
                     (ACME or manually issued) is not a node's identity, and renewing it does not help: \
                     connect through a worker"),
            Rejection::WrongCluster { came: actual, expected } => {
                new(error_code::WRONG_CLUSTER).compared(format!("spiffe://{expected}/*"), actual)
            }
            Rejection::NotAllowed { came: actual, expected } => new(error_code::NOT_ALLOWED)
                .compared(expected, actual)
                .hint("add the identity to `allow` of the listener, or to `id` of the peer"),
            Rejection::WrongName { expected, came: actual } => new(error_code::WRONG_NAME)
                .compared(expected, listed(actual))
                .hint("connect by a name that is among the certificate's SANs, or add this name: certus cert issue --dns"),
            Rejection::NameMissing { expected, came: actual } => new(error_code::NAME_MISSING)
                .compared(expected, listed(actual))
                .hint("issue the peer a certificate with that SAN, or remove the SAN from `required_sans`"),
            Rejection::KeyNotAccepted { expected, came: actual } => {
                new(error_code::KEY_NOT_ACCEPTED).compared(expected, actual).hint(
                    "create a key of an accepted type (certus key create --key-type p256), or extend \
                       `key_types`",
                )
            }
            Rejection::WrongPurpose { needed } => new(error_code::WRONG_PURPOSE).compared(
                match needed {
                    Purpose::Server => "extended key usage serverAuth",
                    Purpose::Client => "extended key usage clientAuth",
                },
                "a certificate without it",
            ),
            Rejection::NoIdentity(no_identity) => new(error_code::NO_IDENTITY).compared(
                "one URI SAN spiffe://CLUSTER/ROLE/ID",
                match no_identity {
                    NoIdentity::Count { came: actual } => format!("{actual} URI SANs"),
                    NoIdentity::Bad(bad) => bad.to_string(),
                },
            ),
            Rejection::NotALeaf { is_ca: true } => new(error_code::NOT_A_LEAF)
                .compared("CA:false and digitalSignature", "CA:true")
                .hint("the peer's chain may be in reverse order: the leaf must come first, then the intermediate CAs"),
            Rejection::NotALeaf { is_ca: false } => new(error_code::NOT_A_LEAF)
                .compared("CA:false and digitalSignature", "key usage without digitalSignature"),
            Rejection::BadSignature => new(error_code::BAD_SIGNATURE)
                .compared("every certificate signed by the one above it", "one that is not")
                .hint("the chain was altered, or the certificate comes with the wrong intermediate CA"),
            Rejection::Certificate(bad) => bad.explain(),
            Rejection::ChainTooLong { came: actual } => new(error_code::MALFORMED_CERTIFICATE)
                .compared(format!("at most {CHAIN_MAX} certificates"), actual),
            Rejection::Path { why } => match Diagnostic::code_of(why) {
                Some((code, rest)) => Diagnostic::new(code, rest),
                None => new(error_code::MALFORMED_CERTIFICATE).compared("a chain valid by RFC 5280 6", why),
            },
        }
    }
}

crate::into_diagnostic!(Rejection);
