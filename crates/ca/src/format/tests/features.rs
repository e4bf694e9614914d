//! Golden bytes of the values for features.

use certus_subjects::audit::{AuditRecord, Event};
use certus_subjects::cluster::FeaturesInUse;
use certus_subjects::decision::{Refusal, Reply};
use certus_subjects::format::Document;
use certus_subjects::managers::RegisterManager;

use super::examples::{AT, digest};
use super::hex;
use crate::command::Command;
use crate::tests::manager;

const GOLDEN: &str = include_str!("../../../tests/golden/features.hex");

fn checked<T: Document + PartialEq + std::fmt::Debug>(name: &str, value: &T) -> String {
    let bytes = value.encode();
    assert_eq!(T::decode(&bytes).as_ref(), Ok(value));
    format!("{name} {}\n", hex(&bytes))
}

#[test]
fn the_encodings_have_not_changed() {
    let (by, feature) = (manager("m1"), "resume".to_owned());
    let registration = RegisterManager {
        node: manager("m2"),
        address: "m2.internal:7443".to_owned(),
        issuer_der: b"issuer".to_vec(),
        voter: true,
        by: by.clone(),
    };
    let audit = AuditRecord {
        number: 7,
        at: AT,
        previous: digest(8),
        by: Some(by.clone()),
        event: Event::FeatureUsed { feature: feature.clone() },
        refused: None,
        from: None,
    };
    let names = vec!["holders".to_owned(), feature.clone()];
    let today = [
        checked("use-feature", &Command::UseFeature { feature: feature.clone(), members: vec![1, 2], by }),
        checked(
            "enlist-knowing",
            &Command::RegisterManagerWithFeatures { registration, features: names.clone() },
        ),
        checked("feature-used", &Reply::FeatureUsed { feature: feature.clone() }),
        checked("feature-unknown", &Refusal::FeatureUnknown { node: manager("m2"), feature }),
        checked("audit-feature-used", &audit),
        checked("features", &FeaturesInUse { names }),
    ]
    .concat();
    assert!(today == GOLDEN, "features.hex would now be:\n{today}");
}

#[test]
fn each_feature_after_the_baseline_has_its_version_of_the_row() {
    use Document;
    let version =
        |features| FeaturesInUse { names: certus_pki::Features::own_names()[..features].to_vec() }.version();
    assert_eq!([2, 27, 28].map(version), [1, 2, 3]);
    assert_eq!(version(certus_pki::Feature::KNOWN.len()), FeaturesInUse::VERSION);
}
