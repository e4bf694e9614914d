//! The roots of a bundle, and the CA certificates that lead to them after the root was replaced.
//!
//! A cluster replaces its root without issuing a leaf again. The new root signs the keys of the issuers, and
//! the former root signs the new one (a cross-certificate, RFC 5280 3.2). Every node presents both, so that
//! peers accept it by either root.

use crate::base::hash::Sha256;
use crate::base::time::UnixTime;
use crate::chain::CHAIN_MAX;
use crate::trust::root::Root;
use crate::x509::cert::Certificate;

/// The roots that are trusted, and certificates for building paths to them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TrustedRoots {
    /// A chain must lead to one of these.
    pub roots: Vec<Root>,
    /// Untrusted CA certificates for path building: issuers that the newest root signed, cross-certificates,
    /// and former roots. Empty until the root is replaced, or another CA signs it.
    pub intermediates: Vec<Certificate>,
}

impl TrustedRoots {
    /// Returns a copy without the CA certificates that expired before `now`. Some verifiers reject a chain with
    /// an expired certificate, even if they could do without it.
    #[must_use]
    pub fn without_expired(&self, now: UnixTime) -> TrustedRoots {
        let live = self.intermediates.iter().filter(|ca| now <= ca.not_after);
        TrustedRoots { roots: self.roots.clone(), intermediates: live.cloned().collect() }
    }

    /// Returns a copy without a company's certificates, so that chains lead to the former roots.
    #[must_use]
    pub fn without_company(&self) -> TrustedRoots {
        let own = self.intermediates.iter().filter(|ca| !self.is_of_company(ca));
        TrustedRoots { roots: self.roots.clone(), intermediates: own.cloned().collect() }
    }

    /// Returns the chain that a node presents: the leaf, its issuer as the newest root signed it, and the
    /// cross-certificates that lead to former roots. `chain` begins with the leaf and contains its issuer.
    pub fn chain_for(&self, chain: &[Vec<u8>]) -> Vec<Vec<u8>> {
        let Some((leaf_der, above)) = chain.split_first() else { return Vec::new() };
        // A node may still have a signature of its root that the cluster no longer presents.
        let is_signed_root = |der: &Vec<u8>| {
            Certificate::from_der(der).is_ok_and(|ca| {
                is_cross(&ca) && self.roots.iter().any(|root| root.key_hash() == ca.key_hash())
            })
        };
        if self.intermediates.is_empty() && !above.get(1).is_some_and(is_signed_root) {
            return chain.to_vec();
        }
        let Ok(leaf) = Certificate::from_der(leaf_der) else { return chain.to_vec() };
        let mut path: Vec<Certificate> = vec![leaf];
        while let Some(top) = path.last()
            && path.len() < CHAIN_MAX
        {
            let leads_on = |ca: &&Certificate| {
                top.names_issuer(ca) && !is_self_issued(ca) && path.iter().all(|seen| seen.der != ca.der)
            };
            let next = match self.intermediates.iter().find(leads_on) {
                Some(next) => next.clone(),
                // An issuer that was added after the root was replaced.
                None if path.len() == 1 => match above.iter().find_map(|der| issuer_of(top, der)) {
                    Some(issuer) => issuer,
                    None => return chain.to_vec(),
                },
                None => break,
            };
            path.push(next);
        }
        path.into_iter().map(|certificate| certificate.der).collect()
    }

    /// Returns the chain of a node that was given `issued` and has presented `presented` under other roots.
    ///
    /// After a restore the roots can be older than before. The chain then goes back to what the restored managers know,
    /// because only that has revocation lists. If only a later root signed the issuer, the chain stays, or becomes `issued`
    /// again if it led to a company.
    pub fn chain_after(&self, issued: &[Vec<u8>], presented: &[Vec<u8>]) -> Vec<Vec<u8>> {
        let next = self.chain_for(issued);
        if (next == presented && next == issued) || self.reaches_root(&next) {
            return next;
        }
        [presented, issued].into_iter().find(|chain| self.reaches_root(chain)).map_or(next, <[_]>::to_vec)
    }

    /// Returns true if `chain` leads to the roots only through a root that a restore has lost, and so not to the company.
    pub fn misses_company(&self, chain: &[Vec<u8>]) -> bool {
        self.intermediates.iter().any(|ca| self.is_of_company(ca))
            && !self.reaches_root(&self.chain_for(chain))
    }

    /// Returns true if a CA in `chain` names one of the roots as its signer, or one that a planned rotation has replaced. It
    /// verifies no signature.
    pub fn know_signer_in(&self, chain: &[Vec<u8>]) -> bool {
        let former = self.intermediates.iter().filter(|ca| is_self_issued(ca));
        let former = former.filter_map(|ca| Root::from_der(&ca.der).ok());
        TrustedRoots { roots: self.roots.iter().cloned().chain(former).collect(), intermediates: Vec::new() }
            .reaches_root(chain)
    }

    /// Only the cluster's own roots and cross-certificates have its URI: an answer with it is refused.
    fn is_of_company(&self, ca: &Certificate) -> bool {
        let is_own = |uri: &String| self.roots.iter().any(|root| root.uris().contains(uri));
        ca.path_len != Some(0) && !ca.uris.iter().any(is_own)
    }

    fn reaches_root(&self, chain: &[Vec<u8>]) -> bool {
        let mut signers =
            chain.iter().skip(1).filter_map(|der| Certificate::from_der(der).ok()?.authority_key_id);
        signers.any(|signer| self.roots.iter().any(|root| signer == root.key_id()))
    }

