//! The state machine: the direction between its core and its subjects, and no circles between its files.
//!
//! A folder re-exports all names of its files, so an import is traced to the file that defines the name.

use std::collections::{BTreeMap, BTreeSet};

use crate::modules::{CIRCLE_MAX, Imports, Module, Modules, import_paths, modules_by_crate, reachable};
use crate::source::Tree;

/// The modules of the crate `subjects` that know no subject.
const STORAGE: [&str; 4] = ["store", "format", "tables", "limits"];
/// Those that know only the subjects' records, because events, refusals and replies contain them.
const CORE: [&str; 3] = ["cluster", "audit", "decision"];
/// The files of a subject that define its records. All settings are defined in one file, so that a new one is cheap.
const RECORD_FILES: [&str; 2] = ["records", "patch"];
/// The folders of the crate `ca`, each with those that may import it. No subject can: it is in a lower crate.
const IMPORTED_BY: [(&str, &[&str]); 3] =
    [("incidents", &["restore", "decide"]), ("restore", &["decide"]), ("decide", &["views"])];

/// Imports against the direction of ARCHITECTURE.md.
pub(crate) fn against_direction(tree: &Tree) -> Vec<String> {
    let mut violations = Vec::new();
    for (name, imports) in imports_by_crate(tree) {
        for (from, to) in imports.iter().flat_map(|(from, all)| all.iter().map(move |to| (from, to))) {
            if from[0] != to[0] && !is_allowed(name, &from[0], to) {
                let (from, to) = (from.join("/"), to.join("/"));
                violations.push(format!(
                    "crates/{name}/src/{from}.rs: imports {to}, which is above it; move the code up"
                ));
            }
        }
    }
    violations
}

fn is_allowed(crate_name: &str, from: &str, to: &Module) -> bool {
    let folder = to[0].as_str();
    match crate_name {
        "ca" => IMPORTED_BY.iter().all(|(imported, by)| *imported != folder || by.contains(&from)),
        _ if STORAGE.contains(&folder) => true,
        _ if STORAGE.contains(&from) => false,
        _ => {
            !CORE.contains(&from)
                || CORE.contains(&folder)
                || to.last().is_some_and(|file| RECORD_FILES.iter().any(|name| file.ends_with(name)))
        }
    }
}

/// Circles of more than [`CIRCLE_MAX`] files, also across folders.
pub(crate) fn file_circles(tree: &Tree) -> Vec<String> {
    let mut violations = BTreeSet::new();
    for (name, imports) in imports_by_crate(tree) {
        let reached = BTreeMap::from_iter(imports.keys().map(|file| (file, reachable(&imports, file))));
        for (file, others) in &reached {
            let circle = others.iter().filter(|other| reached[**other].contains(file));
            let circle = Vec::from_iter(circle.map(|other| other.join("/")));
            if circle.len() > CIRCLE_MAX {
                let files = circle.join(", ");
                violations.insert(format!("crates/{name}: {files} import each other; move what they share into a file that imports none of them"));
            }
        }
    }
    Vec::from_iter(violations)
}

fn imports_by_crate(tree: &Tree) -> Vec<(&str, Imports)> {
    let crates = modules_by_crate(tree).into_iter().filter(|(name, _)| ["subjects", "ca"].contains(name));
    crates.map(|(name, modules)| (name, imports_between_files(&modules))).collect()
}

/// Imports between a file and its own submodules do not count.
fn imports_between_files(modules: &Modules<'_>) -> Imports {
    let mut definitions = BTreeMap::new();
    for (module, file) in modules.iter().filter(|(module, _)| !module.is_empty()) {
        for name in file.shipped_lines().filter_map(|(_, line)| defined_name(line)) {
            definitions.insert((module[..1].to_vec(), name), module);
            definitions.insert((module.clone(), name), module);
        }
    }
    let mut imports = Imports::new();
    for (module, file) in modules.iter().filter(|(module, _)| !module.is_empty()) {
        let used = import_paths(file);
        let words = file
            .shipped_lines()
            .flat_map(|(_, line)| line.split(|c: char| !(c.is_alphanumeric() || matches!(c, '_' | ':'))));
        let inline = words
            .filter(|word| word.contains("::"))
            .map(|word| Vec::from_iter(word.split("::").map(str::to_owned)));
        let targets = inline.chain(used.iter().cloned()).filter_map(|path| {
            let path = absolute(module, &path, &used)?;
            (1..path.len()).find_map(|end| {
                definitions.get(&(path[..end].to_vec(), path[end].as_str())).copied().cloned()
            })
        });
        let others = targets.filter(|target| !target.starts_with(module) && !module.starts_with(target));
        imports.insert(module.clone(), others.collect());
    }
    imports
}

