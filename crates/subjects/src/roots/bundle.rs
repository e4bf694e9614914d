//! Assembles the trust bundle.

use certus_pki::{Bundle, IssuerRef, Root, UnixTime};

use super::{adopted_ca, broken_root, current_roots};
use crate::cluster;
use crate::issuers::{self, IssuerRecord, unrecorded_distrusted};
use crate::nodes::revocations_from;
use crate::store::{StoreError, View};

/// Returns the current trust bundle; `None` before the cluster is initialised. Revocations of expired
/// certificates are omitted, and so are expired CA certificates that lead to the roots.
pub fn bundle(view: &dyn View) -> Result<Option<Bundle>, StoreError> {
    bundle_at(view, UnixTime::NO_END)
}

/// Like [`bundle`], but keeps what has not expired at `now`: the cluster's time may be ahead.
pub fn bundle_at(view: &dyn View, now: UnixTime) -> Result<Option<Bundle>, StoreError> {
    let Some(mut cluster) = cluster::cluster_state(view)? else { return Ok(None) };
    cluster.last_at = cluster.last_at.min(now);
    let trusted = current_roots(view, cluster.last_at)?.without_expired(cluster.last_at);
    let (active, inactive): (Vec<_>, Vec<_>) =
        issuers::node_issuers(view)?.into_iter().partition(|issuer| issuer.active);
    let reference =
        |issuer: IssuerRecord| IssuerRef { key_hash: issuer.key_hash, not_after: issuer.not_after };
    let distrusted = inactive.into_iter().filter(|issuer| issuer.not_after >= cluster.last_at).map(reference);
    let distrusted = distrusted.chain(unrecorded_distrusted(view, cluster.last_at)?);
    let active = active.into_iter().map(reference);
    let revoked = revocations_from(view, &cluster, cluster.last_at)?;
    let bundle = Bundle::new(cluster.name, cluster.epoch, trusted.roots, active, revoked);
    let bundle = bundle.with_intermediates(trusted.intermediates).with_distrusted(distrusted);
    Ok(Some(match adopted_ca(view)? {
        Some(adopted) => bundle.with_adopted(vec![Root::from_der(&adopted.root_der).map_err(broken_root)?]),
        None => bundle,
    }))
}
