//! The rows of blocks, and of the logins by which they find people.

use certus_pki::{Sha256, SpiffeId};

use super::{Absences, AddressClaims, Addresses, Block, BlockTarget, LostId, NameSource};
use crate::rules::TokenSubject;
use crate::tables::{Row, Slash, keys, rows};

keys! {
    BlockTarget => |target, out| match target {
        BlockTarget::Address(address) => ("address/", address).push(out),
        BlockTarget::Id(id) => ("id/", id).push(out),
        BlockTarget::Subject(subject) => ("subject/", subject).push(out),
    };
}

rows! {
    BLOCKS[BlockTarget]: Block = "block/";
    /// The blocks of ids and addresses that cover a subject.
    BLOCKED_SUBJECTS[Slash<TokenSubject>, Row<Block>]: () = "blocked subject/";
    /// The ids that subjects have lost to another party.
    LOST_IDS[TokenSubject, SpiffeId]: LostId = "lost id/";
    ADDRESSES[TokenSubject]: Addresses = "addresses/";
    /// By the hash of an address: the claims that have contained the address in any login.
    ADDRESS_CLAIMS[Sha256]: AddressClaims = "address kinds/";
    /// The claims that the last login has shown.
    LAST_LOGINS[TokenSubject]: AddressClaims = "last login/";
    /// The claims that any login has lacked.
    EVER_WITHHELD[TokenSubject]: AddressClaims = "ever withheld/";
    ABSENCES[TokenSubject]: Absences = "absent claims/";
    NAME_SOURCES[Sha256]: NameSource = "name source/";
}
