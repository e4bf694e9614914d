//! The profile of a node's certificate, and the comparison of a certificate with its plan.

use const_oid::AssociatedOid;
use der::{Decode, Encode};
use x509_cert::ext::Extension;
use x509_cert::ext::pkix::{AuthorityKeyIdentifier, BasicConstraints, KeyUsage, KeyUsages, SubjectAltName};
use x509_cert::name::Name;

use super::encode::{Content, TbsCertificate, common_name};
use super::error::IssueError;
use super::extensions::{add, add_extended_key_usage, add_key_ids, extensions_of, san_name, uri_name};
use super::plan::LeafPlan;
use super::urls::CertUrls;
use crate::base::hash::{Sha256, hex};
use crate::names::alt_name::San;
use crate::names::node_subject::NodeSubject;
use crate::x509::cert::{CERTIFICATE_BYTES_MAX, Certificate, SignedCertificate};
use crate::x509::profile::Usage;
use crate::x509::public_url::PublicUrl;
use crate::x509::serial::Serial;

/// The part of a leaf that the issuer determines.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IssuerPart {
    /// The serial number.
    pub serial: Serial,
    /// The issuer's name, DER.
    pub issuer_der: Vec<u8>,
    /// The authority key identifier.
    pub key_id: Vec<u8>,
}

impl LeafPlan {
    /// Returns the subject as DER.
    pub(super) fn subject(&self, form: NodeSubject) -> Result<Vec<u8>, IssueError> {
        common_name(&form.common_name(&self.identity))
    }

    /// Returns the extensions. `authority` is the authority key identifier, and `url` the address at which the issuer is
    /// published.
    pub(super) fn extensions(
        &self,
        authority: &[u8],
        url: Option<&PublicUrl>,
    ) -> Result<Vec<Extension>, IssueError> {
        let mut names = vec![uri_name(&self.identity.to_string())?];
        for san in &self.sans {
            names.push(san_name(san)?);
        }
        let mut list = Vec::new();
        add(&mut list, true, &BasicConstraints { ca: false, path_len_constraint: None })?;
        add(&mut list, true, &KeyUsage(KeyUsages::DigitalSignature.into()))?;
        add_extended_key_usage(&mut list, Usage::of_role(self.identity.role))?;
        add(&mut list, false, &SubjectAltName(names))?;
        add_key_ids(&mut list, self.public_key.hash().key_id(), authority)?;
        CertUrls::of_leaf(url, authority).add_to(&mut list)?;
        Ok(list)
    }

    /// Checks that `certificate` has exactly the planned content: a subject of this form, names, key, validity, and every
    /// byte of the extensions. `url` is where its issuer is [published](super::Issuer::published_at). The issuer's name
    /// and the signature are not checked.
    pub fn check(
        &self,
        form: NodeSubject,
        url: Option<&PublicUrl>,
        certificate: &Certificate,
    ) -> Result<(), PlanMismatch> {
        let differs = |what, expected: String, came: String| {
            if expected == came { Ok(()) } else { Err(PlanMismatch { what, expected, came }) }
        };
        let list = |sans: &[San]| sans.iter().map(San::to_string).collect::<Vec<_>>().join(", ");
        let usage = Usage::of_role(self.identity.role);
        differs("identity", self.identity.to_string(), certificate.uris.join(", "))?;
        differs("subject", format!("CN={}", form.common_name(&self.identity)), certificate.subject.clone())?;
        differs("names", list(&self.sans), list(&certificate.sans))?;
        differs("other names", "0".into(), certificate.other_names.to_string())?;
        differs("key", self.public_key.hash().to_string(), certificate.key_hash().to_string())?;
        differs("usage", format!("{usage:?}"), format!("{:?}", certificate.usage))?;
        differs("CA", "false".into(), certificate.is_ca.to_string())?;
        differs("not before", self.validity.not_before.to_string(), certificate.not_before.to_string())?;
        differs("not after", self.validity.not_after.to_string(), certificate.not_after.to_string())?;
        self.check_encoding(form, url, certificate)
    }

