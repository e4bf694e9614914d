//! Cursors of lists: `n-776f726b…`.
//!
//! The letter stands for the order of the list, so that a cursor for another order is refused.

use std::fmt;

use certus_pki::escape::shorten;
use certus_pki::{Diagnostic, error_code};

use crate::args::SortOrder;

/// Longer than any cursor.
const BYTES_MAX: usize = 512;

/// The order of the list to which a cursor belongs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Certificates by expiry.
    Expires,
    /// Certificates by time of issue, newest first.
    Issued,
    /// Certificates by node.
    Node,
    /// One node's certificates by expiry.
    NodeExpires,
    /// Nodes by role and id.
    Nodes,
    /// Certificates of services by expiry.
    Services,
}

impl Kind {
    /// Returns the kind for a list of certificates in this order.
    pub fn of(order: SortOrder) -> Kind {
        match order {
            SortOrder::Expires => Kind::Expires,
            SortOrder::Issued => Kind::Issued,
            SortOrder::Node => Kind::Node,
        }
    }

    const fn letter(self) -> char {
        match self {
            Kind::Expires => 'e',
            Kind::Issued => 'i',
            Kind::Node => 'n',
            Kind::NodeExpires => 'o',
            Kind::Nodes => 'r',
            Kind::Services => 's',
        }
    }
}

/// The position after a page.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cursor {
    kind: Kind,
    bytes: Vec<u8>,
}

impl Cursor {
    /// Creates a cursor from a manager's reply.
    pub fn new(kind: Kind, bytes: Vec<u8>) -> Cursor {
        Cursor { kind, bytes }
    }

    /// Returns whether a text is a cursor for a list in this order.
    pub fn is_of(text: Option<&str>, kind: Kind) -> bool {
        text.is_some_and(|text| text.starts_with([kind.letter()]) && text[1..].starts_with('-'))
    }

    /// Parses a cursor of an earlier list; returns an empty one for the first page.
    pub fn parse(text: Option<&str>, kind: Kind) -> Result<Vec<u8>, Diagnostic> {
        let Some(text) = text else { return Ok(Vec::new()) };
        let shown = shorten(text, 40);
        let wrong = |what: &str| {
            Diagnostic::new(error_code::USAGE, what)
                .compared(format!("{}-HEX, from the end of the previous list", kind.letter()), &shown)
                .hint("repeat the options of the previous list with --after, or leave out --after")
        };
        let Some((letter, digits)) = text.split_once('-') else { return Err(wrong("invalid cursor")) };
        if letter.chars().ne([kind.letter()]) {
            return Err(wrong("the cursor belongs to a list in another order"));
        }
        let bytes = from_hex(digits).filter(|bytes| !bytes.is_empty() && bytes.len() <= BYTES_MAX);
        bytes.ok_or_else(|| wrong("invalid cursor"))
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-", self.kind.letter())?;
        self.bytes.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

fn from_hex(text: &str) -> Option<Vec<u8>> {
    let digits = text.as_bytes().chunks(2);
    digits
        .map(|pair| match std::str::from_utf8(pair) {
            Ok(pair) if pair.len() == 2 && pair.bytes().all(|digit| digit.is_ascii_hexdigit()) => {
                u8::from_str_radix(pair, 16).ok()
            }
            _ => None,
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cursor_is_parsed_as_it_was_printed() {
        let cursor = Cursor::new(Kind::Node, b"worker/web-1\0\xff".to_vec());
        let text = cursor.to_string();
        assert_eq!(Cursor::parse(Some(&text), Kind::Node).unwrap(), cursor.bytes);
        assert!(Cursor::parse(None, Kind::Node).unwrap().is_empty());
        let other = Cursor::parse(Some(&text), Kind::Expires).unwrap_err();
        assert!(other.message.contains("another order"), "{other}");
        for wrong in ["", "n", "n-", "n-zz", "n-0", "n-+1", &format!("n-{}", "00".repeat(600))] {
            assert_eq!(
                Cursor::parse(Some(wrong), Kind::Node).unwrap_err().code,
                error_code::USAGE,
                "{wrong}"
            );
        }
    }
}
