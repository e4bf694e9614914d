//! The persisted records of the feature `journal`: what nodes keep for the managers, and the restores that need it.

use std::fmt;

use certus_pki::{
    CertId, Epoch, Grant, IssuerRef, KeptTrust, Lifetime, NodeId, Reason, Revocation, San, Sha256, SpiffeId,
    TokenId, UnixTime,
};

use crate::apps::AccountId;
use crate::blocks::{Block, BlockTarget, NameSource};
use crate::format::{Persist, Times};
use crate::issuers::IssuerCert;
use crate::roots::RootSignature;
use crate::rules::{Admission, TokenSubject};
use crate::tokens::{IpRange, Terms, TokenRecord};

/// The upper bound on one subject's rights after a command. A restored cluster lowers the recorded rights to this bound, and
/// never raises them. So a later entry that gives a right back only cancels the earlier entry.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[repr(u8)]
pub enum Withdrawal {
    /// A block was set or removed.
    Block {
        target: BlockTarget,
        /// `None` if the block was removed.
        block: Option<Block>,
    } = 1,
    /// The keys that a node had until then can no longer renew. Revocations are not enough: they expire with their
    /// certificates, but an expired certificate can renew.
    Keys { node: SpiffeId } = 2,
    /// The subject of a rule has lost an id to another party, or has got it back.
    Id {
        node: SpiffeId,
        subject: TokenSubject,
        /// False if the subject has got the id back.
        is_lost: bool,
    } = 15,
    /// An OIDC client receives user names, so logins by another client or with fewer scopes cannot prove that they have none.
    UserNames {
        /// The client and the claims.
        source: NameSource,
    } = 16,
    /// An operator's grant was changed.
    Grant { node: SpiffeId, grant: Grant } = 3,
    /// A join rule was removed, changed or suspended.
    AdmissionRule {
        name: NodeId,
        /// `None` if the rule was removed.
        left: Option<Remainder>,
    } = 4,
    /// A workload rule was removed or suspended.
    WorkloadRule {
        workload: NodeId,
        /// The pattern of workers.
        nodes: String,
        /// `None` if the rule was removed.
        left: Option<Remainder>,
    } = 5,
    /// An ACME account was deactivated or suspended, or has replaced its key.
    Account {
        account: AccountId,
        /// `None` if the account was deactivated.
        left: Option<Remainder>,
    } = 6,
    /// A join token or EAB credentials were revoked, or permit less.
    Token {
        token: TokenId,
        /// True if the token was revoked. Revoking EAB credentials also disables their accounts.
        is_revoked: bool,
        /// What the token permits to its nodes or accounts.
        gives: Allowance,
    } = 7,
    /// The nodes that enrolled with a join token were revoked by managers that may not have known all of them.
    Holders {
        /// The token, without its SANs. An older backup lacks the token.
        token: Box<TokenRecord>,
        /// The reason for their revocation.
        reason: Reason,
        /// The author of the command, who was not revoked.
        by: SpiffeId,
    } = 20,
    /// The cluster-wide settings for certificates were changed.
    Settings {
        leaf_lifetime: Lifetime,
        /// The lifetime of operators' certificates.
        operator_lifetime: Lifetime,
        /// The time in which an expired worker may renew.
        recover_within: Lifetime,
        /// True if the subjects of nodes have their role.
        has_role: bool,
    } = 8,
    /// An imported CA was distrusted.
    AdoptedCa {
        /// The hash of the root that is imported now, if any.
        root: Option<Sha256>,
    } = 9,
    /// The root was replaced. A restored cluster cannot repeat that, so an admin is notified.
    Root {
        /// The key of the root that signs.
        signing: Sha256,
    } = 10,
    /// A root was removed from the trust bundle.
    RootEnded {
        root: Sha256,
        /// True if the root was replaced as compromised.
        is_stolen: bool,
    } = 11,
    /// An external CA's signature was installed, with its name constraints, or was renewed or removed. No node trusts it.
    Signature {
        signature: RootSignature,
        /// False if the signature was renewed or removed.
        is_installed: bool,
    } = 17,
    /// All signatures were removed, also those that a restore had lost.
    SignaturesRemoved {
        /// The epoch of the removal.
        epoch: Epoch,
    } = 19,
    /// The external CA has revoked a signature.
    SignatureRevoked {
        /// The fingerprint of its certificate.
        id: Sha256,
        /// False if the admin who reported the revocation was compromised.
        is_revoked: bool,
    } = 18,
    /// An issuer was distrusted.
    Issuer {
        issuer: IssuerRef,
        /// True if the root's key was online. A backup may say otherwise.
        had_root_key: bool,
    } = 12,
    /// A root has signed an issuer. This removes no right, but the root's CRL can only list known serials.
    Signed {
        issuer: Sha256,
        /// The key of its manager's oldest issuer. Ids and member numbers can repeat after a restore.
        owner: Sha256,
        certs: Vec<IssuerCert>,
    } = 21,
    /// Certificates of any kind were revoked. The newest revocations fill a ring buffer, so that they displace no other entry.
    Revocations {
        /// The entry's place in the ring buffer. A node's earlier certificate also gets its own slot, beyond the buffer.
        slot: u64,
        revocations: Vec<Revocation>,
    } = 13,
    /// A worker has reported withdrawals that were in no journal. They change no record until an admin confirms them.
    Report {
        /// The entry's place among the reports of its generation.
        slot: u64,
        report: Report,
    } = 14,
}

