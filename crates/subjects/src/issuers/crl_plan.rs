//! Plans the CRLs of a CA: their numbers, dates and entries. Decision 0017 has the reasons.
//!
//! A CA signs two CRLs at a time, with the same entries. nginx rejects every client once a CRL in its file has expired,
//! so files get the long-lived CRL. Windows caches a fetched CRL until it expires, so distribution points get the
//! short-lived one.

use certus_pki::defaults::{BACKDATE, MANUAL_LIFETIME_MAX};
use certus_pki::{Crl, CrlPlan, Lifetime, RevokedCert, UnixTime};

use super::ListingCa;
use crate::cluster::ClusterState;
use crate::limits::PLAN_TOLERANCE;

/// The two CRLs that a CA signs together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListPlans {
    /// The CRL for the URL in certificates.
    pub short: CrlPlan,
    /// The CRL for files. It outlives every certificate that the CA signs before its next CRL, and has the higher CRL
    /// number.
    pub long: CrlPlan,
}

/// The interval at which CRLs are re-signed, even if nothing was revoked.
const SIGNED_EVERY: Lifetime = Lifetime::from_days(1);

/// The lifetime of the CRL at a distribution point. Covers a manager's outage over a weekend.
const SHORT_LIFETIME: Lifetime = Lifetime::from_days(3);

/// The short-lived CRL is not served in its last hour, because clocks differ and proxies cache it.
const SHORT_MARGIN: Lifetime = Lifetime::from_hours(1);

/// Plans the CRLs of `ca` at `now`. `previous` is the CRL number of its last long-lived CRL.
pub fn plan_lists(ca: &ListingCa, cluster: &ClusterState, previous: Option<u64>, now: UnixTime) -> ListPlans {
    let long_until = match ca.is_root {
        false => now.plus(longest_lifetime(ca, cluster)).plus(SIGNED_EVERY).plus(SIGNED_EVERY),
        // The root's key may go offline, or be replaced.
        true => ca.certificate.not_after.max(now),
    };
    let previous = previous.max(ca.adopted_after);
    // RFC 5280 5.2.3: CRL numbers only grow. Using the time ensures that even if a restore has lost the last number.
    let number = u64::try_from(now.secs()).unwrap_or(0).max(previous.map_or(0, |previous| previous + 1));
    // Java accepts a certificate until its revocation date, which is in the future if the clocks were ahead.
    let not_from_future = |entry: &RevokedCert| match entry.at > now.plus(PLAN_TOLERANCE) {
        true => RevokedCert { at: now, ..*entry },
        false => *entry,
    };
    let short = CrlPlan {
        number,
        previous,
        this_update: now.minus(BACKDATE),
        next_update: long_until.min(now.plus(SHORT_LIFETIME)),
        revoked: ca.revoked.iter().map(not_from_future).collect(),
    };
    let long =
        CrlPlan { number: number + 1, previous: Some(number), next_update: long_until, ..short.clone() };
    ListPlans { short, long }
}

/// Returns true if `ca` must replace its long-lived CRL `last`: the CRL lacks a revocation, is a day old, is dated in the
/// future, or would not outlive the certificates of the next day.
pub fn list_is_due(ca: &ListingCa, cluster: &ClusterState, last: &Crl, now: UnixTime) -> bool {
    let is_old = last.this_update.plus(BACKDATE).plus(SIGNED_EVERY) <= now;
    let needed = now.plus(longest_lifetime(ca, cluster)).plus(SIGNED_EVERY);
    let ends_early = !ca.is_root && last.next_update.is_none_or(|end| end < needed);
    is_old || now < last.this_update || ends_early || unlisted(ca, last).next().is_some()
}

/// Returns the upper bound on the lifetime of the certificates of `ca`.
fn longest_lifetime(ca: &ListingCa, cluster: &ClusterState) -> Lifetime {
    let of_nodes = cluster.longest_lifetime();
    if ca.signed_until.is_some() { of_nodes.max(MANUAL_LIFETIME_MAX) } else { of_nodes }
}

/// Returns the revocations of `ca` that `list` lacks.
pub fn unlisted<'a>(ca: &'a ListingCa, list: &'a Crl) -> impl Iterator<Item = &'a RevokedCert> {
    ca.revoked.iter().filter(|revoked| list.entry(&revoked.serial).is_none())
}

/// Returns true if a short-lived CRL may still be served at `now`.
pub fn short_list_is_usable(short: &Crl, now: UnixTime) -> bool {
    short.next_update.is_some_and(|end| now.plus(SHORT_MARGIN) < end)
}
