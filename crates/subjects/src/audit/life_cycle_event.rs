//! The events that need the feature `life-cycle`, or a later one.

use certus_pki::{
    CertId, Grant, KeyType, Lifetime, NodeId, Reason, Role, San, Serial, Sha256, SpiffeId, TokenId, UnixTime,
};

use crate::apps::AccountId;
use crate::blocks::{Block, BlockTarget, NameSource};
use crate::format::Persist;
use crate::journal::JournalEntry;
use crate::roots::RootPlace;
use crate::rules::{AdmissionRule, TokenSubject};
use crate::suspensions::Suspendable;
use crate::tokens::{IpRange, Selection, Terms};

/// The subject of an audit record.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[repr(u8)]
pub enum LifeCycleEvent {
    /// The cluster's time was set back to that of this record.
    TimeSetBack {
        /// The time before.
        from: UnixTime,
    } = 100,
    /// An admin has marked a checklist task as done or skipped.
    StepEnded {
        name: String,
        /// True if the task was skipped.
        is_skipped: bool,
    } = 101,
    /// A node has reported a journal entry that a restore had lost.
    WithdrawalRecovered { entry: Box<JournalEntry>, reporter: SpiffeId } = 90,
    /// A node has reported its journal, or receipts.
    WitnessRecorded {
        node: Option<SpiffeId>,
        /// The number of the node's certificates that are not in the database.
        receipts: u64,
    } = 91,
    /// A worker has reported withdrawals that are in no journal.
    ReportRecorded {
        node: SpiffeId,
        /// The number of reported revocations and distrusted issuers.
        withdrawals: u64,
    } = 96,
    /// An admin has ended the suspension after a restore.
    RestoreApproved = 92,
    /// No quorum had confirmed the end of the restored or recovered data.
    DataUnconfirmed {
        /// The last revision that was known to be committed.
        after: u64,
        /// The time from which the data may lack changes.
        since: UnixTime,
    } = 97,
    /// A restore was made a drill.
    DrillBegun = 93,
    /// The restoring operator's roots did not follow from the backup's by planned rotations.
    RootDoubted = 102,
    /// The operators of a restored backup wait for the nodes.
    OperatorsHeld {
        /// The operator who has restored it.
        except: Option<SpiffeId>,
    } = 94,
    /// An admin from before a restore was confirmed.
    AdminConfirmed { node: SpiffeId } = 95,
    /// An external CA's certificate for a root was recorded.
    RootSigned { root: Sha256, signer: String, serial: Option<Serial> } = 50,
    /// The cluster no longer presents an external CA's certificate.
    RootSignatureRemoved = 51,
    /// An external CA's signature has expired, or is valid again.
    SignatureValidityChanged = 54,
    /// A root's key was put into a PKCS#11 token.
    RootPlaced {
        /// The root and the token.
        place: RootPlace,
    } = 52,
    /// A manager shared the key of an issuer for applications with the other managers.
    IssuerKeyShared { issuer: Sha256 } = 121,
    /// A manager gave up one of its issuers.
    IssuerAbandoned { issuer: Sha256 } = 53,
    /// A new root started or stopped waiting for applications to load its CRL.
    RootHeld {
        root: Sha256,
        /// False at the end of the wait.
        is_held: bool,
    } = 70,
    /// The applications of some workers now trust a new root.
    RootFollowed { root: Sha256, workers: u64 } = 71,
    /// An issuer is no longer trusted.
    IssuerEnded {
        issuer: Sha256,
        /// True if that key may have leaked. False if the issuer has retired.
        distrusted: bool,
    } = 1,
    /// A manager or an operator was reported as compromised.
    CompromiseReported {
        /// The manager or operator.
        node: SpiffeId,
    } = 2,
    /// Suspended accounts may order again.
    AccountsConfirmed {
        /// The account, if one was named.
        account: Option<AccountId>,
        /// Otherwise all accounts that were not changed since this time.
        unchanged_since: Option<UnixTime>,
    } = 3,
    /// A node was deleted.
    Forgotten { node: SpiffeId } = 4,
    /// The terms of a token were changed.
    TermsChanged { token: TokenId, terms: Terms, names: Vec<San> } = 5,
    /// The terms of EAB credentials that had or have IP ranges were changed.
    TermsAndRangesChanged { token: TokenId, terms: Terms, names: Vec<San>, ranges: Vec<IpRange> } = 10,
    /// The cluster's settings were changed.
    SettingsChanged {
        /// The lifetime of nodes' and applications' certificates.
        leaf_lifetime: Lifetime,
        /// The lifetime of new issuers.
        issuer_lifetime: Lifetime,
        operator_lifetime: Option<Lifetime>,
        key_type: Option<KeyType>,
    } = 6,
    /// The form of the nodes' subjects was set.
    NodeSubjectSet {
        /// True for `worker/web-1`, false for `web-1`.
        has_role: bool,
    } = 12,
    /// Several certificate owners were revoked.
    AllRevoked { selection: Selection, reason: Reason, certs: u64 } = 7,
    /// Several certificate owners were asked to renew.
    AllAskedToRenew { selection: Selection } = 8,
    /// A certificate from after the restored backup was recorded.
    ChainRecorded {
        /// The certificate's identity, or its first name.
        subject: String,
        /// The certificate's serial; `None` if it is malformed.
        serial: Option<Serial>,
        /// The grant, if it is an operator's.
        grant: Grant,
    } = 30,
    /// A certificate that was not in the database was revoked.
    ChainRevoked {
        /// The certificate's identity, or its first name.
        subject: String,
        /// The certificate's serial; `None` if it is malformed.
        serial: Option<Serial>,
        reason: Reason,
    } = 31,
    /// An admin confirmed the trust data that nodes have retained across a restore.
    KeptConfirmed {
        revocations: Vec<Serial>,
        /// The distrusted issuers.
        issuers: Vec<Sha256>,
    } = 32,
    /// One certificate was revoked. [`Event::CertRevoked`](super::Event::CertRevoked) has no field for its owner, whose
    /// record leaves the database long before the audit log is last read.
    CertRevoked {
        cert: CertId,
        reason: Reason,
        /// The node that has the certificate, or that keeps it for an application.
        node: Option<SpiffeId>,
        /// The names of an application's certificate.
        names: Vec<String>,
    } = 122,
    /// A manager has deleted its copy of the key that decrypts the offline root's key.
    RootKeyDeleted = 123,
    /// The command of the previous record has revoked these nodes, and that record does not name them.
    NodesRevoked { nodes: Vec<SpiffeId> } = 124,
    /// The access rules of one service have changed.
    AccessChanged(certus_pki::AccessChange) = 125,
    /// A file was applied, and has changed the rules of this many services.
    FileApplied { services: u64 } = 126,
    /// Temporary access to a service was granted.
    AccessGranted(crate::access::AccessGrant) = 127,
    /// A grant was ended early. Only a refused command lacks the service.
    AccessRevoked { to: Option<certus_pki::AccessTarget>, from: certus_pki::Allow } = 128,
    /// A backup was made.
    BackupMade = 33,
    /// A call was refused before it became a command.
    CallRefused { call: String, why: String } = 20,
    /// An operator refused a request for approval.
    ApprovalRefused { node: SpiffeId, key: Sha256 } = 21,
    /// A token was created that gives SANs or replaces a node. [`Event::TokenCreated`](super::Event::TokenCreated) has
    /// no field for either.
    TokenCreated {
        token: TokenId,
        role: Role,
        /// The only id that the token enrols.
        id: Option<NodeId>,
        grant: Grant,
        /// The number of nodes that the token enrols.
        uses: u32,
        /// True if the token replaces the node with that id.
        replace: bool,
        names: Vec<San>,
    } = 22,
    /// The rotation of the root will finish as soon as no certificate needs the previous root.
    FinishRequested {
        /// The root that signs.
        root: Sha256,
    } = 9,
    /// The webhook was set or removed.
    WebhookChanged {
        /// False if it was removed.
        is_set: bool,
    } = 11,
    /// A join rule was added or replaced.
    RuleSet { rule: AdmissionRule } = 40,
    /// A join rule was removed.
    RuleRemoved {
        name: NodeId,
        /// True if the nodes that the rule had enrolled were revoked.
        revoke: bool,
    } = 41,
    /// Suspended join rules were confirmed.
    RulesConfirmed {
        /// Selects the rules that were not set since this time.
        unchanged_since: UnixTime,
    } = 42,
    /// A node got a certificate through a join rule.
    AdmittedByRule {
        node: SpiffeId,
        /// The rule; `None` for a service account in a manager's options.
        rule: Option<NodeId>,
        subject: TokenSubject,
        /// The certificate; `None` if it was refused.
        serial: Option<Serial>,
        /// True if the node renewed a certificate that it got through a join rule.
        is_renewal: bool,
    } = 43,
    /// A party was blocked by name.
    Blocked {
        target: BlockTarget,
        reason: Reason,
        /// The operator's explanation.
        message: String,
    } = 80,
    /// A block was removed: by a command, or by a join with the requester's token.
    BlockEnded { block: Block } = 81,
    /// The removal of a block was refused.
    UnblockRequested { target: BlockTarget } = 84,
    /// A new join token lets a subject take the token's id through a join rule.
    HandOverAllowed { token: TokenId, subject: TokenSubject } = 44,
    /// A subject has taken an id by such a token. The record names the token's creator.
    HandedOver { node: SpiffeId, subject: TokenSubject } = 45,
    /// The JWT of a subject had new e-mail addresses.
    AddressesRecorded { subject: TokenSubject, addresses: Vec<String> } = 82,
    /// A login has shown which user names its OIDC client receives.
    NameSourceRecorded {
        /// The client and the claims.
        source: NameSource,
    } = 87,
    /// The suspensions of named incidents were confirmed.
    IncidentsConfirmed {
        /// The kind of credentials.
        kind: Suspendable,
        /// The incidents, as the admin named them.
        incidents: Vec<String>,
        /// All credentials that were not changed since this time.
        unchanged_since: UnixTime,
    } = 83,
}
