//! Compares the output that a page shows with real output, apart from what differs in each run.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use regex_lite::{Captures, Regex};

/// What a later command may repeat: hashes, serials and ids, whole or shortened; tokens; approval codes; exact times.
static VALUE: LazyLock<Regex> = LazyLock::new(|| {
    let kinds = [
        r"\d{4}-\d\d-\d\dT[\d:.]+(Z|\+00:00)",
        r"\b[0-9a-f]{4,}…[0-9a-f]{2,}\b",
        r"\b[0-9a-fA-F]{2}(:[0-9a-fA-F]{2}){3,}\b",
        r"\b[0-9a-f]{4}( [0-9a-f]{4}){3,}\b",
        r"whsec_\S+|[A-Za-z0-9+/]{43,}=+",
        r"[\w-]{32,}",
        r"\b[0-9a-fA-F]{8,}\b",
        r"\b[A-Z0-9]{4}-[A-Z0-9]{4}\b",
    ];
    Regex::new(&kinds.join("|")).unwrap()
});

/// Dates, times of day, durations, sizes, revisions, process ids and ports that the system has chosen.
static MEASURED: LazyLock<Regex> = LazyLock::new(|| {
    let kinds = [
        r"(\d{4}[-/]\d\d[-/]\d\d )?\d\d:\d\d(:\d\d([.,]\d+)?)?",
        r"\d{4}-\d\d-\d\d",
        r"\b(Mon|Tue|Wed|Thu|Fri|Sat|Sun), \d+ \w+ \d{4}",
        r"\b(Jan|Feb|Mar|Apr|May|Jun|Jul|Aug|Sep|Oct|Nov|Dec) +\d+ +[\d:]+( \d{4})?",
        r"\b(in )?\d[\d.,]* (µs|ms|s|min|h|d|days?|[kKMG]i?B|bytes|rows)( ago)?\b",
        r"\bnow\b|\(\d+s\)",
        r"\b(pid|process) \d+",
        r"\b(revision |epoch[= ])[\d.]+|Raft log: [^)]+",
        r":[3-6]\d{4}\b",
    ];
    Regex::new(&kinds.join("|")).unwrap()
});

/// Stands for a [`VALUE`] in masked text.
const MASK: &str = "\u{1}";

/// A line with its masks and single spaces, and its values in their order.
struct Line<'a> {
    text: String,
    values: Vec<&'a str>,
}

/// A busy machine can cause an election.
fn without_leader(line: &str) -> String {
    line.replace(", leader", "").replace("  leader  ", "  ")
}

fn masked(text: &str) -> Vec<Line<'_>> {
    let mask = |line| Line {
        text: MEASURED
            .replace_all(&VALUE.replace_all(&without_leader(line), MASK), "\u{2}")
            .split_whitespace()
            .collect::<Vec<_>>()
            .join(" "),
        values: VALUE.find_iter(line).map(|found| found.as_str()).collect(),
    };
    // The number of terminated connections depends on whether a revoked node can report before it stops.
    text.lines()
        .filter(|line| !line.trim().is_empty() && !line.contains(" they terminated "))
        .map(mask)
        .collect()
}

impl Line<'_> {
    /// Returns the values of `real` that correspond to those of this line, in which `…` stands for any text. Returns
    /// `None` if the lines differ.
    fn values_in<'b>(&self, real: &Line<'b>) -> Option<Vec<&'b str>> {
        if !self.text.contains('…') {
            return (self.text == real.text).then(|| real.values.clone());
        }
        let parts: Vec<String> = self.text.split('…').map(|part| regex_lite::escape(part.trim())).collect();
        let found = Regex::new(&format!("^({})$", parts.join(").*?("))).unwrap().captures(&real.text)?;
        let masks_before = |offset: usize| real.text[..offset].matches(MASK).count();
        let parts = found.iter().skip(1).flatten();
        Some(
            parts
                .flat_map(|part| real.values[masks_before(part.start())..masks_before(part.end())].to_vec())
                .collect(),
        )
    }
}

