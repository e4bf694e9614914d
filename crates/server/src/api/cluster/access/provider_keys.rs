//! Finds the keys of identity providers that were taken out of join rules, perhaps after a theft.

use std::collections::{BTreeMap, BTreeSet};

use certus_ca::AdmissionRule;
use certus_pki::jwt::JwtKeys;

/// Returns each key and root of a rule, in a form that does not depend on layout or order.
pub(super) fn of(rule: &AdmissionRule) -> BTreeSet<String> {
    let set = rule.keys.as_deref().and_then(|text| JwtKeys::read(text, None).ok());
    let keys = set.iter().flat_map(JwtKeys::keys).map(|key| key.fingerprint().to_string());
    let blocks = rule.roots.iter().flat_map(|pem| pem.split("-----BEGIN").skip(1));
    let roots = blocks.map(|block| block.split("-----END").take(1).flat_map(str::split_whitespace).collect());
    keys.chain(roots).collect()
}

/// Returns the keys that a change has taken out of a rule, and that no rule `in_force` has. `versions` are in their order.
pub(super) fn retired<'a>(
    versions: &[AdmissionRule],
    in_force: impl Iterator<Item = &'a AdmissionRule>,
) -> BTreeSet<String> {
    let (mut last, mut retired) = (BTreeMap::new(), BTreeSet::new());
    for rule in versions {
        let keys = of(rule);
        retired.retain(|key| !keys.contains(key));
        let before = last.insert(&rule.name, keys.clone()).unwrap_or_default();
        retired.extend(before.difference(&keys).cloned());
    }
    &retired - &in_force.flat_map(of).collect()
}
