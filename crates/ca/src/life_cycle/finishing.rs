//! Decides which certificates keep a root rotation from finishing: those below the former root that may be in use.

use std::collections::{BTreeMap, BTreeSet};

use certus_pki::{CertId, Lifetime, SpiffeId, UnixTime};

use super::standing::{Acceptance, Notice, Standings};
use crate::read::{self, Holder};
use crate::record::{ChainRoot, ServiceCert, ServiceHolder};
use crate::store::{StoreError, Table, View};
use crate::tables::{get, key};

/// How long a worker of an earlier version has to reload a program, or to report that it cannot: the default limit of
/// `then`, and a check.
pub const OLDER_RELOADS_WITHIN: Lifetime = Lifetime::from_secs(75);

/// What the connected workers say of the certificates of their programs and workloads.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// The certificates that each worker's programs have or still serve. `None` for a worker of an earlier version.
    pub reported: BTreeMap<SpiffeId, Option<BTreeSet<CertId>>>,
    /// The workers with a program that lacks the signing root.
    pub without_root: BTreeSet<SpiffeId>,
    /// The workers of an earlier version with a program whose reload or check fails.
    pub older_failing: BTreeSet<SpiffeId>,
    /// True if the log records which workers have followed. Without that, a renewal counts as installed.
    pub is_recorded: bool,
}

impl Usage {
    fn may_be_in_use(&self, one: &Outdated, has_followed: bool) -> bool {
        let cert = &one.cert;
        let is_program = matches!(cert.holder, ServiceHolder::Program { .. });
        let is_newest = cert.replaced_by.is_none();
        let Some(worker) = cert.holder.parent() else {
            // A person needs time to install a successor, and then revokes the former certificate.
            return is_newest || matches!(cert.holder, ServiceHolder::Manual { .. });
        };
        match self.reported.get(worker) {
            Some(Some(in_use)) => in_use.contains(&cert.cert),
            Some(None) => {
                is_newest || (is_program && (one.was_just_replaced || self.older_failing.contains(worker)))
            }
            None if has_followed => false,
            // The worker may have left before its program took the successor.
            None => is_newest || (self.is_recorded && is_program),
        }
    }
}

/// A valid certificate that leads to the former root only.
struct Outdated {
    cert: ServiceCert,
    /// True if the log says that its worker has followed to the signing root.
    has_followed: bool,
    was_just_replaced: bool,
}

/// Returns the valid certificates that may be in use and that lead to the former root only. A rotation does not finish
/// by itself while there are any.
pub fn finish_waits_for(view: &dyn View, usage: &Usage, now: UnixTime) -> Result<Vec<Holder>, StoreError> {
    let in_use = outdated(view, now)?.into_iter().filter(|one| usage.may_be_in_use(one, one.has_followed));
    let nodes = Standings::read(view, now)?.nodes_below_former_root()?;
    Ok(in_use.map(|one| Holder::Service(one.cert)).chain(nodes).collect())
}

/// Returns the connected workers whose programs no longer need the former root, unless the log says so already.
pub(super) fn new_followers(
    view: &dyn View,
    usage: &Usage,
    now: UnixTime,
) -> Result<Vec<SpiffeId>, StoreError> {
    let mut follows = BTreeMap::new();
    for one in outdated(view, now)?.iter().filter(|one| !one.has_followed) {
        if let Some(worker) = one.cert.holder.parent().filter(|worker| usage.reported.contains_key(worker)) {
            *follows.entry(worker.clone()).or_insert(!usage.without_root.contains(worker)) &=
                !usage.may_be_in_use(one, false);
        }
    }
    Ok(follows.into_iter().filter_map(|(worker, follows)| follows.then_some(worker)).collect())
}

fn outdated(view: &dyn View, now: UnixTime) -> Result<Vec<Outdated>, StoreError> {
    let standings = Standings::read(view, now)?;
    let signing = read::signing_root(view)?.map(|root| root.key_id());
    let mut found = Vec::new();
    for cert in read::live_service_certs(view, now)? {
        let standing = standings.of(&Holder::Service(cert.clone()))?;
        if standing.needs_former_root
            && standing.acceptance == Acceptance::Accepted
            && standing.notice != Notice::State
        {
            let row = cert.holder.parent().map(key::followed_root);
            let followed = row.map(|row| get::<ChainRoot>(view, Table::Meta, &row)).transpose()?.flatten();
            let successor = cert.replaced_by.map(|id| read::service_cert(view, &id)).transpose()?.flatten();
            found.push(Outdated {
                was_just_replaced: successor
                    .is_some_and(|next| now < next.issued_at.plus(OLDER_RELOADS_WITHIN)),
                cert,
                has_followed: followed.is_some_and(|root| Some(root.root_id) == signing),
            });
        }
    }
    Ok(found)
}
