//! The kinds of alarms. Their names are part of the webhook's messages, and never change.

use certus_pki::Lifetime;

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

macro_rules! kinds {
    ($($kind:ident, $name:literal, $severity:ident, $hold:literal, $title:literal;)*) => {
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

    /// The kinds by which a withdrawal or a renewal is not fully in force.
    pub const GAPS: [Kind; 4] =
        [Kind::ConnectionKept, Kind::TrustUnsaved, Kind::CertificateUnsaved, Kind::ReviewFails];
}

kinds! {
    NoQuorum, "no_quorum", Critical, 10, "no quorum";
    ClockWrong, "clock_wrong", Critical, 10, "clock of a manager wrong";
    CannotIssue, "cannot_issue", Critical, 10, "manager cannot issue";
    RootUnusable, "root_unusable", Critical, 10, "manager cannot use the root";
    ListInvalid, "list_invalid", Critical, 20, "revocation list invalid";
    OlderData, "older_data", Critical, 0, "older data of a manager";
    LaterGeneration, "later_generation", Critical, 0, "node ignores revocations";
    Copied, "identity_copied", Critical, 0, "identity in use twice";
    RevocationsLost, "revocations_lost", Critical, 0, "revocations lost in a restore";
    FormerManager, "former_manager", Critical, 0, "former manager runs";
    RestoreWaits, "restore_waits", Critical, 0, "restore waits for approval";
    StolenRoot, "stolen_root_trusted", Critical, 0, "stolen root trusted again";
    Expired, "node_expired", Critical, 0, "certificate expired";
    Refused, "node_refused", Critical, 10, "node refused";
    Overdue, "renewal_overdue", Critical, 5, "renewal overdue";
    TokenFails, "hardware_fails", Critical, 10, "PKCS#11 token fails";
    KeysDamaged, "keys_damaged", Critical, 10, "key files of a manager damaged";
    StepsLeft, "steps_left", Warning, 0, "incident not over";
    ManagerAway, "manager_away", Warning, 20, "manager away";
    ConnectionKept, "connection_kept", Warning, 10, "revoked peer still connected";
    NotListed, "revocation_not_listed", Warning, 0, "revocation in no list";
    AdoptedListDue, "adopted_list_due", Warning, 60, "list of an adopted CA due";
    FormerRoot, "former_root_trusted", Warning, 0, "former root trusted again";
    TrustUnsaved, "trust_unsaved", Warning, 10, "revocation not stored";
    CertificateUnsaved, "certificate_unsaved", Warning, 10, "certificate not stored";
    ReviewFails, "token_review_fails", Warning, 10, "TokenReview fails";
    RootNeeded, "root_needed", Warning, 0, "offline root needed";
    IssuerExpires, "issuer_expires", Warning, 60, "issuer expires";
    RootExpires, "root_expires", Warning, 0, "root expires";
    SignatureNeeded, "signature_needed", Warning, 0, "company's signature needed";
    SubjectUnsafe, "subject_unsafe", Warning, 0, "ids pass for users and hosts";
    WebhookFails, "webhook_fails", Warning, 0, "webhook fails";
    Unrecorded, "certificate_unrecorded", Warning, 0, "certificate not on record";
    ProgramFails, "program_fails", Warning, 60, "program without its certificate";
    ServicesOverdue, "service_overdue", Warning, 60, "service not renewed";
    DueByHand, "renewal_by_hand", Warning, 0, "renewal by hand due";
    AccountsSuspended, "account_suspended", Warning, 0, "ACME account suspended";
    RulesSuspended, "rule_suspended", Warning, 0, "workload rule suspended";
    AdmissionSuspended, "admission_suspended", Warning, 0, "admission rule suspended";
    RotationWaits, "rotation_waits", Warning, 60, "root rotation waits";
    Away, "worker_away", Warning, 300, "worker away";
    Approvals, "approval_waits", Notice, 0, "approval waits";
    PlannedSteps, "planned_steps_left", Notice, 0, "root rotation not over";
    Behind, "node_behind", Notice, 60, "node behind";
    ListsAwaited, "lists_awaited", Notice, 120, "new CA waits for programs";
    FormerSubjects, "former_subjects", Notice, 0, "former subjects still valid";
    BackupOld, "backup_old", Notice, 0, "backup old";
}
