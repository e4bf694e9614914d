//! Checks that nodes stay together while the root is replaced: each accepts every other, whichever of the last
//! changes either of them knows.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};

use certus_ca::store::{StoreError, View};
use certus_ca::{CertFilter, Deltas};
use certus_pki::{Bundle, Purpose, Role, Sha256, UnixTime, verify_peer};

use crate::sim::{Broken, Invariant};

/// A node can be away during this many rotations.
const ROTATIONS_AWAY: usize = 3;
/// More than the records of a run, so that one page is enough.
const PAGE: usize = 1_000;

/// The bundles that nodes may have.
#[derive(Default)]
pub(crate) struct KnownBundles(Mutex<Known>);

#[derive(Default)]
struct Known {
    /// The number of roots by then, and the bundle.
    bundles: Vec<(usize, Bundle)>,
    /// The number of compromised roots that the last check saw replaced.
    thefts: usize,
    later_leaves: u64,
}

/// A node's certificate with that of its issuer, as the node received them.
struct Chain {
    certificates: [Vec<u8>; 2],
    issuer: Sha256,
    issued_at: UnixTime,
}

impl KnownBundles {
    /// If the roots changed between two states, checks the new bundle with the earlier ones. `after_theft` has
    /// the roots that replaced a compromised one.
    pub(crate) fn check(
        &self,
        before: &dyn View,
        after: &dyn View,
        after_theft: &BTreeSet<Sha256>,
    ) -> Result<(), Broken> {
        let epoch = certus_ca::epoch(before).map_err(unreadable)?;
        // Read first, because this runs after every command.
        if epoch == certus_ca::epoch(after).map_err(unreadable)? || rotation(before)? == rotation(after)? {
            return Ok(());
        }
        let Some(former) = certus_ca::bundle(before).map_err(unreadable)? else { return Ok(()) };
        let at = certus_ca::cluster_state(after)
            .map_err(unreadable)?
            .map_or_else(UnixTime::default, |c| c.last_at);
        // Setting the time back changes no root. A root from the future is then replaced as if it were stolen.
        if certus_ca::cluster_state(before).map_err(unreadable)?.is_some_and(|cluster| at < cluster.last_at) {
            return Ok(());
        }
        let newest = follow(former.clone(), after)?;
        let chains = chains(after, at)?;
        let former_roots = root_keys(before)?;
        let roots = root_keys(after)?;
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        // The last check may have been that of another manager, or before a crash, and have missed a theft.
        let thefts = |roots: &BTreeSet<Sha256>| roots.intersection(after_theft).count();
        if std::mem::replace(&mut known.thefts, thefts(&roots)) != thefts(&former_roots) {
            known.bundles.clear();
        }
        // A crash may have lost changes that no node has received.
        known.bundles.retain(|(_, bundle)| bundle.epoch() < epoch);
        // The former one has the same roots, and knows more issuers.
        known.bundles.pop_if(|(_, last)| last.trusted_roots() == former.trusted_roots());
        known.bundles.push((former_roots.len(), former));
        if roots.difference(&former_roots).any(|root| after_theft.contains(root)) {
            // Nothing leads from a compromised root, so nodes that were away reject the others until they are back.
            let stays_away = known.bundles.iter().find(|(_, away)| !can_return(away, &newest, at));
            if let Some((_, away)) = stays_away {
                let what =
                    format!("a node at {} does not take the root from a manager it knows", away.epoch());
                return Err((Invariant::Trust, what));
            }
            known.bundles.clear();
        }
        known.bundles.push((roots.len(), newest));
        known.bundles.retain(|(then, _)| then + ROTATIONS_AWAY >= roots.len());
        let bundles: Vec<&Bundle> = known.bundles.iter().map(|(_, bundle)| bundle).collect();
        stay_together(&bundles, &chains, at)?;
        let began_at = rotation(before)?.map(|rotation| rotation.began_at);
        let is_later = |chain: &&Chain| {
            chain.issuer != chains[0].issuer && began_at.is_some_and(|began_at| chain.issued_at > began_at)
        };
        known.later_leaves += chains.iter().filter(is_later).count() as u64;
        Ok(())
    }

