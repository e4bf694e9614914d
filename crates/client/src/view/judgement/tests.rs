//! Tables of facts, and the state that follows from each.

use certus_pki::error_code::{
    BACKEND, HANDSHAKE_FAILED, NOT_ALLOWED, PEER_REJECTED_US, PEER_UNREACHABLE, REVOKED,
};
use certus_pki::{ErrorCode, UnixTime};

use super::*;

const NOW: UnixTime = UnixTime::from_secs(100_000);

const fn ago(secs: i64) -> UnixTime {
    UnixTime::from_secs(NOW.secs() - secs)
}

fn valid() -> Certificate {
    Certificate { not_after: ago(-200), renew_by: ago(-100), ..Certificate::default() }
}

#[test]
fn certificates() {
    let late = Certificate { renew_by: ago(1), ..valid() };
    for (certificate, state) in [
        (valid(), State::Ok),
        (Certificate { renew_by: NOW, ..valid() }, State::Ok),
        (late, State::Overdue),
        (Certificate { not_after: NOW, ..late }, State::Overdue),
        (Certificate { not_after: ago(1), ..late }, State::Expired),
        (Certificate { not_after: ago(1), is_replaced: true, ..late }, State::Expired),
        (Certificate { not_after: ago(1), is_revoked: true, ..late }, State::Revoked),
        (Certificate { is_replaced: true, is_untrusted: true, is_failing: true, ..late }, State::Replaced),
        (Certificate { is_untrusted: true, is_failing: true, ..late }, State::Untrusted),
        (Certificate { is_failing: true, ..late }, State::Failing),
        (Certificate { is_failing: true, ..valid() }, State::Failing),
    ] {
        assert_eq!(certificate.state(NOW), state, "{certificate:?}");
    }
}

#[test]
fn nodes() {
    use NodeState::*;
    let with = |certificate| Node { certificate: Some(certificate), ..Node::default() };
    let (well, late) = (with(valid()), with(Certificate { renew_by: ago(1), ..valid() }));
    let expired = with(Certificate { not_after: ago(1), ..valid() });
    let revoked = with(Certificate { is_revoked: true, ..valid() });
    let missing = |node| Node { contact: Contact::Missing, ..node };
    let table: [(Node, &[NodeState]); 13] = [
        (well, &[Ok]),
        (missing(well), &[Away]),
        (late, &[Overdue]),
        (missing(late), &[Overdue, Away]),
        (missing(expired), &[Expired]),
        (missing(revoked), &[CertificateRevoked]),
        (missing(with(Certificate { is_untrusted: true, ..valid() })), &[Untrusted, Away]),
        (Node { contact: Contact::Refused, ..expired }, &[Refused, Expired]),
        (Node { is_revoked: true, contact: Contact::Refused, ..expired }, &[Revoked]),
        (Node { is_copied: true, is_ahead: true, ..well }, &[LaterGeneration, InUseTwice]),
        (Node { has_failing_program: true, ..well }, &[ProgramFails]),
        (
            Node { has_failing_program: true, cannot_store: true, ..late },
            &[Overdue, CannotStore, ProgramFails],
        ),
        (Node { keeps_revoked_peer: true, ..well }, &[ConnectionKept]),
    ];
    for (node, conditions) in table {
        assert_eq!((&node.conditions(NOW)[..], node.state(NOW)), (conditions, conditions[0]), "{node:?}");
    }
    assert!(NodeState::ALL.is_sorted());
    assert_eq!(
        NodeState::ALL.iter().filter(|state| !state.needs_attention()).collect::<Vec<_>>(),
        [&Ok, &Revoked]
    );
}

#[test]
fn routes() {
    use FlowState::*;
    use Reporter::*;
    let none = End::default();
    let used = |secs| End { accepted_at: Some(ago(secs)), ..none };
    let failure =
        |code: ErrorCode, secs, is_last_attempt| Some(Failure { code, at: ago(secs), is_last_attempt });
    let failed = |code, secs| End { failure: failure(code, secs, true), ..none };
    let over = |code, secs, end| End { failure: failure(code, secs, false), ..end };
    // The caller, the server; the state, whose failure explains it, needs attention, has succeeded.
    for (caller, server, expected) in [
        (none, none, (Idle, None, false, false)),
        (used(60), used(60), (Idle, None, false, true)),
        (used(59), none, (Live, None, false, true)),
        (End { is_open: true, ..used(9_000) }, none, (Live, None, false, true)),
        (failed(PEER_REJECTED_US, 4), failed(NOT_ALLOWED, 5), (Refused, Some(Server), true, false)),
        (failed(PEER_UNREACHABLE, 5), failed(NOT_ALLOWED, 90), (Failing, Some(Caller), true, false)),
        (failed(HANDSHAKE_FAILED, 5), used(900), (Failing, Some(Caller), true, false)),
        (failed(PEER_UNREACHABLE, 3_599), none, (Failing, Some(Caller), true, false)),
        (failed(PEER_UNREACHABLE, 3_600), none, (Idle, Some(Caller), false, false)),
        // The caller has not noticed the failure.
        (used(5), failed(BACKEND, 5), (Failing, Some(Server), true, false)),
        (over(BACKEND, 500, used(5)), failed(BACKEND, 5), (Failing, Some(Server), true, false)),
        // The server's report lags.
        (over(BACKEND, 9, used(2)), failed(BACKEND, 9), (Live, Some(Server), false, true)),
        // The caller has removed its peer entry.
        (over(PEER_REJECTED_US, 90, none), failed(NOT_ALLOWED, 90), (Idle, Some(Server), false, false)),
        (none, failed(REVOKED, 5), (Refused, Some(Server), false, false)),
        (failed(PEER_REJECTED_US, 5), failed(REVOKED, 5), (Refused, Some(Server), true, false)),
    ] {
        let judged = Route { caller, server, ..Route::default() }.judge(NOW);
        let reporter = judged.failure.map(|(reporter, _)| reporter);
        assert_eq!(
            (judged.state, reporter, judged.needs_attention, judged.has_succeeded),
            expected,
            "{caller:?} {server:?}"
        );
    }
    let refused = Route { server: failed(NOT_ALLOWED, 1), ..Route::default() };
    for (route, state) in [
        (Route { is_revoked: true, ..refused }, Revoked),
        (Route { is_of_strangers: true, ..refused }, Refused),
    ] {
        assert_eq!((route.judge(NOW).state, route.judge(NOW).needs_attention), (state, false));
    }
}

#[test]
fn a_route_to_a_service_without_a_replica_is_not_live() {
    let at = certus_pki::UnixTime::from_secs;
    let failure =
        Some(Failure { code: certus_pki::error_code::NO_REPLICA, at: at(100), is_last_attempt: false });
    for (accepted_at, expected) in
        [(None, FlowState::Failing), (Some(at(99)), FlowState::Failing), (Some(at(101)), FlowState::Live)]
    {
        let judged =
            Route { caller: End { is_open: true, accepted_at, failure }, ..Route::default() }.judge(at(110));
        assert_eq!((judged.state, judged.needs_attention), (expected, false));
    }
}
