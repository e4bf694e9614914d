//! The last closed connection of each caller and each dialed server, so that a preview also judges short connections.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use certus_pki::defaults::{RECENT_CALLER_TIME, RECENT_CALLERS_MAX};
use certus_pki::{AgentId, Purpose, UnixTime};

use super::{EndpointRules, Inner, Registry};
use crate::connections::connection::Connection;

/// The name of a listener or dialer, true for a listener, and the name and agent of its peer. A reload keeps the name.
type Key = (Arc<str>, bool, String, Option<AgentId>);

#[derive(Default)]
pub(super) struct RecentCallers {
    last: BTreeMap<Key, (Arc<Connection>, EndpointRules)>,
    /// The listeners and dialers that have ever had a connection.
    used: BTreeSet<Arc<str>>,
}

fn key(connection: &Connection) -> Key {
    (
        connection.name.clone(),
        connection.purpose == Purpose::Client,
        connection.peer_name(),
        connection.agent(),
    )
}

impl Registry {
    /// Remembers the peers of closed connections from now on.
    #[doc(hidden)]
    pub fn remember_callers(&self) {
        self.inner.lock().recent.get_or_insert_default();
    }

    /// Forgets the callers of the listener with this name.
    #[doc(hidden)]
    pub fn forget_callers(&self, listener: &str) {
        if let Some(recent) = &mut self.inner.lock().recent {
            recent.last.retain(|(name, is_listener, ..), _| !is_listener || **name != *listener);
        }
    }

    /// Returns true if a connection of the listener or dialer with this name has closed.
    #[doc(hidden)]
    pub fn was_used(&self, name: &str) -> bool {
        self.inner.lock().recent.as_ref().is_some_and(|recent| recent.used.contains(name))
    }

    /// Returns the last connection of each recent peer that has no open one with the same listener or dialer.
    pub(crate) fn recent_callers(&self, now: UnixTime) -> Vec<(Arc<Connection>, EndpointRules)> {
        let (mut recent, live) = {
            let inner = self.inner.lock();
            let recent = inner.recent.iter().flat_map(|recent| recent.last.values().cloned());
            (Vec::from_iter(recent), Vec::from_iter(inner.connections.values().cloned()))
        };
        let live = BTreeSet::from_iter(live.iter().filter(|one| one.is_listed()).map(|one| key(one)));
        recent.retain(|(one, _)| now <= one.since.plus(RECENT_CALLER_TIME) && !live.contains(&key(one)));
        recent
    }
}

impl Inner {
    /// Remembers the peer of a connection that has closed.
    pub(super) fn remember(&mut self, connection: &Connection) {
        let rules = self.rules_of(connection);
        let Some(RecentCallers { last: recent, used }) = &mut self.recent else { return };
        if connection.policy_exempt {
            return;
        }
        let key = key(connection);
        match recent.get(&key) {
            // A busy caller costs one copy a second.
            Some((known, _)) if known.since >= connection.since => return,
            None if recent.len() >= RECENT_CALLERS_MAX => {
                let mut order = Vec::from_iter(recent.values().map(|(one, _)| one.id));
                let median = *order.select_nth_unstable(RECENT_CALLERS_MAX / 2).1;
                recent.retain(|_, (one, _)| one.id >= median);
            }
            _ => {}
        }
        used.insert(connection.name.clone());
        recent.insert(key, (Arc::new(connection.without_resources()), rules));
    }
}
