//! Runs the commands in the manual as written.
//!
//! The lines of blocks marked `sh` are typed one after another. A `yaml` block is saved under the name in the
//! text before it. Addresses and ports are replaced by free ones. Daemons keep running, as in other terminals.
//! Commands that change the machine (systemd, `/etc`) are only parsed.

mod operations;
mod recipes;
mod services;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use test_requirements::Bounded;
use test_requirements::has_program;

use crate::support::harness::{Daemon, World, port, until};
use crate::support::pages::{Block, block_with, blocks};
use crate::support::repository::repository;

/// Replaces each text, but not in a replacement: the free port 18080 contains the manual's port 8080.
fn replace_all(text: &str, pairs: &[(String, String)]) -> String {
    let Some(((old, new), others)) = pairs.split_first() else { return text.to_owned() };
    text.split(old).map(|part| replace_all(part, others)).collect::<Vec<_>>().join(new)
}

#[test]
fn a_free_port_that_contains_a_port_of_the_manual_stays_whole() {
    let pairs = [("7443", "18080"), ("8080", "17443")].map(|(old, new)| (old.to_owned(), new.to_owned()));
    assert_eq!(replace_all(":7443 :8080 :7443", &pairs), ":18080 :17443 :18080");
}

/// A user who follows the manual.
struct Reader {
    world: World,
    /// Texts on the page, and their replacements.
    instead: Vec<(String, String)>,
    /// `cd`, `umask` and `export`, which affect later lines.
    state: String,
    daemons: BTreeMap<PathBuf, Daemon>,
    services: Vec<Daemon>,
}

impl Reader {
    /// Each of `addresses` is a port or an address on the page.
    fn new(addresses: &[&str]) -> Reader {
        let world = World::new();
        fs::create_dir_all(world.path("target/release")).unwrap();
        fs::create_dir_all(world.path("user")).unwrap();
        std::os::unix::fs::symlink(env!("CARGO_BIN_EXE_certus"), world.path("target/release/certus"))
            .unwrap();
        let here = |said: &&str| match said.rsplit_once(':') {
            Some(_) => ((*said).to_owned(), format!("127.0.0.1:{}", port())),
            None => ((*said).to_owned(), port().to_string()),
        };
        let instead = addresses.iter().map(here).collect();
        let state = "set -eo pipefail; export PATH=\"$PWD/target/release:$PATH\"\n".to_owned();
        Reader { world, instead, state, daemons: BTreeMap::new(), services: Vec::new() }
    }

    fn here(&self, text: &str) -> String {
        replace_all(text, &self.instead)
    }

    /// Returns a shell command with the state of the earlier lines.
    fn shell(&self, line: &str) -> Command {
        let mut shell = Command::new("bash");
        for name in ["CERTUS_HOME", "CERTUS_MANAGER", "CERTUS_LOG", "CERTUS_TOKEN", "CERTUS_PASSPHRASE"] {
            shell.env_remove(name);
        }
        shell.env("HOME", self.world.path("user")).env("USER", "ann");
        shell.current_dir(self.world.path("")).stdin(Stdio::null());
        shell.args(["-c", &format!("{}{line}", self.state)]);
        shell
    }

    /// Follows a whole page.
    fn follow(&mut self, page: &str) {
        for block in blocks(page) {
            self.take(page, &block);
        }
    }

    /// Follows a page between two headings.
    fn follow_section(&mut self, page: &str, from: &str, to: &str) {
        let blocks = blocks(page);
        let at = |heading: &str| {
            let found = blocks.iter().position(|block| block.before.lines().any(|line| line == heading));
            found.unwrap_or(blocks.len())
        };
        assert!(at(from) < at(to), "{page} has no block between `{from}` and `{to}`");
        for block in &blocks[at(from)..at(to)] {
            self.take(page, block);
        }
    }

    /// Follows the first block under a heading.
    fn follow_first(&mut self, page: &str, heading: &str) {
        let blocks = blocks(page);
        let under = |block: &&Block| block.before.lines().any(|line| line == heading);
        self.take(page, blocks.iter().find(under).unwrap());
    }