/// Returns whether a page leaves out a part of the output. Certus prints `…` too, at the end of a list or a hash.
pub(super) fn is_shortened(shown: &str) -> bool {
    masked(shown).iter().any(|line| line.text.replace(", …", "").replace("\u{1}…", "").contains('…'))
}

/// The real values of this run, by the values that the page shows.
#[derive(Default)]
pub(super) struct Values(BTreeMap<String, String>);

impl Values {
    /// Returns whether `real` is the output `shown`, in which a line `…` stands for any lines. If so, learns its values.
    /// The lines may have another order, because many tables are sorted by random ids.
    pub(super) fn compare(&mut self, shown: &str, real: &str) -> bool {
        let (gaps, shown): (Vec<_>, Vec<_>) = masked(shown).into_iter().partition(|line| line.text == "…");
        let (mut real, mut learned) = (masked(real), Vec::new());
        for line in &shown {
            let found = real.iter().enumerate().find_map(|(at, real)| Some((at, line.values_in(real)?)));
            let Some((at, values)) = found else { return false };
            real.remove(at);
            learned
                .extend(line.values.iter().zip(values).map(|(shown, real)| ((*shown).into(), real.into())));
        }
        if gaps.is_empty() && !real.is_empty() {
            return false;
        }
        self.0.extend(learned);
        true
    }

    /// Replaces the values that earlier output has shown by the real ones.
    pub(super) fn to_real(&self, text: &str) -> String {
        let real = |found: &Captures<'_>| self.0.get(&found[0]).map_or(&found[0], String::as_str).to_owned();
        VALUE.replace_all(text, real).into_owned()
    }

    /// Returns real output with the values that the page has so far, because later commands may repeat them.
    pub(super) fn keep_shown(&mut self, former: &str, real: &str) -> String {
        let mut unused: Vec<&str> = VALUE.find_iter(former).map(|found| found.as_str()).collect();
        unused.retain(|value| !self.0.contains_key(*value));
        let shown = |found: &Captures<'_>| {
            let real = &found[0];
            let known = self.0.iter().find(|(_, value)| *value == real).map(|(shown, _)| shown.clone());
            let alike = || {
                unused.iter().position(|value| value.len() == real.len()).map(|at| unused.remove(at).into())
            };
            let shown = known.or_else(alike).unwrap_or_else(|| real.to_owned());
            self.0.insert(shown.clone(), real.to_owned());
            shown
        };
        VALUE.replace_all(real, shown).into_owned()
    }
}

mod static_checks {
    use super::*;

    #[test]
    fn only_values_times_and_spacing_may_differ() {
        let cases = [
            ("serial 3f09c1a2b4d5, 14 s ago", "serial  00aa11bb22cc, 2 min ago\n", true),
            ("root 3f09…d5 until 2027-01-05 09:12", "root aa00…01 until 10:00", true),
            ("first\n…\nlast", "first\nsecond\nthird\nlast", true),
            ("", "", true),
            ("", "a warning", false),
            ("2 of 2 nodes", "1 of 2 nodes", false),
            ("Revoked web-1", "Revoked web-2", false),
            ("first\n…\nlast", "first\nsecond", false),
            ("a 1\nb 2", "b 2\na 1", true),
            ("a 1\nb 2", "a 2\nb 1", false),
            ("a\na", "a", false),
            ("from … to b", "from a to b", true),
            ("error CT-1105", "error CT-1108", false),
            ("port 7443", "port 7444", false),
        ];
        for (shown, real, fits) in cases {
            assert_eq!(Values::default().compare(shown, real), fits, "{shown:?} and {real:?}");
        }
    }

    #[test]
    fn a_command_gets_the_real_value_of_one_that_was_shown() {
        let mut values = Values::default();
        assert!(values.compare("…\nweb-2 3f09c1a2b4d5", "web-1 111111111111\nweb-2 222222222222"));
        assert_eq!(values.to_real("certus token revoke 3f09c1a2b4d5"), "certus token revoke 222222222222");
    }
}
