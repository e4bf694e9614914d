//! Messages for the errors of the YAML parser, whose own messages address programmers.

use serde_saphyr::budget::BudgetBreach;
use serde_saphyr::{DefaultMessageFormatter, Error, MessageFormatter};

const SEVERAL_DOCUMENTS: &str = "the file has several YAML documents: remove the line `---` between them";

/// Returns the error without the wrappers that add a snippet or the place of an alias.
pub(crate) fn cause(error: &Error) -> &Error {
    match error.without_snippet() {
        Error::AliasError { error, .. } => cause(error),
        error => error,
    }
}

/// Returns the message for a value of the wrong type, or for an exceeded limit. It quotes nothing of the document.
pub(crate) fn own_message(error: &Error) -> Option<&'static str> {
    Some(match cause(error) {
        Error::NullIntoString { .. } => "the key has no value: add one, or remove the line",
        // The parser has no type for the expected event, only its name.
        Error::Unexpected { expected: "sequence start", .. } => {
            "a list is expected here: lines that begin with `- `"
        }
        Error::Unexpected { expected: "mapping start", .. } => {
            "keys with values are expected here: `key: value`"
        }
        Error::Unexpected { expected: "string scalar", .. } => "a single value is expected here",
        Error::MultipleDocuments { .. } => SEVERAL_DOCUMENTS,
        Error::Budget { breach: BudgetBreach::Depth { .. }, .. }
        | Error::AliasReplayStackDepthExceeded { .. } => "the document is nested too deeply",
        Error::Budget { .. }
        | Error::AliasReplayCounterOverflow { .. }
        | Error::AliasReplayLimitExceeded { .. }
        | Error::AliasExpansionLimitExceeded { .. } => {
            "the document has too many values; each alias (`*name`) counts as a copy of its anchor"
        }
        _ => return None,
    })
}

/// Returns the parser's message on one line, without its location. It may quote the document.
pub(crate) fn parser_message(error: &Error) -> String {
    let message = match cause(error) {
        // The parser would advise to change its options.
        Error::DuplicateMappingKey { key: Some(key), .. } => format!("duplicate mapping key: {key}"),
        Error::DuplicateMappingKey { key: None, .. } => "duplicate mapping key".to_owned(),
        Error::MultipleDocuments { .. } => SEVERAL_DOCUMENTS.to_owned(),
        error => DefaultMessageFormatter.format_message(error).into_owned(),
    };
    certus_pki::escape::line(message.trim_end_matches(['.', ':'])).into_owned()
}
