//! `certus kubernetes inject`: adds the sidecar to workloads, and prints the result.

use certus_cli::args::KubernetesInject;
use certus_cli::context::Context;
use certus_cli::output::terminal::Exit;
use certus_kubernetes::inject::{self, Options};
use certus_pki::{Diagnostic, error_code};

pub(crate) fn run(context: &Context, args: KubernetesInject) -> Result<Exit, Diagnostic> {
    let managers = context.global.manager.clone();
    let is_local =
        |address: &&String| ["127.", "localhost:", "[::1]"].iter().any(|local| address.starts_with(local));
    if let Some(address) = managers.iter().find(is_local) {
        let why = Diagnostic::new(error_code::USAGE, "pods cannot reach the managers at a loopback address");
        return Err(why
            .fact("address", address)
            .hint("unset CERTUS_MANAGER, or add --manager RELEASE.NAMESPACE.svc:7443"));
    }
    let options = Options { image: args.image, managers, roots: args.roots, audience: args.audience };
    let injected = inject::inject(&certus_cli::files::read_text_file(&args.file)?, &options)?;
    injected.notes.iter().for_each(|note| context.terminal.note(note));
    match context.global.json {
        true => context
            .terminal
            .data(&serde_json::json!({ "apiVersion": "v1", "kind": "List", "items": injected.objects })),
        false => context.terminal.bytes(injected.text.as_bytes())?,
    }
    Ok(Exit::Done)
}
