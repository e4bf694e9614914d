//! `certus ca bundle`: prints the roots that peers must trust, as PEM.

use certus_cadir::Access;
use certus_cli::args::CaBundle;
use certus_cli::context::Context;
use certus_cli::files::output_file::{self, Ending};
use certus_cli::files::{self, ca_dir};
use certus_cli::input::{display_path, is_stdio};
use certus_cli::output::format::CertificateData;
use certus_cli::output::terminal::{Exit, count};
use certus_pki::{Certificate, Diagnostic};
use serde::Serialize;

#[derive(Serialize)]
struct Report {
    roots: Vec<Entry>,
}

#[derive(Serialize)]
struct Entry {
    #[serde(flatten)]
    certificate: CertificateData,
    pem: String,
}

pub(crate) async fn run(context: &Context, args: CaBundle) -> Result<Exit, Diagnostic> {
    let dir = ca_dir::open(&args.ca_args, None, Access::Read)?;
    let roots = dir.bundle()?;
    let entry = |root: &Certificate| Entry { certificate: CertificateData::of(root), pem: root.to_pem() };
    let report = Report { roots: roots.iter().map(entry).collect() };
    let text: String = roots.iter().map(Certificate::to_pem).collect();
    match args.output.filter(|file| !is_stdio(file)) {
        None => context.terminal.report_document(&report, || text.trim_end().to_owned()),
        Some(file) => {
            output_file::check_signed(&file, &dir, &args.ca_args)?;
            if Ending::of(&file) == Some(Ending::Der) {
                return Err(Ending::Der
                    .misfit(&file, Ending::Pem)
                    .hint("certus cert export converts to DER"));
            }
            files::write(context, &file, text.as_bytes(), files::PUBLIC, args.force)?;
            let written =
                || format!("written   {}   {}", display_path(&file), count(roots.len() as u64, "root"));
            context.terminal.report(&report, written);
        }
    }
    Ok(Exit::Done)
}
