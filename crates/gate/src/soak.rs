//! Counts the failures of each test in the rounds of a soak.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use crate::failure::Failure;

/// Returns the report: each test with its rate, its first message and its command. The worst is first.
pub(crate) fn report(rounds: &[Vec<Failure>]) -> String {
    let mut tests = BTreeMap::<(&str, String), (usize, &Failure)>::new();
    for failure in rounds.iter().flatten() {
        tests.entry((&failure.program, failure.name())).or_insert((0, failure)).0 += 1;
    }
    let mut tests: Vec<(usize, &Failure)> = tests.into_values().collect();
    tests.sort_by_key(|(count, _)| Reverse(*count));
    let total = rounds.len();
    let row = |(count, failure): &(usize, &Failure)| {
        let command = failure.command().join(" ");
        format!("FAILED {count} of {total} {}: {}\n    {command}\n", failure.name(), failure.message)
    };
    let passed = rounds.iter().filter(|failures| failures.is_empty()).count();
    tests.iter().map(row).chain([format!("{passed} of {total} rounds had no failure\n")]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_test_has_its_rate_and_its_first_message() {
        let failure = |test, message| Failure::of_test("-p a --lib", test, &[message]);
        let rounds = [vec![failure("a", "x"), failure("b", "first")], vec![], vec![failure("b", "second")]];
        let expected = "FAILED 2 of 3 b: first
    cargo test --workspace --lib -- --exact b
FAILED 1 of 3 a: x
    cargo test --workspace --lib -- --exact a
1 of 3 rounds had no failure
";
        assert_eq!(report(&rounds), expected);
    }
}