impl Withdrawal {
    /// Returns the id of the subject. Of the entries of one generation with one subject, only the last counts.
    pub fn subject(&self) -> Sha256 {
        let name = match self {
            Withdrawal::Block { target, .. } => match target {
                BlockTarget::Id(node) => format!("block {node}"),
                BlockTarget::Subject(subject) => format!("block {}\0{}", subject.issuer, subject.sub),
                BlockTarget::Address(address) => format!("block address {address}"),
            },
            Withdrawal::Keys { node } => format!("keys {node}"),
            Withdrawal::Id { node, subject, .. } => format!("id {node} {}\0{}", subject.issuer, subject.sub),
            Withdrawal::UserNames { source } => format!("user names {}", source.id()),
            Withdrawal::Grant { node, .. } => format!("grant {node}"),
            Withdrawal::AdmissionRule { name, .. } => format!("admission rule {name}"),
            Withdrawal::WorkloadRule { workload, nodes, .. } => format!("workload {workload} {nodes}"),
            Withdrawal::Account { account, .. } => format!("account {account}"),
            Withdrawal::Token { token, .. } => return Withdrawal::subject_of_token(token),
            Withdrawal::Holders { token, .. } => format!("holders {}", token.token),
            Withdrawal::Settings { .. } => "settings".to_owned(),
            Withdrawal::AdoptedCa { .. } => "adopted CA".to_owned(),
            Withdrawal::Root { .. } => "root".to_owned(),
            Withdrawal::RootEnded { root, .. } => format!("root {root}"),
            Withdrawal::Signature { signature, .. } => format!("signature {}", signature.id()),
            Withdrawal::SignaturesRemoved { .. } => "signatures".to_owned(),
            Withdrawal::SignatureRevoked { id, .. } => format!("revoked signature {id}"),
            Withdrawal::Issuer { issuer, .. } => format!("issuer {}", issuer.key_hash),
            Withdrawal::Signed { issuer, .. } => format!("signed {issuer}"),
            Withdrawal::Revocations { slot, .. } => format!("revocations {slot}"),
            Withdrawal::Report { slot, .. } => return Report::subject(*slot),
        };
        Sha256::of(name.as_bytes())
    }

    pub fn subject_of_token(token: &TokenId) -> Sha256 {
        Sha256::of(format!("token {token}").as_bytes())
    }
}

