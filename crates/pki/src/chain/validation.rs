//! Path validation, step by step (RFC 5280 6.1): the rules that every verifier enforces on a path with valid
//! signatures.
//!
//! | step | here |
//! |---|---|
//! | 6.1.1 (d) the root | [`check_root_extensions`] |
//! | 6.1.3 (a) signature, issuer's name | `path`, while it searches |
//! | 6.1.3 (a) time | [`check_validity`] |
//! | 6.1.3 (a) revocation, 6.3 | [`check_revocation`] |
//! | 6.1.3 (b, c), 6.1.4 (g) names | `name_constraints` |
//! | 6.1.3 (d–f), 6.1.4 (a, b, h–j), 6.1.5 policies | `policies` |
//! | 6.1.4 (k) basic constraints | [`check_is_ca`] |
//! | 6.1.4 (l, m) path length | [`check_path_len`] |
//! | 6.1.4 (n) key usage | [`check_key_cert_sign`] |
//! | 6.1.4 (o), 6.1.5 (e, f) critical extensions | [`check_supported`] |
//! | 4.2.1.12 extended key usage | [`check_purpose`] |
//!
//! Rules of section 4 that bind only issuers are in `conformance`.

use const_oid::db::rfc5280;
use const_oid::{AssociatedOid, ObjectIdentifier};
use x509_cert::ext::pkix::{
    AuthorityInfoAccessSyntax, AuthorityKeyIdentifier, BasicConstraints, CertificatePolicies,
    CrlDistributionPoints, ExtendedKeyUsage, InhibitAnyPolicy, KeyUsage, NameConstraints, PolicyConstraints,
    PolicyMappings, SubjectAltName, SubjectKeyIdentifier,
};

use super::error::{BrokenRule, ChainRejection};
use super::parsed_certificate::{EXTENSIONS_MAX, ParsedCertificate};
use super::query::{Purpose, Rules, Standard};
use super::{name_constraints, policies};
use crate::base::time::UnixTime;
use crate::cert_status::crl::CrlError;
use crate::inspect::extension_name;

/// The critical extensions that are processed. Any other is rejected.
const PROCESSED: [ObjectIdentifier; 10] = [
    BasicConstraints::OID,
    KeyUsage::OID,
    ExtendedKeyUsage::OID,
    SubjectAltName::OID,
    NameConstraints::OID,
    CrlDistributionPoints::OID,
    CertificatePolicies::OID,
    PolicyMappings::OID,
    PolicyConstraints::OID,
    InhibitAnyPolicy::OID,
];

/// Begins the name of a root in rejections.
const ROOT: &str = "the root ";

/// Returns true if the `which` of a rejection is a root.
pub(crate) fn is_root(which: &str) -> bool {
    which.starts_with(ROOT)
}

pub(super) fn display_name(path: &[&ParsedCertificate], index: usize) -> String {
    let name = path[index].display_name();
    if index > 0 && index + 1 == path.len() { format!("{ROOT}{name}") } else { name }
}

/// Checks the leaf before any path is built.
pub(crate) fn check_leaf(leaf: &ParsedCertificate, rules: &Rules<'_>) -> Result<(), ChainRejection> {
    let which = leaf.display_name();
    check_supported(leaf, &which)?;
    if rules.in_cluster {
        check_cluster_profile(leaf, &which)?;
    }
    check_validity(leaf, &which, rules.at)?;
    check_purpose(leaf, &which, rules)?;
    // RFC 8446 4.4.2.2: the leaf's key signs the handshake. The same holds for the supported suites of TLS
    // 1.2. X509-SVID 5.2: a CA is not a peer. RFC 5280 has neither rule.
    let is_peer =
        if leaf.cert.is_ca { rules.standard == Standard::Issuers } else { leaf.cert.digital_signature };
    if rules.purpose.is_some() && !is_peer {
        return Err(ChainRejection::NotALeaf { which, is_ca: leaf.cert.is_ca });
    }
    if leaf.cert.is_ca {
        return Ok(());
    }
    let broken =
        |rule, source, expected, actual| Err(BrokenRule::new(&which, rule, source, expected, actual));
    if leaf.constraints.is_some() {
        let actual = "in an end certificate";
        return broken("name constraints", "RFC 5280 4.2.1.10", "only in CA certificates", actual);
    }
    let Some(usage) = leaf.key_usage.as_ref() else { return Ok(()) };
    if usage.key_cert_sign() {
        return broken("key usage", "RFC 5280 4.2.1.9", "no keyCertSign without CA:true", "keyCertSign");
    }
    if usage.crl_sign() && leaf.cert.uris.iter().any(|uri| uri.starts_with("spiffe://")) {
        return broken("key usage", "X509-SVID 5.2", "no cRLSign beside a SPIFFE ID", "cRLSign");
    }
    Ok(())
}

