//! `certus man`: manual pages, generated from the command definitions.

use std::path::Path;

use certus_cli::args::{Man, commands_and_aliases};
use certus_cli::context::Context;
use certus_cli::files;
use certus_cli::output::terminal::{Exit, count};
use certus_pki::{Diagnostic, error_code};
use clap::Command;
use clap_mangen::Man as Page;
use serde::Serialize;

#[derive(Serialize)]
struct Report {
    directory: String,
    pages: Vec<String>,
}

pub(crate) fn run(context: &Context, args: &Man) -> Result<Exit, Diagnostic> {
    let mut tree = commands_and_aliases().disable_help_subcommand(true);
    tree.build();
    let Some(dir) = &args.output_dir else {
        context.terminal.bytes(&page(&tree)?)?;
        return Ok(Exit::Done);
    };
    let made = std::fs::create_dir_all(dir);
    made.map_err(|error| {
        Diagnostic::new(error_code::FILE, format!("cannot create {}", dir.display()))
            .fact("the system says", error)
    })?;
    let mut pages = Vec::new();
    write(context, &tree, dir, &mut pages)?;
    let report = Report { directory: dir.display().to_string(), pages };
    context.terminal.report(&report, || {
        format!("written   {}   {}", report.directory, count(report.pages.len() as u64, "page"))
    });
    Ok(Exit::Done)
}

/// Writes the page of a command, and those of its subcommands.
fn write(
    context: &Context,
    command: &Command,
    dir: &Path,
    pages: &mut Vec<String>,
) -> Result<(), Diagnostic> {
    let name = format!("{}.1", command.get_display_name().unwrap_or_else(|| command.get_name()));
    files::write(context, &dir.join(&name), &page(command)?, files::PUBLIC, true)?;
    pages.push(name);
    command.get_subcommands().try_for_each(|below| write(context, below, dir, pages))
}

/// Returns the page of one command. The notes and examples keep their line breaks.
fn page(command: &Command) -> Result<Vec<u8>, Diagnostic> {
    let notes = command.get_after_help().map(ToString::to_string).unwrap_or_default();
    let (notes, examples) = notes.split_once("Examples:\n").unwrap_or((&notes, ""));
    let name = command.get_display_name().unwrap_or_else(|| command.get_name());
    let page = Page::new(command.clone());
    let mut out = title(name).into_bytes();
    let mut made = page.render_name_section(&mut out);
    out.extend_from_slice(verbatim_section("SYNOPSIS", &synopsis(command)).as_bytes());
    out.extend_from_slice(verbatim_section("DESCRIPTION", notes).as_bytes());
    if command.get_arguments().any(|argument| !argument.is_hide_set()) {
        made = made.and_then(|()| page.render_options_section(&mut out));
    }
    if command.has_subcommands() {
        made = made.and_then(|()| page.render_subcommands_section(&mut out));
    }
    made.map_err(|error| Diagnostic::new(error_code::FILE, "cannot generate a page").fact("because", error))?;
    out.extend_from_slice(verbatim_section("EXAMPLES", examples).as_bytes());
    Ok(out)
}

/// Returns the usage lines of `--help`. The synopsis of clap_mangen shows options without their values.
fn synopsis(command: &Command) -> String {
    let usage = command.clone().render_usage().to_string();
    usage.trim_start_matches("Usage:").lines().map(str::trim).collect::<Vec<_>>().join("\n")
}

/// Returns the title line of a page. It has no date, so that builds are reproducible.
fn title(name: &str) -> String {
    format!(".TH {name} 1 \"\" \"certus {}\" Certus\n", env!("CARGO_PKG_VERSION"))
}

/// Formats a section without filling; escapes what has a meaning in groff(7).
fn verbatim_section(heading: &str, text: &str) -> String {
    if text.trim().is_empty() {
        return String::new();
    }
    let mut section = format!(".SH {heading}\n.nf\n");
    for line in text.trim_end().lines() {
        let line = line.replace('\\', "\\e").replace('-', "\\-");
        if line.starts_with(['.', '\'']) {
            section.push_str("\\&");
        }
        section.push_str(&line);
        section.push('\n');
    }
    section.push_str(".fi\n");
    section
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_cannot_contain_groff_requests() {
        let section = verbatim_section("NOTES", ".so /etc/passwd\na \\ b\n--all");
        assert_eq!(section, ".SH NOTES\n.nf\n\\&.so /etc/passwd\na \\e b\n\\-\\-all\n.fi\n");
    }
}
