//! The rows of incidents, suspensions and the checklist.

use super::{Slash, keys, rows};
use crate::record::{Credential, Incident, Suspension};
use crate::tables::apps::{ACCOUNTS, WORKLOAD_RULES};
use crate::tables::rules::ADMISSION_RULES;

rows! {
    INCIDENTS[u64]: Incident = "incident/";
    /// By the number of the incident.
    SUSPENSIONS[Slash<Credential>, u64]: Suspension = "suspension/";
}

keys! {
    Credential => |credential, out| match credential {
        Credential::Token(id) | Credential::ServiceToken(id) => id.push(out),
        Credential::Account(id) => ACCOUNTS.at(id).push(out),
        Credential::Rule(id) => WORKLOAD_RULES.at(id).push(out),
        Credential::Admission(id) => ADMISSION_RULES.at(id).push(out),
    };
}
