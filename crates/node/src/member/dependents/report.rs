//! The state of each program and workload, and the report that sums them up for the managers.

use std::collections::{BTreeMap, BTreeSet};

use certus_pki::defaults::PROGRAMS_MAX;
use certus_pki::{CertId, Diagnostic, Sha256, UnixTime};
use certus_wire::status::{bound_failure, explanation_to_wire, is_passing};
use certus_wire::{FAILURES_AT_ONCE, cert_id_to_wire, v1};

/// One former certificate for each entry and each workload. With more, a report could exceed its limit.
const SERVED_MAX: usize = 2 * PROGRAMS_MAX;

/// The state of one program, workload or SDS stream.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct State {
    pub(super) name: String,
    /// True if it orders certificates. Only then does it have metrics.
    pub(super) is_holder: bool,
    /// True while it may use certificates that the worker does not know.
    pub(super) is_incomplete: bool,
    /// Its newest certificate.
    pub(super) cert: Option<(CertId, UnixTime)>,
    /// Why it gets no new certificate.
    pub(super) refusal: Option<Diagnostic>,
    /// Why its program does not have or does not use the current one.
    pub(super) fault: Option<Diagnostic>,
    /// The start of either.
    pub(super) since: Option<UnixTime>,
    pub(super) in_force: InForce,
}

/// The roots, CRLs and certificates that a program has loaded.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct InForce {
    /// The key hashes of the roots; `None` if it has none.
    pub(crate) roots: Option<Vec<Sha256>>,
    /// The authority key identifiers of the CRLs; `None` if it is given none.
    pub(crate) lists: Option<Vec<Vec<u8>>>,
    /// The certificates that it may present.
    pub(crate) certs: Vec<CertId>,
    /// True if it has its first files, and no reload has succeeded yet.
    pub(crate) may_be_stopped: bool,
    /// The expiry of the one that it was last known to present.
    pub(crate) not_after: Option<UnixTime>,
}

impl State {
    /// Returns the expiry of the certificate in use.
    pub(super) fn not_after(&self) -> Option<UnixTime> {
        self.in_force.not_after.or(self.cert.map(|(_, not_after)| not_after))
    }

    /// Returns true if the program is offered new CRLs. A refused renewal does not stop them.
    fn gets_lists(&self) -> bool {
        self.refusal.is_none() || self.cert.is_some() || self.in_force.not_after.is_some()
    }

    fn is_stuck(&self) -> bool {
        self.fault.is_some() || self.in_force.may_be_stopped
    }

    fn failure(&self) -> Option<v1::ProgramFailure> {
        // A manager may be waiting for the fault to be mended.
        let lasting = self.refusal.as_ref().filter(|why| !is_passing(why));
        let why = lasting.or(self.fault.as_ref()).or(self.refusal.as_ref())?;
        let mut failure = v1::ProgramFailure {
            node: String::new(),
            name: self.name.clone(),
            why: Some(explanation_to_wire(why)),
            since: self.since.unwrap_or_default().secs(),
        };
        bound_failure(&mut failure);
        Some(failure)
    }
}

/// Returns the report for the watch stream.
pub(super) fn of(states: &BTreeMap<u64, State>) -> v1::Dependents {
    let all = || states.values();
    let roots = intersection(all().filter_map(|state| state.in_force.roots.clone()));
    let following = all().filter(|state| state.gets_lists() && !state.is_stuck());
    let lists = intersection(following.filter_map(|state| state.in_force.lists.clone()));
    let stuck = all().filter(|state| state.gets_lists() && state.is_stuck());
    let failing_lists = intersection(stuck.filter_map(|state| state.in_force.lists.clone()));
    let certs: BTreeSet<CertId> = all().filter_map(|state| Some(state.cert?.0)).collect();
    let presented = all().flat_map(|state| state.in_force.certs.iter().copied());
    let served: BTreeSet<CertId> = presented.filter(|id| !certs.contains(id)).collect();
    // A workload and its SDS streams have one name.
    let mut names = BTreeSet::new();
    let failing: Vec<&State> =
        all().filter(|state| state.since.is_some() && names.insert(&state.name)).collect();
    v1::Dependents {
        is_complete: served.len() <= SERVED_MAX && all().all(|state| !state.is_incomplete),
        certs: certs.into_iter().map(cert_id_to_wire).collect(),
        served: served.into_iter().take(SERVED_MAX).map(cert_id_to_wire).collect(),
        failing: u32::try_from(failing.len()).unwrap_or(u32::MAX),
        failures: failing.into_iter().filter_map(State::failure).take(FAILURES_AT_ONCE).collect(),
        has_roots: roots.is_some(),
        roots: roots.iter().flatten().map(|root| root.as_bytes().to_vec()).collect(),
        has_lists: lists.is_some(),
        lists: lists.unwrap_or_default(),
        has_failing_lists: failing_lists.is_some(),
        failing_lists: failing_lists.unwrap_or_default(),
    }
}

fn intersection<T: PartialEq>(sets: impl Iterator<Item = Vec<T>>) -> Option<Vec<T>> {
    sets.reduce(|all, own| all.into_iter().filter(|item| own.contains(item)).collect())
}

#[cfg(test)]
mod tests {
    use certus_pki::{Serial, error_code};

    use super::*;

    fn report<const N: usize>(states: [State; N]) -> v1::Dependents {
        of(&(0..).zip(states).collect())
    }

    fn id(number: u8) -> CertId {
        CertId { issuer: Sha256::of(b"issuer"), serial: Serial::from_random([number; 16]) }
    }

    fn program(lists: &[u8]) -> State {
        let lists = Some(lists.iter().map(|ca| vec![*ca]).collect());
        let in_force = InForce { lists, certs: vec![id(1), id(2)], ..InForce::default() };
        State { cert: Some((id(2), UnixTime::NO_END)), in_force, ..State::default() }
    }

    #[test]
    fn lists_are_those_of_all_programs_that_new_lists_reach() {
        let why = Some(Diagnostic::new(error_code::DELIVERY, "it fails"));
        let failing = State { fault: why.clone(), ..program(&[]) };
        let not_renewed = State { refusal: why.clone(), ..program(&[2, 3]) };
        let refused = State { refusal: why, cert: None, ..program(&[]) };
        assert!(!report([failing.clone(), State::default()]).has_lists);
        let all = report([program(&[1, 2]), failing, not_renewed, refused, State::default()]);
        assert_eq!((all.has_lists, all.lists), (true, vec![vec![2]]));
        assert_eq!((all.has_failing_lists, all.failing_lists.len()), (true, 0));
    }

    #[test]
    fn a_manager_that_does_not_sign_yet_hides_no_fault() {
        let reported = |refusal| {
            let [refusal, fault] =
                [refusal, error_code::DELIVERY].map(|code| Some(Diagnostic::new(code, "it fails")));
            State { refusal, fault, ..State::default() }.failure().unwrap().why.unwrap().code
        };
        assert_eq!(reported(error_code::DEADLINE), u32::from(error_code::DELIVERY.number()));
        assert_eq!(reported(error_code::ALREADY_REVOKED), u32::from(error_code::ALREADY_REVOKED.number()));
    }

    #[test]
    fn a_former_certificate_is_reported_as_served() {
        let all = report([program(&[])]);
        assert_eq!((all.certs, all.served), (vec![cert_id_to_wire(id(2))], vec![cert_id_to_wire(id(1))]));
    }

    #[test]
    fn a_report_is_complete_only_if_every_part_is() {
        assert!(report([]).is_complete);
        assert!(!report([program(&[]), State { is_incomplete: true, ..State::default() }]).is_complete);
    }
}
