//! Issuing by CAs in files: certificates and subordinate CAs with any name, below any CA.
//!
//! Here the operator decides the content. The cluster decides that of a node's certificate (see
//! [`crate::LeafPlan`]).

use x509_cert::ext::Extension;
use x509_cert::ext::pkix::KeyUsage;
use x509_cert::ext::pkix::constraints::name::NameConstraints as NameConstraintsExt;

use super::Issuer;
use super::encode::{Content, encoding};
use super::error::IssueError;
use crate::key::{PublicKey, Signer};
use crate::names::alt_name::Names;
use crate::names::subject::Subject;
use crate::x509::cert::{Certificate, Parsed};
use crate::x509::name_constraints::NameConstraints;
use crate::x509::profile::Validity;
use crate::x509::serial::Serial;

mod extensions;
mod inherited;
mod plan;
mod services;

use extensions::{authority_extensions, cert_extensions, cross_extensions};
pub use inherited::{Inherited, NotInherited};
pub use plan::{AuthorityPlan, CertPlan, KeyUses};
pub(crate) use services::NO_HOST;

impl Validity {
    /// Limits the end of the validity to that of `issuer`. Callers do this only at the user's request.
    #[must_use]
    pub fn capped(self, issuer: &Issuer) -> Validity {
        let not_after = self.not_after.min(issuer.certificate().not_after);
        Validity { not_after, ..self }
    }
}

