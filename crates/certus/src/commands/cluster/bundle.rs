//! `certus cluster bundle`: prints the root certificates, for external clients.

use std::path::Path;

use certus_cli::args::{Bundle, BundleForm};
use certus_cli::context::Context;
use certus_cli::files;
use certus_cli::output::terminal::{Exit, count};
use certus_pki::{Certificate, Diagnostic, Root, error_code, pem};
use serde::Serialize;

#[derive(Serialize)]
struct Report {
    cluster: String,
    epoch: String,
    roots: Vec<RootData>,
    /// The output file.
    file: Option<String>,
}

#[derive(Serialize)]
struct RootData {
    key_hash: String,
    expires_at: String,
    pem: String,
}

pub(crate) async fn run(context: &Context, args: &Bundle) -> Result<Exit, Diagnostic> {
    let bundle = context.managers().await?.bundle().await?;
    let roots = bundle.roots().iter().map(|root| RootData {
        key_hash: root.key_hash().to_string(),
        expires_at: root.not_after().to_string(),
        pem: pem::encode(pem::CERTIFICATE, root.der()),
    });
    let file = args.output.as_deref().filter(|file| !certus_cli::input::is_stdio(file));
    let report = Report {
        cluster: bundle.domain(),
        epoch: bundle.epoch().to_string(),
        roots: roots.collect(),
        file: file.map(|file| file.display().to_string()),
    };
    let content = match args.format {
        BundleForm::Pem => report.roots.iter().map(|root| root.pem.as_str()).collect::<String>().into_bytes(),
        BundleForm::Der => single_root(bundle.roots())?.to_vec(),
    };
    let Some(file) = file else {
        if context.terminal.json() {
            context.terminal.data(&report);
        } else {
            context.terminal.bytes(&content)?;
        }
        return Ok(Exit::Done);
    };
    write(context, file, &content, args.force || has_only_roots_of(file, &report.cluster))?;
    let text = || {
        let roots = count(report.roots.len() as u64, "root");
        format!("written   {}   {roots} of {}", file.display(), report.cluster)
    };
    context.terminal.report(&report, text);
    Ok(Exit::Done)
}

/// Returns whether `file` contains nothing but roots of `cluster`, as an earlier run of this command wrote it.
fn has_only_roots_of(file: &Path, cluster: &str) -> bool {
    // Reading a pipe would wait for its writer.
    let Some(Ok(contents)) = file.is_file().then(|| certus_cli::input::contents(file, None)) else {
        return false;
    };
    let Ok(certificates) = contents.certificates() else { return false };
    let uri = format!("spiffe://{cluster}");
    let is_root = |ca: &Certificate| ca.issuer_der == ca.subject_der && ca.uris.contains(&uri);
    contents.unusable.is_empty()
        && contents.blocks.len() == certificates.len()
        && certificates.iter().all(is_root)
}

/// Writes with a mode that others can read, because roots are public.
fn write(context: &Context, file: &Path, content: &[u8], force: bool) -> Result<(), Diagnostic> {
    files::write(context, file, content, files::PUBLIC, force)
}

/// Returns the only root, because a DER file contains one certificate.
fn single_root(roots: &[Root]) -> Result<&[u8], Diagnostic> {
    match roots {
        [root] => Ok(root.der()),
        roots => Err(Diagnostic::new(error_code::USAGE, "a DER file can contain only one root")
            .compared("one root", roots.len())
            .hint("use --format pem")),
    }
}
