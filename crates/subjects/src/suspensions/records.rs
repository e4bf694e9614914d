//! The records of incidents, and of the credentials that they suspend.

use std::fmt;

use certus_pki::{Sha256, TokenId, UnixTime};

use crate::apps::{AccountId, RuleId};
use crate::format::Persist;

/// A credential that enrols a node or an account, or authorizes certificates. An approval counts as a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Credential {
    /// A join token.
    Token(TokenId),
    /// EAB credentials for ACME accounts.
    ServiceToken(TokenId),
    /// An ACME account.
    Account(AccountId),
    /// A workload rule.
    Rule(RuleId),
    /// A join rule, by [`AdmissionRule::id_of`](crate::rules::AdmissionRule::id_of).
    Admission(Sha256),
}

/// A reported compromise.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x63, events(at))]
pub struct Incident {
    /// The incident's number; the first is 1.
    pub number: u64,
    /// The manager or operator as `ROLE/ID`, or the ACME client as `account/ID`.
    pub name: String,
    /// The time of the report.
    pub at: UnixTime,
    /// The number of the report's audit record.
    pub audit: u64,
}

impl Incident {
    /// The name prefix of a compromised ACME client's incident.
    pub(crate) const OF_ACCOUNT: &str = "account/";

    /// Returns true if an ACME client was reported. Its attacker changes no record, so no time can clear the account.
    pub(crate) fn is_of_account(&self) -> bool {
        self.name.starts_with(Incident::OF_ACCOUNT)
    }

    /// Returns true if a manager was reported.
    pub fn is_of_manager(&self) -> bool {
        self.name.starts_with("manager/")
    }
}

impl fmt::Display for Incident {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "incident {} ({})", self.number, self.name)
    }
}

/// The suspension of one credential by one incident.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x64, events(confirmed))]
pub struct Suspension {
    pub incident: u64,
    /// The time and the audit record of the confirmation. An attacker may have made the confirmation too.
    pub confirmed: Option<(UnixTime, u64)>,
}

/// The kinds of credentials that a compromise suspends. Each has a command that confirms them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Persist)]
pub enum Suspendable {
    /// ACME accounts.
    Accounts = 1,
    /// Workload rules.
    WorkloadRules = 2,
    /// Join rules.
    AdmissionRules = 3,
}