impl fmt::Display for Withdrawal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = |left: &Option<Remainder>, ended: &str, changed: &str| match left {
            None => ended.to_owned(),
            Some(left) if left.incidents.is_empty() => changed.to_owned(),
            Some(left) => {
                let mut names: Vec<&str> = left.incidents.iter().map(|(name, _)| name.as_str()).collect();
                names.dedup();
                format!("was suspended after a compromise or misuse of {}", names.join(" and "))
            }
        };
        match self {
            Withdrawal::Block { target, block: Some(block) } => {
                write!(f, "{target} was blocked ({})", block.reason)
            }
            Withdrawal::Block { target, block: None } => write!(f, "the block of {target} was removed"),
            Withdrawal::Keys { node } => {
                write!(f, "the keys of {}/{} were revoked or replaced", node.role, node.id)
            }
            Withdrawal::Id { node, subject, is_lost } => {
                let change = if *is_lost { "taken from" } else { "given back to" };
                write!(
                    f,
                    "the id {}/{} was {change} the subject {}",
                    node.role,
                    node.id,
                    certus_pki::escape::line(&subject.sub)
                )
            }
            Withdrawal::UserNames { source } => {
                write!(f, "other logins no longer prove that they have no user name: {source}")
            }
            Withdrawal::Grant { node, grant } => {
                write!(f, "the permission level of {} was changed to {grant}", node.id)
            }
            Withdrawal::AdmissionRule { name, left } => {
                write!(f, "the join rule {name} {}", state(left, "was removed", "was changed"))
            }
            Withdrawal::WorkloadRule { workload, nodes, left } => {
                write!(
                    f,
                    "the workload {workload} on {nodes} {}",
                    state(left, "was forbidden", "was allowed")
                )
            }
            Withdrawal::Account { account, left } => {
                write!(f, "the ACME account {account} {}", state(left, "was deactivated", "got a new key"))
            }
            Withdrawal::Token { token, is_revoked: true, .. } => write!(f, "the token {token} was revoked"),
            Withdrawal::Token { token, .. } => {
                write!(f, "the SANs or settings of the token {token} were changed")
            }
            Withdrawal::Holders { token, .. } => {
                write!(f, "everything that enrolled with the token {} was revoked", token.token)
            }
            Withdrawal::Settings { .. } => f.write_str("lifetimes or settings of the cluster were changed"),
            Withdrawal::AdoptedCa { .. } => f.write_str("the imported CA was distrusted"),
            Withdrawal::RootEnded { root, is_stolen: true } => {
                write!(f, "the root {} was reported as compromised", root.short())
            }
            Withdrawal::RootEnded { root, .. } => {
                write!(f, "the root {} was removed from the trust bundle", root.short())
            }
            Withdrawal::Signature { signature, is_installed } => {
                let change =
                    if *is_installed { "earlier chains were replaced by" } else { "chains no longer have" };
                write!(f, "{change} the external CA's signature with {signature}")
            }
            Withdrawal::SignaturesRemoved { .. } => f.write_str("the external CA's signatures were removed"),
            Withdrawal::SignatureRevoked { id, is_revoked } => {
                let state = if *is_revoked { "was confirmed" } else { "is in doubt" };
                write!(
                    f,
                    "the revocation of the external CA's signature with the fingerprint {} {state}",
                    id.short()
                )
            }
            Withdrawal::Issuer { issuer, .. } => {
                write!(f, "the intermediate CA {} was distrusted", issuer.key_hash.short())
            }
            Withdrawal::Signed { issuer, .. } => {
                write!(f, "a root signed the intermediate CA {}", issuer.short())
            }
            Withdrawal::Revocations { revocations, .. } => {
                let serials: Vec<String> =
                    revocations.iter().map(|revocation| revocation.cert.serial.to_string()).collect();
                write!(f, "certificates were revoked: {}", serials.join(", "))
            }
            Withdrawal::Report { report, .. } => {
                write!(f, "{} has reported revocations that need a confirmation", report.node.id)
            }
            Withdrawal::Root { signing } => write!(f, "the root was replaced by {}", signing.short()),
        }
    }
}

