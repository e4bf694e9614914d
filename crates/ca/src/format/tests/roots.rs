//! Golden bytes of the values for the offline root, and the hints of its refusals.

use certus_pki::{Explain, Sha256};
use certus_subjects::audit::{AuditRecord, Event};
use certus_subjects::decision::{Refusal, Reply};
use certus_subjects::format::Document;
use certus_subjects::roots::RootRecord;

use super::examples::{AT, digest};
use super::hex;
use crate::command::Command;
use crate::tests::{identity, operator};

const ROOTS: &str = include_str!("../../../tests/golden/roots.hex");

fn checked<T: Document + PartialEq + std::fmt::Debug>(name: &str, value: &T) -> String {
    let bytes = value.encode();
    assert_eq!(T::decode(&bytes).as_ref(), Ok(value));
    format!("{name} {}\n", hex(&bytes))
}

fn refusals(root: Sha256) -> [Refusal; 2] {
    [Refusal::RootOffline { root }, Refusal::RootOnline { root }]
}

#[test]
fn the_encodings_have_not_changed() {
    let root = digest(2);
    let by = identity(certus_pki::Role::Manager, "m1");
    let audit = |event| AuditRecord {
        number: 9,
        at: AT,
        previous: digest(8),
        by: Some(operator()),
        event,
        refused: None,
        from: None,
    };
    let offline =
        RootRecord { key_hash: root, der: b"root".to_vec(), not_after: AT, active: true, key_sealed: vec![] };
    let today: String = [
        checked("take-root-offline", &Command::TakeRootOffline { root, by: by.clone() }),
        checked("bring-root-online", &Command::BringRootOnline { root, key_sealed: b"sealed".to_vec(), by }),
        checked("reply-root-taken-offline", &Reply::RootTakenOffline { root }),
        checked("reply-root-brought-online", &Reply::RootBroughtOnline { root }),
        checked("refusal-root-offline", &refusals(root)[0]),
        checked("refusal-root-online", &refusals(root)[1]),
        checked("audit-root-taken-offline", &audit(Event::RootTakenOffline { root })),
        checked("audit-root-brought-online", &audit(Event::RootBroughtOnline { root })),
        checked("root-offline", &offline),
    ]
    .concat();
    assert!(today == ROOTS, "roots.hex would now be:\n{today}");
}

#[test]
fn refusals_about_the_root_name_the_next_command() {
    for refusal in refusals(digest(2)) {
        let diagnostic = refusal.explain();
        assert!(diagnostic.hint.unwrap().contains("certus cluster root "), "{refusal:?}");
    }
}
