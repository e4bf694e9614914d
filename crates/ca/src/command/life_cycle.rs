//! Commands of the feature [`LifeCycle`](certus_pki::Feature::LifeCycle).

mod requirements;

use certus_pki::{
    AccessTarget, Allow, CertId, Grant, IssuerRef, KeyType, Lifetime, NodeId, Reason, Revocation, San,
    Sha256, SpiffeId, TokenId, UnixTime,
};
use certus_subjects::access::NewGrant;
use certus_subjects::apps::AccountId;
use certus_subjects::archive::ArchiveStep;
use certus_subjects::blocks::{Absence, AddressClaims, BlockTarget, NameSource};
use certus_subjects::format::Persist;
use certus_subjects::journal::{JournalEntry, Receipt, Witness};
use certus_subjects::roots::{RootPlace, RootSignature};
use certus_subjects::rules::{AdmissionRule, RuleRequest, TokenSubject};
use certus_subjects::settings::Settings;
use certus_subjects::suspensions::Suspendable;
use certus_subjects::tokens::{CreateToken, IpRange, Selection, Terms};

use super::Command;

/// A command that changes the life cycle of a cluster, its nodes or its credentials.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[repr(u8)]
#[expect(missing_docs, reason = "the names of most fields say all")]
pub enum LifeCycleCommand {
    /// Begins a new generation, in which the requester is the only manager.
    BeginGeneration(BeginGeneration) = 1,
    /// Ends the trust in a retiring issuer whose certificates have all expired. By the leader.
    RetireIssuer { issuer: Sha256, by: SpiffeId } = 2,
    /// Distrusts an issuer that is in a manager's name although that manager lacks its key. A compromised manager has
    /// added such an issuer. By a manager.
    DisownIssuer { issuer: Sha256, by: SpiffeId } = 3,
    /// Reports a removed manager as compromised. Distrusts its issuers, and revokes or suspends what it may have created.
    ReportCompromise {
        node: SpiffeId,
        /// See [`LifeCycleState::salts`](certus_subjects::cluster::LifeCycleState::salts).
        salt: Sha256,
        /// The certificate that authenticated the request. Any other certificate in the reporter's name may be forged.
        cert: CertId,
        /// The reporter, the only operator that remains.
        by: SpiffeId,
    } = 4,
    /// Removes an operator whose key is compromised, or reports a removed operator as compromised. Revokes or suspends
    /// what the operator created or changed.
    ReportOperator { node: SpiffeId, by: SpiffeId } = 5,
    /// Lets suspended accounts order again.
    Confirm {
        /// Confirms this account.
        account: Option<AccountId>,
        /// Confirms all accounts that were neither created nor changed at this time or later.
        unchanged_since: Option<UnixTime>,
        by: SpiffeId,
    } = 6,
    /// Deletes a node that is due for deletion, which frees its name. By a manager.
    Forget { node: SpiffeId, by: SpiffeId } = 7,
    /// Creates a join token that re-enrols a node under its id, as an approval does. The node keeps its original join
    /// token, and so that token's terms. The new token is void once the node has a newer certificate.
    Readmit(CreateToken) = 8,
    /// Creates a join token that hands an id over to one OIDC subject, which uses it through a join rule.
    HandOver {
        create: CreateToken,
        /// The subject that may take the id.
        subject: TokenSubject,
    } = 44,
    /// Replaces the terms and the SANs of a join token or of EAB credentials. They apply at the next renewal.
    SetTerms { token: TokenId, terms: Terms, names: Vec<San>, by: SpiffeId } = 9,
    /// Does what [`SetTerms`](Self::SetTerms) does, and replaces the IP ranges of EAB credentials.
    SetTermsAndRanges { token: TokenId, terms: Terms, names: Vec<San>, ranges: Vec<IpRange>, by: SpiffeId } =
        14,
    /// Replaces the cluster's settings.
    SetSettings {
        /// The lifetimes of leaves and issuers.
        settings: Settings,
        /// See [`LifeCycleState::operator_lifetime`](certus_subjects::cluster::LifeCycleState::operator_lifetime).
        operator_lifetime: Option<Lifetime>,
        /// See [`LifeCycleState::key_type`](certus_subjects::cluster::LifeCycleState::key_type).
        key_type: Option<KeyType>,
        by: SpiffeId,
    } = 10,
    /// Sets the form of the subject in later node certificates. By an admin.
    SetNodeSubject {
        /// True for `worker/web-1`, false for `web-1`.
        has_role: bool,
        by: SpiffeId,
    } = 16,
    /// Revokes several certificate owners, and revokes the token or deactivates the account that selects them.
    RevokeAll { selection: Selection, reason: Reason, by: SpiffeId } = 11,
    /// Asks several certificate owners to renew now.
    RenewAll { selection: Selection, by: SpiffeId } = 12,
    /// Records the certificate of a worker or an operator that was issued after the restored backup was made. By an admin.
    RecordChain {
        /// The certificate chain, leaf first.
        chain: Vec<Vec<u8>>,
        grant: Grant,
        by: SpiffeId,
    } = 30,
    /// Revokes a certificate of any kind that chains to the root and is not in the database.
    RevokeChain {
        /// The certificate chain, leaf first.
        chain: Vec<Vec<u8>>,
        reason: Reason,
        by: SpiffeId,
    } = 31,
    /// Records the trust data that nodes have retained across a restore: see
    /// [`Bundle::kept`](certus_pki::Bundle::kept). By an admin.
    ConfirmKept {
        /// The revocations. Each also revokes the renewals that the certificate's owner has obtained since.
        revocations: Vec<Revocation>,
        /// Issuers to distrust.
        distrusted: Vec<IssuerRef>,
        by: SpiffeId,
    } = 32,
    /// [`ConfirmKept`](Self::ConfirmKept) with the feature `journal`. An issuer that is not in the database belongs to a
    /// compromised manager. By an admin.
    ConfirmKeptWithSalt {
        revocations: Vec<Revocation>,
        /// Issuers to distrust.
        distrusted: Vec<IssuerRef>,
        /// Added to [`LifeCycleState::salts`](certus_subjects::cluster::LifeCycleState::salts) if an issuer is unrecorded.
        salt: Sha256,
        by: SpiffeId,
    } = 98,
    /// Records that a backup was written and read back.
    RecordBackup { by: SpiffeId } = 33,
    /// Records that a manager refused an operator's or a node's call before it became a command.
    RecordRefusal { call: String, why: String, by: SpiffeId } = 20,
    /// Records that an operator refused a request for approval.
    RefuseApproval { node: SpiffeId, key: Sha256, by: SpiffeId } = 21,
    /// Lets the root rotation finish as soon as no certificate needs the previous root.
    FinishSoon {
        /// The signing root. The command is refused if another root signs by then.
        signing: Sha256,
        by: SpiffeId,
    } = 13,
    /// Sets the webhook that gets the cluster's alarms. By an admin.
    SetWebhook {
        /// The webhook's URL and signing key, sealed with the cluster key. `None` removes the webhook.
        sealed: Option<Vec<u8>>,
        by: SpiffeId,
    } = 15,
    /// Adds a join rule, or replaces the rule of the same name. By an admin.
    SetRule {
        rule: AdmissionRule,
        /// True if the command may replace an existing rule.
        replace: bool,
        by: SpiffeId,
    } = 40,
    /// Removes a join rule. The nodes that it has enrolled can no longer renew. By an admin.
    RemoveRule {
        name: NodeId,
        /// True if those nodes are revoked too.
        revoke: bool,
        by: SpiffeId,
    } = 41,
    /// Resumes suspended join rules. By an admin.
    ConfirmRules {
        /// Resumes all rules that were last set before this time.
        unchanged_since: UnixTime,
        by: SpiffeId,
    } = 42,
    /// Records the certificate that a node gets through a join rule, at its join or at a renewal. By a manager.
    AdmitByRule {
        /// The request, whose JWT the manager has verified.
        request: RuleRequest,
        planned_at: UnixTime,
        der: Vec<u8>,
        by: SpiffeId,
    } = 43,
    /// Records an external root CA's certificate for the signing root. The proposer has validated its path. By an admin.
    SetRootSignature {
        /// The certificate. `None` removes the external signatures of all roots.
        signature: Option<RootSignature>,
        by: SpiffeId,
    } = 50,
    /// Records the HSM that holds a root's key while the root is offline. By a manager.
    PlaceRoot {
        /// The root and the HSM.
        place: RootPlace,
        by: SpiffeId,
    } = 51,
    /// Retires an issuer although its manager stays, because that manager now keeps its keys elsewhere. Repeating the
    /// command changes only `signs_lists`. By a manager.
    AbandonIssuer {
        issuer: Sha256,
        /// True if the manager can still use the key, and signs the issuer's CRLs.
        signs_lists: bool,
        by: SpiffeId,
    } = 52,
    /// Gives all managers the key of an issuer, so that its CRLs need only a quorum. By a manager.
    ShareIssuerKey {
        issuer: Sha256,
        /// The private key, sealed with the cluster key (issuer for applications) or the root data key (issuer for nodes).
        key_sealed: Vec<u8>,
        /// For an issuer for nodes, the hash of the root's sealed key, which the same data key decrypts.
        beside: Option<Sha256>,
        by: SpiffeId,
    } = 121,
    /// Distrusts one issuer. The root's CRL then invalidates the certificates that the issuer's own CRL cannot list.
    /// By an admin.
    DistrustIssuer { issuer: Sha256, by: SpiffeId } = 122,
    /// Removes an expired external signature from the chains, or restores it after the time was set back. By the leader.
    ExpireSignatures { by: SpiffeId } = 53,
    /// Sets or ends a hold, which keeps chains below the previous root until applications have the new root's CRL. The
    /// hold is set before the rotation. By a manager.
    HoldRoot {
        root: Sha256,
        /// False to end the hold.
        is_held: bool,
        by: SpiffeId,
    } = 70,
    /// Records that the applications of these workers no longer need the previous root, so that the rotation can finish
    /// while the workers are unreachable. By the leader.
    RecordFollowers { root: Sha256, workers: Vec<SpiffeId>, by: SpiffeId } = 71,
    /// Blocks an id, an OIDC subject or an e-mail address in any state, and revokes its nodes.
    Block {
        target: BlockTarget,
        reason: Reason,
        /// The operator's explanation; may be empty.
        message: String,
        by: SpiffeId,
    } = 80,
    /// Blocks an e-mail address like `Block`, in the claims that the operator names. Only 0.1.0 proposes it.
    BlockAddress {
        address: String,
        /// The claims that every login must present.
        required: AddressClaims,
        reason: Reason,
        /// The operator's explanation; may be empty.
        message: String,
        by: SpiffeId,
    } = 85,
    /// Removes a block.
    Unblock { target: BlockTarget, by: SpiffeId } = 81,
    /// Records the claims in which an OIDC client has received user names. Only 0.1.0 proposes it.
    RecordNameSource {
        /// The client and the claims.
        source: NameSource,
        by: SpiffeId,
    } = 87,
    /// Records the claims of a person's login, before a join rule accepts it. By a manager, until the feature `safe-defaults`.
    RecordLogin {
        subject: TokenSubject,
        /// The claims that the login has not withheld.
        shown: AddressClaims,
        /// The claims in `shown` that the login has only proven to be absent.
        absence: Absence,
        /// The login's addresses, as [`crate::addresses_by_claim`] returns them.
        by_claim: Vec<String>,
        by: SpiffeId,
    } = 86,
    /// Records the e-mail addresses in a verified JWT, before a join rule accepts the JWT. By a manager.
    RecordAddresses {
        subject: TokenSubject,
        /// The addresses, in lower case.
        addresses: Vec<String>,
        by: SpiffeId,
    } = 82,
    /// Confirms the credentials of one kind for the named incidents. The other commands that confirm by time apply to the
    /// last incident. By an admin.
    ConfirmIncidents {
        kind: Suspendable,
        /// Each incident's number, or the id of its manager or operator.
        incidents: Vec<String>,
        /// Confirms all credentials that were neither created nor changed at this time or later.
        unchanged_since: UnixTime,
        by: SpiffeId,
    } = 83,
    /// Reapplies a journal entry that a restore has lost and a node has kept. By a manager, which has checked the seal.
    RecoverWithdrawal {
        entry: Box<JournalEntry>,
        reporter: SpiffeId,
        /// Added to [`LifeCycleState::salts`](certus_subjects::cluster::LifeCycleState::salts) for a compromised manager.
        salt: Sha256,
        by: SpiffeId,
    } = 90,
    /// Stores what a worker reports in addition to its journal, until an admin confirms the report.
    RecordReport {
        node: SpiffeId,
        /// The revocations that the worker enforces.
        revocations: Vec<Revocation>,
        /// The issuers that the worker distrusts.
        distrusted: Vec<IssuerRef>,
        by: SpiffeId,
    } = 95,
    /// Records that a node has reported its journal, and stores the receipts of its unrecorded certificates.
    /// By a manager.
    RecordWitness {
        /// The node; `None` while it has more to report.
        witness: Option<Witness>,
        /// The receipts, whose seals the manager has checked.
        receipts: Vec<Receipt>,
        by: SpiffeId,
    } = 91,
    /// Ends the suspension after a restore. By an admin.
    ApproveRestore { by: SpiffeId } = 92,
    /// Restricts the operators from the restored backup while the nodes report what was lost. By a manager.
    HoldOperators {
        /// The operator who performs the restore.
        except: Option<SpiffeId>,
        by: SpiffeId,
    } = 94,
    /// Records that no quorum has confirmed the latest data of the last restore or recovery. By a manager.
    MarkUnconfirmed {
        /// The last revision known to be committed. Other managers may have used later revisions for other commands.
        after: u64,
        /// The time from which the data may lack changes.
        since: UnixTime,
        by: SpiffeId,
    } = 97,
    /// Records that the restored root may have been replaced as compromised. Nodes cannot report such a rotation, because
    /// they refuse the restored manager. By a manager.
    DoubtRoot { by: SpiffeId } = 102,
    /// Makes the last restore a drill. By a manager.
    BeginDrill { by: SpiffeId } = 93,
    /// Sets the cluster's time back to that of this command's log entry.
    SetTimeBack {
        /// The log's time, which refused commands have advanced too.
        from: UnixTime,
        /// An admin, or a manager.
        by: SpiffeId,
    } = 100,
    /// Records that a worker has stored its newest certificate. The previous certificate can no longer renew.
    ConfirmRenewal {
        node: SpiffeId,
        cert: CertId,
        /// The manager to which the worker has presented the certificate.
        by: SpiffeId,
    } = 120,
    /// Records that the requester has deleted its copy of the key that decrypts the offline root's key. By a manager.
    ConfirmKeyDeletion { root: Sha256, by: SpiffeId } = 124,
    /// Makes the cluster match a file, all or nothing. By an admin.
    Apply {
        /// The [`file_version`](crate::file_version) that the file was compared with.
        base: Sha256,
        /// `None` leaves the access rules as they are, also if they are withheld.
        access: Option<Vec<certus_pki::AccessChange>>,
        steps: Vec<super::file_step::FileStep>,
        by: SpiffeId,
    } = 125,
    /// Grants temporary access to a service. By an admin.
    GrantAccess { grant: NewGrant, by: SpiffeId } = 126,
    /// Ends the grants for these callers: to one service, or to all. By an admin.
    RevokeAccess { from: Allow, to: Option<AccessTarget>, by: SpiffeId } = 127,
    /// Takes a step of the archive. By a manager.
    Archive { step: ArchiveStep, by: SpiffeId } = 123,
    /// Marks a task of the checklist as done. By an admin.
    EndStep {
        name: String,
        /// True to close the task although the cluster knows that it is not done.
        skip: bool,
        by: SpiffeId,
    } = 101,
}

/// A restore or a recovery.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
pub struct BeginGeneration {
    /// The time at which the restored backup was made; `None` for a recovery, which keeps the tokens.
    pub backup_made_at: Option<UnixTime>,
    /// The new generation, which must be above the current generation. `None` uses the time in seconds, which is above
    /// every generation that nodes can know, even if the backup is older than an earlier restore.
    pub generation: Option<u64>,
    /// The manager that remains.
    pub by: SpiffeId,
}

impl From<LifeCycleCommand> for Command {
    fn from(command: LifeCycleCommand) -> Command {
        Command::LifeCycle(command)
    }
}

impl From<BeginGeneration> for Command {
    fn from(begin: BeginGeneration) -> Command {
        LifeCycleCommand::BeginGeneration(begin).into()
    }
}
