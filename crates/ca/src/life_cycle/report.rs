//! The effects of an event in words: what it does, to whom, and what remains to do.

use std::collections::{BTreeMap, BTreeSet};

use certus_pki::{CertId, UnixTime};

use crate::limits::PAGE_MAX;
use crate::read::HolderKind;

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
    /// A token admits no new holders.
    Closed,
    /// The subject stays, and an operator should check it.
    Listed,
    /// An intruder may have changed the subject, and the change stays in force.
    Changed,
    /// A token admits others, although a revoked holder has its secret.
    StillOpen,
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
    /// A verifier that trusts a former root only must replace its file: that root's list cannot grow.
    ReplacesFormerRoot,
    /// A verifier accepts a distrusted issuer below a trusted root, until that root is replaced.
    NeedsNewRoot,
    /// A verifier learns of a distrusted issuer only when the root's key is online.
    RootOffline,
    /// A verifier learns of a revocation by OCSP only: the issuer's manager was removed.
    ListCannotGrow,
    /// A verifier does not learn of a revocation: the cluster has no list of the adopted CA.
    NoList,
    /// A verifier refuses the certificates below a new CA, until it has the CRL of that CA.
    LacksList,
    /// The subject continues under other roots.
    Follows,
    /// The subject is not affected.
    Unchanged,
}

impl Subject {
    /// Returns the subject's name in JSON, and its plural noun.
    pub fn names(self) -> (&'static str, &'static str) {
        match self {
            Subject::Holder(HolderKind::Worker) => ("worker", "workers"),
            Subject::Holder(HolderKind::Pod) => ("pod", "pods"),
            Subject::Holder(HolderKind::Operator) => ("operator", "operators"),
            Subject::Holder(HolderKind::Manager) => ("manager", "managers"),
            Subject::Holder(HolderKind::JoiningManager) => ("joining_manager", "joining managers"),
            Subject::Holder(HolderKind::Service) => ("service", "ACME services"),
            Subject::Holder(HolderKind::PodCertificate) => ("pod_certificate", "pod certificates"),
            Subject::Holder(HolderKind::ManagerPort) => ("manager_port", "public ports"),
            Subject::Holder(HolderKind::Program) => ("program", "programs of workers"),
            Subject::Holder(HolderKind::Workload) => ("workload", "workloads"),
            Subject::Holder(HolderKind::Manual) => ("manual_certificate", "certificates renewed by hand"),
            Subject::Holder(HolderKind::Adopted) => ("adopted_certificate", "adopted certificates"),
            Subject::Token => ("token", "tokens"),
            Subject::ServiceToken => ("service_token", "service tokens"),
            Subject::Account => ("account", "ACME accounts"),
            Subject::Rule => ("workload_rule", "workload rules"),
            Subject::AdmissionRule => ("admission_rule", "admission rules"),
            Subject::Issuer => ("issuer", "issuers"),
            Subject::AdoptedCa => ("adopted_ca", "adopted CA"),
            Subject::Setting => ("setting", "settings"),
            Subject::Certificate => ("certificate", "certificates"),
            Subject::Verifier => ("verifier", "other programs"),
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
            Outcome::ReplacesRoot => "replaces_root",
            Outcome::LosesRoot => "loses_root",
            Outcome::ReplacesFormerRoot => "replaces_former_root",
            Outcome::NeedsNewRoot => "needs_new_root",
            Outcome::RootOffline => "root_offline",
            Outcome::ListCannotGrow => "list_cannot_grow",
            Outcome::NoList => "no_list",
            Outcome::LacksList => "lacks_list",
            Outcome::Follows => "follows",
            Outcome::Unchanged => "unchanged",
        }
    }
}

const RENEW_SERVICES: &str = "run each ACME client with its option to force a renewal, unless it reads ARI";
const RESTART_PODS: &str =
    "restart these pods, so that they get new certificates: kubectl delete pod -n NAMESPACE NAME";
const SIGN_AGAIN: &str =
    "issue each again, and install it: certus cert sign --cluster, or certus cert issue --cluster";
const NEW_ROOT_FILE: &str =
    "give other programs the current roots: certus cluster bundle --output ca.crt --force";

impl Effect {
    /// Returns the description, and the operator's remedy if there is one.
    pub fn describe(&self) -> (String, Option<&'static str>) {
        let (text, remedy) = match self.subject {
            Subject::Holder(kind) => describe_holder(kind, self.outcome),
            Subject::Verifier => describe_verifier(self.outcome),
            subject => describe_other(subject, self.outcome),
        };
        (self.until.map_or_else(|| text.to_owned(), |until| format!("{text} until {}", until.date())), remedy)
    }
}

type Description = (&'static str, Option<&'static str>);

