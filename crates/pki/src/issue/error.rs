//! Errors of issuing, with the expected and the actual value.

use crate::base::diagnostic::{Diagnostic, Explain};
use crate::base::error_code;
use crate::base::hash::Sha256;
use crate::base::time::UnixTime;
use crate::key::SigningError;
use crate::names::subject::SubjectError;
use crate::x509::cert::CertificateError;
use crate::x509::name_constraints::OutsideConstraints;
use crate::x509::serial::Serial;

/// The reason why a certificate was not issued.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum IssueError {
    /// The issuer expires before the new certificate.
    #[error("the signing CA expires before the new certificate")]
    IssuerTooShort {
        /// The end of the issuer's validity.
        issuer: UnixTime,
        /// The requested end of validity.
        asked: UnixTime,
    },
    /// Some applications could not parse a certificate with this name.
    #[error(transparent)]
    Unreadable(crate::names::alt_name::AltNameError),
    /// The signing key is not the issuer's.
    #[error("the signing key does not match the CA's certificate")]
    WrongKey {
        /// The issuer's key.
        expected: Sha256,
        /// The signing key.
        came: Sha256,
    },
    /// The issuer's certificate is not a CA certificate.
    #[error("the issuer's certificate is not a CA certificate")]
    NotACa,
    /// The issuer's certificate cannot be parsed.
    #[error("the issuer's certificate cannot be read")]
    Certificate(#[source] CertificateError),
    /// There are more names than a certificate may have.
    #[error("{came} SANs, at most 100 are allowed in one certificate")]
    TooManyNames {
        /// The requested number.
        came: usize,
    },
    /// The issuer's key usage lacks keyCertSign.
    #[error("the CA's key may not sign certificates")]
    MayNotSign,
    /// The issuer's name constraints exclude a name.
    #[error("the CA may not sign for {}", .0.name)]
    Outside(#[source] OutsideConstraints),
    /// The issuer's path length constraint allows no further CA.
    #[error("the CA's path length constraint allows no further CA")]
    PathTooLong {
        /// The issuer's path length constraint.
        issuer: u8,
        /// The requested path length constraint.
        asked: Option<u8>,
    },
    /// The validity would end before it begins.
    #[error("the certificate would end before it begins")]
    EndsBeforeItBegins {
        /// The start.
        not_before: UnixTime,
        /// The end.
        not_after: UnixTime,
    },
    /// There is neither a subject nor an alternative name.
    #[error("the certificate would have neither a subject nor a SAN")]
    Nameless,
    /// A subject is not valid in a certificate.
    #[error("the subject is not valid in a certificate")]
    Subject(#[source] SubjectError),
    /// A CA must not issue this serial number (RFC 5280 4.1.2.2).
    #[error("the serial number {came} may not be issued")]
    Serial {
        /// The serial number.
        came: Serial,
    },
    /// The CRL number does not grow (RFC 5280 5.2.3).
    #[error("the CRL number must grow")]
    CrlNumber {
        /// The requested number.
        came: u64,
        /// The number of the previous CRL.
        previous: u64,
    },
    /// A time cannot be encoded in a certificate.
    #[error("{at} cannot be encoded in a certificate")]
    Time {
        /// The time.
        at: UnixTime,
    },
    /// A part of the plan cannot be encoded.
    #[error("the certificate cannot be encoded: {why}")]
    Encoding {
        /// The reason.
        why: String,
    },
    /// The key failed to sign.
    #[error("the certificate could not be signed")]
    Signing(#[source] SigningError),
}

impl Explain for IssueError {
    fn explain(&self) -> Diagnostic {
        match self {
            IssueError::IssuerTooShort { issuer, asked: requested } => {
                Diagnostic::new(error_code::ISSUER_TOO_SHORT, self.to_string())
                    .fact("issuer ends", issuer)
                    .fact("requested", requested)
            }
            IssueError::WrongKey { expected, came } => {
                Diagnostic::new(error_code::KEY_MISMATCH, self.to_string()).compared(expected, came)
            }
            IssueError::Certificate(bad) => bad.explain(),
            IssueError::Signing(failed) => failed.explain(),
            IssueError::Unreadable(error) => error.explain(),
            IssueError::Subject(bad) => bad.explain(),
            IssueError::Outside(outside) => {
                Diagnostic::new(error_code::OUTSIDE_CONSTRAINTS, self.to_string())
                    .compared(&outside.expected, &outside.name)
                    .hint("sign it with a CA without such name constraints, or leave the name out")
            }
            IssueError::PathTooLong { issuer, asked: requested } => {
                Diagnostic::new(error_code::OUT_OF_BOUNDS, self.to_string())
                    .fact("issuer's path length", issuer)
                    .fact(
                        "requested",
                        requested.map_or_else(|| "any".to_owned(), |requested| requested.to_string()),
                    )
                    .hint("only a CA with a path length of 1 or more, or without one, signs CAs")
            }
            IssueError::MayNotSign => Diagnostic::new(error_code::MALFORMED_CERTIFICATE, self.to_string())
                .compared("key usage keyCertSign", "key usage without it"),
            IssueError::EndsBeforeItBegins { not_before, not_after } => {
                Diagnostic::new(error_code::OUT_OF_BOUNDS, self.to_string())
                    .fact("not before", not_before)
                    .fact("not after", not_after)
            }
            IssueError::Nameless => Diagnostic::new(error_code::BAD_NAME, self.to_string())
                .compared("a subject or a SAN", "neither")
                .hint("name it: --cn NAME, or --san dns:NAME"),
            IssueError::Serial { came } => Diagnostic::new(error_code::OUT_OF_BOUNDS, self.to_string())
                .compared("a positive number of at most 20 bytes", came),
            IssueError::CrlNumber { came, previous } => {
                Diagnostic::new(error_code::OUT_OF_BOUNDS, self.to_string())
                    .compared(format!("a number above {previous}"), came)
            }
            IssueError::TooManyNames { .. } => Diagnostic::new(error_code::OUT_OF_BOUNDS, self.to_string()),
            IssueError::NotACa => Diagnostic::new(error_code::MALFORMED_CERTIFICATE, self.to_string())
                .compared("CA:true", "CA:false, or no basic constraints"),
            IssueError::Time { .. } | IssueError::Encoding { .. } => {
                Diagnostic::new(error_code::BAD_ENCODING, self.to_string())
            }
        }
    }
}

crate::into_diagnostic!(IssueError);
