//! OpenSSH certificates (draft-ietf-sshm-cert) whose extension has the X.509 chain of the key that signed them.
//!
//! Nothing here verifies a signature. OpenSSH verifies that of a certificate when it parses it.

use std::fmt;

use base64ct::{Base64, Encoding};
use certus_pki::key::SigningError;
use certus_pki::{Certificate, Role, Signer, SpiffeId};
use ssh_encoding::{Decode, Decoder, Encode};

use crate::key::{FormatError, SshKey, sign, strings};

/// The only principal of a person's certificate. The worker decides about accounts, because she chooses her principals.
pub const PRINCIPAL: &str = "certus";
/// The longest certificate in base64. A usual one has 3 KiB, and one with RSA keys during a root rotation has 12.
pub const TEXT_BYTES_MAX: usize = 32 << 10;

const TYPE_SUFFIX: &str = "-cert-v01@openssh.com";
/// The extension with the chain: each certificate as a string, the leaf first.
const CHAIN: &str = "x509-chain@certus.invalid";
/// What a plain key may do. `sshd_config` restricts both alike. Extensions are sorted, so the chain comes last.
const PERMISSIONS: [&str; 5] = [
    "permit-X11-forwarding",
    "permit-agent-forwarding",
    "permit-port-forwarding",
    "permit-pty",
    "permit-user-rc",
];

/// The holder of a certificate, with its number in the format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A person, who has the role `client`.
    User = 1,
    /// The host of a worker.
    Host = 2,
}

/// A certificate whose key id and signing key are those of its X.509 leaf. Its text is the line of a `-cert.pub` file.
#[derive(Clone, Debug)]
pub struct SshCertificate {
    bytes: Vec<u8>,
    /// The certified key.
    pub key: SshKey,
    /// The X.509 chain, which is not verified yet.
    pub chain: Vec<Vec<u8>>,
    /// The first certificate of the chain.
    pub leaf: Certificate,
    /// The identity in the leaf.
    pub identity: SpiffeId,
    /// The leaf's key, which OpenSSH is told to trust as a CA.
    pub signing_key: SshKey,
}

impl SshCertificate {
    /// Certifies `key` for as long as the leaf of `chain` is valid. `signer` has the leaf's key.
    pub fn issue(
        kind: Kind,
        key: &SshKey,
        chain: &[Vec<u8>],
        signer: &dyn Signer,
    ) -> Result<SshCertificate, FormatError> {
        let leaf = Certificate::from_der(chain.first().ok_or(FormatError::Malformed)?)?;
        let identity = leaf.identity().map_err(|_| FormatError::Role)?;
        let (principals, permissions) = match kind {
            Kind::User => (vec![PRINCIPAL.to_owned()], &PERMISSIONS[..]),
            Kind::Host => (leaf.sans.iter().map(ToString::to_string).collect(), &[][..]),
        };
        let chain = strings(&Vec::from_iter(chain.iter().map(Vec::as_slice)))?;
        let extensions = permissions.iter().flat_map(|name| [name.as_bytes(), b""]);
        let extensions = strings(&Vec::from_iter(extensions.chain([CHAIN.as_bytes(), &chain])))?;
        let mut nonce = [0; 32];
        aws_lc_rs::rand::fill(&mut nonce)
            .map_err(|_| SigningError { key_type: leaf.public_key.key_type() })?;

        let mut bytes = strings(&[format!("{}{TYPE_SUFFIX}", key.type_name).as_bytes(), &nonce])?;
        bytes.extend(&key.fields);
        // sshd logs the serial, so it is the end of the leaf's.
        leaf.serial.as_bytes().last_chunk().copied().map_or(0, u64::from_be_bytes).encode(&mut bytes)?;
        (kind as u32).encode(&mut bytes)?;
        identity.to_string().encode(&mut bytes)?;
        principals.encode(&mut bytes)?;
        for time in [leaf.not_before.secs(), leaf.not_after.secs() + 1] {
            u64::try_from(time).unwrap_or_default().encode(&mut bytes)?;
        }
        // There is no critical option, and the field after the extensions is reserved.
        bytes.extend(strings(&[b"", &extensions, b"", &SshKey::of(signer.public_key())?.to_bytes()])?);
        sign(signer, &bytes)?.encode(&mut bytes)?;
        SshCertificate::from_bytes(kind, bytes)
    }

