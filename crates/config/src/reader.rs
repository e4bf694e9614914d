//! Reads the values of one document. Each error names its file and line.
//!
//! An error quotes the line only if the document has no PEM text, no secret key and no variable (I7).

use std::cell::RefCell;
use std::path::{Path, PathBuf};

use certus_pki::escape::shorten;
use certus_pki::{Diagnostic, EndpointUrl, error_code};
use serde_saphyr::Spanned;

use super::expand::{self, Expanded};
use super::keys::SECTIONS;
use super::value::{Branch, Hidden, Text, Tree};
use crate::spelling::nearest;
use crate::yaml_error;

/// A document that is being read.
pub(super) struct Reader<'a> {
    pub(super) text: &'a str,
    pub(super) path: &'a Path,
    pub(super) lookup: &'a dyn Fn(&str) -> Option<String>,
    /// The files that the node opens when it starts, other than certificates.
    pub(super) files: RefCell<Vec<NeededFile>>,
}

/// A file that the node opens when it starts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct NeededFile {
    pub(super) key: &'static str,
    pub(super) line: u64,
    pub(super) path: PathBuf,
    pub(super) content: FileContent,
}

/// The kind of content of a file. It decides which permissions the file may have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FileContent {
    Public,
    Key,
    Token,
    Program,
}

