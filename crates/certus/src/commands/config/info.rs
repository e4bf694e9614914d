//! `certus config info`: prints the effective configuration, with all defaults and without secrets.

use std::path::Path;

use certus_cli::args::Document;
use certus_cli::context::Context;
use certus_cli::output::terminal::Exit;
use certus_config::{Doc, show};
use certus_pki::Diagnostic;

use crate::commands::config::check::read;

pub(crate) fn run(context: &Context, document: &Document) -> Result<Exit, Diagnostic> {
    let config = read(document)?;
    let role = config.node.as_str();
    let data_dir = context.data_dir(None, role).unwrap_or_else(|_| Path::new("~/.certus").join(role));
    let shown = show(&config, &data_dir);
    if context.terminal.json() {
        context.terminal.data(&Doc::Map(vec![
            ("file", Doc::text(document.file.display())),
            ("role", Doc::text(config.node.as_str())),
            ("configuration", shown),
        ]));
        return Ok(Exit::Done);
    }
    let heading = format!("# {}, read for the role {}", document.file.display(), config.node.as_str());
    context.terminal.result(&format!("{heading}\n{}", shown.to_yaml().trim_end()));
    Ok(Exit::Done)
}
