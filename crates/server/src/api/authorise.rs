//! Which caller may make which call: one table. A test compares it with the protocol.
//!
//! Fails closed: a call that is not in the table is refused.

use certus_pki::diagnostic::Diagnostic;
use certus_pki::{Grant, Role, SpiffeId, UnixTime, error_code};

/// The requirement that a call places on its caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Requirement {
    /// Nothing: the call is for nodes that have no certificate yet.
    Nothing,
    /// A certificate of the cluster, even one that is not on record.
    Certificate,
    /// An active node of the cluster: the call concerns the caller itself.
    Member,
    /// A grant in the caller's node record. Never implied by a role.
    Grant(Grant),
    /// Membership as a manager.
    Manager,
    /// The role of a manager. The caller need not be a member yet: the call registers it.
    ManagerRole,
}

/// Every call with its requirement.
pub const TABLE: &[(&str, Requirement)] = &[
    ("/certus.v1.Bootstrap/Info", Requirement::Nothing),
    ("/certus.v1.Bootstrap/Join", Requirement::Nothing),
    ("/certus.v1.Bootstrap/Login", Requirement::Nothing),
    ("/certus.v1.Bootstrap/Admit", Requirement::Nothing),
    ("/certus.v1.Bootstrap/ListProviders", Requirement::Nothing),
    ("/certus.v1.Bootstrap/RedeemCode", Requirement::Nothing),
    // The request has a proof of the cluster key: the caller's certificate is newer than the record here.
    ("/certus.v1.Bootstrap/GiveWay", Requirement::Nothing),
    // Only entries with a manager's tag count, and only after a restore.
    ("/certus.v1.Bootstrap/ReturnJournal", Requirement::Nothing),
    ("/certus.v1.Node/Renew", Requirement::Member),
    ("/certus.v1.Node/Watch", Requirement::Member),
    // The rules admit only workers, for their own names and for allowed workloads.
    ("/certus.v1.Node/Certify", Requirement::Member),
    // Only what managers have sealed counts.
    ("/certus.v1.Node/ReturnJournal", Requirement::Certificate),
    // The answer has only the nodes that name the caller.
    ("/certus.v1.Node/MetricsTargets", Requirement::Member),
    ("/certus.v1.Cluster/Status", Requirement::Grant(Grant::Read)),
    // Roots are public, and every member has them.
    ("/certus.v1.Cluster/Bundle", Requirement::Member),
    ("/certus.v1.Cluster/CreateToken", Requirement::Grant(Grant::Operate)),
    ("/certus.v1.Cluster/ListTokens", Requirement::Grant(Grant::Read)),
    ("/certus.v1.Cluster/RevokeToken", Requirement::Grant(Grant::Operate)),
    ("/certus.v1.Cluster/ListNodes", Requirement::Grant(Grant::Read)),
    ("/certus.v1.Cluster/GetNode", Requirement::Grant(Grant::Read)),
    ("/certus.v1.Cluster/ListCerts", Requirement::Grant(Grant::Read)),
    ("/certus.v1.Cluster/GetCert", Requirement::Grant(Grant::Read)),
    ("/certus.v1.Cluster/Revoke", Requirement::Grant(Grant::Operate)),
    // An operator with any grant may replace her own key.
    ("/certus.v1.Cluster/RevokeFormer", Requirement::Member),
    ("/certus.v1.Cluster/Enforcement", Requirement::Grant(Grant::Read)),
    ("/certus.v1.Cluster/Rotate", Requirement::Grant(Grant::Operate)),
    ("/certus.v1.Cluster/RotateRoot", Requirement::Grant(Grant::Admin)),
    // Every member needs the addresses of the managers.
    ("/certus.v1.Cluster/ListManagers", Requirement::Member),
    ("/certus.v1.Cluster/PromoteManager", Requirement::Grant(Grant::Admin)),
    ("/certus.v1.Cluster/RemoveManager", Requirement::Grant(Grant::Admin)),
    ("/certus.v1.Cluster/ListAudit", Requirement::Grant(Grant::Read)),
    ("/certus.v1.Cluster/ListWaiting", Requirement::Grant(Grant::Read)),
    // Approving a client needs the grant admin, like every token for that role.
    ("/certus.v1.Cluster/Approve", Requirement::Grant(Grant::Operate)),
    ("/certus.v1.Cluster/SetPolicy", Requirement::Grant(Grant::Admin)),
    ("/certus.v1.Cluster/SetSettings", Requirement::Grant(Grant::Admin)),
    // Also needs the grant that created the token, and admin for a lifetime above the cluster's.
    ("/certus.v1.Cluster/SetTerms", Requirement::Grant(Grant::Operate)),
    ("/certus.v1.Cluster/SetGrant", Requirement::Grant(Grant::Admin)),
    // CRLs are public. Nodes write them into files for external clients.
    ("/certus.v1.Cluster/RevocationLists", Requirement::Member),
    ("/certus.v1.Cluster/AddRevocationLists", Requirement::Grant(Grant::Operate)),
    // Not for operators. Only after a restore, and only newer lists that an adopted CA has signed.
    ("/certus.v1.Cluster/ReturnRevocationLists", Requirement::Member),
    ("/certus.v1.Cluster/CreateServiceToken", Requirement::Grant(Grant::Operate)),
    ("/certus.v1.Cluster/ListAccounts", Requirement::Grant(Grant::Read)),
    ("/certus.v1.Cluster/DeactivateAccount", Requirement::Grant(Grant::Operate)),
    // Both calls also need the grant of the event: see `cluster/events.rs`.
    ("/certus.v1.Cluster/Preview", Requirement::Grant(Grant::Operate)),
    ("/certus.v1.Cluster/CarryOut", Requirement::Grant(Grant::Operate)),
    ("/certus.v1.Cluster/ListRestored", Requirement::Grant(Grant::Read)),
    // Needs admin for names that no token for services permits, and for a lifetime above the cluster's.
    ("/certus.v1.Cluster/Sign", Requirement::Grant(Grant::Operate)),
    ("/certus.v1.Cluster/AllowWorkload", Requirement::Grant(Grant::Operate)),
    ("/certus.v1.Cluster/ForbidWorkload", Requirement::Grant(Grant::Operate)),
    ("/certus.v1.Cluster/ListWorkloads", Requirement::Grant(Grant::Read)),
    ("/certus.v1.Cluster/ListFlows", Requirement::Grant(Grant::Read)),
    ("/certus.v1.Cluster/GetReport", Requirement::Grant(Grant::Read)),
    ("/certus.v1.Cluster/Outlook", Requirement::Grant(Grant::Read)),
    ("/certus.v1.Cluster/SetWebhook", Requirement::Grant(Grant::Admin)),
    ("/certus.v1.Cluster/AcceptClocks", Requirement::Grant(Grant::Admin)),
    ("/certus.v1.Cluster/EndStep", Requirement::Grant(Grant::Admin)),
    ("/certus.v1.Cluster/SetRule", Requirement::Grant(Grant::Admin)),
    ("/certus.v1.Cluster/ListRules", Requirement::Grant(Grant::Read)),
    ("/certus.v1.Cluster/TestRules", Requirement::Grant(Grant::Read)),
    ("/certus.v1.Cluster/CompanyRoot", Requirement::Grant(Grant::Admin)),
    ("/certus.v1.Cluster/ListBlocks", Requirement::Grant(Grant::Read)),
    ("/certus.v1.Cluster/ListServices", Requirement::Grant(Grant::Read)),
    ("/certus.v1.Cluster/Drain", Requirement::Grant(Grant::Operate)),
    ("/certus.v1.Cluster/SearchArchive", Requirement::Grant(Grant::Read)),
    ("/certus.v1.Cluster/ListAccess", Requirement::Grant(Grant::Read)),
    ("/certus.v1.Cluster/Plan", Requirement::Grant(Grant::Read)),
    ("/certus.v1.Cluster/Apply", Requirement::Grant(Grant::Admin)),
    ("/certus.v1.Cluster/ListCalls", Requirement::Grant(Grant::Read)),
    ("/certus.v1.Cluster/GrantAccess", Requirement::Grant(Grant::Admin)),
    // The answer has only what admits the caller, and the groups that it lacks.
    ("/certus.v1.Cluster/ListTargets", Requirement::Member),
    ("/certus.v1.Quorum/Replicate", Requirement::Manager),
    ("/certus.v1.Quorum/Snapshot", Requirement::Manager),
    ("/certus.v1.Quorum/Propose", Requirement::Manager),
    ("/certus.v1.Quorum/ReadIndex", Requirement::Manager),
    ("/certus.v1.Quorum/Enlist", Requirement::ManagerRole),
    ("/certus.v1.Quorum/Keys", Requirement::Manager),
    ("/certus.v1.Quorum/Retire", Requirement::Manager),
    ("/certus.v1.Quorum/Connected", Requirement::Manager),
    ("/certus.v1.Quorum/EnforcementHere", Requirement::Manager),
    ("/certus.v1.Quorum/RollCall", Requirement::Manager),
    ("/certus.v1.Quorum/Waiting", Requirement::Manager),
    ("/certus.v1.Quorum/Redeem", Requirement::Manager),
    ("/certus.v1.Quorum/RestoredHere", Requirement::Manager),
    ("/certus.v1.Quorum/FlowsHere", Requirement::Manager),
    ("/certus.v1.Quorum/ReportHere", Requirement::Manager),
    ("/certus.v1.Quorum/Outbox", Requirement::Manager),
    ("/certus.v1.Quorum/UseRootKey", Requirement::Manager),
    ("/certus.v1.Quorum/Stopping", Requirement::Manager),
    ("/certus.v1.Quorum/FollowDirectory", Requirement::Manager),
    ("/certus.v1.Quorum/DrainHere", Requirement::Manager),
    ("/certus.v1.Quorum/ReadSegment", Requirement::Manager),
    ("/certus.v1.Quorum/ListenersHere", Requirement::Manager),
    ("/certus.v1.Quorum/CallHours", Requirement::Manager),
];

