//! Certificate revocation lists (CRLs, RFC 5280 5): signing them, and parsing those of any CA.
//!
//! The nodes of a cluster do not need CRLs: the managers push revocations (see [`crate::bundle`]).

mod scope;

use std::collections::BTreeMap;

use const_oid::AssociatedOid;
use const_oid::db::rfc5280;
use der::asn1::{AnyRef, BitStringRef};
use der::{Decode, Encode, Enumerated, Reader, Tag, Tagged};
use spki::AlgorithmIdentifierRef;
use x509_cert::ext::Extension;
use x509_cert::ext::pkix::{AuthorityKeyIdentifier, CrlNumber, KeyUsage};
use x509_cert::serial_number::SerialNumber;
use x509_cert::time::Time;

use crate::base::diagnostic::{Diagnostic, Explain};
use crate::base::error_code;
use crate::base::time::UnixTime;
use crate::encoding::pem;
use crate::inspect::{Proof, algorithm_name, proof, refused_algorithm};
use crate::issue::encode::{encoding, sign_der, signature_algorithm, x509_time};
use crate::issue::extensions::{add, add_authority_key_id, add_with_oid};
use crate::issue::{IssueError, Issuer};
use crate::key::Signer;
use crate::names::subject::Subject;
use crate::x509::cert::Certificate;
use crate::x509::revocation::Reason;
use crate::x509::serial::Serial;
use scope::Scope;

/// The size limit of a CRL. A CRL with a million entries and their reasons is smaller.
pub const CRL_BYTES_MAX: usize = 64 << 20;

/// The content of a new CRL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CrlPlan {
    /// The CRL number, which must exceed the previous one (RFC 5280 5.2.3).
    pub number: u64,
    /// The number of the previous CRL, if there was one.
    pub previous: Option<u64>,
    /// thisUpdate: the time of issue.
    pub this_update: UnixTime,
    /// nextUpdate: verifiers reject this CRL afterwards.
    pub next_update: UnixTime,
    /// The revoked certificates.
    pub revoked: Vec<RevokedCert>,
}

/// An entry of a CRL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RevokedCert {
    /// The serial number of the certificate.
    pub serial: Serial,
    /// The time of the revocation.
    pub at: UnixTime,
    /// The reason. A reason that is not in [`Reason`] reads as unspecified.
    pub reason: Reason,
}

#[derive(der::Sequence)]
struct TbsCertList<'a> {
    version: u8,
    algorithm: AlgorithmIdentifierRef<'a>,
    issuer: AnyRef<'a>,
    this_update: Time,
    next_update: Time,
    revoked: Option<Vec<Entry>>,
    #[asn1(context_specific = "0", tag_mode = "EXPLICIT")]
    extensions: Vec<Extension>,
}

#[derive(der::Sequence)]
struct Entry {
    serial: SerialNumber,
    at: Time,
    extensions: Option<Vec<Extension>>,
}

/// CRLReason (RFC 5280 5.3.1).
#[derive(Clone, Copy, Debug, Enumerated, PartialEq, Eq)]
#[repr(u32)]
enum ReasonCode {
    Unspecified = 0,
    KeyCompromise = 1,
    CaCompromise = 2,
    AffiliationChanged = 3,
    Superseded = 4,
    CessationOfOperation = 5,
    CertificateHold = 6,
    RemoveFromCrl = 8,
    PrivilegeWithdrawn = 9,
    AaCompromise = 10,
}

