//! The alarms in a cluster's status: what needs an operator, worst first.
//!
//! The status, `certus doctor`, the dashboard, the metrics and the webhook all show this list. None of them chooses
//! among the alarms, or words them again.

mod ending;
#[cfg(test)]
mod every_kind;
mod health;
mod kind;
mod nodes;
mod replicas;
mod routes;
mod services;
#[cfg(test)]
mod tests;

use std::cmp::Reverse;

use certus_pki::{Diagnostic, Lifetime, UnixTime, defaults, error_code};
use certus_wire::status::explanation_from_wire;
use certus_wire::v1;

pub use super::format::named;
use super::format::{self, at, count, short_node};
use super::restore;
pub use ending::Ending;
pub use kind::{About, Kind, Severity};
pub use routes::{route_name, route_parties};

/// The age at which a backup is too old. A daily one may fail once.
const BACKUP_AGE_MAX: Lifetime = Lifetime::from_days(2);

/// A condition that needs an operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Alarm {
    /// The condition.
    pub kind: Kind,
    /// Its urgency.
    pub severity: Severity,
    /// The ids or names that it is about. One empty name for the whole cluster.
    pub subjects: Vec<String>,
    /// False if the status has only the first subjects.
    pub is_complete: bool,
    /// The message, the facts and the next step.
    pub diagnostic: Diagnostic,
    /// For failing calls: a caller and a server that `certus explain` can tell more about.
    pub to_explain: Option<[String; 2]>,
}

/// Returns the alarms of a cluster, worst first.
pub fn of(status: &v1::ClusterStatus) -> Vec<Alarm> {
    let mut found = Found { status, now: at(status.now), alarms: Vec::new() };
    found.managers();
    found.trials();
    found.steps();
    found.authorities();
    found.nodes();
    found.routes();
    found.replicas();
    found.services();
    found.outstanding();
    found.routine();
    if let Some((kind, why)) = bare_ids(status) {
        found.of_cluster(kind, Some(why), None);
    }
    found.alarms.sort_by_key(|alarm| (Reverse(alarm.severity), alarm.kind));
    found.alarms
}

/// Returns true if managers have tried to issue, and none of them could.
pub fn nobody_issues(status: &v1::ClusterStatus) -> bool {
    let mut answering = status.manager_states.iter().filter(|manager| manager.answers).peekable();
    let fails = |health: &v1::Health| health.clock_fault.is_some() || health.issuing_fault.is_some();
    answering.peek().is_some() && answering.all(|manager| manager.health.as_ref().is_some_and(fails))
}

/// Returns a diagnostic if the cluster's root must be replaced soon.
pub fn expiring_root(status: &v1::ClusterStatus) -> Option<Diagnostic> {
    let end = last_end(&status.roots)?;
    let diagnostic = expiring(Kind::RootExpires, "the root", end, defaults::ROOT_ENDS_SOON, at(status.now))?;
    Some(diagnostic.hint("replace it: `certus cluster root rotate`"))
}

/// Returns a diagnostic if other programs can take the id of a node for a user or a host.
pub fn bare_ids(status: &v1::ClusterStatus) -> Option<(Kind, Diagnostic)> {
    let settings = status.settings.as_ref()?;
    if !settings.role_in_subject() {
        let whose = if settings.role_in_new_subjects { "a node from before the upgrade" } else { "a node" };
        let message = format!(
            "the common name of {whose} is its bare id, which applications can mistake for a user or a host"
        );
        let hint = "make applications that match `CN=web-1` accept `CN=worker/web-1` too, then run `certus cluster set --node-subject role/id`";
        return Some((Kind::SubjectUnsafe, own(Kind::SubjectUnsafe, message).hint(hint)));
    }
    let outstanding = status.outstanding.as_ref()?;
    let until = at(outstanding.bare_ids_until?).date();
    let ids = outstanding.bare_ids.as_ref()?;
    let more = if ids.count > ids.names.len() as u64 {
        format!(", … ({} in all)", ids.count)
    } else {
        String::new()
    };
    let message = format!("earlier certificates with a bare id as the common name stay valid until {until}");
    let why = own(Kind::FormerSubjects, message).fact("ids", ids.names.join(", ") + &more).hint(
        "for each user and host that your applications know, `certus cert list --all --node NAME` shows whether a node has that id. Renew such a node (`certus cert rotate ID`), then run `certus cert revoke SERIAL` for its earlier certificates. For the certificates of a removed manager, run `certus manager remove ID --compromised`",
    );
    Some((Kind::FormerSubjects, why))
}