/// Checks a whole path. It begins with the leaf and ends with the root.
pub(super) fn check_path(path: &[&ParsedCertificate], rules: &Rules<'_>) -> Result<(), ChainRejection> {
    let [below @ .., last] = path else { return Ok(()) };
    let [_, between @ ..] = below else { return check_revocation(path, rules) };
    check_below_root(below, rules)?;
    // Only the validity and the name constraints of a root bind (RFC 5280 6.1.1 d, RFC 5937).
    let which = display_name(path, path.len() - 1);
    check_validity(last, &which, rules.root_at)?;
    check_is_ca(last, &which)?;
    name_constraints::check_usable(last, &which)?;
    if !rules.in_cluster {
        check_root_extensions(last, &which)?;
    }
    let depth = between.iter().filter(|view| !view.is_self_issued()).count();
    if let Some(max) = rules.max_depth.filter(|max| depth > usize::from(*max)) {
        return Err(ChainRejection::TooDeep { came: depth, max });
    }
    check_revocation(path, rules)
}

/// Checks the extensions of a root that openssl and Go also enforce: critical extensions, and key usage.
///
/// A cluster's root is exempt: it was chosen once for all nodes, and running nodes must not lose each other.
pub(crate) fn check_root_extensions(root: &ParsedCertificate, which: &str) -> Result<(), ChainRejection> {
    check_supported(root, which)?;
    check_key_cert_sign(root, which)
}

/// Checks a path without its root: the leaf, then the CA certificates upwards (RFC 5280 6.1.3, 6.1.4).
pub(crate) fn check_below_root(path: &[&ParsedCertificate], rules: &Rules<'_>) -> Result<(), ChainRejection> {
    let [_, between @ ..] = path else { return Ok(()) };
    for (index, view) in between.iter().enumerate() {
        let which = view.display_name();
        check_supported(view, &which)?;
        if rules.in_cluster {
            check_cluster_profile(view, &which)?;
        }
        check_validity(view, &which, rules.at)?;
        check_purpose(view, &which, rules)?;
        check_key_cert_sign(view, &which)?;
        name_constraints::check_usable(view, &which)?;
        check_path_len(view, &which, &between[..index])?;
    }
    policies::check_path(path)
}

/// Checks that this program implements everything that a certificate requires.
pub(super) fn check_supported(view: &ParsedCertificate, which: &str) -> Result<(), ChainRejection> {
    if view.version() != 3 {
        let actual = format!("version {}", view.version());
        let rejection = BrokenRule::new(which, "version", "RFC 5280 4.1.2.1", "version 3", &actual);
        return Err(rejection.hint(VERSION_1_HINT));
    }
    let broken =
        |source, expected, actual: &str| Err(BrokenRule::new(which, "extensions", source, expected, actual));
    let extensions = view.extensions();
    if extensions.len() > EXTENSIONS_MAX {
        return broken("a limit of Certus", "at most 64", &extensions.len().to_string());
    }
    for (index, extension) in extensions.iter().enumerate() {
        let oid = extension.extn_id;
        if extensions[..index].iter().any(|before| before.extn_id == oid) {
            let actual = format!("{} twice", extension_name(oid));
            return broken("RFC 5280 4.2", "each extension once", &actual);
        }
        if extension.critical && !PROCESSED.contains(&oid) {
            let never =
                [AuthorityKeyIdentifier::OID, SubjectKeyIdentifier::OID, AuthorityInfoAccessSyntax::OID];
            let what = format!("critical {}", extension_name(oid));
            if never.contains(&oid) {
                return broken("RFC 5280 4.2", "not critical", &what);
            }
            return Err(ChainRejection::NotProcessed { which: which.to_owned(), what });
        }
    }
    if view.purposes.as_ref().is_some_and(Vec::is_empty) {
        let (rule, source) = ("extended key usage", "RFC 5280 4.2.1.12");
        return Err(BrokenRule::new(which, rule, source, "one purpose at least", "none"));
    }
    policies::check_supported(view, which)
}

/// `openssl x509 -req` omits all extensions by default.
const VERSION_1_HINT: &str = "an X.509 version 1 certificate carries no names and no purposes. With openssl 3: \
     openssl x509 -req -in agent.csr -CA ca.crt -CAkey ca.key -CAcreateserial -out agent.crt -days 90 -sha256 \
     -extfile <(printf 'subjectAltName=DNS:agent-1\\nextendedKeyUsage=serverAuth,clientAuth\\n\
     keyUsage=critical,digitalSignature\\nbasicConstraints=critical,CA:FALSE\\n')";

/// Checks rules that other CAs may break, but certificates of a cluster never do.
fn check_cluster_profile(view: &ParsedCertificate, which: &str) -> Result<(), ChainRejection> {
    if view.has_negative_serial { Err(negative_serial(which)) } else { Ok(()) }
}

pub(super) fn negative_serial(which: &str) -> ChainRejection {
    BrokenRule::new(which, "serial number", "RFC 5280 4.1.2.2", "a number above zero", "a negative one")
}