impl Issuer {
    /// Signs a CRL. Returns DER.
    ///
    /// ```
    /// # use certus_pki::*;
    /// # let now = UnixTime::from_secs(1_800_000_000);
    /// # let key = PrivateKey::generate(KeyType::P256)?;
    /// # let plan = AuthorityPlan::new("CN=root".parse()?, None, Validity::starting(now, Lifetime::from_days(365)));
    /// # let root = Issuer::new_root(&plan, Serial::from_random([7; 16]), &key)?;
    /// let stolen = Serial::from_random([9; 16]);
    /// let plan = CrlPlan {
    ///     number: 2,
    ///     previous: Some(1),
    ///     this_update: now,
    ///     next_update: now.plus(Lifetime::from_days(7)),
    ///     revoked: vec![RevokedCert { serial: stolen, at: now, reason: Reason::KeyCompromise }],
    /// };
    /// let crl = Crl::from_der(&root.sign_crl(&plan, &key)?)?;
    /// crl.check_signed_by(root.certificate())?;
    /// assert_eq!(crl.entry(&stolen).map(|entry| entry.reason), Some(Reason::KeyCompromise));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// The number does not grow, the key is not this CA's, or a time cannot be encoded.
    pub fn sign_crl(&self, plan: &CrlPlan, key: &dyn Signer) -> Result<Vec<u8>, IssueError> {
        self.check_key(key)?;
        if let Some(previous) = plan.previous.filter(|previous| plan.number <= *previous) {
            return Err(IssueError::CrlNumber { came: plan.number, previous });
        }
        if plan.next_update < plan.this_update {
            let not_before = plan.this_update;
            let not_after = plan.next_update;
            return Err(IssueError::EndsBeforeItBegins { not_before, not_after });
        }
        let revoked = plan.revoked.iter().map(Entry::of).collect::<Result<Vec<_>, _>>()?;
        let mut extensions = Vec::new();
        add_authority_key_id(&mut extensions, &self.key_id())?;
        add(&mut extensions, false, &CrlNumber::try_from(plan.number).map_err(encoding)?)?;
        let name = self.subject_name()?;
        let list = TbsCertList {
            // Version 2 is encoded as 1.
            version: 1,
            algorithm: signature_algorithm(key.public_key()),
            issuer: AnyRef::from_der(name.der()).map_err(encoding)?,
            this_update: x509_time(plan.this_update)?,
            next_update: x509_time(plan.next_update)?,
            // RFC 5280 5.1.2.6: without entries, revokedCertificates is absent.
            revoked: Some(revoked).filter(|revoked| !revoked.is_empty()),
            extensions,
        };
        sign_der(&list.to_der().map_err(encoding)?, key)
    }
}

impl Entry {
    fn of(revoked: &RevokedCert) -> Result<Entry, IssueError> {
        let code = match revoked.reason {
            // RFC 5280 5.3.1: the reason is absent if it is unspecified.
            Reason::Unspecified => None,
            Reason::KeyCompromise => Some(ReasonCode::KeyCompromise),
            Reason::AffiliationChanged => Some(ReasonCode::AffiliationChanged),
            Reason::Superseded => Some(ReasonCode::Superseded),
            Reason::CessationOfOperation => Some(ReasonCode::CessationOfOperation),
            Reason::PrivilegeWithdrawn => Some(ReasonCode::PrivilegeWithdrawn),
        };
        let mut extensions = Vec::new();
        if let Some(code) = code {
            add_with_oid(&mut extensions, rfc5280::ID_CE_CRL_REASONS, false, &code)?;
        }
        Ok(Entry {
            serial: SerialNumber::new(revoked.serial.significant()).map_err(encoding)?,
            at: x509_time(revoked.at)?,
            extensions: code.is_some().then_some(extensions),
        })
    }
}

/// A parsed CRL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Crl {
    /// The whole CRL, DER.
    pub der: Vec<u8>,
    /// The issuer.
    pub issuer: Subject,
    /// The authority key identifier.
    pub authority_key_id: Option<Vec<u8>>,
    /// The CRL number, hexadecimal. CRLs that do not follow RFC 5280 may have none.
    pub number: Option<String>,
    /// thisUpdate: the time of issue.
    pub this_update: UnixTime,
    /// nextUpdate. RFC 5280 5.1.2.5 requires it, but some CAs omit it.
    pub next_update: Option<UnixTime>,
    /// The OIDs of unsupported critical extensions of the CRL or its entries. They may change the scope of the
    /// CRL.
    pub not_understood: Vec<String>,
    pub(crate) scope: Scope,
    entries: BTreeMap<Serial, RevokedCert>,
}

