//! `certus key create`: creates a private key.

use certus_cli::args::KeyNew;
use certus_cli::context::Context;
use certus_cli::files::output_file::{self, Ending};
use certus_cli::files::{self, SECRET, secret};
use certus_cli::output::terminal::Exit;
use certus_pki::{Diagnostic, PrivateKey, Signer, pem};
use serde::Serialize;

#[derive(Serialize)]
struct Report {
    file: String,
    key_type: String,
    key_hash: String,
    encrypted: bool,
}

pub(crate) async fn run(context: &Context, new: KeyNew) -> Result<Exit, Diagnostic> {
    let passphrase = new.passphrase_file.as_deref().map(secret::passphrase).transpose()?;
    output_file::check(&new.out, Ending::Key, new.passphrase_file.as_deref().as_slice())?;
    let key = PrivateKey::generate(new.key_type)?;
    let text = match &passphrase {
        Some(passphrase) => key.to_encrypted_pem(passphrase).map(Into::into),
        None => key.to_pem(),
    };
    let text: zeroize::Zeroizing<String> = text?;
    let blocks = pem::decode(&text)?;
    let der = blocks.first().filter(|_| Ending::of(&new.out) == Some(Ending::Der));
    files::write(
        context,
        &new.out,
        der.map_or(text.as_bytes(), |block| block.der.as_slice()),
        SECRET,
        new.force,
    )?;
    if certus_cli::input::is_stdio(&new.out) {
        return Ok(Exit::Done);
    }
    let report = Report {
        file: new.out.display().to_string(),
        key_type: new.key_type.to_string(),
        key_hash: key.public_key().hash().to_string(),
        encrypted: passphrase.is_some(),
    };
    context.terminal.report(&report, || {
        let kept = if report.encrypted { ", encrypted" } else { "" };
        format!("made  {}  {}{kept}, {}", report.file, report.key_type, report.key_hash)
    });
    Ok(Exit::Done)
}