fn check_validity(view: &ParsedCertificate, which: &str, now: UnixTime) -> Result<(), ChainRejection> {
    let not_before = view.cert.not_before;
    let not_after = view.cert.not_after;
    if not_before > not_after {
        let actual = format!("{not_before} to {not_after}");
        let (rule, source) = ("validity", "RFC 5280 4.1.2.5");
        return Err(BrokenRule::new(which, rule, source, "notAfter not earlier than notBefore", &actual));
    }
    let which = || which.to_owned();
    if now < not_before {
        Err(ChainRejection::NotYetValid { which: which(), now, not_before })
    } else if now > not_after {
        Err(ChainRejection::Expired { which: which(), now, not_after })
    } else {
        Ok(())
    }
}

/// Checks the extended key usage of the leaf (RFC 5280 4.2.1.12). In a CA certificate it also restricts the
/// certificates below, as in every TLS library.
pub(super) fn check_purpose(
    view: &ParsedCertificate,
    which: &str,
    rules: &Rules<'_>,
) -> Result<(), ChainRejection> {
    let (Some(needed), Some(purposes)) = (rules.purpose, &view.purposes) else { return Ok(()) };
    let oid = match needed {
        Purpose::Server => rfc5280::ID_KP_SERVER_AUTH,
        Purpose::Client => rfc5280::ID_KP_CLIENT_AUTH,
    };
    if purposes.contains(&oid) || purposes.contains(&rfc5280::ANY_EXTENDED_KEY_USAGE) {
        return Ok(());
    }
    Err(ChainRejection::WrongPurpose { which: which.to_owned(), needed, came: view.purposes_text() })
}

fn check_is_ca(view: &ParsedCertificate, which: &str) -> Result<(), ChainRejection> {
    let actual = match &view.basic {
        Some(basic) if basic.ca => return Ok(()),
        Some(_) => "CA:false",
        None => "no basic constraints",
    };
    Err(BrokenRule::new(which, "basic constraints", "RFC 5280 6.1.4 (k)", "CA:true", actual))
}

fn check_key_cert_sign(view: &ParsedCertificate, which: &str) -> Result<(), ChainRejection> {
    check_is_ca(view, which)?;
    if view.key_usage.as_ref().is_some_and(|usage| !usage.key_cert_sign()) {
        let (rule, source) = ("key usage", "RFC 5280 6.1.4 (n)");
        return Err(BrokenRule::new(which, rule, source, "keyCertSign", "key usage without it"));
    }
    Ok(())
}

/// Checks the path length constraint. Self-issued certificates do not count (RFC 5280 6.1.4 l, m).
pub(super) fn check_path_len(
    view: &ParsedCertificate,
    which: &str,
    below: &[&ParsedCertificate],
) -> Result<(), ChainRejection> {
    let below = below.iter().filter(|view| !view.is_self_issued()).count();
    match view.cert.path_len {
        Some(allowed) if below > usize::from(allowed) => {
            let expected = format!("at most {allowed} CA certificates below");
            let (rule, source) = ("path length", "RFC 5280 4.2.1.9");
            Err(BrokenRule::new(which, rule, source, expected, &below.to_string()))
        }
        _ => Ok(()),
    }
}

/// Checks the path against the given revocation lists (RFC 5280 6.3).
fn check_revocation(path: &[&ParsedCertificate], rules: &Rules<'_>) -> Result<(), ChainRejection> {
    if rules.crls.is_empty() {
        return Ok(());
    }
    for (index, pair) in path.windows(2).enumerate() {
        let [below, above] = pair else { continue };
        let covered = check_unlisted(below, above, rules)?;
        if index == 0 && !covered {
            if rules.crls.iter().any(|crl| crl.names(&above.cert)) {
                return Err(ChainRejection::Crl {
                    issuer: above.display_name(),
                    error: CrlError::OtherScope,
                });
            }
            return Err(ChainRejection::NoCrl { which: below.display_name(), issuer: above.display_name() });
        }
    }
    Ok(())
}

/// Checks `below` against the lists of its issuer. Returns false if none is complete for it.
pub(super) fn check_unlisted(
    below: &ParsedCertificate,
    above: &ParsedCertificate,
    rules: &Rules<'_>,
) -> Result<bool, ChainRejection> {
    let mut covered = false;
    for crl in rules.crls.iter().filter(|crl| crl.names(&above.cert)) {
        let covers = crl.scope.covers(&below.cert);
        if !covers && crl.entry(&below.cert.serial).is_none() {
            continue;
        }
        covered |= covers;
        let bad = |error| ChainRejection::Crl { issuer: above.display_name(), error };
        crl.check_signed_by(&above.cert).map_err(bad)?;
        crl.check_current(rules.at).map_err(bad)?;
        if crl.number.is_none() {
            return Err(bad(CrlError::NoNumber));
        }
        if let Some(entry) = crl.entry(&below.cert.serial) {
            let which = below.display_name();
            let serial = entry.serial;
            let at = entry.at;
            let reason = entry.reason;
            return Err(ChainRejection::Revoked { which, serial, at, reason });
        }
    }
    Ok(covered)
}
