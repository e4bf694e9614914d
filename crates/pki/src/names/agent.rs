//! Agent ids: the public keys by which the end-to-end layer identifies agents.
//!
//! The private keys and the handshake are in the `transport` crate.

use std::fmt;
use std::str::FromStr;

use crate::base::diagnostic::{Diagnostic, Explain};
use crate::base::error_code;
use crate::base::hash::{hex, unhex};
use crate::names::name::shown;

/// The id of an agent: its static X25519 public key (RFC 7748), written as 64 hexadecimal digits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct AgentId([u8; AgentId::BYTES]);

impl AgentId {
    /// The length of an X25519 public key.
    pub const BYTES: usize = 32;

    /// Returns the id with these bytes. Only a handshake proves that an agent holds the private key.
    pub const fn from_bytes(bytes: [u8; AgentId::BYTES]) -> AgentId {
        AgentId(bytes)
    }

    /// Returns the 32 bytes.
    pub const fn as_bytes(&self) -> &[u8; AgentId::BYTES] {
        &self.0
    }

    /// Returns the first and last digits, for display: `5f1c…a2`.
    pub fn short(&self) -> String {
        format!("{:02x}{:02x}…{:02x}", self.0[0], self.0[1], self.0[31])
    }
}

impl fmt::Display for AgentId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex(&self.0))
    }
}

impl fmt::Debug for AgentId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for AgentId {
    type Err = AgentIdError;

    /// Reads 64 hexadecimal digits, upper or lower case.
    fn from_str(text: &str) -> Result<AgentId, AgentIdError> {
        let not_an_id = || AgentIdError { came: shown(text), chars: text.chars().count() };
        // Checks the length first, so that a longer text is not decoded.
        if text.len() != 2 * AgentId::BYTES {
            return Err(not_an_id());
        }
        let bytes = unhex(text).and_then(|bytes| bytes.try_into().ok());
        bytes.map(AgentId).ok_or_else(not_an_id)
    }
}

/// Text that is not an agent's id.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{came}` is not an agent id, expected 64 hexadecimal digits, got {chars} characters{}",
    if *.chars == 64 { " that are not all digits" } else { "" })]
pub struct AgentIdError {
    /// The beginning of the text.
    pub came: String,
    /// The length of the text in characters.
    pub chars: usize,
}

impl Explain for AgentIdError {
    fn explain(&self) -> Diagnostic {
        Diagnostic::new(error_code::BAD_NAME, self.to_string())
            .hint("an agent prints its id when it starts: copy all of it")
    }
}

crate::into_diagnostic!(AgentIdError);

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn an_id_has_64_hexadecimal_digits(bytes: [u8; 32]) {
            let id = AgentId::from_bytes(bytes);
            let text = id.to_string();
            prop_assert_eq!(text.len(), 64);
            prop_assert!(text.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f')));
            prop_assert_eq!(text.parse::<AgentId>(), Ok(id));
            prop_assert_eq!(text.to_uppercase().parse::<AgentId>(), Ok(id));
            prop_assert_eq!(id.as_bytes(), &bytes);
        }

        #[test]
        fn other_text_is_rejected_with_a_short_error(text in ".{0,300}") {
            match text.parse::<AgentId>() {
                Ok(id) => prop_assert_eq!(id.to_string(), text.to_lowercase()),
                Err(error) => {
                    prop_assert!(error.came.chars().count() <= 80);
                    prop_assert_eq!(error.chars, text.chars().count());
                    prop_assert_eq!(error.explain().code, error_code::BAD_NAME);
                }
            }
        }
    }

    #[test]
    fn the_error_names_expected_and_actual_length() {
        let wrong = |text: &str| text.parse::<AgentId>().unwrap_err().to_string();
        assert_eq!(wrong("ab"), "`ab` is not an agent id, expected 64 hexadecimal digits, got 2 characters");
        assert!(wrong(&"g".repeat(64)).ends_with("got 64 characters that are not all digits"));
        assert!(wrong(&"a".repeat(65)).ends_with("got 65 characters"));
        // 64 bytes, 32 characters.
        assert!(wrong(&"é".repeat(32)).ends_with("got 32 characters"));
        assert_eq!(AgentId::from_bytes([0xa2; 32]).short(), "a2a2…a2");
    }
}
