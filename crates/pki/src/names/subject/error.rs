//! Errors of distinguished names, with the expected and the actual value.

use crate::base::diagnostic::{Diagnostic, Explain};
use crate::base::error_code;
use crate::names::name::shown;

pub(super) const BYTES_MAX: usize = 8 << 10;
pub(super) const ATTRIBUTES_MAX: usize = 64;

/// The short names, for errors.
pub(super) const KNOWN_TYPES: &str =
    "CN, OU, O, L, ST, C, DC, STREET, UID, SN, GN, T, serialNumber, emailAddress";

/// A name that is not valid in a certificate.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SubjectError {
    /// A part is not `TYPE=value`.
    #[error("`{came}` is not a part of a name, expected TYPE=value, as in CN=web-1,O=Example,C=DE")]
    Part {
        /// The part.
        came: String,
    },
    /// The attribute type is unknown.
    #[error("`{came}` is not an attribute type, expected {} or an object identifier", KNOWN_TYPES)]
    Type {
        /// The type.
        came: String,
    },
    /// The value is not valid for its attribute.
    #[error("`{came}` cannot be a value of {attribute}, expected {expected}")]
    Value {
        /// The attribute.
        attribute: String,
        /// The valid values.
        expected: String,
        /// The value.
        came: String,
    },
    /// The input exceeds the size limit.
    #[error("the name has {bytes} bytes, at most {} are read", BYTES_MAX)]
    TooLong {
        /// The size of the input.
        bytes: usize,
    },
    /// There are too many attributes.
    #[error("the name has {came} attributes, at most {} are read", ATTRIBUTES_MAX)]
    TooMany {
        /// The number of attributes.
        came: usize,
    },
    /// The bytes are not a name.
    #[error("not a name: {why}")]
    Malformed {
        /// The reason.
        why: String,
    },
}

impl SubjectError {
    pub(super) fn value(attribute: &str, expected: impl Into<String>, actual: &str) -> SubjectError {
        SubjectError::Value {
            attribute: attribute.to_owned(),
            expected: expected.into(),
            came: shown(actual),
        }
    }
}

impl Explain for SubjectError {
    fn explain(&self) -> Diagnostic {
        let new = Diagnostic::new(error_code::BAD_NAME, self.to_string());
        match self {
            SubjectError::Value { expected, came, .. } => new.compared(expected, came),
            _ => new,
        }
    }
}

crate::into_diagnostic!(SubjectError);

pub(super) fn malformed(error: der::Error) -> SubjectError {
    SubjectError::Malformed { why: error.to_string() }
}
