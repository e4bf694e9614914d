//! Verification of peers. Every handshake, full or resumed, ends with this one function (I11).
//!
//! The rules of [`crate::chain`] apply to peers as to files. This module adds what holds only for peers: the
//! issuer is one of the cluster's, the certificate is not revoked, and it has the identity of a node or
//! of a workload.

use std::sync::Arc;

use rustls_pki_types::CertificateDer;
use webpki::{ALL_VERIFICATION_ALGS, EndEntityCert};

use crate::base::diagnostic::Explain;
use crate::base::hash::Sha256;
use crate::base::time::{Lifetime, UnixTime};
use crate::chain::webpki_check::{AnyPurpose, to_webpki_time};
use crate::chain::{
    ChainRejection, ParsedCertificate, ROOTS_BY_KEY_MAX, Rules, Search, Standard, check_name_constraints,
    issuers_above, validation,
};
use crate::names::name::SpiffeId;
use crate::trust::bundle::{Bundle, Root};
use crate::x509::cert::Certificate;
use crate::x509::revocation::CertId;

mod adopted;
mod names;
mod peer;
mod self_signed;

pub use crate::chain::{CHAIN_MAX, Purpose};
pub use crate::trust::lists::{OnOutdated, RevocationLists};
pub use crate::trust::rejection::Rejection;
pub use names::{OtherNames, VerifiedPeer};
pub use peer::Peer;
pub use self_signed::accept_self_signed;

/// The issuers that are accepted below a trusted root.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Issuers {
    /// Only those in the bundle.
    Known,
    /// Any issuer below a trusted root that the bundle does not list as distrusted. Only for calls to
    /// managers: a node that was offline while an issuer was added learns of it from a manager, whose
    /// certificate may be of that issuer (I13).
    AnyBelowRoot,
    /// Any issuer below a trusted root, even a distrusted one. Only for connections that managers accept:
    /// they compare every client's certificate with the replicated state, so that a node with a certificate
    /// of a distrusted issuer can renew.
    IncludingDistrusted,
}

impl Issuers {}

/// Verifies the chain of a peer, which begins with the leaf, against the current bundle.
///
/// # Errors
/// A [`Rejection`] with the expected and the actual value.
pub fn verify_peer<C: AsRef<[u8]>>(
    chain: &[C],
    bundle: &Bundle,
    now: UnixTime,
    purpose: Purpose,
) -> Result<Peer, Rejection> {
    PeerQuery::new(bundle, now, purpose).verify(chain)
}

/// The parameters for verifying a peer.
#[derive(Clone, Copy, Debug)]
pub struct PeerQuery<'a> {
    /// The trust bundle.
    pub bundle: &'a Bundle,
    /// The current time.
    pub now: UnixTime,
    /// The peer's side of the connection.
    pub purpose: Purpose,
    /// The accepted issuers.
    pub issuers: Issuers,
    /// The period after its expiry in which a leaf is still accepted.
    pub grace: Option<Lifetime>,
}

