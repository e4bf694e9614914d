//! The issuers for external services, and the comparison of their certificates with a plan.
//!
//! A service issuer cannot issue a node's identity: an identity is a URI, and the issuer's name constraint
//! permits no real URI.

use der::{Decode, Encode};
use x509_cert::ext::pkix::constraints::name::{GeneralSubtree, NameConstraints};

use super::extensions::{authority_extensions, cert_extensions};
use super::plan::{AuthorityPlan, CertPlan};
use crate::issue::Issuer;
use crate::issue::encode::{encoding, signature_algorithm};
use crate::issue::error::IssueError;
use crate::issue::extensions::{add, uri_name};
use crate::key::{PublicKey, Signer};
use crate::names::subject::Subject;
use crate::x509::cert::{Certificate, SignedCertificate};
use crate::x509::profile::Validity;
use crate::x509::serial::Serial;

/// The only host that URIs below a service issuer may have. It cannot exist (RFC 6761 §6.4). A constraint that
/// excludes every URI instead makes the issuer unreadable for Go and Java.
pub(crate) const NO_HOST: &str = "none.invalid";

impl Issuer {
    /// Signs the certificate of an issuer for services. It may sign leaves with DNS names and addresses, and
    /// none with a URI. The name constraint is critical, as RFC 5280 4.2.1.10 demands.
    ///
    /// # Errors
    /// Those of [`Issuer::sign_authority`].
    pub fn sign_service_issuer(
        &self,
        subject: &Subject,
        public_key: &PublicKey,
        validity: Validity,
        serial: Serial,
        key: &dyn Signer,
    ) -> Result<Issuer, IssueError> {
        let plan = AuthorityPlan::new(subject.clone(), Some(0), validity);
        self.sign_without_uris(&plan, public_key, serial, true, key)
    }

    /// Signs like [`Issuer::sign_service_issuer`], with a non-critical name constraint. mbedTLS cannot parse
    /// a critical one. Verifiers that implement name constraints enforce both.
    ///
    /// # Errors
    /// Those of [`Issuer::sign_authority`].
    pub fn sign_noncritical_service_issuer(
        &self,
        subject: &Subject,
        public_key: &PublicKey,
        validity: Validity,
        serial: Serial,
        key: &dyn Signer,
    ) -> Result<Issuer, IssueError> {
        let plan = AuthorityPlan::new(subject.clone(), Some(0), validity);
        self.sign_without_uris(&plan, public_key, serial, false, key)
    }

    fn sign_without_uris(
        &self,
        plan: &AuthorityPlan,
        public_key: &PublicKey,
        serial: Serial,
        is_critical: bool,
        key: &dyn Signer,
    ) -> Result<Issuer, IssueError> {
        self.check_may_sign(plan.validity, &plan.names, key)?;
        self.check_path_len(plan.path_len)?;
        let mut extensions =
            authority_extensions(plan, public_key.hash().key_id(), &self.key_id(), self.url.as_ref())?;
        add(&mut extensions, is_critical, &no_uris()?)?;
        Issuer::from_der(&self.sign_subject(
            serial,
            &plan.subject,
            plan.validity,
            public_key,
            extensions,
            key,
        )?)
    }

    /// Returns true if this is a service issuer: its name constraint forbids every real URI.
    pub fn is_for_services(&self) -> bool {
        let constraints = self.name_constraints().map(|(_, constraints)| constraints);
        self.certificate().path_len == Some(0)
            && no_uris().is_ok_and(|expected| constraints == Some(expected))
    }

    /// Returns true if this CA has name constraints that are marked critical.
    pub fn has_critical_name_constraints(&self) -> bool {
        self.name_constraints().is_some_and(|(is_critical, _)| is_critical)
    }

    fn name_constraints(&self) -> Option<(bool, NameConstraints)> {
        let parsed = x509_cert::Certificate::from_der(&self.certificate().der).ok()?;
        parsed.tbs_certificate().get_extension().ok()?
    }

    /// Returns the serial number of a certificate if it has exactly the content that this CA signs for the
    /// plan and the key, in every byte. Its signature is not checked.
    ///
    /// # Errors
    /// The plan cannot be encoded.
    pub fn recognise_cert(
        &self,
        plan: &CertPlan,
        public_key: &PublicKey,
        certificate: &[u8],
    ) -> Result<Option<Serial>, IssueError> {
        match Certificate::from_der(certificate) {
            Ok(parsed) => self.recognise_parsed(plan, public_key, &parsed),
            Err(_) => Ok(None),
        }
    }

