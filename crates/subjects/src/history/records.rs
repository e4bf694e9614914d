//! What decisions need of the past, so that they need not read the audit log.

use certus_pki::{NodeId, SpiffeId, TokenId, UnixTime};

use crate::apps::AccountId;
use crate::audit::Event;
use crate::blocks::BlockTarget;
use crate::format::Persist;
use crate::rules::TokenSubject;

/// The time in which one party has held an id. It outlasts the node's record. Logins and renewals add no row.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x75, events(enrolled_at, joined_at, acted_at, forgotten_at))]
pub struct Tenure {
    pub node: SpiffeId,
    pub enrolment: Enrolment,
    /// The number of the audit record with which it began.
    pub(crate) first_number: u64,
    /// The number of the audit record of the last enrolment.
    pub(crate) number: u64,
    /// The time of the last enrolment, which may be a renewal by a join rule.
    pub enrolled_at: UnixTime,
    /// The time of the last enrolment that was no renewal.
    pub joined_at: Option<UnixTime>,
    /// The time of an operator's last change.
    pub acted_at: Option<UnixTime>,
    /// The last time at which the managers deleted the node.
    pub forgotten_at: Option<UnixTime>,
}

/// The credential by which a party has got its id.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[repr(u8)]
pub enum Enrolment {
    /// The id is from the cluster's creation, or an admin has recorded it after a restore.
    None = 1,
    Token(TokenId) = 2,
    /// `name` is `None` for a service account in a manager's options. `version` is the number of the [`PastChange`] that
    /// has set the rule.
    Rule {
        name: Option<NodeId>,
        version: u64,
        subject: TokenSubject,
    } = 3,
}

impl Tenure {
    /// Returns the subject of the JWT, if a join rule has given the id.
    pub fn subject(&self) -> Option<&TokenSubject> {
        match &self.enrolment {
            Enrolment::Rule { subject, .. } => Some(subject),
            Enrolment::None | Enrolment::Token(_) => None,
        }
    }
}

/// A change that later decisions depend on.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x76, events(at))]
pub struct PastChange {
    /// The number of its audit record.
    pub number: u64,
    pub at: UnixTime,
    pub event: Event,
}

/// What past changes are looked up by.
#[derive(Clone, Copy)]
pub enum Topic<'a> {
    /// The changes of all join rules.
    AllRules,
    /// A join rule was set or removed.
    Rule(&'a NodeId),
    /// The SANs or the settings of a token were changed.
    Terms(&'a TokenId),
    /// A block has ended. `None` finds all such changes.
    BlockEnd(Option<&'a BlockTarget>),
    /// An admin has recorded a certificate after a restore.
    RecordedChain,
    /// An ACME account was changed. Only the last change is kept.
    Account(&'a AccountId),
    /// A manager or an operator was reported as compromised. Only the last report is kept.
    Compromise(&'a SpiffeId),
}