impl<'a> PeerQuery<'a> {
    /// Returns a query that accepts only issuers in the bundle, and no expired leaf.
    pub const fn new(bundle: &'a Bundle, now: UnixTime, purpose: Purpose) -> PeerQuery<'a> {
        PeerQuery { bundle, now, purpose, issuers: Issuers::Known, grace: None }
    }

    /// Verifies the chain of a peer, which begins with the leaf.
    ///
    /// # Errors
    /// A [`Rejection`] with the expected and the actual value.
    pub fn verify<C: AsRef<[u8]>>(&self, chain: &[C]) -> Result<Peer, Rejection> {
        self.verify_names(chain).map(|verified| Arc::unwrap_or_clone(verified.peer))
    }

    /// Verifies the chain, and returns all names of the peer's certificate, which policies compare.
    ///
    /// # Errors
    /// A [`Rejection`] with the expected and the actual value.
    pub fn verify_names<C: AsRef<[u8]>>(&self, chain: &[C]) -> Result<VerifiedPeer, Rejection> {
        match self.verify_below_roots(chain) {
            // Managers accept nodes only, and nodes call managers only.
            Err(unknown @ Rejection::UnknownAuthority { .. }) if self.issuers == Issuers::Known => {
                adopted::verify(self, chain).unwrap_or(Err(unknown))
            }
            verdict => verdict,
        }
    }

    fn verify_below_roots<C: AsRef<[u8]>>(&self, chain: &[C]) -> Result<VerifiedPeer, Rejection> {
        let PeerQuery { bundle, now, purpose, .. } = *self;
        let (leaf_der, rest) = chain.split_first().ok_or(Rejection::NoCertificate)?;
        if chain.len() > CHAIN_MAX {
            return Err(Rejection::ChainTooLong { came: chain.len() });
        }
        let view = ParsedCertificate::read(leaf_der.as_ref())
            .map_err(|bad| Rejection::Certificate(bad.into_error()))?;
        let leaf = &view.cert;
        // First those of the bundle, so that the path leads to the newest root.
        let known = bundle.trusted_roots().issuers_named(&leaf.issuer_der);
        let above: Vec<&[u8]> = known.chain(rest.iter().map(AsRef::as_ref)).collect();
        let ends = leaf.not_after.plus(self.grace.unwrap_or(Lifetime::from_secs(0)));
        let expired = now > leaf.not_after && now <= ends;
        // For an expired leaf, the path is validated at the time of its expiry, and the root at the current
        // time.
        let at = if expired { leaf.not_after } else { now };
        check_validity("the certificate", leaf.not_before, leaf.not_after, at)?;
        let rules = Rules {
            purpose: Some(purpose),
            at,
            root_at: now,
            crls: &[],
            max_depth: None,
            in_cluster: bundle.cluster().is_some(),
            standard: Standard::Verifiers,
        };
        let is_leaf = |root: &&Root| root.der() == leaf.der;
        let may_be_pinned = bundle.cluster().is_none() && leaf.is_self_signed_peer();
        let pinned = if may_be_pinned { bundle.roots().iter().find(is_leaf) } else { None };
        let path = match pinned {
            // An expired self-signed certificate gets no grace period, like any root.
            Some(root) => {
                self_signed::check(&view, Some(purpose), now).map(|()| Path::new(&[], root, bundle))
            }
            None => validation::check_leaf(&view, &rules).and_then(|()| {
                webpki_path(&view, &above, bundle, &rules)
                    .map_or_else(|| searched_path(&view, &above, bundle, rules), Ok)
            }),
        };
        let path = path
            .or_else(|rejection| match self.issuers {
                Issuers::IncludingDistrusted => distrusted_path(&view, rest, bundle, &rules).ok_or(rejection),
                _ => Err(rejection),
            })
            .map_err(|rejection| peer_rejection(rejection, leaf, rest, bundle))?;
        let cert = CertId { issuer: path.issuer, serial: leaf.serial };
        let barred = match self.issuers {
            Issuers::Known => !bundle.has_issuer(&path.issuer),
            Issuers::AnyBelowRoot => bundle.has_distrusted(&path.issuer),
            Issuers::IncludingDistrusted => false,
        };
        if barred {
            return Err(Rejection::IssuerNotActive { issuer: path.issuer });
        }
        if let Some(revoked) = bundle.revocation(&cert).or_else(|| bundle.revoked_ancestor(&cert.serial)) {
            return Err(Rejection::Revoked {
                serial: revoked.cert.serial,
                at: revoked.at,
                reason: revoked.reason,
            });
        }
        if let Some(lists) = bundle.lists().filter(|_| pinned.is_none()) {
            lists.check(leaf, &path.cas, now)?;
        }
        // Managers accept nodes only, and nodes call managers only.
        let workload = bundle
            .cluster()
            .filter(|_| self.issuers == Issuers::Known)
            .and_then(|cluster| leaf.workload(cluster));
        let identity = if workload.is_some() { None } else { identity_of(leaf, bundle)? };
        // Issuers that outlive the leaf count until its expiry. An earlier expiry ends the path.
        let issuers_end = if path.issuers_end < leaf.not_after { path.issuers_end } else { ends };
        let names = OtherNames::of(view.names.as_deref().unwrap_or_default(), identity.as_ref());
        // In its cluster, only its identity names a node.
        let names = if bundle.cluster().is_none() { names.with_common_name(leaf) } else { names };
        let names = names.with_workload_of(bundle.cluster().filter(|_| workload.is_some()));
        let peer = Peer {
            identity,
            subject: workload
                .map_or_else(|| leaf.common_name().to_owned(), |name| format!("workload/{name}")),
            cert,
            key_hash: leaf.key_hash(),
            key_type: leaf.public_key.key_type(),
            fingerprint: leaf.fingerprint(),
            not_after: leaf.not_after,
            root: path.root,
            chain_not_after: ends.min(issuers_end).min(path.root_end),
            expired,
            sans: if pinned.is_some() { self_signed::names(&view) } else { view.cert.sans },
        };
        Ok(VerifiedPeer { peer: Arc::new(peer), names })
    }
}

/// Returns the identity of a leaf. It is required in a cluster, and optional elsewhere.
fn identity_of(leaf: &Certificate, bundle: &Bundle) -> Result<Option<SpiffeId>, Rejection> {
    let Some(cluster) = bundle.cluster() else { return Ok(leaf.identity().ok()) };
    let identity = leaf.identity().map_err(Rejection::NoIdentity)?;
    if identity.cluster != *cluster {
        return Err(Rejection::WrongCluster { came: identity, expected: cluster.clone() });
    }
    Ok(Some(identity))
}

/// The properties of a verified path.
struct Path {
    issuer: Sha256,
    /// The earliest expiry of the CA certificates between leaf and root.
    issuers_end: UnixTime,
    root_end: UnixTime,
    /// The SHA-256 of the root certificate.
    root: Sha256,
    /// The CA certificates up to the root, and the trusted ones above it, if the bundle has revocation lists.
    cas: Vec<Certificate>,
}

impl Path {
    fn new(intermediates: &[&ParsedCertificate], root: &Root, bundle: &Bundle) -> Path {
        let named = |name: &[u8]| {
            let roots = bundle.roots().iter().filter(|root| root.subject_der() == name);
            roots.filter_map(|root| Certificate::from_der(root.der()).ok()).collect()
        };
        let cas = || {
            let anchor = Certificate::from_der(root.der()).ok();
            let above = anchor.as_ref().map(|anchor| issuers_above(anchor, named)).unwrap_or_default();
            intermediates.iter().map(|ca| ca.cert.clone()).chain(anchor).chain(above)
        };
        Path {
            cas: if bundle.lists().is_some() { cas().collect() } else { Vec::new() },
            issuer: intermediates.first().map_or_else(|| root.key_hash(), |issuer| issuer.cert.key_hash()),
            issuers_end: intermediates
                .iter()
                .map(|ca| ca.cert.not_after)
                .fold(root.not_after(), UnixTime::min),
            root_end: root.not_after(),
            root: root.fingerprint(),
        }
    }
}

/// Returns the path of webpki if it also fulfils our rules. If either rejects it, [`searched_path`] decides.
/// Each signature is verified once, which is most of the cost of a handshake.
fn webpki_path(
    leaf: &ParsedCertificate,
    above: &[&[u8]],
    bundle: &Bundle,
    rules: &Rules<'_>,
) -> Option<Path> {
    let der = CertificateDer::from(leaf.cert.der.as_slice());
    let end_entity = EndEntityCert::try_from(&der).ok()?;
    let above: Vec<CertificateDer<'_>> = above.iter().map(|der| CertificateDer::from(*der)).collect();
    // Expired roots are left out, because webpki ignores the validity of anchors. The extensions of a root
    // were checked when it was parsed.
    let serves = |root: &&Root| root.valid_at(rules.root_at) && (rules.in_cluster || root.is_sound());
    let live: Vec<&Root> = bundle.roots().iter().filter(serves).collect();
    let anchors: Vec<_> = live.iter().map(|root| root.anchor()).collect();
    let algorithms = ALL_VERIFICATION_ALGS;
    let at = to_webpki_time(rules.at);
    let path = end_entity.verify_for_usage(algorithms, &anchors, &above, at, AnyPurpose, None, None).ok()?;
    // Not by key: a renewed root certificate has the same key and another expiry.
    let index = anchors.iter().position(|known| std::ptr::eq(known, path.anchor()))?;
    let intermediates: Result<Vec<ParsedCertificate>, _> =
        path.intermediate_certificates().map(|above| ParsedCertificate::read(&above.der())).collect();
    let intermediates = intermediates.ok()?;
    let intermediates: Vec<&ParsedCertificate> = intermediates.iter().collect();
    let constrains = anchors[index].name_constraints.is_some();
    let root = if constrains { Some(ParsedCertificate::read(live[index].der()).ok()?) } else { None };
    let whole: Vec<&ParsedCertificate> =
        std::iter::once(leaf).chain(intermediates.iter().copied()).chain(&root).collect();
    validation::check_below_root(&whole[..=intermediates.len()], rules).ok()?;
    check_name_constraints(&whole).ok()?;
    Some(Path::new(&intermediates, live[index], bundle))
}

/// Returns the path of a leaf whose issuer was distrusted before the root was replaced: the new root never
/// signed that issuer. The bundle still has its key.
fn distrusted_path<C: AsRef<[u8]>>(
    leaf: &ParsedCertificate,
    rest: &[C],
    bundle: &Bundle,
    rules: &Rules<'_>,
) -> Option<Path> {
    let issuers = rest.iter().filter_map(|der| Root::from_der(der.as_ref()).ok());
    let issuer = issuers.into_iter().find(|ca| bundle.has_distrusted(&ca.key_hash()))?;
    let below = Bundle::new(bundle.cluster()?.clone(), bundle.epoch(), vec![issuer], [], []);
    webpki_path(leaf, &[], &below, rules)
}

/// Returns the path that the path builder of [`crate::chain`] finds, or the reason why there is none.
fn searched_path(
    leaf: &ParsedCertificate,
    above: &[&[u8]],
    bundle: &Bundle,
    rules: Rules<'_>,
) -> Result<Path, ChainRejection> {
    let mut search = Search::with_intermediates(above.iter().copied(), rules);
    for root in bundle.roots() {
        // A bundle may contain all public roots. Only with a few of them, keys are compared too.
        if bundle.roots().len() <= ROOTS_BY_KEY_MAX
            || leaf.cert.issuer_der == root.subject_der()
            || search.names_issuer(root.subject_der())
        {
            search.trust(root.der());
        }
    }
    let path = search.find(leaf)?;
    let [_, intermediates @ .., last] = &path[..] else { return Err(ChainRejection::Empty) };
    let root = bundle.roots().iter().find(|root| root.der() == last.cert.der);
    root.map(|root| Path::new(intermediates, root, bundle)).ok_or(ChainRejection::Empty)
}

fn check_validity(what: &'static str, from: UnixTime, to: UnixTime, now: UnixTime) -> Result<(), Rejection> {
    if now < from {
        Err(Rejection::NotYetValid { what, now, not_before: from })
    } else if now > to {
        Err(Rejection::Expired { what, now, not_after: to })
    } else {
        Ok(())
    }
}

/// Converts the rejection of a chain into that of a peer.
fn peer_rejection<C: AsRef<[u8]>>(
    rejection: ChainRejection,
    leaf: &Certificate,
    rest: &[C],
    bundle: &Bundle,
) -> Rejection {
    let part =
        |which: &str| if validation::is_root(which) { "the root" } else { "an intermediate CA in the chain" };
    // Such a certificate is often a CA's by mistake, and before version 3 it has no extensions.
    let is_untrusted_self_signed = leaf.is_self_signed_peer()
        && rest.is_empty()
        && bundle.roots().iter().all(|root| root.der() != leaf.der);
    let rejection = match rejection {
        _ if is_untrusted_self_signed && (leaf.is_ca || leaf.version() < 3) => {
            ChainRejection::UnknownAuthority {
                which: String::new(),
                issuer: String::new(),
                roots: Vec::new(),
            }
        }
        other => other,
    };
    match rejection {
        ChainRejection::UnknownAuthority { .. } => {
            let above: Vec<Certificate> =
                rest.iter().filter_map(|der| Certificate::from_der(der.as_ref()).ok()).collect();
            let top = top_of(leaf, &above);
            Rejection::UnknownAuthority {
                came: top.issuer.clone(),
                key: signs_itself(top).then(|| top.key_hash()),
                expected: bundle.roots().iter().map(Root::key_hash).collect(),
            }
        }
        ChainRejection::BadSignature { .. } => Rejection::BadSignature,
        ChainRejection::Expired { which, now, not_after } => {
            Rejection::Expired { what: part(&which), now, not_after }
        }
        ChainRejection::NotYetValid { which, now, not_before } => {
            Rejection::NotYetValid { what: part(&which), now, not_before }
        }
        ChainRejection::WrongPurpose { needed, .. } => Rejection::WrongPurpose { needed },
        ChainRejection::NotALeaf { is_ca, .. } => Rejection::NotALeaf { is_ca },
        ChainRejection::Certificate { error, .. } => Rejection::Certificate(error),
        other => Rejection::Path { why: other.explain().to_string() },
    }
}

/// Returns the last certificate of a chain by names and key identifiers. The order does not count, because
/// further certificates may be appended.
fn top_of<'a>(leaf: &'a Certificate, above: &'a [Certificate]) -> &'a Certificate {
    let mut top = leaf;
    for _ in above {
        match above.iter().find(|ca| top.names_issuer(ca)) {
            Some(next) if !signs_itself(top) => top = next,
            _ => break,
        }
    }
    top
}

/// Returns true if a CA certificate is its own issuer. The name alone is not enough: a new root that the former
/// root of the same name signed has the former root's key as its authority key identifier.
fn signs_itself(ca: &Certificate) -> bool {
    ca.issuer_der == ca.subject_der && (ca.authority_key_id.is_none() || ca.names_issuer(ca))
}
