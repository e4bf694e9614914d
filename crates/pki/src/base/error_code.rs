//! Stable error codes. Each has an entry in `docs/troubleshooting.md`.
//!
//! A code never gets another meaning. 11xx: certificates and agent ids of peers; 12xx: keys, files and
//! encodings; 21xx: tokens and joining; 22xx: rejections by the CA; 23xx: connections to managers; 31xx:
//! nodes; 32xx: transports; 33xx: findings of `certus doctor`; 41xx: initialisation, the manager's storage,
//! CA directories; 51xx: usage and configuration.

use std::fmt;

/// A stable error code, written `CT-1101`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ErrorCode(u16);

impl ErrorCode {
    /// Returns the code with this number, as received from a peer.
    pub const fn from_number(number: u16) -> ErrorCode {
        ErrorCode(number)
    }

    /// Returns the number.
    pub const fn number(self) -> u16 {
        self.0
    }
}

impl fmt::Display for ErrorCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "CT-{:04}", self.0)
    }
}

macro_rules! codes {
    ($($(#[$doc:meta])* $name:ident = $number:literal;)*) => {
        $($(#[$doc])* pub const $name: ErrorCode = ErrorCode($number);)*

        /// All codes in order.
        pub const ALL: &[ErrorCode] = &[$($name),*];
    };
}

codes! {
    /// The chain does not lead to a trusted root.
    UNKNOWN_AUTHORITY = 1101;
    /// A certificate has expired.
    EXPIRED = 1102;
    /// A certificate is not valid yet.
    NOT_YET_VALID = 1103;
    /// The peer presented no certificate, and one is required.
    NO_CERTIFICATE = 1104;
    /// The certificate was revoked.
    REVOKED = 1105;
    /// The issuer is not an active issuer of the cluster.
    ISSUER_NOT_ACTIVE = 1106;
    /// The certificate belongs to another cluster.
    WRONG_CLUSTER = 1107;
    /// The policy does not accept the identity.
    NOT_ALLOWED = 1108;
    /// The certificate is not valid for this side of a connection.
    WRONG_PURPOSE = 1109;
    /// The certificate does not have exactly one identity.
    NO_IDENTITY = 1110;
    /// The peer presented a CA certificate, or a leaf without digitalSignature.
    NOT_A_LEAF = 1111;
    /// A signature in the chain is invalid.
    BAD_SIGNATURE = 1112;
    /// A certificate is malformed, or breaks a rule of RFC 5280.
    MALFORMED_CERTIFICATE = 1113;
    /// The peer rejected our certificate.
    PEER_REJECTED_US = 1114;
    /// The handshake failed, but not because of a certificate.
    HANDSHAKE_FAILED = 1115;
    /// The handshake took too long.
    HANDSHAKE_TIMEOUT = 1116;
    /// The peer does not hold the key of the expected agent.
    E2E_WRONG_PEER = 1117;
    /// The peer does not accept this agent.
    E2E_REFUSED = 1118;
    /// The end-to-end session is malformed or was cut off, or the peers bind it to different connections.
    E2E_FAILED = 1119;
    /// The peer's certificate lacks a required name.
    NAME_MISSING = 1120;
    /// The key type of the certificate is not accepted.
    KEY_NOT_ACCEPTED = 1121;
    /// The connection is plaintext, which is not accepted.
    PLAINTEXT = 1122;
    /// A bearer token is missing or not accepted.
    BEARER_REJECTED = 1123;
    /// An SSH key is not a certificate that Certus has made for a person, or for a worker.
    SSH_CERTIFICATE = 1124;

    /// A private key does not belong to its certificate.
    KEY_MISMATCH = 1201;
    /// The type or size of a key is not accepted.
    BAD_KEY = 1202;
    /// Text or bytes are not the expected PEM or DER.
    BAD_ENCODING = 1203;
    /// A certificate request is not accepted.
    BAD_REQUEST = 1204;
    /// A name is not valid in a certificate.
    BAD_NAME = 1205;
    /// Signing failed.
    SIGNING_FAILED = 1206;
    /// A passphrase is wrong.
    WRONG_PASSPHRASE = 1207;
    /// A key or a container is encrypted, and no passphrase was given.
    PASSPHRASE_NEEDED = 1208;
    /// A revocation list cannot be parsed or used.
    BAD_CRL = 1209;
    /// A PKCS#12 container cannot be read or written.
    BAD_PKCS12 = 1210;
    /// A CA's name constraints exclude a name.
    OUTSIDE_CONSTRAINTS = 1211;
    /// The signing policy does not accept a requested name.
    NAME_NOT_ALLOWED = 1212;
    /// The certificate does not have the required name.
    WRONG_NAME = 1213;
    /// A certificate breaks a rule for its position in a chain.
    BROKEN_RULE = 1214;
    /// A PKCS#11 URI, its module or its key cannot be used.
    HARDWARE_KEY = 1215;
    /// A PKCS#11 token is absent, fails or is busy.
    HARDWARE_UNAVAILABLE = 1216;
    /// The PIN of a PKCS#11 token is missing or wrong.
    HARDWARE_PIN = 1217;

    /// The manager's chain does not contain the root that the token pins.
    WRONG_PIN = 2101;
    /// The token is unknown.
    UNKNOWN_TOKEN = 2102;
    /// The token has expired.
    TOKEN_EXPIRED = 2103;
    /// The token has no uses left.
    TOKEN_USED_UP = 2104;
    /// The token admits another role.
    TOKEN_WRONG_ROLE = 2105;
    /// The id belongs to another key.
    ID_IN_USE = 2106;
    /// The peer is not a manager of the cluster.
    NOT_A_MANAGER = 2107;
    /// The token was revoked.
    TOKEN_REVOKED = 2108;
    /// The token admits only another id.
    TOKEN_WRONG_ID = 2109;
    /// Text that is not a token.
    NOT_A_TOKEN = 2110;
    /// No rule admits the token of an OpenID Connect issuer.
    NO_RULE_ADMITS = 2111;
    /// The token of an OpenID Connect issuer could not be obtained.
    NO_OIDC_TOKEN = 2112;
    /// A manager cannot ask Kubernetes whether the pod of a token exists.
    NO_TOKEN_REVIEW = 2113;

    /// The caller lacks the permission for this call.
    PERMISSION_DENIED = 2201;
    /// The node is unknown.
    UNKNOWN_NODE = 2202;
    /// The certificate is unknown.
    UNKNOWN_CERTIFICATE = 2203;
    /// The certificate was revoked, or is no longer the node's.
    RENEWAL_BARRED = 2204;
    /// The issuer would expire before the new certificate.
    ISSUER_TOO_SHORT = 2205;
    /// The cluster is already initialised.
    ALREADY_FOUNDED = 2206;
    /// The cluster is not initialised yet.
    NOT_FOUNDED = 2207;
    /// A signed certificate differs from its plan.
    PLAN_MISMATCH = 2208;
    /// A serial number was used before.
    SERIAL_REPEATED = 2209;
    /// Too many calls without a certificate from one address.
    RATE_LIMITED = 2210;
    /// The request exceeds a limit.
    OUT_OF_BOUNDS = 2211;
    /// The manager cannot answer now.
    UNAVAILABLE = 2212;
    /// A request or response cannot be parsed.
    BAD_MESSAGE = 2213;
    /// The certificate or node was revoked before.
    ALREADY_REVOKED = 2214;
    /// The ACME account is unknown, or has ended.
    UNKNOWN_ACCOUNT = 2215;
    /// The cluster has no such admission rule.
    UNKNOWN_RULE = 2216;

    /// No manager is reachable.
    UNREACHABLE = 2301;
    /// There was no response in time.
    DEADLINE = 2302;

    /// A file cannot be read or written.
    FILE = 3101;
    /// Other users can read a secret file.
    FILE_MODE = 3102;
    /// The node has no certificate, and no token to get one.
    NOT_ENROLLED = 3103;
    /// Listening on an address failed.
    LISTEN = 3104;
    /// The node's own certificate is no longer usable.
    OWN_CERTIFICATE = 3105;
    /// Another running process uses the data directory.
    DIRECTORY_IN_USE = 3106;
    /// The service behind a listener does not respond.
    BACKEND = 3107;
    /// A peer does not respond.
    PEER_UNREACHABLE = 3108;
    /// The node was removed from the cluster.
    REMOVED = 3109;
    /// A bundle has roots that are not the trusted ones.
    FOREIGN_ROOTS = 3110;
    /// A listener has reached its limit of connections.
    TOO_MANY_CONNECTIONS = 3111;
    /// A connection exceeded its idle timeout.
    IDLE_TIMEOUT = 3112;
    /// A caller sent data to a listener without `forward`.
    NO_SERVICE = 3113;
    /// A replica is drained.
    DRAINED = 3114;
    /// A service has no healthy replica.
    NO_REPLICA = 3115;
    /// A listener is not a replica of the service that it offers, or that its caller asks for.
    NOT_A_REPLICA = 3116;
    /// A replica of a service is down.
    REPLICA_DOWN = 3117;
    /// The revocations are stale: no manager was reachable for too long.
    TRUST_STALE = 3120;
    /// An ACME CA issued no certificate.
    ACME = 3121;
    /// Vault or OpenBao provides no certificate.
    VAULT = 3122;
    /// Somebody else got a public certificate for one's names.
    FOREIGN_CERTIFICATE = 3123;
    /// The API server of Kubernetes refused a request.
    KUBERNETES = 3124;
    /// Another program does not have or does not use the files that a worker keeps for it.
    DELIVERY = 3130;

    /// The peer violates the transport's protocol, or uses another one.
    TRANSPORT_BROKEN = 3201;
    /// The connection that multiplexes streams ended, or one of its streams.
    TRANSPORT_CLOSED = 3202;
    /// The peer did not respond within the transport's timeout.
    TRANSPORT_SILENT = 3203;
    /// The peer rejected a stream.
    STREAM_REFUSED = 3204;
    /// An HTTP proxy is not usable, or did not open the connection.
    HTTP_PROXY = 3205;
    /// A header of the PROXY protocol is missing, malformed or cannot be written.
    PROXY_PROTOCOL = 3206;
    /// The peers use different transports.
    TRANSPORT_DIFFERS = 3207;

    /// Two clocks differ too much.
    CLOCK_SKEW = 3301;
    /// A disk is almost full.
    DISK_ROOM = 3302;
    /// A limit of the system is lower than the configuration needs.
    LOW_LIMIT = 3303;
    /// The managers, or a manager and this command, have different versions.
    VERSIONS_DIFFER = 3304;
    /// The voting managers are too few, have no leader, or lag behind.
    QUORUM = 3305;
    /// A process that holds keys may write a core dump.
    CORE_DUMPS = 3306;
    /// A renewal that was due did not happen.
    RENEWAL_OVERDUE = 3307;
    /// The newest issuer of the cluster expires soon.
    AUTHORITY_ENDS = 3308;
    /// Several installations use one identity at the same time.
    COPIED_IDENTITY = 3312;
    /// A daemon of this machine is not running.
    NOT_RUNNING = 3313;
    /// The advertised address of a manager does not resolve.
    UNRESOLVED = 3314;
    /// The webhook does not take the cluster's alarms.
    WEBHOOK = 3315;
    /// A request waits for approval.
    ACTION_DUE = 3316;
    /// Certificates have the bare id of their node as the common name.
    BARE_ID = 3317;
    /// A connection with a revoked or distrusted peer stays open.
    CONNECTION_KEPT = 3318;
    /// A manager does not answer.
    MANAGER_SILENT = 3320;
    /// A worker is connected to no manager.
    WORKER_AWAY = 3321;
    /// The certificate of a node has expired without a renewal.
    NODE_EXPIRED = 3322;
    /// A connected node does not enforce the last change of trust.
    NODE_BEHIND = 3323;
    /// A node is in a later generation than the cluster.
    LATER_GENERATION = 3324;
    /// The last call from one party to another was refused.
    ROUTE_REFUSED = 3325;
    /// The last call from one party to another has failed.
    ROUTE_FAILS = 3326;
    /// An ACME client did not renew its certificate in time.
    SERVICE_OVERDUE = 3327;
    /// A person must renew a certificate.
    DUE_BY_HAND = 3328;
    /// An ACME account is suspended.
    ACCOUNT_SUSPENDED = 3329;
    /// A rule for a workload is suspended.
    WORKLOAD_SUSPENDED = 3330;
    /// An admission rule is suspended.
    ADMISSION_SUSPENDED = 3331;
    /// The cluster's root expires soon.
    ROOT_ENDS = 3332;
    /// The rotation of the root is due to finish, and waits for renewals.
    ROTATION_WAITS = 3333;
    /// The rotation of the root has left steps.
    ROTATION_STEPS = 3334;
    /// An incident has left steps.
    STEPS_LEFT = 3335;
    /// Programs have not loaded the revocation list of a new CA.
    LISTS_AWAITED = 3336;
    /// The revocation list of an adopted CA is missing, incomplete or expires soon.
    ADOPTED_LIST_DUE = 3337;
    /// Earlier certificates with a bare id as the common name are still valid.
    FORMER_SUBJECTS = 3338;
    /// No recent backup is on record.
    BACKUP_OLD = 3339;
    /// A certificate by ACME or by hand has expired without a successor.
    SERVICE_EXPIRED = 3340;
    /// A node has refused its new configuration, and runs with the previous one.
    RELOAD_REFUSED = 3341;
    /// sshd is not set up for the logins of Certus, or cannot be.
    SSH_SETUP = 3342;

    /// There is already data at the place for new data.
    ALREADY_EXISTS = 4101;
    /// The manager's data is missing.
    NO_MANAGER_DATA = 4102;
    /// The storage is damaged, in use by another process, or of a newer format.
    STORE = 4103;
    /// A sealed key cannot be opened.
    SEALED_KEY = 4104;
    /// The directory has no certificate authority.
    NO_CA_HERE = 4105;
    /// A CA directory's ledger is damaged, or of a newer format.
    LEDGER = 4106;
    /// The signing key is missing, or cannot be opened.
    CA_KEY_ABSENT = 4107;
    /// The files of a CA have revocations that its ledger lacks.
    UNRECORDED_REVOCATIONS = 4108;
    /// The source of an import cannot be used.
    IMPORT = 4109;
    /// A revocation list that verifiers need cannot be made.
    LIST_MISSING = 4110;
    /// The manager is locked: it waits for the passphrase of its cluster key.
    LOCKED = 4120;
    /// No passphrase protects the manager's cluster key.
    NOT_LOCKED = 4121;
    /// The root key is needed, but offline.
    ROOT_OFFLINE = 4122;
    /// The root key is online already.
    ROOT_ONLINE = 4123;
    /// The last issuer that was signed ahead expires soon, and the root key is offline.
    ROOT_NEEDED = 4124;
    /// A manager is absent that must destroy its key for the root key.
    MANAGER_AWAY = 4125;
    /// The root's rotation is in another state than the command needs.
    ROOT_ROTATION = 4126;
    /// Common verifiers would refuse the company's certificate for the cluster's root.
    COMPANY_ANSWER = 4127;
    /// The cluster's root needs a new signature of the company.
    COMPANY_SIGNATURE = 4128;
    /// A backup cannot be read: it is damaged, truncated, or not a backup.
    BACKUP_DAMAGED = 4131;
    /// A newer version wrote the storage or the backup.
    NEWER_FORMAT = 4132;
    /// A manager cannot become the only one.
    NOT_RECOVERABLE = 4133;
    /// The clock differs too much from the time of the cluster's last change.
    CLOCK_OFF = 4140;
    /// A single manager has older data than its nodes.
    OLDER_DATA = 4141;
    /// A manager from before a restore or a recovery runs.
    FORMER_MANAGER = 4142;
    /// A restore waits for an admin.
    RESTORE_WAITS = 4143;
    /// A revocation is in no list, because the key of its issuer was lost.
    NOT_LISTED = 4144;
    /// A restore trusts a root again that was reported as stolen.
    STOLEN_ROOT = 4145;
    /// A restore trusts a root again that had ended.
    FORMER_ROOT = 4146;
    /// Nodes report revocations that a restore has lost.
    REVOCATIONS_LOST = 4147;
    /// A certificate is in use, but not on record since a restore.
    NOT_ON_RECORD = 4148;
    /// The cluster has changed since `apply` made its plan.
    PLAN_OUTDATED = 4149;

    /// The command or its options are invalid.
    USAGE = 5101;
    /// The configuration is invalid.
    CONFIGURATION = 5102;
    /// This machine has no identity for the cluster.
    NO_IDENTITY_HERE = 5104;
    /// The tour did not observe an expected result.
    TOUR_FAILED = 5105;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_are_in_order_and_unique() {
        assert!(ALL.windows(2).all(|pair| pair[0] < pair[1]));
        assert_eq!(UNKNOWN_AUTHORITY.to_string(), "CT-1101");
    }
}