/// The revocations and distrusted issuers that a worker enforces, but the database lacks after a restore. The worker may lie.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
pub struct Report {
    /// The worker.
    pub node: SpiffeId,
    pub revocations: Vec<Revocation>,
    /// The issuers.
    pub distrusted: Vec<IssuerRef>,
    /// True if reported before the approval, or within one leaf lifetime of the restore. The CRLs then list the revocations.
    pub is_listed: bool,
}

impl Report {
    /// Returns the subject of the entries in `slot`.
    pub(crate) fn subject(slot: u64) -> Sha256 {
        Sha256::of(format!("report {slot}").as_bytes())
    }

    /// Returns the number of revocations and distrusted issuers.
    pub(crate) fn count(&self) -> usize {
        self.revocations.len() + self.distrusted.len()
    }

    /// Returns the revocations and distrusted issuers.
    pub fn kept(&self) -> KeptTrust {
        KeptTrust::default()
            .with_revocations(self.revocations.clone())
            .with_distrusted(self.distrusted.clone())
    }
}

/// A rule or an account that still exists.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
pub struct Remainder {
    /// The hash of a join rule, or of an account's key.
    pub content: Option<Sha256>,
    /// The name and the time of each incident that suspends the rule or account.
    pub incidents: Vec<(String, UnixTime)>,
}

/// What a token permits to the nodes or accounts that have enrolled with it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Persist)]
pub struct Allowance {
    pub terms: Terms,
    pub names: Vec<San>,
    /// The permitted IP ranges.
    pub ranges: Vec<IpRange>,
}

/// An entry of the journal, as nodes keep it.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x65, fixed(at))]
pub struct JournalEntry {
    /// The epoch of the command.
    pub epoch: Epoch,
    /// The time of the command.
    pub at: UnixTime,
    pub withdrawal: Withdrawal,
}

/// A journal entry in the database.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x66)]
pub struct JournalRow {
    pub entry: JournalEntry,
    /// The revision at which the entry was recorded.
    pub position: u64,
    /// The node that reported this entry or its cause. Set only if the entry changed the database or needs an admin.
    pub returned_by: Option<SpiffeId>,
}

/// The size of the journal, and where it begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x67)]
pub struct JournalHead {
    pub bytes: u64,
    /// The journal has every withdrawal after this epoch.
    pub complete_from: Epoch,
    /// The number of revocations that were added to their ring buffer.
    pub revocations: u64,
}

/// The managers' statement about a certificate. The worker that got the certificate keeps the receipt.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x68, fixed(issued_at, not_after))]
pub struct Receipt {
    /// The worker.
    pub node: SpiffeId,
    /// The certificate.
    pub cert: CertId,
    pub issued_at: UnixTime,
    /// The certificate's expiry.
    pub not_after: UnixTime,
    /// What authorized the issuance.
    pub origin: CertOrigin,
    /// The generation of the manager that made the receipt or, for a join rule's certificate, that signed the certificate.
    pub generation: u64,
}

/// What authorized a worker to get a certificate.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[repr(u8)]
pub enum CertOrigin {
    /// The worker's own certificate; the worker enrolled with a join token.
    Token {
        /// The time of that join.
        admitted_at: UnixTime,
        /// The token and its terms; `None` if an approval after a restore has enrolled the worker.
        token: Option<(TokenRecord, Terms)>,
    } = 1,
    /// The worker's own certificate; the worker enrolled through a join rule.
    Rule(Admission) = 2,
    /// The certificate of an application with these SANs.
    Program(Vec<San>) = 3,
    /// The certificate of this workload.
    Workload(NodeId) = 4,
}

impl CertOrigin {
    /// Returns true if the certificate is the worker's own.
    pub fn is_own(&self) -> bool {
        matches!(self, CertOrigin::Token { .. } | CertOrigin::Rule(_))
    }
}

/// The last epoch of a restore's data that is known to be committed. Without this row, all of them are.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x71)]
pub struct LastCommitted {
    pub epoch: Epoch,
}

