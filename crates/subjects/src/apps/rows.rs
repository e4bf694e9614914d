//! The rows of ACME accounts, workload rules, and the certificates of applications.

use certus_pki::{CertId, San, Sha256, SpiffeId, UnixTime};

use super::{
    AccountId, AuthorizationId, AuthorizationOutcome, DayCount, NameProof, OrderId, RuleId, ServiceAccount,
    ServiceCert, WorkloadRule,
};
use crate::cluster::{Since, Until};
use crate::roots::ChainRoot;
use crate::tables::{Nul, Slash, keys, rows};

keys! {
    AccountId => |id, out| (id.token, id.number).push(out);
    OrderId => |id, out| out.extend(id.0);
    AuthorizationId => |id, out| (id.expires_at, (id.account, id.order), &id.name).push(out);
    RuleId => |id, out| (Slash(id.workload), id.nodes).push(out);
}

rows! {
    ACCOUNTS[AccountId]: ServiceAccount = "service account/";
    ACCOUNTS_BY_KEY[Sha256]: AccountId = "service account key/";
    SUSPENDED_ACCOUNTS[AccountId]: Since = "suspended/";
    /// Ordered by the expiry of their order.
    AUTHORIZATIONS[AuthorizationId]: AuthorizationOutcome = "authorization/";
    PROOFS[AccountId, San]: NameProof = "service proof/";
    /// The authorization in which an account last validated a name.
    PROVEN_BY[AccountId, San]: AuthorizationId = "proven by/";
    ORDERS[AccountId, OrderId]: CertId = "service order/";
    WORKLOAD_RULES[RuleId]: WorkloadRule = "workload rule/";
    SERVICE_CERTS[CertId]: ServiceCert = "service cert/";
    SERVICE_CERTS_BY_EXPIRY[UnixTime, CertId]: () = "service expiry/";
    /// Exists once the next three indexes are complete, which the feature `safe-defaults` brings about.
    INDEXED: Since = "service indexes";
    /// The certificates that are not revoked, by each name in lower case and by expiry.
    SERVICE_CERTS_BY_NAME[Nul<String>, UnixTime, CertId]: () = "service by name/";
    /// The certificates that the status may report, by issuer and by the time from which it may. The value is the expiry.
    SERVICE_CERTS_BY_WARNING[Sha256, UnixTime, CertId]: Until = "service by warning/";
    /// The certificates that are not revoked, by the hash of their key.
    SERVICE_CERTS_BY_KEY[Sha256, CertId]: () = "service by key/";
    /// The newest certificate with each name.
    SERVICE_NAMES[String]: CertId = "service name/";
    /// The last certificate of each series.
    SERIES[Sha256]: CertId = "service series/";
    /// By certificate: the successor whose order named that certificate in `replaces`.
    SUCCESSORS[CertId]: CertId = "service successor/";
    CHAIN_ROOTS[CertId]: ChainRoot = "chain root/";
    /// The keys that were reported as compromised.
    REVOKED_SERVICE_KEYS[Sha256]: CertId = "service revoked key/";
    /// By expiry: the certificates that a worker has requested for applications and workloads.
    DEPENDENTS[Slash<SpiffeId>, UnixTime, CertId]: () = "dependent/";
    DEPENDENTS_COUNTS[SpiffeId]: DayCount = "dependents count/";
    /// Exists once a certificate was archived.
    SERVED: Since = "served";
}