    /// Returns the issuers with this name, DER. A verifier needs them for peers that still present an issuer
    /// that a former root signed.
    pub(crate) fn issuers_named<'a>(&'a self, name_der: &'a [u8]) -> impl Iterator<Item = &'a [u8]> {
        self.intermediates.iter().filter(move |ca| ca.subject_der == name_der).map(|ca| ca.der.as_slice())
    }

    /// Returns what a manager presents in addition to its chain at `now`: the roots, and former ones, for nodes
    /// whose token pins one of them; and what leads from its issuer to compromised roots, for nodes that were
    /// offline.
    pub fn for_joiners<'a>(&'a self, leaf: &'a Certificate, now: UnixTime) -> impl Iterator<Item = &'a [u8]> {
        let live = self.intermediates.iter().filter(move |ca| now <= ca.not_after);
        // A company's CAs would take the places of the cluster's in the chain.
        let others =
            live.filter(|ca| (ca.path_len.is_none() && !self.is_of_company(ca)) || leaf.names_issuer(ca));
        self.roots.iter().map(Root::der).chain(others.map(|ca| ca.der.as_slice()))
    }

    /// Returns the cross-certificates that lead from `root` to earlier ones, in this order.
    pub fn crosses_above(&self, root: &Root) -> Vec<&Certificate> {
        let mut left: Vec<&Certificate> = self.intermediates.iter().filter(|ca| is_cross(ca)).collect();
        let mut top = root.subject_der();
        let mut above = Vec::new();
        while let Some(index) = left.iter().position(|cross| cross.subject_der == top) {
            let cross = left.remove(index);
            top = &cross.issuer_der;
            above.push(cross);
        }
        above
    }

    /// Returns true if a node that trusts `known` may trust these roots instead: each is known, or
    /// cross-certificates lead from it to a known one.
    pub fn follow_from(&self, known: &[Root], now: UnixTime) -> bool {
        !self.roots.is_empty()
            && self.roots.iter().all(|root| known.contains(root) || self.is_certified(root, known, now))
    }

    /// Returns true if a node with these roots trusts each of `older`, or did so until a planned rotation replaced it.
    /// The intermediates contain such a root, but none that was replaced because its key was stolen.
    pub fn have_replaced(&self, older: &[Root]) -> bool {
        let is_former =
            |root: &Root| self.intermediates.iter().any(|ca| is_self_issued(ca) && ca.der == root.der());
        !older.is_empty() && older.iter().all(|root| self.roots.contains(root) || is_former(root))
    }

    /// Returns true if one of `roots` is no longer trusted here, but signed one of the intermediates. Such a root is
    /// older than the trusted ones. One that a planned rotation has replaced does not count: a restore may bring it back.
    pub(crate) fn have_abandoned(&self, roots: &[Root]) -> bool {
        let others = roots.iter().filter(|root| !self.have_replaced(std::slice::from_ref(root)));
        let mut others = others.filter_map(|root| Certificate::from_der(root.der()).ok());
        others.any(|root| {
            self.intermediates
                .iter()
                .any(|ca| ca.issuer_der == root.subject_der && ca.verify_signed_by(&root))
        })
    }

    /// Returns true if one of the roots signed the issuer with this key.
    pub(crate) fn have_signed(&self, issuer: &Sha256) -> bool {
        let roots: Vec<Certificate> =
            self.roots.iter().filter_map(|root| Certificate::from_der(root.der()).ok()).collect();
        let of_key = self.intermediates.iter().filter(|ca| ca.key_hash() == *issuer);
        of_key.into_iter().any(|ca| roots.iter().any(|root| ca.verify_signed_by(root)))
    }

    /// Returns true if a known root signed `root`, directly or through others. Only CAs without a path length
    /// constraint count, because an issuer of leaves must not make a root.
    fn is_certified(&self, root: &Root, known: &[Root], now: UnixTime) -> bool {
        let signs_cas = |ca: &&Certificate| {
            ca.is_ca && ca.path_len.is_none() && ca.not_before <= now && now <= ca.not_after
        };
        let known: Vec<Certificate> = known
            .iter()
            .filter(|root| root.valid_at(now))
            .filter_map(|root| Certificate::from_der(root.der()).ok())
            .collect();
        let cross = || self.intermediates.iter().filter(signs_cas).filter(|ca| !is_self_issued(ca));
        let is_signed = |below: &Certificate, ca: &Certificate| {
            ca.subject_der == below.issuer_der && below.verify_signed_by(ca)
        };
        // A root can have several signers. Each certificate is visited once, because signatures can form a circle.
        let (mut reached, mut left): (Vec<_>, Vec<_>) =
            cross().partition(|ca| ca.subject_der == root.subject_der() && ca.key_hash() == root.key_hash());
        while let Some(below) = reached.pop() {
            if known.iter().any(|root| is_signed(below, root)) {
                return true;
            }
            reached.extend(left.extract_if(.., |ca| is_signed(below, ca)));
        }
        false
    }
}

/// Returns true for a root that another root signed. Issuers of leaves have the path length 0.
fn is_cross(ca: &Certificate) -> bool {
    ca.path_len != Some(0) && !is_self_issued(ca)
}

fn is_self_issued(ca: &Certificate) -> bool {
    ca.issuer_der == ca.subject_der
}

fn issuer_of(leaf: &Certificate, der: &[u8]) -> Option<Certificate> {
    Certificate::from_der(der).ok().filter(|ca| leaf.names_issuer(ca))
}

#[cfg(test)]
mod tests;
