//! PEM texts that the user pastes into the terminal, or whose file the user names there.

use std::io::BufRead;
use std::path::Path;

use certus_cli::files;
use certus_cli::output::terminal::Terminal;
use certus_os::system::HiddenInput;
use certus_pki::key::Passphrase;
use certus_pki::reader::{self, Unreadable};
use certus_pki::{Diagnostic, error_code, pem};
use zeroize::Zeroizing;

pub(super) const CERTIFICATE: &str = pem::CERTIFICATE;
/// The suffix of the labels of private keys.
pub(super) const PRIVATE_KEY: &str = "PRIVATE KEY";

/// Far more than a few certificates need.
const PASTE_BYTES_MAX: usize = 256 * 1024;

/// Returns the certificates in the texts, without duplicates and other content.
pub(super) fn certificates(texts: &[&str]) -> Result<String, Diagnostic> {
    let mut all = String::new();
    for text in texts {
        let contents = match reader::read(text.as_bytes(), None) {
            Err(Unreadable::Empty | Unreadable::Unknown) => continue,
            read => read?,
        };
        for block in contents.labelled(CERTIFICATE) {
            let one = pem::encode(CERTIFICATE, &block.der);
            if !all.contains(&one) {
                all.push_str(&one);
            }
        }
    }
    Ok(all)
}

/// Returns the certificates in a file, as PEM.
pub(super) fn certificates_in(path: &Path) -> Result<String, Diagnostic> {
    let contents = certus_cli::input::contents(path, None)?;
    let all: String =
        contents.labelled(CERTIFICATE).map(|block| pem::encode(CERTIFICATE, &block.der)).collect();
    if all.is_empty() { Err(missing_error(path, "a certificate")) } else { Ok(all) }
}

/// Returns the private key in a file, as PEM.
pub(crate) fn key_in(path: &Path, passphrase: Option<&Passphrase>) -> Result<Zeroizing<String>, Diagnostic> {
    let contents = certus_cli::input::contents(path, passphrase)?;
    let key = contents.blocks.iter().find(|block| block.label.ends_with(PRIVATE_KEY));
    let key = key.ok_or_else(|| missing_error(path, "a private key"))?;
    Ok(Zeroizing::new(pem::encode(&key.label, &key.der)))
}

fn missing_error(path: &Path, what: &str) -> Diagnostic {
    Diagnostic::new(
        error_code::BAD_ENCODING,
        format!("{} does not contain {what}", certus_cli::input::display_path(path)),
    )
    .compared(what, "something else")
}

/// Returns the private key in a text, or the whole text if there is none.
pub(super) fn private_key(text: &str) -> Zeroizing<String> {
    let contents = reader::read(text.as_bytes(), None).unwrap_or_default();
    let key = contents.blocks.iter().find(|block| block.label.ends_with(PRIVATE_KEY));
    Zeroizing::new(key.map_or_else(|| text.to_owned(), |key| pem::encode(&key.label, &key.der)))
}

/// Reads lines until a block with this label ends, or the file whose path is entered instead. The terminal
/// does not show the input.
pub(super) fn paste(terminal: Terminal, what: &str, label: &str) -> Result<Zeroizing<String>, Diagnostic> {
    let _hidden = HiddenInput::begin();
    terminal.info(&format!("Paste {what}, from -----BEGIN to -----END, or enter the path of its file:"));
    let mut text = Zeroizing::new(String::with_capacity(PASTE_BYTES_MAX));
    let mut stdin = std::io::stdin().lock();
    let mut has_warned = false;
    loop {
        let line = line(&mut stdin)?;
        let line = std::str::from_utf8(&line).unwrap_or_default();
        if line.is_empty() || line.contains(char::from(HiddenInput::INTERRUPT)) {
            return Err(Diagnostic::new(
                error_code::USAGE,
                format!("nothing was written: the input of {what} was incomplete"),
            )
            .compared(format!("lines up to -----END {label}-----"), "less"));
        }
        if text.len() + line.len() > PASTE_BYTES_MAX {
            return Err(Diagnostic::new(error_code::OUT_OF_BOUNDS, format!("{what} is too long"))
                .compared(format!("at most {PASTE_BYTES_MAX} bytes"), "more"));
        }
        if !text.contains("-----BEGIN ") && !line.trim().is_empty() && !line.contains("-----") {
            let path = Path::new(line.trim());
            if path.is_file() {
                let read = Zeroizing::new(files::read_text(path)?);
                terminal.info(&format!("  read from {}", path.display()));
                return Ok(read);
            }
            // Other text may precede a block, so this is said only once.
            if !std::mem::replace(&mut has_warned, true) {
                terminal.info("  neither a file nor PEM, which begins with -----BEGIN");
            }
        }
        text.push_str(line.trim_end());
        text.push('\n');
        let line = line.trim();
        if line.starts_with("-----END ") && line.trim_end_matches('-').ends_with(label) {
            terminal.info("  done");
            return Ok(text);
        }
    }
}

/// Reads up to the end of a line or ctrl-c; returns nothing at the end of the input.
fn line(stdin: &mut impl BufRead) -> Result<Zeroizing<Vec<u8>>, Diagnostic> {
    let mut line = Zeroizing::new(Vec::with_capacity(PASTE_BYTES_MAX));
    loop {
        let part = stdin.fill_buf().map_err(|error| {
            Diagnostic::new(error_code::FILE, "cannot read the terminal").fact("the system says", error)
        })?;
        let is_end = |byte: &u8| matches!(*byte, b'\n' | HiddenInput::INTERRUPT);
        let taken = part.iter().position(is_end).map_or(part.len(), |at| at + 1);
        line.extend_from_slice(&part[..taken]);
        stdin.consume(taken);
        if taken == 0 || line.last().is_some_and(is_end) || line.len() > PASTE_BYTES_MAX {
            return Ok(line);
        }
    }
}
