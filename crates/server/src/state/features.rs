//! Features that the log may use, while some managers may be of an older version.
//!
//! `docs/internals/decisions/0011-features.md` describes how to add a new kind of command.

use std::time::Duration;

use certus_ca::{Command, Refusal, Reply};
use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::{Feature, SpiffeId, error_code};
use certus_raft::MemberId;
use tracing::{debug, info};

use crate::state::group::Managers;
use crate::state::poll::ManagerPoll;
use crate::state::replicated_state::{ReplicatedState, StateError};

/// Returns the features of the log. A new cluster uses all of them, and an upgraded cluster enables them
/// automatically, so that a manager that is off later blocks nothing.
pub(crate) fn log_features() -> impl Iterator<Item = Feature> {
    Feature::KNOWN.iter().copied().filter(|feature| *feature != Feature::Holders)
}

/// The features that blocks, incidents and hand-overs need, in the order of their use. Without the journal, a restore
/// would undo them.
pub(crate) const WITHDRAWAL_FEATURES: [Feature; 5] =
    [Feature::LifeCycle, Feature::Withdrawals, Feature::Journal, Feature::HandOver, Feature::StrictBlocks];

/// How often [`adopt_features`] asks the other managers. An upgrade can be undone for at least this long.
pub(crate) const FEATURE_POLL_INTERVAL: Duration = Duration::from_secs(3600);

/// Makes sure that every manager can read commands that need `feature`, before the first one is proposed.
/// Once all have confirmed it, this holds for good: a manager that does not know the feature cannot join any
/// more.
///
/// # Errors
/// A manager does not know it, or does not answer; nothing was changed.
pub(crate) async fn use_feature(managers: &Managers, feature: Feature) -> Result<(), StateError> {
    let state = &managers.state;
    if state.uses(feature)? {
        return Ok(());
    }
    let members = require_support(managers, feature).await?;
    let feature = feature.name().to_owned();
    let by = managers.own.clone();
    match state.propose(&Command::UseFeature { feature, members, by }).await? {
        Reply::FeatureUsed { feature } => {
            info!(feature, "all managers know a new feature: it is used from now on");
            Ok(())
        }
        _ => Err(StateError::Mismatched { request: "use of a feature" }),
    }
}

/// Enables a feature without a poll: no other manager remains.
pub(crate) async fn use_feature_alone(
    state: &ReplicatedState,
    feature: Feature,
    by: &SpiffeId,
) -> Result<(), StateError> {
    if !state.uses(feature)? {
        let members = state.read(|view| certus_ca::managers(view))?.iter().map(|one| one.member).collect();
        state
            .propose(&Command::UseFeature { feature: feature.name().to_owned(), members, by: by.clone() })
            .await?;
    }
    Ok(())
}

/// Returns the commands that enable `features` once `leaving` is gone, for a preview. `None` if another manager is
/// older or does not answer.
pub(crate) async fn adoption_of(
    managers: &Managers,
    features: &[Feature],
    leaving: Option<&SpiffeId>,
) -> Result<Option<Vec<Command>>, StateError> {
    let state = &managers.state;
    if features.iter().try_fold(true, |all, feature| state.uses(*feature).map(|uses| all && uses))? {
        return Ok(Some(Vec::new()));
    }
    let mut poll = managers.poll().await?;
    poll.present.retain(|present| Some(&present.node) != leaving);
    poll.away.retain(|away| Some(&away.node) != leaving);
    let is_supported = features.iter().all(|feature| missing_support(*feature, &poll, state.now()).is_none());
    is_supported.then(|| commands_to_use(managers, features)).transpose()
}

/// Returns the commands that enable `features`, for a preview. Does not ask the managers.
pub(crate) fn commands_to_use(managers: &Managers, features: &[Feature]) -> Result<Vec<Command>, StateError> {
    let members: Vec<_> = managers.present()?.into_iter().map(|manager| manager.member).collect();
    let command = |feature: &Feature| Command::UseFeature {
        feature: feature.name().to_owned(),
        members: members.clone(),
        by: managers.own.clone(),
    };
    Ok(features.iter().map(command).collect())
}

/// Returns the numbers of all managers. Fails if one does not know `feature`, or does not answer.
async fn require_support(managers: &Managers, feature: Feature) -> Result<Vec<MemberId>, StateError> {
    let state = &managers.state;
    let poll = managers.poll().await?;
    if let Some(why) = missing_support(feature, &poll, state.now()) {
        return Err(StateError::Explained(why));
    }
    let others = poll.present.iter().map(|present| present.member);
    Ok(others.chain([state.replica.status().member]).collect())
}

