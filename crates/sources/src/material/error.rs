//! Errors of a generation, with the expected and the actual value.

use certus_pki::cert::CertificateError;
use certus_pki::key::KeyError;
use certus_pki::pem::PemError;
use certus_pki::reader::Unreadable;
use certus_pki::{Diagnostic, Explain, Sha256, UnixTime, error_code};

use super::{CHAIN_MAX, Part, ROOTS_MAX};

/// Unusable key, chain or roots.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum MaterialError {
    /// The text is not PEM, or is truncated.
    #[error("{part} cannot be read")]
    Pem {
        /// The text.
        part: Part,
        /// The error, with its line.
        #[source]
        error: PemError,
    },
    /// The text lacks the expected block.
    #[error("{part} contains no {expected}")]
    Absent {
        /// The text.
        part: Part,
        /// The expected block.
        expected: &'static str,
        /// The blocks that it has instead.
        came: String,
    },
    /// The text has an unsupported content.
    #[error("{part} cannot be used")]
    Unreadable {
        /// The text.
        part: Part,
        /// The reason.
        #[source]
        error: Unreadable,
    },
    /// The private key is unusable.
    #[error("the private key cannot be used")]
    Key(#[source] KeyError),
    /// A certificate is unusable.
    #[error("{which} cannot be used")]
    Certificate {
        /// The subject of the certificate, or its text.
        which: String,
        /// The line on which it begins.
        line: Option<usize>,
        /// The reason.
        #[source]
        error: CertificateError,
    },
    /// Key and certificate are required but missing.
    #[error("there is no key and no certificate")]
    NoIdentity,
    /// A trusted root is required but missing.
    #[error("there is no trusted root")]
    NoRoots,
    /// The chain has no certificate for the key.
    #[error("the chain has no certificate for the key")]
    EmptyChain,
    /// The chain is too long.
    #[error("the chain has {came} certificates")]
    ChainTooLong {
        /// Its length.
        came: usize,
    },
    /// There are too many roots.
    #[error("there are {came} trusted roots")]
    TooManyRoots {
        /// The number of roots.
        came: usize,
    },
    /// The certificate is older than X.509 version 3.
    #[error("{which} is an X.509 version {came} certificate: it has no names and no purposes")]
    Version {
        /// The subject of the certificate.
        which: String,
        /// Its version.
        came: u8,
    },
    /// The key belongs to another certificate.
    #[error("the key does not match {which}")]
    WrongKey {
        /// The subject of the certificate.
        which: String,
        /// The hash of the certificate's key.
        expected: Sha256,
        /// The hash of the given key.
        came: Sha256,
    },
    /// The first certificate is that of a CA.
    #[error("{which} is a CA certificate, and cannot be a node's own")]
    IsCa {
        /// The subject of the certificate.
        which: String,
    },
    /// The certificate is for neither servers nor clients.
    #[error("{which} is for neither side of a TLS connection")]
    WrongPurpose {
        /// The subject of the certificate.
        which: String,
        /// Its purposes.
        came: String,
    },
    /// The key usage of the certificate does not include signatures.
    #[error("the key of {which} may not sign handshakes")]
    CannotSign {
        /// The subject of the certificate.
        which: String,
        /// Its key usage.
        came: String,
    },
    /// The certificate has expired.
    #[error("{which} expired {}", .not_after.relative_to(*.now))]
    Expired {
        /// The subject of the certificate.
        which: String,
        /// The current time.
        now: UnixTime,
        /// The end of its validity.
        not_after: UnixTime,
    },
    /// The certificate is not valid yet.
    #[error("{which} becomes valid {}", .not_before.relative_to(*.now))]
    NotYetValid {
        /// The subject of the certificate.
        which: String,
        /// The current time.
        now: UnixTime,
        /// The start of its validity.
        not_before: UnixTime,
    },
    /// The chain is not in order, or contains an unrelated certificate.
    #[error("certificate {place} of the chain is not the issuer of {which}")]
    Order {
        /// The position in the chain, from 1.
        place: usize,
        /// The subject of the previous certificate.
        which: String,
        /// The expected subject.
        expected: String,
        /// The actual subject.
        came: String,
    },
    /// The names match, but the signature does not.
    #[error("certificate {place} of the chain did not sign {which}")]
    NotSigned {
        /// The position in the chain, from 1.
        place: usize,
        /// The subject of the previous certificate.
        which: String,
        /// The subject of the certificate at this position.
        above: String,
        /// True if the certificate at this position is a CA certificate.
        is_ca: bool,
    },
    /// All roots have expired, or are not valid yet.
    #[error("none of {roots} trusted roots is valid now")]
    RootsOutOfTime {
        /// The current time.
        now: UnixTime,
        /// The number of roots.
        roots: usize,
        /// The latest end of validity.
        not_after: UnixTime,
    },
}