/// The calls that a node with an expired certificate may make: its renewal, the return of its journal, and for a manager Raft messages.
/// If the certificates of all managers expired while they were off, they can still form a majority and then
/// renew.
pub const WITH_EXPIRED_CERTIFICATE: [&str; 6] = [
    "/certus.v1.Node/Renew",
    "/certus.v1.Node/ReturnJournal",
    "/certus.v1.Quorum/Replicate",
    "/certus.v1.Quorum/Snapshot",
    "/certus.v1.Quorum/ReadIndex",
    "/certus.v1.Quorum/RollCall",
];

/// Returns the requirement of `call`; `None` if there is no such call.
pub fn requirement(call: &str) -> Option<Requirement> {
    TABLE.iter().find(|(name, _)| *name == call).map(|(_, requirement)| *requirement)
}

/// Returns true if `call` changes nothing.
pub(super) fn only_reads(call: &str) -> bool {
    requirement(call) == Some(Requirement::Grant(Grant::Read))
        || ["/certus.v1.Cluster/Bundle", "/certus.v1.Cluster/ListManagers", "/certus.v1.Cluster/ListTargets"]
            .contains(&call)
}

/// The handling of a call at a manager that may lack committed entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum IfOutdated {
    /// It changes nothing, and answers from the local state once the caller's grant is confirmed.
    Reads,
    /// It may be needed to get a leader, so the logs of a majority decide instead.
    Repairs,
    /// It would decide by an outdated state.
    Fails,
}

