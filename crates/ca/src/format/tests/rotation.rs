//! Golden bytes of the values for replacing the root.

use certus_pki::{Change, Delta, Epoch, TrustedRoots};
use certus_subjects::audit::{AuditRecord, Event};
use certus_subjects::decision::{Refusal, Reply};
use certus_subjects::format::Document;
use certus_subjects::roots::{RootRotation, RotateRoot};

use super::examples::{AT, digest};
use super::hex;
use crate::command::Command;
use crate::tests::operator;

const GOLDEN: &str = include_str!("../../../tests/golden/rotation.hex");

pub(super) fn checked<T: Document + PartialEq + std::fmt::Debug>(name: &str, value: &T) -> String {
    let bytes = value.encode();
    assert_eq!(T::decode(&bytes).as_ref(), Ok(value));
    format!("{name} {}\n", hex(&bytes))
}

pub(super) fn audit(event: Event) -> AuditRecord {
    let (previous, by) = (digest(8), Some(operator()));
    AuditRecord { number: 9, at: AT, previous, by, event, refused: None, from: None }
}

#[test]
fn the_encodings_have_not_changed() {
    let (from, to, by) = (digest(1), digest(2), operator());
    let rotate = RotateRoot {
        replaces: from,
        root_der: b"root".to_vec(),
        key_sealed: b"sealed".to_vec(),
        has_new_data_key: false,
        cross: Some(b"cross".to_vec()),
        issuers: vec![b"issuer".to_vec()],
        finish_at: AT,
        by: by.clone(),
    };
    let trusted = TrustedRoots::default();
    let rotation = RootRotation {
        signing: to,
        replaced: Some(from),
        began_at: AT,
        finish_at: AT,
        first: Some(from),
        data_key: from,
        trusted: trusted.clone(),
        before: None,
    };
    let epoch = Epoch { generation: 0, revision: 9 };
    let refusal = Refusal::RotationState { expected: "none".to_owned(), actual: "one".to_owned() };
    let today = [
        checked("rotate-root", &Command::RotateRoot(rotate)),
        checked("finish-root-rotation", &Command::FinishRootRotation { signing: to, by: by.clone() }),
        checked("undo-root-rotation", &Command::UndoRootRotation { signing: to, by }),
        checked("roots-replaced", &Reply::RootsReplaced { signing: to, revision: 9, tokens: 3 }),
        checked("refusal-rotation-state", &refusal),
        checked("audit-root-replaced", &audit(Event::RootReplaced { from, to, compromised: false })),
        checked("audit-root-rotation-finished", &audit(Event::RootRotationFinished { root: to })),
        checked("audit-root-rotation-undone", &audit(Event::RootRotationUndone { root: to })),
        checked("root-rotation", &rotation),
        checked("change-roots-replaced", &Delta { epoch, changes: vec![Change::RootsReplaced(trusted)] }),
    ]
    .concat();
    assert!(today == GOLDEN, "rotation.hex would now be:\n{today}");
}
