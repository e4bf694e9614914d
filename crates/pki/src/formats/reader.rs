//! Reads files with certificates and keys: PEM text in every encoding and notation, DER, and containers. All
//! files of users and other programs are read here.
//!
//! The reader returns blocks of known kinds without checking their content. Errors name what cannot be used.
//!
//! ```
//! use certus_pki::{KeyType, PrivateKey, pem, reader};
//!
//! // As Notepad saves it.
//! let key = PrivateKey::generate(KeyType::P256)?;
//! let saved = format!("\u{feff}web-1\r\n{}", key.to_pem()?.replace('\n', "\r\n"));
//! let contents = reader::read(saved.as_bytes(), None)?;
//! assert_eq!(contents.blocks[0].label, pem::PRIVATE_KEY);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

use zeroize::Zeroizing;

use crate::base::diagnostic::{Diagnostic, Explain};
use crate::base::error_code;
use crate::encoding::pem::{self, BLOCKS_MAX, Block, Flaw, PemError};
use crate::key::{KeyError, Passphrase};
use crate::names::name::shown;

mod alias;
mod containers;
mod from_pem;
mod object_kind;
mod openssl_trust;
mod selection;
mod traditional;

pub use crate::encoding::text::{EncodingError, text};
pub use crate::encoding::unsupported::UnsupportedFormat;

/// The content of a file.
#[derive(Clone, Default)]
#[non_exhaustive]
pub struct Contents {
    /// The objects in order. They have the usual labels ([`pem::CERTIFICATE`] and others), even if the file
    /// has different ones.
    pub blocks: Vec<Block>,
    /// The blocks that cannot be used.
    pub unusable: Vec<UnusableBlock>,
    /// The line of the block in which the text ends: the file was truncated, or is still being written.
    pub cut_off: Option<usize>,
    /// The aliases of the keys of PKCS#12 containers, with their indexes in `blocks`.
    aliases: Vec<(String, usize)>,
}

/// A block that cannot be used.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct UnusableBlock {
    /// The line, from 1, of its `BEGIN`.
    pub line: usize,
    /// The block's label.
    pub label: String,
    /// The reason, with the next step.
    pub why: Diagnostic,
    /// The reason for callers with typed errors.
    reason: Reason,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Reason {
    Pem(PemError),
    Key(KeyError),
    Other,
}

impl Contents {
    /// Returns the blocks with this label.
    pub fn labelled(&self, label: &str) -> impl Iterator<Item = &Block> {
        self.blocks.iter().filter(move |block| block.label == label)
    }

    /// Returns the blocks as PEM text.
    pub fn to_pem(&self) -> Zeroizing<String> {
        let blocks: Vec<Zeroizing<String>> =
            self.blocks.iter().map(|block| Zeroizing::new(pem::encode(&block.label, &block.der))).collect();
        let mut text = Zeroizing::new(String::with_capacity(blocks.iter().map(|block| block.len()).sum()));
        blocks.iter().for_each(|block| text.push_str(block));
        text
    }
}

/// Reads the bytes of a file. The passphrase decrypts containers, and keys in openssl's traditional encryption.
/// Encrypted PKCS#8 keys stay encrypted.
///
/// # Errors
/// The file has no usable object. The error names what it is.
pub fn read(bytes: &[u8], passphrase: Option<&Passphrase>) -> Result<Contents, Unreadable> {
    let mut reading = Reading { passphrase, contents: Contents::default() };
    reading.read_any(bytes, false)?;
    let contents = reading.contents;
    if !contents.blocks.is_empty() {
        return Ok(contents);
    }
    // A caller that reads only the blocks would take the file for empty.
    let is_signature = |block: &UnusableBlock| block.label.starts_with(PGP);
    let unusable = contents.unusable;
    let first = unusable.iter().position(|block| !is_signature(block)).unwrap_or_default();
    Err(match unusable.into_iter().nth(first) {
        Some(UnusableBlock { reason: Reason::Pem(error), .. }) => Unreadable::Pem(error),
        Some(only) => Unreadable::Unusable(Box::new(only)),
        None => Unreadable::Unknown,
    })
}

