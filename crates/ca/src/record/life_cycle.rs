//! The persisted records of the feature `life-cycle`. Without a row, a cluster behaves as it did before the feature.

use certus_pki::defaults::ISSUER_OVER_LEAF;
use certus_pki::{
    CertId, Certificate, Grant, KeyType, LeafPlan, Lifetime, NodeId, PublicKey, Reason, Role, San, Serial,
    Sha256, SpiffeId, TokenId, UnixTime, Validity,
};

use super::{
    AccountId, AdmissionRule, Block, BlockTarget, ClusterState, IpRange, ServiceProfile, Suspendable,
    TokenSubject,
};
use crate::format::Persist;

/// The state of a cluster that uses the feature.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x50)]
pub struct LifeCycleState {
    /// The lifetime of operators' certificates, if an admin has set it.
    pub operator_lifetime: Option<Lifetime>,
    /// The key type of new issuers, if an admin has set it.
    pub key_type: Option<KeyType>,
    /// The longest lifetime that the settings or the terms of a token ever allowed.
    pub longest_lifetime: Lifetime,
    /// One random value for each compromised manager, oldest first. That manager never received it, so it cannot
    /// compute secrets that are derived from the cluster key and the salt.
    pub salts: Vec<Sha256>,
}

impl ClusterState {
    /// Returns the lifetime of a certificate for `role`, unless the terms of its token have another.
    pub fn lifetime_of(&self, role: Role) -> Lifetime {
        let of_operators = self.life_cycle.as_ref().and_then(|state| state.operator_lifetime);
        of_operators.filter(|_| role == Role::Client).unwrap_or_else(|| self.settings.lifetime_of(role))
    }

    /// Returns the upper bound on the lifetime of the cluster's leaf certificates. The bound still holds
    /// after the settings were shortened.
    pub fn longest_lifetime(&self) -> Lifetime {
        let now = self.lifetime_of(Role::Client).max(self.lifetime_of(Role::Worker));
        self.life_cycle.as_ref().map_or(now, |state| state.longest_lifetime.max(now))
    }

    /// Returns the longest lifetime that issuers are planned for. Issuers that were shortened no longer sign
    /// earlier lifetimes.
    pub fn signed_lifetime(&self) -> Lifetime {
        self.longest_lifetime()
            .min(Lifetime::from_secs(self.settings.issuer_lifetime.secs() / ISSUER_OVER_LEAF))
    }

    /// Returns the time at which an issuer for nodes that expires at `not_after` is replaced: two of its certificates'
    /// lifetimes earlier.
    pub fn issuer_due(&self, not_after: UnixTime) -> UnixTime {
        UnixTime::from_secs(not_after.secs() - 2 * i64::from(self.signed_lifetime().secs()))
    }

    /// Returns the key type of new issuers; `None` if they get that of the issuer that they replace.
    pub fn key_type(&self) -> Option<KeyType> {
        self.life_cycle.as_ref().and_then(|state| state.key_type)
    }

    /// Returns [`LifeCycleState::salts`].
    pub fn salts(&self) -> &[Sha256] {
        self.life_cycle.as_ref().map_or(&[], |state| &state.salts)
    }

    /// Plans the certificate of a node at `at`.
    pub(crate) fn plan(
        &self,
        identity: SpiffeId,
        public_key: PublicKey,
        sans: Vec<San>,
        terms: &Terms,
        at: UnixTime,
    ) -> LeafPlan {
        let lifetime = terms.leaf_lifetime.unwrap_or_else(|| self.lifetime_of(identity.role));
        LeafPlan { identity, public_key, sans, validity: Validity::starting(at, lifetime) }
    }
}

/// The terms of the nodes or accounts that a token admitted. The default leaves everything to the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Persist)]
#[record(kind = 0x51)]
pub struct Terms {
    /// The lifetime of their certificates.
    pub leaf_lifetime: Option<Lifetime>,
    /// The time from a worker's expiry until the worker is forgotten.
    pub forget_after: Option<Lifetime>,
    /// The profiles that an account may order; all if empty.
    pub profiles: Vec<ServiceProfile>,
}