impl Reader<'_> {
    /// Returns the scalar with its variables replaced.
    pub(super) fn value(&self, raw: &Text) -> Result<Expanded, Diagnostic> {
        self.expanded(raw, &raw.value)
    }

    /// Returns the secret with its variables replaced.
    pub(super) fn secret(&self, raw: &Hidden) -> Result<Expanded, Diagnostic> {
        self.expanded(raw, &raw.value.0)
    }

    /// Replaces the variables in `text`, the scalar at `raw`.
    pub(super) fn expanded<T>(&self, raw: &Spanned<T>, text: &str) -> Result<Expanded, Diagnostic> {
        let names = RefCell::new(Vec::new());
        let lookup = |name: &str| {
            names.borrow_mut().push(name.to_owned());
            (self.lookup)(name)
        };
        let value = expand::expand(text, &lookup).map_err(|error| self.error_at(raw, &error.to_string()))?;
        if value.text.contains("PRIVATE KEY-----") || has_credentials(&value.text) {
            // Hooks do not inherit variables with secrets, except for `*_proxy`, which they need to reach the network.
            let is_own = |name: &&String| !name.to_ascii_lowercase().ends_with("_proxy");
            names.borrow().iter().filter(is_own).for_each(|name| certus_os::child::withhold(name));
        }
        Ok(value)
    }

    /// Parses a scalar.
    pub(super) fn parsed<T: std::str::FromStr>(&self, key: &str, raw: &Text) -> Result<T, Diagnostic>
    where
        T::Err: std::fmt::Display,
    {
        let value = self.value(raw)?;
        value.text.parse().map_err(|error: T::Err| self.invalid(key, raw, value.substituted, &error))
    }

    /// Parses a scalar, if there is one.
    pub(super) fn optional<T: std::str::FromStr>(
        &self,
        key: &str,
        raw: Option<&Text>,
    ) -> Result<Option<T>, Diagnostic>
    where
        T::Err: std::fmt::Display,
    {
        raw.map(|raw| self.parsed(key, raw)).transpose()
    }

    /// Reads a scalar that must be one of `words`.
    pub(super) fn one_of<T: Copy>(
        &self,
        key: &str,
        raw: &Text,
        words: &[(&str, T)],
    ) -> Result<T, Diagnostic> {
        let value = self.value(raw)?;
        // Templates also write the other spellings of YAML 1.2 10.3.2.
        let text = match value.text.as_str() {
            "True" | "TRUE" => "true",
            "False" | "FALSE" => "false",
            text => text,
        };
        if let Some((_, meaning)) = words.iter().find(|(word, _)| *word == text) {
            return Ok(*meaning);
        }
        let expected: Vec<&str> = words.iter().map(|(word, _)| *word).collect();
        Err(self.unexpected(key, raw, &value, "invalid value", &expected.join(", ")))
    }

    /// Reads a scalar that must be one of `words`; `default` if there is none.
    pub(super) fn one_of_or<T: Copy>(
        &self,
        key: &str,
        raw: Option<&Text>,
        words: &[(&str, T)],
        default: T,
    ) -> Result<T, Diagnostic> {
        raw.map_or(Ok(default), |raw| self.one_of(key, raw, words))
    }

    /// Reads true or false; `default` if there is no value.
    pub(super) fn flag(&self, key: &str, raw: Option<&Text>, default: bool) -> Result<bool, Diagnostic> {
        self.one_of_or(key, raw, &[("true", true), ("false", false)], default)
    }

    /// Reads a number from 1 to `max`.
    pub(super) fn number(&self, key: &str, raw: &Text, max: u32) -> Result<u32, Diagnostic> {
        let value = self.value(raw)?;
        match value.text.parse::<u32>() {
            Ok(number) if (1..=max).contains(&number) => Ok(number),
            _ => Err(self.unexpected(key, raw, &value, "invalid number", &format!("1 to {max}"))),
        }
    }

    /// Reads an address, HOST:PORT.
    pub(super) fn address(&self, key: &str, raw: &Text) -> Result<String, Diagnostic> {
        let value = self.value(raw)?;
        if is_address(&value.text) {
            return Ok(value.text);
        }
        let expected = "HOST:PORT, as 127.0.0.1:9443 or [::1]:9443";
        Err(self.unexpected(key, raw, &value, "not an address", expected))
    }

    /// Reads one address, or several separated by commas as in `--manager`.
    pub(super) fn addresses(&self, key: &str, raw: &Text) -> Result<Vec<String>, Diagnostic> {
        let value = self.value(raw)?;
        let addresses = value.text.split(',').map(str::trim).filter(|address| !address.is_empty());
        let plain = |address: &str| match EndpointUrl::read(address) {
            Ok(Some(url)) if url == EndpointUrl::plain(url.address.clone()) => Ok(url.address.to_string()),
            Ok(None) => Ok(address.to_owned()),
            _ => {
                let error = self.error_at(raw, &format!("{key}: a manager's URL has only an address here"));
                Err(error.hint("certus://HOST:PORT; give the root fingerprint with --manager or --pin"))
            }
        };
        let addresses: Vec<String> = addresses.map(plain).collect::<Result<_, _>>()?;
        match !addresses.is_empty() && addresses.iter().all(|address| is_address(address)) {
            true => Ok(addresses),
            false => self.address(key, raw).map(|address| vec![address]),
        }
    }

    /// Reads a path.
    pub(super) fn path_of(&self, raw: &Text) -> Result<PathBuf, Diagnostic> {
        let value = self.value(raw)?.text;
        // Later errors would print the path.
        if certus_pki::token::looks_like_secret(&value) && !Path::new(&value).exists() {
            let error = self.error_at(raw, "a path is expected here, but this looks like a token");
            return Err(error.hint("write the token into a file, and name that file"));
        }
        if value.is_empty() { Err(self.error_at(raw, "the path is empty")) } else { Ok(value.into()) }
    }

    /// Reads the path of a file that the node opens when it starts.
    pub(super) fn needed_file(
        &self,
        key: &'static str,
        raw: &Text,
        is_secret: bool,
    ) -> Result<PathBuf, Diagnostic> {
        let path = self.path_of(raw)?;
        self.needs(key, raw, &path, is_secret);
        Ok(path)
    }

    /// Records a file that the node opens when it starts.
    pub(super) fn needs<T>(&self, key: &'static str, raw: &Spanned<T>, path: &Path, is_secret: bool) {
        self.record(key, raw, path, if is_secret { FileContent::Key } else { FileContent::Public });
    }

    /// Reads the path of a file with a token, and records that the node opens it when it starts.
    pub(super) fn token_file(&self, key: &'static str, raw: &Text) -> Result<PathBuf, Diagnostic> {
        let path = self.path_of(raw)?;
        self.record(key, raw, &path, FileContent::Token);
        Ok(path)
    }

    /// Reads the path of a program, and records that the node runs it.
    pub(super) fn program(&self, key: &'static str, raw: &Text) -> Result<PathBuf, Diagnostic> {
        let path = self.path_of(raw)?;
        self.record(key, raw, &path, FileContent::Program);
        Ok(path)
    }

    fn record<T>(&self, key: &'static str, raw: &Spanned<T>, path: &Path, content: FileContent) {
        let file = NeededFile { key, line: raw.referenced.line(), path: path.to_owned(), content };
        let mut files = self.files.borrow_mut();
        // A top-level section is read once for each listener and peer.
        if !files.contains(&file) {
            files.push(file);
        }
    }

    /// Reads a scalar or a list of scalars.
    pub(super) fn list(&self, key: &str, raw: &Tree) -> Result<Vec<Expanded>, Diagnostic> {
        let scalar = |tree: &Tree| match &tree.value {
            Branch::Scalar(text) => self.expanded(tree, text),
            _ => Err(self.error_at(tree, &format!("{key}: a single value is expected here"))),
        };
        match &raw.value {
            Branch::List(list) => list.iter().map(scalar).collect(),
            _ => scalar(raw).map(|value| vec![value]),
        }
    }

    /// Returns an error about a value; the value is quoted unless it came from the environment.
    fn unexpected(
        &self,
        key: &str,
        raw: &Text,
        value: &Expanded,
        message: &str,
        expected: &str,
    ) -> Diagnostic {
        let error = self.error_at(raw, &format!("{key}: {message}")).fact("expected", expected);
        if value.substituted { error } else { error.fact("came", printable(&value.text)) }
    }

    /// Returns an error about a value, with the parser's `reason` unless the value came from the environment:
    /// the reason may quote it.
    pub(super) fn invalid<T>(
        &self,
        key: &str,
        raw: &Spanned<T>,
        is_substituted: bool,
        reason: &dyn std::fmt::Display,
    ) -> Diagnostic {
        if is_substituted {
            self.error_at(raw, &format!("{key}: the value of the environment variable is not valid here"))
        } else {
            self.error_at(raw, &format!("{key}: {reason}"))
        }
    }

    /// Returns an error with the line of `raw`.
    pub(super) fn error_at<T>(&self, raw: &Spanned<T>, message: &str) -> Diagnostic {
        self.with_line(Diagnostic::new(error_code::CONFIGURATION, shortened(message)), raw.referenced.line())
    }

    /// Returns an error with the line of `raw`, if the document has that key.
    pub(super) fn error_at_key(&self, raw: Option<&Text>, message: &str) -> Diagnostic {
        match raw {
            Some(raw) => self.error_at(raw, message),
            None => Diagnostic::new(error_code::CONFIGURATION, message),
        }
    }

    /// Converts an error of the YAML parser: wrong syntax, an unknown or missing key, a value of another type.
    pub(super) fn yaml_error(&self, error: &serde_saphyr::Error) -> Diagnostic {
        let line = error.location().map_or(0, |location| location.line());
        let at_line =
            |message: &str| self.with_line(Diagnostic::new(error_code::CONFIGURATION, message), line);
        // Known keys may be printed, whatever the document holds.
        match yaml_error::cause(error) {
            serde_saphyr::Error::SerdeUnknownField { field, expected, .. } => {
                let name =
                    if self.is_printable() { format!(" `{}`", printable(field)) } else { String::new() };
                let error = at_line(&format!("unknown key{name}: expected one of {}", expected.join(", ")));
                let meant = nearest(field, expected.iter().copied());
                meant.into_iter().fold(error, |error, key| error.fact("meant", key))
            }
            serde_saphyr::Error::SerdeMissingField { field, .. } => {
                at_line(&format!("missing key `{field}`"))
            }
            _ if self.has_unquoted_address(line) => {
                at_line("an address that begins with `*` or `[` needs quotes")
                    .hint("put the whole address between double quotes")
            }
            error => match yaml_error::own_message(error) {
                Some(message) => at_line(message),
                None if self.is_printable() => at_line(&shortened(&yaml_error::parser_message(error))),
                // The parser's message may quote a secret.
                None => at_line("the document is not valid"),
            },
        }
    }

    /// Returns true if a value in this line is an address that YAML takes for an alias or a list.
    fn has_unquoted_address(&self, line: u64) -> bool {
        let text = usize::try_from(line).ok().and_then(|line| self.text.lines().nth(line.checked_sub(1)?));
        let mut words = text.unwrap_or_default().split([' ', ',', '}']);
        words.any(|word| word.starts_with("*:") || word.starts_with('[') && is_address(word))
    }

    /// Adds file and line, and the line's text if it may be printed.
    fn with_line(&self, mut diagnostic: Diagnostic, line: u64) -> Diagnostic {
        diagnostic.facts.insert(0, ("file".to_owned(), format!("{}, line {line}", self.path.display())));
        let text = usize::try_from(line).ok().and_then(|line| self.text.lines().nth(line.checked_sub(1)?));
        match text {
            Some(text) if self.is_printable() && !may_hold_secret(text) => {
                diagnostic.fact("it says", shortened(text.trim()))
            }
            _ => diagnostic,
        }
    }

    /// Returns true if lines of the document may be printed, because it cannot contain a secret.
    fn is_printable(&self) -> bool {
        let mut secret_keys = SECTIONS.iter().flat_map(|(_, keys)| *keys).filter(|key| key.is_secret());
        !self.text.contains("-----BEGIN")
            && !self.text.contains("${")
            && !secret_keys.any(|key| self.text.contains(key.name))
    }
}

