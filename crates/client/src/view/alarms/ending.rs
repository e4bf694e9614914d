//! Decides what has become of the subject of an alarm that is no longer in the status.
//!
//! An alarm also vanishes if a worse one replaces it, or if its subject no longer reports.

use super::{About, Alarm, Kind, Severity};
use crate::view::judgement::{FlowState, Judged, NodeState, State};

/// The fate of such a subject. The worst is the least.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Ending {
    /// The alarm may still hold: the subject is worse, or cannot be observed.
    Pending,
    /// This condition has ended, and the subject has another.
    Improved,
    /// The subject is well.
    Resolved,
    /// The subject was revoked or removed.
    Withdrawn,
    /// The condition is no longer observed, and nothing shows that the subject is well.
    Over,
}

impl Ending {
    /// Returns the fate of the node `id`. `states` are those of the nodes with that id, which may have several roles.
    pub fn of_node(id: &str, states: &[NodeState], alarms: &[Alarm]) -> Ending {
        let by_state = states.iter().map(|state| match state {
            NodeState::Ok => Ending::Resolved,
            NodeState::ConnectionKept
            | NodeState::CannotStore
            | NodeState::ReloadRefused
            | NodeState::ProgramFails => Ending::Improved,
            NodeState::Revoked | NodeState::CertificateRevoked => Ending::Withdrawn,
            _ => Ending::Pending,
        });
        // A restore may have lost the record of a node.
        by_state.chain(Ending::by_alarms(About::Node, id, alarms)).min().unwrap_or(Ending::Over)
    }

    /// Returns the fate of the service `name` after its alarm `kind`. `states` are those of the certificates with that
    /// name that are neither revoked nor expired, or else of the last one.
    pub fn of_certificates(kind: Kind, name: &str, states: &[State], alarms: &[Alarm]) -> Ending {
        let of_one = |state: &State| match state {
            State::Ok => Ending::Resolved,
            State::Overdue if kind == Kind::ServiceExpired => Ending::Improved,
            State::Overdue | State::Untrusted | State::Failing => Ending::Pending,
            State::Revoked => Ending::Withdrawn,
            State::Expired | State::Replaced => Ending::Over,
        };
        let by_alarms = Ending::by_alarms(About::Certificate, name, alarms);
        states.iter().map(of_one).chain(by_alarms).min().unwrap_or(Ending::Over)
    }

    /// Returns the fate of a subject that has other alarms.
    fn by_alarms(about: About, subject: &str, alarms: &[Alarm]) -> Option<Ending> {
        let others = alarms
            .iter()
            .filter(|alarm| alarm.kind.about() == about && alarm.subjects.iter().any(|one| one == subject));
        others.map(|alarm| alarm.severity).max().map(|severity| match severity {
            Severity::Critical => Ending::Pending,
            Severity::Warning | Severity::Notice => Ending::Improved,
        })
    }

    /// Returns the fate of a route. `judged` is `None` if nobody reports it. `parties` has the fates of those of its
    /// nodes that do not report.
    pub fn of_route(judged: Option<Judged>, parties: &[Ending]) -> Ending {
        match judged {
            Some(judged) if judged.needs_attention => Ending::Pending,
            Some(judged) if judged.state == FlowState::Revoked => Ending::Withdrawn,
            Some(judged) if judged.has_succeeded => Ending::Resolved,
            _ if parties.contains(&Ending::Withdrawn) => Ending::Withdrawn,
            _ if parties.contains(&Ending::Pending) => Ending::Pending,
            _ => Ending::Over,
        }
    }

    /// Returns the fate of the route between two services, from those of the pairs of nodes that have failed. It is
    /// resolved only if each of them is.
    pub fn of_pairs(pairs: &[Ending]) -> Option<Ending> {
        pairs.iter().copied().max_by_key(|ending| (*ending == Ending::Pending, *ending))
    }

    /// Returns the fate of a subject that has no state of its own.
    pub fn of_kind(kind: Kind) -> Ending {
        if matches!(kind.about(), About::Cluster | About::Service) { Ending::Resolved } else { Ending::Over }
    }
}
