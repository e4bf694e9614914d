//! The managers' addresses: configured ones, reported ones, and the last failure of each.
//!
//! Configured addresses are never dropped: they are the fallback if all reported ones are wrong. Opens no
//! connections.

use std::time::Duration;

use certus_pki::HostPort;
use certus_runtime::clock::jitter;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::error::Cause;

/// The maximum number of addresses: more than a cluster has managers. Further addresses are ignored.
const ADDRESSES_MAX: usize = 64;
/// How long a failed address is tried after the others. A manager restarts faster, and one that hangs costs
/// every connection attempt seconds.
const RETRY_LATER: Duration = Duration::from_secs(60);

/// The addresses, shared by all clones of a client.
pub(super) struct AddressBook {
    addresses: Mutex<Addresses>,
    /// If true, the order is random, so that nodes with equal lists spread over the managers.
    pub(super) spread: bool,
}

struct Addresses {
    configured: Vec<String>,
    learned: Vec<String>,
    /// The address that answered last.
    working: Option<String>,
    failed: Vec<(String, Instant, Cause)>,
    has_failed: bool,
}

impl AddressBook {
    pub(super) fn new(mut configured: Vec<String>, learned: &[String], spread: bool) -> AddressBook {
        configured.truncate(ADDRESSES_MAX);
        let learned = dialable(learned);
        let addresses =
            Addresses { configured, learned, working: None, failed: Vec::new(), has_failed: false };
        AddressBook { addresses: Mutex::new(addresses), spread }
    }

    /// Replaces the configured addresses.
    pub(super) fn configure(&self, mut addresses: Vec<String>) {
        addresses.truncate(ADDRESSES_MAX);
        self.lock().configured = addresses;
    }

    /// Replaces the reported addresses. Returns true if they changed. A list without a valid address is
    /// ignored.
    pub(super) fn learn(&self, addresses: &[String]) -> bool {
        let learned = dialable(addresses);
        let mut known = self.lock();
        if learned.is_empty() || learned == known.learned {
            return false;
        }
        known.learned = learned;
        let Addresses { configured, learned, failed, .. } = &mut *known;
        failed.retain(|(address, ..)| configured.contains(address) || learned.contains(address));
        true
    }

    pub(super) fn learned(&self) -> Vec<String> {
        self.lock().learned.clone()
    }

    /// Returns all addresses in the order to try them: the working address, the others, and last those that
    /// failed recently.
    pub(super) fn order(&self) -> Vec<String> {
        let known = self.lock();
        let mut order = Vec::with_capacity(known.learned.len() + known.configured.len());
        for address in known.learned.iter().chain(&known.configured) {
            if !order.contains(address) {
                order.push(address.clone());
            }
        }
        if self.spread {
            shuffle(&mut order);
        }
        let now = Instant::now();
        let rank = |address: &String| {
            let failed = known.failed.iter().any(|(at, when, _)| at == address && now - *when < RETRY_LATER);
            (failed, known.working.as_ref() != Some(address))
        };
        order.sort_by_key(rank);
        order
    }

    /// Returns all addresses, sorted, for error messages.
    pub(super) fn all(&self) -> Vec<String> {
        let mut all = self.order();
        all.sort();
        all
    }

    pub(super) fn mark_working(&self, address: &str) {
        let mut known = self.lock();
        known.working = Some(address.to_owned());
        known.failed.retain(|(at, ..)| at != address);
    }

    /// Forgets the working address, without marking it as failed.
    pub(super) fn choose_anew(&self) {
        self.lock().working = None;
    }

    /// Returns the address that answered last, unless it has failed since.
    pub(super) fn working(&self) -> Option<String> {
        self.lock().working.clone()
    }

    pub(super) fn mark_failed(&self, address: &str, cause: Cause) {
        let mut known = self.lock();
        known.has_failed = true;
        if known.working.as_deref() == Some(address) {
            known.working = None;
        }
        known.failed.retain(|(at, ..)| at != address);
        known.failed.push((address.to_owned(), Instant::now(), cause));
    }

    /// Returns the failure that another call recorded for `address` after `since`.
    pub(super) fn failed_since(&self, address: &str, since: Instant) -> Option<Cause> {
        let known = self.lock();
        let found = known.failed.iter().find(|(at, when, _)| at == address && *when >= since);
        found.map(|(_, _, cause)| cause.clone())
    }

    /// Returns true if `address` has failed in the last `period`, and not worked since.
    pub(super) fn has_failed_within(&self, address: &str, period: Duration) -> bool {
        self.lock().failed.iter().any(|(at, when, _)| at == address && when.elapsed() < period)
    }

