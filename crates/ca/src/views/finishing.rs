//! Decides which certificates keep a root rotation from finishing: those below the previous root that may be in use.

use std::collections::{BTreeMap, BTreeSet};

use certus_pki::{CertId, SpiffeId, UnixTime};
use certus_subjects::apps::{self, ServiceCert, ServiceHolder};
use certus_subjects::nodes::Holder;
use certus_subjects::roots::{self, FOLLOWED_ROOTS};
use certus_subjects::store::{StoreError, View};

use super::standing::{Acceptance, Standings};

/// What the connected workers report about the certificates of their applications and workloads.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// The certificates that each worker's applications have or still serve.
    pub reported: BTreeMap<SpiffeId, BTreeSet<CertId>>,
    /// The workers with an application that lacks the signing root.
    pub without_root: BTreeSet<SpiffeId>,
}

impl Usage {
    fn may_be_in_use(&self, one: &Outdated, has_followed: bool) -> bool {
        let cert = &one.cert;
        let is_program = matches!(cert.holder, ServiceHolder::Program { .. });
        let is_newest = cert.replaced_by.is_none();
        let Some(worker) = cert.holder.parent() else {
            // A person needs time to install a successor, and then revokes the previous certificate.
            return is_newest || matches!(cert.holder, ServiceHolder::Manual { .. });
        };
        match self.reported.get(worker) {
            Some(in_use) => in_use.contains(&cert.cert),
            None if has_followed => false,
            // The worker may have disconnected before its application loaded the successor.
            None => is_newest || is_program,
        }
    }
}

/// A valid certificate that chains only to the previous root.
struct Outdated {
    cert: ServiceCert,
    /// True if the log says that the applications of the certificate's worker no longer need the previous root.
    has_followed: bool,
}

/// Returns the valid certificates that may be in use and that chain only to the previous root. A rotation does not finish
/// by itself while there are any.
pub fn finish_waits_for(view: &dyn View, usage: &Usage, now: UnixTime) -> Result<Vec<Holder>, StoreError> {
    let in_use = outdated(view, now)?
        .into_iter()
        .filter(|candidate| usage.may_be_in_use(candidate, candidate.has_followed));
    let nodes = Standings::read(view, now)?.nodes_below_former_root()?;
    Ok(in_use.map(|candidate| Holder::Service(candidate.cert)).chain(nodes).collect())
}

/// Returns the connected workers whose applications no longer need the previous root, unless the log says so already.
pub(super) fn new_followers(
    view: &dyn View,
    usage: &Usage,
    now: UnixTime,
) -> Result<Vec<SpiffeId>, StoreError> {
    let mut follows = BTreeMap::new();
    for one in outdated(view, now)?.iter().filter(|candidate| !candidate.has_followed) {
        if let Some(worker) = one.cert.holder.parent().filter(|worker| usage.reported.contains_key(worker)) {
            *follows.entry(worker.clone()).or_insert(!usage.without_root.contains(worker)) &=
                !usage.may_be_in_use(one, false);
        }
    }
    Ok(follows.into_iter().filter_map(|(worker, follows)| follows.then_some(worker)).collect())
}

fn outdated(view: &dyn View, now: UnixTime) -> Result<Vec<Outdated>, StoreError> {
    let standings = Standings::read(view, now)?;
    let signing = roots::signing_root(view)?.map(|root| root.key_id());
    let mut found = Vec::new();
    for cert in apps::each_live_service_cert(view, now)? {
        let cert = cert?;
        let chain = standings.chain_of(&cert)?;
        // A manager replaces the certificate of its port by itself.
        if chain.needs_former_root
            && chain.acceptance == Acceptance::Accepted
            && !matches!(cert.holder, ServiceHolder::Manager(_))
        {
            let row = cert.holder.parent().map(|worker| FOLLOWED_ROOTS.at(worker));
            let followed = row.map(|row| row.get(view)).transpose()?.flatten();
            found.push(Outdated {
                cert,
                has_followed: followed.is_some_and(|root| Some(root.root_id) == signing),
            });
        }
    }
    found.sort_by_key(|one| one.cert.not_after);
    Ok(found)
}
