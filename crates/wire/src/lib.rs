//! The protocol of the managers' API: the generated types, and their conversions to and from the types of
//! `pki`. Also the types of the two protocols that a worker serves to workloads.
//!
//! All data from the network is validated here, by `TryFrom` or a conversion function.

pub mod access;
mod bundle;
mod convert;
pub mod directory;
pub mod lists;
pub mod rpc;
pub mod status;
pub mod traffic;

pub use bundle::{bundle_from_wire, bundle_to_wire, credentials_from_wire, kept_from_wire, kept_to_wire};
pub use convert::{
    Malformed, cert_id, cert_id_to_wire, csr_of, epoch, epoch_to_wire, hash, identity, names, parsed, reason,
    secret_hash, serial, token_id,
};

/// The generated types and services of `certus.v1`.
#[allow(missing_docs, clippy::all, unreachable_pub)]
#[rustfmt::skip]
pub mod v1;

/// The generated types and services of the SPIFFE Workload API.
#[allow(missing_docs, clippy::all, unreachable_pub)]
#[rustfmt::skip]
pub mod spiffe;

/// The generated types and services of Envoy's secret discovery service.
#[allow(missing_docs, clippy::all, unreachable_pub)]
#[rustfmt::skip]
pub mod sds;

/// Omits the key (I7).
impl std::fmt::Debug for spiffe::X509svid {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("X509svid").field("spiffe_id", &self.spiffe_id).finish_non_exhaustive()
    }
}

/// Omits the bytes, which may be a key (I7).
impl std::fmt::Debug for sds::DataSource {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("DataSource").finish_non_exhaustive()
    }
}

/// Omits the token's secret (I7).
impl std::fmt::Debug for v1::JoinRequest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let role = &self.role;
        let id = &self.id;
        f.debug_struct("JoinRequest").field("role", role).field("id", id).finish_non_exhaustive()
    }
}

macro_rules! debug_without_token {
    ($($request:ident),*) => {$(
        /// Omits the token (I7).
        impl std::fmt::Debug for v1::$request {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.debug_struct(stringify!($request)).finish_non_exhaustive()
            }
        }
    )*};
}
debug_without_token!(AdmitRequest, RenewRequest, TestRulesRequest);

/// Omits the code (I7).
impl std::fmt::Debug for v1::RedeemCodeRequest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RedeemCodeRequest").field("issuer", &self.issuer).finish_non_exhaustive()
    }
}

/// Omits the tokens (I7).
impl std::fmt::Debug for v1::RedeemCodeReply {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RedeemCodeReply").field("error", &self.error).finish_non_exhaustive()
    }
}

/// Omits the token (I7).
impl std::fmt::Debug for v1::CreateTokenReply {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CreateTokenReply").field("expires_at", &self.expires_at).finish_non_exhaustive()
    }
}

/// Omits the key and the secret path (I7).
impl std::fmt::Debug for v1::ServiceToken {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let id = &self.id;
        let directory = &self.directory;
        f.debug_struct("ServiceToken").field("id", id).field("directory", directory).finish_non_exhaustive()
    }
}

/// The largest accepted message: a bundle with 100,000 revocations has about 10 MB.
pub const MESSAGE_BYTES_MAX: usize = 32 << 20;
/// The header of a call that only reads, and prefers a quick answer to one that includes a slow manager.
pub const HURRY_HEADER: &str = "certus-hurry";
/// The header of an answer from a manager that may lack committed changes. The call has changed nothing, so the client may
/// repeat it at another manager.
pub const OUTDATED_HEADER: &str = "certus-outdated";

/// The number of certificates whose holders a node can request in one report, and receive in one update.
pub const HOLDERS_AT_ONCE: usize = 256;

/// The number of entries of each kind in a [`v1::KeptTrust`] that is sent. With more, a request could exceed its limit.
pub const KEPT_AT_ONCE: usize = 200;

/// The number of failures in a [`v1::Dependents`]. With more, a request could exceed its limit.
pub const FAILURES_AT_ONCE: usize = 10;

/// The claim by which a rule for pods requires TokenReview; its value is `*`. No token of Kubernetes has it, so such a
/// rule admits nobody at an older manager.
pub const REVIEW_CLAIM: &str = "certus-token-review";

