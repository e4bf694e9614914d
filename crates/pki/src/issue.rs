//! Issuing: plans describe certificates, and an [`Issuer`] signs them.
//!
//! A plan can be compared with the signed certificate: with [`LeafPlan::check`], the replicated state
//! verifies a certificate before it is recorded.

mod acme_challenge;
pub(crate) mod encode;
mod error;
pub(crate) mod extensions;
mod holder;
mod leaf;
mod ocsp_responder;
mod offline;
mod plan;
mod urls;

pub use crate::x509::profile::{Usage, Validity};
pub use acme_challenge::{acme_challenge, check_acme_challenge};
pub use error::IssueError;
pub use holder::HolderError;
pub use leaf::{IssuerPart, PlanMismatch};
pub(crate) use offline::NO_HOST;
pub use offline::{AuthorityPlan, CertPlan, Inherited, KeyUses, NotInherited};
pub use plan::{CaPlan, LeafPlan};

use x509_cert::ext::Extension;
use x509_cert::ext::pkix::{BasicConstraints, KeyUsage, KeyUsages, SubjectAltName};

use crate::base::hash::Sha256;
use crate::key::{PublicKey, Signer};
use crate::names::alt_name::San;
use crate::names::node_subject::NodeSubject;
use crate::names::subject::Subject;
use crate::x509::cert::{Certificate, Parsed};
use crate::x509::public_url::PublicUrl;
use crate::x509::serial::Serial;
use encode::{Content, common_name};
use extensions::{add, add_key_ids, uri_name};
use offline::Constraints;
use urls::CertUrls;

/// A CA certificate that signs others.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Issuer {
    certificate: Certificate,
    /// The CA's name constraints and key usage, or the error from parsing them. Cached, because signing checks
    /// them each time.
    constraints: Result<Constraints, IssueError>,
    /// The base URL of the CA's CRL, certificate and OCSP responder.
    url: Option<PublicUrl>,
}

impl Issuer {
    /// Creates a cluster's self-signed root.
    pub fn self_signed(plan: &CaPlan, serial: Serial, key: &dyn Signer) -> Result<Issuer, IssueError> {
        Issuer::root_of(&common_name(&plan.common_name)?, key.public_key().hash().key_id(), plan, serial, key)
    }

    /// Creates a cluster's root that another CA can sign without changing its name or its key identifier. Most CAs
    /// compute the identifier with SHA-1, and those written in Go encode the name again, with PrintableStrings.
    ///
    /// `subject` replaces the common name of `plan`, and keeps its encoding.
    pub fn cluster_root(
        plan: &CaPlan,
        subject: Option<&Subject>,
        serial: Serial,
        key: &dyn Signer,
    ) -> Result<Issuer, IssueError> {
        let usual = || Subject::common_name(&plan.common_name)?.printable();
        let subject = subject.cloned().map_or_else(usual, Ok).map_err(IssueError::Subject)?;
        Issuer::root_of(subject.der(), &key.public_key().sha1_key_id(), plan, serial, key)
    }

    fn root_of(
        subject: &[u8],
        key_id: &[u8],
        plan: &CaPlan,
        serial: Serial,
        key: &dyn Signer,
    ) -> Result<Issuer, IssueError> {
        let public_key = key.public_key();
        let extensions = ca_extensions(plan, subject, key_id, key_id, None)?;
        let content = Content {
            serial: &serial,
            issuer: subject,
            subject,
            validity: plan.validity,
            public_key,
            extensions,
        };
        Issuer::from_der(&content.sign(key)?)
    }

    /// Reads the issuer's certificate.
    pub fn from_der(der: &[u8]) -> Result<Issuer, IssueError> {
        let parsed = Parsed::read_positive(der).map_err(IssueError::Certificate)?;
        if !parsed.certificate.is_ca {
            return Err(IssueError::NotACa);
        }
        let constraints = Constraints::of(&parsed);
        Ok(Issuer { certificate: parsed.certificate, constraints, url: None })
    }

    /// Sets the base URL for the certificates that this CA signs. They get a CRL distribution point and a
    /// caIssuers URL, and leaves also an OCSP URL.
    #[must_use]
    pub fn published_at(self, url: Option<PublicUrl>) -> Issuer {
        Issuer { url, ..self }
    }

    /// Signs the certificate of a subordinate issuer. Its subject is the common name of `plan`.
    pub fn sign_ca(
        &self,
        plan: &CaPlan,
        public_key: &PublicKey,
        serial: Serial,
        key: &dyn Signer,
    ) -> Result<Issuer, IssueError> {
        self.sign_named(plan, &common_name(&plan.common_name)?, public_key, serial, key)
    }

