//! Certificate signing requests (PKCS#10, RFC 2986): made by nodes, read by managers.
//!
//! Only the public key and the proof of possession of its private key are used. The requested names and
//! extensions are ignored: they come from the token or from policy.

use const_oid::db::rfc5912;
use der::asn1::{Any, AnyRef, BitStringRef, SetOfVec};
use der::{Decode, Encode, Reader, SliceReader, Tag, Tagged};
use spki::AlgorithmIdentifierRef;
use x509_cert::attr::Attribute;
use x509_cert::ext::Extension;

use crate::base::diagnostic::{Diagnostic, Explain};
use crate::base::error_code;
use crate::encoding::pem;
use crate::inspect::{Proof, proof, refused_algorithm};
use crate::issue::IssueError;
use crate::issue::encode::{common_name, sign_der};
use crate::key::{KeyError, PublicKey, Signer, SigningError};

/// The largest request that is read. Those of nodes are smaller.
pub const REQUEST_BYTES_MAX: usize = 16 << 10;

/// A certificate request with a valid signature: its author holds the private key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Csr {
    /// The public key to certify.
    pub public_key: PublicKey,
}

#[derive(der::Sequence)]
struct SignedRequest<'a> {
    info: AnyRef<'a>,
    algorithm: AlgorithmIdentifierRef<'a>,
    signature: BitStringRef<'a>,
}

impl Csr {
    /// Makes a request for a certificate over `key`. Returns DER. The name is for display; managers ignore
    /// it.
    pub fn make(key: &dyn Signer, name: &str) -> Result<Vec<u8>, CsrError> {
        let not_made = |why: &dyn std::fmt::Display| CsrError::Malformed { why: why.to_string() };
        let subject = common_name(name).map_err(|e| not_made(&e))?;
        let info = request_info(&subject, key.public_key(), Some(&[])).map_err(|e| not_made(&e))?;
        sign_der(&info, key).map_err(|error| match error {
            IssueError::Signing(failed) => CsrError::Signing(failed),
            error => not_made(&error),
        })
    }

    /// Parses a request and checks that the private key of its public key signed it.
    pub fn read(der: &[u8]) -> Result<Csr, CsrError> {
        if der.len() > REQUEST_BYTES_MAX {
            return Err(CsrError::TooLong { bytes: der.len() });
        }
        let malformed = |error: der::Error| CsrError::Malformed { why: error.to_string() };
        let request = SignedRequest::from_der(der).map_err(malformed)?;
        // DER has one encoding, so that encoding the value again returns the signed bytes.
        let signed = request.info.to_der().map_err(malformed)?;
        let (version, spki) = version_and_key(request.info).map_err(malformed)?;
        if version != 0 {
            return Err(CsrError::Version { came: version });
        }
        let public_key = PublicKey::from_spki_der(&spki).map_err(CsrError::Key)?;
        let signature = request.signature.as_bytes().ok_or(CsrError::NotProven)?;
        match proof(&spki, &request.algorithm, &signed, signature) {
            Proof::Accepted => Ok(Csr { public_key }),
            Proof::Wrong => Err(CsrError::NotProven),
            _ if request.algorithm.oid == rfc5912::ID_RSASSA_PSS => {
                Err(CsrError::PssParameters { came: refused_algorithm(&request.algorithm) })
            }
            _ => Err(CsrError::Algorithm { came: refused_algorithm(&request.algorithm) }),
        }
    }
}

/// Returns a CertificationRequestInfo (RFC 2986 4.1). `subject` is DER. The attribute extensionRequest is absent if
/// `extensions` is `None`.
pub(super) fn request_info(
    subject: &[u8],
    public_key: &PublicKey,
    extensions: Option<&[Extension]>,
) -> der::Result<Vec<u8>> {
    #[derive(der::Sequence)]
    struct Info<'a> {
        version: u8,
        subject: AnyRef<'a>,
        public_key: AnyRef<'a>,
        #[asn1(context_specific = "0", tag_mode = "IMPLICIT")]
        attributes: SetOfVec<Attribute>,
    }
    let mut attributes = SetOfVec::new();
    if let Some(extensions) = extensions {
        let values = SetOfVec::try_from(vec![Any::encode_from(&extensions.to_vec())?])?;
        attributes.insert(Attribute { oid: rfc5912::ID_EXTENSION_REQ, values })?;
    }
    let subject = AnyRef::from_der(subject)?;
    let public_key = AnyRef::from_der(public_key.spki_der())?;
    Info { version: 0, subject, public_key, attributes }.to_der()
}