/// Enables the features of the log as soon as every manager supports them, and then returns.
///
/// The leader polls the others every `interval`, so that no request has to wait for an unreachable manager.
/// An upgrade can be undone until a new feature is in use. So all managers must support a feature in two
/// consecutive polls, unless it excludes no further version: the second release supports the features before
/// `life-cycle`, and the first none.
pub(crate) async fn adopt_features(managers: &Managers, interval: Duration) {
    let state = &managers.state;
    let mut were_known = Vec::new();
    loop {
        let in_use = state.read(|view| certus_ca::features(view)).unwrap_or_default();
        let is_lacking = |feature: &Feature| !in_use.iter().any(|name| name == feature.name());
        let lacking: Vec<Feature> = log_features().filter(is_lacking).collect();
        if lacking.is_empty() {
            return;
        }
        let mut are_known = Vec::new();
        for feature in lacking {
            if !state.replica.leads() || require_support(managers, feature).await.is_err() {
                continue;
            }
            are_known.push(feature);
            if !were_known.contains(&feature) && (in_use.is_empty() || feature >= Feature::LifeCycle) {
                continue;
            }
            if let Err(failed) = use_feature(managers, feature).await {
                debug!(%feature, explanation = %failed.explain(), "the log cannot use a feature yet");
            }
        }
        were_known = are_known;
        tokio::time::sleep(interval).await;
    }
}

/// Returns true if the cause is a manager of an older version, or an unreachable one that may be older.
pub(crate) fn is_older_manager(failed: &StateError) -> bool {
    matches!(failed, StateError::Explained(_) | StateError::Refused(Refusal::FeatureUnknown { .. }))
}

fn missing_support(feature: Feature, poll: &ManagerPoll, now: certus_pki::UnixTime) -> Option<Diagnostic> {
    let older = poll.present.iter().filter(|present| !present.understands.contains(feature));
    let older: Vec<&str> = older.map(|present| present.node.id.as_str()).collect();
    if older.is_empty() && poll.away.is_empty() {
        return None;
    }
    let message = format!("not every manager is known to support the feature `{feature}`, which this needs");
    let mut why = Diagnostic::new(error_code::VERSIONS_DIFFER, message);
    if !older.is_empty() {
        why = why.fact("older version", older.join(", "));
    }
    if !poll.away.is_empty() {
        why = why.fact("away", poll.away_text(now));
    }
    Some(why.hint("install this version on all managers and start them, or remove those that are gone: certus manager list"))
}

#[cfg(test)]
mod tests {
    use certus_ca::store::{Store, Table};
    use certus_pki::{Features, SpiffeId, UnixTime};
    use certus_raft::storage::{Durability, Storage, StorageError};
    use certus_runtime::clock::system_clock;

    use super::*;
    use crate::issuing::init::{InitOptions, init_cluster};
    use crate::keys::ManagerDir;
    use crate::state::poll::{Away, Present};
    use crate::{Manager, ManagerOptions};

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
            understands: Features::of_names(names),
        };
        let now = UnixTime::from_secs(1_800_000_000);
        let why = |present, away| missing_support(Feature::Resume, &ManagerPoll { present, away }, now);
        let knows = || present("m2", &Features::own_names());
        assert_eq!(why(Vec::new(), Vec::new()), None, "a single manager is enough");
        assert_eq!(why(vec![knows()], Vec::new()), None);
        let older = why(vec![knows(), present("m3", &[])], Vec::new()).unwrap();
        assert_eq!(older.code, error_code::VERSIONS_DIFFER);
        assert!(older.to_string().contains("m3") && !older.to_string().contains("m2"), "{older}");
        let away = Away { node: node("m4"), member: 4, last_contact: None };
        assert!(why(vec![knows()], vec![away]).unwrap().to_string().contains("m4"));
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn an_upgraded_cluster_takes_features_into_use_by_itself() {
        let dir = tempfile::tempdir().unwrap();
        let data_dir = dir.path().join("m1");
        let id = |id: &str| id.parse().unwrap();
        let listen = test_requirements::free_address();
        let options = InitOptions::new("prod".parse().unwrap(), data_dir.clone(), listen, id("m1"), id("op"));
        init_cluster(&options, system_clock()).await.ok().unwrap();
        // As the first released version leaves it.
        let storage = Storage::open_existing(&ManagerDir::of(&data_dir).store()).unwrap();
        let forgotten = storage.write_state(|pending| {
            pending.delete(Table::Meta, b"features").unwrap();
            pending.delete(Table::Meta, b"life cycle").unwrap();
            Ok::<_, StorageError>(((), Durability::Immediate))
        });
        forgotten.unwrap();
        storage.close();

        let manager = Manager::start(ManagerOptions::new(data_dir)).await.ok().unwrap();
        let managers = &manager.context().managers;
        let is_used = |feature| managers.state.uses(feature).unwrap();
        assert!(!log_features().any(is_used), "the way back is open");
        adopt_features(managers, Duration::from_millis(1)).await;
        assert!(log_features().all(is_used));
        manager.shutdown().await.unwrap();
    }
}