/// The path of every call, `/certus.v1.Service/Method`, in the order of the protocol.
///
/// A test compares the table of required permissions with this list.
pub const CALLS: &[&str] = &[
    "/certus.v1.Bootstrap/Info",
    "/certus.v1.Bootstrap/Join",
    "/certus.v1.Bootstrap/Login",
    "/certus.v1.Bootstrap/Admit",
    "/certus.v1.Bootstrap/ListProviders",
    "/certus.v1.Bootstrap/RedeemCode",
    "/certus.v1.Bootstrap/GiveWay",
    "/certus.v1.Bootstrap/ReturnJournal",
    "/certus.v1.Node/Renew",
    "/certus.v1.Node/Watch",
    "/certus.v1.Node/Certify",
    "/certus.v1.Node/ReturnJournal",
    "/certus.v1.Node/MetricsTargets",
    "/certus.v1.Cluster/Status",
    "/certus.v1.Cluster/Bundle",
    "/certus.v1.Cluster/CreateToken",
    "/certus.v1.Cluster/ListTokens",
    "/certus.v1.Cluster/RevokeToken",
    "/certus.v1.Cluster/ListNodes",
    "/certus.v1.Cluster/GetNode",
    "/certus.v1.Cluster/ListCerts",
    "/certus.v1.Cluster/GetCert",
    "/certus.v1.Cluster/Revoke",
    "/certus.v1.Cluster/RevokeFormer",
    "/certus.v1.Cluster/Enforcement",
    "/certus.v1.Cluster/Rotate",
    "/certus.v1.Cluster/RotateRoot",
    "/certus.v1.Cluster/ListManagers",
    "/certus.v1.Cluster/PromoteManager",
    "/certus.v1.Cluster/RemoveManager",
    "/certus.v1.Cluster/ListAudit",
    "/certus.v1.Cluster/ListWaiting",
    "/certus.v1.Cluster/Approve",
    "/certus.v1.Cluster/SetPolicy",
    "/certus.v1.Cluster/SetSettings",
    "/certus.v1.Cluster/SetTerms",
    "/certus.v1.Cluster/SetGrant",
    "/certus.v1.Cluster/RevocationLists",
    "/certus.v1.Cluster/AddRevocationLists",
    "/certus.v1.Cluster/ReturnRevocationLists",
    "/certus.v1.Cluster/CreateServiceToken",
    "/certus.v1.Cluster/ListAccounts",
    "/certus.v1.Cluster/DeactivateAccount",
    "/certus.v1.Cluster/Preview",
    "/certus.v1.Cluster/CarryOut",
    "/certus.v1.Cluster/ListRestored",
    "/certus.v1.Cluster/Sign",
    "/certus.v1.Cluster/AllowWorkload",
    "/certus.v1.Cluster/ForbidWorkload",
    "/certus.v1.Cluster/ListWorkloads",
    "/certus.v1.Cluster/ListFlows",
    "/certus.v1.Cluster/GetReport",
    "/certus.v1.Cluster/Outlook",
    "/certus.v1.Cluster/SetWebhook",
    "/certus.v1.Cluster/AcceptClocks",
    "/certus.v1.Cluster/EndStep",
    "/certus.v1.Cluster/SetRule",
    "/certus.v1.Cluster/ListRules",
    "/certus.v1.Cluster/TestRules",
    "/certus.v1.Cluster/CompanyRoot",
    "/certus.v1.Cluster/ListBlocks",
    "/certus.v1.Cluster/ListServices",
    "/certus.v1.Cluster/Drain",
    "/certus.v1.Cluster/SearchArchive",
    "/certus.v1.Cluster/ListAccess",
    "/certus.v1.Cluster/Plan",
    "/certus.v1.Cluster/Apply",
    "/certus.v1.Cluster/ListCalls",
    "/certus.v1.Cluster/GrantAccess",
    "/certus.v1.Cluster/ListTargets",
    "/certus.v1.Quorum/Replicate",
    "/certus.v1.Quorum/Snapshot",
    "/certus.v1.Quorum/Propose",
    "/certus.v1.Quorum/ReadIndex",
    "/certus.v1.Quorum/Enlist",
    "/certus.v1.Quorum/Keys",
    "/certus.v1.Quorum/Retire",
    "/certus.v1.Quorum/Connected",
    "/certus.v1.Quorum/EnforcementHere",
    "/certus.v1.Quorum/RollCall",
    "/certus.v1.Quorum/Waiting",
    "/certus.v1.Quorum/Redeem",
    "/certus.v1.Quorum/RestoredHere",
    "/certus.v1.Quorum/FlowsHere",
    "/certus.v1.Quorum/ReportHere",
    "/certus.v1.Quorum/Outbox",
    "/certus.v1.Quorum/UseRootKey",
    "/certus.v1.Quorum/Stopping",
    "/certus.v1.Quorum/FollowDirectory",
    "/certus.v1.Quorum/DrainHere",
    "/certus.v1.Quorum/ReadSegment",
    "/certus.v1.Quorum/ListenersHere",
    "/certus.v1.Quorum/CallHours",
];

#[cfg(test)]
mod tests {
    use super::v1;

    #[test]
    fn i7_messages_do_not_show_the_secrets_they_carry() {
        let secret = vec![0xab; 16];
        let join = v1::JoinRequest {
            secret: secret.clone(),
            role: "worker".into(),
            id: "web-1".into(),
            csr: vec![],
        };
        let shown = format!(
            "{join:?} {:?}",
            v1::CreateTokenReply { token: "abab".into(), expires_at: 7, ..Default::default() }
        );
        assert!(shown.contains("web-1") && shown.contains('7'), "{shown}");
        assert!(!shown.contains("171") && !shown.contains("ab"), "{shown}");
        let service = v1::ServiceToken { hmac_key: "abab".into(), ..v1::ServiceToken::default() };
        assert!(!format!("{service:?}").contains("ab"));
        let svid = super::spiffe::X509svid { x509_svid_key: secret.clone(), ..Default::default() };
        assert!(!format!("{svid:?} {:?}", super::sds::DataSource { inline_bytes: secret }).contains("171"));
    }

    /// The list of calls is written by hand and must match the protocol.
    #[test]
    fn calls_match_the_protocol() {
        let protocol = include_str!("../proto/certus/v1/certus.proto");
        let mut service = "";
        let mut calls = Vec::new();
        for line in protocol.lines().map(str::trim) {
            if let Some(name) = line.strip_prefix("service ") {
                service = name.trim_end_matches(" {");
            }
            if let Some(call) = line.strip_prefix("rpc ") {
                let method = call.split('(').next().unwrap_or_default();
                calls.push(format!("/certus.v1.{service}/{method}"));
            }
        }
        assert_eq!(calls, super::CALLS);
    }
}
