//! Reads passphrases and unlock keys from a file, the environment or a prompt, never from an argument.

use std::path::Path;

use certus_hsm::{CaKey, KeyUri, TokenKey};
use certus_pki::key::Passphrase;
use certus_pki::{Diagnostic, PrivateKey, error_code};
use zeroize::Zeroizing;

use crate::context::Context;
use crate::files::not_text;
use crate::input::{display_path, read};

/// Returns the passphrase from `file`, or from CERTUS_PASSPHRASE.
pub fn given(file: Option<&Path>) -> Result<Option<Passphrase>, Diagnostic> {
    if let Some(file) = file {
        return passphrase(file).map(Some);
    }
    let text = std::env::var("CERTUS_PASSPHRASE").unwrap_or_default();
    let passphrase = Passphrase::from_file_text(&Zeroizing::new(text));
    Ok((!passphrase.is_empty()).then_some(passphrase))
}

/// Returns the given passphrase, or prompts for it.
pub fn given_or_prompt(
    context: &Context,
    file: Option<&Path>,
    question: &str,
) -> Result<Passphrase, Diagnostic> {
    match given(file)? {
        Some(passphrase) => Ok(passphrase),
        None => prompt(context, question, false),
    }
}

/// Returns the given passphrase, or prompts twice for a new one.
pub fn given_or_new(
    context: &Context,
    file: Option<&Path>,
    question: &str,
) -> Result<Passphrase, Diagnostic> {
    match given(file)? {
        Some(passphrase) => Ok(passphrase),
        None => prompt(context, question, true),
    }
}

/// Prompts for a passphrase; `twice` for a new one, to detect typing errors.
pub fn prompt(context: &Context, question: &str, twice: bool) -> Result<Passphrase, Diagnostic> {
    let none = |why: &str| {
        Diagnostic::new(error_code::PASSPHRASE_NEEDED, format!("no passphrase was given: {why}"))
            .hint("add --passphrase-file FILE, or set CERTUS_PASSPHRASE")
    };
    if !context.terminal.can_ask() {
        return Err(none("this is not a terminal"));
    }
    let mut prompt = inquire::Password::new(question).with_display_mode(inquire::PasswordDisplayMode::Hidden);
    if !twice {
        prompt = prompt.without_confirmation();
    }
    let answer = prompt.prompt().map_err(|error| none(&error.to_string()))?;
    let passphrase = Passphrase::from_file_text(&Zeroizing::new(answer));
    if passphrase.is_empty() { Err(none("it is empty")) } else { Ok(passphrase) }
}

/// Reads a passphrase that encrypts, or that decrypts the CA's key. It must not be empty.
pub fn passphrase(path: &Path) -> Result<Passphrase, Diagnostic> {
    let passphrase = passphrase_to_open(path)?;
    if passphrase.is_empty() {
        let diagnostic =
            Diagnostic::new(error_code::USAGE, format!("{} contains no passphrase", display_path(path)));
        return Err(diagnostic.compared("a passphrase on the first line", "nothing"));
    }
    Ok(passphrase)
}

/// Reads a passphrase that decrypts files of other programs, where an empty one is common.
pub fn passphrase_to_open(path: &Path) -> Result<Passphrase, Diagnostic> {
    if path.to_str().is_some_and(|text| text.starts_with("pass:")) && !path.exists() {
        return Err(Diagnostic::new(
            error_code::USAGE,
            "a passphrase is never an argument: other users can see those",
        )
        .hint("give the path of a file with the passphrase, or `-` for standard input"));
    }
    Passphrase::from_file(&Zeroizing::new(read(path)?)).map_err(|error| not_text(&error, path))
}

/// Prompts for the PIN of a PKCS#11 token.
pub fn prompt_pin(token: &str) -> Option<Zeroizing<String>> {
    let question = format!("PIN of the token {}:", token.escape_debug());
    let prompt = inquire::Password::new(&question).with_display_mode(inquire::PasswordDisplayMode::Hidden);
    prompt.without_confirmation().prompt().ok().map(Zeroizing::new).filter(|pin| !pin.is_empty())
}

/// Turns that prompt off, for the tokens of a manager: nobody is there when it starts again.
pub fn forbid_pin_prompt() {
    certus_hsm::configure(|settings| settings.prompt = None);
}

/// Opens the key of an offline root: a PKCS#11 URI, or the file that `take-offline` wrote.
pub fn root_key(context: &Context, key: &Path, passphrase_file: Option<&Path>) -> Result<CaKey, Diagnostic> {
    if let Some(uri) = KeyUri::of_path(key)? {
        return TokenKey::open(&uri).map(CaKey::Token);
    }
    let text = Zeroizing::new(super::read_text(key)?);
    let passphrase = given_or_prompt(context, passphrase_file, "passphrase of the root's key:")?;
    PrivateKey::from_pem_with(&text, Some(&passphrase)).map(CaKey::Memory).map_err(Diagnostic::from)
}

/// Notes a passphrase of a PKCS#12 file that Java cannot use.
pub fn note_for_java(context: &Context, passphrase: &Passphrase) {
    if !passphrase.as_str().is_ascii() {
        context.terminal.note("Java cannot open this file: its passphrase has characters outside ASCII");
    }
}
