//! Decodes text files of editors, shells and spreadsheets.

use std::fmt;

use zeroize::Zeroizing;

use crate::base::diagnostic::{Diagnostic, Explain};
use crate::base::error_code;

const UTF8_MARK: &[u8] = &[0xef, 0xbb, 0xbf];
const LITTLE_MARK: &[u8] = &[0xff, 0xfe];
const BIG_MARK: &[u8] = &[0xfe, 0xff];

/// Decodes a text of which only ASCII matters, such as PEM. It accepts all bytes.
///
/// In UTF-16, a zero precedes or follows each ASCII character. This also reads files to which programs
/// appended in another encoding.
pub(crate) fn ascii(bytes: &[u8]) -> Zeroizing<String> {
    let is_wide = [LITTLE_MARK, BIG_MARK].iter().any(|mark| bytes.starts_with(mark)) || bytes.contains(&0);
    let mut narrow = Zeroizing::new(Vec::with_capacity(bytes.len()));
    narrow.extend(bytes.iter().filter(|byte| !is_wide || !matches!(byte, 0 | 0xfe | 0xff)));
    // One allocation, because it may be a key.
    let mut text = Zeroizing::new(String::with_capacity(bytes.len()));
    for chunk in narrow.utf8_chunks() {
        text.push_str(chunk.valid());
        if !chunk.invalid().is_empty() {
            text.push('?');
        }
    }
    text
}

/// Decodes a text without its byte-order mark: UTF-8, or UTF-16 with or without a mark. Lines end with LF or
/// CR LF.
///
/// # Errors
/// The encoding is another.
pub fn text(bytes: &[u8]) -> Result<Zeroizing<String>, EncodingError> {
    if let Some(rest) = bytes.strip_prefix(LITTLE_MARK) {
        return decode_utf16(rest, u16::from_le_bytes);
    }
    if let Some(rest) = bytes.strip_prefix(BIG_MARK) {
        return decode_utf16(rest, u16::from_be_bytes);
    }
    // In every supported file, the first character is ASCII.
    match bytes {
        [0, first, ..] if *first != 0 => return decode_utf16(bytes, u16::from_be_bytes),
        [first, 0, ..] if *first != 0 => return decode_utf16(bytes, u16::from_le_bytes),
        _ => {}
    }
    let bytes = bytes.strip_prefix(UTF8_MARK).unwrap_or(bytes);
    match std::str::from_utf8(bytes) {
        Ok(text) => Ok(normalize_line_ends(Zeroizing::new(text.to_owned()))),
        Err(error) => Err(EncodingError::after(&bytes[..error.valid_up_to()])),
    }
}

fn decode_utf16(bytes: &[u8], unit: impl Fn([u8; 2]) -> u16) -> Result<Zeroizing<String>, EncodingError> {
    let (units, odd) = bytes.as_chunks::<2>();
    let mut text = Zeroizing::new(String::with_capacity(units.len() * 3));
    for decoded in char::decode_utf16(units.iter().map(|pair| unit(*pair))) {
        match decoded {
            Ok(c) => text.push(c),
            Err(_) => return Err(EncodingError::after(text.as_bytes())),
        }
    }
    if odd.is_empty() { Ok(normalize_line_ends(text)) } else { Err(EncodingError::after(text.as_bytes())) }
}

/// Replaces the line ends of classic Mac OS, a single CR, which Excel still writes for Macs.
fn normalize_line_ends(text: Zeroizing<String>) -> Zeroizing<String> {
    if text.contains('\n') { text } else { Zeroizing::new(text.replace('\r', "\n")) }
}

/// Bytes that are not text. The error does not contain them, because they may be a secret.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct EncodingError {
    /// The line, from 1, of the first invalid byte.
    pub line: usize,
}

impl EncodingError {
    fn after(text: &[u8]) -> EncodingError {
        EncodingError { line: text.iter().filter(|byte| **byte == b'\n').count() + 1 }
    }
}

impl fmt::Display for EncodingError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {} is not text in UTF-8 or UTF-16", self.line)
    }
}

impl std::error::Error for EncodingError {}

impl Explain for EncodingError {
    fn explain(&self) -> Diagnostic {
        Diagnostic::new(error_code::BAD_ENCODING, self.to_string())
            .compared("UTF-8 or UTF-16", "other bytes, Latin-1 perhaps")
            .hint("iconv -f WINDOWS-1252 -t UTF-8 OLD > NEW")
    }
}

crate::into_diagnostic!(EncodingError);
