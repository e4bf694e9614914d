//! `certus key change-passphrase`: encrypts the keys in a file with another passphrase, or decrypts them. The
//! rest of the file stays identical.

use std::ops::Range;

use certus_cli::args::ChangePassphrase;
use certus_cli::context::Context;
use certus_cli::files::rewrite::rewrite;
use certus_cli::files::secret;
use certus_cli::input::display_path;
use certus_cli::output::terminal::{Exit, count};
use certus_hsm::KeyUri;
use certus_pki::key::{KeyError, Passphrase};
use certus_pki::{Diagnostic, Explain, PrivateKey, Sha256, Signer, error_code, pem};
use serde::Serialize;
use zeroize::Zeroizing;

#[derive(Serialize)]
struct Report {
    file: String,
    /// The hash of the first key.
    key_hash: String,
    encrypted: bool,
    keys: u64,
}

pub(crate) async fn run(context: &Context, change: ChangePassphrase) -> Result<Exit, Diagnostic> {
    let old = change.passphrase_file.as_deref().map(secret::passphrase).transpose()?;
    let new = change.new_passphrase_file.as_deref().map(secret::passphrase).transpose()?;
    let bytes = Zeroizing::new(certus_cli::input::read(&change.file)?);
    if KeyUri::is_one(&bytes) {
        return Err(Diagnostic::new(error_code::HARDWARE_KEY, "a key in a PKCS#11 token has no passphrase")
            .fact("file", display_path(&change.file))
            .hint("change the token's PIN with the vendor's tool"));
    }
    let (content, keys) = reencrypt(&bytes, old.as_ref(), new.as_ref())
        .map_err(|error| error.explain().fact("file", display_path(&change.file)))?;
    if certus_cli::input::is_stdio(&change.file) {
        return context.terminal.bytes(&content).map(|()| Exit::Done);
    }
    // An unencrypted key must not be readable by others, even if the encrypted one was.
    let mode = |mode: u32| if new.is_some() { mode } else { mode & !0o007 };
    let replaced = rewrite(&change.file, &content, mode)?;
    let file = display_path(&change.file);
    if !replaced.kept_owner {
        context.terminal.note(&format!("the owner or group of {file} has changed: only root can keep them"));
    }
    if replaced.has_other_names {
        context.terminal.note(&format!("{file} has other hard links, which still have the old content"));
    }
    let report = Report {
        key_hash: keys.first().map(ToString::to_string).unwrap_or_default(),
        encrypted: new.is_some(),
        keys: keys.len() as u64,
        file,
    };
    context.terminal.report(&report, || {
        let now = if report.encrypted { "encrypted with the new passphrase" } else { "no longer encrypted" };
        let number = if keys.len() > 1 { format!("{}, ", count(report.keys, "key")) } else { String::new() };
        let link = match std::fs::symlink_metadata(&change.file) {
            Ok(meta) if meta.is_symlink() => format!(" (a link to {})", replaced.target.display()),
            _ => String::new(),
        };
        format!("changed  {}{link}  {number}{now}", report.file)
    });
    Ok(Exit::Done)
}

/// Returns the file with its private keys encrypted by the new passphrase, and the hashes of the keys.
///
/// All keys are changed: one that stayed unencrypted would make the passphrase useless.
fn reencrypt(
    bytes: &[u8],
    old: Option<&Passphrase>,
    new: Option<&Passphrase>,
) -> Result<(Zeroizing<Vec<u8>>, Vec<Sha256>), KeyError> {
    let encode = |key: &PrivateKey| -> Result<Zeroizing<String>, KeyError> {
        match new {
            Some(new) => key.to_encrypted_pem(new).map(Into::into),
            None => key.to_pem(),
        }
    };
    let blocks = key_blocks(bytes);
    if blocks.is_empty()
        && let Ok(key) = PrivateKey::from_der(bytes, old)
    {
        let blocks = pem::decode(&encode(&key)?).map_err(KeyError::Pem)?;
        let der = blocks.into_iter().next().map(|block| block.der).unwrap_or_default();
        return Ok((der, vec![key.public_key().hash()]));
    }
    let mut content = Zeroizing::new(Vec::new());
    let mut keys = Vec::new();
    let mut from = 0;
    // One allocation: a growing buffer would leave copies of the keys in memory.
    content.reserve(bytes.len() + blocks.len() * KEY_TEXT_BYTES);
    for block in blocks {
        let text = String::from_utf8_lossy(&bytes[block.clone()]);
        let key = PrivateKey::from_pem_with(&text, old)?;
        content.extend_from_slice(&bytes[from..block.start]);
        let line_end = if text.contains("\r\n") { "\r\n" } else { "\n" };
        let before = bytes[..block.start].rsplit(|byte| *byte == b'\n').next().unwrap_or_default();
        // A key in a YAML file is indented.
        let indent = if before.iter().all(|byte| matches!(byte, b' ' | b'\t')) { before } else { b"" };
        for (index, line) in encode(&key)?.lines().enumerate() {
            if index > 0 {
                content.extend_from_slice(line_end.as_bytes());
                content.extend_from_slice(indent);
            }
            content.extend_from_slice(line.as_bytes());
        }
        keys.push(key.public_key().hash());
        from = block.end;
    }
    if keys.is_empty() {
        return Err(KeyError::NotOne { came: 0 });
    }
    content.extend_from_slice(&bytes[from..]);
    Ok((content, keys))
}

