//! Golden bytes of the values that have the address of a requester.

use std::net::IpAddr;

use certus_pki::Grant;
use certus_subjects::audit::{AuditRecord, Event};
use certus_subjects::format::Document;

use super::hex;
use super::rotation::{self, checked};
use crate::command::Command;
use crate::format::{decode_logged, encode_command, encode_for_log};
use crate::tests::operator;

const GOLDEN: &str = include_str!("../../../tests/golden/address.hex");

fn command() -> Command {
    Command::SetGrant { node: operator(), grant: Grant::Operate, by: operator() }
}

fn record(from: Option<IpAddr>) -> AuditRecord {
    AuditRecord { from, ..rotation::audit(Event::GrantChanged { node: operator(), grant: Grant::Operate }) }
}

#[test]
fn the_encodings_have_not_changed() {
    let mut today = String::new();
    for address in ["10.0.0.7", "2001:db8::7"] {
        let from = Some(address.parse().unwrap());
        let logged = encode_for_log(&command(), from).unwrap();
        assert_eq!(decode_logged(&logged), Ok((command(), from)));
        today.push_str(&format!("command {}\n", hex(&logged)));
        today.push_str(&checked("audit", &record(from)));
    }
    assert!(today == GOLDEN, "address.hex would now be:\n{today}");
}

/// Older managers must be able to read the values, and the hashes of the audit log must not change.
#[test]
fn without_an_address_the_encodings_are_those_of_the_first_release() {
    let logged = encode_for_log(&command(), None).unwrap();
    assert_eq!(logged, encode_command(&command()));
    assert_eq!(decode_logged(&logged), Ok((command(), None)));
    assert_eq!(record(None).encode()[..2], [0x16, 1]);
}
