//! Parses PEM texts into the parts of a generation. Pure: no I/O.

use certus_pki::cert::CertificateError;
use certus_pki::escape::shorten;
use certus_pki::key::KeyError;
use certus_pki::pem::{Block, PemError, X509_CRL};
use certus_pki::reader::{self, Contents, Unreadable};
use certus_pki::{Certificate, Diagnostic, PrivateKey, Root, error_code};

use super::material::{Material, MaterialError, Pair, Part, ROOTS_MAX};

/// The texts of a generation, borrowed from their source.
#[derive(Clone, Copy, Default)]
pub struct Texts<'a> {
    /// Key and chain in one text, and optionally roots.
    pub bundle: Option<&'a str>,
    /// The chain. Requires `key`.
    pub chain: Option<&'a str>,
    /// The key. Requires `chain`.
    pub key: Option<&'a str>,
    /// The roots. Replaces those in the bundle.
    pub roots: Option<&'a str>,
}

/// Parses the texts into a generation. Does not check it: see [`Material::check`].
///
/// # Errors
/// A text is not PEM, lacks an expected block, or has too many.
pub fn read_texts(texts: Texts<'_>) -> Result<Material, MaterialError> {
    let read = |part, text: Option<&str>| text.map(|text| contents(text, part)).transpose();
    let whole = read(Part::Bundle, texts.bundle)?;
    let chain = read(Part::Chain, texts.chain)?;
    let key = read(Part::Key, texts.key)?;
    let of_roots = read(Part::Roots, texts.roots)?;
    let mut pair = None;
    let mut roots = Vec::new();
    let mut ignored_roots = Vec::new();
    if let Some(whole) = &whole {
        (pair, roots) = bundle(whole)?;
    } else if let (Some(chain), Some(key)) = (&chain, &key) {
        let certificates = all(chain, Part::Chain)?.into_iter().map(|(_, certificate)| certificate);
        pair = Some(Pair::new(key_of(key, Part::Key)?, certificates.collect())?);
    }
    if let Some(contents) = &of_roots {
        (roots, ignored_roots) = parse_roots(contents)?;
    }
    if roots.len() > ROOTS_MAX {
        return Err(MaterialError::TooManyRoots { came: roots.len() });
    }
    let misplaced = of_roots.iter().filter_map(|contents| contents.labelled(X509_CRL).next()).map(|block| {
        let why = Diagnostic::new(error_code::BAD_CRL, "a CRL among the CA certificates has no effect");
        (Part::Roots, why.fact("line", block.line).hint("name its file as `crl` in `tls`"))
    });
    let misplaced: Vec<_> = misplaced.collect();
    let parts = [(Part::Bundle, whole), (Part::Chain, chain), (Part::Key, key), (Part::Roots, of_roots)];
    let unusable = parts.into_iter().flat_map(|(part, contents)| {
        let blocks = contents.map(|contents| contents.unusable).unwrap_or_default();
        blocks.into_iter().map(move |block| (part, block.why.fact("in", part).fact("line", block.line)))
    });
    Ok(Material::new(pair, roots)
        .with_ignored_roots(ignored_roots)
        .with_unusable_blocks(unusable.chain(misplaced).collect()))
}

/// Parses a generation from one text: a key, its chain, and optionally CA certificates. Self-signed CA
/// certificates are roots; all others are the chain, in their order.
///
/// # Errors
/// As [`read_texts`].
pub fn read_bundle(text: &str) -> Result<Material, MaterialError> {
    read_texts(Texts { bundle: Some(text), ..Texts::default() })
}

fn bundle(whole: &Contents) -> Result<(Option<Pair>, Vec<Root>), MaterialError> {
    let key = key_of(whole, Part::Bundle)?;
    let mut chain = Vec::new();
    let mut roots = Vec::new();
    for (line, certificate) in all(whole, Part::Bundle)? {
        let is_self_issued = certificate.issuer_der == certificate.subject_der;
        if certificate.is_ca && is_self_issued && certificate.verify_signed_by(&certificate) {
            roots.push(root(&certificate, line)?);
        } else {
            chain.push(certificate);
        }
    }
    Ok((Some(Pair::new(key, chain)?), roots))
}