/// Returns the text of a file for parsers of PEM text. If the file is not text, its objects are written as
/// PEM.
///
/// # Errors
/// Those of [`read`], if the file is not text.
pub fn pem_text(bytes: &[u8], passphrase: Option<&Passphrase>) -> Result<Zeroizing<String>, Unreadable> {
    let is_control = |byte: &u8| byte.is_ascii_control() && !byte.is_ascii_whitespace();
    if object_kind::first(bytes).is_none() && crate::encoding::unsupported::by_bytes(bytes).is_none() {
        let text = crate::encoding::text::ascii(bytes);
        if text.contains("-----BEGIN ") || !text.as_bytes().iter().any(is_control) {
            return Ok(text);
        }
    }
    Ok(read(bytes, passphrase)?.to_pem())
}

/// Begins the labels of signed text and its signature.
const PGP: &str = "PGP ";

/// The labels of containers.
const CONTAINERS: [&str; 4] = ["PKCS7", "CMS", "PKCS #7 SIGNED DATA", "PKCS12"];

struct Reading<'a> {
    passphrase: Option<&'a Passphrase>,
    contents: Contents,
}

impl Reading<'_> {
    /// Reads an object of any kind. `bytes` may be the result of decoding base64.
    fn read_any(&mut self, bytes: &[u8], was_base64: bool) -> Result<(), Unreadable> {
        if object_kind::first(bytes).is_some() {
            self.read_der(bytes);
            return Ok(());
        }
        if let Some(foreign) = crate::encoding::unsupported::by_bytes(bytes) {
            return Err(Unreadable::Unsupported(foreign));
        }
        let narrow;
        let text = match std::str::from_utf8(bytes) {
            Ok(text) if !text.contains('\0') => text,
            _ => {
                narrow = crate::encoding::text::ascii(bytes);
                narrow.as_str()
            }
        };
        if text.trim_matches(|c: char| c.is_whitespace() || c == '\u{feff}').is_empty() {
            return Err(Unreadable::Empty);
        }
        let scan = pem::scan(text)?;
        if !scan.found.is_empty() {
            self.contents.cut_off = scan.cut_off;
            scan.found.into_iter().for_each(|found| self.read_block(found));
            return Ok(());
        }
        // The value of a Kubernetes Secret, or a certificate in XML or JSON.
        let decoded = if was_base64 { None } else { pem::bare(text) };
        if let Some(decoded) = decoded
            && (object_kind::first(&decoded).is_some() || decoded.starts_with(b"-----BEGIN "))
        {
            return self.read_any(&decoded, true);
        }
        Err(match (crate::encoding::unsupported::by_text(text), scan.in_comment, scan.cut_off) {
            (Some(foreign), _, _) => Unreadable::Unsupported(foreign),
            (_, Some(line), _) => Unreadable::InComment { line },
            (_, _, Some(line)) if text.trim_start().starts_with('-') => PemError::Unended { line }.into(),
            _ => Unreadable::Unknown,
        })
    }

    /// Reads concatenated DER objects.
    fn read_der(&mut self, bytes: &[u8]) {
        let mut rest = bytes;
        while let Some((kind, object, behind)) = object_kind::first(rest) {
            self.add_object(kind, object, 1);
            rest = behind;
            if self.contents.blocks.len() > BLOCKS_MAX {
                break;
            }
        }
        if rest.iter().any(|byte| *byte != 0 && !byte.is_ascii_whitespace()) {
            let diagnostic = format!("{} bytes after it have an unknown format", rest.len());
            self.reject(1, "", Diagnostic::new(error_code::BAD_ENCODING, diagnostic), Reason::Other);
        }
    }

    fn read_block(&mut self, found: pem::Found<'_>) {
        let line = found.line;
        let label = found.label.trim();
        if label.starts_with(PGP) {
            let diagnostic =
                Diagnostic::new(error_code::BAD_ENCODING, format!("the content of the {label} is not read"));
            return self.reject(line, label, diagnostic, Reason::Other);
        }
        let der = match found.der {
            Ok(der) => der,
            Err(Flaw::Encrypted { header, data }) => {
                match traditional::decrypt(&header, &data, self.passphrase) {
                    Ok(der) => der,
                    Err(error) => return self.reject_key(line, label, error),
                }
            }
            Err(flaw) => {
                let error = flaw.in_block(line);
                return self.reject(line, label, error.explain(), Reason::Pem(error));
            }
        };
        if label == "OPENSSH PRIVATE KEY" {
            let actual = crate::encoding::unsupported::openssh(&der).form().to_owned();
            return self.reject_key(line, label, KeyError::Form { came: actual });
        }
        let object = match object_kind::split(&der).filter(|_| label == "TRUSTED CERTIFICATE") {
            Some((certificate, settings)) => match openssl_trust::check(settings) {
                Ok(()) => certificate,
                Err(why) => return self.reject(line, label, why, Reason::Other),
            },
            None => &der[..],
        };
        // Some programs write the wrong label, and others ignore it.
        match object_kind::of(object) {
            Some(kind) => self.add_object(kind, object, line),
            None if CONTAINERS.contains(&label) => {
                let diagnostic = Diagnostic::new(error_code::BAD_ENCODING, "the container cannot be read");
                self.reject(line, label, diagnostic.compared(label, "other bytes"), Reason::Other);
            }
            None => self.add_block(usual_label(label), object, line),
        }
    }

    fn add_object(&mut self, kind: object_kind::Kind, object: &[u8], line: usize) {
        if let Some(label) = kind.label() {
            return self.add_block(label, object, line);
        }
        let (label, opened) = match kind {
            object_kind::Kind::Pkcs12 => {
                let opened = containers::pkcs12(object, self.passphrase).map(|(objects, aliases)| {
                    let placed = aliases.into_iter().zip(self.contents.blocks.len()..);
                    self.contents.aliases.extend(placed.filter_map(|(alias, place)| Some((alias?, place))));
                    objects
                });
                ("PKCS12", opened)
            }
            _ => ("PKCS7", containers::cms(object)),
        };
        match opened {
            Ok(objects) => objects.iter().for_each(|(label, object)| self.add_block(label, object, line)),
            Err(why) => self.reject(line, label, why, Reason::Other),
        }
    }

    fn add_block(&mut self, label: &str, object: &[u8], line: usize) {
        let block = Block { label: label.to_owned(), der: Zeroizing::new(object.to_vec()), line };
        self.contents.blocks.push(block);
    }

    fn reject_key(&mut self, line: usize, label: &str, error: KeyError) {
        self.reject(line, label, error.explain(), Reason::Key(error));
    }

    fn reject(&mut self, line: usize, label: &str, why: Diagnostic, reason: Reason) {
        let label = shown(usual_label(label));
        self.contents.unusable.push(UnusableBlock { line, label, why, reason });
    }
}

