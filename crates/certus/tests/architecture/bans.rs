//! Calls that a crate must not make, each with the alternative.

use crate::source::{File, Tree};

struct Ban {
    /// The crates that it holds for; all of the product if empty.
    crates: &'static [&'static str],
    /// Matched as whole words: `fs::` matches `std::fs::read` but not `offs::`.
    words: &'static [&'static str],
    instead: &'static str,
    /// Returns true for files that it does not hold for.
    except: fn(&File) -> bool,
}

const PURE: &[&str] = &["pki", "ca", "subjects", "acme", "wire"];
/// The crates that a node is made of.
const NODE: &[&str] = &[
    "tls",
    "wire",
    "os",
    "ssh",
    "runtime",
    "transport",
    "client",
    "sources",
    "node-proxy",
    "node",
    "config",
];
/// The files that may rename. All but the first do something else than to replace one file.
const RENAMES: [&str; 6] = [
    "os/src/files/replace.rs",
    // A transaction of several files.
    "cadir/src/disk.rs",
    // In an open directory that other users can write to.
    "os/src/files/directory.rs",
    // Reserved disk space.
    "client/src/files/reserve.rs",
    // The rotation of a log.
    "node/src/audit_file.rs",
    // The directory of a new manager.
    "server-core/src/keys.rs",
];
const NEVER: fn(&File) -> bool = |_| false;

/// The beginnings of string literals with paths that differ between systems.
const SYSTEM_PATHS: [&str; 4] = ["\"/proc", "\"/sys", "\"/dev/log", "\"/etc/passwd"];
const SYSTEM_INSTEAD: &str = "a function of `certus_os::system`, which has a file for each system";

