//! The kinds of alarms. Their names are part of the webhook's messages, and never change.

use certus_pki::{ErrorCode, Lifetime, error_code};

/// The urgency of an alarm.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// An operator has something to do, and nothing fails yet.
    Notice,
    /// The cluster works, but needs attention.
    Warning,
    /// Something does not work, or will soon fail.
    Critical,
}

impl Severity {
    /// Returns the name in messages.
    pub const fn name(self) -> &'static str {
        match self {
            Severity::Notice => "notice",
            Severity::Warning => "warning",
            Severity::Critical => "critical",
        }
    }
}

/// The subjects of an alarm.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum About {
    /// The whole cluster.
    Cluster,
    /// Nodes, by their ids.
    Node,
    /// Programs and workloads, as `NAME at WORKER`.
    Program,
    /// The certificates of services, by their names.
    Certificate,
    /// Services, by their names.
    Service,
    /// The calls from one service to another.
    Route,
    /// Work for an operator. It may also expire, or be skipped.
    Task,
}

macro_rules! kinds {
    ($($kind:ident, $name:literal, $severity:ident, $hold:literal, $about:ident, $code:expr, $title:literal;)*) => {
        /// The condition of an alarm, the most urgent first.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Kind {
            $(#[doc = $title] $kind,)*
        }

        impl Kind {
            /// All kinds.
            pub const ALL: &[Kind] = &[$(Kind::$kind),*];

            /// Returns the name in messages.
            pub const fn name(self) -> &'static str {
                match self { $(Kind::$kind => $name,)* }
            }

            /// Returns the condition in a few words.
            pub const fn title(self) -> &'static str {
                match self { $(Kind::$kind => $title,)* }
            }

            /// Returns the kind of its subjects.
            pub const fn about(self) -> About {
                match self { $(Kind::$kind => About::$about,)* }
            }

            /// Returns its error code; `None` if it passes on that of the error which a node has met.
            pub const fn code(self) -> Option<ErrorCode> {
                match self { $(Kind::$kind => $code,)* }
            }

            /// Returns the usual urgency.
            pub const fn severity(self) -> Severity {
                match self { $(Kind::$kind => Severity::$severity,)* }
            }

            /// Returns how long the condition must last before the webhook is told: restarts and elections take less.
            pub const fn hold(self) -> Lifetime {
                Lifetime::from_secs(match self { $(Kind::$kind => $hold,)* })
            }
        }
    };
}

impl Kind {
    /// The kinds that a manager finds by trying.
    pub const TRIALS: [Kind; 5] =
        [Kind::ClockWrong, Kind::CannotIssue, Kind::RootUnusable, Kind::ListInvalid, Kind::KeysDamaged];

    /// The kinds about calls between parties.
    pub const ROUTES: [Kind; 2] = [Kind::RouteRefused, Kind::RouteFails];

    /// The kinds by which a withdrawal or a renewal is not fully in force.
    pub const GAPS: [Kind; 4] =
        [Kind::ConnectionKept, Kind::TrustUnsaved, Kind::CertificateUnsaved, Kind::ReviewFails];
}

