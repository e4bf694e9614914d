//! Chooses between a cluster and a CA in files, for the commands that work with both.
//!
//! `CERTUS_MANAGER` and `CERTUS_CA` may be set for other commands, so the option that was typed decides.

use certus_pki::{Diagnostic, error_code};
use clap::ArgMatches;
use clap::parser::ValueSource;

/// Returns true if `--ca` was typed, so that `CERTUS_MANAGER` does not count. Refuses it beside `--manager`.
pub(crate) fn prefers_files(matches: &ArgMatches) -> Result<bool, Diagnostic> {
    let Some(("info" | "list" | "revoke", own)) =
        matches.subcommand_matches("cert").and_then(ArgMatches::subcommand)
    else {
        return Ok(false);
    };
    let is_typed = |id| own.value_source(id) == Some(ValueSource::CommandLine);
    if is_typed("ca") && is_typed("manager") {
        let message = "--ca names a file-based CA, and --manager a cluster";
        return Err(Diagnostic::new(error_code::USAGE, message).hint("give only one of them"));
    }
    Ok(is_typed("ca"))
}
