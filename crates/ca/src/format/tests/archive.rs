//! Golden bytes of the archive. Its files are kept for years.

use certus_pki::{Lifetime, Reason};
use certus_subjects::archive::{ArchiveStep, Progress, Segment, SegmentInfo, Stored};
use certus_subjects::audit::Event;
use certus_subjects::format::Document;
use certus_subjects::settings::{Policy, Setting};

use super::examples::{AT, cert_record, digest};
use super::rotation::{audit, checked};
use crate::command::Command;
use crate::command::life_cycle::LifeCycleCommand;
use crate::command::service::ServiceCommand;
use crate::tests::{manager, operator};

const GOLDEN: &str = include_str!("../../../tests/golden/archive.hex");

#[test]
fn the_encodings_have_not_changed() {
    let period = Lifetime::from_days(30);
    let step = |step| Command::from(LifeCycleCommand::Archive { step, by: manager("m1") });
    let info = SegmentInfo { number: 1, hash: digest(1), audit_through: 9, audit_until: Some(AT), certs: 1 };
    let (name, newest, reason) = ("web.internal".to_owned(), cert_record().cert, Reason::Superseded);
    let today = [
        checked("begin", &step(ArchiveStep::Begin(period))),
        checked("cut", &step(ArchiveStep::Cut)),
        checked("stored", &step(ArchiveStep::Stored(7))),
        checked("progress-row", &Progress::default()),
        checked("segment-row", &info),
        checked("stored-row", &Stored { through: 7 }),
        checked("policy", &Policy { archive_after: Some(period), ..Policy::default() }),
        checked("policy-set", &audit(Event::PolicySet(vec![Setting::ArchiveAfter(Some(period))]))),
        checked(
            "revoke-named",
            &Command::Service(ServiceCommand::RevokeNamed { name, newest, reason, by: operator() }),
        ),
    ]
    .concat();
    assert!(today == GOLDEN, "archive.hex would now be:\n{today}");
}

#[test]
fn a_segment_is_three_lists_of_encoded_records() {
    let entry = audit(Event::RootTakenOffline { root: digest(1) });
    let list_of =
        |record: Vec<u8>| [&1_u32.to_be_bytes()[..], &(record.len() as u32).to_be_bytes(), &record].concat();
    let file = [vec![0x79, 1], list_of(entry.encode()), list_of(cert_record().encode()), vec![0; 4]].concat();
    let segment = Segment::decode(&file).unwrap();
    assert_eq!((segment.audit(), segment.node_certs()), (Ok(vec![entry]), Ok(vec![cert_record()])));
    assert_eq!(segment.service_certs(), Ok(Vec::new()));
}
