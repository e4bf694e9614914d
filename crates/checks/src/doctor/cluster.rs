//! Checks of the cluster, from the managers' replies: clocks, reachability, alarms, versions, quorum, root.

use std::collections::BTreeMap;

use certus_cli::output::terminal::count;
use certus_client::skew::{clock_skew, is_harmful, span};
use certus_client::view::alarms::{self, Alarm, Severity};
use certus_pki::{Diagnostic, UnixTime, error_code};
use certus_runtime::clock::system_clock;
use certus_wire::status::explanation_from_wire;
use certus_wire::v1;

use super::managers::{ManagerReplies, ManagerReply};
use super::process::Process;
use super::{Check, Finding, State, failure, warning};

/// The lag, in log entries, above which a manager is reported. A busy log grows by this much in a few seconds.
const BEHIND_ENTRIES: u64 = 1_000;
/// Findings of one kind that are shown.
pub(super) const NAMED_MAX: usize = 20;

pub(super) fn clock(replies: &ManagerReplies) -> Check {
    let known: Vec<(&str, i64)> =
        replies.answers.iter().filter_map(|answer| Some((answer.address.as_str(), answer.ahead?))).collect();
    let managers =
        ManagerReplies::managers_that(replies.answers.iter().filter(|answer| answer.ahead.is_some()));
    let Some((_, worst)) = known.iter().max_by_key(|(_, ahead)| ahead.unsigned_abs()) else {
        return Check::skipped("clock", replies.not_queried.unwrap_or("no manager returned its time"));
    };
    let seen = match worst.unsigned_abs() {
        0 | 1 => format!("within a second of {}", count(managers as u64, "manager")),
        off => format!("differs by up to {} from the managers'", span(off)),
    };
    let now = system_clock()();
    let skews = known.iter().filter_map(|(address, ahead)| {
        let diagnostic = clock_skew(now, *ahead, address)?;
        Some(if is_harmful(*ahead) { failure(diagnostic) } else { warning(diagnostic) })
    });
    Check::of("clock", seen, skews.collect())
}

pub(super) fn reachability(replies: &ManagerReplies) -> Check {
    if let Some(why) = replies.not_queried {
        return Check::skipped("reachability", why);
    }
    let (good, bad): (Vec<_>, Vec<_>) = replies.answers.iter().partition(|answer| answer.info.is_ok());
    let answered = ManagerReplies::managers_that(good.iter().copied());
    let away = bad
        .iter()
        .filter(|answer| advertised(replies, answer).is_none() && !is_of_removed(replies, answer))
        .count();
    let good: Vec<&str> = good.iter().map(|answer| answer.address.as_str()).collect();
    let mut seen = match good.is_empty() {
        true => "no manager answers".to_owned(),
        false => format!("{answered} of {} answer: {}", answered + away, good.join(", ")),
    };
    if replies.inside_kubernetes > 0 {
        let names = count(replies.inside_kubernetes as u64, "name");
        seen = format!("{seen}; not checked: {names} inside Kubernetes");
    }
    let issuers = replies.issuer_faults.iter().cloned().filter_map(explanation_from_wire).map(warning);
    Check::of(
        "reachability",
        seen,
        bad.into_iter().filter_map(|answer| unreachable(replies, answer)).chain(issuers).collect(),
    )
}

/// Returns the manager that advertises the address of `answer` but answered at another one.
fn advertised<'a>(replies: &'a ManagerReplies, answer: &ManagerReply) -> Option<&'a v1::Manager> {
    let of_address = replies.managers().iter().find(|manager| manager.address == answer.address)?;
    replies.has_answered(&of_address.node).then_some(of_address)
}

/// Returns true if all managers have answered, and none of them advertises the stored address of `answer`.
fn is_of_removed(replies: &ManagerReplies, answer: &ManagerReply) -> bool {
    let is_elsewhere =
        |manager: &v1::Manager| manager.address != answer.address && replies.has_answered(&manager.node);
    !replies.are_named && !replies.managers().is_empty() && replies.managers().iter().all(is_elsewhere)
}

fn unreachable(replies: &ManagerReplies, answer: &ManagerReply) -> Option<Finding> {
    let why = answer.info.as_ref().err()?;
    let mut diagnostic = why.clone();
    if let Some(manager) = advertised(replies, answer) {
        let message = "runs, but cannot be reached at its advertised address";
        diagnostic.message = format!("manager {} {message}: {}", short_id(manager), answer.address);
        return Some(warning(diagnostic.hint(
            "run `certus manager start --advertise HOST:PORT`, with an IP address or a name that other \
             machines can resolve",
        )));
    }
    if is_of_removed(replies, answer) {
        diagnostic.message = format!("no manager of the cluster is at {} any more", answer.address);
        let hint =
            "name a current one: in `managers` of certus.yaml, or with `certus login certus://HOST:PORT`";
        return Some(warning(diagnostic.hint(hint)));
    }
    diagnostic.message = format!("the manager at {} does not work: {}", answer.address, why.message);
    Some(failure(diagnostic))
}

