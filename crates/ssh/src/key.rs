//! Public keys and signatures in the wire format of SSH (RFC 4253 6.6, RFC 5656 3.1, RFC 8332, RFC 8709).

use std::fmt;
use std::str::FromStr;

use base64ct::{Base64, Encoding};
use certus_pki::key::SigningError;
use certus_pki::{Diagnostic, Explain, KeyType, PublicKey, Signer, error_code};
use der::Decode;
use der::asn1::UintRef;
use spki::SubjectPublicKeyInfoRef;
use ssh_encoding::{Decoder, Encode, MpintRef};

/// The supported types, each with the number of fields after its name.
const TYPES: [(&str, usize); 5] = [
    ("ssh-ed25519", 1),
    ("ecdsa-sha2-nistp256", 2),
    ("ecdsa-sha2-nistp384", 2),
    ("ecdsa-sha2-nistp521", 2),
    ("ssh-rsa", 2),
];

/// A public key. Its text is a line of a `.pub` file, without the comment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SshKey {
    pub(crate) type_name: &'static str,
    /// The encoded fields after the name.
    pub(crate) fields: Vec<u8>,
}

impl SshKey {
    /// Converts the key of an X.509 certificate.
    pub fn of(key: &PublicKey) -> Result<SshKey, FormatError> {
        let bits = SubjectPublicKeyInfoRef::from_der(key.spki_der())?.subject_public_key.raw_bytes();
        let (type_name, fields) = match key.key_type() {
            KeyType::Ed25519 => ("ssh-ed25519", bits.encode_vec()?),
            KeyType::P256 => ("ecdsa-sha2-nistp256", strings(&[b"nistp256", bits])?),
            KeyType::P384 => ("ecdsa-sha2-nistp384", strings(&[b"nistp384", bits])?),
            KeyType::Rsa(_) => {
                let [modulus, exponent] = integers(bits)?;
                ("ssh-rsa", [exponent, modulus].concat())
            }
        };
        Ok(SshKey { type_name, fields })
    }

    /// Reads the fields of a key of this type.
    pub(crate) fn read(type_name: &str, from: &mut Decoder<&[u8]>) -> Result<SshKey, FormatError> {
        let (type_name, count) =
            TYPES.into_iter().find(|(name, _)| *name == type_name).ok_or(FormatError::KeyType)?;
        let fields = (0..count).map(|_| from.read_string_bytes_ref()).collect::<Result<Vec<_>, _>>()?;
        Ok(SshKey { type_name, fields: strings(&fields)? })
    }

    pub(crate) fn from_bytes(bytes: &[u8]) -> Result<SshKey, FormatError> {
        let mut from = Decoder::from_bytes(bytes)?;
        let key = SshKey::read(from.read_string_ref()?, &mut from)?;
        Ok(from.finish(key)?)
    }

    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        [self.type_name.encode_vec().expect("the name is short"), self.fields.clone()].concat()
    }
}

impl FromStr for SshKey {
    type Err = FormatError;

    fn from_str(line: &str) -> Result<SshKey, FormatError> {
        SshKey::from_bytes(&Base64::decode_vec(line.split_whitespace().nth(1).unwrap_or_default())?)
    }
}

impl fmt::Display for SshKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.type_name, Base64::encode_string(&self.to_bytes()))
    }
}

/// Signs `message`, and returns the signature with the name of its algorithm.
pub(crate) fn sign(signer: &dyn Signer, message: &[u8]) -> Result<Vec<u8>, FormatError> {
    let signature = signer.sign(message)?;
    let (algorithm, signature) = match signer.public_key().key_type() {
        KeyType::Ed25519 => ("ssh-ed25519", signature),
        KeyType::P256 => ("ecdsa-sha2-nistp256", integers(&signature)?.concat()),
        KeyType::P384 => ("ecdsa-sha2-nistp384", integers(&signature)?.concat()),
        KeyType::Rsa(_) => ("rsa-sha2-256", signature),
    };
    strings(&[algorithm.as_bytes(), &signature])
}

/// Encodes each item with its length.
pub(crate) fn strings(items: &[&[u8]]) -> Result<Vec<u8>, FormatError> {
    let mut encoded = Vec::new();
    items.iter().try_for_each(|item| item.encode(&mut encoded))?;
    Ok(encoded)
}

/// Converts a DER sequence of two integers: an RSA key, or an ECDSA signature.
fn integers(der: &[u8]) -> Result<[Vec<u8>; 2], FormatError> {
    let [first, second] = Vec::<UintRef<'_>>::from_der(der)?[..] else { return Err(FormatError::Malformed) };
    let encode = |integer: UintRef<'_>| MpintRef::from_bytes(integer.as_bytes())?.encode_vec();
    Ok([encode(first)?, encode(second)?])
}

/// Why an SSH key or certificate cannot be read or made. No message quotes the input.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FormatError {
    /// The encoding is wrong.
    #[error("the SSH key is malformed")]
    Malformed,
    /// The text is longer than [`TEXT_BYTES_MAX`](crate::TEXT_BYTES_MAX).
    #[error("the SSH certificate is too large")]
    TooLarge,
    /// The type is not supported.
    #[error("the SSH key is not an Ed25519, ECDSA or RSA key")]
    KeyType,
    /// It is a plain key, or the certificate of an SSH CA.
    #[error("the SSH key is not a certificate of Certus")]
    Foreign,
    /// The key id or the signing key is not that of the X.509 certificate.
    #[error("the SSH certificate does not belong to the X.509 certificate in it")]
    OtherHolder,
    /// The X.509 certificate has another role, or none.
    #[error("only a person can log in with SSH, and only a worker can be a host")]
    Role,
    /// The key could not sign.
    #[error(transparent)]
    Signing(#[from] SigningError),
}

macro_rules! malformed {
    ($($error:ty),*) => {$(
        impl From<$error> for FormatError {
            fn from(_: $error) -> FormatError {
                FormatError::Malformed
            }
        }
    )*};
}

malformed!(ssh_encoding::Error, der::Error, base64ct::Error, certus_pki::cert::CertificateError);

impl Explain for FormatError {
    fn explain(&self) -> Diagnostic {
        Diagnostic::new(error_code::SSH_CERTIFICATE, self.to_string())
    }
}

certus_pki::into_diagnostic!(FormatError);
