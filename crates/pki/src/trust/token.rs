//! Join tokens: a secret, and a pin of the cluster's root.

use std::fmt;
use std::str::FromStr;

use zeroize::{Zeroize, ZeroizeOnDrop};

use crate::base::hash::{Sha256, hex, unhex};

/// A join token admits nodes of one role to a cluster: 16 bytes of secret and 16 bytes of the root's
/// public-key hash, written as 64 hexadecimal digits.
///
/// It has no `Debug` and no `Display` (I7). Only [`JoinToken::reveal`] returns its text.
#[derive(Clone, Zeroize, ZeroizeOnDrop)]
pub struct JoinToken {
    secret: [u8; JoinToken::HALF],
    pin: [u8; JoinToken::HALF],
}

impl JoinToken {
    /// The length of secret and pin: 128 bits each, so that neither is found by guessing.
    pub const HALF: usize = 16;

    /// Makes a token for the root with this public-key hash. The caller supplies the random secret.
    pub fn new(secret: [u8; JoinToken::HALF], root: &Sha256) -> JoinToken {
        let mut pin = [0; JoinToken::HALF];
        pin.copy_from_slice(&root.as_bytes()[..JoinToken::HALF]);
        JoinToken { secret, pin }
    }

    /// Returns the id by which the token is listed and revoked.
    pub fn id(&self) -> TokenId {
        self.secret_hash().into()
    }

    /// Returns the SHA-256 of the secret. Managers store only this.
    pub fn secret_hash(&self) -> Sha256 {
        Sha256::of(&self.secret)
    }

    /// Returns the secret. It may be sent only to a verified manager.
    pub fn secret(&self) -> &[u8; JoinToken::HALF] {
        &self.secret
    }

    /// Returns the pin: the first half of the root's public-key hash.
    pub fn pin(&self) -> Pin {
        Pin(self.pin)
    }

    /// Returns the 64 digits of the token, to show them to the user.
    pub fn reveal(&self) -> zeroize::Zeroizing<String> {
        let bytes = zeroize::Zeroizing::new([self.secret, self.pin].concat());
        zeroize::Zeroizing::new(hex(&bytes))
    }
}

impl FromStr for JoinToken {
    type Err = TokenError;

    fn from_str(text: &str) -> Result<JoinToken, TokenError> {
        let text = text.trim();
        let not_a_token = TokenError { came: text.chars().count() };
        // A longer text is not decoded, because a part of it may be a secret.
        if text.len() != 4 * JoinToken::HALF {
            return Err(not_a_token);
        }
        let bytes = zeroize::Zeroizing::new(unhex(text).ok_or(not_a_token)?);
        let mut token = JoinToken { secret: [0; JoinToken::HALF], pin: [0; JoinToken::HALF] };
        token.secret.copy_from_slice(&bytes[..JoinToken::HALF]);
        token.pin.copy_from_slice(&bytes[JoinToken::HALF..]);
        Ok(token)
    }
}

/// Returns whether a word has the form of a join token, a JWT, an unlock key, a token of Vault, or an ACME EAB
/// key. Such a word is ASCII, and has at least 24 characters.
pub fn looks_like_secret(word: &str) -> bool {
    /// The shortest secrets, OpenBao's tokens, have 26 characters.
    const CHARS_MIN: usize = 24;
    /// 256 bits in base64url.
    const BINDING_KEY_CHARS: usize = 43;
    let is_random = |word: &str| {
        word.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_'))
            && word.contains(char::is_uppercase)
            && word.contains(char::is_lowercase)
    };
    let has_form = word.parse::<JoinToken>().is_ok()
        || ["eyJ", "CERTUSKEY-", "hvs.", "hvb."].iter().any(|prefix| word.starts_with(prefix))
        || word.strip_prefix("s.").is_some_and(is_random)
        || word.len() == BINDING_KEY_CHARS && is_random(word);
    has_form && word.is_ascii() && word.len() >= CHARS_MIN
}

