//! Diagnostics: an error with its code, message, expected and actual values, and the next step.
//!
//! Each crate converts its errors into a [`Diagnostic`] in one place. The command line prints it, and the
//! protocol transmits it.

use crate::base::error_code::ErrorCode;

/// The labels of a comparison. They are part of the protocol and of the JSON output.
const EXPECTED: &str = "expected";
const ACTUAL: &str = "came";

/// An error that a user understands without further context.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Diagnostic {
    /// The stable code.
    pub code: ErrorCode,
    /// The description of the failure, in lower case, without a full stop.
    pub message: String,
    /// The expected and the actual value, and other details: pairs of label and value.
    pub facts: Vec<(String, String)>,
    /// The next step, often a command.
    pub hint: Option<String>,
}

impl Diagnostic {
    /// Returns a diagnostic without facts and hint.
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Diagnostic {
        Diagnostic { code, message: message.into(), facts: Vec::new(), hint: None }
    }

    /// Splits the text of a [`Diagnostic`] into its code and the rest.
    pub(crate) fn code_of(line: &str) -> Option<(ErrorCode, &str)> {
        let (number, rest) = line.strip_prefix("CT-")?.split_once(": ")?;
        Some((ErrorCode::from_number(number.parse().ok()?), rest))
    }

    /// Adds a labelled value.
    #[must_use]
    pub fn fact(mut self, label: &str, value: impl ToString) -> Diagnostic {
        self.facts.push((label.to_owned(), value.to_string()));
        self
    }

    /// Adds the expected and the actual value of a failed comparison.
    #[must_use]
    pub fn compared(self, expected: impl ToString, actual: impl ToString) -> Diagnostic {
        self.fact(EXPECTED, expected).fact(ACTUAL, actual)
    }

    /// Returns the expected and the actual value of [`Diagnostic::compared`], also after a transmission.
    pub fn comparison(&self) -> Option<(&str, &str)> {
        let value = |label: &str| self.facts.iter().find(|(known, _)| known == label);
        Some((&value(EXPECTED)?.1, &value(ACTUAL)?.1))
    }

    /// Adds the next step.
    #[must_use]
    pub fn hint(mut self, hint: impl Into<String>) -> Diagnostic {
        self.hint = Some(hint.into());
        self
    }

    /// Makes this the error of a command that has changed something before it failed. `done` says what, and `finish` how to
    /// do the rest.
    #[must_use]
    pub fn after(self, done: impl std::fmt::Display, finish: impl std::fmt::Display) -> Diagnostic {
        let hint = self.hint.map_or_else(|| finish.to_string(), |first| format!("{first}. Then: {finish}"));
        Diagnostic { message: format!("{done}, but: {}", self.message), hint: Some(hint), ..self }
    }
}

/// Quotes a path or another argument for a shell, for commands that users copy.
///
/// ```
/// use certus_pki::diagnostic::in_shell;
///
/// assert_eq!(in_shell("pki/ca.crt"), "pki/ca.crt");
/// assert_eq!(in_shell("my pki/ca.crt"), "'my pki/ca.crt'");
/// assert_eq!(in_shell("a\nb.crt"), r"$'a\nb.crt'");
/// ```
pub fn in_shell(word: &str) -> String {
    let plain = |c: char| c.is_alphanumeric() || "/._-+=:@%,~".contains(c);
    // At the beginning, a tilde would be the home directory.
    if !word.is_empty() && word.chars().all(plain) && !word.starts_with('~') {
        return word.to_owned();
    }
    // The quotes `$'…'` of POSIX keep a command on one printable line.
    if word.contains(crate::base::escape::is_unprintable) {
        return format!("$'{}'", word.as_bytes().escape_ascii());
    }
    format!("'{}'", word.replace('\'', "'\\''"))
}

impl std::fmt::Display for Diagnostic {
    /// Writes one line, for logs: `CT-1101: message (expected …; got …)`.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}: {}", self.code, self.message)?;
        for (index, (label, value)) in self.facts.iter().enumerate() {
            f.write_str(if index == 0 { " (" } else { "; " })?;
            let label = if label == ACTUAL { "got" } else { label.as_str() };
            write!(f, "{label} {value}")?;
        }
        if self.facts.is_empty() { Ok(()) } else { f.write_str(")") }
    }
}

impl std::error::Error for Diagnostic {}

/// Errors that convert to a [`Diagnostic`]. Those of Certus also do so by `?`.
pub trait Explain {
    /// Returns the diagnostic.
    fn explain(&self) -> Diagnostic;
}

/// Lets `?` convert an error with [`Explain`] to a [`Diagnostic`]. One implementation for all errors would include
/// `Diagnostic` itself, which the standard library converts already.
#[doc(hidden)]
#[macro_export]
macro_rules! into_diagnostic {
    ($error:ty) => {
        impl From<$error> for $crate::Diagnostic {
            fn from(error: $error) -> $crate::Diagnostic {
                $crate::Explain::explain(&error)
            }
        }
    };
}

impl<E: Explain + ?Sized> Explain for &E {
    fn explain(&self) -> Diagnostic {
        E::explain(self)
    }
}

impl Explain for Diagnostic {
    fn explain(&self) -> Diagnostic {
        self.clone()
    }
}