impl Issuer {
    /// Creates a self-signed root.
    ///
    /// # Errors
    /// The subject is empty, a time or name cannot be encoded, or the key fails to sign.
    pub fn new_root(plan: &AuthorityPlan, serial: Serial, key: &dyn Signer) -> Result<Issuer, IssueError> {
        let public_key = key.public_key();
        let extensions =
            authority_extensions(plan, public_key.hash().key_id(), public_key.hash().key_id(), None)?;
        check_serial(serial)?;
        let subject = plan.subject.der();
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

    /// Signs a leaf over `public_key`. Returns DER.
    ///
    /// # Errors
    /// [`IssueError::IssuerTooShort`] if it would expire after this CA (see [`Validity::capped`]),
    /// [`IssueError::Outside`] if this CA's name constraints exclude a name.
    pub fn sign_cert(
        &self,
        plan: &CertPlan,
        public_key: &PublicKey,
        serial: Serial,
        key: &dyn Signer,
    ) -> Result<Vec<u8>, IssueError> {
        self.sign_successor(plan, None, public_key, serial, key)
    }

    /// Signs a leaf that may renew another. The `inherited` extensions replace the usages and URLs of the plan.
    ///
    /// # Errors
    /// Those of [`Issuer::sign_cert`].
    pub fn sign_successor(
        &self,
        plan: &CertPlan,
        inherited: Option<&Inherited>,
        public_key: &PublicKey,
        serial: Serial,
        key: &dyn Signer,
    ) -> Result<Vec<u8>, IssueError> {
        self.check_may_sign(plan.validity, &plan.names, key)?;
        if plan.subject.is_empty() && plan.names.is_empty() && inherited.is_none() {
            return Err(IssueError::Nameless);
        }
        if plan.subject.well_formed().map_err(IssueError::Subject)? != plan.subject {
            let why = "a value is empty, or does not fit its string type".to_owned();
            return Err(IssueError::Subject(crate::subject::SubjectError::Malformed { why }));
        }
        let mut extensions = cert_extensions(plan, public_key, &self.key_id(), self.url.as_ref())?;
        if let Some(inherited) = inherited {
            inherited.apply(&mut extensions, plan, public_key)?;
        }
        self.sign_subject(serial, &plan.subject, plan.validity, public_key, extensions, key)
    }

    /// Signs the certificate of a subordinate CA.
    ///
    /// # Errors
    /// Those of [`Issuer::sign_cert`], and [`IssueError::PathTooLong`] if this CA's path length constraint
    /// allows no further CA.
    pub fn sign_authority(
        &self,
        plan: &AuthorityPlan,
        public_key: &PublicKey,
        serial: Serial,
        key: &dyn Signer,
    ) -> Result<Issuer, IssueError> {
        self.sign_authority_as(plan, public_key, public_key.hash().key_id(), serial, key)
    }

    /// Signs the certificate of a subordinate CA with this subject key identifier.
    ///
    /// # Errors
    /// Those of [`Issuer::sign_authority`].
    pub fn sign_authority_as(
        &self,
        plan: &AuthorityPlan,
        public_key: &PublicKey,
        key_id: &[u8],
        serial: Serial,
        key: &dyn Signer,
    ) -> Result<Issuer, IssueError> {
        self.check_may_sign(plan.validity, &plan.names, key)?;
        self.check_path_len(plan.path_len)?;
        let extensions = authority_extensions(plan, key_id, &self.key_id(), self.url.as_ref())?;
        Issuer::from_der(&self.sign_subject(
            serial,
            &plan.subject,
            plan.validity,
            public_key,
            extensions,
            key,
        )?)
    }

    /// Cross-signs another CA: its name and key get a certificate of this CA, so that clients that trust only
    /// this CA accept the other's certificates. A root rotation needs this. The extensions are copied, except
    /// for the authority key identifier and the URLs of CRLs. The path length constraint becomes the lower of
    /// the other CA's and what this one allows.
    pub fn cross_sign(
        &self,
        other: &Certificate,
        validity: Validity,
        serial: Serial,
        key: &dyn Signer,
    ) -> Result<Issuer, IssueError> {
        self.check_may_sign(validity, &Names::none(), key)?;
        if !other.is_ca {
            return Err(IssueError::NotACa);
        }
        let limit = match self.certificate().path_len {
            // RFC 5280 6.1.4 (l): a self-issued certificate does not count against the path length.
            limit if other.subject_der == self.certificate().subject_der => limit,
            Some(0) => return Err(IssueError::PathTooLong { issuer: 0, asked: other.path_len }),
            Some(limit) => Some(limit - 1),
            None => None,
        };
        let path_len = [limit, other.path_len].into_iter().flatten().min();
        let extensions = cross_extensions(other, path_len, &self.key_id())?;
        let subject = Subject::from_der(&other.subject_der).map_err(IssueError::Subject)?;
        Issuer::from_der(&self.sign_subject(
            serial,
            &subject,
            validity,
            &other.public_key,
            extensions,
            key,
        )?)
    }

    fn sign_subject(
        &self,
        serial: Serial,
        subject: &Subject,
        validity: Validity,
        public_key: &PublicKey,
        extensions: Vec<Extension>,
        key: &dyn Signer,
    ) -> Result<Vec<u8>, IssueError> {
        // The CA's certificate may come from another tool, with a name that exceeds the limits of `Subject`.
        self.subject_name()?;
        check_serial(serial)?;
        self.content(&serial, subject.der(), validity, public_key, extensions).sign(key)
    }

    /// Returns the CA's name, byte by byte: another encoding would break chains of other CAs.
    pub(crate) fn subject_name(&self) -> Result<Subject, IssueError> {
        Subject::from_der(&self.certificate().subject_der).map_err(IssueError::Subject)
    }

    fn check_may_sign(&self, validity: Validity, names: &Names, key: &dyn Signer) -> Result<(), IssueError> {
        self.check_key_and_expiry(validity, key)?;
        if validity.not_before > validity.not_after {
            let not_before = validity.not_before;
            let not_after = validity.not_after;
            return Err(IssueError::EndsBeforeItBegins { not_before, not_after });
        }
        let constraints = self.constraints.as_ref().map_err(Clone::clone)?;
        if !constraints.signs_certificates {
            return Err(IssueError::MayNotSign);
        }
        names.iter().try_for_each(|name| constraints.names.check(name)).map_err(IssueError::Outside)
    }

    fn check_path_len(&self, asked: Option<u8>) -> Result<(), IssueError> {
        match (self.certificate().path_len, asked) {
            (None, _) => Ok(()),
            (Some(limit), Some(asked)) if asked < limit => Ok(()),
            (Some(issuer), asked) => Err(IssueError::PathTooLong { issuer, asked }),
        }
    }
}

/// The restrictions in an issuer's certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Constraints {
    names: NameConstraints,
    signs_certificates: bool,
}

impl Constraints {
    pub(super) fn of(issuer: &Parsed) -> Result<Constraints, IssueError> {
        let names = issuer.whole.tbs_certificate().get_extension::<NameConstraintsExt>().map_err(encoding)?;
        let names =
            names.map_or_else(NameConstraints::none, |(_, ext)| NameConstraints::from_extension(&ext));
        let signs_certificates = issuer.key_usage.as_ref().is_none_or(KeyUsage::key_cert_sign);
        Ok(Constraints { names, signs_certificates })
    }
}

/// Refuses a serial number that RFC 5280 4.1.2.2 forbids. The operator may have chosen it.
fn check_serial(serial: Serial) -> Result<(), IssueError> {
    if serial.may_be_issued() { Ok(()) } else { Err(IssueError::Serial { came: serial }) }
}
