//! `certus key info`: shows the type and hash of a private key, and the certificate in the file that it
//! belongs to.

use certus_cli::args::KeyInspect;
use certus_cli::context::Context;
use certus_cli::files::secret;
use certus_cli::output::terminal::Exit;
use certus_hsm::{CaKey, KeyUri, TokenKey};
use certus_pki::inspect::{Details, PrivateKeyDetails};
use certus_pki::key::{KeyError, KeyForm, KeyInfo};
use certus_pki::{Diagnostic, Explain, pem, reader};
use serde::Serialize;
use zeroize::Zeroizing;

#[derive(Serialize)]
pub(crate) struct KeyData {
    file: String,
    form: String,
    key_type: Option<String>,
    key_hash: Option<String>,
    /// True if Certus accepts the key.
    accepted: Option<bool>,
    /// The subjects of the matching certificates; `None` if there are no certificates to compare with.
    #[serde(skip_serializing_if = "Option::is_none")]
    fits: Option<Vec<String>>,
}

impl KeyData {
    /// Converts a key from `file`, and compares it with these certificates.
    pub(crate) fn of(key: &PrivateKeyDetails, file: String, certificates: &[&Details]) -> KeyData {
        let matching = |hash| {
            let matching = certificates.iter().filter(|certificate| certificate.key.hash == hash);
            matching.map(|certificate| certificate.subject.clone()).collect()
        };
        KeyData {
            file,
            form: key.form.clone(),
            key_type: key.kind.clone(),
            key_hash: key.key_hash.map(|hash| hash.to_string()),
            accepted: key.is_accepted,
            fits: key.key_hash.filter(|_| !certificates.is_empty()).map(matching),
        }
    }

    /// Converts the reference in `file` to a key in a PKCS#11 token.
    fn in_token(key: &TokenKey, file: String) -> KeyData {
        KeyData {
            file,
            form: format!("reference to {}", key.uri().location()),
            key_type: Some(key.public_key().key_type().to_string()),
            key_hash: Some(key.public_key().hash().to_string()),
            accepted: Some(true),
            fits: None,
        }
    }

    /// Returns whether there are certificates to compare with, and none matches.
    pub(crate) fn matches_no_certificate(&self) -> bool {
        self.fits.as_ref().is_some_and(Vec::is_empty)
    }

    pub(crate) fn text(&self) -> String {
        let mut lines = vec![format!("private key {}", self.file), format!("  form         {}", self.form)];
        let refused = if self.accepted == Some(false) { " (not accepted here)" } else { "" };
        lines.push(match (&self.key_type, &self.key_hash) {
            (Some(key_type), Some(hash)) => format!("  key          {key_type}{refused}, {hash}"),
            (Some(key_type), None) => format!("  key          {key_type}{refused}"),
            _ => "  key          encrypted: use --passphrase-file to see it".to_owned(),
        });
        match &self.fits {
            Some(fits) if fits.is_empty() => {
                lines.push("  fits         none of the certificates here".to_owned())
            }
            Some(fits) => lines.push(format!("  fits         the certificate of {}", fits.join(", and of "))),
            None => {}
        }
        lines.join("\n")
    }
}

pub(crate) async fn run(context: &Context, inspect: KeyInspect) -> Result<Exit, Diagnostic> {
    let passphrase = inspect.passphrase_file.as_deref().map(secret::passphrase_to_open).transpose()?;
    let shown = certus_cli::input::display_path(&inspect.file);
    let diagnostic = |error: KeyError| error.explain().fact("file", &shown);
    let bytes = Zeroizing::new(certus_cli::input::read(&inspect.file)?);
    // The file is untrusted, so its PKCS#11 module must not be loaded. `from_document` only parses it.
    if let Some(text) = reader::text(&bytes).ok().filter(|text| KeyUri::is_one(text.as_bytes()))
        && let CaKey::Token(key) =
            CaKey::from_document(text.as_bytes()).map_err(|why| why.fact("file", &shown))?
    {
        let data = KeyData::in_token(&key, shown);
        context.terminal.report(&data, || data.text());
        return Ok(Exit::Done);
    }
    // The reader decrypts this form, so its blocks do not show it.
    let info = reader::pem_text(&bytes, None).ok().and_then(|text| KeyInfo::of_pem(&text, None).ok());
    let traditional = info.map(|info| info.form).filter(|form| *form == KeyForm::EncryptedTraditional);
    if let (Some(form), None) = (&traditional, &passphrase) {
        let key_type = None;
        let key_hash = None;
        let accepted = None;
        let fits = None;
        let data = KeyData { file: shown, form: form.to_string(), key_type, key_hash, accepted, fits };
        context.terminal.report(&data, || data.text());
        return Ok(Exit::Done);
    }
    let contents = reader::read(&bytes, passphrase.as_ref());
    let contents = contents.map_err(|error| error.explain().fact("file", &shown))?;
    let keys: Vec<_> =
        contents.blocks.iter().filter(|block| block.label.ends_with(pem::PRIVATE_KEY)).collect();
    let [block] = keys[..] else {
        let came = keys.len();
        // Report why a key is not supported, if that is the case.
        let unusable = contents.unusable.into_iter().find(|block| block.label.ends_with(pem::PRIVATE_KEY));
        let why = unusable.filter(|_| came == 0).map(|block| block.why.fact("file", &shown));
        return Err(why.unwrap_or_else(|| diagnostic(KeyError::NotOne { came })));
    };
    let key = PrivateKeyDetails::of_block(block, passphrase.as_ref()).map_err(diagnostic)?;
    let certificates: Vec<Details> =
        contents.labelled(pem::CERTIFICATE).filter_map(|block| Details::read(&block.der).ok()).collect();
    let mut data = KeyData::of(&key, shown, &certificates.iter().collect::<Vec<_>>());
    data.form = traditional.map_or(data.form, |form| form.to_string());
    context.terminal.report(&data, || data.text());
    Ok(Exit::Done)
}
