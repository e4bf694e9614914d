//! Refuses the nested name constraints that Java intersects wrongly.
//!
//! Java goes through the upper CA's permitted subtrees in order. It replaces one by only the first narrower subtree of the lower
//! CA. It fails at one without a counterpart, unless another that has one is still in the list.

use super::refusal;
use crate::base::diagnostic::Diagnostic;
use crate::x509::cert::Certificate;
use crate::x509::name_constraints::{NameConstraints, Subtree};

/// Checks the CAs that chains contain, lowest first. Java ignores the constraints of a root.
pub(super) fn check(presented: &[Certificate]) -> Result<(), Diagnostic> {
    let mut permitted = Vec::new();
    for ca in presented.iter().rev() {
        let lower = NameConstraints::of(ca).map(|own| own.permitted).unwrap_or_default();
        permitted = intersect(&widest(&permitted), &widest(&lower)).ok_or_else(|| {
            refusal(format!("Java cannot combine the name constraints of {} with those above", ca.subject))
                .fact("above", Vec::from_iter(permitted.iter().map(Subtree::to_string)).join(", "))
                .hint("ask for permitted names that are exact copies of some of those above, or for none")
        })?;
    }
    Ok(())
}

/// Returns the intersection; `None` if Java fails or loses a subtree.
fn intersect(upper: &[Subtree], lower: &[Subtree]) -> Option<Vec<Subtree>> {
    let (mut kept, mut narrowed) = (upper.to_vec(), Vec::new());
    let is_same_kind = |one: &Subtree, other: &Subtree| one.covers(other).is_some();
    for entry in upper {
        if lower.iter().all(|one| !is_same_kind(one, entry)) || lower.iter().any(|one| covers(one, entry)) {
            continue;
        }
        let overlaps = |own: &Subtree| lower.iter().any(|one| covers(one, own) || covers(own, one));
        match Vec::from_iter(lower.iter().filter(|one| covers(entry, one)))[..] {
            [one] => narrowed.push(one.clone()),
            [] if kept.iter().any(|own| is_same_kind(own, entry) && overlaps(own)) => {}
            _ => return None,
        }
        kept.retain(|own| own != entry);
    }
    let of_new_kinds = lower.iter().filter(|one| upper.iter().all(|entry| !is_same_kind(entry, one)));
    Some(kept.into_iter().chain(narrowed).chain(of_new_kinds.cloned()).collect())
}

/// Drops the subtrees that another one covers.
fn widest(all: &[Subtree]) -> Vec<Subtree> {
    let mut left: Vec<Subtree> = Vec::new();
    for entry in all {
        if !left.iter().any(|one| covers(one, entry)) {
            left.retain(|one| !covers(entry, one));
            left.push(entry.clone());
        }
    }
    left
}

fn covers(wider: &Subtree, other: &Subtree) -> bool {
    wider.covers(other) == Some(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_verdicts_are_those_of_java_17() {
        let parse =
            |text: &str| widest(&Vec::from_iter(text.split_whitespace().map(|one| one.parse().unwrap())));
        for (upper, lower, works) in [
            ("", "a.test b.test", true),
            ("a.test", "x.a.test 10.0.0.0/8", true),
            ("a.test", "x.a.test y.a.test", false),
            ("a.test b.test", "x.a.test", false),
            ("b.test a.test", "x.a.test", true),
            ("a.test b.test", "x.a.test y.b.test", true),
            ("a.test b.test", "a.test", true),
            ("a.test .a.test", "x.a.test", true),
            ("x.a.test y.a.test", "a.test", true),
            ("127.0.0.0/8 10.0.0.0/8", "127.0.0.0/16", false),
        ] {
            assert_eq!(intersect(&parse(upper), &parse(lower)).is_some(), works, "{upper} above {lower}");
        }
    }
}
