//! `certus kubernetes inject`: adds the sidecar to workloads, and prints the result.

use certus_kubernetes::inject::{self, Options};
use certus_pki::Diagnostic;

use crate::args::KubernetesInject;
use crate::context::Context;
use crate::output::terminal::Exit;

/// The Service of the chart, with the release and the namespace `certus`.
const MANAGERS: &str = "certus.certus.svc:7443";

pub(crate) fn run(context: &Context, args: KubernetesInject) -> Result<Exit, Diagnostic> {
    let managers = Some(context.global.manager.clone()).filter(|given| !given.is_empty());
    let options = Options {
        image: args.image,
        managers: managers.unwrap_or_else(|| vec![MANAGERS.to_owned()]),
        roots: args.roots,
        audience: args.audience,
    };
    let injected = inject::inject(&crate::files::read_text_file(&args.file)?, &options)?;
    injected.notes.iter().for_each(|note| context.terminal.note(note));
    match context.global.json {
        true => context
            .terminal
            .data(&serde_json::json!({ "apiVersion": "v1", "kind": "List", "items": injected.objects })),
        false => context.terminal.bytes(injected.text.as_bytes())?,
    }
    Ok(Exit::Done)
}
