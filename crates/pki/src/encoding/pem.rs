//! PEM text (RFC 7468): reading and writing of blocks. Errors name the line.

use der::pem::LineEnding;
use zeroize::Zeroizing;

mod base64_body;
mod error;
mod scan;

pub(crate) use base64_body::{Flaw, bare};
pub use error::{BLOCKS_MAX, PemError, TEXT_BYTES_MAX};

pub(crate) use scan::{Found, scan};

/// The label of a certificate.
pub const CERTIFICATE: &str = "CERTIFICATE";
/// The label of a PKCS#8 private key.
pub const PRIVATE_KEY: &str = "PRIVATE KEY";
/// The label of a PKCS#8 private key under a passphrase.
pub const ENCRYPTED_PRIVATE_KEY: &str = "ENCRYPTED PRIVATE KEY";
/// The label of an elliptic-curve private key, SEC1.
pub const EC_PRIVATE_KEY: &str = "EC PRIVATE KEY";
/// The label of an RSA private key, PKCS#1.
pub const RSA_PRIVATE_KEY: &str = "RSA PRIVATE KEY";
/// The label of a public key.
pub const PUBLIC_KEY: &str = "PUBLIC KEY";
/// The label of an RSA public key in PKCS#1.
pub(crate) const RSA_PUBLIC_KEY: &str = "RSA PUBLIC KEY";
/// The label of a DSA key in the encoding of openssl.
pub(crate) const DSA_PRIVATE_KEY: &str = "DSA PRIVATE KEY";
/// The label of a certificate revocation list.
pub const X509_CRL: &str = "X509 CRL";
/// The label of a certificate request.
pub const CERTIFICATE_REQUEST: &str = "CERTIFICATE REQUEST";

/// A block of a PEM text. It is zeroed on drop, because it may be a key.
#[derive(Clone)]
pub struct Block {
    /// The label after `BEGIN`.
    pub label: String,
    /// The decoded bytes.
    pub der: Zeroizing<Vec<u8>>,
    /// The line, from 1, of its `BEGIN`.
    pub line: usize,
}

/// Returns the PEM text of `der` with `label`.
pub fn encode(label: &str, der: &[u8]) -> String {
    // Encoding fails only for an invalid label, and all labels are constants.
    der::pem::encode_string(label, LineEnding::LF, der).unwrap_or_default()
}

/// Returns the blocks of a text in order, with their original labels. Text between blocks is skipped, as RFC
/// 7468 §2 allows. [`crate::reader`] reads files of other programs, in more forms.
///
/// # Errors
/// A block is malformed, or has no end.
pub fn decode(text: &str) -> Result<Vec<Block>, PemError> {
    let found = scan(text)?.found.into_iter();
    let block = |found: Found<'_>| {
        let label = found.label.to_owned();
        let line = found.line;
        found.der.map(|der| Block { label, der, line }).map_err(|flaw| flaw.in_block(line))
    };
    found.map(block).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocks_are_read_in_order_with_their_lines() {
        let text = format!("a remark\n{}{}", encode(CERTIFICATE, b"one"), encode(PRIVATE_KEY, b"two"));
        let blocks = decode(&text).unwrap();
        let seen: Vec<_> = blocks.iter().map(|b| (b.label.as_str(), b.der.as_slice(), b.line)).collect();
        assert_eq!(seen, [(CERTIFICATE, &b"one"[..], 2), (PRIVATE_KEY, &b"two"[..], 5)]);
    }

    #[test]
    fn a_truncated_block_is_reported_with_its_line() {
        let text = format!("\n\n{}", encode(CERTIFICATE, b"one"));
        let cut = text.replace("-----END CERTIFICATE-----\n", "");
        assert_eq!(decode(&cut).err(), Some(PemError::Unended { line: 3 }));
        assert!(matches!(decode(&text.replace("b25l", "b2?l")), Err(PemError::Block { line: 3, .. })));
    }
}