/// Returns true if `text` is HOST:PORT. Port 0 is accepted, for listeners.
pub fn is_address(text: &str) -> bool {
    text.parse::<certus_pki::HostPort>().is_ok()
}

/// Truncates a long line, or a message that quotes one.
fn shortened(text: &str) -> String {
    /// Longer than every message of ours.
    const CHARS_MAX: usize = 400;
    match text.char_indices().nth(CHARS_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

/// Returns whether a text has a URL with a token or a password.
fn has_credentials(text: &str) -> bool {
    text.contains("://") && text.contains('@')
}

/// Returns a value for an error message: truncated, or hidden if it may be a secret.
pub(super) fn printable(text: &str) -> String {
    /// More text does not help to find the error.
    const CHARS_MAX: usize = 60;
    if may_hold_secret(text) {
        return "a long word".to_owned();
    }
    shorten(text, CHARS_MAX)
}

/// Returns true if a line has a word as long as a token or a key, which may be there by mistake.
fn may_hold_secret(line: &str) -> bool {
    let long = |word: &str| word.len() >= SECRET_CHARS_MIN;
    // Paths have `+` and `/` as base64 has, but rarely capitals, small letters and digits together.
    let base64 = |c: char| c.is_ascii_alphanumeric() || matches!(c, '+' | '/' | '=' | '_' | '-');
    let mixed = |word: &str| {
        let has = |kind: fn(&char) -> bool| word.chars().any(|c| kind(&c));
        has(char::is_ascii_uppercase) && has(char::is_ascii_lowercase) && has(char::is_ascii_digit)
    };
    has_credentials(line)
        || line.split(|c: char| !base64(c) && c != '.').any(certus_pki::token::looks_like_secret)
        || line.split(|c: char| !c.is_ascii_alphanumeric()).any(long)
        || line.split(|c: char| !base64(c)).any(|word| long(word) && mixed(word))
}

/// Half the length of a join token. Shorter words are names, addresses and paths.
const SECRET_CHARS_MIN: usize = 32;