/// More than the text of any key: encrypted RSA with 8192 bits.
const KEY_TEXT_BYTES: usize = 16 << 10;

/// Returns the ranges of the private keys, from `-----BEGIN` to the end of the `-----END` line.
fn key_blocks(bytes: &[u8]) -> Vec<Range<usize>> {
    const BEGIN: &[u8] = b"-----BEGIN ";
    let find = |from: usize, what: &[u8]| {
        let found = bytes[from..].windows(what.len()).position(|window| window == what);
        found.map(|at| from + at)
    };
    let mut blocks = Vec::new();
    let mut from = 0;
    while let Some(begin) = find(from, BEGIN) {
        from = begin + BEGIN.len();
        let Some(dashes) = find(from, b"-----") else { break };
        let label = &bytes[from..dashes];
        if !label.ends_with(pem::PRIVATE_KEY.as_bytes()) {
            continue;
        }
        let end = [b"-----END ", label, b"-----"].concat();
        // A block without its end is passed on, and the parser refuses it.
        from = find(dashes, &end).map_or(bytes.len(), |at| at + end.len());
        blocks.push(begin..from);
    }
    blocks
}

#[cfg(test)]
mod tests {
    use certus_pki::KeyType;

    use super::*;

    fn key() -> (PrivateKey, Zeroizing<String>) {
        let key = PrivateKey::generate(KeyType::P256).ok().unwrap();
        let text = key.to_pem().unwrap();
        (key, text)
    }

    #[test]
    fn everything_but_the_keys_stays_identical() {
        let ((one, first), (other, second)) = (key(), key());
        let first = first.replace('\n', "\r\n");
        let bytes = [
            b"\xef\xbb\xbf# \xfc Latin-1\r\n" as &[u8],
            first.as_bytes(),
            b"-----BEGIN CERTIFICATE-----\nnot looked at\n-----END CERTIFICATE-----",
            second.as_bytes(),
            b"the last line has no end",
        ]
        .concat();
        let new = Passphrase::new("new".to_owned());
        let (content, keys) = reencrypt(&bytes, None, Some(&new)).unwrap();
        assert_eq!(keys, [one.public_key().hash(), other.public_key().hash()]);
        let rest = |bytes: &[u8]| {
            let mut rest = bytes.to_vec();
            key_blocks(bytes).into_iter().rev().for_each(|block| drop(rest.drain(block)));
            rest
        };
        assert_eq!(rest(&content), rest(&bytes));
        assert!(!content.windows(19).any(|window| window == b"BEGIN PRIVATE KEY--"));
        let (back, _) = reencrypt(&content, Some(&new), None).unwrap();
        assert_eq!(back.as_slice(), bytes);
        assert_eq!(reencrypt(&content, None, None).err(), Some(KeyError::PassphraseNeeded));
    }

    #[test]
    fn a_key_in_a_yaml_file_keeps_its_indentation() {
        let (_, text) = key();
        let yaml =
            format!("tls:\n  key_pem: |\n    {}\n  cert: x\n", text.trim_end().replace('\n', "\n    "));
        let new = Passphrase::new("new".to_owned());
        let (content, _) = reencrypt(yaml.as_bytes(), None, Some(&new)).unwrap();
        let content = std::str::from_utf8(&content).unwrap();
        assert!(content.contains("\n    -----END ENCRYPTED PRIVATE KEY-----\n  cert: x\n"), "{content}");
        assert!(content.lines().skip(2).take(3).all(|line| line.starts_with("    ")), "{content}");
    }

    #[test]
    fn der_stays_der_and_a_file_without_a_key_is_an_error() {
        let (key, _) = key();
        let new = Passphrase::new("new".to_owned());
        let (content, _) = reencrypt(&key.to_pkcs8_der().unwrap(), None, Some(&new)).unwrap();
        assert_eq!(PrivateKey::from_der(&content, Some(&new)).ok().unwrap().public_key(), key.public_key());
        assert_eq!(reencrypt(b"nothing", None, None).err(), Some(KeyError::NotOne { came: 0 }));
    }
}