/// Returns the usual label for the variants of openssl and others.
fn usual_label(label: &str) -> &str {
    match label {
        "X509 CERTIFICATE" | "TRUSTED CERTIFICATE" => pem::CERTIFICATE,
        "NEW CERTIFICATE REQUEST" => pem::CERTIFICATE_REQUEST,
        "CRL" => pem::X509_CRL,
        other => other,
    }
}

/// The reason why a file cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Unreadable {
    /// The PEM text is malformed.
    #[error(transparent)]
    Pem(#[from] PemError),
    /// The only block cannot be used.
    #[error("{}", .0.why.message)]
    Unusable(Box<UnusableBlock>),
    /// There is only white space.
    #[error("the file is empty")]
    Empty,
    /// All blocks are in comments.
    #[error("the PEM block on line {line} is in a comment, and there is no other")]
    InComment {
        /// The line of the first one.
        line: usize,
    },
    /// The input has a known but unsupported format.
    #[error("the file is {0}")]
    Unsupported(UnsupportedFormat),
    /// The format is unknown.
    #[error("the file has an unknown format")]
    Unknown,
}

impl Explain for Unreadable {
    fn explain(&self) -> Diagnostic {
        const EXPECTED: &str = "a certificate, CSR, CRL, key or container";
        let diagnostic = Diagnostic::new(error_code::BAD_ENCODING, self.to_string());
        match self {
            Unreadable::Pem(error) => error.explain(),
            // Containers are usually binary files, without lines.
            Unreadable::Unusable(block) if CONTAINERS.contains(&block.label.as_str()) => block.why.clone(),
            Unreadable::Unusable(block) => block.why.clone().fact("line", block.line),
            Unreadable::Empty => diagnostic.compared(EXPECTED, "nothing"),
            Unreadable::InComment { .. } => diagnostic.hint("remove the text before -----BEGIN on its line"),
            Unreadable::Unsupported(foreign) => {
                diagnostic.compared(EXPECTED, foreign).hint(foreign.conversion())
            }
            Unreadable::Unknown => diagnostic.compared(EXPECTED, "something else"),
        }
    }
}

crate::into_diagnostic!(Unreadable);