/// Classifies a call of the service `Cluster`.
pub(super) fn if_outdated(call: &str) -> IfOutdated {
    match call.rsplit('/').next() {
        Some("AcceptClocks" | "RemoveManager") => IfOutdated::Repairs,
        Some("RevocationLists" | "Preview") => IfOutdated::Reads,
        _ if only_reads(call) => IfOutdated::Reads,
        _ => IfOutdated::Fails,
    }
}

/// The rights of a caller, according to its connection and its node record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CallerRights {
    /// The verified identity.
    pub identity: SpiffeId,
    /// The grant in its node record; `None` without an active record.
    pub grant: Option<Grant>,
    /// True if the caller is a registered manager.
    pub is_manager: bool,
    /// The expiry of the caller's certificate, if the caller was authenticated by its pinned key alone.
    pub expired_at: Option<UnixTime>,
}

/// Decides whether `caller` may make `call`.
pub fn decide(call: &str, caller: Option<&CallerRights>) -> Result<(), Diagnostic> {
    let Some(requirement) = requirement(call) else {
        return Err(Diagnostic::new(error_code::BAD_MESSAGE, "no such call").fact("call", call));
    };
    let caller = match (requirement, caller) {
        (Requirement::Nothing, _) => return Ok(()),
        (_, Some(caller)) => caller,
        (_, None) => {
            return Err(Diagnostic::new(error_code::NO_CERTIFICATE, "this call needs a client certificate")
                .fact("call", call)
                .compared("a certificate of this cluster", "none"));
        }
    };
    let refused = |expected: &str, actual: &str| {
        Diagnostic::new(error_code::PERMISSION_DENIED, format!("{} may not make this call", caller.identity))
            .fact("call", call)
            .compared(expected, actual)
    };
    if let Some(not_after) = caller.expired_at.filter(|_| !WITH_EXPIRED_CERTIFICATE.contains(&call)) {
        let message = format!(
            "the certificate of {} is outside its validity period: it must renew first",
            caller.identity
        );
        return Err(Diagnostic::new(error_code::EXPIRED, message)
            .fact("call", call)
            .fact("not after", not_after));
    }
    // The stream has the replicas of any service, and the journal.
    let requirement = match (call, caller.identity.role) {
        ("/certus.v1.Node/Watch", Role::Client) => Requirement::Grant(Grant::Read),
        _ => requirement,
    };
    match (requirement, caller.grant) {
        (Requirement::Certificate, _) => Ok(()),
        (_, None) => Err(refused("an active node of this cluster", "no active node record")),
        (Requirement::Grant(needed), Some(has)) if has < needed => {
            let hint = match caller.identity.role {
                Role::Client if has == Grant::None => {
                    format!(
                        "your login is only for `certus connect`; ask an admin if you need the permission level {needed}"
                    )
                }
                Role::Client => {
                    format!(
                        "ask an admin: certus cluster operators grant {} {needed}; after a login through a join rule, the rule sets the permission level. If no admin is left: certus cluster operators create, on a manager's machine",
                        caller.identity.id
                    )
                }
                Role::Worker | Role::Manager => "run the command as an operator: certus login".to_owned(),
            };
            Err(refused(&format!("permission level {needed}"), &format!("permission level {has}")).hint(hint))
        }
        (Requirement::Manager, _) if !caller.is_manager => {
            Err(refused("one of the cluster's managers", "a node that is not a manager"))
        }
        (Requirement::ManagerRole, _) if caller.identity.role != Role::Manager => {
            Err(refused("a node of role manager", &format!("a {}", caller.identity.role)))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rights(role: &str, grant: Option<Grant>) -> CallerRights {
        let identity = format!("spiffe://prod/{role}/x").parse().unwrap();
        CallerRights { identity, grant, is_manager: false, expired_at: None }
    }

    #[test]
    fn the_table_has_every_call_of_the_protocol_once() {
        let calls: Vec<&str> = TABLE.iter().map(|(call, _)| *call).collect();
        assert_eq!(calls, certus_wire::CALLS);
    }

    #[test]
    fn i13_only_the_bootstrap_calls_need_no_certificate() {
        for (call, _) in TABLE {
            let bootstrap = call.starts_with("/certus.v1.Bootstrap/");
            assert_eq!(decide(call, None).is_ok(), bootstrap, "{call}");
        }
        assert!(decide("/certus.v1.Cluster/Nonsense", Some(&rights("client", Some(Grant::Admin)))).is_err());
    }

    #[test]
    fn no_call_that_may_change_the_cluster_can_be_hurried() {
        let reading =
            ["Status", "Bundle", "List", "Get", "Enforcement", "Outlook", "Plan", "Search", "TestRules"];
        for (call, _) in TABLE {
            let name = call.strip_prefix("/certus.v1.Cluster/").unwrap_or_default();
            assert_eq!(only_reads(call), reading.iter().any(|start| name.starts_with(start)), "{call}");
        }
    }

    #[test]
    fn each_grant_permits_only_what_the_table_says() {
        for (call, requirement) in TABLE {
            for grant in Grant::ALL {
                let expected = match requirement {
                    _ if call.ends_with("/Watch") => grant >= Grant::Read,
                    Requirement::Nothing | Requirement::Certificate | Requirement::Member => true,
                    Requirement::Grant(needed) => grant >= *needed,
                    Requirement::Manager | Requirement::ManagerRole => false,
                };
                let got = decide(call, Some(&rights("client", Some(grant)))).is_ok();
                assert_eq!(got, expected, "{call} with grant {grant}");
            }
            let removed = decide(call, Some(&rights("worker", None))).is_ok();
            assert_eq!(
                removed,
                *requirement == Requirement::Nothing || call.ends_with("/ReturnJournal"),
                "{call} without a record"
            );
        }
    }

    #[test]
    fn i13_managers_calls_are_for_managers_only() {
        for (call, requirement) in TABLE.iter().filter(|(call, _)| call.starts_with("/certus.v1.Quorum/")) {
            for role in ["worker", "client"] {
                let caller = CallerRights { is_manager: false, ..rights(role, Some(Grant::Admin)) };
                assert!(decide(call, Some(&caller)).is_err(), "{call} by a {role}");
            }
            let newcomer = rights("manager", Some(Grant::None));
            assert_eq!(
                decide(call, Some(&newcomer)).is_ok(),
                *requirement == Requirement::ManagerRole,
                "{call}"
            );
            let present = CallerRights { is_manager: true, ..newcomer };
            assert!(decide(call, Some(&present)).is_ok(), "{call}");
            let removed = CallerRights { grant: None, ..present };
            assert!(decide(call, Some(&removed)).is_err(), "{call} by a removed manager");
        }
    }

    #[test]
    fn i10_i13_an_expired_manager_may_only_replicate_and_renew() {
        let expired = CallerRights {
            is_manager: true,
            expired_at: Some(UnixTime::default()),
            ..rights("manager", Some(Grant::Admin))
        };
        for (call, requirement) in
            TABLE.iter().filter(|(_, requirement)| *requirement != Requirement::Nothing)
        {
            assert_eq!(
                decide(call, Some(&expired)).is_ok(),
                WITH_EXPIRED_CERTIFICATE.contains(call),
                "{call} ({requirement:?})"
            );
            if *requirement == Requirement::Certificate {
                continue;
            }
            let removed = CallerRights { grant: None, ..expired.clone() };
            assert!(decide(call, Some(&removed)).is_err(), "{call} by a removed manager");
            let joining = CallerRights { is_manager: false, ..expired.clone() };
            assert!(
                decide(call, Some(&joining)).is_err() || *requirement == Requirement::Member,
                "{call} by a node that is not a member yet"
            );
        }
    }
}