/// The end of the trust in an issuer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x52, events(at))]
pub(crate) struct IssuerEnd {
    pub(crate) at: UnixTime,
    /// True if the issuer's key may have leaked. False if the issuer has retired.
    pub(crate) distrusted: bool,
}

/// One certificate of an issuer. Each root that signs the issuer makes another.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x53, fixed(not_after))]
pub struct IssuerCert {
    /// The key identifier of the root that signed it.
    pub(crate) root_id: Vec<u8>,
    pub(crate) serial: Serial,
    pub(crate) not_after: UnixTime,
}

impl IssuerCert {
    pub(crate) fn of(certificate: &Certificate) -> IssuerCert {
        let root_id = certificate.authority_key_id.clone().unwrap_or_default();
        IssuerCert { root_id, serial: certificate.serial, not_after: certificate.not_after }
    }
}

/// The response to a compromised manager.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x54, events(at))]
pub struct Compromise {
    /// The time at which the manager was reported.
    pub at: UnixTime,
    /// True if [`ReportCompromise`](crate::LifeCycleCommand::ReportCompromise) has followed the removal.
    pub is_complete: bool,
    /// The number of closed tokens.
    pub tokens: u32,
    /// The revoked operators, up to [`PAGE_MAX`](crate::limits::PAGE_MAX).
    pub operators: Vec<SpiffeId>,
}

/// Several holders that one command concerns.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Persist)]
#[repr(u8)]
pub enum Selection {
    /// The nodes that a token admitted, or the certificates of its ACME accounts.
    Token(TokenId) = 1,
    /// The certificates of an ACME account.
    Account(AccountId) = 2,
    /// The certificates of all ACME accounts.
    Services = 3,
}