fn describe_holder(kind: HolderKind, outcome: Outcome) -> Description {
    use HolderKind::{
        Adopted, JoiningManager, Manager, ManagerPort, Manual, Operator, Pod, PodCertificate, Program,
        Service, Worker, Workload,
    };
    match (outcome, kind) {
        (Outcome::Revoked, Manager) => (
            "revoked; connections are cut",
            Some(
                "give another manager's address to whatever knows only this one: sleeping nodes, idle operators, ACME clients, `cluster set --url`",
            ),
        ),
        (Outcome::Revoked, Worker | Pod | Operator | JoiningManager | Adopted) => {
            ("revoked; connections are cut", None)
        }
        (Outcome::Revoked, Service | PodCertificate | ManagerPort | Program | Manual) => ("revoked", None),
        (Outcome::Revoked, Workload) => ("revoked; connections to nodes are cut", None),
        (Outcome::Distrusted, Workload) => {
            ("may be refused until their workers renew them, which needs a rule that is not suspended", None)
        }
        (Outcome::Distrusted, Program) => (
            "refused until they use renewed certificates; their workers renew them at once, or when they are back, unless their entries were removed",
            None,
        ),
        (Outcome::Distrusted, Manual) => ("refused", Some(SIGN_AGAIN)),
        (Outcome::BelowFormerRoot, Program | Workload) => (
            "valid; their workers renew them at once, or when they are back; finishing waits until the programs use the new ones; removed entries do not count",
            None,
        ),
        (Outcome::Renews, Program | Workload) => {
            ("valid; their workers renew them at once, or when they are back", None)
        }
        (Outcome::BelowFormerRoot, Manual) => (
            "valid below the former root; finishing waits until they are revoked or expire",
            Some(
                "issue each again with --cluster, install it, then revoke the former one: certus cert revoke SERIAL (certus cluster status)",
            ),
        ),
        (Outcome::Suspended, Program | Workload) => {
            ("valid until they expire; they get no new certificates", None)
        }
        (Outcome::Distrusted, Worker | Pod | Manager) => {
            ("renew at once, or when they are back; connections are cut", None)
        }
        (Outcome::Distrusted, Operator | JoiningManager) => ("renew at their next use", None),
        (Outcome::Distrusted, Service) => ("refused until they renew; ARI says now", Some(RENEW_SERVICES)),
        (Outcome::Distrusted, PodCertificate) => ("refused until they renew", Some(RESTART_PODS)),
        (Outcome::Distrusted, Adopted) => ("refused", None),
        (Outcome::Distrusted | Outcome::BelowFormerRoot | Outcome::Renews, ManagerPort) => {
            ("renewed by the managers that remain", None)
        }
        (Outcome::Suspended, Worker | Pod | Operator) => {
            ("valid until they expire; their admission rule gives no new certificates", None)
        }
        (Outcome::Suspended, _) => ("valid until they expire; their accounts get no new ones", None),
        (Outcome::BelowFormerRoot, Service) => {
            ("valid below the former root; ARI says now; finishing waits for them", Some(RENEW_SERVICES))
        }
        (Outcome::BelowFormerRoot, _) => {
            ("valid below the former root; finishing waits until they renew or expire", None)
        }
        (Outcome::Renews, Worker | Pod | Manager) => {
            ("renew at once, or when they are back; connections stay", None)
        }
        (Outcome::Renews, Operator | JoiningManager) => ("valid; renew when they are used", None),
        (Outcome::Renews, Service) => ("valid; ARI says now", None),
        (Outcome::Renews, Manual) => (
            "valid until they expire, below a CA whose list can take no further revocation",
            Some(SIGN_AGAIN),
        ),
        (Outcome::Renews, PodCertificate | Adopted) => ("valid until they expire", None),
        (Outcome::Listed, Worker | Pod) => (
            "stay; check that you know them",
            Some(
                "remove a worker that you do not know: certus node remove NAME, or all of a token: certus cert revoke --token ID",
            ),
        ),
        (Outcome::Listed, Operator) => (
            "stay; check that you know them",
            Some("remove an operator that you do not know: certus cluster operators remove NAME"),
        ),
        (Outcome::Listed, Manager | JoiningManager) => (
            "stay; check that you know them",
            Some("remove a manager that you do not know: certus manager remove NAME --compromised"),
        ),
        (Outcome::Listed, Service | PodCertificate | ManagerPort | Program | Workload | Manual | Adopted) => {
            (
                "stay valid; check that you know them",
                Some(
                    "revoke a certificate that you do not know: certus cert revoke SERIAL (certus cert list --services)",
                ),
            )
        }
        (Outcome::GrantChanged, _) => ("have another grant", None),
        (Outcome::Follows, Operator) => (
            "follow at their next command; until then their files lead to the former root only, which other programs may no longer trust",
            None,
        ),
        (Outcome::Follows, _) => ("follow, also when they are back; connections stay", None),
        _ => ("not affected", None),
    }
}

