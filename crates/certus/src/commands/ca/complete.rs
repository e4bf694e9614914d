//! `certus ca complete`: installs the certificate that another CA signed for `certus ca request`.

use certus_cadir::{CaDir, LEDGER, Layout};
use certus_cli::args::CompleteIssuer;
use certus_cli::context::Context;
use certus_cli::files;
use certus_cli::output::format;
use certus_cli::output::terminal::Exit;
use certus_client::files::in_shell;
use certus_pki::{Certificate, Diagnostic, Explain, error_code};
use serde::Serialize;

use crate::commands::ca::created::{CreatedCertificate, created_authority, created_text};

#[derive(Serialize)]
struct Report {
    made: Vec<CreatedCertificate>,
    next: String,
}

pub(crate) async fn run(context: &Context, complete: CompleteIssuer) -> Result<Exit, Diagnostic> {
    let mut certificates: Vec<Certificate> = Vec::new();
    for path in std::iter::once(&complete.cert).chain(&complete.root) {
        certificates.extend(files::certificates(path)?);
    }
    // A directory without a ledger may be another program's: change nothing there.
    if !complete.output_dir.join(LEDGER).exists() {
        let message = format!("there is no request in {}", complete.output_dir.display());
        return Err(Diagnostic::new(error_code::NO_CA_HERE, message).hint("run `certus ca request` first"));
    }
    let mut dir = CaDir::make(&complete.output_dir, Layout::Private)?;
    let made = dir.complete_issuer(&certificates, format::now()).map_err(|error| {
        let diagnostic = error.explain();
        // The general hint for chains names options that this command does not have.
        let lacks_root = diagnostic.code == error_code::UNKNOWN_AUTHORITY;
        if lacks_root {
            diagnostic.hint("add --root FILE with the root and the intermediates below it")
        } else {
            diagnostic
        }
    })?;
    let report = Report {
        made: made.iter().map(|ca| created_authority(ca, &dir, &complete.output_dir)).collect(),
        next: format!("certus cert issue --role server NAME --ca {}", in_shell(&complete.output_dir)),
    };
    context.terminal.report(&report, || format!("{}\n\nnext  {}", created_text(&report.made), report.next));
    Ok(Exit::Done)
}
