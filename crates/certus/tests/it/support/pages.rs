//! The fenced blocks of the manual's pages, for tests that run them.

use std::fs;
use std::ops::Range;

use crate::support::repository::repository;

/// A fenced block of a page.
pub(crate) struct Block {
    pub(crate) language: String,
    /// Without the indentation that a block has in a list.
    pub(crate) text: String,
    /// The text since the previous block.
    pub(crate) before: String,
    pub(crate) indent: String,
    /// The numbers of the lines between the fences.
    pub(crate) lines: Range<usize>,
}

/// A command of a `console` block, and the output that the block shows.
pub(crate) struct Step {
    /// What follows the prompt, with its further lines and its comment.
    pub(crate) typed: String,
    pub(crate) output: String,
}

impl Step {
    pub(crate) fn command(&self) -> &str {
        self.typed.rsplit_once(" # ").map_or(&self.typed[..], |(command, _)| command).trim_end()
    }

    pub(crate) fn comment(&self) -> &str {
        self.typed.rsplit_once(" # ").map_or("", |(_, comment)| comment)
    }
}

/// Splits the text of a `console` block at its prompts.
pub(crate) fn steps(text: &str) -> Vec<Step> {
    let step = |text: &str| {
        let length = text.lines().take_while(|line| line.ends_with('\\')).count() + 1;
        let lines: Vec<&str> = text.lines().collect();
        Step { typed: lines[..length].join("\n"), output: lines[length..].join("\n").trim_end().to_owned() }
    };
    let commands = text.strip_prefix("$ ").unwrap_or_else(|| panic!("a prompt is missing: {text}"));
    commands.split("\n$ ").map(step).collect()
}

/// Returns the blocks in the text of a page.
pub(crate) fn fenced_blocks(text: &str) -> Vec<Block> {
    let mut lines = text.lines().enumerate();
    let mut found = Vec::new();
    let mut before = Vec::new();
    while let Some((number, line)) = lines.next() {
        let Some((indent, language)) = line.split_once("```") else {
            before.push(line);
            continue;
        };
        let fenced = lines.by_ref().map(|(_, line)| line).take_while(|line| line.trim() != "```");
        let fenced: Vec<&str> = fenced.map(|line| line.strip_prefix(indent).unwrap_or(line)).collect();
        found.push(Block {
            language: language.to_owned(),
            text: fenced.join("\n"),
            before: before.join("\n"),
            indent: indent.to_owned(),
            lines: number + 1..number + 1 + fenced.len(),
        });
        before.clear();
    }
    found
}

/// Returns the blocks of a page. A `console` block becomes an `sh` block with only its commands.
pub(crate) fn blocks(page: &str) -> Vec<Block> {
    let mut found = fenced_blocks(&fs::read_to_string(repository().join(page)).unwrap());
    for block in found.iter_mut().filter(|block| block.language == "console") {
        block.text = steps(&block.text).iter().map(Step::command).collect::<Vec<_>>().join("\n");
        block.language = "sh".to_owned();
    }
    found
}

/// Returns the blocks of a language, from a heading to the end of the page.
#[track_caller]
pub(crate) fn blocks_from(page: &str, heading: &str, language: &str) -> Vec<String> {
    let all = blocks(page).into_iter();
    let rest = all.skip_while(|block| !block.before.lines().any(|line| line == heading));
    let found: Vec<String> =
        rest.filter(|block| block.language == language).map(|block| block.text).collect();
    assert!(!found.is_empty(), "{page} has no block `{language}` below `{heading}`");
    found
}

/// Returns the only block of a page that contains `text`.
#[track_caller]
pub(crate) fn block_with(page: &str, text: &str) -> String {
    let mut found = blocks(page);
    found.retain(|block| block.text.contains(text));
    assert_eq!(found.len(), 1, "blocks of {page} with `{text}`");
    found.remove(0).text
}