    /// Recognises a certificate like [`Issuer::recognise_cert`], for a certificate that the caller has
    /// parsed.
    ///
    /// # Errors
    /// Those of [`Issuer::recognise_cert`].
    pub fn recognise_parsed(
        &self,
        plan: &CertPlan,
        public_key: &PublicKey,
        certificate: &Certificate,
    ) -> Result<Option<Serial>, IssueError> {
        let Ok(signed) = SignedCertificate::from_der(&certificate.der) else { return Ok(None) };
        let serial = certificate.serial;
        if !serial.may_be_issued() {
            return Ok(None);
        }
        let extensions = cert_extensions(plan, public_key, &self.key_id(), self.url.as_ref())?;
        let content = self.content(&serial, plan.subject.der(), plan.validity, public_key, extensions);
        let planned = content.into_tbs(signature_algorithm(&self.certificate().public_key))?;
        let planned = planned.to_der().map_err(encoding)?;
        Ok((planned == signed.tbs.to_der().map_err(encoding)?).then_some(serial))
    }
}

fn no_uris() -> Result<NameConstraints, IssueError> {
    let base = uri_name(NO_HOST)?;
    let permitted = vec![GeneralSubtree { base, minimum: 0, maximum: None }];
    Ok(NameConstraints { permitted_subtrees: Some(permitted), excluded_subtrees: None })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::time::{Lifetime, UnixTime};
    use crate::issue::{CaPlan, LeafPlan};
    use crate::key::{KeyType, PrivateKey};
    use crate::names::alt_name::{AltName, Names};
    use crate::x509::profile::Usage;
    use crate::{Bundle, Epoch, Purpose, Root, verify_peer};

    const NOW: UnixTime = UnixTime::from_secs(1_800_000_000);

    fn key() -> PrivateKey {
        PrivateKey::generate(KeyType::P256).ok().unwrap()
    }

    fn issuers() -> (Issuer, Issuer, PrivateKey) {
        let (root_key, issuer_key) = (key(), key());
        let cluster = "prod".parse().unwrap();
        let years = Validity::starting(NOW, Lifetime::from_days(3650));
        let serial = Serial::from_random([1; 16]);
        let root = Issuer::self_signed(&CaPlan::root(&cluster, years), serial, &root_key).unwrap();
        let (subject, public_key) =
            (Subject::common_name("prod services m1").unwrap(), issuer_key.public_key());
        let serial = Serial::from_random([2; 16]);
        let issuer =
            root.sign_noncritical_service_issuer(&subject, public_key, years, serial, &root_key).unwrap();
        assert!(issuer.is_for_services() && !root.is_for_services());
        (root, issuer, issuer_key)
    }

    fn plan(name: &str) -> CertPlan {
        let names = Names::new([AltName::dns(name).unwrap()]).unwrap();
        let days = Validity::starting(NOW, Lifetime::from_days(90));
        CertPlan::new(Subject::common_name(name).unwrap(), names, Usage::SERVER, days)
    }

    #[test]
    fn a_certificate_is_recognised_by_its_plan_only() {
        let (_, issuer, issuer_key) = issuers();
        let (key, other, serial) = (key(), key(), Serial::from_random([3; 16]));
        let der = issuer.sign_cert(&plan("web.internal"), key.public_key(), serial, &issuer_key).unwrap();
        let recognised =
            |plan: &CertPlan, key: &PrivateKey| issuer.recognise_cert(plan, key.public_key(), &der).unwrap();
        assert_eq!(recognised(&plan("web.internal"), &key), Some(serial));
        assert_eq!(recognised(&plan("db.internal"), &key), None);
        assert_eq!(recognised(&plan("web.internal"), &other), None);
        let both = CertPlan { usage: Usage::ANY, ..plan("web.internal") };
        assert_eq!(recognised(&both, &key), None);
        assert_eq!(issuer.recognise_cert(&both, key.public_key(), b"no certificate").unwrap(), None);
    }

    /// Even with the issuer's key nobody can make a manager, also for callers that accept any issuer of the root.
    #[test]
    fn a_service_issuer_makes_no_identity() {
        let (root, issuer, issuer_key) = issuers();
        let identity = "spiffe://prod/manager/m1".parse().unwrap();
        let (public_key, sans) = (key().public_key().clone(), Vec::new());
        let validity = Validity::starting(NOW, Lifetime::from_days(90));
        let plan = LeafPlan { identity, public_key, sans, validity };
        let forged = issuer
            .sign_leaf(crate::NodeSubject::Id, &plan, Serial::from_random([4; 16]), &issuer_key)
            .unwrap();
        let trusted = Root::from_der(&root.certificate().der).unwrap();
        let bundle = Bundle::new("prod".parse().unwrap(), Epoch::default(), vec![trusted], [], []);
        let chain = [&forged[..], &issuer.certificate().der];
        assert!(verify_peer(&chain, &bundle, NOW, Purpose::Server).is_err());
        let mut query = crate::PeerQuery::new(&bundle, NOW, Purpose::Server);
        query.issuers = crate::Issuers::AnyBelowRoot;
        assert!(query.verify(&chain).is_err());
    }
}
