//! The effects of an event: what it does, and to whom.

use std::collections::{BTreeMap, BTreeSet};

use certus_pki::{CertId, UnixTime};
use certus_subjects::limits::PAGE_MAX;
use certus_subjects::nodes::HolderKind;

/// The effects of commands.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Effects {
    /// The effects, sorted by subject, then by outcome.
    pub effects: Vec<Effect>,
    /// The certificates that the commands revoke.
    pub revoked: Vec<CertId>,
}

impl Effects {
    /// Returns the effect with this subject and outcome, if there is one.
    pub fn find(&self, subject: Subject, outcome: Outcome) -> Option<&Effect> {
        self.effects.iter().find(|effect| effect.subject == subject && effect.outcome == outcome)
    }

    /// Gives these holders of one kind another outcome than [`Outcome::Unchanged`]. With `is_all`, the holders that
    /// had this outcome and are not among them become unchanged.
    pub fn assign(&mut self, kind: HolderKind, outcome: Outcome, holders: BTreeSet<String>, is_all: bool) {
        let subject = Subject::Holder(kind);
        let mut take = |outcome| {
            let at = self.effects.iter().position(|one| (one.subject, one.outcome) == (subject, outcome));
            let none = Effect { subject, outcome, count: 0, names: Vec::new(), until: None };
            at.map_or(none, |at| self.effects.remove(at))
        };
        let (mut affected, mut unchanged) = (take(outcome), take(Outcome::Unchanged));
        let total = affected.count + unchanged.count;
        if is_all {
            unchanged.names.append(&mut affected.names);
            affected.count = 0;
        }
        unchanged.names.retain(|name| !holders.contains(name));
        let added = Vec::from_iter(holders.into_iter().filter(|name| !affected.names.contains(name)));
        affected.count += added.len() as u64;
        affected.names.splice(..0, added);
        unchanged.count = total.saturating_sub(affected.count);
        for mut effect in [affected, unchanged].into_iter().filter(|effect| effect.count > 0) {
            effect.names.truncate(PAGE_MAX);
            self.effects.push(effect);
        }
        self.effects.sort_by_key(|effect| (effect.subject, effect.outcome));
    }

    /// Returns the number of subjects with this outcome.
    pub fn count(&self, subject: Subject, outcome: Outcome) -> u64 {
        self.find(subject, outcome).map_or(0, |effect| effect.count)
    }
}

/// One outcome for all subjects of one kind.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Effect {
    /// The kind.
    pub subject: Subject,
    /// The subjects' outcome.
    pub outcome: Outcome,
    /// The number of subjects; zero for verifiers, which the cluster does not know.
    pub count: u64,
    /// The names of up to [`PAGE_MAX`] subjects, newest first.
    pub names: Vec<String>,
    /// The end of the outcome, if it ends by itself.
    pub until: Option<UnixTime>,
}

/// The subject of an effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subject {
    /// Holders of one kind.
    Holder(HolderKind),
    /// Tokens for nodes, and approvals.
    Token,
    /// Tokens for ACME accounts.
    ServiceToken,
    /// ACME accounts.
    Account,
    /// Rules for workloads.
    Rule,
    /// Rules that admit nodes by tokens of OpenID Connect issuers.
    AdmissionRule,
    /// Blocks.
    Block,
    /// Issuers of both purposes.
    Issuer,
    /// The adopted CA.
    AdoptedCa,
    /// Settings of the cluster.
    Setting,
    /// Certificates of all kinds.
    Certificate,
    /// External clients, which verify with a file of roots and with CRLs or OCSP.
    Verifier,
}

/// The outcome for a subject, the most severe first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Outcome {
    /// The subject is revoked or deactivated. A verifier learns of the revocations.
    Revoked,
    /// An issuer is distrusted. A holder is refused until it has renewed. A verifier finds the issuer in the root's
    /// CRL.
    Distrusted,
    /// An account gets no certificates. A service stays valid, but cannot renew.
    Suspended,
    /// An account or a rule stays suspended after a confirmation, because of another incident.
    OtherIncident,
    /// A block is set.
    Blocked,
    /// A block has ended.
    Unblocked,
    /// Another block keeps the party of an ended one out.
    StillBlocked,
    /// A token admits no new holders.
    Closed,
    /// The subject stays, and an operator should check it.
    Listed,
    /// An intruder may have changed the subject, and the change stays in force.
    Changed,
    /// A token admits others, although a revoked holder has its secret. An account or a rule replaces a revoked
    /// certificate.
    StillOpen,
    /// The holder may have certificates that a restore has lost, and that no command can find.
    Unrecorded,
    /// The subject's chain leads to the former root only.
    BelowFormerRoot,
    /// The subject stays valid, and should renew now.
    Renews,
    /// An issuer stays trusted until its certificates have expired.
    Retires,
    /// An operator has another grant.
    GrantChanged,
    /// An account gets certificates again.
    Confirmed,
    /// A verifier gets no further CRLs or roots: the worker that kept its files was revoked.
    LosesWorker,
    /// A verifier must replace its file of roots.
    ReplacesRoot,
    /// A verifier that trusts one of these roots only refuses the cluster.
    LosesRoot,
    /// A verifier that trusts the company accepts stolen keys, until the company revokes these signatures.
    TrustsSignature,
    /// A verifier that trusts a former root only must replace its file: that root's list cannot grow.
    ReplacesFormerRoot,
    /// A verifier accepts a distrusted issuer below a trusted root, until that root is replaced.
    NeedsNewRoot,
    /// A verifier learns of a distrusted issuer only when the root's key is online.
    RootOffline,
    /// A verifier accepts a removed manager's certificate until the offline root lists its issuer.
    ManagerUnlisted,
    /// A verifier learns of a revocation by OCSP only: the issuer's manager was removed, or its token is away.
    ListCannotGrow,
    /// A verifier does not learn of a revocation: the cluster lacks the key of the adopted CA.
    NoList,
    /// A verifier refuses the certificates below a new CA, until it has the CRL of that CA.
    LacksList,
    /// The subject continues under other roots.
    Follows,
    /// The subject is not affected.
    Unchanged,
}

