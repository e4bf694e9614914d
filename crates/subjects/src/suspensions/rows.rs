//! The rows of incidents and suspensions.

use super::{Credential, Incident, Suspension};
use crate::apps::{ACCOUNTS, WORKLOAD_RULES};
use crate::rules::ADMISSION_RULES;
use crate::tables::{Slash, keys, rows};

keys! {
    Credential => |credential, out| match credential {
        Credential::Token(id) | Credential::ServiceToken(id) => id.push(out),
        Credential::Account(id) => ACCOUNTS.at(id).push(out),
        Credential::Rule(id) => WORKLOAD_RULES.at(id).push(out),
        Credential::Admission(id) => ADMISSION_RULES.at(id).push(out),
    };
}

rows! {
    INCIDENTS[u64]: Incident = "incident/";
    /// By the number of the incident.
    SUSPENSIONS[Slash<Credential>, u64]: Suspension = "suspension/";
}