    fn take(&mut self, page: &str, block: &Block) {
        let text = self.here(&block.text);
        if block.language == "yaml" {
            // The last name in backticks with this extension.
            let mut named =
                block.before.split('`').filter(|word| word.ends_with(".yaml") && !word.contains(' '));
            if let Some(name) = named.next_back() {
                let output =
                    self.shell(&format!("cat > {name} <<'END'\n{text}\nEND")).bounded_status().unwrap();
                assert!(output.success());
            }
        }
        if block.language != "sh" {
            return;
        }
        for line in text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#')) {
            self.type_in(page, line);
        }
    }

    fn type_in(&mut self, page: &str, line: &str) {
        // A background job is a daemon like the others.
        let line = line.strip_suffix(" &").unwrap_or(line);
        if ["cd ", "umask ", "export "].iter().any(|word| line.starts_with(word)) {
            self.state.push_str(&format!("{line}\n"));
        } else if line.starts_with("cargo install") {
            // The binary is already built, and in `PATH`.
        } else if let Some(data_dir) = daemon_of(line) {
            let data_dir = self.cwd().join(data_dir);
            // The page describes this step in prose.
            if let Some(running) = self.daemons.remove(&data_dir) {
                assert_eq!(running.end(), 0);
            }
            let daemon = self.world.daemon_with(self.shell(&format!("exec {line}")));
            daemon.ready(&data_dir);
            self.daemons.insert(data_dir, daemon);
        } else if line.starts_with("python3 -m http.server") {
            let port: u16 = line.split(' ').nth(3).unwrap().parse().unwrap();
            self.services.push(self.world.daemon_with(self.shell(&format!("exec {line}"))));
            let is_there = || std::net::TcpStream::connect(("127.0.0.1", port)).is_ok();
            until("the service is there", is_there, String::new);
        } else {
            // A removed manager stops by itself; then its data can be deleted.
            if let Some(gone) = line.strip_prefix("rm -r ") {
                self.daemons.remove(&self.cwd().join(gone)).unwrap().ended();
            }
            let answer = if ASK.iter().any(|command| line.starts_with(command)) { " --yes" } else { "" };
            let output = self.shell(&format!("{line}{answer}")).bounded_output().unwrap();
            let said = [output.stdout, output.stderr].map(|said| String::from_utf8_lossy(&said).into_owned());
            assert!(output.status.success(), "{page}: {line}\n{}\n{}", said[0], said[1]);
        }
    }

    fn cwd(&self) -> PathBuf {
        let output = self.shell("pwd").bounded_output().unwrap();
        PathBuf::from(String::from_utf8(output.stdout).unwrap().trim())
    }

    /// Stops the daemon of a data directory, where the page says so in prose.
    fn stop(&mut self, data_dir: &str) {
        let data_dir = self.cwd().join(data_dir);
        assert_eq!(self.daemons.remove(&data_dir).unwrap().end(), 0);
    }
}

/// Commands that ask for confirmation, which fails without a terminal.
const ASK: [&str; 3] = ["certus cluster recover", "certus manager remove", "certus node remove"];

/// Returns the data directory of a command that keeps running.
fn daemon_of(line: &str) -> Option<&str> {
    let stays = [
        "certus worker start",
        "certus agent start",
        "certus manager start",
        "certus manager join",
        "certus cluster init",
    ];
    let stays = stays.iter().any(|command| line.starts_with(command)) && !line.contains("--no-start");
    let mut words = line.split(' ').skip_while(|word| *word != "--data-dir");
    stays.then(|| words.nth(1).unwrap())
}

#[test]
fn the_first_steps_work_as_written() {
    if !has_program("python3") || !has_program("curl") {
        return;
    }
    let mut reader = Reader::new(&["7443", "8080", "9443", "9080"]);
    let page = "docs/getting-started.md";
    reader.follow_section(page, "## Build", "## Completion and manual pages");
    let answered = reader.shell(&reader.here("curl -s http://127.0.0.1:9080")).bounded_output().unwrap();
    assert!(!answered.status.success(), "the node that was revoked still gets through");
}

