//! Which types of keys are accepted.

use std::fmt;

use crate::key::KeyType;
use crate::trust::verify::Rejection;

/// The accepted key types.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyPolicy {
    ecdsa: bool,
    ed25519: bool,
    rsa_bits_min: Option<u16>,
}

impl KeyPolicy {
    /// Accepts every supported key type.
    pub const fn any() -> KeyPolicy {
        KeyPolicy { ecdsa: true, ed25519: true, rsa_bits_min: Some(2048) }
    }

    /// Accepts ECDSA and Ed25519 keys: the default for a mesh of agents.
    pub const fn elliptic() -> KeyPolicy {
        KeyPolicy { ecdsa: true, ed25519: true, rsa_bits_min: None }
    }

    /// Accepts the named key types: `ecdsa`, `ed25519`, `rsa` (2048 bits and up), `rsa3072` and `rsa4096`
    /// (and up).
    ///
    /// # Errors
    /// A word that names no key type.
    pub fn from_names<'a>(names: impl IntoIterator<Item = &'a str>) -> Result<KeyPolicy, KeyKindError> {
        let mut policy = KeyPolicy { ecdsa: false, ed25519: false, rsa_bits_min: None };
        for word in names {
            let least = |bits: u16| Some(policy.rsa_bits_min.map_or(bits, |other| other.min(bits)));
            match word {
                "ecdsa" => policy.ecdsa = true,
                "ed25519" => policy.ed25519 = true,
                "rsa" | "rsa2048" => policy.rsa_bits_min = least(2048),
                "rsa3072" => policy.rsa_bits_min = least(3072),
                "rsa4096" => policy.rsa_bits_min = least(4096),
                other => return Err(KeyKindError { came: crate::names::name::shown(other) }),
            }
        }
        if policy == (KeyPolicy { ecdsa: false, ed25519: false, rsa_bits_min: None }) {
            return Err(KeyKindError { came: "nothing".to_owned() });
        }
        Ok(policy)
    }

    /// Returns the key types that both accept. There may be none.
    #[must_use]
    pub fn and(self, other: KeyPolicy) -> KeyPolicy {
        KeyPolicy {
            ecdsa: self.ecdsa && other.ecdsa,
            ed25519: self.ed25519 && other.ed25519,
            rsa_bits_min: self.rsa_bits_min.zip(other.rsa_bits_min).map(|(one, other)| one.max(other)),
        }
    }

    /// Returns the names from which [`KeyPolicy::from_names`] makes this policy.
    pub fn names(&self) -> Vec<String> {
        let elliptic = [(self.ecdsa, "ecdsa"), (self.ed25519, "ed25519")];
        let elliptic = elliptic.into_iter().filter(|(is_accepted, _)| *is_accepted);
        let rsa = self.rsa_bits_min.map(|bits| format!("rsa{bits}"));
        elliptic.map(|(_, name)| name.to_owned()).chain(rsa).collect()
    }

    /// Checks that a key type is accepted.
    ///
    /// # Errors
    /// [`Rejection::KeyNotAccepted`] with the expected and the actual value.
    pub fn check(&self, key_type: KeyType) -> Result<(), Rejection> {
        let taken = match key_type {
            KeyType::P256 | KeyType::P384 => self.ecdsa,
            KeyType::Ed25519 => self.ed25519,
            KeyType::Rsa(bits) => self.rsa_bits_min.is_some_and(|least| bits >= least),
        };
        if taken {
            return Ok(());
        }
        Err(Rejection::KeyNotAccepted { expected: self.to_string(), came: key_type })
    }
}

impl fmt::Display for KeyPolicy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let rsa = self.rsa_bits_min.map(|bits| format!("RSA of {bits} bits and up"));
        let kinds = [self.ecdsa.then(|| "ECDSA".to_owned()), self.ed25519.then(|| "Ed25519".to_owned()), rsa];
        let kinds: Vec<String> = kinds.into_iter().flatten().collect();
        f.write_str(if kinds.is_empty() { "no key" } else { "" })?;
        f.write_str(&kinds.join(" or "))
    }
}

/// A word that names no key type.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{came}` is not a key type, expected ecdsa, ed25519, rsa, rsa3072 or rsa4096")]
pub struct KeyKindError {
    /// The word.
    pub came: String,
}