    /// Checks what remains when names, key and validity agree: key usage, further purposes, unplanned
    /// extensions, and the encoding of the subject.
    fn check_encoding(
        &self,
        form: NodeSubject,
        url: Option<&PublicUrl>,
        certificate: &Certificate,
    ) -> Result<(), PlanMismatch> {
        let unreadable =
            |what, why: String| PlanMismatch { what, expected: "readable".to_owned(), came: why };
        let subject = self.subject(form).map_err(|e| unreadable("subject", e.to_string()))?;
        let authority = certificate.authority_key_id.clone().unwrap_or_default();
        let planned = self.extensions(&authority, url);
        let planned = planned.map_err(|e| unreadable("extensions", e.to_string()))?;
        let actual = extensions_of(&certificate.der).map_err(|e| unreadable("extensions", e.to_string()))?;
        if subject != certificate.subject_der {
            let expected = hex(&subject);
            let actual = hex(&certificate.subject_der);
            return Err(PlanMismatch { what: "subject", expected, came: actual });
        }
        if planned == actual {
            return Ok(());
        }
        let list = |extensions: &[Extension]| {
            extensions.iter().take(EXTENSIONS_SHOWN).map(extension_text).collect::<Vec<_>>().join(", ")
        };
        Err(PlanMismatch { what: "extensions", expected: list(&planned), came: list(&actual) })
    }

    /// Returns the issuer's part if `certificate` has this plan in the encoding of [`Issuer::sign_leaf`].
    /// Then [`check`](LeafPlan::check) succeeds too, but takes several times as long. If the result is
    /// `None`, `check` returns the difference.
    ///
    /// Neither the issuer nor the signature is checked.
    ///
    /// [`Issuer::sign_leaf`]: super::Issuer::sign_leaf
    pub fn recognise(
        &self,
        form: NodeSubject,
        url: Option<&PublicUrl>,
        certificate: &[u8],
    ) -> Option<IssuerPart> {
        if certificate.len() > CERTIFICATE_BYTES_MAX {
            return None;
        }
        let certificate = SignedCertificate::from_der(certificate).ok()?;
        let actual: TbsCertificate<'_> = certificate.tbs.decode_as().ok()?;
        let is_authority = |extension: &&Extension| extension.extn_id == AuthorityKeyIdentifier::OID;
        let authority = actual.extensions.iter().find(is_authority)?;
        let authority = AuthorityKeyIdentifier::from_der(authority.extn_value.as_bytes()).ok()?;
        let part = IssuerPart {
            serial: Serial::from_be_bytes(actual.serial.as_bytes())?,
            issuer_der: actual.issuer.to_der().ok()?,
            key_id: authority.key_identifier?.as_bytes().to_vec(),
        };
        Name::from_der(&part.issuer_der).ok()?;
        let planned = Content {
            serial: &part.serial,
            issuer: &part.issuer_der,
            subject: &self.subject(form).ok()?,
            validity: self.validity,
            public_key: &self.public_key,
            extensions: self.extensions(&part.key_id, url).ok()?,
        };
        let is_planned = planned.into_tbs(actual.algorithm).ok()? == actual;
        is_planned.then_some(part)
    }
}

/// The maximum number of extensions that an error lists. Every plan has fewer.
const EXTENSIONS_SHOWN: usize = 12;

/// Returns an extension as text: its identifier, whether it is critical, and its value, or the digest of a
/// long value.
fn extension_text(extension: &Extension) -> String {
    /// Enough for the short extensions: usages, constraints, key identifiers.
    const SHOWN_BYTES: usize = 32;
    let value = extension.extn_value.as_bytes();
    let value =
        if value.len() <= SHOWN_BYTES { hex(value) } else { format!("SHA-256 {}", Sha256::of(value)) };
    format!("{}{} {value}", extension.extn_id, if extension.critical { " critical" } else { "" })
}

/// A certificate that differs from its plan.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the certificate's {what} is not what was planned")]
pub struct PlanMismatch {
    /// The part that differs.
    pub what: &'static str,
    /// The planned value.
    pub expected: String,
    /// The actual value.
    pub came: String,
}
