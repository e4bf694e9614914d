//! `certus config schema`: prints the JSON Schema of the configuration.

use certus_cli::context::Context;
use certus_cli::output::terminal::Exit;

pub(crate) fn run(context: &Context) -> Exit {
    context.terminal.data(&certus_config::schema());
    Exit::Done
}
