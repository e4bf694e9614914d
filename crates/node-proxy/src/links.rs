//! Counts the connections and failures of each listener and peer entry with each other party, for the reports to the
//! managers.

pub mod calls;
pub mod lines;

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use certus_pki::defaults::REPORT_ROWS_MAX;
use certus_pki::{Diagnostic, UnixTime, error_code};
use certus_runtime::metrics::Side;
use certus_runtime::report::audit::ConnectionDetails;
use certus_wire::status::explanation_to_wire;
use certus_wire::traffic::{CODES_MAX, OTHERS, UNKNOWN_CALLER, add};
use certus_wire::v1;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

/// The most links of callers without an identity, so that a scan cannot displace the others.
const ANONYMOUS_MAX: usize = 32;
/// A link without any event for this many seconds is dropped: its pod or its configuration is probably gone.
const KEPT_SECS: i64 = 86_400;
/// In TLS 1.3, a dialer learns of its refusal one round trip after the handshake. No longer than the pause after a
/// report, so that the next one has the result.
const REFUSED_WITHIN: Duration = Duration::from_secs(1);

/// The side of a link (true for a peer entry), the name of its listener or peer entry, and the other party.
pub(crate) type LinkKey = (bool, String, String);

/// The links of one node.
#[derive(Default)]
pub(crate) struct Links {
    table: Mutex<Table>,
    /// True if nothing is counted.
    pub(crate) is_off: AtomicBool,
    /// Notified after each event.
    pub(crate) changed: Notify,
}

#[derive(Default)]
struct Table {
    rows: BTreeMap<LinkKey, Row>,
    /// The sums of displaced rows, of listeners and of peer entries.
    others: [Row; 2],
}

#[derive(Default)]
struct Row {
    /// Without its key, and without live connections.
    link: v1::Link,
    is_anonymous: bool,
    used_at: i64,
    /// The time of a dialer's first handshake since its last failure.
    redialed_at: Option<Instant>,
}

impl Links {
    /// Counts a connection or stream that is proxied.
    pub(crate) fn accepted(&self, side: Side, name: &str, peer: &str, now: UnixTime) {
        if self.is_off.load(Ordering::Relaxed) {
            return;
        }
        self.change(key(side, name, peer), false, now, |Row { link, redialed_at, .. }| {
            link.accepted += 1;
            link.last_at = now.secs();
            if side == Side::Server {
                link.failing = false;
            } else if link.failing {
                redialed_at.get_or_insert_with(Instant::now);
            }
        });
    }

    /// Ends the failures of a peer entry that dials by name, after it has reached a server: those under its `address`,
    /// and those of other servers that did not answer there.
    pub(crate) fn reached(&self, name: &str, address: &str) {
        let mut table = self.table.lock();
        let rows = table.rows.range_mut(key(Side::Client, name, "")..);
        for ((.., peer), row) in rows.take_while(|((_, own, _), _)| own == name) {
            let code = row.link.failures.first().and_then(|failure| Some(failure.why.as_ref()?.code));
            row.link.failing &= peer != address && code != Some(error_code::PEER_UNREACHABLE.number().into());
        }
    }

    /// Takes back [`Links::accepted`]: in TLS 1.3, a dialer learns of its refusal after the handshake.
    pub(crate) fn retract(&self, name: &str, peer: &str) {
        if let Some(row) = self.table.lock().rows.get_mut(&key(Side::Client, name, peer)) {
            row.link.accepted = row.link.accepted.saturating_sub(1);
            row.link.last_at = if row.link.accepted == 0 { 0 } else { row.link.last_at };
        }
    }

    /// Counts a failed attempt, or a cut. The peer is empty if the handshake has named none.
    pub(crate) fn failed(
        &self,
        details: ConnectionDetails<'_>,
        why: &Diagnostic,
        is_cut: bool,
        now: UnixTime,
    ) {
        let ConnectionDetails { side, name, peer, remote, .. } = details;
        if self.is_off.load(Ordering::Relaxed) {
            return;
        }
        // Everybody can make the key of an agent.
        let has_no_name = ["", UNKNOWN_CALLER, "plaintext"].contains(&peer) || peer.starts_with("agent:");
        // Such a caller was accepted, and its next success must end the failure.
        let is_accepted =
            !peer.is_empty() && [error_code::BACKEND, error_code::NO_SERVICE].contains(&why.code);
        let is_anonymous = side == Side::Server && has_no_name && !is_accepted;
        let key = if is_anonymous { key(side, name, &network(remote)) } else { key(side, name, peer) };
        let why = explanation_to_wire(why);
        self.change(key, is_anonymous, now, |Row { link, redialed_at, .. }| {
            let same = link
                .failures
                .iter()
                .position(|known| known.why.as_ref().is_some_and(|known| known.code == why.code));
            let count = same.map_or(0, |same| link.failures.remove(same).count) + 1;
            link.failures.insert(
                0,
                v1::Failure { why: Some(why), count, last_at: now.secs(), address: remote.to_owned() },
            );
            link.failures.truncate(CODES_MAX);
            // A cut says nothing about the next attempt, which may have a newer certificate.
            link.failing |= !is_cut;
            redialed_at.take_if(|_| !is_cut);
        });
    }

