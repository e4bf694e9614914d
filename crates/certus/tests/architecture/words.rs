//! Words that are not terms of the field, in file names, type names and module docs.

use crate::source::Tree;

/// Words that may not come back, with what to write instead.
#[rustfmt::skip]
const HOME_MADE: &[(&[&str], &str)] = &[
    (&["truth", "truths"], "replicated state, or authoritative file"),
    (&["house"], "maintenance"),
    (&["rooms", "stairs"], "crates, layers or dependencies"),
    (&["wallet"], "credential store"),
    (&["struck", "strike", "strikes"], "distrusted, distrust"),
    (&["whoever", "somebody"], "the client, peer, operator or caller"),
];

/// Words that are only wrong as a name: in a sentence they have their usual meaning.
#[rustfmt::skip]
const HOME_MADE_NAMES: &[(&[&str], &str)] = &[
    (&["room", "floor"], "crate or layer"),
    (&["told", "heard"], "reported, or last contact"),
    (&["letter", "news", "wake"], "event"),
    (&["seat", "seats"], "slot or connection limit"),
    (&["doom", "fate"], "the result or the pending fault"),
    (&["helper", "helpers", "utils"], "a name for what the code does"),
];

/// Places with a home-made word.
pub(crate) fn home_made(tree: &Tree) -> Vec<String> {
    let mut violations = Vec::new();
    for file in tree.rust() {
        let path = &file.path;
        for (word, instead) in in_name(path.split(['/', '_', '.'])) {
            violations.push(format!("{path}: `{word}` in the file name; write {instead}"));
        }
        for (number, line) in file.code.lines().enumerate() {
            let number = number + 1;
            for name in type_names(line) {
                for (word, instead) in in_name(camel_case_words(name).iter().map(String::as_str)) {
                    violations.push(format!("{path}:{number}: `{word}` in `{name}`; write {instead}"));
                }
            }
        }
        let module_doc = file.text.lines().enumerate().take_while(|(_, line)| line.starts_with("//!"));
        for (number, line) in module_doc {
            // Code in a sentence keeps its name.
            let text = line.split('`').step_by(2).collect::<Vec<_>>().join(" ").to_lowercase();
            for (word, instead) in find(HOME_MADE, text.split(|c: char| !c.is_alphanumeric())) {
                violations.push(format!("{path}:{}: `{word}`; write {instead}", number + 1));
            }
        }
    }
    violations
}

fn in_name<'a>(words: impl Iterator<Item = &'a str> + Clone) -> Vec<(&'a str, &'static str)> {
    let mut found = find(HOME_MADE, words.clone());
    found.extend(find(HOME_MADE_NAMES, words));
    found
}

fn find<'a>(
    table: &[(&[&str], &'static str)],
    words: impl Iterator<Item = &'a str>,
) -> Vec<(&'a str, &'static str)> {
    let instead =
        |word: &str| table.iter().find(|(banned, _)| banned.contains(&word)).map(|(_, instead)| *instead);
    words.filter_map(|word| Some((word, instead(word)?))).collect()
}

/// The names of types that a line declares.
fn type_names(line: &str) -> Vec<&str> {
    let mut names = Vec::new();
    let mut words = line.split(|c: char| !c.is_alphanumeric() && c != '_').filter(|word| !word.is_empty());
    while let Some(word) = words.next() {
        if ["struct", "enum", "trait", "type"].contains(&word) {
            names.extend(words.next());
        }
    }
    names
}

/// `OldTruth` is `old` and `truth`.
fn camel_case_words(name: &str) -> Vec<String> {
    let mut words: Vec<String> = Vec::new();
    for c in name.chars() {
        match words.last_mut() {
            Some(word) if !c.is_uppercase() => word.push(c),
            _ => words.push(c.to_lowercase().collect()),
        }
    }
    words
}

#[test]
fn home_made_words_are_reported() {
    let found = home_made(&Tree::of([
        ("crates/x/src/wallet.rs", "//! Keeps the Truth, see `house`.\n\npub(crate) struct StruckIssuer;"),
        ("crates/x/src/told.rs", "//! What peers are told.\n\nenum Untold { Truth }"),
    ]));
    let expected = [
        "crates/x/src/wallet.rs: `wallet` in the file name; write credential store",
        "crates/x/src/wallet.rs:3: `struck` in `StruckIssuer`; write distrusted, distrust",
        "crates/x/src/wallet.rs:1: `truth`; write replicated state, or authoritative file",
        "crates/x/src/told.rs: `told` in the file name; write reported, or last contact",
    ];
    assert_eq!(found, expected);
}
