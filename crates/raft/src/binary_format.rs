//! The binary layout of everything persisted or sent between members, except commands.
//!
//! Every value begins with a version and a kind; unknown ones are refused. Integers are big-endian, lengths
//! have 32 bits.

/// A value that this version cannot decode.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DecodeError {
    /// The value ends too early.
    #[error("{what} ends after {found} bytes, expected {expected} more")]
    Short {
        /// The value.
        what: &'static str,
        /// The number of remaining bytes.
        found: usize,
        /// The number of bytes needed.
        expected: usize,
    },
    /// Data follow the end of the value.
    #[error("{what} is followed by {found} bytes, expected none")]
    Long {
        /// The value.
        what: &'static str,
        /// The number of remaining bytes.
        found: usize,
    },
    /// An unknown version or kind.
    #[error("{what} begins with version {version}, kind {kind}; expected version {VERSION}, kind {expected}")]
    Unknown {
        /// The value.
        what: &'static str,
        /// The version byte.
        version: u8,
        /// The kind byte.
        kind: u8,
        /// The expected kinds.
        expected: &'static str,
    },
    /// A string is not UTF-8.
    #[error("{what} contains a string that is not UTF-8")]
    Text {
        /// The value.
        what: &'static str,
    },
    /// An unknown tag of an enum.
    #[error("{what} has tag {found}, expected {expected}")]
    Tag {
        /// The value.
        what: &'static str,
        /// The tag.
        found: u8,
        /// The expected tags.
        expected: &'static str,
    },
    /// The entries have a gap.
    #[error("found entry {found}, expected entry {expected}")]
    Order {
        /// The actual index.
        found: u64,
        /// The expected index.
        expected: u64,
    },
    /// A voter is missing among the members.
    #[error("a membership has the voter {id}, but no such member")]
    Voter {
        /// The voter's number.
        id: u64,
    },
}

/// An encoder for one value.
pub(super) struct Writer(pub(super) Vec<u8>);

impl Writer {
    pub(super) fn new(kind: u8) -> Writer {
        Writer(vec![VERSION, kind])
    }

    pub(super) fn u8(&mut self, value: u8) {
        self.0.push(value);
    }

    pub(super) fn u64(&mut self, value: u64) {
        self.0.extend_from_slice(&value.to_be_bytes());
    }

    /// Lengths are bounded far below 4 GiB by the proposer and by redb.
    pub(super) fn length(&mut self, length: usize) {
        let length = u32::try_from(length).unwrap_or(u32::MAX);
        self.0.extend_from_slice(&length.to_be_bytes());
    }

    pub(super) fn bytes(&mut self, bytes: &[u8]) {
        self.length(bytes.len());
        self.0.extend_from_slice(bytes);
    }
}

/// A decoder for one value.
pub(super) struct Reader<'b> {
    what: &'static str,
    rest: &'b [u8],
}

impl<'b> Reader<'b> {
    pub(super) fn new(what: &'static str, rest: &'b [u8]) -> Reader<'b> {
        Reader { what, rest }
    }

    pub(super) fn head(&mut self, kinds: &[u8], expected: &'static str) -> Result<u8, DecodeError> {
        let version = self.u8()?;
        let kind = self.u8()?;
        if version == VERSION && kinds.contains(&kind) {
            return Ok(kind);
        }
        Err(DecodeError::Unknown { what: self.what, version, kind, expected })
    }

    fn take(&mut self, count: usize) -> Result<&'b [u8], DecodeError> {
        let Some((taken, rest)) = self.rest.split_at_checked(count) else {
            return Err(DecodeError::Short { what: self.what, found: self.rest.len(), expected: count });
        };
        self.rest = rest;
        Ok(taken)
    }

    pub(super) fn u8(&mut self) -> Result<u8, DecodeError> {
        Ok(self.take(1)?[0])
    }

    pub(super) fn u64(&mut self) -> Result<u64, DecodeError> {
        let mut array = [0; 8];
        array.copy_from_slice(self.take(8)?);
        Ok(u64::from_be_bytes(array))
    }

    pub(super) fn length(&mut self) -> Result<usize, DecodeError> {
        let mut array = [0; 4];
        array.copy_from_slice(self.take(4)?);
        Ok(u32::from_be_bytes(array) as usize)
    }

    pub(super) fn bytes(&mut self) -> Result<&'b [u8], DecodeError> {
        let length = self.length()?;
        self.take(length)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    pub(super) fn end(&self) -> Result<(), DecodeError> {
        if self.rest.is_empty() {
            return Ok(());
        }
        Err(DecodeError::Long { what: self.what, found: self.rest.len() })
    }

    pub(super) fn text(&mut self) -> Result<&'b str, DecodeError> {
        let bytes = self.bytes()?;
        std::str::from_utf8(bytes).map_err(|_| DecodeError::Text { what: self.what })
    }
}

/// The only version so far.
const VERSION: u8 = 1;
pub(super) const KIND_VOTE: u8 = 1;
pub(super) const KIND_LOG_ID: u8 = 2;
pub(super) const KIND_STORED_MEMBERSHIP: u8 = 3;
pub(super) const KIND_BLANK: u8 = 4;
pub(super) const KIND_BATCH: u8 = 5;
pub(super) const KIND_MEMBERSHIP: u8 = 6;
/// See [`super::snapshot`].
pub(super) const KIND_ROWS: u8 = 7;
pub(super) const KIND_SNAPSHOT_END: u8 = 8;
/// The kinds of RPC messages: see `rpc::message`.
pub(super) const KIND_APPEND: u8 = 9;
pub(super) const KIND_APPEND_ANSWER: u8 = 10;
pub(super) const KIND_VOTE_REQUEST: u8 = 11;
pub(super) const KIND_VOTE_ANSWER: u8 = 12;
pub(super) const KIND_SNAPSHOT_HEAD: u8 = 13;
pub(super) const KIND_SNAPSHOT_ANSWER: u8 = 14;
pub(super) const KIND_STAND: u8 = 15;
pub(super) const KIND_STAND_ANSWER: u8 = 16;
