//! Dependencies between crates, as ARCHITECTURE.md allows them, compared with `cargo metadata`.

use std::process::Command;

use serde_json::Value;
use test_requirements::Bounded;

use crate::source::{Tree, root};

/// The dependencies of one crate of the workspace.
struct Rules {
    name: &'static str,
    /// The crates of the workspace that it may use.
    uses: &'static [&'static str],
    /// Third-party crates that it must not use.
    without: &'static [&'static str],
}

/// Must agree with the table of crates in ARCHITECTURE.md. A crate may use less than is allowed.
#[rustfmt::skip]
const CRATES: &[Rules] = &[
    Rules { name: "pki", uses: &[], without: &["tokio", "rand", "tonic", "openraft", "redb", "serde", "tracing"] },
    Rules { name: "derive", uses: &[], without: &[] },
    Rules { name: "subjects", uses: &["pki", "derive"], without: &["tokio", "rand", "tonic", "prost", "openraft", "redb", "aws-lc-rs", "rustls", "tracing"] },
    Rules { name: "ca", uses: &["pki", "subjects"], without: &["tokio", "rand", "tonic", "prost", "openraft", "redb", "aws-lc-rs", "rustls", "tracing"] },
    Rules { name: "os", uses: &["pki"], without: &["rustls", "serde"] },
    Rules { name: "hsm", uses: &["pki", "os"], without: &["rustls", "serde"] },
    Rules { name: "ssh", uses: &["pki", "os"], without: &["tokio", "rustls", "serde"] },
    Rules { name: "cadir", uses: &["pki", "os", "hsm"], without: &["tokio", "rustls", "serde", "serde_json", "tracing", "aws-lc-rs"] },
    Rules { name: "acme", uses: &["pki"], without: &["tokio", "axum", "hyper", "reqwest"] },
    Rules { name: "tls", uses: &["pki"], without: &["tonic", "openraft", "redb", "notify"] },
    Rules { name: "wire", uses: &["pki"], without: &["tokio", "rand", "openraft", "redb"] },
    Rules { name: "runtime", uses: &["pki", "tls", "os"], without: &["openraft", "redb", "clap"] },
    Rules { name: "transport", uses: &["pki", "tls", "os", "runtime"], without: &["openraft", "redb", "clap", "tonic"] },
    Rules { name: "client", uses: &["pki", "tls", "wire", "os", "runtime"], without: &["openraft", "redb", "serde-saphyr", "clap"] },
    Rules { name: "raft", uses: &["pki", "ca", "os", "runtime"], without: &["tonic", "clap"] },
    Rules { name: "sources", uses: &["pki", "tls", "os", "cadir", "runtime", "transport"], without: &["openraft", "redb", "serde-saphyr", "clap", "tonic"] },
    Rules { name: "dashboard", uses: &["pki", "wire", "runtime", "client"], without: &["openraft", "redb", "clap"] },
    Rules { name: "node-proxy", uses: &["pki", "tls", "wire", "os", "runtime", "transport", "client", "sources"], without: &["openraft", "redb", "serde-saphyr", "clap"] },
    Rules { name: "node", uses: &["pki", "tls", "wire", "os", "ssh", "runtime", "transport", "client", "sources", "node-proxy"], without: &["openraft", "redb", "serde-saphyr", "clap"] },
    Rules { name: "server-core", uses: &["pki", "ca", "tls", "wire", "os", "hsm", "runtime", "client", "raft", "sources"], without: &["openraft", "redb", "serde-saphyr", "clap"] },
    Rules { name: "server-public", uses: &["pki", "ca", "acme", "tls", "wire", "hsm", "runtime", "raft", "sources", "server-core"], without: &["openraft", "redb", "serde-saphyr", "clap"] },
    Rules { name: "server", uses: &["pki", "ca", "acme", "tls", "wire", "os", "hsm", "runtime", "client", "raft", "sources", "node", "server-core", "server-public"], without: &["openraft", "redb", "serde-saphyr", "clap"] },
    Rules { name: "config", uses: &["pki", "tls", "os", "sources", "node"], without: &["clap", "tokio"] },
    Rules { name: "login", uses: &["pki", "wire", "os", "runtime", "client", "sources", "node"], without: &["openraft", "redb", "clap"] },
    Rules { name: "kubernetes", uses: &["pki", "tls", "os", "cadir", "runtime", "client", "sources", "server"], without: &["openraft", "redb", "clap"] },
    Rules { name: "cli", uses: &["pki", "wire", "os", "hsm", "cadir", "runtime", "client", "sources", "node", "server", "config", "login", "kubernetes"], without: &["openraft", "redb"] },
    Rules { name: "checks", uses: &["pki", "tls", "wire", "os", "ssh", "runtime", "transport", "client", "raft", "sources", "node", "server", "config", "cli"], without: &["openraft", "redb"] },
    Rules { name: "certus", uses: &["pki", "tls", "wire", "os", "ssh", "hsm", "cadir", "runtime", "client", "sources", "node", "server", "config", "login", "kubernetes", "dashboard", "cli", "checks"], without: &["openraft", "redb"] },
    Rules { name: "forge", uses: &[], without: &[] },
    Rules { name: "test-requirements", uses: &[], without: &[] },
    Rules { name: "gate", uses: &[], without: &[] },
    Rules { name: "testkit", uses: &["pki", "ca", "acme", "tls", "wire", "raft", "node", "server", "forge"], without: &[] },
    Rules { name: "benches", uses: &["pki", "ca", "cadir", "acme", "tls", "wire", "raft", "node", "server", "forge", "testkit"], without: &[] },
    Rules { name: "fuzz", uses: &["pki", "ca", "acme", "hsm", "ssh", "cadir", "runtime", "transport", "raft", "sources", "node", "server", "config", "kubernetes"], without: &[] },
    Rules { name: "examples", uses: &["pki", "ca", "cadir", "acme", "tls", "wire", "node", "server"], without: &[] },
];