/// Returns a diagnostic with the code of `kind`.
fn own(kind: Kind, message: impl Into<String>) -> Diagnostic {
    Diagnostic::new(kind.code().unwrap_or(error_code::ACTION_DUE), message)
}

fn expiring(kind: Kind, what: &str, end: UnixTime, room: Lifetime, now: UnixTime) -> Option<Diagnostic> {
    let verb = if end < now { "expired" } else { "expires" };
    let message = format!("{what} of the cluster {verb} {}", end.relative_to(now));
    let diagnostic = own(kind, message);
    (end <= now.plus(room)).then(|| diagnostic.compared(format!("more than {room} left"), end))
}

fn last_end(authorities: &[v1::Authority]) -> Option<UnixTime> {
    authorities.iter().map(|one| at(one.not_after)).max()
}

fn explained(why: &Option<v1::Explanation>) -> Option<Diagnostic> {
    explanation_from_wire(why.clone()?)
}

struct Found<'a> {
    status: &'a v1::ClusterStatus,
    now: UnixTime,
    alarms: Vec<Alarm>,
}

impl Found<'_> {
    /// Adds an alarm, unless it has no subject.
    fn add(&mut self, kind: Kind, subjects: Vec<String>, is_complete: bool, diagnostic: Diagnostic) {
        if !subjects.is_empty() {
            self.alarms.push(Alarm {
                kind,
                severity: kind.severity(),
                subjects,
                is_complete,
                diagnostic,
                to_explain: None,
            });
        }
    }

    /// Adds an alarm about the whole cluster. It is critical once `deadline` has passed.
    fn of_cluster(&mut self, kind: Kind, diagnostic: Option<Diagnostic>, deadline: Option<UnixTime>) {
        let Some(diagnostic) = diagnostic else { return };
        let severity =
            if deadline.is_some_and(|end| end <= self.now) { Severity::Critical } else { kind.severity() };
        self.alarms.push(Alarm {
            kind,
            severity,
            subjects: vec![String::new()],
            is_complete: true,
            diagnostic,
            to_explain: None,
        });
    }

    fn managers(&mut self) {
        let status = self.status;
        self.of_cluster(Kind::NoQuorum, explained(&status.undecided), None);
        self.of_cluster(Kind::OlderData, explained(&status.older_data), None);
        for manager in status.manager_states.iter().filter(|manager| !manager.answers) {
            let id = short_node(&manager.node);
            let mut why = own(Kind::ManagerAway, format!("manager {id} does not answer"));
            why.facts.extend(
                manager.heard.map(|heard| ("last contact".to_owned(), at(heard).relative_to(self.now))),
            );
            why = why.fact(
                "missing from all views",
                "the reports of its nodes, and the requests that wait there for approval",
            );
            if status
                .root_state
                .iter()
                .flat_map(|root| &root.unconfirmed)
                .any(|left| left.node == manager.node)
            {
                why = why.fact(
                    "root key",
                    "if this manager has been down since the root key went offline, its disk can still decrypt that key",
                );
            }
            let hint = match status.undecided {
                Some(_) => "start it. It cannot be removed without a quorum".to_owned(),
                None => format!("start it. If it is lost for good: `certus manager remove {id}`"),
            };
            self.add(Kind::ManagerAway, vec![id], true, why.hint(hint));
        }
        for manager in &status.manager_states {
            let Some(why) = explained(&manager.review_fault) else { continue };
            let id = short_node(&manager.node);
            let message = format!("manager {id}: {}", why.message);
            self.add(Kind::ReviewFails, vec![id], true, Diagnostic { message, ..why });
        }
    }

    fn authorities(&mut self) {
        let status = self.status;
        let issuer = last_end(&status.issuers);
        let room = Lifetime::from_secs(status.leaf_lifetime_secs.saturating_mul(2));
        let hint = "managers renew intermediate CAs by themselves while the root's key is online. If it is offline: `certus cluster root bring-online FILE`";
        let why = issuer
            .and_then(|end| expiring(Kind::IssuerExpires, "the newest intermediate CA", end, room, self.now));
        self.of_cluster(Kind::IssuerExpires, why.map(|why| why.hint(hint)), issuer);
        self.of_cluster(Kind::RootExpires, expiring_root(status), last_end(&status.roots));
        if let Some(root) = &status.root_state {
            self.of_cluster(Kind::RootNeeded, explained(&root.alert), Some(at(root.issuing_until)));
            if let Some(company) = &root.company {
                let deadline = if company.state == "missing" { self.now } else { at(company.not_after) };
                self.of_cluster(Kind::SignatureNeeded, explained(&company.alert), Some(deadline));
            }
            for keys in &root.keys {
                let Some(why) = explained(&keys.fault) else { continue };
                let id = short_node(&keys.node);
                let message = format!("manager {id}: {}", why.message);
                self.add(Kind::TokenFails, vec![id], true, Diagnostic { message, ..why });
            }
        }
    }

    fn outstanding(&mut self) {
        let Some(outstanding) = &self.status.outstanding else { return };
        let is_late = self.status.rotation.as_ref().is_some_and(|rotation| at(rotation.finish_at) < self.now);
        for (kind, sentences, hint) in WORK {
            let names = match kind {
                Kind::AccountsSuspended => outstanding.suspended_accounts.as_ref(),
                Kind::RulesSuspended => outstanding.suspended_rules.as_ref(),
                Kind::AdmissionSuspended => outstanding.suspended_admission_rules.as_ref(),
                Kind::RotationWaits => outstanding.finish_waits_for.as_ref().filter(|_| is_late),
                Kind::AdoptedListDue => outstanding.adopted_lists_due.as_ref(),
                Kind::ListsAwaited => outstanding.lists_awaited.as_ref(),
                _ => outstanding.approvals.as_ref(),
            };
            let Some(v1::Names { count: number, names }) = names else { continue };
            let why = with_names(own(kind, sentence(sentences, names, *number, false)), names, *number);
            self.add(kind, names.clone(), *number <= names.len() as u64, why.hint(hint));
        }
    }

    /// Adds the alarms about backups, restores and the webhook.
    fn routine(&mut self) {
        let status = self.status;
        let unrecorded = status.unrecorded.iter().map(|cert| short_node(&cert.node)).collect();
        let message = format!(
            "since a restore, nodes use {} that the managers' database lacks",
            count(status.unrecorded.len() as u64, "certificate")
        );
        let hint = "check them with `certus cert list --unknown`, then run `certus approve --restored`";
        self.add(Kind::Unrecorded, unrecorded, true, own(Kind::Unrecorded, message).hint(hint));
        let lost = (status.kept > 0).then(|| {
            let message = format!(
                "nodes report {}{} that the managers have lost",
                if status.kept as usize >= certus_wire::KEPT_AT_ONCE { "at least " } else { "" },
                count(status.kept.into(), "revocation")
            );
            own(Kind::RevocationsLost, message).hint("check and record them: `certus approve --restored`")
        });
        self.of_cluster(Kind::RevocationsLost, lost, None);
        for one in &status.unlisted {
            self.add(Kind::NotListed, vec![short_node(&one.manager)], true, restore::unlisted(one));
        }
        if let Some(state) = &status.restore {
            for node in &state.suspect_managers {
                self.add(Kind::RestoreWaits, vec![short_node(node)], true, restore::suspect_manager(node));
            }
            self.of_cluster(Kind::RestoreWaits, restore::waits(state), None);
            for one in &state.roots {
                let kind = if one.is_stolen { Kind::StolenRoot } else { Kind::FormerRoot };
                self.add(kind, vec![format::short_hash(&one.key_hash)], true, restore::returned_root(one));
            }
            for one in state.former.iter().filter(|one| !one.has_given_way) {
                self.add(Kind::FormerManager, vec![short_node(&one.node)], true, restore::former(one));
            }
        }

        let last = status
            .last_backup_at
            .filter(|last| at(status.founded_at.max(*last)).plus(BACKUP_AGE_MAX) < self.now);
        let old = last.map(|last| {
            let message = match last {
                0 => "no backup has been recorded".to_owned(),
                last => format!("the last backup was made {}", at(last).relative_to(self.now)),
            };
            own(Kind::BackupOld, message).hint("on a manager's machine: `certus cluster backup FILE`")
        });
        self.of_cluster(Kind::BackupOld, old, None);

        let fault = status.webhook.as_ref().and_then(|webhook| {
            let since = at(webhook.failing_since).relative_to(self.now);
            Some(
                explained(&webhook.fault)?
                    .fact("first failure", since)
                    .fact("waiting", count(webhook.waiting.into(), "message")),
            )
        });
        self.of_cluster(Kind::WebhookFails, fault, None);
    }
}

