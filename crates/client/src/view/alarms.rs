//! The alarms in a cluster's status: what needs an operator, worst first.
//!
//! The dashboard's first page, the webhook and `certus doctor` all read them here.

mod health;
mod kind;

use std::cmp::Reverse;

use certus_pki::{Diagnostic, Lifetime, UnixTime, defaults, error_code};
use certus_wire::status::explanation_from_wire;
use certus_wire::v1;

pub use super::format::named;
use super::format::{self, at, count, short_node};
use super::node_state::{NodeState, ahead};
use super::{gaps, restore};
use crate::readmission::readmission_hint;
pub use kind::{Kind, Severity};

/// The most nodes that a diagnostic has as facts.
const FACTS_MAX: usize = 20;
/// The length at which a status cuts its lists of nodes.
const LISTED_MAX: usize = 1_000;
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
}

/// Returns the alarms of a cluster, worst first.
pub fn of(status: &v1::ClusterStatus) -> Vec<Alarm> {
    let mut found = Found { status, now: at(status.now), alarms: Vec::new() };
    found.managers();
    found.trials();
    found.steps();
    found.authorities();
    found.renewals();
    found.nodes();
    found.gaps();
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
    let diagnostic =
        expiring("the root", last_end(&status.roots)?, defaults::ROOT_ENDS_SOON, at(status.now))?;
    Some(diagnostic.hint("replace it: certus cluster root rotate"))
}

