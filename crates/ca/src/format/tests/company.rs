//! Golden bytes of the values of the features `company-root` and `hardware-keys`.

use certus_pki::{Epoch, Sha256};
use certus_subjects::audit::{Event, LifeCycleEvent};
use certus_subjects::checklist::{Cause, OpenTask, Task};
use certus_subjects::decision::Refusal;
use certus_subjects::journal::{JournalEntry, Withdrawal};
use certus_subjects::roots::{RootPlace, RootSignature, RootSignatures};

use super::examples::AT;
use super::rotation::{self, checked};
use crate::command::Command;
use crate::command::life_cycle::LifeCycleCommand;
use crate::tests::operator;

const GOLDEN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/company.hex");

#[test]
fn the_encodings_have_not_changed() {
    let root = Sha256::of(b"root");
    let path = vec![b"answer".to_vec(), b"company".to_vec()];
    let signature = RootSignature { root, path, not_after: AT, room: 2, limits_names: true };
    let place = RootPlace { root, uri: "pkcs11:object=root".to_owned() };
    let event = |event| rotation::audit(Event::LifeCycle(event));
    let entry = |withdrawal| JournalEntry { epoch: Epoch { generation: 1, revision: 2 }, at: AT, withdrawal };
    let today = [
        checked("signatures", &RootSignatures { installed: vec![signature.clone()], removed: Vec::new() }),
        checked(
            "sign",
            &Command::from(LifeCycleCommand::SetRootSignature {
                signature: Some(signature.clone()),
                by: operator(),
            }),
        ),
        checked(
            "signed",
            &event(LifeCycleEvent::RootSigned { root, signer: "CN=company".to_owned(), serial: None }),
        ),
        checked("removed", &event(LifeCycleEvent::RootSignatureRemoved)),
        checked("outside", &Refusal::OutsideCompany { name: "a".to_owned(), expected: "b".to_owned() }),
        checked("root-place", &place),
        checked(
            "place",
            &Command::from(LifeCycleCommand::PlaceRoot { place: place.clone(), by: operator() }),
        ),
        checked("placed", &event(LifeCycleEvent::RootPlaced { place })),
        checked(
            "abandon",
            &Command::from(LifeCycleCommand::AbandonIssuer {
                issuer: root,
                signs_lists: true,
                by: operator(),
            }),
        ),
        checked("abandoned", &event(LifeCycleEvent::IssuerAbandoned { issuer: root })),
        checked("installed", &entry(Withdrawal::Signature { signature, is_installed: true })),
        checked("revoked", &entry(Withdrawal::SignatureRevoked { id: root, is_revoked: true })),
        checked("revoke", &OpenTask { task: Task::RevokeSignatures, cause: Cause::Signature, since: AT }),
        checked("expire", &Command::from(LifeCycleCommand::ExpireSignatures { by: operator() })),
        checked("expired", &event(LifeCycleEvent::SignatureValidityChanged)),
        checked("removal", &Epoch { generation: 1, revision: 2 }),
        checked(
            "all removed",
            &entry(Withdrawal::SignaturesRemoved { epoch: Epoch { generation: 1, revision: 2 } }),
        ),
    ]
    .concat();
    assert!(today == std::fs::read_to_string(GOLDEN).unwrap(), "company.hex would now be:\n{today}");
}