/// Crates whose integration tests may use `testkit`. A crate that `testkit` depends on, and that has unit
/// tests, would be built twice, with incompatible types.
const TESTKIT_USERS: [&str; 3] = ["node", "server", "certus"];

/// Third-party crates that no crate uses, with the alternative.
const BANNED: [(&str, &str); 8] = [
    ("anyhow", "an error enum of the crate with thiserror"),
    ("openssl", "aws-lc-rs"),
    ("openssl-sys", "aws-lc-rs"),
    ("ring", "aws-lc-rs"),
    ("native-tls", "rustls"),
    ("chrono", "jiff"),
    ("serde_yaml", "serde-saphyr"),
    ("lazy_static", "std::sync::LazyLock"),
];

/// Dependencies on crates of the same or a higher layer.
pub(crate) fn between_crates() -> Vec<String> {
    let mut violations = Vec::new();
    for edge in edges() {
        let Edge { from, to, kind } = &edge;
        let Some(rules) = CRATES.iter().find(|rules| rules.name == from) else {
            violations.push(format!(
                "crates/{from}/Cargo.toml: an unknown crate; add it to ARCHITECTURE.md and CRATES"
            ));
            continue;
        };
        let Some(to) = crate_name(to) else { continue };
        let in_tests =
            kind == "dev" && (to == "forge" || (to == "testkit" && TESTKIT_USERS.contains(&rules.name)));
        if !rules.uses.contains(&to) && !in_tests {
            violations.push(format!(
                "crates/{from}/Cargo.toml: {from} may not use {to} ({kind}); it may use {:?}: move \
                 the shared type to a lower layer, or the code to a higher one",
                rules.uses
            ));
        }
    }
    violations.sort();
    violations.dedup();
    violations
}

/// Paths of dependencies from `node` to a crate that holds issuer keys of a cluster (I3). Dependencies of
/// tests do not count: tests start managers, the released program of a node does not.
pub(crate) fn from_node_to_issuer_keys() -> Vec<String> {
    let edges = edges();
    let shipped = |edge: &&Edge| edge.kind != "dev";
    let mut paths = vec![vec!["node".to_owned()]];
    let mut violations = Vec::new();
    while let Some(path) = paths.pop() {
        let last = path.last().cloned().unwrap_or_default();
        for edge in edges.iter().filter(shipped).filter(|edge| edge.from == last) {
            let Some(name) = crate_name(&edge.to) else { continue };
            let longer = [&path[..], &[name.to_owned()]].concat();
            if HOLDS_ISSUER_KEYS.contains(&name) {
                violations
                    .push(format!("crates/node: depends on issuer keys through {}", longer.join(" -> ")));
            } else if !path.iter().any(|passed| passed == name) {
                paths.push(longer);
            }
        }
    }
    violations
}

/// Crates that sign for a cluster or store its keys. Not `cadir`: a CA directory belongs to no cluster, and
/// `bans` makes sure that nodes open one for development certificates only.
const HOLDS_ISSUER_KEYS: [&str; 6] = ["subjects", "ca", "raft", "server-core", "server-public", "server"];

/// Third-party crates where they are not allowed, and `rcgen` outside `forge`.
pub(crate) fn third_party() -> Vec<String> {
    let mut violations = Vec::new();
    for Edge { from, to, kind } in edges() {
        let manifest = format!("crates/{from}/Cargo.toml");
        let rules = CRATES.iter().find(|rules| rules.name == from);
        if kind == "normal" && rules.is_some_and(|rules| rules.without.contains(&to.as_str())) {
            violations.push(format!(
                "{manifest}: {from} must not use `{to}`; take the value as an argument, or do it \
                 in a crate of a higher layer"
            ));
        }
        if let Some((_, instead)) = BANNED.iter().find(|(name, _)| *name == to) {
            violations.push(format!("{manifest}: `{to}` is banned; use {instead}"));
        }
        if to == "rcgen" && from != "forge" {
            violations.push(format!("{manifest}: `rcgen` is for test certificates only; use forge"));
        }
    }
    violations
}