/// The extensions that `openssl x509 -req` omits by default.
const VERSION_HINT: &str = "openssl x509 -req -in node.csr -CA ca.crt -CAkey ca.key -CAcreateserial \
     -out node.crt -days 90 -sha256 -extfile <(printf 'subjectAltName=DNS:node-1\\n\
     basicConstraints=critical,CA:FALSE\\nkeyUsage=critical,digitalSignature\\n\
     extendedKeyUsage=serverAuth,clientAuth\\n')";

impl MaterialError {
    /// Returns whether reading again may succeed, because the files may be in the middle of a change.
    pub(crate) fn may_settle(&self) -> bool {
        matches!(
            self,
            MaterialError::WrongKey { .. }
                | MaterialError::Pem { .. }
                | MaterialError::Absent { .. }
                | MaterialError::Unreadable { .. }
                | MaterialError::Key(KeyError::Pem(_) | KeyError::NotOne { came: 0 })
                | MaterialError::EmptyChain
        )
    }
}

impl Explain for MaterialError {
    fn explain(&self) -> Diagnostic {
        let diagnostic = |code| Diagnostic::new(code, self.to_string());
        match self {
            MaterialError::Pem { part, error } => error.explain().fact("in", part),
            MaterialError::Absent { part, expected, came } => {
                diagnostic(error_code::BAD_ENCODING).compared(expected, came).fact("in", part)
            }
            MaterialError::Unreadable { part, error } => error.explain().fact("in", part),
            MaterialError::Key(KeyError::PassphraseNeeded) => diagnostic(error_code::PASSPHRASE_NEEDED)
                .compared("an unencrypted key", "an encrypted key")
                .hint("openssl pkey -in OLD -out NEW; chmod 600 NEW"),
            MaterialError::Key(error) => error.explain(),
            MaterialError::Certificate { which, line, error } => {
                let diagnostic = error.explain().fact("which", which);
                line.iter().fold(diagnostic, |diagnostic, line| diagnostic.fact("line", line))
            }
            MaterialError::NoIdentity => diagnostic(error_code::CONFIGURATION)
                .compared("a private key and its certificate chain", "neither")
                .hint("configure cert and key, or one bundle of both"),
            MaterialError::NoRoots => diagnostic(error_code::CONFIGURATION)
                .compared("at least one CA certificate", "none")
                .hint("configure the file with the CA certificates for verifying peers: ca"),
            MaterialError::EmptyChain => diagnostic(error_code::BAD_ENCODING)
                .compared("a leaf and its issuers", "no certificate, or self-signed CAs only"),
            MaterialError::ChainTooLong { came } => {
                diagnostic(error_code::OUT_OF_BOUNDS).compared(format!("at most {CHAIN_MAX}"), came)
            }
            MaterialError::TooManyRoots { came } => {
                diagnostic(error_code::OUT_OF_BOUNDS).compared(format!("at most {ROOTS_MAX}"), came)
            }
            MaterialError::Version { came, .. } => diagnostic(error_code::BROKEN_RULE)
                .compared("version 3 with subjectAltName", format!("version {came}, without names"))
                .hint(VERSION_HINT),
            MaterialError::WrongKey { expected, came, .. } => diagnostic(error_code::KEY_MISMATCH)
                .compared(expected, came)
                .hint("the files are from different renewals or nodes: install certificate and key together"),
            MaterialError::IsCa { .. } => diagnostic(error_code::NOT_A_LEAF)
                .compared("CA:FALSE", "CA:TRUE")
                .hint("put the node's own certificate first, then its issuers"),
            MaterialError::WrongPurpose { came, .. } => {
                diagnostic(error_code::WRONG_PURPOSE).compared("serverAuth or clientAuth", came)
            }
            MaterialError::CannotSign { came, .. } => {
                diagnostic(error_code::NOT_A_LEAF).compared("key usage digitalSignature", came)
            }
            MaterialError::Expired { now, not_after, .. } => {
                diagnostic(error_code::EXPIRED).fact("now", now).fact("not after", not_after)
            }
            MaterialError::NotYetValid { now, not_before, .. } => {
                diagnostic(error_code::NOT_YET_VALID).fact("now", now).fact("not before", not_before)
            }
            MaterialError::Order { expected, came, .. } => diagnostic(error_code::BROKEN_RULE)
                .compared(expected, came)
                .hint("put the leaf first, then its issuers in order"),
            MaterialError::NotSigned { above, is_ca, .. } => {
                let came = if *is_ca { "a signature by another key" } else { "no CA certificate" };
                diagnostic(error_code::BAD_SIGNATURE).compared(format!("a signature by the CA {above}"), came)
            }
            MaterialError::RootsOutOfTime { now, not_after, .. } => {
                diagnostic(error_code::EXPIRED).fact("now", now).fact("the last one's not after", not_after)
            }
        }
    }
}

certus_pki::into_diagnostic!(MaterialError);