/// Text that is not a token. The error does not repeat it, because it may be a secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("not a join token: expected 64 hexadecimal digits, got {came} characters")]
pub struct TokenError {
    /// The number of characters.
    pub came: usize,
}

/// The first 16 bytes of a root's public-key hash.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Pin([u8; JoinToken::HALF]);

impl Pin {
    /// Returns true if `root` is the pinned key.
    pub fn matches(&self, root: &Sha256) -> bool {
        root.as_bytes()[..JoinToken::HALF] == self.0
    }
}

impl FromStr for Pin {
    type Err = crate::base::hash::HexError;

    /// Reads the 32 digits of a pin, or the 64 of a root's whole public-key hash.
    fn from_str(text: &str) -> Result<Pin, Self::Err> {
        let not_hex = crate::base::hash::HexError { expected: 2 * JoinToken::HALF, came: text.len() };
        let bytes = unhex(text).filter(|bytes| [JoinToken::HALF, 32].contains(&bytes.len()));
        let mut pin = [0; JoinToken::HALF];
        pin.copy_from_slice(&bytes.ok_or(not_hex)?[..JoinToken::HALF]);
        Ok(Pin(pin))
    }
}

impl From<&Sha256> for Pin {
    fn from(root: &Sha256) -> Pin {
        let mut pin = [0; JoinToken::HALF];
        pin.copy_from_slice(&root.as_bytes()[..JoinToken::HALF]);
        Pin(pin)
    }
}

impl fmt::Display for Pin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex(&self.0))
    }
}

impl fmt::Debug for Pin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// The public id of a token: the first 12 digits of the SHA-256 of its secret.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TokenId([u8; 6]);

impl TokenId {
    /// Returns the six bytes.
    pub const fn as_bytes(&self) -> &[u8; 6] {
        &self.0
    }

    /// Returns the id with these bytes.
    pub const fn from_bytes(bytes: [u8; 6]) -> TokenId {
        TokenId(bytes)
    }
}

impl From<Sha256> for TokenId {
    fn from(secret_hash: Sha256) -> TokenId {
        let mut id = [0; 6];
        id.copy_from_slice(&secret_hash.as_bytes()[..6]);
        TokenId(id)
    }
}

impl fmt::Display for TokenId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex(&self.0))
    }
}

impl fmt::Debug for TokenId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for TokenId {
    type Err = crate::base::hash::HexError;

    fn from_str(text: &str) -> Result<TokenId, Self::Err> {
        let not_hex = crate::base::hash::HexError { expected: 12, came: text.len() };
        let bytes = unhex(text).and_then(|bytes| <[u8; 6]>::try_from(bytes).ok());
        bytes.map(TokenId).ok_or(not_hex)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_has_64_hexadecimal_digits() {
        let root = Sha256::of(b"root");
        let token = JoinToken::new([7; 16], &root);
        let text = token.reveal();
        assert_eq!(text.len(), 64);
        let back: JoinToken = text.parse().ok().unwrap();
        assert!(back.secret() == token.secret() && back.pin() == token.pin());
        assert!(back.pin().matches(&root) && !back.pin().matches(&Sha256::of(b"other")));
        assert_eq!(token.id().to_string(), token.secret_hash().to_string()[..12]);
    }

    #[test]
    fn a_pin_is_half_a_hash_or_a_whole_one() {
        let root = Sha256::of(b"root");
        let pin = Pin::from(&root);
        assert_eq!(pin.to_string().parse::<Pin>().ok(), Some(pin));
        assert_eq!(root.to_string().parse::<Pin>().ok(), Some(pin));
        assert!("00".repeat(17).parse::<Pin>().is_err() && "x".parse::<Pin>().is_err());
    }

    #[test]
    fn errors_do_not_repeat_the_token() {
        let text = "g".repeat(64);
        let error = text.parse::<JoinToken>().err().unwrap();
        assert!(!error.to_string().contains(&text));
        assert!("00".repeat(31).parse::<JoinToken>().is_err());
    }
}
