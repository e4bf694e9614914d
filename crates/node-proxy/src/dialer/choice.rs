//! Decides in which order a peer tries its replicas, and when it probes one that is set aside.

use std::time::Duration;

use certus_pki::backoff::Backoff;

use crate::spec::Balance;

const PROBES: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));

/// What a peer expects of a replica that is set aside.
#[derive(Clone, Copy, Debug)]
pub(super) enum Outlook {
    /// The managers list it as up, and it has not refused this node.
    ListedUp,
    /// Its listener says that it is drained or down, and no manager will announce its return.
    Declines,
    Unknown,
}

/// What a peer knows of a replica's last attempt, the best first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rank {
    InUse,
    /// It is set aside, but another attempt would fail quickly.
    Aside,
    /// It is set aside, and did not answer.
    Silent,
}

/// The facts about one replica.
#[derive(Clone, Copy, Debug)]
pub(super) struct Standing {
    pub(super) rank: Rank,
    /// Its connections and attempts.
    pub(super) open: usize,
    /// Grows with the time at which it was last chosen.
    pub(super) turn: u64,
}

/// Returns the indices of `replicas` in the order in which to try them. Those that are set aside come last.
pub(super) fn order(balance: Balance, replicas: &[Standing]) -> Vec<usize> {
    let mut order = Vec::from_iter(0..replicas.len());
    order.sort_by_key(|index| {
        let Standing { rank, open, turn } = replicas[*index];
        (rank, (balance == Balance::LeastConnections).then_some((open, turn)))
    });
    order
}

/// Returns the pause before the next probe, after `probes` others.
pub(super) fn pause(probes: u32, outlook: Outlook) -> Duration {
    PROBES.pause(probes.saturating_add(1)).min(match outlook {
        Outlook::ListedUp => Duration::from_millis(700),
        Outlook::Declines => Duration::from_secs(2),
        Outlook::Unknown => Duration::MAX,
    })
}

#[cfg(test)]
mod tests {
    use super::Rank::{Aside, InUse, Silent};
    use super::*;
    use crate::spec::Balance::{First, LeastConnections};

    #[test]
    fn replicas_in_use_come_first_in_the_order_of_the_balance() {
        for (balance, replicas, expected) in [
            (First, [(InUse, 9, 9), (InUse, 0, 0), (InUse, 0, 0)], [0, 1, 2]),
            (First, [(Aside, 0, 0), (InUse, 9, 9), (InUse, 0, 0)], [1, 2, 0]),
            (First, [(Silent, 0, 0), (Aside, 0, 0), (Aside, 0, 0)], [1, 2, 0]),
            (LeastConnections, [(InUse, 2, 0), (InUse, 1, 9), (InUse, 3, 0)], [1, 0, 2]),
            (LeastConnections, [(InUse, 0, 7), (InUse, 0, 8), (InUse, 0, 6)], [2, 0, 1]),
            (LeastConnections, [(Aside, 0, 0), (Silent, 0, 0), (InUse, 99, 9)], [2, 0, 1]),
        ] {
            let standings = replicas.map(|(rank, open, turn)| Standing { rank, open, turn });
            assert_eq!(order(balance, &standings), expected, "{balance:?} {replicas:?}");
        }
    }

    #[test]
    fn the_pause_doubles_up_to_30_seconds_unless_the_replica_is_expected_back() {
        assert_eq!(
            [0, 1, 4, 5, u32::MAX].map(|probes| pause(probes, Outlook::Unknown).as_secs()),
            [1, 2, 16, 30, 30]
        );
        assert_eq!(
            [Outlook::ListedUp, Outlook::Declines].map(|outlook| pause(9, outlook).as_millis()),
            [700, 2_000]
        );
    }
}
