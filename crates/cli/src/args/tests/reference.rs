//! `docs/reference/commands` has a page for each command, generated here from what `--help` prints.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::Path;

use clap::Command;

use crate::args::commands_and_aliases;

/// The width of the help texts, whatever the terminal.
const COLUMNS: usize = 100;

/// Returns the text of each page by its file name.
fn pages() -> BTreeMap<String, String> {
    let mut tree = commands_and_aliases().disable_help_subcommand(true).term_width(COLUMNS);
    tree.build();
    let mut pages = BTreeMap::new();
    let mut index =
        "# Commands\n\nGenerated from `--help`: `CERTUS_BLESS=1 cargo test -p certus-cli reference`.\n"
            .to_owned();
    for group in tree.get_subcommands() {
        let _ = write!(index, "\n## certus {}\n\n| | |\n|---|---|\n", group.get_name());
        let mut commands = Vec::new();
        leaves(group, &mut vec![group.get_name().to_owned()], &mut commands);
        for (words, about) in commands {
            let file = format!("{}.md", words.join("-"));
            let name = format!("certus {}", words.join(" "));
            let _ = writeln!(index, "| [{name}]({file}) | {} |", about.replace('|', "\\|"));
            let asked = std::iter::once("certus").chain(words.iter().map(String::as_str)).chain(["--help"]);
            let help = tree.clone().try_get_matches_from(asked).expect_err("help").render().to_string();
            let help = help.lines().map(str::trim_end).collect::<Vec<_>>().join("\n");
            pages.insert(file, format!("# {name}\n\n```text\n{}\n```\n", help.trim_end()));
        }
    }
    pages.insert("README.md".to_owned(), index);
    pages
}

/// Collects the commands that do something, with the words that name them and the first line about them.
fn leaves(command: &Command, words: &mut Vec<String>, found: &mut Vec<(Vec<String>, String)>) {
    if !command.has_subcommands() {
        let about = command.get_about().map(ToString::to_string).unwrap_or_default();
        found.push((words.clone(), about.lines().next().unwrap_or_default().to_owned()));
    }
    for below in command.get_subcommands().filter(|below| !below.is_hide_set()) {
        words.push(below.get_name().to_owned());
        leaves(below, words, found);
        words.pop();
    }
}

#[test]
fn the_reference_has_a_page_for_each_command() {
    let folder = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/commands"));
    let pages = pages();
    if std::env::var_os("CERTUS_BLESS").is_some() {
        let _ = std::fs::remove_dir_all(folder);
        std::fs::create_dir_all(folder).unwrap();
        pages.iter().for_each(|(name, text)| std::fs::write(folder.join(name), text).unwrap());
    }
    let there = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap());
    let there: BTreeMap<String, String> = there
        .map(|entry| {
            (entry.file_name().into_string().unwrap(), std::fs::read_to_string(entry.path()).unwrap())
        })
        .collect();
    let differ: Vec<&String> =
        pages.keys().chain(there.keys()).filter(|name| pages.get(*name) != there.get(*name)).collect();
    assert!(
        differ.is_empty(),
        "write them anew: CERTUS_BLESS=1 cargo test -p certus-cli reference\n{differ:?}"
    );
    assert!(
        pages.contains_key("worker-start.md")
            && pages["worker-start.md"].contains("Usage: certus worker start")
    );
}
