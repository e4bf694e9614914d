//! Certification path validation (RFC 5280 6): from a certificate to a trusted root, for certificates of any
//! CA.
//!
//! Files and the peers of [`crate::verify`] are checked by the same rules. Two validators must agree: this
//! module, which explains each rejection and knows the profile of clusters, and webpki. If webpki does not
//! implement a rule (see `webpki_check`), this module alone decides.
//!
//! | rules | file |
//! |---|---|
//! | RFC 4158: the paths that are tried | `chain/path.rs` |
//! | RFC 5280 6.1: each step of path validation | `chain/validation.rs` |
//! | RFC 5280 4.2.1.10: name constraints | `chain/name_constraints.rs` |
//! | RFC 5280 7.1: comparison of directory names | `chain/directory_names.rs` |
//! | RFC 5280 4.2.1.4 and others: policies | `chain/policies.rs` |
//! | RFC 9525: the required names | `chain/server_names.rs` |
//! | what common verifiers need of another CA's certificate for a cluster's root | `chain/signed_root.rs` |
//! | RFC 5280 4: rules for issuers, which cause remarks | `chain/conformance.rs` |
//! | RFC 5280 4.2 and 5.2, CA/Browser Forum: remarks, and rejections on request | `chain/lint.rs` |

use crate::base::time::UnixTime;
use crate::key::Signer;
use crate::x509::cert::Certificate;

mod conformance;
mod directory_names;
mod error;
mod lint;
mod name_constraints;
mod parsed_certificate;
mod path;
mod policies;
mod query;
mod server_names;
mod signed_root;
pub(crate) mod validation;
pub(crate) mod webpki_check;

pub use error::{BrokenRule, ChainRejection};
pub use lint::is_crl_url;
pub use query::{CERTIFICATES_MAX, CHAIN_MAX, ChainQuery, INTERMEDIATES_PER_PATH_MAX, NAMES_MAX, Purpose};
pub use signed_root::{SignedRoot, check_signed_root, signed_root_flaws, suits_svids};

pub(crate) use name_constraints::check_name_constraints;
pub(crate) use parsed_certificate::ParsedCertificate;
pub(crate) use path::{ROOTS_BY_KEY_MAX, Search};
pub(crate) use query::{Rules, Standard};

/// A valid chain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VerifiedChain {
    /// The certificates, leaf first, root last.
    pub path: Vec<Certificate>,
    /// The end of the validity that all of them share.
    pub not_after: UnixTime,
}

/// A chain that a TLS peer may present.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct AcceptedChain {
    /// The valid chain.
    pub chain: VerifiedChain,
    /// The first rule for issuers (RFC 5280 4, 5) that the chain breaks, or the fact that a server's certificate
    /// has no names. Verifiers may ignore these rules, but some do not.
    pub remark: Option<ChainRejection>,
}

/// Validates `leaf` as a TLS handshake does: by RFC 5280 6.1, and by all conditions of `query`.
///
/// # Errors
/// The first broken rule on the longest path that was found, with the expected and the actual value.
pub fn accept_chain(leaf: &[u8], query: &ChainQuery<'_>) -> Result<AcceptedChain, ChainRejection> {
    validate_by_standard(leaf, query, Standard::Verifiers)
}

/// Validates `leaf` by RFC 5280 6.1, and by the main rules for issuers (section 4). It is meant for CAs,
/// whose certificates every verifier should accept. The rules for TLS peers, for example that a peer is not a
/// CA, are not applied.
///
/// # Errors
/// The first broken rule on the longest path that was found, with the expected and the actual value.
pub fn verify_chain(leaf: &[u8], query: &ChainQuery<'_>) -> Result<VerifiedChain, ChainRejection> {
    validate_by_standard(leaf, query, Standard::Issuers).map(|accepted| accepted.chain)
}

/// Validates `leaf` as [`accept_chain`] does, and by all rules for public CAs: RFC 5280 4 and 5.2, and the
/// Baseline Requirements (7.1.2) of the CA/Browser Forum for TLS certificates. TLS clients enforce few of these.
/// The rules that suit no private CA apply only if a certificate has a policy of the CA/Browser Forum.
///
/// # Errors
/// The first broken rule on the longest path that was found, with the expected and the actual value.
pub fn verify_public_chain(leaf: &[u8], query: &ChainQuery<'_>) -> Result<VerifiedChain, ChainRejection> {
    validate_by_standard(leaf, query, Standard::PublicIssuers).map(|accepted| accepted.chain)
}

