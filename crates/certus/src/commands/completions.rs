//! `certus completions`: prints a completion script for a shell.

pub(super) mod man;

use certus_cli::args::{Completions, Shell, commands_to_complete};
use certus_cli::context::Context;
use certus_cli::output::terminal::Exit;
use certus_pki::Diagnostic;
use clap_complete::{Shell as Kind, generate};

pub(super) fn run(context: &Context, args: &Completions) -> Result<Exit, Diagnostic> {
    let kind = match args.shell {
        Shell::Bash => Kind::Bash,
        Shell::Zsh => Kind::Zsh,
        Shell::Fish => Kind::Fish,
        Shell::Powershell => Kind::PowerShell,
    };
    let mut script = Vec::new();
    generate(kind, &mut commands_to_complete(), "certus", &mut script);
    context.terminal.bytes(&script)?;
    Ok(Exit::Done)
}