kinds! {
    NoQuorum, "no_quorum", Critical, 10, Cluster, Some(error_code::QUORUM), "no quorum";
    ClockWrong, "clock_wrong", Critical, 10, Node, None, "wrong clock on a manager";
    CannotIssue, "cannot_issue", Critical, 10, Node, None, "manager cannot issue";
    RootUnusable, "root_unusable", Critical, 10, Node, None, "manager cannot use the root";
    ListInvalid, "list_invalid", Critical, 20, Node, None, "CRL invalid";
    OlderData, "older_data", Critical, 0, Task, Some(error_code::OLDER_DATA), "manager runs on older data";
    LaterGeneration, "later_generation", Critical, 0, Node, Some(error_code::LATER_GENERATION), "node ignores revocations";
    Copied, "identity_copied", Critical, 0, Node, Some(error_code::COPIED_IDENTITY), "identity in use twice";
    RevocationsLost, "revocations_lost", Critical, 0, Task, Some(error_code::REVOCATIONS_LOST), "revocations lost in a restore";
    FormerManager, "former_manager", Critical, 0, Task, Some(error_code::FORMER_MANAGER), "old manager runs";
    RestoreWaits, "restore_waits", Critical, 0, Task, Some(error_code::RESTORE_WAITS), "restore waits for approval";
    StolenRoot, "stolen_root_trusted", Critical, 0, Task, Some(error_code::STOLEN_ROOT), "compromised root trusted again";
    Expired, "node_expired", Critical, 0, Node, Some(error_code::NODE_EXPIRED), "certificate expired";
    ServiceExpired, "service_expired", Critical, 0, Certificate, Some(error_code::SERVICE_EXPIRED), "application certificate expired";
    ServiceDown, "service_down", Critical, 30, Service, Some(error_code::NO_REPLICA), "service without a healthy replica";
    Refused, "node_refused", Critical, 10, Node, None, "node refused";
    Overdue, "renewal_overdue", Critical, 5, Node, Some(error_code::RENEWAL_OVERDUE), "renewal overdue";
    TokenFails, "hardware_fails", Critical, 10, Node, None, "PKCS#11 token fails";
    KeysDamaged, "keys_damaged", Critical, 10, Node, None, "key files of a manager damaged";
    StepsLeft, "steps_left", Warning, 0, Task, Some(error_code::STEPS_LEFT), "tasks left after an incident";
    ManagerAway, "manager_away", Warning, 20, Node, Some(error_code::MANAGER_SILENT), "manager unreachable";
    ReplicaDown, "replica_down", Warning, 60, Service, Some(error_code::REPLICA_DOWN), "replica down";
    RouteRefused, "route_refused", Warning, 60, Route, Some(error_code::ROUTE_REFUSED), "calls refused";
    RouteFails, "route_fails", Warning, 60, Route, Some(error_code::ROUTE_FAILS), "calls fail";
    ConnectionKept, "connection_kept", Warning, 10, Node, Some(error_code::CONNECTION_KEPT), "revoked peer still connected";
    NotListed, "revocation_not_listed", Warning, 0, Task, Some(error_code::NOT_LISTED), "revocation missing from CRLs";
    AdoptedListDue, "adopted_list_due", Warning, 60, Task, Some(error_code::ADOPTED_LIST_DUE), "imported CA needs a new CRL";
    FormerRoot, "former_root_trusted", Warning, 0, Task, Some(error_code::FORMER_ROOT), "previous root trusted again";
    TrustUnsaved, "trust_unsaved", Warning, 10, Node, None, "revocation not stored";
    CertificateUnsaved, "certificate_unsaved", Warning, 10, Node, None, "certificate not stored";
    ReloadRefused, "reload_refused", Warning, 10, Node, Some(error_code::RELOAD_REFUSED), "reload refused";
    ReviewFails, "token_review_fails", Warning, 10, Node, None, "TokenReview fails";
    RootNeeded, "root_needed", Warning, 0, Cluster, None, "offline root needed";
    IssuerExpires, "issuer_expires", Warning, 60, Cluster, Some(error_code::AUTHORITY_ENDS), "intermediate CA expires";
    RootExpires, "root_expires", Warning, 0, Cluster, Some(error_code::ROOT_ENDS), "root expires";
    SignatureNeeded, "signature_needed", Warning, 0, Task, Some(error_code::COMPANY_SIGNATURE), "external CA's signature needed";
    SubjectUnsafe, "subject_unsafe", Warning, 0, Task, Some(error_code::BARE_ID), "node ids can be mistaken for users and hosts";
    WebhookFails, "webhook_fails", Warning, 0, Cluster, Some(error_code::WEBHOOK), "webhook fails";
    Unrecorded, "certificate_unrecorded", Warning, 0, Task, Some(error_code::NOT_ON_RECORD), "certificate not in the database";
    ProgramFails, "program_fails", Warning, 60, Program, None, "application without its certificate";
    ServicesOverdue, "service_overdue", Warning, 60, Certificate, Some(error_code::SERVICE_OVERDUE), "application certificate not renewed";
    DueByHand, "renewal_by_hand", Warning, 0, Certificate, Some(error_code::DUE_BY_HAND), "manual renewal due";
    AccountsSuspended, "account_suspended", Warning, 0, Task, Some(error_code::ACCOUNT_SUSPENDED), "ACME account suspended";
    RulesSuspended, "rule_suspended", Warning, 0, Task, Some(error_code::WORKLOAD_SUSPENDED), "workload rule suspended";
    AdmissionSuspended, "admission_suspended", Warning, 0, Task, Some(error_code::ADMISSION_SUSPENDED), "join rule suspended";
    RotationWaits, "rotation_waits", Warning, 60, Task, Some(error_code::ROTATION_WAITS), "root rotation waits";
    Away, "worker_away", Warning, 300, Node, Some(error_code::WORKER_AWAY), "worker offline";
    Approvals, "approval_waits", Notice, 0, Task, Some(error_code::ACTION_DUE), "approval waits";
    PlannedSteps, "planned_steps_left", Notice, 0, Task, Some(error_code::ROTATION_STEPS), "tasks left in a root rotation";
    Behind, "node_behind", Notice, 60, Node, Some(error_code::NODE_BEHIND), "node behind";
    ListsAwaited, "lists_awaited", Notice, 120, Task, Some(error_code::LISTS_AWAITED), "new CA waits for applications";
    FormerSubjects, "former_subjects", Notice, 0, Cluster, Some(error_code::FORMER_SUBJECTS), "certificates with the old subject still valid";
    BackupOld, "backup_old", Notice, 0, Cluster, Some(error_code::BACKUP_OLD), "backup old";
}