fn validate_by_standard(
    leaf: &[u8],
    query: &ChainQuery<'_>,
    standard: Standard,
) -> Result<AcceptedChain, ChainRejection> {
    let actual = query.roots.len() + query.intermediates.len();
    if actual > CERTIFICATES_MAX {
        return Err(ChainRejection::TooMany { came: actual, max: CERTIFICATES_MAX });
    }
    if query.names.len() > NAMES_MAX {
        return Err(ChainRejection::TooMany { came: query.names.len(), max: NAMES_MAX });
    }
    let rules = Rules {
        purpose: query.purpose,
        at: query.at,
        root_at: query.at,
        crls: query.crls,
        max_depth: query.max_depth,
        in_cluster: false,
        standard,
    };
    let leaf = ParsedCertificate::read(leaf).map_err(|error| error.of("the certificate".to_owned()))?;
    validation::check_leaf(&leaf, &rules)?;
    let mut search = Search::with_intermediates(query.intermediates.iter().copied(), rules);
    query.roots.iter().for_each(|root| search.trust(root));
    let path = search.find(&leaf)?;
    server_names::check_names(&leaf, query.names)?;
    let remark = server_names::check_has_names(&leaf, query.purpose)
        .and_then(|()| conformance::check_path(&path, &rules))
        .and_then(|()| lint::rfc5280(&path, query.crls))
        .err();
    let path: Vec<Certificate> = path.iter().map(|view| view.cert.clone()).collect();
    let not_after = path.iter().map(|certificate| certificate.not_after).min().unwrap_or(leaf.cert.not_after);
    Ok(AcceptedChain { chain: VerifiedChain { path, not_after }, remark })
}

/// Returns the trusted CAs above `anchor`, its issuer first. `named` returns the trusted certificates with a subject.
///
/// A path ends at its first trusted certificate. If that is an intermediate whose issuer is trusted too, as in a chain
/// file, the revocations of the CAs above still count.
pub fn issuers_above(anchor: &Certificate, named: impl Fn(&[u8]) -> Vec<Certificate>) -> Vec<Certificate> {
    let mut above: Vec<Certificate> = Vec::new();
    while above.len() < INTERMEDIATES_PER_PATH_MAX {
        let top = above.last().unwrap_or(anchor);
        // A root that is trusted as such does not depend on its cross-certificates.
        let is_root = |ca: &Certificate| ca.public_key == top.public_key && ca.names_issuer(ca);
        if is_root(top) || named(&top.subject_der).iter().any(is_root) {
            break;
        }
        let signs = |ca: &Certificate| {
            ca.is_ca
                && ca != anchor
                && !above.contains(ca)
                && top.names_issuer(ca)
                && top.verify_signed_by(ca)
        };
        let Some(issuer) = named(&top.issuer_der).into_iter().find(signs) else { break };
        above.push(issuer);
    }
    above
}

/// Checks that a certificate can be a trusted root, regardless of its validity. In a set of roots, the others
/// stay usable.
///
/// # Errors
/// The reason with the certificate's name, for example that its key type is not supported.
pub fn check_root(der: &[u8]) -> Result<(), ChainRejection> {
    match ParsedCertificate::read(der) {
        Ok(root) => validation::check_root_extensions(&root, &root.display_name()),
        Err(error) => {
            let unnamed = || error.clone().of("a trusted root".to_owned());
            Err(path::subject_and_rejection(der, error.clone())
                .map_or_else(unnamed, |(_, rejection)| rejection))
        }
    }
}

/// Checks that a file's certificates are not in reverse order. A chain begins with its leaf, and each issuer
/// follows the certificate that it signed (RFC 8446 4.4.2).
///
/// # Errors
/// [`ChainRejection::Reversed`] if the first certificate is a CA's, and a leaf follows that it issued,
/// directly or through another CA. Any other order may be intended.
pub fn check_order(chain: &[&[u8]]) -> Result<(), ChainRejection> {
    let Some((first, others)) = chain.split_first() else { return Ok(()) };
    let Some(first) = Certificate::from_der(first).ok().filter(|first| first.is_ca) else { return Ok(()) };
    let others: Vec<Certificate> = others.iter().filter_map(|der| Certificate::from_der(der).ok()).collect();
    let leads_to_first = |leaf: &Certificate| {
        let mut issuer = &leaf.issuer_der;
        for _ in chain {
            if *issuer == first.subject_der {
                return true;
            }
            let Some(above) = others.iter().find(|ca| ca.is_ca && ca.subject_der == *issuer) else { break };
            issuer = &above.issuer_der;
        }
        false
    };
    match others.iter().find(|leaf| !leaf.is_ca && leads_to_first(leaf)) {
        None => Ok(()),
        Some(leaf) => {
            let first = first.subject.clone();
            let leaf = leaf.subject.clone();
            Err(ChainRejection::Reversed { first, leaf })
        }
    }
}

/// Checks a key and its chain before a server or client loads them: the key belongs to the first certificate,
/// and the chain leads to one of `roots` at `now`.
///
/// # Errors
/// [`ChainRejection::WrongKey`], and the errors of [`verify_chain`].
pub fn validate(
    chain: &[Certificate],
    key: &dyn Signer,
    roots: &[Certificate],
    now: UnixTime,
) -> Result<VerifiedChain, ChainRejection> {
    let (leaf, intermediates) = chain.split_first().ok_or(ChainRejection::Empty)?;
    if leaf.public_key != *key.public_key() {
        let expected = leaf.key_hash();
        let actual = key.public_key().hash();
        return Err(ChainRejection::WrongKey { expected, came: actual });
    }
    let roots: Vec<&[u8]> = roots.iter().map(|root| root.der.as_slice()).collect();
    let intermediates: Vec<&[u8]> = intermediates.iter().map(|above| above.der.as_slice()).collect();
    let query = ChainQuery { intermediates: &intermediates, ..ChainQuery::at(now, &roots) };
    verify_chain(&leaf.der, &query)
}
