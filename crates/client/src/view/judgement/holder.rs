//! The state of a certificate, and of a node.

use certus_pki::UnixTime;
use serde::Serialize;

/// The facts about one issued certificate.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Certificate {
    /// Its expiry.
    pub not_after: UnixTime,
    /// The time by which its holder should have renewed it.
    pub renew_by: UnixTime,
    /// True if it was revoked.
    pub is_revoked: bool,
    /// True if its holder has a newer one.
    pub is_replaced: bool,
    /// True if its issuer or its root is no longer trusted.
    pub is_untrusted: bool,
    /// True if a worker keeps it for a program, and reports a failure of that program.
    pub is_failing: bool,
}

/// The state of an issued certificate. The worst is the least.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum State {
    /// The certificate has expired.
    Expired,
    /// Its issuer or its root is no longer trusted.
    Untrusted,
    /// Its program does not have it, does not use it, or gets no new one.
    Failing,
    /// The holder's newest certificate, valid but not renewed in time.
    Overdue,
    /// The holder's newest certificate, valid and not due for renewal.
    Ok,
    /// The certificate was revoked.
    Revoked,
    /// There is a newer certificate.
    Replaced,
}

impl Certificate {
    /// Returns its state at `now`.
    pub fn state(&self, now: UnixTime) -> State {
        if self.is_revoked {
            State::Revoked
        } else if self.not_after < now {
            State::Expired
        } else if self.is_replaced {
            State::Replaced
        } else if self.is_untrusted {
            State::Untrusted
        } else if self.is_failing {
            State::Failing
        } else if self.renew_by < now {
            State::Overdue
        } else {
            State::Ok
        }
    }
}

/// The managers' contact with a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Contact {
    /// It is connected or answers, or it is an operator, who connects only for a command.
    #[default]
    AsExpected,
    /// A worker that is connected to no manager, or a manager that does not answer.
    Missing,
    /// It calls, and the managers reject its certificate.
    Refused,
}

/// The facts about one node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Node {
    /// True if it was revoked or removed.
    pub is_revoked: bool,
    /// Its newest certificate.
    pub certificate: Option<Certificate>,
    /// The managers' contact with it.
    pub contact: Contact,
    /// True if several installations use its identity.
    pub is_copied: bool,
    /// True if it is in a later generation than the cluster.
    pub is_ahead: bool,
    /// True if it keeps a connection with a revoked or distrusted peer.
    pub keeps_revoked_peer: bool,
    /// True if it cannot store its trust or its certificate.
    pub cannot_store: bool,
    /// True if it has refused its last reload.
    pub has_refused_reload: bool,
    /// True if one of its programs or workloads fails.
    pub has_failing_program: bool,
}

/// A condition of a node. The worst is the least.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum NodeState {
    /// The node is in a later generation than the cluster, and ignores every change of trust.
    LaterGeneration,
    /// The node connects, but the managers reject its certificate.
    Refused,
    /// Several installations use its identity at the same time.
    InUseTwice,
    /// Its newest certificate was revoked, but not the node.
    CertificateRevoked,
    /// Its certificate has expired.
    Expired,
    /// The issuer of its newest certificate is no longer trusted.
    Untrusted,
    /// Not renewed in time, but its certificate is still valid.
    Overdue,
    /// A worker without a connection to a manager, or a manager that does not answer.
    Away,
    /// It keeps a connection with a revoked or distrusted peer.
    ConnectionKept,
    /// It cannot store its trust or its certificate.
    CannotStore,
    /// It has refused its last reload, and runs with the configuration from before.
    ReloadRefused,
    /// One of its programs or workloads does not have or does not use its certificate.
    ProgramFails,
    /// None of the others applies.
    Ok,
    /// The node was revoked or removed.
    Revoked,
}

impl Node {
    /// Returns all its conditions at `now`, the worst first. There is at least one.
    pub fn conditions(&self, now: UnixTime) -> Vec<NodeState> {
        if self.is_revoked {
            return vec![NodeState::Revoked];
        }
        let certificate = self.certificate.map_or(State::Ok, |certificate| certificate.state(now));
        // Without a usable certificate, nothing more is learnt from its absence.
        let is_locked_out = [State::Revoked, State::Expired].contains(&certificate);
        let all = [
            (self.is_ahead, NodeState::LaterGeneration),
            (self.contact == Contact::Refused, NodeState::Refused),
            (self.is_copied, NodeState::InUseTwice),
            (certificate == State::Revoked, NodeState::CertificateRevoked),
            (certificate == State::Expired, NodeState::Expired),
            (certificate == State::Untrusted, NodeState::Untrusted),
            (certificate == State::Overdue, NodeState::Overdue),
            (self.contact == Contact::Missing && !is_locked_out, NodeState::Away),
            (self.keeps_revoked_peer, NodeState::ConnectionKept),
            (self.cannot_store, NodeState::CannotStore),
            (self.has_refused_reload, NodeState::ReloadRefused),
            (self.has_failing_program, NodeState::ProgramFails),
        ];
        let found = Vec::from_iter(all.into_iter().filter_map(|(holds, state)| holds.then_some(state)));
        if found.is_empty() { vec![NodeState::Ok] } else { found }
    }

    /// Returns its worst condition at `now`.
    pub fn state(&self, now: UnixTime) -> NodeState {
        self.conditions(now).first().copied().unwrap_or(NodeState::Ok)
    }
}

impl NodeState {
    /// All states, the worst first.
    pub const ALL: [NodeState; 14] = [
        NodeState::LaterGeneration,
        NodeState::Refused,
        NodeState::InUseTwice,
        NodeState::CertificateRevoked,
        NodeState::Expired,
        NodeState::Untrusted,
        NodeState::Overdue,
        NodeState::Away,
        NodeState::ConnectionKept,
        NodeState::CannotStore,
        NodeState::ReloadRefused,
        NodeState::ProgramFails,
        NodeState::Ok,
        NodeState::Revoked,
    ];

    /// Returns true if an operator has something to do about it.
    pub fn needs_attention(self) -> bool {
        self < NodeState::Ok
    }
}