#[test]
fn managers_are_joined_backed_up_locked_and_brought_back_as_written() {
    let mut reader = Reader::new(&["10.0.0.1:7443", "10.0.0.2:7443", "10.0.0.3:7443", "127.0.0.1:17443"]);
    let (cluster, runbooks) = ("docs/cluster.md", "docs/runbooks.md");
    reader.follow_first(cluster, "### The same by hand");
    reader.follow_first(runbooks, "### Join it anew");
    reader.type_in(cluster, "(umask 077; echo 'a passphrase' > backup.pass)");
    reader.follow_first(cluster, "## Backups");
    reader.follow_first(runbooks, "### A restore drill");
    reader.stop("drill/m1");
    reader.follow_first(cluster, "## Restarting and upgrading");
    for manager in ["m1", "m2", "m3"] {
        reader.stop(manager);
    }
    reader.follow_first(runbooks, "## Most managers are lost, one is left");
    reader.follow_first("docs/security/mtls.md", "### Autolock");
    reader.stop("m1");
    // The restored manager gets this directory.
    fs::remove_dir_all(reader.cwd().join("m2")).unwrap();
    reader.follow_first(runbooks, "## All managers are lost");
}

#[test]
fn a_ca_in_files_works_as_written() {
    let mut reader = Reader::new(&[]);
    reader.type_in("", "(umask 077; echo 'a passphrase' > p)");
    reader.follow("docs/files.md");
    reader.output_of(&block_with("docs/files.md", "add-issuer --ca pki --ca-key"));
}

#[test]
fn issuers_for_service_meshes_are_made_as_written() {
    if !has_program("openssl") {
        return;
    }
    let (mut reader, page) = (Reader::new(&[]), "docs/kubernetes.md");
    reader.follow_first(page, "## Service meshes");
    reader.type_in(page, "openssl verify -CAfile mesh/ca.crt mesh/intermediate.crt mesh/intermediate-2.crt");
    // Linkerd accepts no other key.
    reader.type_in(page, "openssl pkey -in mesh/intermediate-2.key -noout -text | grep P-256");
}

/// The pages for users: README.md and those below `docs`, without the generated ones and those for contributors.
fn manual() -> Vec<PathBuf> {
    let (mut pages, mut folders) = (vec![repository().join("README.md")], vec![repository().join("docs")]);
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()) {
            match entry.extension().and_then(|kind| kind.to_str()) {
                Some("md") => pages.push(entry),
                None if !entry.ends_with("commands") && !entry.ends_with("internals") => folders.push(entry),
                _ => {}
            }
        }
    }
    pages
}

/// The anchor that a page's heading gets: small letters, hyphens, no punctuation.
fn anchor(heading: &str) -> String {
    let kept = heading.trim_start_matches('#').trim().to_lowercase();
    let kept = kept.chars().filter(|letter| letter.is_alphanumeric() || matches!(letter, ' ' | '-' | '_'));
    kept.map(|letter| if letter == ' ' { '-' } else { letter }).collect()
}

#[test]
fn every_link_in_the_manual_leads_to_a_page_and_a_heading() {
    let (mut seen, mut broken) = (0, Vec::new());
    for page in manual() {
        let text = fs::read_to_string(&page).unwrap();
        for link in text.split("](").skip(1).filter_map(|rest| rest.split(')').next()) {
            if link.contains("://") || link.contains(char::is_whitespace) {
                continue;
            }
            let (path, heading) = link.split_once('#').unwrap_or((link, ""));
            let target = if path.is_empty() { page.clone() } else { page.with_file_name("").join(path) };
            seen += 1;
            let has_heading = || {
                let text = fs::read_to_string(&target).unwrap_or_default();
                text.lines().any(|line| line.starts_with('#') && anchor(line) == heading)
            };
            if !target.exists() || !heading.is_empty() && !has_heading() {
                broken.push(format!("{}: {link}", page.display()));
            }
        }
    }
    assert!(seen > 100 && broken.is_empty(), "{seen} seen\n{}", broken.join("\n"));
}

/// The lines that a browser shows without scrolling.
const FIRST_SCREEN: usize = 30;

fn first_screen() -> String {
    let text = fs::read_to_string(repository().join("README.md")).unwrap();
    text.lines().take(FIRST_SCREEN).collect::<Vec<_>>().join("\n")
}