/// Returns the version and the SubjectPublicKeyInfo of a CertificationRequestInfo (RFC 2986 4.1). The subject
/// and the attributes are skipped.
fn version_and_key(info: AnyRef<'_>) -> Result<(u8, Vec<u8>), der::Error> {
    info.tag().assert_eq(Tag::Sequence)?;
    let mut reader = SliceReader::new(info.value())?;
    let version = u8::decode(&mut reader)?;
    AnyRef::decode(&mut reader)?;
    let key = AnyRef::decode(&mut reader)?;
    if !reader.is_finished() {
        AnyRef::decode(&mut reader)?;
    }
    reader.finish()?;
    Ok((version, key.to_der()?))
}

/// A certificate request that is not accepted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CsrError {
    /// The bytes are not a certificate request.
    #[error("not a certificate request: {why}")]
    Malformed {
        /// The reason.
        why: String,
    },
    /// The input exceeds the size limit.
    #[error("the certificate request has {bytes} bytes, at most {REQUEST_BYTES_MAX} are read")]
    TooLong {
        /// The size of the input.
        bytes: usize,
    },
    /// The key is not supported.
    #[error("the certificate request's key is not supported")]
    Key(#[source] KeyError),
    /// The signature was not made with the key in the request.
    #[error("the certificate request is not signed with its own key")]
    NotProven,
    /// The signature algorithm is not accepted.
    #[error("the certificate request is signed with {came}, which is not accepted here")]
    Algorithm {
        /// The algorithm.
        came: String,
    },
    /// The parameters of an RSASSA-PSS signature are not accepted.
    #[error("the certificate request is signed with {came}; these parameters are not accepted here")]
    PssParameters {
        /// The algorithm with its parameters.
        came: String,
    },
    /// The version field is not 0.
    #[error("the version field of the certificate request is {came}, but RFC 2986 defines only 0")]
    Version {
        /// The value of the field.
        came: u8,
    },
    /// The text is not PEM.
    #[error("the text is not PEM")]
    Pem(#[source] pem::PemError),
    /// The text has no certificate request, or several.
    #[error("the text contains {came} certificate requests, expected one")]
    NotOne {
        /// The number of requests.
        came: usize,
    },
    /// The key failed to sign.
    #[error("the certificate request could not be signed")]
    Signing(#[source] SigningError),
}

impl Explain for CsrError {
    fn explain(&self) -> Diagnostic {
        match self {
            CsrError::Key(key) => key.explain(),
            CsrError::Pem(bad) => bad.explain(),
            CsrError::Signing(failed) => failed.explain(),
            CsrError::Algorithm { .. } => Diagnostic::new(error_code::BAD_REQUEST, self.to_string()).hint(
                "make the request again with SHA-256. Windows: HashAlgorithm = SHA256 under [NewRequest] in \
                     the .inf file of certreq. OpenSSL: openssl req -new -sha256 …",
            ),
            CsrError::PssParameters { came } => Diagnostic::new(error_code::BAD_REQUEST, self.to_string())
                .compared("SHA-256, SHA-384 or SHA-512, also for MGF1, and a salt as long as the hash", came)
                .hint(
                    "make the request again without RSA-PSS, or with -sha256 -sigopt rsa_pss_saltlen:digest",
                ),
            CsrError::Version { .. } => Diagnostic::new(error_code::BAD_REQUEST, self.to_string()).hint(
                "update the program that made the request, or make it with certus csr create --key FILE",
            ),
            _ => Diagnostic::new(error_code::BAD_REQUEST, self.to_string()),
        }
    }
}

crate::into_diagnostic!(CsrError);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::key::{KeyType, PrivateKey};

    #[test]
    fn requests_of_every_key_type_are_accepted() {
        for key_type in [KeyType::P256, KeyType::P384, KeyType::Ed25519, KeyType::Rsa(2048)] {
            let key = PrivateKey::generate(key_type).ok().unwrap();
            let der = Csr::make(&key, "web-1").unwrap();
            assert_eq!(Csr::read(&der).unwrap().public_key, *key.public_key());
        }
    }

    #[test]
    fn a_request_signed_by_another_key_is_rejected() {
        let key = PrivateKey::generate(KeyType::P256).ok().unwrap();
        let mut der = Csr::make(&key, "web-1").unwrap();
        let last = der.len() - 1;
        der[last] ^= 1;
        assert_eq!(Csr::read(&der), Err(CsrError::NotProven));
        assert!(matches!(Csr::read(&der[..last]), Err(CsrError::Malformed { .. })));
        assert!(matches!(Csr::read(&vec![0; 20_000]), Err(CsrError::TooLong { .. })));
    }
}