/// Dependencies with a version in the manifest of a crate instead of the workspace table.
pub(crate) fn outside_the_table(tree: &Tree) -> Vec<String> {
    let mut violations = Vec::new();
    for file in tree.files.iter().filter(|f| f.path.ends_with("/Cargo.toml")) {
        let mut in_dependencies = false;
        for (number, line) in file.text.lines().enumerate() {
            if let Some(section) = line.strip_prefix('[') {
                in_dependencies = section.trim_end_matches(']').ends_with("dependencies");
            } else if in_dependencies && line.contains('=') && !line.contains("workspace = true") {
                let (path, number) = (&file.path, number + 1);
                violations.push(format!(
                    "{path}:{number}: `{line}`; put the version in [workspace.dependencies] and \
                     write `.workspace = true`"
                ));
            }
        }
    }
    violations
}

/// Crates whose row in ARCHITECTURE.md differs from [`CRATES`].
pub(crate) fn wrong_table_rows(tree: &Tree) -> Vec<String> {
    let text = &tree.file("ARCHITECTURE.md").text;
    let exists = |name: &str| tree.files.iter().any(|f| f.path == format!("crates/{name}/Cargo.toml"));
    let mut violations = Vec::new();
    for rules in CRATES.iter().filter(|rules| exists(rules.name)) {
        let start = format!("| `crates/{}` |", rules.name);
        let row = text.lines().find(|line| line.starts_with(&start)).unwrap_or_default();
        let listed = row.split('|').nth(3).unwrap_or_default();
        let listed: Vec<&str> = listed.split('`').skip(1).step_by(2).collect();
        let uses: Vec<&str> = rules.uses.iter().copied().filter(|name| exists(name)).collect();
        if row.is_empty() || listed != uses {
            violations.push(format!(
                "ARCHITECTURE.md: {} uses {listed:?}, but {uses:?} in CRATES; correct one of them",
                rules.name
            ));
        }
    }
    violations
}

struct Edge {
    /// The directory name of a crate of the workspace.
    from: String,
    /// The package name of a dependency.
    to: String,
    /// `normal`, `dev` or `build`.
    kind: String,
}

fn crate_name(package: &str) -> Option<&str> {
    let name = if package == "certus" { package } else { package.strip_prefix("certus-")? };
    Some(name)
}

/// The crates that `cargo test --workspace` would compile again after `cargo run`, because they get other features.
pub(crate) fn not_shared_with_tests() -> Vec<String> {
    let crates = |selection: &[&str]| {
        let tree =
            cargo(&[&["tree", "--offline", "--prefix", "none", "--format", "{p} {f}"], selection].concat());
        let tree = String::from_utf8(tree).expect("text");
        Vec::from_iter(tree.lines().map(|line| line.trim_end_matches(" (*)").to_owned()))
    };
    let of_tests = crates(&["--workspace"]);
    let mut differing = crates(&["--edges", "no-dev"]);
    differing.retain(|one| !of_tests.contains(one));
    differing.sort();
    differing.dedup();
    let hint =
        "tests have more features; ask for them in crates/certus/Cargo.toml and benches/Cargo.toml too";
    differing.iter().map(|one| format!("{one}: {hint}")).collect()
}

/// The output of a cargo command.
fn cargo(args: &[&str]) -> Vec<u8> {
    let output =
        Command::new(env!("CARGO")).args(args).current_dir(root()).bounded_output().expect("cargo runs");
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "cargo {args:?} failed: {stderr}");
    output.stdout
}

/// All packages that a build on this machine uses.
pub(crate) fn packages() -> Vec<Value> {
    let version = String::from_utf8(cargo(&["-vV"])).expect("text");
    let host = version.lines().find_map(|line| line.strip_prefix("host: ")).expect("a host");
    let metadata = cargo(&["metadata", "--offline", "--format-version", "1", "--filter-platform", host]);
    let metadata: Value = serde_json::from_slice(&metadata).expect("cargo writes JSON");
    metadata["packages"].as_array().expect("a list").clone()
}

fn edges() -> Vec<Edge> {
    let metadata = cargo(&["metadata", "--no-deps", "--offline", "--format-version", "1"]);
    let metadata: Value = serde_json::from_slice(&metadata).expect("cargo writes JSON");
    let list = |value: &Value| value.as_array().expect("a list").clone();
    let text = |value: &Value| value.as_str().expect("a string").to_owned();
    let mut edges = Vec::new();
    for package in list(&metadata["packages"]) {
        let package_name = text(&package["name"]);
        let from = crate_name(&package_name).unwrap_or(&package_name);
        for dependency in list(&package["dependencies"]) {
            edges.push(Edge {
                from: from.to_owned(),
                to: text(&dependency["name"]),
                kind: dependency["kind"].as_str().unwrap_or("normal").to_owned(),
            });
        }
    }
    edges
}
