//! Endpoints that a reload can replace.

use certus_pki::Lifetime;

/// A listener or peer. When another takes its place, its open connections are checked by the new policy.
pub(crate) trait Replaceable: Send + Sync + 'static {
    /// Returns how long its connections may take to end.
    fn drain(&self) -> Lifetime;

    /// Adopts the policy of `next`. Returns how many connections that cuts.
    fn adopt_policy(&self, next: &Self) -> usize;

    /// Adopts the credentials of `next`. Returns true if they differ from the former credentials.
    fn adopt_credentials(&self, next: &Self) -> bool;

    /// Verifies the peers of all connections by its credentials. Returns how many connections that cuts.
    fn recheck_connections(&self) -> usize;
}
