//! Converts keys and signatures between the forms of PKCS#11 and of X.509.

use aws_lc_rs::digest::{SHA256, SHA384, digest};
use aws_lc_rs::signature::{self, UnparsedPublicKey, VerificationAlgorithm};
use certus_pki::{Diagnostic, KeyType, PublicKey};
use const_oid::db::rfc5912;
use cryptoki::object::{Attribute, KeyType as ObjectType};
use der::asn1::{AnyRef, BitStringRef, OctetString, UintRef};
use der::{Decode, Encode};
use pkcs8::PrivateKeyInfoRef;
use spki::{AlgorithmIdentifierRef, SubjectPublicKeyInfoRef};
use zeroize::Zeroize;

use crate::unusable;

/// The lengths of an uncompressed point on P-256 and on P-384.
const POINT_BYTES: [usize; 2] = [65, 97];

/// Returns what `CKM_ECDSA` or `CKM_RSA_PKCS` signs.
pub(crate) fn digest_for(key_type: KeyType, message: &[u8]) -> Result<Vec<u8>, Diagnostic> {
    /// RFC 8017 9.2.
    #[derive(der::Sequence)]
    struct DigestInfo<'a> {
        algorithm: AlgorithmIdentifierRef<'a>,
        digest: OctetString,
    }
    let hash = digest(if key_type == KeyType::P384 { &SHA384 } else { &SHA256 }, message).as_ref().to_vec();
    let KeyType::Rsa(_) = key_type else { return Ok(hash) };
    let algorithm = AlgorithmIdentifierRef { oid: rfc5912::ID_SHA_256, parameters: Some(AnyRef::NULL) };
    OctetString::new(hash).and_then(|digest| DigestInfo { algorithm, digest }.to_der()).map_err(malformed)
}

/// Converts `r` and `s`, which have equal lengths, to an Ecdsa-Sig-Value.
pub(crate) fn ecdsa_signature(raw: &[u8]) -> Result<Vec<u8>, Diagnostic> {
    let (r, s) = raw.split_at(raw.len() / 2);
    two_integers(r, s).map_err(malformed)
}

pub(crate) fn is_valid(key: &PublicKey, message: &[u8], signed: &[u8]) -> bool {
    let algorithm: &dyn VerificationAlgorithm = match key.key_type() {
        KeyType::P256 => &signature::ECDSA_P256_SHA256_ASN1,
        KeyType::P384 => &signature::ECDSA_P384_SHA384_ASN1,
        KeyType::Ed25519 => &signature::ED25519,
        KeyType::Rsa(_) => &signature::RSA_PKCS1_2048_8192_SHA256,
    };
    bits_of(key).is_ok_and(|bits| UnparsedPublicKey::new(algorithm, bits).verify(message, signed).is_ok())
}

/// Reads the curve and the point, or the modulus and the exponent.
pub(crate) fn public_key(attributes: &[Attribute]) -> Option<PublicKey> {
    let (oid, parameters, bits) = match attributes {
        [Attribute::EcParams(curve), Attribute::EcPoint(point)] => {
            // The standard wraps the point in an OCTET STRING. Some modules do not.
            let point = if POINT_BYTES.contains(&point.len()) {
                point
            } else {
                AnyRef::from_der(point).ok()?.value()
            };
            (rfc5912::ID_EC_PUBLIC_KEY, AnyRef::from_der(curve).ok()?, point.to_vec())
        }
        [Attribute::Modulus(modulus), Attribute::PublicExponent(exponent)] => {
            (rfc5912::RSA_ENCRYPTION, AnyRef::NULL, two_integers(modulus, exponent).ok()?)
        }
        _ => return None,
    };
    let algorithm = AlgorithmIdentifierRef { oid, parameters: Some(parameters) };
    let info =
        SubjectPublicKeyInfoRef { algorithm, subject_public_key: BitStringRef::from_bytes(&bits).ok()? };
    PublicKey::from_spki_der(&info.to_der().ok()?).ok()
}

pub(crate) fn curve(key_type: KeyType) -> Result<Attribute, Diagnostic> {
    let oid = match key_type {
        KeyType::P256 => rfc5912::SECP_256_R_1,
        KeyType::P384 => rfc5912::SECP_384_R_1,
        _ => {
            return Err(unusable(format!("{key_type} keys cannot be in a PKCS#11 token"))
                .hint("use the key type p256, p384 or rsa3072"));
        }
    };
    oid.to_der().map(Attribute::EcParams).map_err(malformed)
}