fn describe_verifier(outcome: Outcome) -> Description {
    match outcome {
        Outcome::Revoked => ("refuse the revoked certificates, if they read the lists or ask by OCSP", None),
        Outcome::Distrusted => (
            "refuse all certificates of the distrusted issuers by the root's list; OCSP answers `unauthorized`",
            None,
        ),
        Outcome::LosesWorker => (
            "get no further lists or roots from a revoked worker, so they accept certificates that are revoked later",
            Some(
                "stop the programs of a revoked worker, or let it join again: certus token create --id ID --replace --san NAME",
            ),
        ),
        Outcome::ReplacesRoot => ("trust the stolen root until they get the new one", Some(NEW_ROOT_FILE)),
        Outcome::ReplacesFormerRoot => (
            "accept the distrusted issuers if they have a former root: its list cannot grow",
            Some(NEW_ROOT_FILE),
        ),
        Outcome::NeedsNewRoot => (
            "accept the distrusted issuers below an undone or offline former root: its list cannot grow",
            Some(
                "replace the root unless a rotation is unfinished (certus cluster root rotate), finish it (--finish), then give other programs the new root: certus cluster bundle --output ca.crt --force",
            ),
        ),
        Outcome::RootOffline => (
            "accept the distrusted issuers until the root signs a new list",
            Some("let the root sign its list: certus cluster root bring-online FILE"),
        ),
        Outcome::ListCannotGrow => {
            ("find revoked certificates of a removed manager by OCSP only: its lists cannot grow", None)
        }
        Outcome::LosesRoot => {
            ("refuse the cluster if they have only one of these roots", Some(NEW_ROOT_FILE))
        }
        Outcome::NoList => {
            ("are not told: the cluster has no list of an adopted CA or of a lost issuer", None)
        }
        Outcome::LacksList => (
            "refuse chains below a newer CA if they check lists, until their workers deliver its list",
            Some("start the workers that are away, and mend the entries that fail: certus cluster status"),
        ),
        Outcome::Follows => (
            "go on with the file of roots that they had before the rotation; a file of lists that no worker keeps must be fetched again",
            None,
        ),
        _ => ("not affected; lists and OCSP go on", None),
    }
}

fn describe_other(subject: Subject, outcome: Outcome) -> Description {
    match (subject, outcome) {
        (_, Outcome::Closed) => ("closed: they admit nobody new", None),
        (Subject::Account, Outcome::Revoked) => ("ended; their clients need a new token", None),
        (Subject::Rule | Subject::AdmissionRule, Outcome::Revoked) => ("removed", None),
        (Subject::AdmissionRule, Outcome::Suspended) => (
            "suspended: nobody joins or renews by them",
            Some(
                "check the rules (certus admit list), then: certus admit confirm --unchanged-since TIME, or certus admit remove NAME --revoke",
            ),
        ),
        (Subject::AdmissionRule, Outcome::Confirmed) => ("admit again", None),
        (Subject::AdmissionRule, Outcome::Listed) => (
            "stay; check that you know them",
            Some("remove a rule that you do not know: certus admit remove NAME --revoke"),
        ),
        (Subject::Rule, Outcome::Suspended) => (
            "suspended: their workloads get no certificates",
            Some(
                "check the rules (certus workload list), then: certus workload confirm --unchanged-since TIME, or certus workload forbid NAME --on PATTERN",
            ),
        ),
        (Subject::Rule, Outcome::Confirmed) => ("give certificates again", None),
        (Subject::Rule, Outcome::Listed) => (
            "stay; check that you know them",
            Some("remove a rule that you do not know: certus workload forbid NAME --on PATTERN"),
        ),
        (Subject::Setting, _) => {
            ("the intruder may have changed them", Some("check the settings: certus cluster set"))
        }
        (_, Outcome::Changed) => (
            "the intruder may have changed their names or terms, which apply at each renewal",
            Some("check these tokens (certus token list), and correct them: certus token set ID"),
        ),
        (Subject::Token, Outcome::StillOpen) => (
            "still admit nodes, and a revoked node has had them",
            Some("if that machine is in other hands, close its token: certus token revoke ID"),
        ),
        (_, Outcome::StillOpen) => (
            "still admit accounts, and an ended account has had them",
            Some(
                "if that client is in other hands, end its token with all its accounts: certus token revoke ID",
            ),
        ),
        (_, Outcome::Revoked) => ("revoked", None),
        (_, Outcome::Suspended) => (
            "suspended: they get no certificates",
            Some(
                "check the accounts (certus acme accounts), then: certus acme confirm --unchanged-since TIME, or certus cert revoke --account ID",
            ),
        ),
        (_, Outcome::Confirmed) => ("get certificates again", None),
        (Subject::Account, Outcome::Listed) => (
            "stay; check that you know them",
            Some(
                "end an account that you do not know (certus acme accounts): certus cert revoke --account ID",
            ),
        ),
        (Subject::AdoptedCa, _) => (
            "stays; check that you adopted it",
            Some("if you adopted no CA: certus cluster root distrust-adopted"),
        ),
        (_, Outcome::Listed) => (
            "of removed managers; stay trusted",
            Some(
                "distrust the issuers of a removed manager that you do not know: certus manager remove NAME --compromised",
            ),
        ),
        (_, Outcome::Retires) => ("retire: they sign nothing, and stay trusted", None),
        (_, Outcome::Distrusted) => ("distrusted", None),
        _ => ("not affected", None),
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
