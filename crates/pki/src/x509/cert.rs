//! Certificates (RFC 5280 4), parsed into plain values.
//!
//! Parsing does not establish trust: no signature and no time is checked here.

use const_oid::db::rfc5280;
use const_oid::{AssociatedOid, ObjectIdentifier};
use der::asn1::{AnyRef, BitStringRef};
use der::{Decode, Encode};
use spki::AlgorithmIdentifierRef;
use x509_cert::ext::Extension;
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::ext::pkix::{
    AuthorityKeyIdentifier, BasicConstraints, ExtendedKeyUsage, KeyUsage, SubjectAltName,
    SubjectKeyIdentifier,
};
use x509_cert::serial_number::SerialNumber;

use crate::base::diagnostic::{Diagnostic, Explain};
use crate::base::error_code;
use crate::base::hash::Sha256;
use crate::base::time::UnixTime;
use crate::encoding::pem;
use crate::key::{PublicKey, is_valid_signature};
use crate::names::alt_name::{San, ip_of};
use crate::names::name::{NameError, SpiffeId};
use crate::names::subject::Subject;
use crate::x509::profile::Usage;
use crate::x509::serial::Serial;

/// The largest certificate that is read. One with a hundred names is smaller.
pub const CERTIFICATE_BYTES_MAX: usize = 64 << 10;

/// A parsed certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Certificate {
    /// The whole certificate, DER.
    pub der: Vec<u8>,
    /// The serial number.
    pub serial: Serial,
    /// The issuer's name, DER.
    pub issuer_der: Vec<u8>,
    /// The issuer's name, RFC 4514.
    pub issuer: String,
    /// The subject's name, DER.
    pub subject_der: Vec<u8>,
    /// The subject's name, RFC 4514.
    pub subject: String,
    /// The start of the validity period.
    pub not_before: UnixTime,
    /// The end of the validity period, included.
    pub not_after: UnixTime,
    /// The subject's public key.
    pub public_key: PublicKey,
    /// True for a CA certificate.
    pub is_ca: bool,
    /// The path length constraint: how many CA certificates may follow below it.
    pub path_len: Option<u8>,
    /// True if the key usage has digitalSignature, which TLS handshakes need. True if there is no key usage
    /// extension.
    pub digital_signature: bool,
    /// The extended key usage for TLS.
    pub usage: Usage,
    /// The URI names.
    pub uris: Vec<String>,
    /// The DNS names and IP addresses.
    pub sans: Vec<San>,
    /// The number of names that are malformed or of other kinds.
    pub other_names: usize,
    /// The subject key identifier.
    pub subject_key_id: Option<Vec<u8>>,
    /// The authority key identifier.
    pub authority_key_id: Option<Vec<u8>>,
}

impl Certificate {
    /// Parses one certificate.
    pub fn from_der(der: &[u8]) -> Result<Certificate, CertificateError> {
        Ok(Parsed::read_positive(der)?.certificate)
    }

    /// Returns the certificate as PEM.
    pub fn to_pem(&self) -> String {
        pem::encode(pem::CERTIFICATE, &self.der)
    }

    /// Returns the SHA-256 of the whole certificate.
    pub fn fingerprint(&self) -> Sha256 {
        Sha256::of(&self.der)
    }

    /// Returns the SHA-256 of the certificate's SubjectPublicKeyInfo.
    pub fn key_hash(&self) -> Sha256 {
        self.public_key.hash()
    }

    /// Returns the authority key identifier of the certificates and CRLs that this CA signs.
    pub fn key_id(&self) -> Vec<u8> {
        self.subject_key_id.clone().unwrap_or_else(|| self.key_hash().key_id().to_vec())
    }

    /// Returns true if `signer`'s key signed this certificate. Names, times and constraints are not checked.
    pub fn verify_signed_by(&self, signer: &Certificate) -> bool {
        let checked = || -> der::Result<bool> {
            let signed = SignedCertificate::from_der(&self.der)?;
            let spki = x509_cert::Certificate::from_der(&signer.der)?;
            let spki = spki.tbs_certificate().subject_public_key_info().to_der()?;
            let Some(signature) = signed.signature.as_bytes() else { return Ok(false) };
            // DER has one encoding, so that encoding the value again returns the signed bytes.
            is_valid_signature(&spki, &signed.algorithm, &signed.tbs.to_der()?, signature)
        };
        checked().unwrap_or(false)
    }

    /// Returns true if the certificate names `ca` as its issuer, by name and, if both have one, by key
    /// identifier.
    pub(crate) fn names_issuer(&self, ca: &Certificate) -> bool {
        let keys = ca.subject_key_id.as_ref().zip(self.authority_key_id.as_ref());
        ca.subject_der == self.issuer_der && keys.is_none_or(|(key, named)| key == named)
    }

    /// Returns the certificate's identity: the only URI name, if that is the SPIFFE ID of a node.
    pub fn identity(&self) -> Result<SpiffeId, NoIdentity> {
        match &self.uris[..] {
            [uri] => uri.parse().map_err(NoIdentity::Bad),
            uris => Err(NoIdentity::Count { came: uris.len() }),
        }
    }

