//! The retry policy of each call: one table, which a test compares with the protocol.
//!
//! A call whose connection broke may have taken effect. It is repeated at another manager only if that
//! changes nothing, or has the same result again. A call that is not in the table is made once.

/// The action if no answer to a call arrives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Repeat {
    /// Call another manager.
    Freely,
    /// As `Freely`, and the call changes nothing, so its outcome is never in doubt.
    Read,
    /// Fail. Another manager is called only if the request was certainly not sent.
    Never,
    /// As `Never`, and the answer is a stream, which is not read to its end first.
    Stream,
}

impl Repeat {
    pub(super) fn is_free(self) -> bool {
        matches!(self, Repeat::Freely | Repeat::Read)
    }
}

/// Every call, in the order of the protocol.
const TABLE: &[(&str, Repeat)] = &[
    ("/certus.v1.Bootstrap/Info", Repeat::Freely),
    // The same token and key give the same certificate.
    ("/certus.v1.Bootstrap/Join", Repeat::Freely),
    // The same key gives the same code.
    ("/certus.v1.Bootstrap/Login", Repeat::Freely),
    // As with `Join`.
    ("/certus.v1.Bootstrap/Admit", Repeat::Freely),
    ("/certus.v1.Bootstrap/ListProviders", Repeat::Freely),
    // The provider refuses a code that was used.
    ("/certus.v1.Bootstrap/RedeemCode", Repeat::Freely),
    // It is for one manager, and no other can answer for it.
    ("/certus.v1.Bootstrap/GiveWay", Repeat::Never),
    ("/certus.v1.Bootstrap/ReturnJournal", Repeat::Freely),
    // The same key gives the same certificate.
    ("/certus.v1.Node/Renew", Repeat::Freely),
    ("/certus.v1.Node/Watch", Repeat::Stream),
    // The same key gives the same certificate.
    ("/certus.v1.Node/Certify", Repeat::Freely),
    // What is on record already is skipped.
    ("/certus.v1.Node/ReturnJournal", Repeat::Freely),
    ("/certus.v1.Node/MetricsTargets", Repeat::Read),
    ("/certus.v1.Cluster/Status", Repeat::Read),
    ("/certus.v1.Cluster/Bundle", Repeat::Read),
    // A token whose answer was lost is useless and expires by itself.
    ("/certus.v1.Cluster/CreateToken", Repeat::Freely),
    ("/certus.v1.Cluster/ListTokens", Repeat::Read),
    // A repeated call reports that it was revoked before: see `ApiError::RefusedAgain`.
    ("/certus.v1.Cluster/RevokeToken", Repeat::Freely),
    ("/certus.v1.Cluster/ListNodes", Repeat::Read),
    ("/certus.v1.Cluster/GetNode", Repeat::Read),
    ("/certus.v1.Cluster/ListCerts", Repeat::Read),
    ("/certus.v1.Cluster/GetCert", Repeat::Read),
    // A repeated call reports that it was revoked before.
    ("/certus.v1.Cluster/Revoke", Repeat::Freely),
    ("/certus.v1.Cluster/RevokeFormer", Repeat::Freely),
    ("/certus.v1.Cluster/Enforcement", Repeat::Read),
    // A node that gets the directive twice renews twice, and still has one certificate.
    ("/certus.v1.Cluster/Rotate", Repeat::Freely),
    ("/certus.v1.Cluster/RotateRoot", Repeat::Never),
    ("/certus.v1.Cluster/ListManagers", Repeat::Read),
    // Operators change the managers' membership step by step, and check before they repeat.
    ("/certus.v1.Cluster/PromoteManager", Repeat::Never),
    ("/certus.v1.Cluster/RemoveManager", Repeat::Never),
    ("/certus.v1.Cluster/ListAudit", Repeat::Read),
    ("/certus.v1.Cluster/ListWaiting", Repeat::Read),
    // A repeated call reports that it was approved before, and by whom.
    ("/certus.v1.Cluster/Approve", Repeat::Never),
    // The same policy, settings, terms or grant again changes nothing.
    ("/certus.v1.Cluster/SetPolicy", Repeat::Freely),
    ("/certus.v1.Cluster/SetSettings", Repeat::Freely),
    ("/certus.v1.Cluster/SetTerms", Repeat::Freely),
    ("/certus.v1.Cluster/SetGrant", Repeat::Freely),
    ("/certus.v1.Cluster/RevocationLists", Repeat::Read),
    ("/certus.v1.Cluster/AddRevocationLists", Repeat::Freely),
    ("/certus.v1.Cluster/ReturnRevocationLists", Repeat::Freely),
    // As with `CreateToken`, the first one is useless.
    ("/certus.v1.Cluster/CreateServiceToken", Repeat::Freely),
    ("/certus.v1.Cluster/ListAccounts", Repeat::Read),
    // A repeated call reports that the account is deactivated.
    ("/certus.v1.Cluster/DeactivateAccount", Repeat::Never),
    ("/certus.v1.Cluster/Preview", Repeat::Read),
    // A repeated call would report no effects.
    ("/certus.v1.Cluster/CarryOut", Repeat::Never),
    ("/certus.v1.Cluster/ListRestored", Repeat::Read),
    // The second certificate replaces the first, which nobody has received.
    ("/certus.v1.Cluster/Sign", Repeat::Freely),
    ("/certus.v1.Cluster/AllowWorkload", Repeat::Freely),
    // A repeated call would report that there is no rule.
    ("/certus.v1.Cluster/ForbidWorkload", Repeat::Never),
    ("/certus.v1.Cluster/ListWorkloads", Repeat::Read),
    ("/certus.v1.Cluster/ListFlows", Repeat::Read),
    ("/certus.v1.Cluster/GetReport", Repeat::Read),
    ("/certus.v1.Cluster/Outlook", Repeat::Read),
    // The second secret replaces the first, which nobody has received.
    ("/certus.v1.Cluster/SetWebhook", Repeat::Freely),
    ("/certus.v1.Cluster/AcceptClocks", Repeat::Freely),
    ("/certus.v1.Cluster/EndStep", Repeat::Freely),
    ("/certus.v1.Cluster/SetRule", Repeat::Freely),
    ("/certus.v1.Cluster/ListRules", Repeat::Read),
    ("/certus.v1.Cluster/TestRules", Repeat::Read),
    ("/certus.v1.Cluster/CompanyRoot", Repeat::Freely),
    ("/certus.v1.Cluster/ListBlocks", Repeat::Read),
    ("/certus.v1.Cluster/ListServices", Repeat::Read),
    ("/certus.v1.Cluster/Drain", Repeat::Freely),
    ("/certus.v1.Cluster/SearchArchive", Repeat::Read),
    ("/certus.v1.Cluster/ListAccess", Repeat::Read),
    ("/certus.v1.Cluster/Plan", Repeat::Freely),
    ("/certus.v1.Cluster/Apply", Repeat::Freely),
    ("/certus.v1.Cluster/ListCalls", Repeat::Read),
    ("/certus.v1.Cluster/GrantAccess", Repeat::Never),
    ("/certus.v1.Cluster/ListTargets", Repeat::Read),
    // Managers call each other over their own channels (`manager_channel`).
    ("/certus.v1.Quorum/Replicate", Repeat::Never),
    ("/certus.v1.Quorum/Snapshot", Repeat::Never),
    ("/certus.v1.Quorum/Propose", Repeat::Never),
    ("/certus.v1.Quorum/ReadIndex", Repeat::Never),
    ("/certus.v1.Quorum/Enlist", Repeat::Never),
    ("/certus.v1.Quorum/Keys", Repeat::Never),
    ("/certus.v1.Quorum/Retire", Repeat::Never),
    ("/certus.v1.Quorum/Connected", Repeat::Never),
    ("/certus.v1.Quorum/EnforcementHere", Repeat::Never),
    ("/certus.v1.Quorum/RollCall", Repeat::Never),
    ("/certus.v1.Quorum/Waiting", Repeat::Never),
    ("/certus.v1.Quorum/Redeem", Repeat::Never),
    ("/certus.v1.Quorum/RestoredHere", Repeat::Never),
    ("/certus.v1.Quorum/FlowsHere", Repeat::Never),
    ("/certus.v1.Quorum/ReportHere", Repeat::Never),
    ("/certus.v1.Quorum/Outbox", Repeat::Never),
    ("/certus.v1.Quorum/UseRootKey", Repeat::Never),
    ("/certus.v1.Quorum/Stopping", Repeat::Never),
    ("/certus.v1.Quorum/FollowDirectory", Repeat::Never),
    ("/certus.v1.Quorum/DrainHere", Repeat::Never),
    ("/certus.v1.Quorum/ReadSegment", Repeat::Never),
    ("/certus.v1.Quorum/ListenersHere", Repeat::Never),
    ("/certus.v1.Quorum/CallHours", Repeat::Never),
];

/// Returns what to do if `call` gets no answer.
pub(super) fn repeat(call: &str) -> Repeat {
    TABLE.iter().find(|(name, _)| *name == call).map_or(Repeat::Never, |(_, repeat)| *repeat)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_lists_each_call_of_the_protocol_once() {
        let calls: Vec<&str> = TABLE.iter().map(|(call, _)| *call).collect();
        assert_eq!(calls, certus_wire::CALLS);
        assert_eq!(repeat("/certus.v1.Cluster/Nonsense"), Repeat::Never);
    }
}
