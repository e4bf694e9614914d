//! The CA of a mesh, derived from its key: agents that are configured separately with the same key trust each
//! other.
//!
//! If the CA's own certificate is known, it signs, so that programs that compare the issuer's name accept the
//! agent. The derived name, serial and validity depend only on the key, so that all copies of the certificate
//! verify the same leaves. With an Ed25519 key, the copies are identical.

use certus_pki::issue::IssueError;
use certus_pki::{
    AltName, AuthorityPlan, CertPlan, Certificate, Diagnostic, Explain, Issuer, KeyType, Lifetime, Names,
    PrivateKey, Serial, Signer, Subject, UnixTime, Usage, Validity, error_code,
};
use zeroize::Zeroizing;

/// 2025-01-01T00:00:00Z: earlier than any of these CAs.
const CA_NOT_BEFORE: UnixTime = UnixTime::from_secs(1_735_689_600);
/// 2045-01-01T00:00:00Z: fixed, because the copies must agree, and therefore far in the future.
const CA_NOT_AFTER: UnixTime = UnixTime::from_secs(2_366_841_600);
/// The lifetime of a leaf, the same as for other certificates of the preset `mesh`.
pub const LEAF_LIFETIME: Lifetime = Lifetime::from_days(90);

/// The PEM texts for a configuration.
pub struct Pems {
    /// The trusted CA certificates.
    pub ca: String,
    /// The certificate and its intermediates.
    pub cert: String,
    /// The private key.
    pub key: Zeroizing<String>,
}

/// The requested certificate of an agent.
pub struct AgentRequest<'a> {
    /// The common name.
    pub name: &'a str,
    /// The subject alternative names.
    pub names: Vec<AltName>,
    /// The lifetime, which is capped at the expiry of the CA.
    pub lifetime: Lifetime,
}

/// Returns the CA that is derived from `key`.
fn derive_ca(key: &dyn Signer) -> Result<Issuer, Diagnostic> {
    let key_type = key.public_key().key_type();
    if matches!(key_type, KeyType::Rsa(_)) {
        let diagnostic =
            Diagnostic::new(error_code::CONFIGURATION, "the CA of a mesh needs an elliptic-curve key");
        let diagnostic = diagnostic.compared("ECDSA or Ed25519", key_type);
        return Err(diagnostic.hint("run `certus key create --key-type p256 --output mesh-ca.key`"));
    }
    let hash = key.public_key().hash();
    let digits: String = hash.to_string().chars().take(8).collect();
    let subject = Subject::common_name(&format!("Certus mesh CA {digits}"))?;
    let validity = Validity { not_before: CA_NOT_BEFORE, not_after: CA_NOT_AFTER };
    let mut serial = [0; 16];
    serial.copy_from_slice(&hash.as_bytes()[..16]);
    let plan = AuthorityPlan::new(subject, Some(0), validity);
    Issuer::new_root(&plan, Serial::from_random(serial), key).map_err(Diagnostic::from)
}

/// Returns the CA's own certificate: the one with `key` among some PEM certificates.
///
/// # Errors
/// There are certificates, but none has this key.
pub fn own(certificates: &str, key: &dyn Signer) -> Result<Option<Certificate>, Diagnostic> {
    if certificates.is_empty() {
        return Ok(None);
    }
    let all = Certificate::many_from_pem(certificates)?;
    let first = all[0].key_hash();
    let actual = key.public_key().hash();
    let own = all.into_iter().find(|certificate| certificate.key_hash() == actual);
    own.map(Some).ok_or_else(|| IssueError::WrongKey { expected: first, came: actual }.explain())
}

/// Creates a key and a certificate, signed by the CA of `ca_key`: by `own`, if that is known.
///
/// # Errors
/// The CA has an RSA key, a name is not valid, or the CA cannot sign.
pub fn agent(
    ca_key: &dyn Signer,
    own: Option<&Certificate>,
    request: &AgentRequest<'_>,
    now: UnixTime,
    serial: Serial,
) -> Result<Pems, Diagnostic> {
    let derived = derive_ca(ca_key)?;
    let ca = match own {
        Some(own) => Issuer::from_der(&own.der)?,
        None => derived.clone(),
    };
    let key = PrivateKey::generate(KeyType::P256)?;
    let subject = Subject::common_name(request.name)?;
    let names = Names::new(request.names.iter().cloned())?;
    let validity = Validity::starting(now, request.lifetime).capped(&ca);
    let plan = CertPlan::new(subject, names, Usage::ANY, validity);
    let leaf = ca.sign_cert(&plan, key.public_key(), serial, ca_key)?;
    // Trust both names of the CA, because agents that compare names may have either one.
    let mut trusted = ca.certificate().to_pem();
    if own.is_some() {
        trusted.push_str(&derived.certificate().to_pem());
    }
    Ok(Pems {
        ca: trusted,
        cert: certus_pki::pem::encode(certus_pki::pem::CERTIFICATE, &leaf),
        key: key.to_pem()?,
    })
}

const WITH_ISSUERS: &str =
    "use a certificate file that also contains its issuers, in order, and the CA that signed them";

