//! Suggestions for misspelt words.

use strsim::osa_distance;

/// Returns the known word that `given` misspells, if one is close enough.
pub fn nearest<'a>(given: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let close = known.into_iter().filter(|word| is_misspelt(given, word));
    close.min_by_key(|word| (osa_distance(given, word), *word))
}

/// Returns true if `given` is `word` with one or two typing errors. A common prefix is not enough, because a
/// wrong suggestion can do harm.
pub fn is_misspelt(given: &str, word: &str) -> bool {
    /// Longer than all known words. The edit distance is quadratic in the length.
    const CHARS_MAX: usize = 40;
    let given = given.trim_start_matches('-');
    let word = word.trim_start_matches('-');
    let errors_max = match given.chars().count().max(word.chars().count()) {
        0..=4 => 1,
        CHARS_MAX.. => return false,
        _ if IRREVERSIBLE.contains(&word) => 1,
        _ => 2,
    };
    osa_distance(given, word) <= errors_max
}

/// Destructive commands and options. They are suggested only at an edit distance of one.
const IRREVERSIBLE: [&str; 9] =
    ["revoke", "remove", "recover", "restore", "leave", "force", "yes", "emergency", "compromised"];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn typing_errors_are_recognised_and_other_words_are_not() {
        for (given, word) in [
            ("--expirin", "--expiring"),
            ("lsit", "list"),
            ("statsu", "status"),
            ("isue", "issue"),
            ("revoek", "revoke"),
            ("--forc", "--force"),
            ("adres", "address"),
        ] {
            assert!(is_misspelt(given, word), "{given} {word}");
        }
        for (given, word) in [
            ("renew", "revoke"),
            ("remove", "revoke"),
            ("--from-ca", "--force"),
            ("rotate", "root"),
            ("init-container", "init"),
            ("--for", "--yes"),
            ("max", "min"),
        ] {
            assert!(!is_misspelt(given, word), "{given} {word}");
        }
    }

    #[test]
    fn the_nearest_word_is_suggested() {
        let keys = ["transport", "address", "forward", "allow"];
        assert_eq!(nearest("tranport", keys), Some("transport"));
        assert_eq!(nearest("adress", keys), Some("address"));
        assert_eq!(nearest("certificate", keys), None);
        assert_eq!(nearest(&"allow".repeat(1 << 20), keys), None);
    }
}