/// Adds the numbers of a PKCS#8 key to the attributes of its two objects.
pub(crate) fn add_material(
    document: &[u8],
    key: &PublicKey,
    private: &mut Vec<Attribute>,
    public: &mut Vec<Attribute>,
) -> Result<(), Diagnostic> {
    use Attribute::{
        Coefficient, Exponent1, Exponent2, Modulus, Prime1, Prime2, PrivateExponent, PublicExponent,
    };
    let info = PrivateKeyInfoRef::from_der(document).map_err(malformed)?;
    let inner = info.private_key.as_bytes();
    if let KeyType::Rsa(_) = key.key_type() {
        // RFC 8017 A.1.2, after the version.
        let order: [fn(Vec<u8>) -> Attribute; 8] =
            [Modulus, PublicExponent, PrivateExponent, Prime1, Prime2, Exponent1, Exponent2, Coefficient];
        let numbers = Vec::<UintRef<'_>>::from_der(inner).map_err(malformed)?;
        let all =
            order.iter().zip(numbers.iter().skip(1)).map(|(named, number)| named(number.as_bytes().to_vec()));
        public.extend(all.clone().take(2).chain([Attribute::KeyType(ObjectType::RSA)]));
        private.extend(all.chain([Attribute::KeyType(ObjectType::RSA)]));
        return Ok(());
    }
    let both = [Attribute::KeyType(ObjectType::EC), curve(key.key_type())?];
    let point =
        bits_of(key).and_then(OctetString::new).and_then(|point| point.to_der()).map_err(malformed)?;
    // RFC 5915 3: the scalar follows the version.
    let fields = Vec::<AnyRef<'_>>::from_der(inner).map_err(malformed)?;
    public.extend(both.iter().cloned().chain([Attribute::EcPoint(point)]));
    private.extend(
        both.into_iter().chain(fields.get(1).map(|scalar| Attribute::Value(scalar.value().to_vec()))),
    );
    Ok(())
}

/// Overwrites the secret numbers of a key.
pub(crate) fn erase(attributes: Vec<Attribute>) {
    use Attribute::{Coefficient, Exponent1, Exponent2, Prime1, Prime2, PrivateExponent, Value};
    for mut attribute in attributes {
        if let Value(secret)
        | PrivateExponent(secret)
        | Prime1(secret)
        | Prime2(secret)
        | Exponent1(secret)
        | Exponent2(secret)
        | Coefficient(secret) = &mut attribute
        {
            secret.zeroize();
        }
    }
}

fn bits_of(key: &PublicKey) -> der::Result<&[u8]> {
    Ok(SubjectPublicKeyInfoRef::from_der(key.spki_der())?.subject_public_key.raw_bytes())
}

fn two_integers(first: &[u8], second: &[u8]) -> der::Result<Vec<u8>> {
    vec![UintRef::new(first)?, UintRef::new(second)?].to_der()
}

fn malformed(error: der::Error) -> Diagnostic {
    unusable("a key or a signature of the PKCS#11 token cannot be converted").fact("because", error)
}

#[cfg(test)]
mod tests {
    use certus_pki::{PrivateKey, Signer};

    use super::*;

    #[test]
    fn a_point_is_read_with_and_without_its_octet_string() {
        for key_type in [KeyType::P256, KeyType::P384] {
            let key = PrivateKey::generate(key_type).unwrap().public_key().clone();
            let bare = bits_of(&key).unwrap();
            for point in [bare.to_vec(), OctetString::new(bare).unwrap().to_der().unwrap()] {
                assert_eq!(
                    public_key(&[curve(key_type).unwrap(), Attribute::EcPoint(point)]),
                    Some(key.clone())
                );
            }
        }
    }

    #[test]
    fn the_integers_of_a_signature_are_minimal_and_positive() {
        assert_eq!(ecdsa_signature(&[0, 1, 0x80, 2]).unwrap(), [0x30, 8, 2, 1, 1, 2, 3, 0, 0x80, 2]);
    }
}