impl Crl {
    /// Parses a CRL without verifying it: see [`Crl::check_signed_by`] and [`Crl::check_current`].
    pub fn from_der(der: &[u8]) -> Result<Crl, CrlError> {
        if der.len() > CRL_BYTES_MAX {
            return Err(CrlError::TooLong { bytes: der.len() });
        }
        read(der).map_err(|error| CrlError::Malformed { why: error.to_string() })
    }

    /// Returns the CRL as PEM.
    pub fn to_pem(&self) -> String {
        pem::encode(pem::X509_CRL, &self.der)
    }

    /// Returns the entry for a serial number, if it was revoked.
    pub fn entry(&self, serial: &Serial) -> Option<&RevokedCert> {
        self.entries.get(serial)
    }

    /// Returns true if the CRL has the revocations of all its issuer's certificates, whatever they are.
    pub fn is_for_all(&self) -> bool {
        self.not_understood.is_empty() && self.scope == Scope::default()
    }

    /// Iterates over the entries by serial number.
    pub fn entries(&self) -> impl ExactSizeIterator<Item = &RevokedCert> {
        self.entries.values()
    }

    /// Returns true if the CRL names `ca` as its issuer: by name and, if both have one, by key identifier.
    pub fn names(&self, ca: &Certificate) -> bool {
        let keys = self.authority_key_id.as_ref().zip(ca.subject_key_id.as_ref());
        self.issuer.der() == ca.subject_der && keys.is_none_or(|(named, key)| named == key)
    }

    /// Checks that `ca` issued the CRL: name, key, key usage and signature.
    pub fn check_signed_by(&self, ca: &Certificate) -> Result<(), CrlError> {
        if !self.names(ca) {
            let expected = ca.subject.clone();
            let actual = self.issuer.to_string();
            return Err(CrlError::OtherIssuer { expected, came: actual });
        }
        let may_sign = || -> der::Result<bool> {
            let parsed = x509_cert::Certificate::from_der(&ca.der)?;
            let usage = parsed.tbs_certificate().get_extension::<KeyUsage>()?;
            Ok(usage.is_none_or(|(_, usage)| usage.crl_sign()))
        };
        if !may_sign().unwrap_or(false) {
            return Err(CrlError::MayNotSign { issuer: ca.subject.clone() });
        }
        let proof = || -> der::Result<Proof> {
            let list = CertificateList::from_der(&self.der)?;
            let signed = list.content.to_der()?;
            Ok(proof(ca.public_key.spki_der(), &list.algorithm, &signed, list.signature.raw_bytes()))
        };
        match proof() {
            Ok(Proof::Accepted) => Ok(()),
            Ok(Proof::Wrong) | Err(_) => Err(CrlError::Signature),
            Ok(_) => {
                let actual =
                    CertificateList::from_der(&self.der).map(|list| refused_algorithm(&list.algorithm));
                Err(CrlError::Algorithm { came: actual.unwrap_or_default() })
            }
        }
    }

    /// Returns the signature algorithm: `ecdsa-with-SHA256`.
    pub fn signature_algorithm(&self) -> String {
        // `from_der` parsed it already.
        CertificateList::from_der(&self.der)
            .map_or_else(|_| String::new(), |list| algorithm_name(list.algorithm.oid))
    }

    /// Checks that the CRL is valid at `now`, and that all its critical extensions are implemented.
    pub fn check_current(&self, now: UnixTime) -> Result<(), CrlError> {
        if now < self.this_update {
            return Err(CrlError::NotYet { now, this_update: self.this_update });
        }
        if let Some(next_update) = self.next_update.filter(|next| now > *next) {
            return Err(CrlError::Ended { now, next_update });
        }
        match self.not_understood.first() {
            Some(extension) => Err(CrlError::NotUnderstood { extension: extension.clone() }),
            None => Ok(()),
        }
    }
}

