//! The shape of each crate: no import circles, and few modules side by side.
//!
//! Siblings are compared, each with all its submodules. Two files may import each other. A folder may be in no
//! circle, and neither may three files, because none of them can then be read or changed alone. Imports between
//! a module and its own submodules do not count: together they are one module in several files.
//!
//! The folders of the crate `subjects` use each other's records, so `subjects.rs` checks their files instead.

use std::collections::{BTreeMap, BTreeSet};

use crate::source::{File, Tree, line_of};

/// The most files in a circle.
pub(crate) const CIRCLE_MAX: usize = 2;
/// The most modules side by side: about as many as a reader takes in at once.
const SIBLINGS_MAX: usize = 22;

/// A module as its path below the crate: `["proxy", "relay"]`. The crate's root is empty.
pub(crate) type Module = Vec<String>;
pub(crate) type Modules<'a> = BTreeMap<Module, &'a File>;

/// Circles that contain a folder or more than [`CIRCLE_MAX`] files.
pub(crate) fn import_circles(tree: &Tree) -> Vec<String> {
    circles(tree).iter().map(Circle::message).collect()
}

/// Modules with more than [`SIBLINGS_MAX`] submodules.
pub(crate) fn too_wide(tree: &Tree) -> Vec<String> {
    let mut violations = Vec::new();
    for (crate_name, modules) in modules_by_crate(tree) {
        for (parent, file) in &modules {
            let count = children(parent, &modules).count();
            if count > SIBLINGS_MAX {
                violations.push(format!(
                    "{}: {count} modules side by side in {crate_name}, at most {SIBLINGS_MAX}; group them in folders",
                    file.path
                ));
            }
        }
    }
    violations
}

fn children<'a>(parent: &'a Module, modules: &'a Modules<'_>) -> impl Iterator<Item = &'a Module> {
    modules.keys().filter(|module| module.len() == parent.len() + 1 && module.starts_with(parent))
}

struct Circle {
    crate_name: String,
    modules: BTreeSet<Module>,
    /// A path through some of them, with the same module at both ends.
    path: Vec<Module>,
}

impl Circle {
    fn message(&self) -> String {
        let names = |modules: &mut dyn Iterator<Item = &Module>, separator: &str| {
            modules.map(|module| module.join("/")).collect::<Vec<_>>().join(separator)
        };
        format!(
            "crates/{}: {} modules import each other in a circle ({}), for example {}; move what they share \
             into a module that imports none of them",
            self.crate_name,
            self.modules.len(),
            names(&mut self.modules.iter(), ", "),
            names(&mut self.path.iter(), " -> "),
        )
    }
}

pub(crate) type Imports = BTreeMap<Module, BTreeSet<Module>>;

fn circles(tree: &Tree) -> Vec<Circle> {
    let mut found = Vec::new();
    for (crate_name, files) in modules_by_crate(tree).into_iter().filter(|(name, _)| *name != "subjects") {
        let imports = imports_between_siblings(&files);
        let reached: BTreeMap<&Module, BTreeSet<&Module>> =
            imports.keys().map(|module| (module, reachable(&imports, module))).collect();
        let mut left: BTreeSet<&Module> = imports.keys().collect();
        while let Some(module) = left.pop_first() {
            let is_mutual = |other: &&&Module| reached[**other].contains(module);
            let modules: BTreeSet<Module> =
                reached[module].iter().filter(is_mutual).map(|other| Module::clone(other)).collect();
            left.retain(|other| !modules.contains(*other));
            let has_folder = modules.iter().any(|module| children(module, &files).next().is_some());
            if modules.len() > CIRCLE_MAX || has_folder {
                let path = shortest_circle(&imports, module);
                found.push(Circle { crate_name: crate_name.to_owned(), modules, path });
            }
        }
    }
    found
}