/// Parses a text. Fails if it is truncated.
fn contents(text: &str, part: Part) -> Result<Contents, MaterialError> {
    let expected = if matches!(part, Part::Bundle | Part::Key) { KEY } else { CERTIFICATE };
    let absent = |came: &str| MaterialError::Absent { part, expected, came: came.to_owned() };
    let contents = reader::read(text.as_bytes(), None).map_err(|error| match error {
        Unreadable::Pem(error) => MaterialError::Pem { part, error },
        Unreadable::Empty => absent("nothing: the text is empty"),
        Unreadable::Unknown => absent("no PEM block"),
        Unreadable::Unusable(_) if part == Part::Key => MaterialError::Key(error.into()),
        error => MaterialError::Unreadable { part, error },
    })?;
    check_not_truncated(&contents).map_err(|error| MaterialError::Pem { part, error })?;
    Ok(contents)
}

/// Returns the roots of a text, and the errors of ignored ones, which this program does not support (see
/// [`Root::unusable_name`]). Fails if no root is left, and for any other certificate, because ignoring that
/// would hide a mistake.
fn parse_roots(contents: &Contents) -> Result<(Vec<Root>, Vec<MaterialError>), MaterialError> {
    let part = Part::Roots;
    let mut roots = Vec::new();
    let mut ignored_roots = Vec::new();
    for block in blocks(contents, part)? {
        let error = match Root::from_trusted_der(&block.der) {
            Ok(root) => {
                roots.push(root);
                continue;
            }
            Err(error) => error,
        };
        let unusable = Root::unusable_name(&block.der);
        let is_unusable = unusable.is_some();
        let name = unusable.or_else(|| Certificate::from_der(&block.der).ok().map(|other| other.subject));
        let which = name.unwrap_or_else(|| format!("a certificate in {part}"));
        let diagnostic = MaterialError::Certificate { which, line: Some(block.line), error };
        if !is_unusable {
            return Err(diagnostic);
        }
        ignored_roots.push(diagnostic);
    }
    if roots.is_empty() { Err(ignored_roots.swap_remove(0)) } else { Ok((roots, ignored_roots)) }
}

/// Fails if the text ends within a block or within the first line of one, because the file may still be
/// written. A file that ends between two blocks looks complete.
fn check_not_truncated(contents: &Contents) -> Result<(), PemError> {
    contents.cut_off.map_or(Ok(()), |line| Err(PemError::Unended { line }))
}

const KEY: &str = "private key";
const CERTIFICATE: &str = "certificate";

fn root(certificate: &Certificate, line: usize) -> Result<Root, MaterialError> {
    Root::from_der(&certificate.der).map_err(|error| MaterialError::Certificate {
        which: certificate.subject.clone(),
        line: Some(line),
        error,
    })
}

fn key_of(contents: &Contents, part: Part) -> Result<PrivateKey, MaterialError> {
    contents.private_key(None).map_err(|error| match error {
        KeyError::NotOne { came: 0 } => MaterialError::Absent { part, expected: KEY, came: labels(contents) },
        KeyError::Pem(error) => MaterialError::Pem { part, error },
        error => MaterialError::Key(error),
    })
}

/// Returns all certificates of a text with their lines. Fails if there is none.
fn all(contents: &Contents, part: Part) -> Result<Vec<(usize, Certificate)>, MaterialError> {
    let read = blocks(contents, part)?.into_iter().map(|block| {
        let certificate = Certificate::from_der(&block.der);
        let certificate = certificate.map_err(|error| unusable(part, block.line, error))?;
        Ok((block.line, certificate))
    });
    read.collect()
}

fn unusable(part: Part, line: usize, error: CertificateError) -> MaterialError {
    MaterialError::Certificate { which: format!("a certificate in {part}"), line: Some(line), error }
}

/// Returns the certificate blocks of a text. Fails if there is none.
fn blocks(contents: &Contents, part: Part) -> Result<Vec<&Block>, MaterialError> {
    let blocks = contents.certificate_blocks().map_err(|error| match error {
        CertificateError::Pem(error) => MaterialError::Pem { part, error },
        CertificateError::AtLine { line, error } => unusable(part, line, *error),
        _ => MaterialError::Absent { part, expected: CERTIFICATE, came: labels(contents) },
    })?;
    // Limits only the work. The length of a chain is checked later.
    if blocks.len() > ROOTS_MAX {
        return Err(MaterialError::TooManyRoots { came: blocks.len() });
    }
    Ok(blocks)
}

/// Returns the labels of the blocks in a text, for messages.
fn labels(contents: &Contents) -> String {
    /// More labels would make the message unreadable.
    const SHOWN_MAX: usize = 4;
    let label = |block: &Block| shorten(&block.label, 40);
    let shown: Vec<String> = contents.blocks.iter().take(SHOWN_MAX).map(label).collect();
    let more = if contents.blocks.len() > SHOWN_MAX { ", …" } else { "" };
    format!("{}{more}", shown.join(", "))
}

#[cfg(test)]
mod tests;
