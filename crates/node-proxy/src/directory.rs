//! The replicas of the services that this node calls, as the managers last listed them.
//!
//! Only a hint: a replica proves its membership in each handshake. One that a new list lacks is kept until it has stopped
//! working, because its manager may have just started, or may not hear it.

use std::collections::BTreeMap;
use std::sync::Arc;

use certus_pki::ServiceName;
use certus_pki::defaults::REPLICAS_MAX;
use certus_wire::v1;
use parking_lot::Mutex;
use tokio::sync::watch;

/// The replicas of one service; `None` before the first list.
pub(crate) type Listing = Option<Vec<v1::Replica>>;

/// The lists by service. Clones are the same.
#[derive(Clone, Default)]
pub struct Directory(pub Arc<Mutex<BTreeMap<String, watch::Sender<Listing>>>>);

impl Directory {
    /// Returns the current list of `service`, and its changes.
    pub(crate) fn subscribe(&self, service: &ServiceName) -> watch::Receiver<Listing> {
        let mut lists = self.0.lock();
        lists.retain(|_, list| !list.is_closed());
        lists.entry(service.to_string()).or_default().subscribe()
    }

    /// Puts a new list in force. Returns true if it has a replica that was not known.
    pub fn update(&self, list: v1::ReplicaList) -> bool {
        let lists = self.0.lock();
        let Some(listing) = lists.get(&list.service) else { return false };
        let mut has_new = false;
        listing.send_modify(|listing| {
            let known = listing.take().unwrap_or_default();
            has_new = list.replicas.iter().any(|new| !known.iter().any(|old| old.is_same(new)));
            *listing = Some(merged(known, list.replicas));
        });
        has_new
    }

    /// Drops the replicas of `service` at `address` that no manager lists.
    pub(crate) fn forget(&self, service: &ServiceName, address: &str) {
        let stays = |replica: &v1::Replica| replica.left_at.is_none() || replica.address != address;
        if let Some(listing) = self.0.lock().get(service.as_str()) {
            listing.send_modify(|listing| listing.iter_mut().for_each(|replicas| replicas.retain(stays)));
        }
    }

    /// Returns the lists for the next start. By then the health of a replica means nothing.
    pub fn to_store(&self) -> v1::ReplicaLists {
        let without_health = |replica: &v1::Replica| v1::Replica { down: None, ..replica.clone() };
        let lists = self.0.lock();
        let lists = lists.iter().filter_map(|(service, listing)| {
            let replicas = listing.borrow().as_ref()?.iter().map(without_health).collect();
            Some(v1::ReplicaList { service: service.clone(), replicas })
        });
        v1::ReplicaLists { lists: lists.collect() }
    }
}

/// Returns the `listed` replicas, and then the other `known` ones. One that was drained has left as planned.
fn merged(known: Vec<v1::Replica>, mut listed: Vec<v1::Replica>) -> Vec<v1::Replica> {
    let is_replaced = |old: &v1::Replica| listed.iter().any(|new| new.is_same(old));
    let unlisted = known.into_iter().filter(|old| !old.is_drained() && !is_replaced(old));
    let unlisted = Vec::from_iter(unlisted.map(|old| v1::Replica { left_at: Some(0), ..old }));
    listed.extend(unlisted);
    listed.truncate(REPLICAS_MAX);
    listed
}

#[cfg(test)]
mod tests {
    use certus_pki::error_code;

    use super::*;

    /// `a` is listed, `a?` is not, and `a-` is drained.
    fn replicas(text: &str) -> Vec<v1::Replica> {
        let drained = v1::Explanation { code: error_code::DRAINED.number().into(), ..Default::default() };
        let replica = |word: &str| v1::Replica {
            node: word[..1].to_owned(),
            left_at: word.ends_with('?').then_some(0),
            down: word.ends_with('-').then(|| drained.clone()),
            ..Default::default()
        };
        text.split_whitespace().map(replica).collect()
    }

    #[test]
    fn a_list_removes_only_the_replicas_that_have_left_as_planned() {
        for (known, listed, expected) in [
            ("", "a b", "a b"),
            ("a b", "", "a? b?"),
            ("a? b?", "b c", "b c a?"),
            ("a- b", "b", "b"),
            ("a b", "a- b", "a- b"),
        ] {
            assert_eq!(merged(replicas(known), replicas(listed)), replicas(expected), "{known}, {listed}");
        }
    }
}
