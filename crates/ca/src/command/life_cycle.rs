//! Commands of the feature [`LifeCycle`](certus_pki::Feature::LifeCycle).

mod requirements;

use certus_pki::{
    CertId, Grant, IssuerRef, KeyType, Lifetime, NodeId, Reason, Revocation, San, Sha256, SpiffeId, TokenId,
    UnixTime,
};
use certus_subjects::apps::AccountId;
use certus_subjects::blocks::{Absence, AddressClaims, BlockTarget, NameSource};
use certus_subjects::format::Persist;
use certus_subjects::journal::{JournalEntry, Receipt, Witness};
use certus_subjects::roots::{RootPlace, RootSignature};
use certus_subjects::rules::{AdmissionRule, RuleRequest, TokenSubject};
use certus_subjects::settings::Settings;
use certus_subjects::suspensions::Suspendable;
use certus_subjects::tokens::{CreateToken, IpRange, Selection, Terms};

use super::Command;

/// An event in the life of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[repr(u8)]
#[expect(missing_docs, reason = "the names of most fields say all")]
pub enum LifeCycleCommand {
    /// Begins a new generation, in which the requesting manager is the only one.
    BeginGeneration(BeginGeneration) = 1,
    /// Ends the trust in a retiring issuer whose certificates have all expired. By the leader.
    RetireIssuer { issuer: Sha256, by: SpiffeId } = 2,
    /// Distrusts an issuer in a manager's name whose key that manager does not have: a compromised one has added it.
    /// By a manager.
    DisownIssuer { issuer: Sha256, by: SpiffeId } = 3,
    /// Reports a removed manager as compromised. Distrusts its issuers, and withdraws what it may have created.
    ReportCompromise {
        node: SpiffeId,
        /// See [`LifeCycleState::salts`](certus_subjects::cluster::LifeCycleState::salts).
        salt: Sha256,
        /// The certificate of the request. Any other one in the reporter's name may be forged.
        cert: CertId,
        /// The reporter, the only operator that remains.
        by: SpiffeId,
    } = 4,
    /// Removes an operator whose key is compromised, or reports a removed one. Withdraws what the operator created or
    /// changed.
    ReportOperator { node: SpiffeId, by: SpiffeId } = 5,
    /// Lets suspended accounts order again.
    Confirm {
        /// One account.
        account: Option<AccountId>,
        /// All accounts that were neither created nor changed at this time or later.
        unchanged_since: Option<UnixTime>,
        by: SpiffeId,
    } = 6,
    /// Forgets a node that is due to be forgotten, which frees its name. By a manager.
    Forget { node: SpiffeId, by: SpiffeId } = 7,
    /// Creates a token that replaces a node by itself, as an approval does. The node keeps the token that admitted it
    /// first, and so its terms. The token is void once the node has a newer certificate.
    Readmit(CreateToken) = 8,
    /// Creates a token that replaces an id, and that one subject can use by an admission rule.
    HandOver {
        create: CreateToken,
        /// The subject that may take the id.
        subject: TokenSubject,
    } = 44,
    /// Replaces the terms and the names of a token of either kind. They apply at the next renewal.
    SetTerms { token: TokenId, terms: Terms, names: Vec<San>, by: SpiffeId } = 9,
    /// Does what [`SetTerms`](Self::SetTerms) does, and replaces the IP ranges of a token for services.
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
    /// Sets the form of the subject in later certificates of nodes. By an admin.
    SetNodeSubject {
        /// True for `worker/web-1`, false for `web-1`.
        has_role: bool,
        by: SpiffeId,
    } = 16,
    /// Revokes several holders, and ends the token or account that selects them.
    RevokeAll { selection: Selection, reason: Reason, by: SpiffeId } = 11,
    /// Asks several holders to renew now.
    RenewAll { selection: Selection, by: SpiffeId } = 12,
    /// Records the certificate of a worker or an operator that was issued after the restored backup was made. By an admin.
    RecordChain {
        /// The certificate, then what leads to the root.
        chain: Vec<Vec<u8>>,
        grant: Grant,
        by: SpiffeId,
    } = 30,
    /// Revokes a certificate of any kind that leads to the root and is not on record.
    RevokeChain {
        /// The certificate, then what leads to the root.
        chain: Vec<Vec<u8>>,
        reason: Reason,
        by: SpiffeId,
    } = 31,
    /// Records the trust data that nodes have retained across a restore: see
    /// [`Bundle::kept`](certus_pki::Bundle::kept). By an admin.
    ConfirmKept {
        /// Revocations. Each also ends the certificates that its holder has renewed since.
        revocations: Vec<Revocation>,
        /// Issuers to distrust.
        distrusted: Vec<IssuerRef>,
        by: SpiffeId,
    } = 32,
    /// [`ConfirmKept`](Self::ConfirmKept) with the feature `journal`. An issuer that is on no record is a stolen manager's.
    /// By an admin.
    ConfirmKeptWithSalt {
        revocations: Vec<Revocation>,
        /// Issuers to distrust.
        distrusted: Vec<IssuerRef>,
        /// A new one of [`LifeCycleState::salts`](certus_subjects::cluster::LifeCycleState::salts), if an issuer is on no record.
        salt: Sha256,
        by: SpiffeId,
    } = 98,
    /// Records that a backup was written and read back.
    RecordBackup { by: SpiffeId } = 33,
    /// Records that a manager refused an operator's or a node's call before it became a command.
    RecordRefusal { call: String, why: String, by: SpiffeId } = 20,
    /// Records that an operator refused a request for approval.
    RefuseApproval { node: SpiffeId, key: Sha256, by: SpiffeId } = 21,
    /// Lets the rotation of the root finish as soon as no certificate needs the former root.
    FinishSoon {
        /// The signing root. The command is refused if another root signs by then.
        signing: Sha256,
        by: SpiffeId,
    } = 13,
    /// Sets the webhook that gets the cluster's alarms. By an admin.
    SetWebhook {
        /// Its URL and signing key, sealed with the cluster key. `None` removes the webhook.
        sealed: Option<Vec<u8>>,
        by: SpiffeId,
    } = 15,
    /// Adds an admission rule, or replaces the one with its name. By an admin.
    SetRule {
        rule: AdmissionRule,
        /// True if it may replace a rule.
        replace: bool,
        by: SpiffeId,
    } = 40,
    /// Removes an admission rule. The nodes that it has admitted renew no more. By an admin.
    RemoveRule {
        name: NodeId,
        /// True if those nodes are revoked too.
        revoke: bool,
        by: SpiffeId,
    } = 41,
    /// Lets suspended admission rules admit again. By an admin.
    ConfirmRules {
        /// All rules that were not set at this time or later.
        unchanged_since: UnixTime,
        by: SpiffeId,
    } = 42,
    /// Records the certificate of a node that a rule admits, at its join or at a renewal. By a manager.
    AdmitByRule {
        /// The request, whose token the manager has verified.
        request: RuleRequest,
        planned_at: UnixTime,
        der: Vec<u8>,
        by: SpiffeId,
    } = 43,
    /// Records a company's certificate for the signing root. The proposing manager has validated its path. By an admin.
    SetRootSignature {
        /// The certificate. `None` removes those of all roots.
        signature: Option<RootSignature>,
        by: SpiffeId,
    } = 50,
    /// Records the PKCS#11 token that has a root's key while it is offline. By a manager.
    PlaceRoot {
        /// The root and the token.
        place: RootPlace,
        by: SpiffeId,
    } = 51,
    /// Lets an issuer retire although its manager stays, because that manager now keeps its keys elsewhere. Repeated,
    /// it changes only `signs_lists`. By a manager.
    AbandonIssuer {
        issuer: Sha256,
        /// True if the manager can still use the key, and signs its revocation lists.
        signs_lists: bool,
        by: SpiffeId,
    } = 52,
    /// Gives all managers the key of an issuer, so that its CRLs need only a quorum. By a manager.
    ShareIssuerKey {
        issuer: Sha256,
        /// Its private key: for services sealed with the cluster key, and for nodes with the root data key.
        key_sealed: Vec<u8>,
        /// For nodes, the hash of the root's sealed key, which the same data key opens.
        beside: Option<Sha256>,
        by: SpiffeId,
    } = 121,
    /// Distrusts one issuer, so that the root's CRL ends the certificates that the issuer's own CRL cannot list.
    /// By an admin.
    DistrustIssuer { issuer: Sha256, by: SpiffeId } = 122,
    /// Takes a company's expired signature out of the chains, or puts it back after the time was set back. By the leader.
    ExpireSignatures { by: SpiffeId } = 53,
    /// Keeps chains below the former root until other programs have the CRL of the new one, or ends that. The hold
    /// precedes the rotation. By a manager.
    HoldRoot {
        root: Sha256,
        /// False to end the hold.
        is_held: bool,
        by: SpiffeId,
    } = 70,
    /// Records that the programs of these workers no longer need the former root, so that the rotation can finish
    /// while they are away. By the leader.
    RecordFollowers { root: Sha256, workers: Vec<SpiffeId>, by: SpiffeId } = 71,
    /// Blocks a party in any state, and revokes its nodes.
    Block {
        target: BlockTarget,
        reason: Reason,
        /// The operator's explanation; may be empty.
        message: String,
        by: SpiffeId,
    } = 80,
    /// Blocks an address like `Block`, in the claims that the operator names.
    BlockAddress {
        address: String,
        /// The claims that no login may withhold.
        required: AddressClaims,
        reason: Reason,
        /// The operator's explanation; may be empty.
        message: String,
        by: SpiffeId,
    } = 85,
    /// Ends a block.
    Unblock { target: BlockTarget, by: SpiffeId } = 81,
    /// Records the user names that a login's client has got. By a manager.
    RecordNameSource {
        /// The client and the claims.
        source: NameSource,
        by: SpiffeId,
    } = 87,
    /// Records what a person's login says about her addresses, before a rule admits it. By a manager.
    RecordLogin {
        subject: TokenSubject,
        /// The claims that it has not withheld.
        shown: AddressClaims,
        /// Those of them that it has only proven absent.
        absence: Absence,
        /// Its addresses, as [`crate::addresses_by_claim`] returns them.
        by_claim: Vec<String>,
        by: SpiffeId,
    } = 86,
    /// Records the e-mail addresses in a verified token, before a rule admits it. By a manager.
    RecordAddresses {
        subject: TokenSubject,
        /// The addresses, in lower case.
        addresses: Vec<String>,
        by: SpiffeId,
    } = 82,
    /// Confirms the credentials of one kind for named incidents. The other commands that confirm by time mean the last
    /// incident. By an admin.
    ConfirmIncidents {
        kind: Suspendable,
        /// Each incident's number, or the id of its manager or operator.
        incidents: Vec<String>,
        /// All credentials that were neither created nor changed at this time or later.
        unchanged_since: UnixTime,
        by: SpiffeId,
    } = 83,
    /// Repeats a withdrawal that a restore has lost, and a node has kept. The manager has checked its seal. By a manager.
    RecoverWithdrawal {
        entry: Box<JournalEntry>,
        reporter: SpiffeId,
        /// A new one of [`LifeCycleState::salts`](certus_subjects::cluster::LifeCycleState::salts), if the entry is a manager's compromise.
        salt: Sha256,
        by: SpiffeId,
    } = 90,
    /// Records what a worker reports beside its journal, until an admin confirms it.
    RecordReport {
        node: SpiffeId,
        /// The revocations that it enforces.
        revocations: Vec<Revocation>,
        /// The issuers that it distrusts.
        distrusted: Vec<IssuerRef>,
        by: SpiffeId,
    } = 95,
    /// Records that a node has returned its journal, and the receipts of its certificates that are not on record.
    /// By a manager.
    RecordWitness {
        /// The node; `None` while it has more to return.
        witness: Option<Witness>,
        /// The receipts, whose seals the manager has checked.
        receipts: Vec<Receipt>,
        by: SpiffeId,
    } = 91,
    /// Ends the suspension after a restore. By an admin.
    ApproveRestore { by: SpiffeId } = 92,
    /// Lets the operators of the last restore's backup wait for the nodes. By a manager.
    HoldOperators {
        /// The operator who restores.
        except: Option<SpiffeId>,
        by: SpiffeId,
    } = 94,
    /// Records that no majority has confirmed the end of the data of the last restore or recovery. By a manager.
    MarkUnconfirmed {
        /// The last revision that is known to be committed. Other managers may have used the later ones for other commands.
        after: u64,
        /// The time from which the data may lack changes.
        since: UnixTime,
        by: SpiffeId,
    } = 97,
    /// Records that the restored root may have been replaced as stolen. Nodes cannot report that: they refuse the manager.
    /// By a manager.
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
    /// Records that a worker has stored its newest certificate. The previous one renews no more.
    ConfirmRenewal {
        node: SpiffeId,
        cert: CertId,
        /// The manager at which the worker has used it.
        by: SpiffeId,
    } = 120,
    /// Ends a step of the checklist. By an admin.
    EndStep {
        name: String,
        /// True to end a step that the cluster knows not to be done.
        skip: bool,
        by: SpiffeId,
    } = 101,
}

/// A restore or a recovery.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
pub struct BeginGeneration {
    /// The time at which the restored backup was made; `None` for a recovery, which keeps the tokens.
    pub backup_made_at: Option<UnixTime>,
    /// The new generation. `None` for the time in seconds, which is after every generation that nodes can know, also
    /// if the backup is older than an earlier restore. It is always after the current one.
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