#[test]
fn the_first_screen_has_the_two_commands_and_the_words_that_people_search_for() {
    let screen = first_screen();
    let commands = ["\ncargo run --release -- dev ", "\ncargo test --workspace "];
    let words = ["certificate authority", "mTLS", "ACME", "Let's Encrypt", "root rotation", "Kubernetes"];
    for text in commands.into_iter().chain(words) {
        assert!(screen.contains(text), "{text}");
    }
}

/// Reads the tour's source, because a second tour would compete with the tests of `dev` for its ports.
#[test]
fn the_first_screen_shows_the_steps_of_the_tour() {
    let source = fs::read_to_string(repository().join("crates/certus/src/commands/dev/tour.rs")).unwrap();
    let screen = first_screen();
    let steps: BTreeSet<&str> =
        screen.lines().filter_map(|line| line.strip_prefix(" ✓ ")?.split("  ").next()).collect();
    // The tests of `dev` count eight steps in a real tour.
    assert_eq!(steps.len(), 8);
    for step in steps {
        assert!(source.contains(&format!("\"{step}\"")), "{step}");
    }
}

/// Every command in the manual exists and has the options that it uses.
#[test]
fn every_command_in_the_manual_is_known() {
    let world = World::new();
    let pages = manual();
    let (mut tried, mut unknown) = (0, String::new());
    for page in &pages {
        for words in commands(page).iter().flat_map(|command| alternatives(command)) {
            let words: Vec<&str> = words.iter().map(String::as_str).chain(["--help"]).collect();
            let said = world.run(&words);
            tried += 1;
            // The text may mention an option alone.
            if said.code != 0 && !said.stderr.contains("a value is required") {
                unknown.push_str(&format!("{}: certus {}\n{}", page.display(), words.join(" "), said.stderr));
            }
        }
    }
    assert!(unknown.is_empty() && tried > 200, "{tried} tried\n{unknown}");
}

/// Returns the commands of a page, in blocks and in the text, without shell syntax.
fn commands(page: &Path) -> Vec<String> {
    let text = fs::read_to_string(page).unwrap().replace("\\\n", " ");
    let mut found: Vec<&str> = Vec::new();
    for (place, part) in text.split("\n```").enumerate() {
        if place % 2 == 0 {
            found.extend(part.split('`').skip(1).step_by(2));
        } else if part.starts_with("sh\n") || part.starts_with("text\n") {
            found.extend(part.lines().flat_map(|line| line.split("; ")));
        }
    }
    let ends = ["  #", " 2> ", " > ", " >> ", " | ", " …", ")"];
    let end = |command: &str| ends.iter().filter_map(|end| command.find(end)).min().unwrap_or(command.len());
    let commands = found.iter().filter_map(|command| command[..end(command)].strip_prefix("certus "));
    commands.map(|command| command.trim().to_owned()).collect()
}

/// Expands `token create|list` to two commands. Words in capitals are replaced by values.
fn alternatives(command: &str) -> Vec<Vec<String>> {
    let mut all: Vec<Vec<String>> = vec![Vec::new()];
    // Quoted text is one argument.
    let quoted = |(place, part): (usize, &str)| if place % 2 == 0 { part.to_owned() } else { "x".to_owned() };
    let command: String = command.split(['"', '\'']).enumerate().map(quoted).collect();
    for word in command.split(' ').filter(|word| !word.is_empty()) {
        let each: Vec<&str> =
            if word.chars().any(char::is_lowercase) { word.split('|').collect() } else { vec![word] };
        all = all
            .iter()
            .flat_map(|begun| each.iter().map(move |word| [&begun[..], &[value(begun, word)]].concat()))
            .collect();
    }
    all
}

fn value(begun: &[String], word: &str) -> String {
    let option = begun.last().map(String::as_str).unwrap_or_default();
    match (option, word) {
        ("--listen" | "--metrics-listen", "ADDR") => "127.0.0.1:7443",
        ("revoke", "ID") if begun[0] == "token" => "0123456789ab",
        ("--token", "ID") => "0123456789ab",
        ("--ca-key" | "--root-key" | "--issuer-key", "x") => "pkcs11:object=x",
        (_, "DN") => "CN=x",
        (_, "GRANT") => "read",
        (_, "ROLE") => "worker",
        (_, "TIME" | "DURATION") => "30d",
        (_, word) => word,
    }
    .to_owned()
}