/// Returns the first sentence with the only name in the place of `{}`, or the second with their number.
fn sentence([one, several]: [&str; 2], names: &[String], number: u64, is_cut: bool) -> String {
    match names {
        [name] if number == 1 && !is_cut => one.replace("{}", name),
        _ => several.replace(
            "{}",
            &format!("{}{}", if is_cut { "at least " } else { "" }, format::thousands(number)),
        ),
    }
}

/// Adds the names of `number` subjects as a fact, unless the message has the only one.
fn with_names(why: Diagnostic, names: &[String], number: u64) -> Diagnostic {
    let more = if number > names.len() as u64 { ", …" } else { "" };
    if number > 1 { why.fact("names", names.join(", ") + more) } else { why }
}

/// The kinds of outstanding work: the sentences for one and for several subjects, and the hint.
const WORK: [(Kind, [&str; 2], &str); 7] = [
    (
        Kind::AccountsSuspended,
        [
            "the ACME account {} is suspended since a compromise",
            "{} ACME accounts are suspended since a compromise",
        ],
        "check each with `certus acme accounts`, then run `certus acme confirm ID` or `certus acme deactivate ID`",
    ),
    (
        Kind::RulesSuspended,
        [
            "the rule for the workload {} is suspended since a compromise",
            "{} rules for workloads are suspended since a compromise",
        ],
        "check each with `certus workload list`",
    ),
    (
        Kind::AdmissionSuspended,
        [
            "the join rule {} is suspended since a compromise",
            "{} join rules are suspended since a compromise",
        ],
        "check each with `certus admit list`, then run `certus admit confirm --unchanged-since TIME`",
    ),
    (
        Kind::RotationWaits,
        [
            "the root rotation is due to finish, and waits for the renewal of {}",
            "the root rotation is due to finish, and waits for {} renewals",
        ],
        "renew these certificates and restart these pods. To finish anyway, and have them refused: `certus cluster root rotate --finish --force`",
    ),
    (
        Kind::AdoptedListDue,
        [
            "the CRL of the imported CA {} is missing, lacks a revocation, or expires soon",
            "the CRLs of {} imported CAs are missing, lack a revocation, or expire soon",
        ],
        "have that CA sign a new CRL, then run `certus cluster crl --add FILE`",
    ),
    (
        Kind::ListsAwaited,
        [
            "the applications of {} have not loaded the CRL of a new intermediate CA or root",
            "the applications of {} workers have not loaded the CRL of a new intermediate CA or root",
        ],
        "if that persists, fix the `certificates` entries that fail there: `certus explain ID`",
    ),
    (
        Kind::Approvals,
        ["the request of {} waits for approval", "{} requests wait for approval"],
        "compare the key with the one that the other machine shows: `certus approve`",
    ),
];