/// What `module` imports, directly or through others.
pub(crate) fn reachable<'a>(imports: &'a Imports, module: &'a Module) -> BTreeSet<&'a Module> {
    let (mut reached, mut next) = (BTreeSet::new(), vec![module]);
    while let Some(module) = next.pop() {
        for imported in imports.get(module).into_iter().flatten() {
            if reached.insert(imported) {
                next.push(imported);
            }
        }
    }
    reached
}

fn shortest_circle(imports: &Imports, module: &Module) -> Vec<Module> {
    let mut paths = std::collections::VecDeque::from([vec![module.clone()]]);
    let mut seen = BTreeSet::new();
    while let Some(path) = paths.pop_front() {
        for imported in path.last().and_then(|last| imports.get(last)).into_iter().flatten() {
            let longer = [&path[..], std::slice::from_ref(imported)].concat();
            if imported == module {
                return longer;
            }
            if seen.insert(imported) {
                paths.push_back(longer);
            }
        }
    }
    Vec::new()
}

/// The modules of each crate, without its tests.
pub(crate) fn modules_by_crate(tree: &Tree) -> BTreeMap<&str, Modules<'_>> {
    let mut crates: BTreeMap<&str, Modules<'_>> = BTreeMap::new();
    for file in tree.rust() {
        if let (Some(crate_name), Some(module)) = (file.crate_name(), module_of(&file.path))
            && !module.iter().any(|name| name.ends_with("tests"))
        {
            crates.entry(crate_name).or_default().insert(module, file);
        }
    }
    crates
}

/// Counts each import at the level where the paths of the two modules part.
fn imports_between_siblings(modules: &Modules<'_>) -> Imports {
    let paths: Paths = modules.iter().map(|(module, file)| (module, import_paths(file))).collect();
    let mut imports: Imports = modules.keys().map(|module| (module.clone(), BTreeSet::new())).collect();
    for (module, used) in &paths {
        let inline = inline_paths(modules[*module]);
        for target in used.iter().chain(&inline).filter_map(|path| defining_module(module, path, &paths)) {
            let shared = module.iter().zip(&target).take_while(|(a, b)| a == b).count();
            if shared < module.len() && shared < target.len() {
                imports.entry(module[..=shared].to_vec()).or_default().insert(target[..=shared].to_vec());
            }
        }
    }
    imports
}

/// `crates/node/src/proxy/relay.rs` is the module `proxy/relay`.
fn module_of(path: &str) -> Option<Module> {
    let (_, path) = path.split_once("/src/")?;
    let path = path.strip_suffix(".rs")?;
    let path = path.strip_suffix("/mod").unwrap_or(path);
    if path == "lib" || path == "main" {
        return Some(Module::new());
    }
    Some(path.split('/').map(str::to_owned).collect())
}

/// The paths that each module imports.
type Paths<'a> = BTreeMap<&'a Module, Vec<Vec<String>>>;

/// The module that defines what `from` imports as `path`, behind all re-exports. None in another crate.
fn defining_module(from: &Module, path: &[String], paths: &Paths<'_>) -> Option<Module> {
    let mut module = from.clone();
    for (position, name) in path.iter().enumerate() {
        let child = [&module[..], std::slice::from_ref(name)].concat();
        match name.as_str() {
            "crate" => module.clear(),
            "super" => drop(module.pop()),
            "self" => {}
            _ if paths.contains_key(&child) => module = child,
            _ if position == 0 => return None,
            _ => {
                let is_reexport = |other: &&Vec<String>| other.last() == Some(name) && module != *from;
                return match paths.get(&module)?.iter().find(is_reexport) {
                    Some(reexport) => defining_module(&module, reexport, paths),
                    None => Some(module),
                };
            }
        }
    }
    Some(module)
}

