//! Decides which workers a new CA still waits for. The time and the reports are arguments.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use certus_pki::SpiffeId;
use certus_wire::v1;

use crate::state::presence::MOVES_WITHIN;
use crate::state::view::Connected;

/// How long a worker counts although nothing is known of its programs: it or its manager restarts.
pub(super) const UNKNOWN_FOR: Duration = Duration::from_secs(15);
/// How long any other worker counts that is not connected. It opens a new stream after each renewal.
const AWAY_FOR: Duration = Duration::from_millis(1_500);
/// The longest time for which a manager signs nothing: twice the default limit of a `then`.
const SOLE_ISSUER_WAIT_MAX: Duration = Duration::from_secs(120);

/// What happens while a new CA waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Meanwhile {
    /// Its predecessor signs. So it waits without a limit, and also for programs whose delivery fails.
    FormerSigns,
    /// Its manager signs nothing. So it waits not for long, and for failing programs only if other managers sign.
    NothingSigns,
}

/// Whether the managers can know all workers that run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Managers {
    Steady,
    /// This manager has just started, and its workers are connecting.
    Started,
    /// A manager does not answer. Its workers may not have noticed that yet.
    OneIsSilent,
}

/// The wait for the CRLs of one new CA.
pub(super) struct Wait {
    /// The key identifiers of the CRLs that programs need.
    pub(super) needed: Vec<Vec<u8>>,
    /// The workers that may have programs, until they report the CRLs.
    pub(super) expected: BTreeSet<SpiffeId>,
    /// True if other managers sign such certificates meanwhile.
    pub(super) others_sign: bool,
    /// When each worker last reported that a program lacks a CRL.
    pub(super) lacked_at: BTreeMap<SpiffeId, Duration>,
}

impl Wait {
    /// Returns the workers to wait for, `waited` after the start.
    pub(super) fn pending(
        &mut self,
        connected: &Connected,
        managers: Managers,
        meanwhile: Meanwhile,
        waited: Duration,
    ) -> BTreeSet<SpiffeId> {
        if meanwhile == Meanwhile::NothingSigns && waited >= SOLE_ISSUER_WAIT_MAX {
            return BTreeSet::new();
        }
        let is_harmless = meanwhile == Meanwhile::FormerSigns || self.others_sign;
        let away_for = match managers {
            Managers::OneIsSilent if is_harmless => MOVES_WITHIN,
            Managers::OneIsSilent | Managers::Started => UNKNOWN_FOR,
            Managers::Steady => AWAY_FOR,
        };
        for (worker, presence) in connected {
            let worker: &SpiffeId = worker;
            if lacks_list(presence, &self.needed, is_harmless) {
                self.lacked_at.insert(worker.clone(), waited);
            } else if presence.dependents.as_ref().is_some_and(|report| report.is_complete) {
                self.lacked_at.remove(worker);
                self.expected.remove(worker);
            }
        }
        self.lacked_at.retain(|_, at| waited < *at + away_for.max(UNKNOWN_FOR));
        let unknown_for = |worker: &SpiffeId| match connected.get(worker) {
            Some(_) => UNKNOWN_FOR,
            None => away_for,
        };
        let unknown = self.expected.iter().filter(|worker| waited < unknown_for(worker));
        unknown.chain(self.lacked_at.keys()).cloned().collect()
    }
}

/// Returns true if a worker reports that one of its programs checks CRLs, and lacks one with these key identifiers.
pub(super) fn lacks_list(presence: &v1::Presence, needed: &[Vec<u8>], includes_failing: bool) -> bool {
    let Some(report) = &presence.dependents else { return false };
    let lacks = |lists: &[Vec<u8>]| needed.iter().any(|key_id| !lists.contains(key_id));
    (report.has_lists && lacks(&report.lists))
        || (includes_failing && report.has_failing_lists && lacks(&report.failing_lists))
}

#[cfg(test)]
mod tests {
    use super::Meanwhile::{FormerSigns, NothingSigns};
    use super::*;

    #[derive(Clone, Copy, Debug)]
    enum Worker {
        Has,
        Lacks,
        Fails,
        ChecksNothing,
        Incomplete,
        Away,
        Moving,
        AtSilentManager,
    }

    /// Returns true if the CA still waits after these states of one worker, each at a second of the wait.
    fn waits(meanwhile: Meanwhile, states: &[(u64, Worker)]) -> bool {
        let web: SpiffeId = "spiffe://prod/worker/web".parse().unwrap();
        let mut wait = Wait {
            needed: vec![vec![2]],
            expected: [web.clone()].into(),
            others_sign: false,
            lacked_at: BTreeMap::new(),
        };
        let mut pending = BTreeSet::new();
        for (second, state) in states {
            let base = v1::Dependents { is_complete: true, ..Default::default() };
            let report = match state {
                Worker::Has => {
                    Some(v1::Dependents { has_lists: true, lists: vec![vec![1], vec![2]], ..base })
                }
                Worker::Lacks => Some(v1::Dependents { has_lists: true, lists: vec![vec![1]], ..base }),
                Worker::Fails => {
                    Some(v1::Dependents { has_failing_lists: true, failing_lists: vec![vec![1]], ..base })
                }
                Worker::ChecksNothing => Some(base),
                Worker::Incomplete => Some(v1::Dependents::default()),
                Worker::Away | Worker::Moving | Worker::AtSilentManager => None,
            };
            let presence = |report| {
                (web.clone().into(), v1::Presence { dependents: Some(report), ..Default::default() }.into())
            };
            let connected = report.into_iter().map(presence).collect();
            let managers = match state {
                Worker::Moving => Managers::Started,
                Worker::AtSilentManager => Managers::OneIsSilent,
                _ => Managers::Steady,
            };
            pending = wait.pending(&connected, managers, meanwhile, Duration::from_secs(*second));
        }
        !pending.is_empty()
    }

    #[test]
    fn a_new_ca_waits_for_connected_programs_and_briefly_for_unknown_ones() {
        use Worker::*;
        let check = |states: &[(u64, Worker)], expected: [bool; 2]| {
            assert_eq!(
                [FormerSigns, NothingSigns].map(|meanwhile| waits(meanwhile, states)),
                expected,
                "{states:?}"
            );
        };
        check(&[(0, Has)], [false, false]);
        check(&[(0, ChecksNothing)], [false, false]);
        check(&[(119, Lacks)], [true, true]);
        check(&[(120, Lacks)], [true, false]);
        check(&[(0, Lacks), (1, Has)], [false, false]);
        check(&[(0, Fails)], [true, false]);
        check(&[(14, Incomplete)], [true, true]);
        check(&[(15, Incomplete)], [false, false]);
        check(&[(0, Away)], [true, true]);
        check(&[(2, Away)], [false, false]);
        check(&[(14, Moving)], [true, true]);
        check(&[(15, Moving)], [false, false]);
        check(&[(30, Lacks), (89, AtSilentManager)], [true, false]);
        check(&[(59, AtSilentManager)], [true, false]);
        check(&[(60, AtSilentManager)], [false, false]);
        check(&[(0, Has), (1, Moving)], [false, false]);
        check(&[(30, Lacks), (44, Away)], [true, true]);
        check(&[(30, Lacks), (45, Away)], [false, false]);
    }
}
