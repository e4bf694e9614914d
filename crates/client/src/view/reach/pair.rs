//! Matches the peer entries of a caller with the listeners of a server.

use certus_pki::{Allow, Caller, UnixTime, error_code};

use super::attempts::failed_at;
use super::endpoint::{Endpoint, Expects};
use super::party::Party;

pub(super) struct Pair<'a> {
    pub(super) caller: Party<'a>,
    pub(super) server: Party<'a>,
    pub(super) now: UnixTime,
}

impl Pair<'_> {
    /// Returns the peer entries of the caller that may lead to the server.
    pub(super) fn entries_for_server(&self) -> Vec<&Endpoint<'_>> {
        let mut entries =
            Vec::from_iter(self.caller.entries.iter().filter(|entry| self.is_for_server(entry)));
        // Several servers may have one name. An entry that fits no listener is then meant for another.
        if entries.iter().any(|entry| self.fits(entry)) {
            entries.retain(|entry| {
                self.fits(entry)
                    || !matches!(entry.expects, Expects::Name | Expects::Service)
                    || entry.address.is_empty()
            });
        }
        entries
    }

    /// Returns true if `entry` dials a listener of the server, or has reached one.
    fn fits(&self, entry: &Endpoint<'_>) -> bool {
        self.server.listeners.iter().any(|listener| entry.is_at(listener))
            || self
                .caller
                .links(true)
                .any(|link| link.name == entry.name && link.peer == self.server.identity)
    }

    /// Returns the server that `entry` has reached by its name, if it has never reached this one.
    pub(super) fn met_instead(&self, entry: &Endpoint<'_>) -> Option<&str> {
        let met =
            || self.caller.links(true).filter(|link| link.name == entry.name && link.peer != entry.peer);
        let is_other = entry.expects == Expects::Name && met().all(|link| link.peer != self.server.identity);
        let is_direct = self.server.listeners.iter().any(|listener| entry.is_direct(listener));
        met().next().filter(|_| is_other && !is_direct).map(|link| link.peer.as_str())
    }

    fn is_for_server(&self, entry: &Endpoint<'_>) -> bool {
        let Party { identity, listeners, .. } = &self.server;
        let is_at = |listener: &Endpoint<'_>| entry.is_at(listener);
        let is_named = |caller: Caller<'_>| {
            let name = entry.policy.server_name().cloned();
            name.is_some_and(|name| {
                certus_pki::AcceptPolicy::new(Allow::Anyone).named(name).check_caller(&caller).is_ok()
            })
        };
        match entry.expects {
            Expects::Identity => entry
                .peer
                .strip_suffix('*')
                .map_or(entry.peer == *identity, |start| identity.starts_with(start)),
            Expects::Service => {
                listeners.iter().any(|one| entry.calls(one)) || self.server.as_caller().is_some_and(is_named)
            }
            Expects::Agent => listeners.iter().any(is_at),
            Expects::Name => {
                let dialed = || self.caller.links(true).filter(|link| link.name == entry.name);
                let has_name = self.server.as_caller().is_some_and(is_named);
                // Whoever answers at that address lacks the name.
                let is_misnamed = dialed().any(|link| failed_at(link, error_code::WRONG_NAME).is_some());
                let is_left = |one: &Endpoint<'_>| {
                    self.server.links(false).any(|link| link.name == one.name && link.failing)
                };
                let has_met_other = dialed().any(|link| link.peer != entry.peer);
                dialed().any(|link| link.peer == *identity)
                    || has_name && (!is_misnamed && !has_met_other || listeners.iter().any(is_at))
                    || listeners.iter().any(|one| {
                        entry.is_direct(one)
                            || is_at(one) && (one.settings.own_certificate || is_misnamed && is_left(one))
                    })
            }
        }
    }

    /// Returns the listeners at the port that `entry` dials. If there is none, the port may be translated on the way.
    pub(super) fn listeners_for(&self, entry: Option<&Endpoint<'_>>) -> Vec<&Endpoint<'_>> {
        let all = || self.server.listeners.iter();
        let Some(entry) = entry else { return all().collect() };
        if all().any(|one| entry.calls(one)) {
            return all().filter(|one| entry.calls(one)).collect();
        }
        let has_port = |one: &&Endpoint<'_>| one.port() == entry.port();
        let speaks = |one: &&Endpoint<'_>| entry.speaks(one);
        // QUIC's ports are not those of TCP.
        let is_here = |one: &&Endpoint<'_>| {
            !entry.is_beside(one) && (one.transport == "quic") == (entry.transport == "quic")
        };
        let choices: [Vec<&Endpoint<'_>>; 5] = [
            all().filter(has_port).filter(is_here).collect(),
            all().filter(has_port).filter(speaks).collect(),
            all().filter(has_port).collect(),
            all().filter(speaks).collect(),
            all().collect(),
        ];
        choices.into_iter().find(|choice| !choice.is_empty()).unwrap_or_default()
    }
}