    /// Reads a certificate as OpenSSH passes it to a command.
    pub fn from_base64(kind: Kind, text: &str) -> Result<SshCertificate, FormatError> {
        if text.len() > TEXT_BYTES_MAX {
            return Err(FormatError::TooLarge);
        }
        SshCertificate::from_bytes(kind, Base64::decode_vec(text)?)
    }

    /// Reads the line of a file.
    pub fn from_line(kind: Kind, line: &str) -> Result<SshCertificate, FormatError> {
        SshCertificate::from_base64(kind, line.split_whitespace().nth(1).unwrap_or_default())
    }

    /// Returns true if OpenSSH's name for the type of a key is that of a certificate.
    pub fn is_type(name: &str) -> bool {
        name.ends_with(TYPE_SUFFIX)
    }

    fn from_bytes(kind: Kind, bytes: Vec<u8>) -> Result<SshCertificate, FormatError> {
        let mut from = Decoder::from_bytes(&bytes)?;
        let type_name = from.read_string_ref()?.strip_suffix(TYPE_SUFFIX).ok_or(FormatError::Foreign)?;
        let _nonce = from.read_string_bytes_ref()?;
        let key = SshKey::read(type_name, &mut from)?;
        let _serial = u64::decode(&mut from)?;
        let is_of_kind = u32::decode(&mut from)? == kind as u32;
        let key_id = from.read_string_bytes_ref()?;
        let _principals = from.read_string_bytes_ref()?;
        let _validity = (u64::decode(&mut from)?, u64::decode(&mut from)?);
        let _options = from.read_string_bytes_ref()?;
        let extensions = items(from.read_string_bytes_ref()?)?;
        let _reserved = from.read_string_bytes_ref()?;
        let signing_key = from.read_string_bytes_ref()?;
        let _signature = from.read_string_bytes_ref()?;
        from.ensure_finished()?;

        let (extensions, _) = extensions.as_chunks();
        let [_, chain] =
            extensions.iter().find(|[name, _]| *name == CHAIN.as_bytes()).ok_or(FormatError::Foreign)?;
        let chain = Vec::from_iter(items(chain)?.into_iter().map(<[u8]>::to_vec));
        let leaf = Certificate::from_der(chain.first().ok_or(FormatError::Malformed)?)?;
        let role = match kind {
            Kind::User => Role::Client,
            Kind::Host => Role::Worker,
        };
        let identity = leaf.identity().ok().filter(|identity| is_of_kind && identity.role == role);
        let identity = identity.ok_or(FormatError::Role)?;
        let signing_key = SshKey::from_bytes(signing_key)?;
        // sshd logs the key id as the person who has logged in.
        if signing_key != SshKey::of(&leaf.public_key)? || key_id != identity.to_string().as_bytes() {
            return Err(FormatError::OtherHolder);
        }
        Ok(SshCertificate { bytes, key, chain, leaf, identity, signing_key })
    }
}

impl fmt::Display for SshCertificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{TYPE_SUFFIX} {}", self.key.type_name, Base64::encode_string(&self.bytes))
    }
}

/// Splits a field into its strings.
fn items(field: &[u8]) -> Result<Vec<&[u8]>, FormatError> {
    let (mut from, mut items) = (Decoder::from_bytes(field)?, Vec::new());
    while !from.is_finished() {
        items.push(from.read_string_bytes_ref()?);
    }
    Ok(items)
}

#[cfg(test)]
mod tests;
