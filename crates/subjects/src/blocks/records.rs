//! The records of blocks.

use std::fmt;

use certus_pki::{Reason, SpiffeId, UnixTime};

use crate::format::{Document, Malformed, Persist, Reader, Times, Writer};
use crate::rules::TokenSubject;

/// The party that a block keeps out.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[repr(u8)]
pub enum BlockTarget {
    /// Any node with this identity.
    Id(SpiffeId) = 1,
    /// Any node whose JWT has this issuer and subject.
    Subject(TokenSubject) = 2,
    /// Any subject whose JWTs have contained this e-mail address, in lower case.
    Address(String) = 3,
}

impl BlockTarget {
    /// Returns the target for an e-mail address, ignoring case.
    pub fn address(address: &str) -> BlockTarget {
        BlockTarget::Address(address.to_lowercase())
    }
}

impl fmt::Display for BlockTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            BlockTarget::Id(node) => write!(f, "{}/{}", node.role, node.id),
            BlockTarget::Subject(subject) => write!(f, "{} of {}", subject.sub, subject.issuer),
            BlockTarget::Address(address) => f.write_str(address),
        }
    }
}

/// A block. It is independent of node records, and only a command that names the block removes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Block {
    /// The party.
    pub target: BlockTarget,
    /// The operator or manager who set the block.
    pub by: SpiffeId,
    /// The time of that command.
    pub at: UnixTime,
    /// The reason in the revocations.
    pub reason: Reason,
    /// The operator's explanation; may be empty.
    pub message: String,
    /// The subjects that have logged in as the target.
    pub subjects: Vec<TokenSubject>,
    /// True if these subjects are people, whom every join rule then refuses. Jobs may share a subject, so other subjects
    /// are refused only by the rules for people.
    pub is_person: bool,
    /// For an address that was blocked before the feature `safe-defaults`, the claims that it required of logins.
    pub required: AddressClaims,
}

/// The last byte of an address block that requires no claim.
const ONLY_COMPARES: u8 = 3;

/// The last byte encodes `is_person` and `required`: only address blocks require claims, and they are always for a person.
impl Persist for Block {
    fn write(&self, out: &mut Writer) {
        self.target.write(out);
        self.by.write(out);
        self.at.write(out);
        self.reason.write(out);
        self.message.write(out);
        self.subjects.write(out);
        match self.required {
            AddressClaims::NONE if matches!(self.target, BlockTarget::Address(_)) => out.byte(ONLY_COMPARES),
            AddressClaims::NONE | AddressClaims::ALL => self.is_person.write(out),
            some => some.write(out),
        }
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        let (target, by, at) = (Persist::read(from)?, Persist::read(from)?, Persist::read(from)?);
        let (reason, message, subjects) = (Persist::read(from)?, Persist::read(from)?, Persist::read(from)?);
        let what = "party of a block";
        let (is_person, required) = match (from.byte(what)?, &target) {
            (1, BlockTarget::Address(_)) => (true, AddressClaims::ALL),
            (ONLY_COMPARES, BlockTarget::Address(_)) => (true, AddressClaims::NONE),
            (tag @ (2 | 4..), BlockTarget::Address(_)) => (true, Persist::read(&mut Reader::new(&[tag]))?),
            (tag @ (0 | 1), _) => (tag == 1, AddressClaims::NONE),
            (actual, _) => return Err(Malformed::UnknownTag { what, actual }),
        };
        Ok(Block { target, by, at, reason, message, subjects, is_person, required })
    }
}

impl Document for Block {
    const KIND: u8 = 0x61;
    const HAS_EVENTS: bool = true;

    fn set_back(&mut self, to: UnixTime) {
        self.at.set_back(to);
    }
}

/// The e-mail addresses seen in the JWTs of a subject, the newest first.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x62)]
pub struct Addresses {
    pub subject: TokenSubject,
    pub all: Vec<String>,
}

/// A set of the claims that can contain a person's address. Users choose their scopes, so they can withhold each claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AddressClaims(u8);

impl AddressClaims {
    /// The empty set.
    pub const NONE: AddressClaims = AddressClaims(0);
    /// The claim `email`.
    pub const EMAIL: AddressClaims = AddressClaims(1);
    /// The claim `preferred_username`.
    pub const PREFERRED_USERNAME: AddressClaims = AddressClaims(2);
    /// The claim `upn`.
    pub const UPN: AddressClaims = AddressClaims(4);
    /// Both claims for a user name.
    pub const USER_NAMES: AddressClaims = Self::PREFERRED_USERNAME.with(Self::UPN);
    /// All three claims.
    pub const ALL: AddressClaims = Self::EMAIL.with(Self::USER_NAMES);
    /// Each claim with its name. The log has the addresses of a login in this order.
    pub const NAMED: [(&str, AddressClaims); 3] =
        [("email", Self::EMAIL), ("preferred_username", Self::PREFERRED_USERNAME), ("upn", Self::UPN)];

    /// Returns the union.
    #[must_use]
    pub const fn with(self, other: AddressClaims) -> AddressClaims {
        AddressClaims(self.0 | other.0)
    }

    /// Returns the difference.
    #[must_use]
    pub fn without(self, other: AddressClaims) -> AddressClaims {
        AddressClaims(self.0 & !other.0)
    }

    /// Returns the intersection.
    #[must_use]
    pub fn among(self, other: AddressClaims) -> AddressClaims {
        AddressClaims(self.0 & other.0)
    }

    /// Returns true if this set has all claims of `other`.
    pub fn covers(self, other: AddressClaims) -> bool {
        self.with(other) == self
    }

    /// Returns true if the sets share a claim.
    pub fn overlaps(self, other: AddressClaims) -> bool {
        self.0 & other.0 != 0
    }

    /// Returns the names of the claims.
    pub fn names(self) -> Vec<&'static str> {
        Self::NAMED.into_iter().filter(|(_, claim)| self.covers(*claim)).map(|(name, _)| name).collect()
    }
}

impl FromIterator<AddressClaims> for AddressClaims {
    fn from_iter<I: IntoIterator<Item = AddressClaims>>(sets: I) -> AddressClaims {
        sets.into_iter().fold(AddressClaims::NONE, AddressClaims::with)
    }
}

impl Persist for AddressClaims {
    fn write(&self, out: &mut Writer) {
        let (tag, _) = (1..).zip(CLAIM_SETS).find(|(_, set)| set == self).expect("each set has a tag");
        out.byte(tag);
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        let what = "set of claims";
        let actual = from.byte(what)?;
        let found = (1..).zip(CLAIM_SETS).find(|(tag, _)| *tag == actual);
        found.map(|(_, set)| set).ok_or(Malformed::UnknownTag { what, actual })
    }
}

impl Document for AddressClaims {
    const KIND: u8 = 0x6e;
}

/// An id that was transferred from a subject to another party.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x6d)]
pub struct LostId {
    pub node: SpiffeId,
    pub subject: TokenSubject,
}

/// Each set of claims, in the order of its tag. The first tag is 1.
const CLAIM_SETS: [AddressClaims; 8] = [
    AddressClaims::NONE,
    AddressClaims::EMAIL,
    AddressClaims::ALL,
    AddressClaims::USER_NAMES,
    AddressClaims::PREFERRED_USERNAME,
    AddressClaims::UPN,
    AddressClaims::EMAIL.with(AddressClaims::PREFERRED_USERNAME),
    AddressClaims::EMAIL.with(AddressClaims::UPN),
];
