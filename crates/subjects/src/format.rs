//! The persisted encoding of the log's commands and of the tables.
//!
//! A value consists of a tag for its kind, a version, and its fields in order: numbers are big-endian with a
//! fixed width, strings and lists have a 32-bit length prefix, enums have a one-byte tag. Tags are never
//! reused. A record grows by optional fields at its end, and each raises its version. `tests/golden/` contains an example
//! of every kind, written by the first release.

mod codec;
mod pki_types;

use certus_pki::UnixTime;

pub use certus_derive::Persist;
pub use codec::*;

/// Bytes that this version cannot decode.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Malformed {
    /// The bytes end too early.
    #[error("the bytes end before {what}")]
    Short {
        /// The missing field.
        what: &'static str,
    },
    /// Data follow the end of the value.
    #[error("{bytes} bytes too many")]
    Long {
        /// The number of remaining bytes.
        bytes: usize,
    },
    /// The value has another kind.
    #[error("expected a value of kind {expected}, found {actual}")]
    Kind {
        /// The expected kind.
        expected: u8,
        /// The actual kind.
        actual: u8,
    },
    /// The value has another version.
    #[error("expected version {expected} of kind {kind}, found {actual}")]
    Version {
        kind: u8,
        /// The expected version.
        expected: u8,
        /// The actual version.
        actual: u8,
    },
    /// An unknown tag of an enum.
    #[error("{actual} is not a {what}")]
    UnknownTag { what: &'static str, actual: u8 },
    /// A length above its limit.
    #[error("the length of {what} is {actual}, at most {max} is allowed")]
    TooLong {
        what: &'static str,
        max: usize,
        /// The actual length.
        actual: usize,
    },
    /// A value that is invalid for its type.
    #[error("not a {what}: {why}")]
    Value { what: &'static str, why: String },
}

/// A complete value, prefixed by its kind and version. `#[record(…)]` derives it.
pub trait Document: Persist {
    /// The tag of the value's kind. Never reused.
    const KIND: u8;
    /// The newest version.
    const VERSION: u8 = 1;
    /// False if [`Document::set_back`] changes nothing.
    const HAS_EVENTS: bool = false;

    /// Returns the version that this value is written with: the oldest that can hold it.
    fn version(&self) -> u8 {
        Self::VERSION
    }

    /// Writes the fields that versions after the first have appended.
    fn write_appended(&self, _: &mut Writer) {}

    /// Reads the appended fields of a value with this version.
    fn read_appended(&mut self, _: u8, _: &mut Reader<'_>) -> Result<(), Malformed> {
        Ok(())
    }

    /// Moves the times of the events after the given time to that time.
    fn set_back(&mut self, _: UnixTime) {}

    /// Encodes the value.
    fn encode(&self) -> Vec<u8> {
        let mut out = Writer::default();
        out.byte(Self::KIND);
        out.byte(self.version());
        self.write(&mut out);
        self.write_appended(&mut out);
        out.into_bytes()
    }

    /// Decodes a value; `bytes` must contain nothing else.
    fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let (version, mut from) = Self::fields(bytes)?;
        let mut value = Self::read(&mut from)?;
        value.read_appended(version, &mut from)?;
        from.end()?;
        Ok(value)
    }

    /// Checks the kind and the version of an encoded value. Returns that version, and a reader of the fields.
    fn fields(bytes: &[u8]) -> Result<(u8, Reader<'_>), Malformed> {
        let mut from = Reader::new(bytes);
        let kind = from.byte("a kind")?;
        if kind != Self::KIND {
            return Err(Malformed::Kind { expected: Self::KIND, actual: kind });
        }
        match from.byte("a version")? {
            version if (1..=Self::VERSION).contains(&version) => Ok((version, from)),
            actual => Err(Malformed::Version { kind, expected: Self::VERSION, actual }),
        }
    }
}

/// A field with the times of events.
pub(crate) trait Times {
    /// Moves the times after `to` to that time.
    fn set_back(&mut self, to: UnixTime);
}

impl Times for UnixTime {
    fn set_back(&mut self, to: UnixTime) {
        *self = to.min(*self);
    }
}

impl<T> Times for (UnixTime, T) {
    fn set_back(&mut self, to: UnixTime) {
        self.0.set_back(to);
    }
}

impl<T: Times> Times for Option<T> {
    fn set_back(&mut self, to: UnixTime) {
        self.iter_mut().for_each(|value| value.set_back(to));
    }
}

impl<T: Times> Times for Vec<T> {
    fn set_back(&mut self, to: UnixTime) {
        self.iter_mut().for_each(|value| value.set_back(to));
    }
}