/// Checks that the given certificate, key and CA belong together.
///
/// # Errors
/// A text cannot be parsed, the key does not match, or the chain is not valid at `now`.
pub fn check(pems: &Pems, now: UnixTime) -> Result<(), Diagnostic> {
    let chain = certus_pki::Certificate::many_from_pem(&pems.cert)?;
    let roots = certus_pki::Certificate::many_from_pem(&pems.ca)?;
    let key = PrivateKey::from_pem(&pems.key)?;
    certus_pki::chain::validate(&chain, &key, &roots, now).map(drop).map_err(|error| {
        let diagnostic = error.explain();
        // The general hint for chains names options that this command does not have.
        if diagnostic.code == error_code::UNKNOWN_AUTHORITY {
            diagnostic.hint(WITH_ISSUERS)
        } else {
            diagnostic
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use certus_pki::{ChainQuery, Purpose, accept_chain, verify_chain};

    fn now() -> UnixTime {
        "2026-11-22T14:03:10Z".parse().unwrap()
    }

    fn leaf(key: &dyn Signer, name: &str) -> (Certificate, Certificate) {
        let names = vec![AltName::dns(name).unwrap()];
        let request = AgentRequest { name, names, lifetime: LEAF_LIFETIME };
        let pems = agent(key, None, &request, now(), Serial::from_random([7; 16])).unwrap();
        check(&pems, now()).unwrap();
        let read = |pem: &str| Certificate::many_from_pem(pem).unwrap().remove(0);
        (read(&pems.ca), read(&pems.cert))
    }

    #[test]
    fn separately_configured_agents_trust_each_other() {
        for key_type in [KeyType::P256, KeyType::P384, KeyType::Ed25519] {
            let key = PrivateKey::generate(key_type).unwrap();
            let copy = PrivateKey::from_pem(&key.to_pem().unwrap()).unwrap();
            let (here, leaf_here) = leaf(&key, "web-1");
            let (there, leaf_there) = leaf(&copy, "web-2");
            assert_eq!(here.subject_der, there.subject_der);
            assert_eq!(here.serial, there.serial);
            assert_eq!(here.subject_key_id, there.subject_key_id);
            assert_eq!((here.public_key == there.public_key, here.not_after), (true, CA_NOT_AFTER));
            for (root, leaf) in [(&here, &leaf_there), (&there, &leaf_here)] {
                let roots = [root.der.as_slice()];
                for purpose in [Purpose::Server, Purpose::Client] {
                    let query = ChainQuery { purpose: Some(purpose), ..ChainQuery::at(now(), &roots) };
                    verify_chain(&leaf.der, &query).unwrap();
                }
            }
        }
    }

    #[test]
    fn a_ca_is_identified_by_its_key_not_its_name() {
        let key = PrivateKey::generate(KeyType::P256).unwrap();
        let year = Validity::starting(now(), Lifetime::from_days(365));
        let plan = AuthorityPlan::new("CN=Certus CA".parse().unwrap(), None, year);
        let root = Issuer::new_root(&plan, Serial::from_random([5; 16]), &key).unwrap();
        let own = root.certificate();
        let (derived, below_derived) = leaf(&key, "web-1");
        let request = AgentRequest { name: "web-2", names: Vec::new(), lifetime: LEAF_LIFETIME };
        let pems = agent(&key, Some(own), &request, now(), Serial::from_random([8; 16])).unwrap();
        let below_own = Certificate::many_from_pem(&pems.cert).unwrap().remove(0);
        assert_eq!(below_own.issuer, "CN=Certus CA");
        let trusted = Certificate::many_from_pem(&pems.ca).unwrap();
        assert_eq!((trusted.len(), &trusted[0].der), (2, &own.der));
        for (root, leaf) in [(own, &below_derived), (&derived, &below_own)] {
            let roots = [root.der.as_slice()];
            let query = ChainQuery { purpose: Some(Purpose::Client), ..ChainQuery::at(now(), &roots) };
            let accepted = accept_chain(&leaf.der, &query).unwrap();
            let remark = accepted.remark.unwrap().explain().to_string();
            assert!(remark.contains("issuer's name"), "{remark}");
            // Other programs compare the name.
            assert!(verify_chain(&leaf.der, &query).is_err());
        }
        let other = PrivateKey::generate(KeyType::P256).unwrap();
        assert_eq!(super::own(&own.to_pem(), &other).unwrap_err().code, error_code::KEY_MISMATCH);
        assert_eq!(super::own(&trusted[1].to_pem(), &key).unwrap(), Some(trusted[1].clone()));
        assert_eq!(super::own("", &key).unwrap(), None);
    }

    #[test]
    fn deterministic_signatures_give_identical_certificates() {
        let key = PrivateKey::generate(KeyType::Ed25519).unwrap();
        let ders = [derive_ca(&key), derive_ca(&key)].map(|ca| ca.unwrap().certificate().der.clone());
        assert_eq!(ders[0], ders[1]);
    }

    #[test]
    fn the_validity_constants_have_the_documented_times() {
        assert_eq!(CA_NOT_BEFORE.to_string(), "2025-01-01T00:00:00Z");
        assert_eq!(CA_NOT_AFTER.to_string(), "2045-01-01T00:00:00Z");
    }

    #[test]
    fn an_rsa_ca_and_mismatched_files_are_refused() {
        let rsa = PrivateKey::generate(KeyType::Rsa(2048)).unwrap();
        assert_eq!(derive_ca(&rsa).err().unwrap().facts[1].1, "RSA-2048");
        let request = || AgentRequest { name: "a", names: Vec::new(), lifetime: LEAF_LIFETIME };
        let made = || {
            let key = PrivateKey::generate(KeyType::P256).unwrap();
            agent(&key, None, &request(), now(), Serial::from_random([9; 16])).unwrap()
        };
        let (one, other) = (made(), made());
        assert!(check(&Pems { ca: other.ca, ..one }, now()).is_err());
    }
}
