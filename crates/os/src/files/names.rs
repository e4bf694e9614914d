//! The names of the files in a data directory.

/// The lock of the data directory.
pub const LOCK: &str = "lock";
/// The admin socket.
pub const ADMIN_SOCKET: &str = "admin.sock";
/// The directory of the identities, each in `ROLE-ID`.
pub const CERTS: &str = "certs";
/// The managers' addresses, in the data directory and for each identity.
pub const MANAGERS: &str = "managers";
/// The key for end-to-end sessions.
pub const AGENT_KEY: &str = "agent.key";
/// The directory in which a worker stages the files of other programs.
pub const PROGRAMS: &str = "programs";
/// The same for `publish`, if it is delivered apart from them.
pub const PUBLISH: &str = "publish";
/// The directory in which a worker remembers what the Envoy of each workload has accepted.
pub const WORKLOADS: &str = "workloads";

/// The files and directories in a data directory that only Certus writes. The admin socket is created anew at
/// each start. `manager` and `audit.sent` belong to managers.
pub(crate) const DATA_DIR_ENTRIES: [&str; 16] = [
    LOCK,
    MANAGERS,
    AGENT_KEY,
    "access.jsonl",
    "access.1.jsonl",
    "audit.jsonl",
    "audit.1.jsonl",
    "audit.sent",
    CERTS,
    "manager",
    "acme",
    "vault",
    "ct-watch",
    PROGRAMS,
    PUBLISH,
    WORKLOADS,
];

/// Key and certificate chain of an identity. The authoritative file.
pub const CREDENTIALS: &str = "credentials.pem";
/// The trust bundle of an identity.
pub const BUNDLE: &str = "bundle.pem";
/// The certificate chain, for other programs.
pub const CERTIFICATE: &str = "node.crt";
/// The private key, for other programs.
pub const KEY: &str = "node.key";
/// The same two for the identity of a person or program that only calls. The names above are links to them.
pub const CLIENT_CERTIFICATE: &str = "client.crt";
/// The private key of such an identity.
pub const CLIENT_KEY: &str = "client.key";
/// The trusted roots, for other programs.
pub const ROOTS: &str = "ca.crt";
/// The key of a certificate that was requested but not yet issued.
pub const PENDING_KEY: &str = "pending.key";
/// The key with which a node that has credentials joins again. Never the pending key: if the answer to a renewal was
/// lost, that one has a certificate, and managers admit no key twice.
pub const REJOINING_KEY: &str = "rejoining.key";
/// The fingerprint of a certificate whose node was removed from the cluster.
pub const REMOVED: &str = "removed";
/// The fingerprint of a certificate that the managers refused to renew.
pub const REFUSED: &str = "refused";
/// The withdrawals that a node keeps for the managers, sealed.
pub const JOURNAL: &str = "journal";
/// The origins of its certificates, sealed.
pub const RECEIPTS: &str = "receipts";
/// The last known replicas of the services that a worker calls.
pub const REPLICAS: &str = "replicas";
/// The access rules of a worker's services.
pub const ACCESS: &str = "access";
/// The revocation lists that it has last given to other programs.
pub const LISTS: &str = "lists";
