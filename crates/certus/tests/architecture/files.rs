//! Rules for whole files: the module doc, the length, and local paths.

use std::collections::BTreeMap;

use crate::source::{File, Tree, item_end, line_of};

/// A longer file usually has a second topic, which belongs in its own file.
const FILE_LINES_MAX: usize = 600;
/// A larger crate has several jobs, and holds up the build of all crates above it.
const CRATE_LINES_MAX: usize = 25_000;
/// Longer files are noted.
const FILE_LINES_NOTED: usize = 500;
/// Longer functions are noted.
const FUNCTION_LINES_NOTED: usize = 100;

/// Rust files that do not start with `//!`.
pub(crate) fn without_module_doc(tree: &Tree) -> Vec<String> {
    let undocumented = tree.rust().filter(|f| !f.text.starts_with("//! "));
    undocumented.map(|f| format!("{}:1: no `//!`; say in one line what the file is for", f.path)).collect()
}

/// Rust files longer than the limit.
pub(crate) fn too_long(tree: &Tree) -> Vec<String> {
    let length = |f: &File| f.text.lines().count();
    tree.rust()
        .filter(|f| length(f) > FILE_LINES_MAX)
        .map(|f| {
            let lines = length(f);
            format!(
                "{}: {lines} lines, at most {FILE_LINES_MAX}; move the second topic to its own file",
                f.path
            )
        })
        .collect()
}

/// Crates with more lines outside tests than the limit.
pub(crate) fn large_crates(tree: &Tree) -> Vec<String> {
    let mut lines = BTreeMap::<&str, usize>::new();
    for (name, file) in tree.rust().filter_map(|file| Some((file.crate_name()?, file))) {
        *lines.entry(name).or_default() += file.shipped_lines().count();
    }
    let large = lines.into_iter().filter(|(_, lines)| *lines > CRATE_LINES_MAX);
    large
        .map(|(name, lines)| {
            format!("crates/{name}: {lines} lines, at most {CRATE_LINES_MAX}; give one of its jobs a crate")
        })
        .collect()
}

/// Long files and functions within the limit.
pub(crate) fn worth_splitting(tree: &Tree) -> Vec<String> {
    let mut notes = Vec::new();
    for file in tree.rust() {
        let lines = file.text.lines().count();
        if lines > FILE_LINES_NOTED {
            notes.push(format!("{}: {lines} lines", file.path));
        }
        for (at, _) in file.code.match_indices("fn ") {
            let first = line_of(&file.code, at);
            let lines = line_of(&file.code, item_end(&file.code, at)) - first + 1;
            if lines > FUNCTION_LINES_NOTED {
                notes.push(format!("{}:{}: a function of {lines} lines", file.path, first + 1));
            }
        }
    }
    notes
}

/// Files that contain a directory of the development machine.
pub(crate) fn with_local_paths(tree: &Tree) -> Vec<String> {
    // In two parts, so that this file does not contain them.
    let directories = [concat!("/wo", "rk/"), concat!("sha", "red/")];
    let mut violations = Vec::new();
    for file in &tree.files {
        for (number, line) in file.text.lines().enumerate() {
            for directory in directories.iter().filter(|directory| line.contains(**directory)) {
                let at = number + 1;
                violations.push(format!("{}:{at}: contains `{directory}`; remove the local path", file.path));
            }
        }
    }
    violations
}

/// Rust files that the pages on the code name, and that do not exist. A page may name the end of a path.
pub(crate) fn named_but_missing(tree: &Tree) -> Vec<String> {
    let is_page = |file: &&File| {
        let is_about_code = !file.path.contains('/') || file.path.starts_with("docs/internals/");
        is_about_code && file.path.ends_with(".md")
    };
    let exists =
        |name: &str| tree.files.iter().any(|file| format!("/{}", file.path).ends_with(&format!("/{name}")));
    let mut violations = Vec::new();
    for page in tree.files.iter().filter(is_page) {
        for (number, line) in page.text.lines().enumerate() {
            let names = line.split('`').skip(1).step_by(2);
            let paths = names.filter(|name| name.ends_with(".rs") && !name.contains([' ', '*']));
            for name in paths.filter(|name| !exists(name)) {
                violations.push(format!("{}:{}: `{name}` does not exist", page.path, number + 1));
            }
        }
    }
    violations
}