    /// The number of checked leaves that an added issuer signed after the root had been replaced.
    pub(crate) fn later_leaves(&self) -> u64 {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).later_leaves
    }
}

/// The bundle of a connected node, which receives each change.
fn follow(mut bundle: Bundle, after: &dyn View) -> Result<Bundle, Broken> {
    match certus_ca::deltas_since(after, bundle.epoch(), usize::MAX).map_err(unreadable)? {
        Deltas::Changed(deltas) => {
            deltas.iter().for_each(|delta| bundle.apply(delta));
            Ok(bundle)
        }
        Deltas::UpToDate | Deltas::TooOld => {
            Ok(certus_ca::bundle(after).map_err(unreadable)?.unwrap_or(bundle))
        }
    }
}

/// The oldest valid leaf, which the first issuer signed, and the newest one of every issuer.
fn chains(state: &dyn View, at: UnixTime) -> Result<Vec<Chain>, Broken> {
    let certs = certus_ca::list_certs(state, &CertFilter::default(), None, PAGE).map_err(unreadable)?.items;
    let of_nodes = certs.iter().filter(|cert| cert.is_live(at) && cert.node.role != Role::Client);
    let issuers = certus_ca::node_issuers(state).map_err(unreadable)?;
    let newest = issuers.iter().filter(|issuer| issuer.active).filter_map(|issuer| {
        of_nodes.clone().filter(|cert| cert.cert.issuer == issuer.key_hash).max_by_key(|cert| cert.issued_at)
    });
    let chain = |cert: &certus_ca::CertRecord| {
        let issuer = issuers.iter().find(|issuer| issuer.key_hash == cert.cert.issuer)?;
        let certificates = [cert.der.clone(), issuer.der.clone()];
        Some(Chain { certificates, issuer: issuer.key_hash, issued_at: cert.issued_at })
    };
    Ok(of_nodes
        .clone()
        .min_by_key(|cert| cert.issued_at)
        .into_iter()
        .chain(newest)
        .filter_map(chain)
        .collect())
}

/// Checks that nodes with the last of these bundles, and those with any of them, accept each other, and that the
/// latter can follow to the last one.
fn stay_together(known: &[&Bundle], chains: &[Chain], at: UnixTime) -> Result<(), Broken> {
    let Some(newest) = known.last() else { return Ok(()) };
    for other in known {
        if !newest.trusted_roots().follow_from(other.roots(), at) {
            let what = format!("a node at {} cannot follow to {}", other.epoch(), newest.epoch());
            return Err((Invariant::Trust, what));
        }
        for (verifier, peer) in [(other, newest), (newest, other)] {
            // Nodes are told of an issuer before it signs.
            let both_know =
                |chain: &&Chain| [verifier, peer].iter().all(|node| node.has_issuer(&chain.issuer));
            for chain in chains.iter().filter(both_know) {
                let presented = peer.trusted_roots().chain_for(&chain.certificates);
                if let Err(why) = verify_peer(&presented, verifier, at, Purpose::Server) {
                    let verifier = verifier.epoch();
                    let peer = peer.epoch();
                    let issuer = chain.issuer.short();
                    let what =
                        format!("a node at {verifier} rejects one at {peer}, of issuer {issuer}: {why}");
                    return Err((Invariant::Trust, what));
                }
            }
        }
    }
    Ok(())
}

/// Returns true if a node that was away takes the newest roots from a manager whose issuer it knows.
fn can_return(away: &Bundle, newest: &Bundle, at: UnixTime) -> bool {
    let mut known = away.issuers().filter(|issuer| newest.has_issuer(&issuer.key_hash));
    known.any(|issuer| away.may_replace_roots(newest.trusted_roots(), Some(&issuer.key_hash), at))
}

fn root_keys(view: &dyn View) -> Result<BTreeSet<Sha256>, Broken> {
    Ok(certus_ca::all_roots(view).map_err(unreadable)?.into_iter().map(|root| root.key_hash).collect())
}

fn rotation(view: &dyn View) -> Result<Option<certus_ca::RootRotation>, Broken> {
    certus_ca::root_rotation(view).map_err(unreadable)
}

fn unreadable(error: StoreError) -> Broken {
    (Invariant::Alive, error.to_string())
}
