//! Checks of `--output`: the content matches the file extension, and replaces nothing that the command needs. Names with
//! other endings take any content.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use certus_cadir::{CaDir, LEDGER, Layout};
use certus_pki::key::Passphrase;
use certus_pki::{Diagnostic, error_code, pem};

use crate::args::CaSelection;
use crate::input::display_path;

/// The content that a file extension implies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    Pem,
    Der,
    Pkcs12,
    Pkcs7,
    Certificate,
    Key,
    Request,
    List,
}

impl Ending {
    pub fn of(path: &Path) -> Option<Ending> {
        Some(match path.extension()?.to_str()?.to_ascii_lowercase().as_str() {
            "pem" => Ending::Pem,
            "der" => Ending::Der,
            "p12" | "pfx" => Ending::Pkcs12,
            "p7b" | "p7c" => Ending::Pkcs7,
            "crt" | "cer" | "cert" => Ending::Certificate,
            "key" => Ending::Key,
            "csr" => Ending::Request,
            "crl" => Ending::List,
            _ => return None,
        })
    }

    const fn content(self) -> &'static str {
        match self {
            Ending::Pem => "PEM",
            Ending::Der => "DER",
            Ending::Pkcs12 => "PKCS#12",
            Ending::Pkcs7 => "PKCS#7",
            Ending::Certificate => "a certificate",
            Ending::Key => "a private key",
            Ending::Request => "a certificate request",
            Ending::List => "a CRL",
        }
    }

    /// Returns the error for content that does not match this extension.
    pub fn misfit(self, path: &Path, content: Ending) -> Diagnostic {
        let message = format!("the content does not match the file name {}", display_path(path));
        Diagnostic::new(error_code::USAGE, message).compared(self.content(), content.content())
    }
}

/// Checks the file for one object, which is written as PEM, or as DER if the name ends with `.der`. `inputs`
/// are the files that the command needs.
pub fn check(out: &Path, object: Ending, inputs: &[&Path]) -> Result<(), Diagnostic> {
    if let Some(ending) =
        Ending::of(out).filter(|ending| ![Ending::Pem, Ending::Der, object].contains(ending))
    {
        let hint = match ending {
            Ending::Pkcs12 | Ending::Pkcs7 => "write a .pem file; certus cert export makes containers",
            _ => "choose another name for --output, such as one that ends with .pem",
        };
        return Err(ending.misfit(out, object).hint(hint));
    }
    refuse_input(out, inputs)?;
    if object == Ending::Key { Ok(()) } else { refuse_losing_key(out, &[]) }
}

/// Checks the output file for a certificate that a CA signs.
pub fn check_signed(out: &Path, dir: &CaDir, ca_args: &CaSelection) -> Result<(), Diagnostic> {
    let cas = std::iter::once(dir.root_files()).chain(dir.issuers().into_iter().map(|(_, files)| files));
    let own = cas.flat_map(|files| [files.cert, files.key]).chain([LEDGER.to_owned(), dir.layout().bundle()]);
    let given = [&ca_args.ca, &ca_args.ca_key, &ca_args.passphrase_file].into_iter().flatten().cloned();
    let inputs: Vec<PathBuf> = own.map(|file| dir.file(&file)).chain(given).collect();
    check(out, Ending::Certificate, &inputs.iter().map(PathBuf::as_path).collect::<Vec<_>>())
}

/// Refuses to replace one of `inputs`, under any of its names, or a file of a CA.
pub fn refuse_input(out: &Path, inputs: &[&Path]) -> Result<(), Diagnostic> {
    if Layout::is_file_of_ca(out) {
        return Err(not_replaced(out, "it belongs to the CA of its directory"));
    }
    match inputs.iter().any(|input| is_same(out, input)) {
        true => Err(not_replaced(out, "the command reads it")),
        false => Ok(()),
    }
}

/// Refuses to replace a file that has a private key, also in a container that one of `passphrases` opens. Call this
/// before writing content without a key.
pub fn refuse_losing_key(out: &Path, passphrases: &[Passphrase]) -> Result<(), Diagnostic> {
    let has_key = |passphrase| {
        crate::input::contents(out, passphrase)
            .is_ok_and(|old| old.blocks.iter().any(|block| block.label.ends_with(pem::PRIVATE_KEY)))
    };
    if !crate::input::is_stdio(out)
        && out.is_file()
        && passphrases.iter().map(Some).chain([None]).any(has_key)
    {
        return Err(not_replaced(out, "its private key would be lost"));
    }
    Ok(())
}
pub fn not_replaced(out: &Path, why: &str) -> Diagnostic {
    Diagnostic::new(error_code::ALREADY_EXISTS, format!("{} is not replaced: {why}", display_path(out)))
        .hint("choose another output file")
}

fn is_same(one: &Path, other: &Path) -> bool {
    let id = |path: &Path| {
        let file = path.metadata().ok().filter(|meta| meta.is_file() && !crate::input::is_stdio(path));
        file.map(|meta| (meta.dev(), meta.ino()))
    };
    id(one).is_some_and(|one| Some(one) == id(other))
}