    /// Returns the name of the workload, if the certificate's only URI is `spiffe://CLUSTER/workload/NAME`. The
    /// certificate is not verified.
    pub fn workload(&self, cluster: &crate::ClusterName) -> Option<crate::NodeId> {
        let [uri] = &self.uris[..] else { return None };
        uri.strip_prefix("spiffe://")?
            .strip_prefix(cluster.as_str())?
            .strip_prefix("/workload/")?
            .parse()
            .ok()
    }

    /// Returns the X.509 version. Every chain rejects versions before 3, which have no extensions.
    pub fn version(&self) -> u8 {
        let parsed = x509_cert::Certificate::from_der(&self.der);
        parsed.map_or(3, |parsed| parsed.tbs_certificate().version() as u8 + 1)
    }

    /// Returns the subject's common name as RFC 4514 writes it, or the whole subject if there is none.
    pub fn common_name(&self) -> &str {
        common_name_in(&self.subject)
    }

    fn add_name(&mut self, name: &GeneralName) {
        match (name, san_of(name)) {
            (GeneralName::UniformResourceIdentifier(uri), _) => self.uris.push(uri.as_str().to_owned()),
            (_, Some(san)) => self.sans.push(san),
            (_, None) => self.other_names += 1,
        }
    }
}

/// Returns the common name of an RFC 4514 subject, or the whole subject if there is none.
pub(crate) fn common_name_in(subject: &str) -> &str {
    let mut start = 0;
    let mut escaped = false;
    for (at, c) in subject.char_indices().chain([(subject.len(), ',')]) {
        if !escaped && matches!(c, ',' | '+') {
            if let Some(name) = subject[start..at].strip_prefix("CN=") {
                return name;
            }
            start = at + 1;
        }
        escaped = !escaped && c == '\\';
    }
    subject
}

/// Returns the name if it is a well-formed DNS name or IP address.
pub(crate) fn san_of(name: &GeneralName) -> Option<San> {
    match name {
        GeneralName::DnsName(name) => name.as_str().parse().ok().filter(|san| matches!(san, San::Dns(_))),
        GeneralName::IpAddress(bytes) => ip_of(bytes.as_bytes()).map(San::Ip),
        _ => None,
    }
}

/// A certificate with its decoded extensions. Each is decoded once, because this runs in every handshake.
pub(crate) struct Parsed {
    pub(crate) certificate: Certificate,
    pub(crate) whole: x509_cert::Certificate,
    pub(crate) basic: Option<BasicConstraints>,
    pub(crate) key_usage: Option<KeyUsage>,
    pub(crate) purposes: Option<ExtendedKeyUsage>,
    pub(crate) names: Option<SubjectAltName>,
    pub(crate) authority: Option<AuthorityKeyIdentifier>,
    /// True if the serial number is negative. RFC 5280 4.1.2.2: CAs must not issue these, and readers should
    /// handle them gracefully.
    pub(crate) has_negative_serial: bool,
}

impl Parsed {
    /// Parses a certificate, and refuses negative serial numbers: their bytes could equal those of a positive
    /// one, and serial numbers identify certificates.
    pub(crate) fn read_positive(der: &[u8]) -> Result<Parsed, CertificateError> {
        let parsed = Parsed::read(der)?;
        if parsed.has_negative_serial {
            return Err(CertificateError::Malformed { why: "the serial number is negative".to_owned() });
        }
        Ok(parsed)
    }

    pub(crate) fn read(der: &[u8]) -> Result<Parsed, CertificateError> {
        if der.len() > CERTIFICATE_BYTES_MAX {
            return Err(CertificateError::TooLong { bytes: der.len() });
        }
        let malformed = |error: der::Error| CertificateError::Malformed { why: error.to_string() };
        let whole = x509_cert::Certificate::from_der(der).map_err(malformed)?;
        let tbs = whole.tbs_certificate();
        let spki = tbs.subject_public_key_info().to_der().map_err(malformed)?;
        let extensions = tbs.extensions().map_or(&[][..], Vec::as_slice);
        let basic = extension::<BasicConstraints>(extensions).map_err(malformed)?;
        let key_usage = extension::<KeyUsage>(extensions).map_err(malformed)?;
        let purposes = extension::<ExtendedKeyUsage>(extensions).map_err(malformed)?;
        let names = extension::<SubjectAltName>(extensions).map_err(malformed)?;
        let subject_key_id = extension::<SubjectKeyIdentifier>(extensions).map_err(malformed)?;
        let authority = extension::<AuthorityKeyIdentifier>(extensions).map_err(malformed)?;
        let authority_key_id = authority.as_ref().and_then(|authority| authority.key_identifier.as_ref());
        let mut certificate = Certificate {
            der: der.to_vec(),
            serial: Serial::from_be_bytes(tbs.serial_number().as_bytes())
                .ok_or(CertificateError::LongSerial { bytes: tbs.serial_number().as_bytes().len() })?,
            issuer_der: tbs.issuer().to_der().map_err(malformed)?,
            issuer: Subject::text_of_name(tbs.issuer()),
            subject_der: tbs.subject().to_der().map_err(malformed)?,
            subject: Subject::text_of_name(tbs.subject()),
            not_before: UnixTime::from_x509(&tbs.validity().not_before),
            not_after: UnixTime::from_x509(&tbs.validity().not_after),
            public_key: PublicKey::from_spki_der(&spki).map_err(CertificateError::Key)?,
            is_ca: basic.as_ref().is_some_and(|basic| basic.ca),
            path_len: basic.as_ref().and_then(|basic| basic.path_len_constraint),
            digital_signature: key_usage.as_ref().is_none_or(KeyUsage::digital_signature),
            usage: purposes.as_ref().map_or(Usage::ANY, |purposes| usage_of(&purposes.0)),
            uris: Vec::new(),
            sans: Vec::new(),
            other_names: 0,
            subject_key_id: subject_key_id.map(|id| id.0.as_bytes().to_vec()),
            authority_key_id: authority_key_id.map(|id| id.as_bytes().to_vec()),
        };
        for name in names.iter().flat_map(|names| &names.0) {
            certificate.add_name(name);
        }
        let has_negative_serial = is_negative(tbs.serial_number()).map_err(malformed)?;
        Ok(Parsed { certificate, whole, basic, key_usage, purposes, names, authority, has_negative_serial })
    }
}