/// The subject of an audit record.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[repr(u8)]
pub enum LifeCycleEvent {
    /// The cluster's time was set back to that of this record.
    TimeSetBack {
        /// The time before.
        from: UnixTime,
    } = 100,
    /// An admin has ended a step of the checklist.
    StepEnded {
        /// The step's name.
        name: String,
        /// True if it was not done.
        is_skipped: bool,
    } = 101,
    /// A node has returned a withdrawal that a restore had lost.
    WithdrawalRecovered {
        /// The entry.
        entry: Box<super::JournalEntry>,
        /// The node.
        reporter: SpiffeId,
    } = 90,
    /// A node has returned its journal, or receipts.
    WitnessRecorded {
        /// The node.
        node: Option<SpiffeId>,
        /// The number of its certificates that are not on record.
        receipts: u64,
    } = 91,
    /// A worker has reported withdrawals that are in no journal.
    ReportRecorded {
        /// The worker.
        node: SpiffeId,
        /// Their number.
        withdrawals: u64,
    } = 96,
    /// An admin has ended the suspension after a restore.
    RestoreApproved = 92,
    /// No majority had confirmed the end of the restored or recovered data.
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
    AdminConfirmed {
        /// That admin.
        node: SpiffeId,
    } = 95,
    /// A company's certificate for a root was recorded.
    RootSigned {
        /// The root.
        root: Sha256,
        /// The certificate's issuer.
        signer: String,
        /// The certificate's serial.
        serial: Option<Serial>,
    } = 50,
    /// The cluster no longer presents a company's certificate.
    RootSignatureRemoved = 51,
    /// A company's signature has expired, or is valid again.
    SignatureValidityChanged = 54,
    /// A root's key was put into a PKCS#11 token.
    RootPlaced {
        /// The root and the token.
        place: RootPlace,
    } = 52,
    /// A manager gave the others the key of an issuer for services.
    IssuerKeyShared {
        /// The issuer's public key.
        issuer: Sha256,
    } = 121,
    /// A manager gave up one of its issuers.
    IssuerAbandoned {
        /// The issuer's key.
        issuer: Sha256,
    } = 53,
    /// A new root began or ceased to wait for other programs to load its CRL.
    RootHeld {
        /// The root's key.
        root: Sha256,
        /// False at the end of the wait.
        is_held: bool,
    } = 70,
    /// The programs of some workers have followed to a new root.
    RootFollowed {
        /// The root's key.
        root: Sha256,
        /// The number of workers.
        workers: u64,
    } = 71,
    /// An issuer is no longer trusted.
    IssuerEnded {
        /// The issuer's key.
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
    /// A node was forgotten.
    Forgotten {
        /// The node.
        node: SpiffeId,
    } = 4,
    /// The terms of a token were changed.
    TermsChanged {
        /// The token.
        token: TokenId,
        /// The token's terms.
        terms: Terms,
        /// The token's names.
        names: Vec<San>,
    } = 5,
    /// The terms of a token for services were changed, which had or has IP ranges.
    TermsAndRangesChanged {
        /// The token.
        token: TokenId,
        /// The token's terms.
        terms: Terms,
        /// The token's names.
        names: Vec<San>,
        /// The token's ranges.
        ranges: Vec<IpRange>,
    } = 10,
    /// The cluster's settings were changed.
    SettingsChanged {
        /// The lifetime of nodes' and services' certificates.
        leaf_lifetime: Lifetime,
        /// The lifetime of new issuers.
        issuer_lifetime: Lifetime,
        /// See [`LifeCycleState::operator_lifetime`].
        operator_lifetime: Option<Lifetime>,
        /// See [`LifeCycleState::key_type`].
        key_type: Option<KeyType>,
    } = 6,
    /// The form of the nodes' subjects was set.
    NodeSubjectSet {
        /// True for `worker/web-1`, false for `web-1`.
        has_role: bool,
    } = 12,
    /// Several holders were revoked.
    AllRevoked {
        /// The holders.
        selection: Selection,
        /// The reason.
        reason: Reason,
        /// The number of revoked certificates.
        certs: u64,
    } = 7,
    /// Several holders were asked to renew.
    AllAskedToRenew {
        /// The holders.
        selection: Selection,
    } = 8,
    /// A certificate from after the restored backup was recorded.
    ChainRecorded {
        /// The certificate's identity, or its first name.
        subject: String,
        /// The certificate's serial; `None` if it is malformed.
        serial: Option<Serial>,
        /// The grant, if it is an operator's.
        grant: Grant,
    } = 30,
    /// A certificate that was not on record was revoked.
    ChainRevoked {
        /// The certificate's identity, or its first name.
        subject: String,
        /// The certificate's serial; `None` if it is malformed.
        serial: Option<Serial>,
        /// The reason.
        reason: Reason,
    } = 31,
    /// An admin confirmed the trust data that nodes have retained across a restore.
    KeptConfirmed {
        /// The revoked certificates.
        revocations: Vec<Serial>,
        /// The distrusted issuers.
        issuers: Vec<Sha256>,
    } = 32,
    /// A backup was made.
    BackupMade = 33,
    /// A call was refused before it became a command.
    CallRefused {
        /// The call's name.
        call: String,
        /// The reason.
        why: String,
    } = 20,
    /// An operator refused a request for approval.
    ApprovalRefused {
        /// The requested identity.
        node: SpiffeId,
        /// The public key of the request.
        key: Sha256,
    } = 21,
    /// A token was created that gives names or replaces a node. [`Event::TokenCreated`](super::Event::TokenCreated) has
    /// no place for either.
    TokenCreated {
        /// The token's id.
        token: TokenId,
        /// The role that the token admits.
        role: Role,
        /// The only id that the token admits.
        id: Option<NodeId>,
        /// The grant that the token gives.
        grant: Grant,
        /// The number of nodes that the token admits.
        uses: u32,
        /// True if the token replaces the node with that id.
        replace: bool,
        /// The names that the token gives.
        names: Vec<San>,
    } = 22,
    /// The rotation of the root will finish as soon as no certificate needs the former root.
    FinishRequested {
        /// The root that signs.
        root: Sha256,
    } = 9,
    /// The webhook was set or removed.
    WebhookChanged {
        /// False if it was removed.
        is_set: bool,
    } = 11,
    /// An admission rule was added or replaced.
    RuleSet {
        /// The rule.
        rule: AdmissionRule,
    } = 40,
    /// An admission rule was removed.
    RuleRemoved {
        /// The rule.
        name: NodeId,
        /// True if the nodes that it had admitted were revoked.
        revoke: bool,
    } = 41,
    /// Suspended admission rules admit again.
    RulesConfirmed {
        /// All that were not set since this time.
        unchanged_since: UnixTime,
    } = 42,
    /// A node got a certificate by a rule.
    AdmittedByRule {
        /// The node.
        node: SpiffeId,
        /// The rule; `None` for a service account in a manager's options.
        rule: Option<NodeId>,
        /// The subject of the token.
        subject: TokenSubject,
        /// The certificate; `None` if it was refused.
        serial: Option<Serial>,
        /// True if the node had a certificate by a rule, and renewed it.
        is_renewal: bool,
    } = 43,
    /// A party was blocked by name.
    Blocked {
        /// The party.
        target: BlockTarget,
        /// The reason.
        reason: Reason,
        /// The operator's explanation.
        message: String,
    } = 80,
    /// A block has ended: by a command, or by a join with the requester's token.
    BlockEnded {
        /// The block.
        block: Block,
    } = 81,
    /// The end of a block was refused.
    UnblockRequested {
        /// The party.
        target: BlockTarget,
    } = 84,
    /// A new token lets a subject take its id by a rule.
    HandOverAllowed {
        /// The token.
        token: TokenId,
        /// The subject.
        subject: TokenSubject,
    } = 44,
    /// A subject has taken an id by such a token. The record names the token's creator.
    HandedOver {
        /// The id.
        node: SpiffeId,
        /// The subject.
        subject: TokenSubject,
    } = 45,
    /// The token of a subject had new e-mail addresses.
    AddressesRecorded {
        /// The subject.
        subject: TokenSubject,
        /// The addresses in the token.
        addresses: Vec<String>,
    } = 82,
    /// A login has shown which user names its client gets.
    NameSourceRecorded {
        /// The client and the claims.
        source: super::NameSource,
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

/// The webhook that gets the cluster's alarms.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x58, events(set_at))]
pub struct Webhook {
    /// Its URL and signing key, sealed with the cluster key.
    pub sealed: Vec<u8>,
    /// The time at which it was set.
    pub set_at: UnixTime,
    /// The admin who set it.
    pub by: SpiffeId,
}

/// A time at which the cluster's time went back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x6a, fixed(from, to))]
pub(crate) struct TimeCorrection {
    pub(crate) from: UnixTime,
    pub(crate) to: UnixTime,
    /// The number of its audit record.
    pub(crate) audit: u64,
}

/// The value of a row that has a time only.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x55, events(at))]
pub(crate) struct Since {
    pub(crate) at: UnixTime,
}

/// The value of a row that has a deadline only. Its encoding is that of [`Since`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x55, fixed(at))]
pub(crate) struct Until {
    pub(crate) at: UnixTime,
}

/// The request that the approval of a known node refers to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x56)]
pub(crate) struct Origin {
    /// The token whose terms it passes on.
    pub(crate) token: TokenId,
    /// The node's newest certificate at that time.
    pub(crate) replaces: CertId,
}

/// The root to which the chain of a service's certificate leads.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x57)]
pub(crate) struct ChainRoot {
    pub(crate) root_id: Vec<u8>,
}

/// The private key of an issuer that its manager has shared.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x74)]
pub(crate) struct SharedKey {
    /// Empty after the root data key that sealed it was destroyed.
    pub(crate) sealed: Vec<u8>,
}

/// The PKCS#11 token to which a root's key was taken offline.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x5d)]
pub struct RootPlace {
    /// The root.
    pub root: Sha256,
    /// The key's URI, without module and PIN. It is only shown, never opened.
    pub uri: String,
}
