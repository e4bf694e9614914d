//! The persisted encoding of the log's commands, and of the records that leave a manager.

use std::net::IpAddr;

use certus_subjects::audit::AuditRecord;
use certus_subjects::decision::{Refusal, Reply};
use certus_subjects::issuers::IssuerRecord;
use certus_subjects::journal::{JournalEntry, Receipt};
use certus_subjects::managers::ManagerRecord;
use certus_subjects::nodes::{CertRecord, NodeRecord};
use certus_subjects::roots::RootRecord;
use certus_subjects::tokens::TokenRecord;

use crate::command::Command;

pub use certus_subjects::format::{Document, Malformed};
pub(crate) use certus_subjects::format::{Persist, Reader, Writer};

/// A command that is stored with its requester's IP address.
#[derive(Persist)]
#[record(kind = 0x05)]
struct Addressed {
    from: IpAddr,
    command: Command,
}

macro_rules! public {
    ($($encode:ident, $decode:ident, $type:ty, $what:literal;)*) => {$(
        #[doc = concat!("Encodes ", $what, ".")]
        pub fn $encode(value: &$type) -> Vec<u8> {
            value.encode()
        }

        #[doc = concat!("Decodes ", $what, ".")]
        pub fn $decode(bytes: &[u8]) -> Result<$type, Malformed> {
            <$type>::decode(bytes)
        }
    )*};
}

public! {
    encode_command, decode_command, Command, "a command";
    encode_reply, decode_reply, Reply, "a reply";
    encode_refusal, decode_refusal, Refusal, "a refusal";
    encode_outcome, decode_outcome, Result<Reply, Refusal>, "a command's outcome";
    encode_node, decode_node, NodeRecord, "a node's record";
    encode_cert, decode_cert, CertRecord, "a certificate's record";
    encode_token, decode_token, TokenRecord, "a token's record";
    encode_issuer, decode_issuer, IssuerRecord, "an issuer's record";
    encode_root, decode_root, RootRecord, "a root's record";
    encode_manager, decode_manager, ManagerRecord, "a manager's record";
    encode_audit, decode_audit, AuditRecord, "an audit record";
    encode_entry, decode_entry, JournalEntry, "an entry of the journal";
    encode_receipt, decode_receipt, Receipt, "a receipt";
    encode_delta, decode_delta, certus_pki::Delta, "a delta";
}

/// The tags of `LifeCycleCommand::SetTimeBack` in a command.
const SET_TIME_BACK: [u8; 2] = [90, 100];

/// Encodes a command to be proposed, and checks that every replica can decode it. `from` is the requester's IP address;
/// pass it only if the log uses [`Feature::RequestAddress`](certus_pki::Feature).
///
/// An entry that cannot be decoded would stop every replica, so invalid values from clients (too many names,
/// an invalid name) are refused here.
///
/// # Errors
/// [`Refusal::OutOfBounds`].
pub fn encode_for_log(command: &Command, from: Option<IpAddr>) -> Result<Vec<u8>, Refusal> {
    let bytes =
        from.map_or_else(|| command.encode(), |from| Addressed { from, command: command.clone() }.encode());
    match decode_logged(&bytes) {
        Ok((decoded, _)) if decoded == *command => Ok(bytes),
        Ok(_) => Err(Refusal::out_of_bounds("command", "values in canonical form", "another form")),
        Err(error) => Err(Refusal::out_of_bounds("command", "a valid log entry", error)),
    }
}

/// Decodes a command of the log, and the requester's IP address if the entry has it.
///
/// # Errors
/// The bytes are not a command that this version knows.
pub fn decode_logged(bytes: &[u8]) -> Result<(Command, Option<IpAddr>), Malformed> {
    if bytes.first() != Some(&Addressed::KIND) {
        return Ok((Command::decode(bytes)?, None));
    }
    let Addressed { from, command } = Addressed::decode(bytes)?;
    Ok((command, Some(from)))
}

/// Returns true if a logged command sets the cluster's time back. Reads only the command's tags.
pub fn sets_time_back(bytes: &[u8]) -> bool {
    let tags = || {
        let mut from = Reader::new(bytes);
        let kind = from.byte("a kind")?;
        from.byte("a version")?;
        if kind == Addressed::KIND {
            IpAddr::read(&mut from)?;
        }
        Ok::<_, Malformed>([from.byte("a tag")?, from.byte("a tag")?])
    };
    tags() == Ok(SET_TIME_BACK)
}

#[cfg(test)]
mod tests;
