//! Every manager can decode the log.

use certus_pki::{Explain, error_code};
use certus_subjects::cluster::features;
use certus_subjects::decision::{Refusal, Reply};

use crate::command::Command;
use crate::tests::{World, manager, operator};

fn use_feature(world: &mut World, members: &[u64]) -> Result<Reply, Refusal> {
    let (feature, by) = ("new".to_owned(), manager("m1"));
    world.apply(&Command::UseFeature { feature, members: members.to_vec(), by })
}

#[test]
fn a_feature_is_used_only_after_every_manager_supports_it() {
    let mut world = World::without_features();
    world.second_manager(1);
    // The second manager joined after the others were asked.
    let refused = use_feature(&mut world, &[1]).unwrap_err();
    let expected = Refusal::FeatureUnknown { node: manager("m2"), feature: "new".to_owned() };
    assert_eq!((&refused, refused.explain().code), (&expected, error_code::VERSIONS_DIFFER));
    assert!(features(&world.store).unwrap().is_empty());
    let used = Ok(Reply::FeatureUsed { feature: "new".to_owned() });
    assert_eq!(use_feature(&mut world, &[1, 2]), used);
    let before = world.store.clone();
    assert_eq!(use_feature(&mut world, &[]), used, "a feature stays in use");
    assert_eq!(world.store, before);
    assert_eq!(features(&world.store).unwrap(), ["new"]);
    let by_operator =
        Command::UseFeature { feature: "other".to_owned(), members: vec![1, 2], by: operator() };
    assert!(matches!(world.apply(&by_operator), Err(Refusal::NotPermitted { .. })));
}

#[test]
fn a_manager_without_the_features_in_use_is_refused() {
    let mut world = World::without_features();
    world
        .apply(&Command::SetManagerAddress { node: manager("m1"), address: "m1.internal:7443".into() })
        .unwrap();
    world.join_manager(1);
    use_feature(&mut world, &[1]).unwrap();
    let (issuer, _) = world.fresh_issuer("m2");
    let registration = world.registration("m2", &issuer);
    let knowing = |names: &[&str]| Command::RegisterManagerWithFeatures {
        registration: registration.clone(),
        features: names.iter().map(|name| (*name).to_owned()).collect(),
    };
    for command in [Command::RegisterManager(registration.clone()), knowing(&[]), knowing(&["another"])] {
        assert!(matches!(world.apply(&command), Err(Refusal::FeatureUnknown { .. })), "{command:?}");
    }
    assert!(matches!(
        world.apply(&knowing(&["another", "new"])),
        Ok(Reply::ManagerRegistered { member: 2, .. })
    ));
}
