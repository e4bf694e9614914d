//! Finds the running listener or peer that a new specification replaces.

use std::sync::Arc;

use crate::spec::{ListenerSpec, PeerSpec, Transport};

/// The closeness of a running listener or peer to a specification; the best match comes last.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Match {
    /// The same address under another name.
    Address,
    /// The same name and address.
    Name,
    /// No difference.
    Equal,
}

impl Match {
    /// Compares listeners, which are identified by their address.
    pub(crate) fn of_listener(known: &ListenerSpec, spec: &ListenerSpec) -> Option<Match> {
        let is_udp = |spec: &ListenerSpec| spec.transport == Transport::Quic;
        let same_address = known.address == spec.address && is_udp(known) == is_udp(spec);
        Match::of(same_address, known.name == spec.name, &spec.address, known == spec)
    }

    /// Compares peers, which are identified by their local port. A link has none, and is identified by its
    /// name.
    pub(crate) fn of_peer(known: &PeerSpec, spec: &PeerSpec) -> Option<Match> {
        let same_name = known.name == spec.name;
        let (same_address, address) = match &spec.listen {
            Some(listen) => (known.listen.as_ref() == Some(listen), listen.as_str()),
            None => (known.listen.is_none() && same_name, ""),
        };
        Match::of(same_address, same_name, address, known == spec)
    }

    fn of(same_address: bool, same_name: bool, address: &str, equal: bool) -> Option<Match> {
        match (same_address, same_name) {
            (false, _) => None,
            (true, true) => Some(if equal { Match::Equal } else { Match::Name }),
            // Port 0 is a different port each time.
            (true, false) => (!address.ends_with(":0")).then_some(Match::Address),
        }
    }
}

/// Returns the index of the best match among `running`, without the indices in `used`.
pub(crate) fn best_match<E>(
    running: impl Iterator<Item = Arc<E>>,
    used: &[usize],
    compare: impl Fn(&E) -> Option<Match>,
) -> Option<(usize, Match)> {
    let free = running.enumerate().filter(|(index, _)| !used.contains(index));
    let matches = free.filter_map(|(index, known)| Some((index, compare(&known)?)));
    matches.max_by_key(|(_, found)| *found)
}