const BANS: &[Ban] = &[
    Ban {
        crates: &[],
        words: &["comparison()"],
        instead: "carry the value in a typed error: the wording of facts is free to change",
        // There, a fact is a field of the protocol.
        except: |file| file.path == "crates/wire/src/status.rs",
    },
    Ban {
        crates: &["pki", "ca", "subjects", "cadir", "acme", "wire", "tls"],
        words: &["SystemTime::now", "UnixTime::now", "Timestamp::now", "Zoned::now"],
        instead: "take the time as an argument",
        except: NEVER,
    },
    Ban { crates: PURE, words: &["Instant::now"], instead: "take the time as an argument", except: NEVER },
    Ban {
        crates: &["pki", "ca", "subjects", "acme", "wire", "tls"],
        words: &["fs::", "File::open", "File::create", "OpenOptions"],
        instead: "take the bytes as an argument; files are read in higher layers",
        except: NEVER,
    },
    Ban {
        crates: &["pki", "ca", "subjects", "cadir", "acme", "wire", "tls"],
        words: &["TcpStream", "TcpListener", "UdpSocket", "UnixStream", "UnixListener", "ToSocketAddrs"],
        instead: "take any byte stream; sockets are opened in higher layers",
        except: NEVER,
    },
    Ban {
        crates: &[],
        words: &["env::var", "env::vars", "env::var_os", "env::args", "env::set_var"],
        instead: "take an option; only the binary and its configuration read arguments and environment",
        // Credentials, HTTP proxies, the home directory, systemd and trust stores are named in environment variables.
        except: |file| {
            let readers = [
                "certus/",
                "checks/",
                "cli/",
                "config/",
                "client/src/home.rs",
                "os/src/service_manager.rs",
                "os/src/trust_stores/",
                "sources/src/local/",
                "sources/src/https/proxy_variables.rs",
                "sources/src/oidc/token_source.rs",
            ];
            readers.iter().any(|reader| file.path.starts_with(&format!("crates/{reader}")))
        },
    },
    Ban {
        crates: &["pki", "ca", "subjects"],
        words: &["tokio", "async fn", "std::thread"],
        instead: "return a value; crates of higher layers run it",
        except: NEVER,
    },
    Ban {
        crates: PURE,
        words: &["rand::rng", "rand::random", "rand::thread_rng", "OsRng", "getrandom"],
        instead: "take random bytes as an argument",
        except: NEVER,
    },
    Ban {
        crates: &["ca", "subjects"],
        words: &["HashMap", "HashSet", "RandomState"],
        instead: "BTreeMap or BTreeSet: equal logs must give equal state (I2)",
        except: NEVER,
    },
    Ban {
        crates: &["ca", "subjects"],
        words: &["f32", "f64", "SystemRandom", "aws_lc_rs", "certus_wire", "openraft"],
        instead: "integers and arguments: equal logs must give equal state (I2)",
        except: NEVER,
    },
    Ban {
        crates: NODE,
        words: &[
            "openraft",
            "redb",
            "certus_ca",
            "certus_subjects",
            "certus_raft",
            "certus_server",
            "certus_server_core",
        ],
        instead: "ask a manager over the API; only server decides and stores",
        except: NEVER,
    },
    Ban {
        crates: &["server-core", "server-public", "server", "kubernetes", "cli", "checks", "certus"],
        words: &["certus_ca::node_issuers", "service_issuers", "manager.issuers"],
        instead: "`certus_ca::all_issuers`, which has the issuers of both purposes with their states",
        // Who may send Raft messages depends on the issuers for nodes alone, also while the state is incomplete.
        except: |file| file.path == "crates/server/src/api/raft_sender.rs",
    },
    Ban {
        crates: &[],
        words: &["println!", "eprintln!", "print!", "eprint!", "dbg!"],
        instead: "tracing in libraries, `terminal` in the binary",
        except: |file| file.path == "crates/cli/src/output/terminal.rs",
    },
    Ban {
        crates: &[],
        words: &["Command::new"],
        instead: "`certus_os::child::command`, whose programs inherit none of Certus' secrets (I7)",
        // The `Command` of the command tree is clap's. A manager that executes itself again needs its secrets.
        except: |file| {
            ["os/src/child.rs", "cli/src/args/parsing/tree.rs", "cli/src/daemon/allocator.rs"]
                .iter()
                .any(|path| file.path == format!("crates/{path}"))
        },
    },
    Ban {
        crates: &[],
        words: &["fs::rename", "renameat", ".persist(", ".persist_noclobber("],
        instead: "`certus_os::files::replace`, which also syncs the file and its directory",
        except: |file| RENAMES.iter().any(|path| file.path == format!("crates/{path}")),
    },
    Ban {
        crates: &[],
        words: &[
            "rustix",
            "socket2",
            "libc",
            "os::linux",
            "os::macos",
            "target_os",
            "target_family",
            "certus_portable",
        ],
        instead: SYSTEM_INSTEAD,
        except: may_call_the_system,
    },
    Ban {
        crates: &[],
        words: &["anyhow"],
        instead: "an error enum of the crate with thiserror",
        except: NEVER,
    },
    Ban {
        crates: &[],
        words: &[".unwrap()"],
        instead: "`?`, or `expect` with the reason it cannot fail",
        except: NEVER,
    },
    Ban {
        crates: &[],
        words: &["unbounded_channel", "UnboundedSender", "mpsc::unbounded"],
        instead: "a channel with a named bound and its reason (I6)",
        except: NEVER,
    },
    Ban {
        crates: &[],
        words: &["accept_any_peer", "accept_invalid_certs", "skip_verify", "NoVerifier", "NoCertVerifier"],
        instead: "a module called `danger`, and `danger::` at the call",
        except: |file| file.path.ends_with("/danger.rs"),
    },
    Ban {
        crates: &[],
        words: &["certus_testkit", "certus_forge"],
        instead: "a fixture in the crate's tests/ directory, or in a test module (forge only)",
        except: NEVER,
    },
];