/// Returns the path from the crate's root; `None` in another crate. `used` are the imports of the file.
fn absolute(module: &[String], path: &[String], used: &[Vec<String>]) -> Option<Vec<String>> {
    let (first, rest) = path.split_first()?;
    match first.as_str() {
        "crate" => Some(rest.to_vec()),
        "super" if rest.first().is_some_and(|next| next == "super") => {
            absolute(module.split_last()?.1, rest, used)
        }
        "super" => Some([module.split_last()?.1, rest].concat()),
        _ => {
            let mut imported =
                used.iter().map(|path| path.strip_suffix(&["self".to_owned()]).unwrap_or(path));
            absolute(module, &[imported.find(|path| path.last() == Some(first))?, rest].concat(), &[])
        }
    }
}

/// Returns the name that a line defines for other files: an item with a visibility, or a row.
fn defined_name(line: &str) -> Option<&str> {
    let is_name = |c: char| c.is_alphanumeric() || c == '_';
    if let Some((name, _)) = line.strip_prefix("    ").and_then(|row| row.split_once(['[', ':'])) {
        return name.chars().all(|c| c.is_ascii_uppercase() || c == '_').then_some(name);
    }
    let mut words = line.strip_prefix("pub")?.split_once(' ')?.1.split(' ');
    let kind = words.next().filter(|kind| !["use", "mod"].contains(kind))?;
    words.find(|word| kind != "const" || *word != "fn")?.split(|c| !is_name(c)).next()
}

#[test]
fn the_core_may_import_the_records_of_a_subject_and_nothing_else() {
    let tree = |store: &str, audit: &str| {
        Tree::of([
            ("crates/subjects/src/store.rs", store),
            ("crates/subjects/src/audit/event.rs", audit),
            ("crates/subjects/src/tokens/records.rs", "pub struct Terms;"),
            ("crates/subjects/src/tokens/close.rs", "pub(crate) fn close() {}"),
            ("crates/subjects/src/tokens/rows.rs", "rows! {\n    TERMS[TokenId]: Terms = 1;\n}"),
        ])
    };
    assert_eq!(against_direction(&tree("", "use crate::tokens::Terms;")), [""; 0]);
    for (store, audit, expected) in [
        ("use crate::tokens::Terms;", "", "store.rs: imports tokens/records,"),
        ("", "use crate::tokens::{Terms, TERMS};", "audit/event.rs: imports tokens/rows,"),
        (
            "",
            "use crate::tokens::{self, Terms};\nfn f() { tokens::close() }",
            "audit/event.rs: imports tokens/close,",
        ),
    ] {
        let found = against_direction(&tree(store, audit));
        assert!(found.len() == 1 && found[0].contains(expected), "{found:?}");
    }
}

#[test]
fn an_incident_may_not_call_a_restore() {
    let tree = Tree::of([
        ("crates/ca/src/incidents/managers.rs", "pub(crate) fn report() { crate::restore::begin() }"),
        ("crates/ca/src/restore/generation.rs", "use crate::incidents::report;\npub(crate) fn begin() {}"),
    ]);
    let found = against_direction(&tree);
    assert!(
        found.len() == 1 && found[0].contains("incidents/managers.rs: imports restore/generation,"),
        "{found:?}"
    );
}

#[test]
fn a_circle_of_three_files_in_two_subjects_is_reported() {
    let tree = |last: &str| {
        Tree::of([
            ("crates/subjects/src/nodes/read.rs", "use super::revoke;\npub fn node() {}"),
            (
                "crates/subjects/src/nodes/revoke.rs",
                "use crate::tokens;\npub(super) fn revoke() { tokens::close() }",
            ),
            ("crates/subjects/src/tokens/close.rs", last),
        ])
    };
    assert_eq!(file_circles(&tree("use crate::nodes::revoke;\npub fn close() {}")), [""; 0]);
    let found = file_circles(&tree("use crate::nodes::node;\npub fn close() {}"));
    assert!(
        found.len() == 1 && found[0].contains("nodes/read, nodes/revoke, tokens/close import"),
        "{found:?}"
    );
}
