//! Enables features of the log, once every manager knows them.
//!
//! `docs/internals/decisions/0011-features.md` describes how to add a new kind of command.

use std::time::Duration;

use certus_ca::store::{StoreError, View};
use certus_ca::{Command, Refusal};
use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::{Feature, SpiffeId, UnixTime, error_code};
use certus_raft::MemberId;
use tracing::{debug, info};

use crate::state::group::Managers;
use crate::state::poll::ManagerPoll;
use crate::state::replicated_state::StateError;
use crate::state::replicated_state::baseline::{log_features, missing};

/// How often [`adopt_features`] asks the other managers. An upgrade can be undone for at least this long.
pub const FEATURE_POLL_INTERVAL: Duration = Duration::from_secs(3600);

/// Enables the features up to `last`. That holds for good: a manager that lacks one cannot join any more.
///
/// # Errors
/// A manager does not know them, or does not answer; nothing was changed.
pub async fn use_features(managers: &Managers, last: Feature) -> Result<(), StateError> {
    let state = &managers.state;
    if state.read(|view| missing(view, last))?.is_empty() {
        return Ok(());
    }
    let members = require_support(managers, last).await?;
    // Another manager may have enabled them.
    state.catch_up().await;
    while let Some(&feature) = state.read(|view| missing(view, last))?.first() {
        state.propose(&command(feature, &members, &managers.own)).await?;
        if !state.uses(feature)? {
            return Err(StateError::Behind);
        }
        info!(%feature, "all managers know a new feature: it is used from now on");
    }
    Ok(())
}

/// Enables the feature that `command` needs, if that is newer than the baseline.
///
/// # Errors
/// As [`use_features`].
pub async fn use_feature_of(managers: &Managers, command: &Command) -> Result<(), StateError> {
    match command.feature().filter(|feature| *feature > Feature::LAST_OF_BASELINE) {
        Some(feature) => use_features(managers, feature).await,
        None => Ok(()),
    }
}

/// Like [`use_features`], but returns false while a manager is older or away.
pub async fn try_features(managers: &Managers, last: Feature) -> Result<bool, StateError> {
    match use_features(managers, last).await {
        Err(StateError::Explained(_) | StateError::Refused(Refusal::FeatureUnknown { .. })) => Ok(false),
        used => used.map(|()| true),
    }
}

/// Returns the commands that enable the features up to `last` without a poll: for a preview, or if no other manager remains.
pub fn commands_to_use(view: &dyn View, last: Feature, by: &SpiffeId) -> Result<Vec<Command>, StoreError> {
    let members: Vec<MemberId> =
        certus_ca::all_managers(view)?.iter().map(|manager| manager.member).collect();
    Ok(missing(view, last)?.into_iter().map(|feature| command(feature, &members, by)).collect())
}

fn command(feature: Feature, members: &[MemberId], by: &SpiffeId) -> Command {
    Command::UseFeature { feature: feature.name().to_owned(), members: members.to_vec(), by: by.clone() }
}

/// Returns the numbers of all managers. Fails if one lacks a feature up to `last`, or does not answer.
pub async fn require_support(managers: &Managers, last: Feature) -> Result<Vec<MemberId>, StateError> {
    let state = &managers.state;
    let poll = managers.poll().await?;
    if let Some(why) = missing_support(last, &poll, state.now()) {
        return Err(StateError::Explained(why));
    }
    let others = poll.present.iter().map(|present| present.member);
    Ok(others.chain([state.replica.status().member]).collect())
}

/// Enables all features as soon as every manager supports them, and then returns.
///
/// The leader polls the others every `interval`, so that no request has to wait for an unreachable manager.
/// An upgrade can be undone until a new feature is in use, so all managers must support it in two consecutive polls.
pub async fn adopt_features(managers: &Managers, interval: Duration) {
    let state = &managers.state;
    let Some(newest) = log_features().last() else { return };
    let mut was_supported = false;
    while !state.uses(newest).unwrap_or(false) {
        let is_supported = state.replica.leads() && require_support(managers, newest).await.is_ok();
        if is_supported
            && was_supported
            && let Err(failed) = use_features(managers, newest).await
        {
            debug!(explanation = %failed.explain(), "the log cannot use the new features yet");
        }
        was_supported = is_supported;
        tokio::time::sleep(interval).await;
    }
}

fn missing_support(last: Feature, poll: &ManagerPoll, now: UnixTime) -> Option<Diagnostic> {
    let needed = || log_features().filter(|feature| *feature <= last);
    let older =
        poll.present.iter().filter(|present| !needed().all(|feature| present.understands.contains(feature)));
    let older: Vec<&str> = older.map(|present| present.node.id.as_str()).collect();
    if older.is_empty() && poll.away.is_empty() {
        return None;
    }
    let message = format!("not every manager is known to support the feature `{last}`, which this needs");
    let mut why = Diagnostic::new(error_code::VERSIONS_DIFFER, message);
    if !older.is_empty() {
        why = why.fact("older version", older.join(", "));
    }
    if !poll.away.is_empty() {
        why = why.fact("away", poll.away_text(now));
    }
    Some(
        why.hint(
            "upgrade and start every manager. Remove one that will not return: certus manager remove ID",
        ),
    )
}

#[cfg(test)]
mod tests {
    use certus_pki::Features;

    use super::*;
    use crate::state::poll::{Away, Present};

    #[test]
    fn every_manager_must_answer_and_know_the_feature() {
        let node = |id: &str| format!("spiffe://prod/manager/{id}").parse::<SpiffeId>().unwrap();
        let present = |id: &str, names: &[String]| Present {
            node: node(id),
            member: 2,
            opens_root: None,
            version: String::new(),
            autolock: None,
            keys: None,
            review_fault: None,
            health: None,
            refuses_operator: false,
            metrics: None,
            understands: Features::of_names(names),
        };
        let now = UnixTime::from_secs(1_800_000_000);
        let why = |present, away| missing_support(Feature::StrictBlocks, &ManagerPoll { present, away }, now);
        let knows = || present("m2", &Features::own_names());
        assert_eq!(why(Vec::new(), Vec::new()), None, "a single manager is enough");
        assert_eq!(why(vec![knows()], Vec::new()), None);
        let older = why(vec![knows(), present("m3", &Features::own_names()[..17])], Vec::new()).unwrap();
        assert_eq!(older.code, error_code::VERSIONS_DIFFER);
        assert!(older.to_string().contains("m3") && !older.to_string().contains("m2"), "{older}");
        let away = Away { node: node("m4"), member: 4, last_contact: None };
        assert!(why(vec![knows()], vec![away]).unwrap().to_string().contains("m4"));
    }
}