/// Calls that sign certificates or open a signing key, for the crates that nodes consist of (I3).
const SIGNS: &[Ban] = &[
    Ban {
        crates: NODE,
        words: &[
            "sign_ca",
            "sign_leaf",
            "self_signed",
            "Issuer::from_der",
            "IssuingKey",
            "SealingKey",
            "root_key",
            "issuer_key",
            "issuing_key",
        ],
        instead: "ask a manager for a certificate; only server opens an issuer's key",
        except: NEVER,
    },
    Ban {
        crates: NODE,
        words: &["certus_cadir"],
        instead: "a source of files; a node opens a CA directory for development certificates only",
        except: |file| file.path == "crates/sources/src/local/development.rs",
    },
    Ban {
        crates: NODE,
        words: &["Issuer::new_root", "Issuer::found", "sign_cert", "sign_authority", "cross_sign"],
        instead: "ask a manager for a certificate; a node signs only with keys that it does not store",
        except: |file| file.path == "crates/sources/src/local/ephemeral.rs",
    },
];

/// Banned calls outside tests.
pub(crate) fn violations(tree: &Tree) -> Vec<String> {
    [found(tree, BANS), system_paths(tree)].concat()
}

fn may_call_the_system(file: &File) -> bool {
    ["crates/os/", "crates/test-requirements/"].iter().any(|path| file.path.starts_with(path))
}

/// Paths of one system outside the crate `os`. The code of a file has no literals, so this reads its text.
fn system_paths(tree: &Tree) -> Vec<String> {
    let mut violations = Vec::new();
    for file in tree.rust().filter(|file| file.crate_name().is_some() && !may_call_the_system(file)) {
        let lines: Vec<&str> = file.text.lines().collect();
        for (number, _) in file.shipped_lines() {
            for path in SYSTEM_PATHS.iter().filter(|path| lines[number - 1].contains(**path)) {
                violations.push(format!("{}:{number}: `{path}`; instead: {SYSTEM_INSTEAD}", file.path));
            }
        }
    }
    violations
}

/// Calls by which a node could sign for the cluster.
pub(crate) fn signing_in_nodes(tree: &Tree) -> Vec<String> {
    found(tree, SIGNS)
}

fn found(tree: &Tree, bans: &[Ban]) -> Vec<String> {
    let mut violations = Vec::new();
    for file in tree.rust() {
        let Some(crate_name) = file.crate_name() else { continue };
        let is_product = crate_name != "test-requirements";
        let holds = |ban: &&Ban| ban.crates.contains(&crate_name) || (ban.crates.is_empty() && is_product);
        for ban in bans.iter().filter(holds).filter(|ban| !(ban.except)(file)) {
            for (number, line) in file.shipped_lines() {
                for word in ban.words.iter().filter(|word| has_word(line, word)) {
                    let (path, instead) = (&file.path, ban.instead);
                    violations.push(format!("{path}:{number}: `{word}`; instead: {instead}"));
                }
            }
        }
    }
    violations
}

/// Whether `line` contains `word` as a whole word that does not follow `danger::`.
fn has_word(line: &str, word: &str) -> bool {
    let in_name = |c: char| c.is_alphanumeric() || c == '_';
    let open_front = word.starts_with(|c| !in_name(c));
    let open_back = word.ends_with(|c| !in_name(c));
    line.match_indices(word).any(|(at, _)| {
        let (before, after) = (&line[..at], &line[at + word.len()..]);
        (open_front || !before.ends_with(in_name))
            && (open_back || !after.starts_with(in_name))
            && !before.ends_with("danger::")
    })
}

#[test]
fn words_are_whole() {
    assert!(has_word("let x = std::fs::read(p);", "fs::"));
    assert!(!has_word("let x = prefs::read(p);", "fs::"));
    assert!(has_word("x.unwrap();", ".unwrap()"));
    assert!(!has_word("x.unwrap_or_default();", ".unwrap()"));
    assert!(!has_word("eprintln!(1)", "println!"));
    assert!(!has_word("danger::accept_any_peer()", "accept_any_peer"));
}

#[test]
fn only_one_crate_calls_the_system() {
    let text =
        "use rustix::fs;\n#[cfg(target_os = \"linux\")]\nconst STATUS: &str = \"/proc/self/status\";\n";
    assert_eq!(violations(&Tree::of([("crates/node/src/node.rs", text)])).len(), 3);
    assert!(violations(&Tree::of([("crates/os/src/system/linux.rs", text)])).is_empty());
}
