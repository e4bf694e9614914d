//! The records of the archive.

use certus_pki::{Lifetime, Sha256, UnixTime};

use crate::apps::ServiceCert;
use crate::audit::AuditRecord;
use crate::format::{Document, Malformed, Persist};
use crate::nodes::CertRecord;

/// A step of the archive. None is audited, or an idle cluster would archive the entries of its archive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Persist)]
#[repr(u8)]
pub enum ArchiveStep {
    /// Turns the archive of a new cluster on, with this period.
    Begin(Lifetime) = 1,
    /// Deletes the waiting segment if all managers have it, and moves the next records into a new one.
    Cut = 2,
    /// Records that the requesting manager has the files up to this number.
    Stored(u64) = 3,
}

/// How far the archive has come.
#[derive(Clone, Debug, Default, PartialEq, Eq, Persist)]
#[record(kind = 0x77, events(cutoff, advanced_at))]
pub struct Progress {
    /// Audit records and expiries before this time are due.
    pub cutoff: UnixTime,
    /// The time at which `cutoff` was set.
    pub advanced_at: UnixTime,
    /// While due records may be left: the position among the certificates of nodes, of which some stay.
    pub(super) position: Option<Vec<u8>>,
    /// The number of the last segment.
    pub segments: u64,
    /// The number of the last audit record in a segment.
    pub audit_through: u64,
}

/// What the store keeps of a segment, to find and to verify its file.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x78, fixed(audit_until))]
pub struct SegmentInfo {
    /// The first is 1.
    pub number: u64,
    /// The hash of the encoded [`Segment`].
    pub hash: Sha256,
    /// The number of the last audit record in this or an earlier segment.
    pub audit_through: u64,
    /// The latest time of its audit records; `None` if it has none.
    pub audit_until: Option<UnixTime>,
    /// The number of its certificates.
    pub certs: u64,
}

/// The content of a file of the archive: records, encoded as in their rows.
#[derive(Clone, Debug, Default, PartialEq, Eq, Persist)]
#[record(kind = 0x79)]
pub struct Segment {
    pub(super) audit: Vec<Vec<u8>>,
    pub(super) node_certs: Vec<Vec<u8>>,
    pub(super) service_certs: Vec<Vec<u8>>,
}

impl Segment {
    /// Returns its audit records, which continue those of the previous segment.
    pub fn audit(&self) -> Result<Vec<AuditRecord>, Malformed> {
        decode_all(&self.audit)
    }

    pub fn node_certs(&self) -> Result<Vec<CertRecord>, Malformed> {
        decode_all(&self.node_certs)
    }

    pub fn service_certs(&self) -> Result<Vec<ServiceCert>, Malformed> {
        decode_all(&self.service_certs)
    }
}

fn decode_all<T: Document>(records: &[Vec<u8>]) -> Result<Vec<T>, Malformed> {
    records.iter().map(|bytes| T::decode(bytes)).collect()
}

/// The last segment that a manager has stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x7a)]
pub struct Stored {
    pub through: u64,
}
