//! The sources that a `MaterialSpec` names.

use std::path::{Path, PathBuf};

use certus_pki::diagnostic::Diagnostic;
use certus_pki::error_code;
use certus_sources::vault::VaultSource;
use certus_sources::{FilePaths, FileSource, InlinePem, MaterialSpec, Needs, Pem, Source, SourceError};
use zeroize::Zeroizing;

/// Returns the name of a source in metrics: the first file that it reads, or its server.
pub(crate) fn label(spec: &MaterialSpec) -> String {
    let first = [&spec.cert, &spec.key, &spec.ca].into_iter().flatten().find_map(|pem| match pem {
        Pem::File(path) => Some(path.display().to_string()),
        Pem::Text(_) => None,
        Pem::Vault(spec) => Some(spec.address.clone()),
    });
    first.unwrap_or_else(|| "inline".to_owned())
}

/// Returns true if Vault provides the certificate of `spec`, rather than files.
pub(crate) fn is_of_vault(spec: &MaterialSpec) -> bool {
    matches!(spec.cert, Some(Pem::Vault(_)))
}

/// Returns what the source of `spec` must provide: what `spec` names.
pub(crate) fn needs(spec: &MaterialSpec) -> Needs {
    Needs { identity: spec.cert.is_some(), roots: spec.ca.is_some() }
}

/// Returns the source that `spec` names. What Vault provides is stored below `data_dir`.
///
/// # Errors
/// A certificate without a key or a key without a certificate, or nothing of what is needed.
pub(crate) fn source_of(spec: &MaterialSpec, data_dir: Option<&Path>) -> Result<Source, SourceError> {
    let Some(Pem::Vault(vault)) = &spec.cert else { return files_of(spec).map(Source::from) };
    let needed = "certificates from Vault need a data directory";
    let data_dir = data_dir.ok_or_else(|| {
        let why = Diagnostic::new(error_code::CONFIGURATION, needed).hint("--data-dir DIR");
        SourceError::Vault(Box::new(why))
    })?;
    let (ca_file, ca) = parts(spec.ca.as_ref());
    let source = VaultSource::new((**vault).clone(), data_dir, needs(spec));
    Ok(Source::Vault(source.with_roots(ca_file, ca.map(|text| String::clone(&text)))))
}

/// Returns the source of the files and texts that `spec` names.
pub(crate) fn files_of(spec: &MaterialSpec) -> Result<FileSource, SourceError> {
    let (cert_file, cert) = parts(spec.cert.as_ref());
    let (key_file, key) = parts(spec.key.as_ref());
    let (ca_file, ca) = parts(spec.ca.as_ref());
    let [cert, ca] = [cert, ca].map(|text| text.map(|text| String::clone(&text)));
    let paths = FilePaths { bundle: None, cert: cert_file, key: key_file, ca: ca_file };
    FileSource::combined(paths, InlinePem { cert, key, ca }, needs(spec))
}
/// Splits a PEM setting into its path and its inline text.
fn parts(pem: Option<&Pem>) -> (Option<PathBuf>, Option<Zeroizing<String>>) {
    match pem {
        Some(Pem::File(path)) => (Some(path.clone()), None),
        Some(Pem::Text(text)) => (None, Some(text.clone())),
        Some(Pem::Vault(_)) | None => (None, None),
    }
}