/// Returns the cluster's status, or a result for the check `name` if there is none.
pub(super) fn status<'a>(
    name: &'static str,
    replies: &'a ManagerReplies,
) -> Result<&'a v1::ClusterStatus, Check> {
    let not_queried = replies.not_queried.unwrap_or("no manager answered");
    match &replies.status {
        None if replies.is_expired => Err(Check::skipped(name, "needs a certificate that has not expired")),
        None => Err(Check::skipped(name, not_queried)),
        Some(Ok(status)) => Ok(status),
        Some(Err(why)) if why.code == error_code::PERMISSION_DENIED => {
            Err(Check::skipped(name, "needs an operator's identity"))
        }
        // The check `quorum` reports it.
        Some(Err(why)) if why.code == error_code::QUORUM && !replies.managers().is_empty() => {
            Err(Check::skipped(name, "needs a quorum"))
        }
        Some(Err(why)) => {
            Err(Check::of(name, "the managers did not return the status", vec![failure(why.clone())]))
        }
    }
}

/// Lists the cluster's alarms, as the status does.
pub(super) fn alarms(replies: &ManagerReplies) -> Check {
    let all = match status("alarms", replies) {
        Ok(status) => alarms::of(status),
        Err(check) => return check,
    };
    let finding = |alarm: &Alarm| {
        let state = match alarm.severity {
            Severity::Critical => State::Failure,
            Severity::Warning => State::Warning,
            Severity::Notice => State::Notice,
        };
        Finding { state, diagnostic: alarm.diagnostic.clone() }
    };
    let shown =
        all.chunk_by(|one, other| one.kind == other.kind).flat_map(|of_kind| of_kind.iter().take(NAMED_MAX));
    let findings = Vec::from_iter(shown.map(finding));
    let more =
        if findings.len() < all.len() { "; `certus cluster status --json` lists them all" } else { "" };
    let seen = if all.is_empty() { "no alarm".to_owned() } else { count(all.len() as u64, "alarm") };
    Check::of("alarms", format!("the cluster has {seen}{more}"), findings)
}

pub(super) fn versions(replies: &ManagerReplies) -> Check {
    let infos =
        replies.answers.iter().filter_map(|answer| Some((&answer.address, answer.info.as_ref().ok()?)));
    let managers: BTreeMap<&str, &str> =
        infos.map(|(address, info)| (address.as_str(), info.version.as_str())).collect();
    if managers.is_empty() {
        return Check::skipped("versions", replies.not_queried.unwrap_or("no manager returned its version"));
    }
    let own = env!("CARGO_PKG_VERSION");
    Check::of(
        "versions",
        format!("this command has version {own}"),
        version_mismatch(own, &managers).into_iter().collect(),
    )
}

fn version_mismatch(own: &str, managers: &BTreeMap<&str, &str>) -> Option<Finding> {
    if managers.values().all(|version| *version == own) {
        return None;
    }
    let diagnostic =
        Diagnostic::new(error_code::VERSIONS_DIFFER, "the managers and this command have different versions")
            .fact("this command", own);
    let named =
        managers.iter().fold(diagnostic, |diagnostic, (address, version)| diagnostic.fact(address, version));
    Some(warning(named.hint("finish the upgrade, in the order of docs/upgrading.md")))
}

/// Uses the managers' own view of each other: one that is unreachable from here may still vote.
pub(super) fn quorum(replies: &ManagerReplies) -> Check {
    let managers = replies.managers();
    if managers.is_empty() {
        return Check::skipped(
            "quorum",
            replies.not_queried.unwrap_or("no manager returned the list of managers"),
        );
    }
    let voters: Vec<&v1::Manager> = managers.iter().filter(|manager| manager.voter).collect();
    let leader = managers.iter().find(|manager| manager.leader);
    let status = replies.status.as_ref().and_then(|status| status.as_ref().ok());
    // The result of a direct call is newer than the leader's view, which notices a loss only after seconds.
    let called = |voter: &v1::Manager| {
        let state = status?.manager_states.iter().find(|state| state.node == voter.node)?;
        Some(!state.answers)
    };
    let is_away = |voter: &&&v1::Manager| called(voter).unwrap_or(voter.away || voter.away_since.is_some());
    let away: Vec<String> = voters.iter().filter(is_away).map(|voter| short_id(voter)).collect();
    let undecided = match &replies.status {
        Some(Err(why)) if why.code == error_code::QUORUM => Some(why.clone()),
        _ => status.and_then(|status| status.undecided.clone()).and_then(explanation_from_wire),
    };
    let mut findings = Vec::new();
    match undecided {
        Some(why) => findings.push(failure(why)),
        None => {
            if leader.is_none() {
                let message = "there is no leader: nothing can be issued, renewed or revoked";
                let diagnostic = Diagnostic::new(error_code::QUORUM, message);
                findings.push(failure(
                    diagnostic.hint("run `certus manager list`, and start the managers that are offline"),
                ));
            }
            findings.extend(quorum_margin(voters.len(), &away));
        }
    }
    findings.extend(managers.iter().filter_map(behind));
    let leads =
        leader.map_or_else(|| "no leader".to_owned(), |leader| format!("leader {}", short_id(leader)));
    Check::of("quorum", format!("{}, {leads}", count(voters.len() as u64, "voter")), findings)
}