/// Decodes the extension of type `T`. It may occur once (RFC 5280 4.2).
pub(crate) fn extension<T: AssociatedOid + for<'a> Decode<'a, Error = der::Error>>(
    extensions: &[Extension],
) -> der::Result<Option<T>> {
    let mut found = extensions.iter().filter(|extension| extension.extn_id == T::OID);
    match (found.next(), found.next()) {
        (None, _) => Ok(None),
        (Some(one), None) => T::from_der(one.extn_value.as_bytes()).map(Some),
        (Some(_), Some(_)) => Err(der::ErrorKind::Failed.into()),
    }
}

/// The outermost sequence (RFC 5280 4.1). It keeps the signed bytes as they are.
#[derive(der::Sequence)]
pub(crate) struct SignedCertificate<'a> {
    pub(crate) tbs: AnyRef<'a>,
    pub(crate) algorithm: AlgorithmIdentifierRef<'a>,
    pub(crate) signature: BitStringRef<'a>,
}

fn is_negative(serial: &SerialNumber) -> der::Result<bool> {
    // The value follows the tag and a length of one byte: a serial number has at most 21 bytes.
    Ok(serial.to_der()?.get(2).is_some_and(|first| first & 0x80 != 0))
}

pub(crate) fn usage_of(purposes: &[ObjectIdentifier]) -> Usage {
    let any = purposes.contains(&rfc5280::ANY_EXTENDED_KEY_USAGE);
    Usage {
        server: any || purposes.contains(&rfc5280::ID_KP_SERVER_AUTH),
        client: any || purposes.contains(&rfc5280::ID_KP_CLIENT_AUTH),
    }
}

/// A certificate without a node's identity.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NoIdentity {
    /// There is no URI name, or more than one.
    #[error("the certificate has {came} URI SANs, expected exactly one: its identity")]
    Count {
        /// The number of URI names.
        came: usize,
    },
    /// The URI name is not an identity.
    #[error("the certificate's URI SAN is not an identity")]
    Bad(#[source] NameError),
}

/// Bytes that are not a supported certificate.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CertificateError {
    /// The bytes are not a certificate.
    #[error("not a certificate: {why}")]
    Malformed {
        /// The reason.
        why: String,
    },
    /// The input exceeds the size limit.
    #[error("the certificate has {bytes} bytes, at most {CERTIFICATE_BYTES_MAX} are read")]
    TooLong {
        /// The size of the input.
        bytes: usize,
    },
    /// The serial number is too long (RFC 5280 4.1.2.2).
    #[error("the serial number has {bytes} bytes, at most 20 are allowed")]
    LongSerial {
        /// The length of the serial number.
        bytes: usize,
    },
    /// The key is not supported.
    #[error("the certificate's key is not supported")]
    Key(#[source] crate::key::KeyError),
    /// The text is not PEM.
    #[error("the text is not PEM")]
    Pem(#[source] pem::PemError),
    /// One certificate of several cannot be parsed.
    #[error("the certificate on line {line} cannot be read")]
    AtLine {
        /// The line where it begins.
        line: usize,
        /// The reason.
        #[source]
        error: Box<CertificateError>,
    },
    /// The text has no certificate.
    #[error("the text contains no certificate")]
    None,
}

impl Explain for CertificateError {
    fn explain(&self) -> Diagnostic {
        match self {
            CertificateError::Key(key) => key.explain(),
            CertificateError::Pem(bad) => bad.explain(),
            CertificateError::AtLine { line, error } => error.explain().fact("line", line),
            _ => Diagnostic::new(error_code::MALFORMED_CERTIFICATE, self.to_string()),
        }
    }
}

crate::into_diagnostic!(CertificateError);
