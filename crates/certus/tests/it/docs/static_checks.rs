//! Checks the links of the manual, its first screen, and its commands and options. It starts no daemon.
//!
//! `.ci/run --quick` runs the tests of every module with this name.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use super::transcripts::PAGES;
use crate::support::harness::World;
use crate::support::pages::{fenced_blocks, steps};
use crate::support::repository::repository;

/// README.md and the pages below `docs`, without the folders of these names.
fn pages_without(left_out: &[&str]) -> Vec<PathBuf> {
    let (mut pages, mut folders) = (vec![repository().join("README.md")], vec![repository().join("docs")]);
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()) {
            match entry.extension().and_then(|kind| kind.to_str()) {
                Some("md") => pages.push(entry),
                None if !left_out.iter().any(|name| entry.ends_with(name)) => folders.push(entry),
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
    let at_the_top = ["ARCHITECTURE.md", "CHANGELOG.md", "CONTRIBUTING.md", "SECURITY.md"];
    for page in pages_without(&[]).into_iter().chain(at_the_top.map(|name| repository().join(name))) {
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

/// The site's menu is made from the same page.
#[test]
fn the_contents_name_every_page_and_each_guide_stays_short() {
    let docs = repository().join("docs");
    let contents = fs::read_to_string(docs.join("README.md")).unwrap();
    for page in pages_without(&["commands", "internals"]) {
        let Some(name) = page.strip_prefix(&docs).ok().and_then(Path::to_str) else { continue };
        assert!(
            name == "README.md" || contents.contains(&format!("]({name})")),
            "docs/README.md lacks {name}"
        );
        let words = fs::read_to_string(&page).unwrap().split_whitespace().count();
        let is_reference = name.starts_with("reference/") || name == "troubleshooting.md";
        assert!(is_reference || words <= 2_500, "{name} has {words} words");
    }
}

#[test]
fn a_test_runs_each_transcript_and_most_commands_show_their_output() {
    let (mut all, mut with_output) = (0, 0);
    for page in pages_without(&["commands", "internals"]) {
        let Ok(name) = page.strip_prefix(repository().join("docs")) else { continue };
        let mut blocks = fenced_blocks(&fs::read_to_string(&page).unwrap());
        blocks.retain(|block| ["sh", "console"].contains(&&block.language[..]));
        let transcripts: Vec<_> = blocks.iter().filter(|block| block.language == "console").collect();
        let is_run = PAGES.iter().any(|run| name == Path::new(run));
        assert_eq!(is_run, !transcripts.is_empty(), "`pages!` in transcripts.rs and {}", name.display());
        if !name.starts_with("reference") {
            all += blocks.len();
            let shows = |text: &str| steps(text).iter().any(|step| !step.output.is_empty());
            with_output += transcripts.iter().filter(|block| shows(&block.text)).count();
        }
    }
    assert!(with_output * 2 >= all, "{with_output} of {all} blocks show output");
}

/// The pages in `reference/commands` are the help, so this checks that too.
#[test]
fn the_manual_uses_the_terms_of_the_field() {
    let terms = [
        ("admission rule", "join rule"),
        ("adopted ca", "imported CA"),
        ("audit record", "audit log"),
        ("ca in files", "file-based CA"),
        ("cannot grow", "can no longer be updated"),
        ("company's root", "external root CA"),
        ("former root", "previous root"),
        ("intruder", "attacker"),
        ("other programs", "applications"),
        ("stranger", "unauthenticated client"),
        ("thief", "attacker"),
        ("withdrawal", "revocation, block or removal"),
    ];
    let mut found = Vec::new();
    for page in pages_without(&["internals"]) {
        // Options, keys and events keep their names.
        let text = fs::read_to_string(&page).unwrap().to_lowercase();
        let prose: String = text.split('`').step_by(2).collect();
        let used = terms.iter().filter(|(ours, _)| prose.contains(ours));
        found
            .extend(used.map(|(ours, term)| format!("{}: write \"{term}\", not \"{ours}\"", page.display())));
    }
    assert!(found.is_empty(), "{}", found.join("\n"));
}

/// Such a cell changes its meaning when a row is inserted above it.
#[test]
fn no_table_cell_refers_to_the_row_above() {
    let at_the_top = ["ARCHITECTURE.md", "SECURITY.md"].map(|name| repository().join(name));
    for page in pages_without(&[]).into_iter().chain(at_the_top) {
        let text = fs::read_to_string(&page).unwrap().to_lowercase();
        for words in ["| the same", "| as above", "| likewise"] {
            assert!(!text.contains(words), "{}: {words}", page.display());
        }
    }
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
    let commands = ["\ncargo run -- dev ", "\ncargo test --workspace "];
    let words = [
        "certificate authority",
        "mTLS",
        "ACME",
        "Let's Encrypt",
        "root rotation",
        "Kubernetes",
        "nginx",
        "without a secret",
    ];
    let shown = ["(docs/concepts.svg)", "```yaml"];
    for text in commands.into_iter().chain(words).chain(shown) {
        assert!(screen.contains(text), "{text}");
    }
}

#[test]
fn generated_figures_name_their_origin_and_the_readme_repeats_only_these() {
    let read = |name| fs::read_to_string(repository().join(name)).unwrap();
    let rows = |text: &str| -> Vec<Vec<String>> {
        let lines = text.lines().filter(|line| line.starts_with("| ") && !line.starts_with("| what |"));
        lines
            .map(|line| line.split('|').map(|cell| cell.trim_matches([' ', '*']).to_owned()).collect())
            .collect()
    };
    let manual = read("docs/internals/performance.md");
    let manual = manual.split_once("## Running the benches").unwrap().0;
    let figures = rows(manual);
    let origins: String = manual.lines().filter(|line| line.starts_with("- Commit ")).collect();
    assert!(!origins.contains("uncommitted"), "commit the code, then run the bench `table` again");
    for row in &figures {
        assert!(
            row[5].starts_with('`') && origins.contains(&row[5]),
            "not written by the bench `table`: {row:?}"
        );
    }
    let repeated = rows(read("README.md").split("<!--").nth(1).unwrap());
    assert!(!repeated.is_empty());
    for row in repeated {
        assert!(figures.iter().any(|figure| figure[3] == row[2]), "run the bench `table none`: {row:?}");
    }
}

/// Reads the tour's source, because a second tour would compete with the tests of `dev` for its ports.
#[test]
fn the_readme_shows_the_steps_of_the_tour() {
    let source = fs::read_to_string(repository().join("crates/certus/src/commands/dev/tour.rs")).unwrap();
    let readme = fs::read_to_string(repository().join("README.md")).unwrap();
    let steps: BTreeSet<&str> =
        readme.lines().filter_map(|line| line.strip_prefix(" ✓ ")?.split("  ").next()).collect();
    // The tests of `dev` count nine steps in a real tour.
    assert_eq!(steps.len(), 9);
    for step in steps {
        assert!(source.contains(&format!("\"{step}\"")), "{step}");
    }
}

/// Every command in the manual exists and has the options that it uses.
#[test]
fn every_command_in_the_manual_is_known() {
    let world = World::new();
    // Those are generated, or for contributors.
    let pages = pages_without(&["commands", "internals"]);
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
    assert!(unknown.is_empty() && tried > 400, "{tried} tried\n{unknown}");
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
    let ends = ["  #", " 2> ", " > ", " >> ", " |", " …", ")"];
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
        ("revoke" | "set", "ID" | "KEY_ID") if begun[0] == "token" => "0123456789ab",
        ("--url", "x") => "http://ca.internal",
        ("--token", "ID") => "0123456789ab",
        ("--ca-key" | "--root-key" | "--issuer-key", "x") => "pkcs11:object=x",
        (_, "URI") => "pkcs11:object=x",
        (_, "HOST:PORT") => "127.0.0.1:53",
        (_, "DN") => "CN=x",
        (_, "GRANT") => "read",
        (_, "ROLE") => "worker",
        (_, "TIME" | "DURATION") => "30d",
        (_, word) => word,
    }
    .to_owned()
}
