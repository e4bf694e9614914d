//! Plans and suggestions for tables of rules and callers. Each caller shows a bearer token for its name.

use std::collections::{BTreeMap, BTreeSet};

use certus_pki::{AccessRule, AccessRules, Allow, UnixTime};
use certus_wire::traffic::condition_to_wire;
use certus_wire::v1;

use super::callers::Known;
use super::plan::Traffic;

const NOW: i64 = 100;

/// `a b*@5` are two rules of `db`, and the second one ends at the time 5.
fn rules(text: &str) -> AccessRules {
    let rule = |word: &str| {
        let (from, until) = word.split_once('@').unwrap_or((word, ""));
        let until = until.parse().ok().map(UnixTime::from_secs);
        ("db".parse().unwrap(), AccessRule { from: Allow::Bearer(from.to_owned()), until })
    };
    text.split_whitespace().map(rule).collect()
}

/// Runs `check` with a listener of `db` that enforces these rules. `a` is connected, `b` was, `c` is refused, and `x` is unknown.
fn with_traffic<T>(enforced: &str, follows_rules: bool, check: impl FnOnce(&Traffic<'_>) -> T) -> T {
    let caller = |(name, live, last_at, refused): (&str, u64, i64, bool)| v1::CallerUse {
        name: name.into(),
        live,
        last_at,
        refused,
        recent: 0,
    };
    let now = UnixTime::from_secs(NOW);
    let listener = v1::ListenerUse {
        service: "db".into(),
        name: "sql".into(),
        follows_rules,
        allow: Some(condition_to_wire(&rules(enforced).allow(&"db".parse().unwrap(), now))),
        nodes: vec!["spiffe://prod/worker/db-1".into()],
        callers: [
            ("jwt:a", 2, 90, false),
            ("jwt:b", 0, 50, false),
            ("jwt:c", 0, 10, true),
            ("x", 1, 90, false),
        ]
        .map(caller)
        .into(),
        ..Default::default()
    };
    let known =
        BTreeMap::from(["a", "b", "c"].map(|name| (format!("jwt:{name}"), Known::Bearer(name.into()))));
    check(&Traffic { cluster: &"prod".parse().unwrap(), listeners: &[listener], known: &known, now })
}

#[test]
fn a_rule_names_the_callers_that_would_notice() {
    for (before, after, follows_rules, expected) in [
        ("a b", "b", true, "-[jwt:a] x"),
        ("a b", "a", true, "-[jwt:b] x"),
        ("*", "a", true, "-[jwt:b] x, +[]"),
        ("a", "a*", true, "-[] x, +[]"),
        ("a", "a@100", true, "-[jwt:a] x, +[]"),
        ("a c@20", "a", true, "-[]"),
        ("a", "a c", true, "+[jwt:c]"),
        ("b", "", true, "-[jwt:b] jwt:a x"),
        ("a b", "c", false, "-[], -[], +[]"),
    ] {
        let (changes, wanted) = (rules(before).changes_to(&rules(after)), rules(after));
        let line = |one: &v1::PlannedRule| {
            let callers = Vec::from_iter(one.callers.iter().map(|caller| caller.name.as_str())).join(" ");
            format!("{}[{callers}] {}", if one.added { '+' } else { '-' }, one.unknown.join(" "))
                .trim_end()
                .to_owned()
        };
        let planned = with_traffic(before, follows_rules, |traffic| traffic.effects(&changes, &wanted));
        assert_eq!(Vec::from_iter(planned.iter().map(line)).join(", "), expected, "{before} to {after}");
    }
}

#[test]
fn a_plan_says_where_a_rule_has_no_effect() {
    let typo = AccessRule { from: "service:paymnts".parse().unwrap(), until: Some(UnixTime::from_secs(NOW)) };
    let changes = AccessRules::default().changes_to(&[("db".parse().unwrap(), typo)].into_iter().collect());
    let services = BTreeSet::from(["db", "payments"].map(|name| name.parse().unwrap()));
    let notes =
        with_traffic("", false, |traffic| traffic.notes(&changes, &AccessRules::default(), &services));
    let expected =
        ["`sql` of db-1 has its own `allow`", "has ended", "service:paymnts; did you mean service:payments?"];
    assert!(
        notes.len() == 3 && notes.iter().zip(expected).all(|(note, part)| note.contains(part)),
        "{notes:?}"
    );
}

#[test]
fn a_plan_names_a_rule_that_does_more_or_less_than_it_seems_to() {
    let rule =
        |from: Allow| AccessRules::from_iter([("db".parse().unwrap(), AccessRule { from, until: None })]);
    for (wanted, expected) in [
        (rule(Allow::Not(Box::new(Allow::Bearer("a".into())))), "admits all others"),
        (rule("spiffe://prd/worker/a".parse().unwrap()), "names the cluster prd"),
        (rules("a a@200"), "ends nothing"),
    ] {
        let (changes, services) =
            (AccessRules::default().changes_to(&wanted), BTreeSet::from(["db".parse().unwrap()]));
        let notes = with_traffic("", true, |traffic| traffic.notes(&changes, &wanted, &services));
        assert!(matches!(&notes[..], [note] if note.contains(expected)), "{notes:?}");
    }
}

#[test]
fn after_a_restore_the_file_is_compared_with_the_replicas() {
    assert_eq!(
        with_traffic("a c", true, |traffic| traffic.lost_in_restore(&rules("a b"))),
        [
            "the file admits jwt:b at service:db, which its replicas refuse now",
            "the file refuses jwt:c at service:db, which its replicas admit now"
        ]
    );
}

#[test]
fn only_callers_that_still_get_in_are_suggested() {
    for (enforced, existing, expected) in
        [("a b", "", "a b"), ("a", "", "a"), ("a b", "a*", "b"), ("a b", "a@5", "a b")]
    {
        let mut notes = Vec::new();
        let suggested =
            with_traffic(enforced, false, |traffic| traffic.suggest(&rules(existing), &mut notes));
        assert_eq!(suggested, rules(expected), "{enforced}, {existing}");
        assert!(matches!(&notes[..], [note] if note.contains("x -> service:db")), "{notes:?}");
    }
}
