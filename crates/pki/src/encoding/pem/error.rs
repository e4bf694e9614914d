//! Errors of PEM text, and its limits.

use crate::base::diagnostic::{Diagnostic, Explain};
use crate::base::error_code;

/// The longest text that is read. Bundles are shorter.
pub const TEXT_BYTES_MAX: usize = 16 << 20;
/// The maximum number of blocks in a text. Bundles have fewer.
pub const BLOCKS_MAX: usize = 10_000;

/// Text that is not valid PEM.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PemError {
    /// A block is malformed.
    #[error("the PEM block that begins on line {line} is malformed: {why}")]
    Block {
        /// The line of its `BEGIN`.
        line: usize,
        /// The reason.
        why: String,
    },
    /// A `BEGIN` without its `END`.
    #[error("the PEM block that begins on line {line} has no END line")]
    Unended {
        /// The line of its `BEGIN`.
        line: usize,
    },
    /// The text exceeds the size limit.
    #[error("the text has {bytes} bytes, at most {max} are read")]
    TooLong {
        /// The size of the input.
        bytes: usize,
        /// The limit.
        max: usize,
    },
    /// There are too many blocks.
    #[error("the text has more than {max} PEM blocks")]
    TooMany {
        /// The limit.
        max: usize,
    },
}

impl Explain for PemError {
    fn explain(&self) -> Diagnostic {
        let diagnostic = Diagnostic::new(error_code::BAD_ENCODING, self.to_string());
        match self {
            PemError::Block { .. } | PemError::Unended { .. } => {
                diagnostic.hint("the file must contain complete blocks, from -----BEGIN to -----END")
            }
            PemError::TooLong { .. } | PemError::TooMany { .. } => diagnostic.hint("split the file"),
        }
    }
}

crate::into_diagnostic!(PemError);
