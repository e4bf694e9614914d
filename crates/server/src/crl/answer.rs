//! Answers who asks for revocation lists: other managers, nodes, and `certus cluster crl`.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use certus_ca::ListingCa;
use certus_wire::v1;

use super::{RevocationLists, SignedList};
use crate::state::replicated_state::StateError;

/// A list that is being signed takes less than a second to arrive.
const SETTLED_WITHIN: Duration = Duration::from_secs(2);
/// The longest time for which an answer waits.
const WAIT_MAX: Duration = Duration::from_secs(60);

/// The present lists.
pub(crate) struct CurrentLists {
    /// Those of the CAs that are trusted now.
    pub(crate) lists: Vec<Arc<SignedList>>,
    /// The CAs whose list is missing or lacks a revocation.
    pub(crate) incomplete: Vec<ListingCa>,
}

impl CurrentLists {
    /// Whether the root's list exists. Without it, programs that check the whole chain accept nobody.
    pub(crate) fn has_roots(&self) -> bool {
        let has = |ca: &ListingCa| self.lists.iter().any(|list| list.ca == ca.key_hash);
        self.incomplete.iter().filter(|ca| ca.manager.is_none()).all(has)
    }
}

impl RevocationLists {
    /// The lists of all CAs that are trusted now.
    pub(crate) fn current(&self) -> Result<CurrentLists, StateError> {
        let now = self.managers.state.now();
        let cas = self.managers.state.scan(|view| certus_ca::listing_cas(view, now))?;
        let lists = cas.iter().filter_map(|ca| self.get(&ca.key_hash)).collect();
        let is_incomplete = |ca: &ListingCa| self.get(&ca.key_hash).is_none_or(|list| !list.is_complete(ca));
        Ok(CurrentLists { lists, incomplete: cas.into_iter().filter(is_incomplete).collect() })
    }

    /// The same, after a short wait for lists that are being signed.
    pub(crate) async fn settled(&self) -> Result<CurrentLists, StateError> {
        let mut changes = self.changes.subscribe();
        let settled = async {
            while !self.current()?.incomplete.is_empty() {
                let _ = changes.changed().await;
            }
            Ok::<(), StateError>(())
        };
        match tokio::time::timeout(SETTLED_WITHIN, settled).await {
            Ok(Err(error)) => Err(error),
            _ => self.current(),
        }
    }

    /// Answers the call `Cluster/RevocationLists`.
    pub(crate) async fn answer(
        &self,
        request: &v1::RevocationListsRequest,
        is_manager: bool,
    ) -> Result<v1::RevocationListSet, StateError> {
        let have: HashMap<&[u8], u64> = request.have.iter().map(|list| (&list.ca[..], list.number)).collect();
        let is_newer = |list: &Arc<SignedList>| {
            have.get(&list.ca.as_bytes()[..]).is_none_or(|number| *number < list.number)
        };
        let current = if request.wait_secs == 0 {
            self.settled().await?
        } else {
            let wait = Duration::from_secs(request.wait_secs.into()).min(WAIT_MAX);
            let mut changes = self.changes.subscribe();
            let newer = async {
                while !self.lists.lock().values().any(is_newer) && changes.changed().await.is_ok() {}
            };
            let _ = tokio::time::timeout(wait, newer).await;
            self.current()?
        };
        let lists = current.lists.iter().filter(|list| is_newer(list)).map(|list| v1::RevocationList {
            ca: list.ca.as_bytes().to_vec(),
            number: list.number,
            der: list.crl.der.clone(),
        });
        let incomplete = current.incomplete.iter().map(|ca| v1::IncompleteRevocationList {
            ca: ca.key_hash.as_bytes().to_vec(),
            manager: ca.manager.as_ref().map(ToString::to_string).unwrap_or_default(),
            missing: self.get(&ca.key_hash).is_none(),
        });
        let wants = is_manager && !request.ocsp_key.is_empty();
        let ocsp_certificates = if wants { self.certify_responder(&request.ocsp_key) } else { Vec::new() };
        Ok(v1::RevocationListSet {
            lists: lists.collect(),
            incomplete: incomplete.collect(),
            ocsp_certificates,
        })
    }
}
