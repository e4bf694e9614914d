//! `certus ca request`: creates a key for an issuer, and the request that another CA signs.

use certus_cadir::{Access, CaDir, CaDirError, Layout, Secrets};
use certus_cli::args::RequestIssuer;
use certus_cli::context::Context;
use certus_cli::files::secret;
use certus_cli::output::format;
use certus_cli::output::terminal::Exit;
use certus_client::files::in_shell;
use certus_pki::{Diagnostic, Subject};
use serde::Serialize;

use crate::commands::ca::created::note_order;

#[derive(Serialize)]
struct Report {
    request: String,
    key_file: String,
    next: String,
}

pub(crate) async fn run(context: &Context, args: RequestIssuer) -> Result<Exit, Diagnostic> {
    note_order(context, args.subject.as_ref());
    let subject = match (&args.subject, &args.cn) {
        (Some(subject), _) => Ok(subject.clone()),
        (None, name) => Subject::common_name(name.as_deref().unwrap_or_default()),
    };
    let subject = subject?;
    let passphrase = args.passphrase_file.as_deref().map(secret::passphrase).transpose()?;
    let secrets = Secrets { passphrase, ca_key: None };
    let opened = match CaDir::open(&args.output_dir, Access::Change) {
        Err(CaDirError::NoCa { .. }) => CaDir::make(&args.output_dir, Layout::Private),
        opened => opened,
    };
    let mut dir = opened?;
    let requested = dir.request_issuer(
        &subject,
        args.key_type,
        args.issuer_key.as_ref(),
        &secrets,
        args.force,
        format::now(),
    )?;
    let file = |name: &str| args.output_dir.join(name);
    let next =
        format!("certus ca complete SIGNED.crt --root ROOT.crt --output-dir {}", in_shell(&args.output_dir));
    let report = Report {
        request: file(&requested.request).display().to_string(),
        key_file: file(&requested.files.key).display().to_string(),
        next,
    };
    let what = match dir.key_uri(&requested.files.key) {
        Some(uri) => format!("refers to the key, which is in {}", uri.location()),
        None => "the key, which stays here".to_owned(),
    };
    context.terminal.report(&report, || {
        format!(
            "made  {}  {what}\n      {}\n\nnext  1  let the other CA sign {} as a CA certificate\n      2  {}",
            report.key_file,
            report.request,
            in_shell(&file(&requested.request)),
            report.next
        )
    });
    Ok(Exit::Done)
}
