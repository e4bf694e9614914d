//! The format and the parts that `cert export` writes: those of the options, or else those of the file's name.

use certus_cli::args::{Export, ExportForm, ExportPart, KeyForm};
use certus_cli::files::output_file::Ending;
use certus_pki::{Diagnostic, error_code};

/// Returns the format, and sets the part that the name of the file implies.
pub(super) fn choose(export: &mut Export) -> Result<ExportForm, Diagnostic> {
    let ending = Ending::of(&export.out);
    let explicit = if export.der { Some(ExportForm::Der) } else { export.format };
    let form = explicit.unwrap_or(match ending {
        Some(Ending::Pem | Ending::Certificate | Ending::Key) => ExportForm::Pem,
        Some(Ending::Der) => ExportForm::Der,
        Some(Ending::Pkcs7) => ExportForm::Pkcs7,
        _ => ExportForm::Pkcs12,
    });
    if explicit.is_none() && export.only.is_none() {
        export.only = match ending {
            Some(Ending::Certificate) => Some(ExportPart::Certs),
            Some(Ending::Key) if !export.trust => Some(ExportPart::Key),
            _ => None,
        };
    }
    let only_key = export.only == Some(ExportPart::Key);
    if only_key && form == ExportForm::Pkcs7 {
        let diagnostic = Diagnostic::new(error_code::USAGE, "PKCS#7 cannot contain a key");
        return Err(diagnostic.hint("use --format pem or --format der"));
    }
    let Some(ending) = ending else { return Ok(form) };
    let matches_ending = match (form, ending) {
        (ExportForm::Pem | ExportForm::Der, Ending::Certificate) if only_key => {
            return Err(ending.misfit(&export.out, Ending::Key).hint("choose a name that ends with .key"));
        }
        (ExportForm::Pem | ExportForm::Der, Ending::Certificate | Ending::Key) => true,
        (ExportForm::Pem, _) => ending == Ending::Pem,
        (ExportForm::Der, _) => ending == Ending::Der,
        (ExportForm::Pkcs12, _) => matches!(ending, Ending::Pkcs12 | Ending::Der),
        (ExportForm::Pkcs7, _) => matches!(ending, Ending::Pkcs7 | Ending::Der | Ending::Certificate),
    };
    let content = match form {
        ExportForm::Pem => Ending::Pem,
        ExportForm::Der => Ending::Der,
        ExportForm::Pkcs12 => Ending::Pkcs12,
        ExportForm::Pkcs7 => Ending::Pkcs7,
    };
    let hint = "without --format, the ending decides: .pem, .crt, .key, .der, .p12 or .p7b";
    if matches_ending { Ok(form) } else { Err(ending.misfit(&export.out, content).hint(hint)) }
}

/// Returns the name of a format.
pub(super) const fn name(form: ExportForm) -> &'static str {
    match form {
        ExportForm::Pem => "PEM",
        ExportForm::Der => "DER",
        ExportForm::Pkcs12 => "PKCS#12",
        ExportForm::Pkcs7 => "PKCS#7",
    }
}

/// Refuses the options that would have no effect on the file.
pub(super) fn refuse_unused(export: &Export, form: ExportForm, has_key: bool) -> Result<(), Diagnostic> {
    let is_der = form == ExportForm::Der;
    let has_plain_key = has_key && form != ExportForm::Pkcs12;
    let unused = [
        (export.ca.is_some() && is_der, "a DER file has one object", "leave out --ca, or use --format pem"),
        (export.legacy && form != ExportForm::Pkcs12, "--legacy is for PKCS#12", "leave it out"),
        (
            export.key_form != KeyForm::Pkcs8 && !has_plain_key,
            "--key-form is for a key in PEM or DER",
            "leave it out",
        ),
        (
            export.passphrase_file.is_some() && is_der && has_key,
            "a key in DER is not encrypted",
            "--format pem encrypts it; to open the input only, use --key-passphrase-file instead of --passphrase-file",
        ),
    ];
    match unused.into_iter().find(|(is_unused, ..)| *is_unused) {
        Some((_, message, hint)) => Err(Diagnostic::new(error_code::USAGE, message).hint(hint)),
        None => Ok(()),
    }
}