/// The post-restore revocation of the nodes that enrolled with a join token.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x73, fixed(at))]
pub struct RevokedHolders {
    pub reason: Reason,
    pub by: SpiffeId,
    /// The time of the command. None of the token's nodes has a later certificate.
    pub at: UnixTime,
}

/// A restore or a recovery.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x69, events(at, data_at, hold, salted))]
pub struct Restore {
    /// The last epoch in the restored data.
    pub from: Epoch,
    /// The generation that the restore began.
    pub generation: u64,
    /// The time of the restore.
    pub at: UnixTime,
    /// The time of the backup, or of the last change that a recovered manager had.
    pub data_at: UnixTime,
    /// True until an admin approves the restore. Meanwhile rules and ACME accounts are suspended. A recovery does not wait.
    pub is_pending: bool,
    /// The revision of the last approval, or of the restore.
    pub approved_revision: u64,
    /// True for a drill, which serves no node of the real cluster and calls nobody.
    pub is_drill: bool,
    /// The managers in the restored data, each with its address.
    pub former: Vec<(SpiffeId, String)>,
    /// The nodes that know the most about the lost period, the best first.
    pub witnesses: Vec<Witness>,
    /// The operators that wait; `None` after a drill, and for a backup without a journal.
    pub hold: Option<Hold>,
    /// The time at which a reported entry first added a salt, and the number of salts before that.
    pub salted: Option<(UnixTime, u64)>,
    /// The operators who have used withdrawn rights to make changes since the last approval, and the current managers
    /// that have joined through those rights.
    pub misused_by: Vec<SpiffeId>,
}

/// Prevents operators from making changes after a restore, because one of them may have been removed since the backup.
///
/// All operators are read-only until the approval. An admin then has the permission level `operate` until another admin
/// confirms them, because an admin can take over the managers, and no later journal entry undoes that.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
pub struct Hold {
    /// The time of the restore. The hold applies to older operators and join rules.
    pub since: UnixTime,
    /// The operator who had the backup and its passphrase, and does not wait.
    pub restored_by: Option<SpiffeId>,
    /// Since when withdrawals may be lost, if a later restore or recovery found workers missing or lost changes unrepeated.
    pub earlier_gap: Option<UnixTime>,
    /// The admins whose grant an admin has confirmed.
    pub confirmed: Vec<SpiffeId>,
    /// The join rules for admins that were set again, each with the first such time. A later login confirms its admin.
    pub confirmed_rules: Vec<(NodeId, UnixTime)>,
}

impl Times for Hold {
    fn set_back(&mut self, to: UnixTime) {
        self.since.set_back(to);
        self.confirmed_rules.iter_mut().for_each(|(_, at)| at.set_back(to));
    }
}

/// A node that has reported its journal.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
pub struct Witness {
    pub node: SpiffeId,
    /// The time at which the node last heard from the lost managers.
    pub heard_at: UnixTime,
    /// False if its journal may have a gap since the backup.
    pub is_complete: bool,
}

impl Restore {
    /// The maximum number of recorded witnesses.
    const WITNESSES_MAX: usize = 5;

    /// Returns the salts for checking a refused worker's entries. The entry for a compromise adds a salt, and the worker then
    /// has a minute to report its other entries. Until then, the attacker could forge entries anyway.
    pub fn salts_for_tags<'a>(&self, salts: &'a [Sha256], now: UnixTime) -> Vec<&'a [Sha256]> {
        let former = self.salted.filter(|(at, _)| now <= at.plus(Lifetime::from_minutes(1)));
        let former = former.and_then(|(_, count)| salts.get(..usize::try_from(count).ok()?));
        [salts].into_iter().chain(former).collect()
    }

    /// Returns the best witnesses, with `witness` among the candidates.
    pub fn witnesses_with(&self, witness: &Witness) -> Vec<Witness> {
        let mut all = self.witnesses.clone();
        if all.iter().all(|known| known.node != witness.node) {
            all.push(witness.clone());
        }
        all.sort_by_key(|known| std::cmp::Reverse((known.is_complete, known.heard_at)));
        all.truncate(Restore::WITNESSES_MAX);
        all
    }
}