    /// Returns true if any address has ever failed.
    pub(super) fn has_failed(&self) -> bool {
        self.lock().has_failed
    }

    fn lock(&self) -> parking_lot::MutexGuard<'_, Addresses> {
        self.addresses.lock()
    }
}

/// Returns the valid addresses without duplicates.
pub fn dialable(addresses: &[String]) -> Vec<String> {
    let mut good: Vec<String> = Vec::new();
    for address in addresses.iter().filter(|address| is_dialable(address)) {
        if good.len() < ADDRESSES_MAX && !good.contains(address) {
            good.push(address.clone());
        }
    }
    good
}

/// Returns true if `text` is a HOST:PORT to connect to: no unspecified address and no port 0.
pub fn is_dialable(text: &str) -> bool {
    text.parse::<HostPort>().is_ok_and(|address| address.is_dialable())
}

fn shuffle(addresses: &mut [String]) {
    for last in (1..addresses.len()).rev() {
        // At most 64 addresses, so one random byte is enough.
        addresses.swap(last, usize::from(jitter()) % (last + 1));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(text: &str) -> Vec<String> {
        text.split_whitespace().map(str::to_owned).collect()
    }

    fn io() -> Cause {
        Cause::Io("refused".to_owned())
    }

    #[test]
    fn the_working_address_comes_first_and_failed_ones_last() {
        let book = AddressBook::new(list("a:1 b:2 c:3"), &[], false);
        assert_eq!(book.order(), list("a:1 b:2 c:3"));
        book.mark_failed("a:1", io());
        assert_eq!(book.order(), list("b:2 c:3 a:1"));
        book.mark_working("c:3");
        assert_eq!((book.order(), book.working()), (list("c:3 b:2 a:1"), Some("c:3".into())));
        book.mark_failed("c:3", io());
        assert_eq!((book.order(), book.working()), (list("b:2 a:1 c:3"), None));
        assert!(book.has_failed());
        book.mark_working("c:3");
        book.choose_anew();
        assert_eq!(book.working(), None, "not marked as failed");
        assert_eq!(book.order(), list("b:2 c:3 a:1"));
    }

    #[test]
    fn configured_addresses_are_never_dropped() {
        let book = AddressBook::new(list("a:1 b:2"), &list("l:1"), false);
        assert_eq!(book.order(), list("l:1 a:1 b:2"));
        assert!(book.learn(&list("b:2 m:7")));
        assert!(!book.learn(&list("b:2 m:7")));
        assert_eq!(book.order(), list("b:2 m:7 a:1"));
        // A list without a valid address is ignored.
        for nonsense in ["", "0.0.0.0:7443", "[::]:7443 x", "h:0", "a b:1 h:70000"] {
            let list: Vec<String> = nonsense.split(' ').map(str::to_owned).filter(|a| a != "b:1").collect();
            assert!(!book.learn(&list), "{nonsense}");
        }
        assert_eq!(book.learned(), list("b:2 m:7"));
    }

    #[test]
    fn a_list_is_limited_and_its_addresses_are_checked() {
        let many: Vec<String> = (1..=1000).map(|port| format!("h:{port}")).collect();
        let book = AddressBook::new(list("a:1"), &[], false);
        book.learn(&many);
        assert_eq!((book.learned().len(), book.order().len()), (ADDRESSES_MAX, ADDRESSES_MAX + 1));
        for good in ["m1.internal:7443", "10.0.0.7:7443", "[::1]:7443", "[2001:db8::7]:1"] {
            assert!(is_dialable(good), "{good}");
        }
        let long = format!("{}:1", "h".repeat(300));
        for bad in [&long[..], "h", ":1", "h:", "h:x", "h/x:1", "http://h:1", "0.0.0.0:1", "2001:db8::7:1"] {
            assert!(!is_dialable(bad), "{bad}");
        }
    }

    #[test]
    fn nodes_start_at_different_managers() {
        let first = || AddressBook::new(list("a:1 b:2 c:3"), &[], true).order().remove(0);
        let firsts: std::collections::BTreeSet<String> = (0..200).map(|_| first()).collect();
        assert_eq!(firsts.len(), 3);
        let book = AddressBook::new(list("a:1 b:2 c:3 d:4"), &[], true);
        book.mark_working("a:1");
        book.mark_failed("a:1", io());
        let seconds: std::collections::BTreeSet<String> = (0..200).map(|_| book.order().remove(0)).collect();
        assert_eq!(seconds, list("b:2 c:3 d:4").into_iter().collect());
    }
}
