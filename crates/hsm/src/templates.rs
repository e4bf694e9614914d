//! The attributes of new keys. Devices differ in which ones they accept.

use std::ffi::c_ulong;

use certus_pki::{Diagnostic, KeyType, Sha256};
use cryptoki::error::{Error, RvError};
use cryptoki::object::{Attribute, AttributeType, ObjectClass};

use crate::{KeyUri, encoding, unusable};

/// `CKA_KMS_ALGORITHM` of Google's library for Cloud KMS.
const KMS_ALGORITHM: AttributeType = AttributeType::VendorDefined(0x8001_E101);

/// The attributes of a new private key and of its public key.
pub(crate) struct Templates {
    pub(crate) private: Vec<Attribute>,
    pub(crate) public: Vec<Attribute>,
}

impl Templates {
    /// Returns those that generated and imported keys share.
    pub(crate) fn of(uri: &KeyUri, manufacturer: &str) -> Result<Templates, Diagnostic> {
        use Attribute::*;
        let mut both = names_in(uri)?;
        both.push(Token(true));
        // Other tools pair the two objects by their id. A YubiHSM chooses one, and needs more rights to store a longer one.
        if let (None, Some(label)) = (uri.get("id"), uri.get("object"))
            && !manufacturer.starts_with("Yubico")
        {
            both.push(Id(Sha256::of(label).as_bytes()[..8].to_vec()));
        }
        let private = [
            Class(ObjectClass::PRIVATE_KEY),
            Private(true),
            Sensitive(true),
            Extractable(uri.is_extractable()),
            Sign(true),
            Decrypt(false),
            Unwrap(false),
        ];
        // No usages: tpm2-pkcs11 derives others for the public key, and refuses a template that differs.
        let public = [Class(ObjectClass::PUBLIC_KEY), Private(false), Wrap(false)];
        Ok(Templates { private: [&both[..], &private].concat(), public: [&both[..], &public].concat() })
    }

    /// Returns those with which a token of this manufacturer generates a key.
    pub(crate) fn to_generate(
        uri: &KeyUri,
        key_type: KeyType,
        manufacturer: &str,
    ) -> Result<Templates, Diagnostic> {
        if manufacturer == "Google" {
            return Templates::for_cloud_kms(uri, key_type);
        }
        let Templates { mut private, mut public } = Templates::of(uri, manufacturer)?;
        if let KeyType::Rsa(bits) = key_type {
            public.extend([
                Attribute::ModulusBits(c_ulong::from(bits).into()),
                Attribute::PublicExponent(vec![1, 0, 1]),
            ]);
            private.push(Attribute::KeyType(cryptoki::object::KeyType::RSA));
        } else {
            public.push(encoding::curve(key_type)?);
            private.push(Attribute::KeyType(cryptoki::object::KeyType::EC));
        }
        Ok(Templates { private, public })
    }

    /// Cloud KMS takes a label and its own number of an algorithm, and refuses everything else.
    fn for_cloud_kms(uri: &KeyUri, key_type: KeyType) -> Result<Templates, Diagnostic> {
        let algorithm: c_ulong = match key_type {
            KeyType::P256 => 12,
            KeyType::P384 => 13,
            KeyType::Rsa(2048) => 5,
            KeyType::Rsa(3072) => 6,
            KeyType::Rsa(4096) => 7,
            _ => {
                return Err(unusable(format!("{key_type} keys cannot be in Cloud KMS"))
                    .hint("use the key type p256, p384 or rsa3072"));
            }
        };
        let label = uri.get("object").filter(|_| uri.get("id").is_none()).ok_or_else(|| {
            unusable("Cloud KMS chooses the id of a new key itself")
                .hint("give the URI an `object`, and no `id`")
        })?;
        // Room remains for the number that the key's successors get.
        let is_allowed = |byte: &u8| byte.is_ascii_alphanumeric() || b"-_".contains(byte);
        if !label.iter().all(is_allowed) || label.len() > if uri.is_numbered() { 63 } else { 54 } {
            return Err(unusable("Cloud KMS does not accept this label")
                .hint("use up to 54 letters, digits, `-` and `_` for `object`"));
        }
        let algorithm = Attribute::VendorDefined((KMS_ALGORITHM, algorithm.to_ne_bytes().to_vec()));
        Ok(Templates { private: vec![Attribute::Label(label.to_vec()), algorithm], public: Vec::new() })
    }
}

/// Calls `create` with the template of a public key. If the token refuses that, calls it again without `CKA_PRIVATE`:
/// CloudHSM accepts only true, and YubiHSM and nShield only false.
pub(crate) fn adapting<T>(
    public: &[Attribute],
    create: impl Fn(&[Attribute]) -> Result<T, Error>,
) -> Result<T, Error> {
    use RvError::{AttributeReadOnly, AttributeTypeInvalid, AttributeValueInvalid, TemplateInconsistent};
    let without = Vec::from_iter(public.iter().filter(|one| **one != Attribute::Private(false)).cloned());
    match create(public) {
        Err(Error::Pkcs11(
            AttributeValueInvalid | AttributeTypeInvalid | AttributeReadOnly | TemplateInconsistent,
            _,
        )) if without != public => create(&without),
        created => created,
    }
}

/// Returns the attributes that select the key of `uri`.
pub(crate) fn names_in(uri: &KeyUri) -> Result<Vec<Attribute>, Diagnostic> {
    let label = uri.get("object").map(|label| Attribute::Label(label.to_vec()));
    let names: Vec<Attribute> =
        label.into_iter().chain(uri.get("id").map(|id| Attribute::Id(id.to_vec()))).collect();
    if names.is_empty() {
        return Err(
            unusable("the PKCS#11 URI names no key").hint("add ;object=LABEL, and put the URI in quotes")
        );
    }
    Ok(names)
}