/// Returns a finding if the quorum is lost, or if one more failure would lose it.
fn quorum_margin(voters: usize, away: &[String]) -> Option<Finding> {
    let majority = voters / 2 + 1;
    let here = voters - away.len();
    let diagnostic = |message: String, expected: String| {
        let diagnostic = Diagnostic::new(error_code::QUORUM, message).compared(expected, here);
        if away.is_empty() { diagnostic } else { diagnostic.fact("away", away.join(", ")) }
    };
    if here < majority {
        let message = "too few managers answer: the cluster has no quorum".to_owned();
        let diagnostic = diagnostic(message, format!("at least {majority} of {voters} voters"));
        return Some(failure(
            diagnostic.hint("start them. If they are permanently lost, run `certus cluster recover`"),
        ));
    }
    let more = format!("more than {majority} of {voters} voters");
    if !away.is_empty() && here == majority {
        let diagnostic = diagnostic("the cluster stops if one more manager fails".to_owned(), more);
        return Some(warning(diagnostic.hint("start the offline manager, or remove it and join another")));
    }
    if voters == 2 {
        let diagnostic = diagnostic("a cluster of two managers stops if either one fails".to_owned(), more);
        return Some(warning(diagnostic.hint(
            "add a third: run `certus token create --role manager --id ID`, then `certus manager join`",
        )));
    }
    None
}

fn behind(manager: &v1::Manager) -> Option<Finding> {
    let entries = manager.behind.filter(|entries| *entries > BEHIND_ENTRIES)?;
    let diagnostic = Diagnostic::new(error_code::QUORUM, format!("manager {} is behind", short_id(manager)))
        .compared(format!("at most {BEHIND_ENTRIES} log entries"), entries)
        .hint("check its log and its disk; it catches up by itself");
    Some(warning(diagnostic))
}

fn short_id(manager: &v1::Manager) -> String {
    manager.node.rsplit('/').next().unwrap_or(&manager.node).to_owned()
}

pub(super) fn root(replies: &ManagerReplies, processes: &[Process]) -> Check {
    let locked = processes.iter().flat_map(|process| {
        let reasons = process.reasons.iter().filter(|reason| reason.code == error_code::LOCKED);
        reasons.map(|reason| failure(reason.clone()))
    });
    let mut findings: Vec<Finding> = locked.collect();
    let is_locked = !findings.is_empty();
    let status = match status("root", replies) {
        Ok(status) => status,
        Err(_) if !findings.is_empty() => {
            return Check::of("root", "a manager on this machine is locked", findings);
        }
        Err(check) => return check,
    };
    let Some(state) = &status.root_state else {
        return Check::skipped("root", "the managers did not return its state");
    };
    let now = UnixTime::from_secs(status.now);
    let until = UnixTime::from_secs(state.issuing_until);
    let location = match state.offline {
        true => format!("offline; issuing ends {}", until.relative_to(now)),
        false if !state.key_uri.is_empty() => format!("in {}", state.key_uri),
        false => "in the cluster".to_owned(),
    };
    let lock = match (&state.locked[..], &state.in_clear[..]) {
        _ if is_locked => "on, and the manager on this machine waits for its unlock key",
        ([], _) if !state.autolock => "off",
        (_, []) => "on",
        (locked, in_clear) => {
            let message = "some managers keep the cluster key in a plain file, others encrypt it";
            let diagnostic = Diagnostic::new(error_code::NOT_LOCKED, message)
                .fact("in a plain file", in_clear.join(", "))
                .fact("locked", locked.join(", "))
                .hint("run `certus cluster autolock on` on each manager with a plain file");
            findings.push(warning(diagnostic));
            "on for some managers"
        }
    };
    Check::of("root", format!("the root's key is {location}; autolock is {lock}"), findings)
}

#[cfg(test)]
#[path = "../../../client/src/view/alarms/every_kind.rs"]
mod every_kind;
#[cfg(test)]
mod tests;
