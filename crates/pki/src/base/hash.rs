//! SHA-256 digests, which identify keys and certificates.

use std::fmt;
use std::str::FromStr;

/// A SHA-256 digest, printed as 64 hexadecimal digits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Sha256([u8; 32]);

impl Sha256 {
    /// Returns the digest of `bytes`.
    pub fn of(bytes: &[u8]) -> Sha256 {
        let mut digest = [0; 32];
        digest.copy_from_slice(aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, bytes).as_ref());
        Sha256(digest)
    }

    /// Returns a digest that was computed elsewhere.
    pub const fn from_bytes(bytes: [u8; 32]) -> Sha256 {
        Sha256(bytes)
    }

    /// Returns the 32 bytes.
    pub const fn as_bytes(&self) -> &[u8; 32] {
        &self.0
    }

    /// Returns the first 160 bits. For the digest of a SubjectPublicKeyInfo, this is the key identifier in the
    /// certificates that Certus issues (RFC 7093 §2, method 4).
    pub fn key_id(&self) -> &[u8] {
        /// The length of SHA-1 identifiers, which every reader expects (RFC 5280 4.2.1.2).
        const KEY_ID_BYTES: usize = 20;
        &self.0[..KEY_ID_BYTES]
    }

    /// Returns the first and last digits, for display: `5f1c…a2`.
    pub fn short(&self) -> String {
        format!("{:02x}{:02x}…{:02x}", self.0[0], self.0[1], self.0[31])
    }

    /// The number of digits in a [`prefix`](Self::prefix).
    pub const PREFIX_DIGITS: usize = 16;

    /// Returns the first digits, with which a command can name the hash.
    pub fn prefix(&self) -> String {
        hex(&self.0[..Sha256::PREFIX_DIGITS / 2])
    }
}

impl fmt::Display for Sha256 {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex(&self.0))
    }
}

impl fmt::Debug for Sha256 {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for Sha256 {
    type Err = HexError;

    fn from_str(text: &str) -> Result<Sha256, HexError> {
        let bytes = unhex(text).ok_or(HexError { expected: 64, came: text.len() })?;
        let bytes =
            <[u8; 32]>::try_from(bytes).map_err(|bytes| HexError { expected: 64, came: bytes.len() * 2 })?;
        Ok(Sha256(bytes))
    }
}

/// Text that is not a hexadecimal number of the expected length.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected {expected} hexadecimal digits, got {came} characters that are not")]
pub struct HexError {
    /// The expected number of digits.
    pub expected: usize,
    /// The actual number of characters.
    pub came: usize,
}

/// Returns lower-case hexadecimal digits.
pub(crate) fn hex(bytes: &[u8]) -> String {
    const DIGITS: &[u8; 16] = b"0123456789abcdef";
    // One allocation: the bytes may be a secret, and a reallocation would leave a copy.
    let mut text = String::with_capacity(2 * bytes.len());
    for byte in bytes {
        text.push(char::from(DIGITS[usize::from(byte >> 4)]));
        text.push(char::from(DIGITS[usize::from(byte & 15)]));
    }
    text
}

/// Decodes hexadecimal `text`. Returns `None` if it is not valid hexadecimal.
pub(crate) fn unhex(text: &str) -> Option<Vec<u8>> {
    let digit = |c: u8| char::from(c).to_digit(16);
    let (pairs, []) = text.as_bytes().as_chunks() else { return None };
    pairs.iter().map(|&[high, low]| Some((digit(high)? << 4 | digit(low)?) as u8)).collect()
}