    /// Returns the links, without their keys and live connections.
    pub(crate) fn current(&self, now: UnixTime) -> BTreeMap<LinkKey, v1::Link> {
        let mut table = self.table.lock();
        let is_recent = |row: &Row| now.secs() - row.used_at < KEPT_SECS;
        table.rows.retain(|_, row| is_recent(row));
        for row in table.rows.values_mut() {
            row.link.failing &= row.redialed_at.take_if(|at| at.elapsed() >= REFUSED_WITHIN).is_none();
        }
        table.others.iter_mut().filter(|row| !is_recent(row)).for_each(|row| *row = Row::default());
        let others = [false, true].into_iter().zip(&table.others).filter(|(_, row)| row.used_at > 0);
        let others =
            others.map(|(dialed, row)| ((dialed, String::new(), OTHERS.to_owned()), row.link.clone()));
        table.rows.iter().map(|(key, row)| (key.clone(), row.link.clone())).chain(others).collect()
    }

    fn change(&self, key: LinkKey, is_anonymous: bool, now: UnixTime, change: impl FnOnce(&mut Row)) {
        let mut table = self.table.lock();
        if !table.rows.contains_key(&key) {
            table.make_room(is_anonymous);
        }
        let row = table.rows.entry(key).or_insert_with(|| Row { is_anonymous, ..Row::default() });
        row.used_at = now.secs();
        change(row);
        drop(table);
        self.changed.notify_one();
    }
}

impl Table {
    /// Adds the least recently used row of one kind to the sums, if that kind has no room for another.
    fn make_room(&mut self, is_anonymous: bool) {
        let of_kind = || self.rows.iter().filter(|(_, row)| row.is_anonymous == is_anonymous);
        if of_kind().count() < if is_anonymous { ANONYMOUS_MAX } else { REPORT_ROWS_MAX } {
            return;
        }
        let oldest = of_kind().min_by_key(|(_, row)| row.used_at).map(|(key, _)| key.clone());
        if let Some(((dialed, ..), row)) = oldest.and_then(|key| self.rows.remove_entry(&key)) {
            let others = &mut self.others[usize::from(dialed)];
            others.used_at = others.used_at.max(row.used_at);
            add(&mut others.link, row.link);
        }
    }
}

fn key(side: Side, name: &str, peer: &str) -> LinkKey {
    (side == Side::Client, name.to_owned(), peer.to_owned())
}

/// Returns the /24 or /48 network of an address.
fn network(address: &str) -> String {
    match address.parse::<SocketAddr>().map(|address| address.ip().to_canonical()) {
        Ok(IpAddr::V4(ip)) => format!("{}/24", Ipv4Addr::from_bits(ip.to_bits() & !0xff)),
        Ok(IpAddr::V6(ip)) => format!("{}/48", Ipv6Addr::from_bits(ip.to_bits() >> 80 << 80)),
        Err(_) => UNKNOWN_CALLER.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use certus_wire::traffic::failures;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_handshake_ends_the_failure_of_a_dialer_only_if_no_refusal_follows() {
        let (links, now) = (Links::default(), UnixTime::from_secs(1_000));
        let details =
            ConnectionDetails { side: Side::Client, name: "db", transport: "tcp", peer: "a", remote: "" };
        let refuse = || links.failed(details, &Diagnostic::new(error_code::REVOKED, "revoked"), false, now);
        let is_failing = || links.current(now).values().all(|link| link.failing);
        refuse();
        for is_refused in [true, false] {
            links.accepted(Side::Client, "db", "a", now);
            assert!(is_failing());
            is_refused.then(refuse);
            tokio::time::advance(REFUSED_WITHIN).await;
            assert_eq!(is_failing(), is_refused);
        }
    }

    #[test]
    fn i6_a_scan_is_counted_by_network_and_displaces_no_identity() {
        let (links, now) = (Links::default(), UnixTime::from_secs(1_000));
        links.accepted(Side::Server, "web", "spiffe://prod/worker/a", now);
        let why = Diagnostic::new(error_code::NO_CERTIFICATE, "none");
        for number in 0..1_000 {
            let from = format!("10.0.{}.{}:1", number / 4, number % 4);
            let details = ConnectionDetails {
                side: Side::Server,
                name: "web",
                transport: "tcp",
                peer: "",
                remote: &from,
            };
            links.failed(details, &why, false, now);
        }
        let current = links.current(now);
        assert_eq!(current.len(), 1 + ANONYMOUS_MAX + 1);
        assert_eq!(current.values().map(failures).sum::<u64>(), 1_000);
        assert_eq!(current[&(false, "web".into(), "spiffe://prod/worker/a".into())].accepted, 1);
        assert_eq!(network("[2001:db8:1:2::7]:1"), "2001:db8:1::/48");
        assert!(links.current(UnixTime::from_secs(1_000 + KEPT_SECS)).is_empty());
    }
}
