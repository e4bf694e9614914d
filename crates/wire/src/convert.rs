//! Converts and validates the fields of messages.

use std::str::FromStr;

use certus_pki::csr::CsrError;
use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::{CertId, Csr, Epoch, JoinToken, Reason, Serial, Sha256, SpiffeId, TokenId, error_code};

use crate::v1;

/// An invalid field.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Malformed {
    /// A required field is missing.
    #[error("the message has no {field}")]
    Missing {
        /// The field.
        field: &'static str,
    },
    /// A field has the wrong length.
    #[error("{field} has {came} bytes, expected {expected}")]
    Length {
        /// The field.
        field: &'static str,
        /// The expected length.
        expected: usize,
        /// The actual length.
        came: usize,
    },
    /// A field cannot be parsed.
    #[error("{field}: {why}")]
    Field {
        /// The field.
        field: &'static str,
        /// The reason.
        why: String,
    },
    /// The certificate request is invalid.
    #[error("the certificate request is invalid")]
    Request(#[source] CsrError),
}

impl Explain for Malformed {
    fn explain(&self) -> Diagnostic {
        match self {
            Malformed::Request(bad) => bad.explain(),
            _ => Diagnostic::new(error_code::BAD_MESSAGE, self.to_string()),
        }
    }
}

certus_pki::into_diagnostic!(Malformed);

impl From<Malformed> for tonic::Status {
    fn from(error: Malformed) -> tonic::Status {
        crate::status::to_status(&error.explain())
    }
}

/// Parses a text field.
pub fn parsed<T>(field: &'static str, text: &str) -> Result<T, Malformed>
where
    T: FromStr,
    T::Err: std::fmt::Display,
{
    text.parse().map_err(|error: T::Err| Malformed::Field { field, why: error.to_string() })
}

/// Parses a node's identity.
pub fn identity(field: &'static str, text: &str) -> Result<SpiffeId, Malformed> {
    parsed(field, text)
}

/// Converts an epoch; a missing one is zero.
pub fn epoch(epoch: Option<&v1::Epoch>) -> Epoch {
    epoch
        .map_or_else(Epoch::default, |epoch| Epoch { generation: epoch.generation, revision: epoch.revision })
}

/// Converts an epoch to a message.
pub fn epoch_to_wire(epoch: Epoch) -> v1::Epoch {
    v1::Epoch { generation: epoch.generation, revision: epoch.revision }
}

/// Converts a SHA-256 hash.
pub fn hash(field: &'static str, bytes: &[u8]) -> Result<Sha256, Malformed> {
    let wrong = |_| Malformed::Length { field, expected: 32, came: bytes.len() };
    <[u8; 32]>::try_from(bytes).map(Sha256::from_bytes).map_err(wrong)
}

/// Hashes the secret of a token.
pub fn secret_hash(secret: &[u8]) -> Result<Sha256, Malformed> {
    if secret.len() == JoinToken::HALF {
        Ok(Sha256::of(secret))
    } else {
        Err(Malformed::Length { field: "secret", expected: JoinToken::HALF, came: secret.len() })
    }
}

/// Converts a token's public id.
pub fn token_id(bytes: &[u8]) -> Result<TokenId, Malformed> {
    let wrong = |_| Malformed::Length { field: "token id", expected: 6, came: bytes.len() };
    <[u8; 6]>::try_from(bytes).map(TokenId::from_bytes).map_err(wrong)
}

/// Converts a serial.
pub fn serial(bytes: &[u8]) -> Result<Serial, Malformed> {
    let wrong = Malformed::Length { field: "serial", expected: Serial::BYTES_MAX, came: bytes.len() };
    Serial::from_be_bytes(bytes).ok_or(wrong)
}

/// Converts the issuer and serial of a certificate.
pub fn cert_id(id: Option<&v1::CertId>) -> Result<CertId, Malformed> {
    let id = id.ok_or(Malformed::Missing { field: "certificate id" })?;
    Ok(CertId { issuer: hash("issuer", &id.issuer)?, serial: serial(&id.serial)? })
}

/// Converts the issuer and serial of a certificate to a message.
pub fn cert_id_to_wire(id: CertId) -> v1::CertId {
    v1::CertId { issuer: id.issuer.as_bytes().to_vec(), serial: id.serial.significant().to_vec() }
}

/// Converts a revocation reason (RFC 5280 5.3.1).
pub fn reason(number: u32) -> Result<Reason, Malformed> {
    let unknown = || Malformed::Field { field: "reason", why: format!("{number} is not a known reason") };
    u8::try_from(number).ok().and_then(Reason::from_number).ok_or_else(unknown)
}

/// Parses a certificate request and verifies its signature.
pub fn csr_of(der: &[u8]) -> Result<Csr, Malformed> {
    Csr::read(der).map_err(Malformed::Request)
}

/// Returns the number of `all`, with the first hundred of them.
pub fn names(all: impl IntoIterator<Item = impl ToString>) -> v1::Names {
    let mut names = v1::Names::default();
    for name in all {
        names.count += 1;
        names.names.extend((names.names.len() < 100).then(|| name.to_string()));
    }
    names
}