#[derive(der::Sequence)]
struct CertificateList<'a> {
    content: AnyRef<'a>,
    algorithm: AlgorithmIdentifierRef<'a>,
    signature: BitStringRef<'a>,
}

fn read(der: &[u8]) -> der::Result<Crl> {
    let list = CertificateList::from_der(der)?;
    let mut crl = Crl {
        der: der.to_vec(),
        issuer: Subject::empty(),
        authority_key_id: None,
        number: None,
        this_update: UnixTime::from_secs(0),
        next_update: None,
        not_understood: Vec::new(),
        scope: Scope::default(),
        entries: BTreeMap::new(),
    };
    list.content.sequence(|fields| {
        // Version 1 has no version field.
        if Tag::peek(fields)? == Tag::Integer && u8::decode(fields)? != 1 {
            return Err(Tag::Integer.value_error().into());
        }
        let algorithm = AlgorithmIdentifierRef::decode(fields)?;
        if algorithm != list.algorithm {
            return Err(Tag::Sequence.value_error().into());
        }
        let issuer = AnyRef::decode(fields)?.to_der()?;
        crl.issuer = Subject::from_der(&issuer).map_err(|_| der::Error::from(Tag::Sequence.value_error()))?;
        crl.this_update = UnixTime::from_x509(&Time::decode(fields)?);
        let next = |fields: &mut der::SliceReader<'_>| {
            (!fields.is_finished()).then(|| Tag::peek(fields)).transpose()
        };
        if matches!(next(fields)?, Some(Tag::UtcTime | Tag::GeneralizedTime)) {
            crl.next_update = Some(UnixTime::from_x509(&Time::decode(fields)?));
        }
        if next(fields)? == Some(Tag::Sequence) {
            AnyRef::decode(fields)?.sequence(|entries| {
                while !entries.is_finished() {
                    let entry = Entry::decode(entries)?;
                    crl.read_entry(&entry)?;
                }
                Ok::<(), der::Error>(())
            })?;
        }
        if !fields.is_finished() {
            let outer = AnyRef::decode(fields)?;
            let expected = Tag::ContextSpecific { constructed: true, number: der::TagNumber(0) };
            outer.tag().assert_eq(expected)?;
            for extension in Vec::<Extension>::from_der(outer.value())? {
                crl.read_extension(&extension)?;
            }
        }
        Ok::<(), der::Error>(())
    })?;
    Ok(crl)
}

impl Crl {
    fn read_entry(&mut self, entry: &Entry) -> der::Result<()> {
        let bad = || der::Error::from(Tag::Integer.value_error());
        let serial = Serial::from_be_bytes(entry.serial.as_bytes()).ok_or_else(bad)?;
        let mut reason = Reason::Unspecified;
        for extension in entry.extensions.iter().flatten() {
            if extension.extn_id == rfc5280::ID_CE_CRL_REASONS {
                let code = ReasonCode::from_der(extension.extn_value.as_bytes()).ok();
                reason = code.and_then(|code| Reason::from_number(code as u8)).unwrap_or(Reason::Unspecified);
            } else if extension.critical {
                self.not_understood.push(extension.extn_id.to_string());
            }
        }
        self.entries.insert(serial, RevokedCert { serial, at: UnixTime::from_x509(&entry.at), reason });
        Ok(())
    }

    fn read_extension(&mut self, extension: &Extension) -> der::Result<()> {
        let value = extension.extn_value.as_bytes();
        if extension.extn_id == AuthorityKeyIdentifier::OID {
            let authority = AuthorityKeyIdentifier::from_der(value)?;
            self.authority_key_id = authority.key_identifier.map(|id| id.as_bytes().to_vec());
        } else if extension.extn_id == CrlNumber::OID {
            let number = CrlNumber::from_der(value)?;
            self.number = Some(crate::base::hash::hex(number.0.as_bytes()));
        } else if extension.extn_id == rfc5280::ID_CE_ISSUING_DISTRIBUTION_POINT
            && let Some(scope) = Scope::read(value).filter(|_| self.scope == Scope::default())
        {
            self.scope = scope;
        } else if extension.critical || PARTIAL_CRL_EXTENSIONS.contains(&extension.extn_id) {
            self.not_understood.push(extension.extn_id.to_string());
        }
        Ok(())
    }
}

