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
    fn may_be_in_use(&self, cert: &ServiceCert, has_followed: bool) -> bool {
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

/// Returns the valid certificates that may be in use and that chain only to the previous root: those of applications by
/// expiry, then those of nodes. A rotation does not finish by itself while there are any.
pub fn finish_waits_for(view: &dyn View, usage: &Usage, now: UnixTime) -> Result<Vec<Holder>, StoreError> {
    let mut all = each_waited_for(view, usage, now)?.collect::<Result<Vec<_>, _>>()?;
    all.sort_by_key(|holder| match holder {
        Holder::Service(cert) => cert.not_after,
        _ => UnixTime::from_secs(i64::MAX),
    });
    Ok(all)
}

/// Reads the same certificates one by one, in no particular order.
pub(super) fn each_waited_for(
    view: &dyn View,
    usage: &Usage,
    now: UnixTime,
) -> Result<impl Iterator<Item = Result<Holder, StoreError>>, StoreError> {
    let (standings, followers) = (Standings::read(view, now)?, Followers::read(view)?);
    let nodes = standings.nodes_below_former_root()?;
    let if_waited_for = move |cert: ServiceCert| {
        let has_followed = || cert.holder.parent().map_or(Ok(false), |worker| followers.has(worker));
        let waits = is_outdated(&standings, &cert)? && usage.may_be_in_use(&cert, has_followed()?);
        Ok(waits.then_some(Holder::Service(cert)))
    };
    let certs = apps::each_live_service_cert(view, now)?;
    Ok(certs
        .filter_map(move |cert| cert.and_then(&if_waited_for).transpose())
        .chain(nodes.into_iter().map(Ok)))
}

/// Returns the connected workers whose applications no longer need the previous root, unless the log says so already.
pub(super) fn new_followers(
    view: &dyn View,
    usage: &Usage,
    now: UnixTime,
) -> Result<Vec<SpiffeId>, StoreError> {
    let (standings, followers) = (Standings::read(view, now)?, Followers::read(view)?);
    let mut new = Vec::new();
    for worker in usage.reported.keys().filter(|worker| !usage.without_root.contains(worker)) {
        if followers.has(worker)? {
            continue;
        }
        let mut outdated = Vec::new();
        for cert in apps::dependents(view, worker, now)? {
            outdated.extend(is_outdated(&standings, &cert)?.then_some(cert));
        }
        if !outdated.is_empty() && !outdated.iter().any(|cert| usage.may_be_in_use(cert, false)) {
            new.push(worker.clone());
        }
    }
    Ok(new)
}

/// Returns true if a valid certificate chains only to the previous root. A manager replaces that of its port by itself.
fn is_outdated(standings: &Standings<'_>, cert: &ServiceCert) -> Result<bool, StoreError> {
    let chain = standings.chain_of(cert)?;
    Ok(chain.needs_former_root
        && chain.acceptance == Acceptance::Accepted
        && !matches!(cert.holder, ServiceHolder::Manager(_)))
}

/// The workers whose applications no longer need the previous root, as the log says.
struct Followers<'a> {
    view: &'a dyn View,
    signing: Option<Vec<u8>>,
}

impl<'a> Followers<'a> {
    fn read(view: &'a dyn View) -> Result<Followers<'a>, StoreError> {
        Ok(Followers { view, signing: roots::signing_root(view)?.map(|root| root.key_id()) })
    }

    fn has(&self, worker: &SpiffeId) -> Result<bool, StoreError> {
        Ok(FOLLOWED_ROOTS.at(worker).get(self.view)?.is_some_and(|root| Some(root.root_id) == self.signing))
    }
}
