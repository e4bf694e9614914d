//! The sentences of effects, for commands and the dashboard.

use std::collections::BTreeSet;

use certus_pki::Sha256;
use certus_wire::v1;

use super::format::named;

/// The verbs with which a manager begins a sentence about what it did, and their infinitives.
const ACTS: [(&str, &str); 10] = [
    ("Blocked", "block"),
    ("Changed", "change"),
    ("Deactivated", "deactivate"),
    ("Distrusted", "distrust"),
    ("Removed", "remove"),
    ("Resumed", "resume"),
    ("Retired", "retire"),
    ("Revoked", "revoke"),
    ("Suspended", "suspend"),
    ("Unblocked", "unblock"),
];

/// Returns the remedy for revocations that the CRLs of `issuers` cannot list.
pub fn revoke_intermediates(issuers: &[Sha256]) -> String {
    let ids = BTreeSet::from_iter(issuers.iter().map(Sha256::prefix));
    let commands = Vec::from_iter(ids.iter().map(|id| format!("certus cert revoke --intermediate {id}")));
    format!("revoke the intermediate CA, with all its certificates: {}", commands.join("; "))
}

/// Returns the sentence of an effect. If that does not name the subjects, they follow it.
pub fn sentence(effect: &v1::Effect) -> String {
    let is_counted =
        matches!(&effect.outcome[..], "unchanged" | "follows") || effect.subject == "certificate";
    let names: Vec<String> = effect.names.iter().map(|name| certus_pki::escape::line(name).into()).collect();
    match names.first() {
        Some(first) if !is_counted && !effect.text.contains(first) => {
            format!("{} ({}).", effect.text.trim_end_matches('.'), named(&names))
        }
        _ => effect.text.clone(),
    }
}

/// Returns a sentence as a dry run says it. A manager words the effects before it knows whether they will happen.
pub fn would(sentence: &str) -> String {
    let act =
        ACTS.iter().find_map(|(did, verb)| Some(format!("Would {verb}{}", sentence.strip_prefix(did)?)));
    act.as_deref().unwrap_or(sentence).replace(" will ", " would ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dry_run_says_would() {
        assert_eq!(would("Revoked worker web-2."), "Would revoke worker web-2.");
        assert_eq!(would("2 workers will renew now."), "2 workers would renew now.");
        assert_eq!(would("The attacker may have changed it."), "The attacker may have changed it.");
    }

    #[test]
    fn subjects_are_named_once() {
        let effect =
            |text: &str| v1::Effect { text: text.into(), names: vec!["m2".into()], ..Default::default() };
        assert_eq!(sentence(&effect("Revoked manager m2.")), "Revoked manager m2.");
        assert_eq!(sentence(&effect("A manager is offline.")), "A manager is offline (m2).");
    }
}