/// The extensions of delta CRLs and partitioned CRLs. RFC 5280 requires them to be critical, but not every CA
/// complies.
const PARTIAL_CRL_EXTENSIONS: [const_oid::ObjectIdentifier; 2] =
    [rfc5280::ID_CE_DELTA_CRL_INDICATOR, rfc5280::ID_CE_ISSUING_DISTRIBUTION_POINT];

/// A CRL that cannot be parsed or used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CrlError {
    /// The bytes are not a CRL.
    #[error("not a CRL: {why}")]
    Malformed {
        /// The reason.
        why: String,
    },
    /// The CRL exceeds the size limit.
    #[error("the CRL has {bytes} bytes, at most {CRL_BYTES_MAX} are read")]
    TooLong {
        /// The size in bytes.
        bytes: usize,
    },
    /// The text is not PEM.
    #[error("the text is not PEM")]
    Pem(#[source] pem::PemError),
    /// The text contains no CRL.
    #[error("the text contains no CRL")]
    None,
    /// Another CA issued the CRL.
    #[error("another CA issued the CRL")]
    OtherIssuer {
        /// The expected issuer.
        expected: String,
        /// The actual issuer.
        came: String,
    },
    /// The issuer's key usage lacks cRLSign.
    #[error("{issuer} may not sign CRLs")]
    MayNotSign {
        /// The issuer.
        issuer: String,
    },
    /// The signature is invalid.
    #[error("the CRL is not signed by the CA it names")]
    Signature,
    /// The signature algorithm is not accepted.
    #[error("the CRL is signed with {came}, which is not accepted here")]
    Algorithm {
        /// The algorithm.
        came: String,
    },
    /// thisUpdate is in the future.
    #[error("the CRL is not valid yet")]
    NotYet {
        /// The time of the check.
        now: UnixTime,
        /// thisUpdate: the time of issue.
        this_update: UnixTime,
    },
    /// nextUpdate has passed.
    #[error("the CRL has expired")]
    Ended {
        /// The time of the check.
        now: UnixTime,
        /// The CRL's nextUpdate.
        next_update: UnixTime,
    },
    /// The CRL has a critical extension that is not implemented.
    #[error("the CRL has a critical extension that is not supported")]
    NotUnderstood {
        /// The object identifier of the extension.
        extension: String,
    },
    /// The CRL is for other certificates of its issuer.
    #[error("the CRL is only for certificates of another kind, or with another distribution point")]
    OtherScope,
    /// The CRL has no number, which every CA must include (RFC 5280 5.2.3).
    #[error("the CRL has no number")]
    NoNumber,
}

impl Explain for CrlError {
    fn explain(&self) -> Diagnostic {
        let new = Diagnostic::new(error_code::BAD_CRL, self.to_string());
        match self {
            CrlError::Pem(bad) => bad.explain(),
            CrlError::OtherIssuer { expected, came } => new.compared(expected, came),
            CrlError::MayNotSign { .. } => new.compared("key usage cRLSign", "key usage without it"),
            CrlError::NotYet { now, this_update } => new.fact("now", now).fact("this update", this_update),
            CrlError::Ended { now, next_update } => new
                .fact("now", now)
                .fact("next update", next_update)
                .hint("fetch the current CRL; for a CA of your own: certus ca crl"),
            CrlError::NoNumber => new.hint(
                "RFC 5280 requires one, but easy-rsa and cfssl write none. Use --ca DIR without --crl, or certus ca import",
            ),
            CrlError::OtherScope => new.hint("use the CRL at the certificate's own distribution point: certus cert info --text FILE"),
            CrlError::NotUnderstood { extension } => new.fact("extension", extension),
            _ => new,
        }
    }
}

crate::into_diagnostic!(CrlError);