/// Returns a diagnostic if other programs can take the id of a node for a user or a host.
pub fn bare_ids(status: &v1::ClusterStatus) -> Option<(Kind, Diagnostic)> {
    if !status.settings.as_ref()?.role_in_subject? {
        let message = "the common name of a node is its id, which other programs take for a user or a host";
        let hint = "let programs that match `CN=web-1` accept `CN=worker/web-1` too, then run `certus cluster set --node-subject role/id`";
        return Some((Kind::SubjectUnsafe, Diagnostic::new(error_code::BARE_ID, message).hint(hint)));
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
    let why = Diagnostic::new(error_code::BARE_ID, message).fact("ids", ids.names.join(", ") + &more).hint(
        "for each user and host that programs know, `certus cert list --all --node NAME` shows whether a node has that id. Renew it (`certus cert rotate ID`), then `certus cert revoke SERIAL` for its earlier certificates. Those of a removed manager need `certus manager remove ID --compromised`",
    );
    Some((Kind::FormerSubjects, why))
}

fn expiring(what: &str, end: UnixTime, room: Lifetime, now: UnixTime) -> Option<Diagnostic> {
    let message = format!("{what} of the cluster expires {}", end.relative_to(now));
    let diagnostic = Diagnostic::new(error_code::AUTHORITY_ENDS, message);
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
            self.alarms.push(Alarm { kind, severity: kind.severity(), subjects, is_complete, diagnostic });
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
        });
    }

    fn managers(&mut self) {
        let status = self.status;
        self.of_cluster(Kind::NoQuorum, explained(&status.undecided), None);
        self.of_cluster(Kind::OlderData, explained(&status.older_data), None);
        for manager in status.manager_states.iter().filter(|manager| !manager.answers) {
            let id = short_node(&manager.node);
            let mut why = Diagnostic::new(error_code::MANAGER_AWAY, format!("manager {id} does not answer"));
            why.facts.extend(
                manager.heard.map(|heard| ("last contact".to_owned(), at(heard).relative_to(self.now))),
            );
            let hint = format!("start it. If it is lost for good: `certus manager remove {id}`");
            self.add(Kind::ManagerAway, vec![id], true, why.hint(hint));
        }
    }

    fn authorities(&mut self) {
        let status = self.status;
        let issuer = last_end(&status.issuers);
        let room = Lifetime::from_secs(status.leaf_lifetime_secs.saturating_mul(2));
        let hint = "run `certus cluster status`. Managers renew issuers by themselves while the root's key is online";
        let why = issuer.and_then(|end| expiring("the newest issuer", end, room, self.now));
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

    /// Adds one alarm for the nodes that are late but can still renew, and one for those whose certificate has expired.
    fn renewals(&mut self) {
        let now = self.now;
        let all = &self.status.overdue;
        let (expired, late): (Vec<_>, Vec<_>) =
            all.iter().partition(|node| node.not_after.is_some_and(|end| at(end) < now));
        let mut add = |kind,
                       nodes: &[&v1::OverdueNode],
                       message: String,
                       hint: String,
                       say: &dyn Fn(&v1::OverdueNode) -> String| {
            let mut why = Diagnostic::new(error_code::RENEWAL_OVERDUE, message).hint(hint);
            why.facts.extend(nodes.iter().take(FACTS_MAX).map(|node| (node.node.clone(), say(node))));
            self.add(
                kind,
                nodes.iter().map(|node| short_node(&node.node)).collect(),
                all.len() < LISTED_MAX,
                why,
            );
        };
        let number = |nodes: &[_]| at_least(nodes.len(), all.len(), "node");
        if let Some(first) = late.first() {
            let message =
                format!("{} did not renew in time, and their certificates will expire", number(&late));
            let hint =
                format!("check the log of the node, and run `certus explain {}`", short_node(&first.node));
            add(Kind::Overdue, &late, message, hint, &|node| {
                format!("its renewal was due {}", at(node.renew_by).relative_to(now))
            });
        }
        if let Some(first) = expired.first() {
            let message = format!("the certificates of {} have expired", number(&expired));
            let back = NodeState::Expired.advice(&first.node).unwrap_or_default();
            let hint = format!("{back}. If the nodes no longer exist, run `certus node remove --expired 1d`");
            let end = |node: &v1::OverdueNode| at(node.not_after.unwrap_or_default()).relative_to(now);
            add(Kind::Expired, &expired, message, hint, &|node| {
                format!("its certificate expired {}", end(node))
            });
        }
    }

    fn nodes(&mut self) {
        let status = self.status;
        for node in &status.refused {
            let id = short_node(&node.node);
            let why = explained(&node.why);
            let why = why
                .unwrap_or_else(|| Diagnostic::new(error_code::REVOKED, "its certificate is not accepted"));
            let diagnostic =
                Diagnostic::new(why.code, format!("the managers refuse node {id}: {}", why.message))
                    .fact("identity", &node.node)
                    .fact("calls from", &node.address)
                    .hint(node.node.parse().map(|node| readmission_hint(&node)).unwrap_or_default());
            self.add(Kind::Refused, vec![id], status.refused.len() < LISTED_MAX, diagnostic);
        }
        for copied in &status.copied {
            let id = short_node(&copied.node);
            let message = format!("two machines use the identity of {id} at the same time");
            let diagnostic = Diagnostic::new(error_code::COPIED_IDENTITY, message)
                .fact("identity", &copied.node)
                .fact("from", copied.addresses.join(" and "))
                .hint("stop the copy. To run both, give the copy its own id, token and data directory");
            self.add(Kind::Copied, vec![id], status.copied.len() < LISTED_MAX, diagnostic);
        }
        let epoch = certus_wire::epoch(status.epoch.as_ref());
        let enforced = |node: &v1::Presence| certus_wire::epoch(node.enforced.as_ref());
        let ids = |is_wanted: &dyn Fn(&v1::Presence) -> bool| -> Vec<String> {
            status
                .connected
                .iter()
                .filter(|node| is_wanted(node))
                .map(|node| short_node(&node.node))
                .collect()
        };
        if let Some([message, hint]) = ahead(&status.connected, epoch.generation) {
            let nodes = ids(&|node| enforced(node).generation > epoch.generation);
            self.add(
                Kind::LaterGeneration,
                nodes,
                true,
                Diagnostic::new(error_code::OLDER_DATA, message).hint(hint),
            );
        }
        let behind = ids(&|node| enforced(node) < epoch);
        let message = format!(
            "the last change of trust is not enforced yet at {}",
            count(behind.len() as u64, "connected node")
        );
        let why = Diagnostic::new(error_code::TRUST_STALE, message)
            .hint("if that lasts, check the log of the node");
        self.add(Kind::Behind, behind, true, why);

        let away: Vec<String> = status.offline.iter().map(|node| short_node(&node.node)).collect();
        let message =
            format!("no manager has a connection with {}", at_least(away.len(), away.len(), "worker"));
        let why = Diagnostic::new(error_code::NOT_RUNNING, message).hint(
            "a worker that is away learns of no revocation. Start it, or remove it: `certus node remove ID`",
        );
        self.add(Kind::Away, away, status.offline.len() < LISTED_MAX, why);

        for failure in &status.program_failures {
            let Some(mut why) = explained(&failure.why) else { continue };
            let name = format!("{} at {}", failure.name, short_node(&failure.node));
            why.message = format!("{name}: {}", why.message);
            let is_complete = status.programs_failing <= status.program_failures.len() as u64;
            self.add(Kind::ProgramFails, vec![name], is_complete, why);
        }
    }

    /// Adds the alarms about withdrawn access that may remain.
    fn gaps(&mut self) {
        let status = self.status;
        for node in &status.gaps {
            for (kind, why) in [
                (Kind::ConnectionKept, gaps::kept(node)),
                (Kind::TrustUnsaved, gaps::unsaved_trust(node)),
                (Kind::CertificateUnsaved, gaps::unsaved_certificate(node)),
            ] {
                let Some(why) = why else { continue };
                self.add(kind, vec![short_node(&node.node)], status.gaps.len() < LISTED_MAX, why);
            }
        }
        for manager in &status.manager_states {
            let Some(why) = explained(&manager.review_fault) else { continue };
            let id = short_node(&manager.node);
            let message = format!("manager {id}: {}", why.message);
            self.add(Kind::ReviewFails, vec![id], true, Diagnostic { message, ..why });
        }
    }

    fn outstanding(&mut self) {
        let Some(outstanding) = &self.status.outstanding else { return };
        let is_late = self.status.rotation.as_ref().is_some_and(|rotation| at(rotation.finish_at) < self.now);
        let mut add = |kind, names: Option<&v1::Names>, code, noun: &str, what: &str, hint: &str| {
            let Some(v1::Names { count: number, names }) = names else { return };
            let why = Diagnostic::new(code, format!("{what}: {}", count(*number, noun)));
            self.add(
                kind,
                names.clone(),
                *number <= names.len() as u64,
                why.fact("names", names.join(", ")).hint(hint),
            );
        };
        let by_hand = outstanding.first_due_by_hand.iter().map(format::service_name).collect();
        add(
            Kind::ServicesOverdue,
            outstanding.overdue_services.as_ref(),
            error_code::RENEWAL_OVERDUE,
            "certificate",
            "services did not renew in time",
            "check their ACME clients. If a service no longer exists: certus cert revoke NAME",
        );
        add(
            Kind::DueByHand,
            Some(&v1::Names { count: outstanding.due_by_hand, names: by_hand }),
            error_code::RENEWAL_OVERDUE,
            "certificate",
            "due for renewal by hand",
            "issue each again with `certus cert sign --cluster` or `certus cert issue --cluster`, or revoke it",
        );
        add(
            Kind::AccountsSuspended,
            outstanding.suspended_accounts.as_ref(),
            error_code::PERMISSION_DENIED,
            "account",
            "ACME accounts are suspended since a compromise",
            "check them with `certus acme accounts`, then run `certus acme confirm ID` or `certus acme deactivate ID`",
        );
        add(
            Kind::RulesSuspended,
            outstanding.suspended_rules.as_ref(),
            error_code::PERMISSION_DENIED,
            "rule",
            "rules for workloads are suspended since a compromise",
            "check them with `certus workload list`",
        );
        add(
            Kind::AdmissionSuspended,
            outstanding.suspended_admission_rules.as_ref(),
            error_code::NO_RULE_ADMITS,
            "rule",
            "admission rules are suspended since a compromise",
            "check them with `certus admit list`, then run `certus admit confirm --unchanged-since TIME`",
        );
        add(
            Kind::RotationWaits,
            outstanding.finish_waits_for.as_ref().filter(|_| is_late),
            error_code::ROOT_ROTATION,
            "certificate",
            "the rotation of the root is due to finish, and waits for renewals",
            "renew these services and restart these pods, or break them: certus cluster root rotate --finish --force",
        );
        add(
            Kind::AdoptedListDue,
            outstanding.adopted_lists_due.as_ref(),
            error_code::LIST_MISSING,
            "CA",
            "the list of an adopted CA is missing, lacks a revocation, or expires soon",
            "let that CA sign a new list, then run `certus cluster crl --add FILE`",
        );
        add(
            Kind::ListsAwaited,
            outstanding.lists_awaited.as_ref(),
            error_code::DELIVERY,
            "worker",
            "programs have not loaded the revocation list of a new issuer or root",
            "if that lasts, mend the programs that `certus cluster status` names",
        );
        add(
            Kind::Approvals,
            outstanding.approvals.as_ref(),
            error_code::ACTION_DUE,
            "request",
            "waiting for approval",
            "compare the key with that on the other machine: `certus approve`",
        );
    }

    /// Adds the alarms about backups, restores and the webhook.
    fn routine(&mut self) {
        let status = self.status;
        let unrecorded = status.unrecorded.iter().map(|cert| short_node(&cert.node)).collect();
        let message = format!(
            "in use, but not on record since a restore: {}",
            count(status.unrecorded.len() as u64, "certificate")
        );
        let hint = "check them, then run `certus approve --restored`";
        self.add(
            Kind::Unrecorded,
            unrecorded,
            true,
            Diagnostic::new(error_code::UNKNOWN_CERTIFICATE, message).hint(hint),
        );
        let lost = (status.kept > 0).then(|| {
            let message = format!(
                "nodes report {}{} that the managers have lost",
                if status.kept as usize >= certus_wire::KEPT_AT_ONCE { "at least " } else { "" },
                count(status.kept.into(), "revocation")
            );
            Diagnostic::new(error_code::UNRECORDED_REVOCATIONS, message).hint(hint)
        });
        self.of_cluster(Kind::RevocationsLost, lost, None);
        if let Some(state) = &status.restore {
            let suspect = state.suspect_managers.first().map(|node| restore::suspect_manager(node));
            self.of_cluster(Kind::RestoreWaits, suspect.or_else(|| restore::waits(state)), None);
            for one in &state.roots {
                let kind = if one.is_stolen { Kind::StolenRoot } else { Kind::FormerRoot };
                self.add(kind, vec![format::short_hash(&one.key_hash)], true, restore::returned_root(one));
            }
            for one in &state.unlisted {
                self.add(Kind::NotListed, vec![short_node(&one.manager)], true, restore::unlisted(one));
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
                0 => "no backup is on record".to_owned(),
                last => format!("the last backup was made {}", at(last).relative_to(self.now)),
            };
            Diagnostic::new(error_code::ACTION_DUE, message)
                .hint("on a manager's machine: `certus cluster backup FILE`")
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

/// Counts a part of a list that the status may have cut.
fn at_least(number: usize, listed: usize, noun: &str) -> String {
    format!("{}{}", if listed < LISTED_MAX { "" } else { "at least " }, count(number as u64, noun))
}