impl Subject {
    /// Returns the subject's name in JSON.
    pub fn name(self) -> &'static str {
        match self {
            Subject::Holder(HolderKind::Worker) => "worker",
            Subject::Holder(HolderKind::Pod) => "pod",
            Subject::Holder(HolderKind::Operator) => "operator",
            Subject::Holder(HolderKind::Manager) => "manager",
            Subject::Holder(HolderKind::JoiningManager) => "joining_manager",
            Subject::Holder(HolderKind::Service) => "service",
            Subject::Holder(HolderKind::PodCertificate) => "pod_certificate",
            Subject::Holder(HolderKind::ManagerPort) => "manager_port",
            Subject::Holder(HolderKind::Program) => "program",
            Subject::Holder(HolderKind::Workload) => "workload",
            Subject::Holder(HolderKind::Manual) => "manual_certificate",
            Subject::Holder(HolderKind::Adopted) => "adopted_certificate",
            Subject::Token => "token",
            Subject::ServiceToken => "service_token",
            Subject::Account => "account",
            Subject::Rule => "workload_rule",
            Subject::AdmissionRule => "admission_rule",
            Subject::Block => "block",
            Subject::Issuer => "issuer",
            Subject::AdoptedCa => "adopted_ca",
            Subject::Setting => "setting",
            Subject::Certificate => "certificate",
            Subject::Verifier => "verifier",
        }
    }
}

impl Outcome {
    /// Returns the outcome's name in JSON.
    pub fn name(self) -> &'static str {
        match self {
            Outcome::Revoked => "revoked",
            Outcome::Distrusted => "distrusted",
            Outcome::Suspended => "suspended",
            Outcome::OtherIncident => "other_incident",
            Outcome::Blocked => "blocked",
            Outcome::Unblocked => "unblocked",
            Outcome::StillBlocked => "still_blocked",
            Outcome::Closed => "closed",
            Outcome::Listed => "listed",
            Outcome::Changed => "changed",
            Outcome::StillOpen => "still_open",
            Outcome::BelowFormerRoot => "below_former_root",
            Outcome::Renews => "renews",
            Outcome::Retires => "retires",
            Outcome::GrantChanged => "grant_changed",
            Outcome::Confirmed => "confirmed",
            Outcome::LosesWorker => "loses_worker",
            Outcome::Unrecorded => "unrecorded",
            Outcome::ReplacesRoot => "replaces_root",
            Outcome::LosesRoot => "loses_root",
            Outcome::TrustsSignature => "trusts_signature",
            Outcome::ReplacesFormerRoot => "replaces_former_root",
            Outcome::NeedsNewRoot => "needs_new_root",
            Outcome::RootOffline => "root_offline",
            Outcome::ManagerUnlisted => "manager_unlisted",
            Outcome::ListCannotGrow => "list_cannot_grow",
            Outcome::NoList => "no_list",
            Outcome::LacksList => "lacks_list",
            Outcome::Follows => "follows",
            Outcome::Unchanged => "unchanged",
        }
    }
}

/// A collector of effects.
#[derive(Default)]
pub(super) struct Report {
    groups: BTreeMap<(Subject, Outcome), Group>,
    revoked: Vec<CertId>,
}

#[derive(Default)]
struct Group {
    members: Vec<(UnixTime, String)>,
    until: Option<UnixTime>,
}

impl Report {
    /// Adds a subject that exists since `since`.
    pub(super) fn add(&mut self, subject: Subject, outcome: Outcome, name: impl ToString, since: UnixTime) {
        self.groups.entry((subject, outcome)).or_default().members.push((since, name.to_string()));
    }

    /// Adds an outcome for subjects that the cluster does not know.
    pub(super) fn note(&mut self, subject: Subject, outcome: Outcome) {
        self.groups.entry((subject, outcome)).or_default();
    }

    /// Notes that an outcome lasts until `until` at least.
    pub(super) fn extend_until(&mut self, subject: Subject, outcome: Outcome, until: UnixTime) {
        let group = self.groups.entry((subject, outcome)).or_default();
        group.until = group.until.max(Some(until));
    }

    pub(super) fn revoked(&mut self, cert: CertId) {
        self.revoked.push(cert);
    }

    pub(super) fn finish(self) -> Effects {
        let effect = |((subject, outcome), Group { mut members, until })| {
            let count = Vec::len(&members) as u64;
            members.sort_by(|one: &(UnixTime, String), other| {
                other.0.cmp(&one.0).then_with(|| one.1.cmp(&other.1))
            });
            let mut seen = BTreeSet::new();
            let names = members.into_iter().map(|(_, name)| name).filter(|name| seen.insert(name.clone()));
            Effect { subject, outcome, count, names: names.take(PAGE_MAX).collect(), until }
        };
        Effects { effects: self.groups.into_iter().map(effect).collect(), revoked: self.revoked }
    }
}