/// The paths of all `use` items outside tests, with groups expanded.
pub(crate) fn import_paths(file: &File) -> Vec<Vec<String>> {
    let shipped: BTreeSet<usize> = file.shipped_lines().map(|(number, _)| number).collect();
    let mut paths = Vec::new();
    for (at, _) in file.code.match_indices("use ") {
        let starts_item = file.code[..at].chars().next_back().is_none_or(char::is_whitespace);
        let item = file.code[at + "use ".len()..].split(';').next().unwrap_or_default();
        if starts_item && shipped.contains(&(line_of(&file.code, at) + 1)) {
            expand(&[], item, &mut paths);
        }
    }
    paths
}

/// The paths that begin with `crate::` outside tests.
fn inline_paths(file: &File) -> Vec<Vec<String>> {
    let mut paths = Vec::new();
    for (_, line) in file.shipped_lines() {
        let words = line.split(|c: char| !(c.is_alphanumeric() || matches!(c, '_' | ':')));
        words
            .filter(|word| word.starts_with("crate::") && !word.ends_with("::"))
            .for_each(|word| expand(&[], word, &mut paths));
    }
    paths
}

/// Expands `a::{b, c::d}` to `a::b` and `a::c::d`.
fn expand(parents: &[String], text: &str, paths: &mut Vec<Vec<String>>) {
    let (path, group) = match text.split_once('{') {
        Some((path, group)) => (path, group.rsplit_once('}').map(|(group, _)| group)),
        None => (text, None),
    };
    let name = |segment: &str| segment.split_whitespace().next().map(str::to_owned);
    let path: Vec<String> = parents.iter().cloned().chain(path.split("::").filter_map(name)).collect();
    let Some(group) = group else {
        paths.push(path);
        return;
    };
    let (mut depth, mut start) = (0_usize, 0);
    for (at, c) in group.char_indices() {
        match c {
            '{' => depth += 1,
            '}' => depth = depth.saturating_sub(1),
            ',' if depth == 0 => {
                expand(&path, &group[start..at], paths);
                start = at + 1;
            }
            _ => {}
        }
    }
    if !group[start..].trim().is_empty() {
        expand(&path, &group[start..], paths);
    }
}

#[test]
fn a_circle_of_three_files_is_reported() {
    let tree = |last: &str| {
        Tree::of([
            ("crates/x/src/lib.rs", "mod a; mod b; mod c;"),
            ("crates/x/src/a.rs", "use crate::b::{self, Thing};"),
            ("crates/x/src/b.rs", "use super::{c::deep::{C, D}, Root};"),
            ("crates/x/src/c.rs", last),
        ])
    };
    let found = import_circles(&tree("use std::fmt;\nuse crate::{\n    a::A as Other,\n    Root,\n};"));
    assert_eq!(found.len(), 1, "{found:?}");
    assert!(found[0].contains("(a, b, c), for example a -> b -> c -> a; move what they share"), "{found:?}");
    // A test module may import anything, and a pair of files may import each other.
    for allowed in
        ["#[cfg(test)]\nmod tests {\n    use crate::a::A;\n}", "use crate::b::B;", "// use crate::a;"]
    {
        assert_eq!(import_circles(&tree(allowed)), [""; 0]);
    }
}

#[test]
fn a_circle_between_folders_is_reported_also_behind_a_reexport() {
    let tree = |last: &str| {
        Tree::of([
            ("crates/x/src/lib.rs", "mod a; mod b;\npub use a::Whole;"),
            ("crates/x/src/a.rs", "mod part;"),
            ("crates/x/src/a/part.rs", "use super::Whole;\nuse crate::b::one::One;"),
            ("crates/x/src/b.rs", "mod one; mod two;"),
            ("crates/x/src/b/one.rs", ""),
            ("crates/x/src/b/two.rs", last),
        ])
    };
    for circle in ["use crate::a::Whole;", "use crate::Whole;", "fn f() { crate::a::run(1) }"] {
        let found = import_circles(&tree(circle));
        assert!(found.len() == 1 && found[0].contains("a -> b -> a"), "{found:?}");
    }
    assert_eq!(import_circles(&tree("use super::one::One;")), [""; 0]);
}