    /// Signs the certificate of a subordinate issuer with this subject, such as [`Subject::of_ca`]. The common name of
    /// `plan` is not used.
    pub fn sign_ca_as(
        &self,
        subject: &Subject,
        plan: &CaPlan,
        public_key: &PublicKey,
        serial: Serial,
        key: &dyn Signer,
    ) -> Result<Issuer, IssueError> {
        self.sign_named(plan, subject.der(), public_key, serial, key)
    }

    fn sign_named(
        &self,
        plan: &CaPlan,
        subject: &[u8],
        public_key: &PublicKey,
        serial: Serial,
        key: &dyn Signer,
    ) -> Result<Issuer, IssueError> {
        self.check_key_and_expiry(plan.validity, key)?;
        let extensions =
            ca_extensions(plan, subject, public_key.hash().key_id(), &self.key_id(), self.url.as_ref())?;
        Issuer::from_der(&self.content(&serial, subject, plan.validity, public_key, extensions).sign(key)?)
    }

    /// Signs a node's certificate, with a subject of this form. Returns DER.
    pub fn sign_leaf(
        &self,
        form: NodeSubject,
        plan: &LeafPlan,
        serial: Serial,
        key: &dyn Signer,
    ) -> Result<Vec<u8>, IssueError> {
        self.check_key_and_expiry(plan.validity, key)?;
        if plan.sans.len() > San::PER_CERTIFICATE_MAX {
            return Err(IssueError::TooManyNames { came: plan.sans.len() });
        }
        let subject = plan.subject(form)?;
        let extensions = plan.extensions(&self.key_id(), self.url.as_ref())?;
        self.content(&serial, &subject, plan.validity, &plan.public_key, extensions).sign(key)
    }

    /// Returns the CA certificate.
    pub fn certificate(&self) -> &Certificate {
        &self.certificate
    }

    /// Returns the CA's subject, RFC 4514.
    pub fn subject(&self) -> &str {
        &self.certificate.subject
    }

    /// Returns the SHA-256 of the CA's SubjectPublicKeyInfo.
    pub fn key_hash(&self) -> Sha256 {
        self.certificate.key_hash()
    }

    /// Returns the content of a certificate that this CA issues. `subject` is DER.
    fn content<'a>(
        &'a self,
        serial: &'a Serial,
        subject: &'a [u8],
        validity: Validity,
        public_key: &'a PublicKey,
        extensions: Vec<Extension>,
    ) -> Content<'a> {
        Content { serial, issuer: &self.certificate.subject_der, subject, validity, public_key, extensions }
    }

    /// Returns the authority key identifier of the certificates and CRLs that this CA signs.
    pub(crate) fn key_id(&self) -> Vec<u8> {
        self.certificate.key_id()
    }

    /// Checks that `key` is this CA's.
    pub(crate) fn check_key(&self, key: &dyn Signer) -> Result<(), IssueError> {
        let expected = self.key_hash();
        let actual = key.public_key().hash();
        if expected == actual { Ok(()) } else { Err(IssueError::WrongKey { expected, came: actual }) }
    }

    fn check_key_and_expiry(&self, validity: Validity, key: &dyn Signer) -> Result<(), IssueError> {
        self.check_key(key)?;
        if validity.not_after > self.certificate.not_after {
            let issuer = self.certificate.not_after;
            let requested = validity.not_after;
            return Err(IssueError::IssuerTooShort { issuer, asked: requested });
        }
        Ok(())
    }
}

/// Returns the extensions of a cluster's root or issuer. `subject` is DER, `authority` the authority key identifier, and
/// `url` the address at which the signing CA is published.
fn ca_extensions(
    plan: &CaPlan,
    subject: &[u8],
    key_id: &[u8],
    authority: &[u8],
    url: Option<&PublicUrl>,
) -> Result<Vec<Extension>, IssueError> {
    let mut list = Vec::new();
    add(&mut list, true, &BasicConstraints { ca: true, path_len_constraint: plan.path_len })?;
    add(&mut list, true, &KeyUsage(KeyUsages::KeyCertSign | KeyUsages::CRLSign))?;
    // RFC 5280 4.2.1.6: critical if the subject is empty.
    add(&mut list, subject == Subject::empty().der(), &SubjectAltName(vec![uri_name(&plan.cluster.uri())?]))?;
    add_key_ids(&mut list, key_id, authority)?;
    CertUrls::of_ca(url, authority).add_to(&mut list)?;
    Ok(list)
}
