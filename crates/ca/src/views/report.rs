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

    /// Moves `holders`, all of one kind, from [`Outcome::Unchanged`] to `outcome`. With `is_all`, the other owners that
    /// had `outcome` become unchanged.
    pub fn assign(&mut self, kind: HolderKind, outcome: Outcome, holders: BTreeSet<String>, is_all: bool) {
        let subject = Subject::Holder(kind);
        let mut take = |outcome| {
            let at =
                self.effects.iter().position(|effect| (effect.subject, effect.outcome) == (subject, outcome));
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
    /// The kind of the subjects.
    pub subject: Subject,
    /// The subjects' outcome.
    pub outcome: Outcome,
    /// The number of subjects; zero for verifying applications, which the cluster does not know.
    pub count: u64,
    /// The names of up to [`PAGE_MAX`] subjects, newest first.
    pub names: Vec<String>,
    /// The time at which the outcome ends, if it ends by itself.
    pub until: Option<UnixTime>,
}

/// The subject of an effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subject {
    /// Certificate owners of one kind.
    Holder(HolderKind),
    /// Join tokens and approvals.
    Token,
    /// EAB credentials.
    ServiceToken,
    /// ACME accounts.
    Account,
    /// Workload rules.
    Rule,
    /// OIDC join rules.
    AdmissionRule,
    /// Blocks.
    Block,
    /// Access rules of the cluster's file.
    AccessRule,
    /// Temporary access to a service.
    AccessGrant,
    /// Issuers for nodes and for applications.
    Issuer,
    /// The imported CA.
    AdoptedCa,
    /// Settings of the cluster.
    Setting,
    /// Certificates of all kinds.
    Certificate,
    /// Applications that verify certificates with a file of roots and with CRLs or OCSP.
    Verifier,
}

/// The outcome for a subject, the most severe first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Outcome {
    /// The subject is revoked or deactivated. An application learns of the revocations.
    Revoked,
    /// An issuer is distrusted. A certificate owner is refused until it has renewed. An application finds the issuer in the
    /// root's CRL.
    Distrusted,
    /// An account gets no certificates. A certificate stays valid, but cannot be renewed.
    Suspended,
    /// An account or a rule stays suspended after a confirmation, because of another incident.
    OtherIncident,
    /// A block is set.
    Blocked,
    /// A block is removed.
    Unblocked,
    /// Another block still keeps the unblocked party out.
    StillBlocked,
    /// A token can no longer enrol anybody.
    Closed,
    /// The subject stays valid, and an operator should check it.
    Listed,
    /// A rule or a grant names a blocked person, and would apply again after the block.
    NamesBlocked,
    /// An attacker may have changed the subject, and the change stays in force.
    Changed,
    /// A token is still usable, although a revoked owner has its secret. An account or a rule can replace a revoked
    /// certificate.
    StillOpen,
    /// The owner may have certificates that a restore has lost, and that no command can find.
    Unrecorded,
    /// The subject chains only to the previous root.
    BelowFormerRoot,
    /// The subject stays valid, and should renew now.
    Renews,
    /// An issuer stays trusted until its certificates have expired.
    Retires,
    /// An operator has another grant.
    GrantChanged,
    /// An account gets certificates again.
    Confirmed,
    /// An application gets no further CRLs or roots: the worker that delivered its files was revoked.
    LosesWorker,
    /// An application must replace its file of roots.
    ReplacesRoot,
    /// An application that trusts only one of these roots refuses the cluster's certificates.
    LosesRoot,
    /// An application that trusts the external root CA accepts compromised keys, until that CA revokes these signatures.
    TrustsSignature,
    /// An application that trusts only a previous root must replace its file: that root's CRL can no longer be updated.
    ReplacesFormerRoot,
    /// An application accepts a distrusted issuer below a trusted root, until that root is replaced.
    NeedsNewRoot,
    /// An application learns of a distrusted issuer only when the root's key is online.
    RootOffline,
    /// An application accepts a removed manager's certificate until the offline root's CRL lists the manager's issuer.
    ManagerUnlisted,
    /// An application learns of a revocation by OCSP only: the issuer's manager was removed, or its HSM is unreachable.
    ListCannotGrow,
    /// An application does not learn of a revocation: the cluster lacks the key of the imported CA.
    NoList,
    /// An application refuses the certificates below a new CA, until it has the CRL of that CA.
    LacksList,
    /// The subject keeps working with the new roots.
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
            Subject::AccessRule => "access_rule",
            Subject::AccessGrant => "access_grant",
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
            Outcome::NamesBlocked => "names_blocked",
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
            members.sort_by(|first: &(UnixTime, String), other| {
                other.0.cmp(&first.0).then_with(|| first.1.cmp(&other.1))
            });
            let mut seen = BTreeSet::new();
            let names = members.into_iter().map(|(_, name)| name).filter(|name| seen.insert(name.clone()));
            Effect { subject, outcome, count, names: names.take(PAGE_MAX).collect(), until }
        };
        Effects { effects: self.groups.into_iter().map(effect).collect(), revoked: self.revoked }
    }
}
