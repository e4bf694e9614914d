//! Links a certificate from restored managers to the one that its holder presented for it.
//!
//! These managers may have lost the revocation of that one. A node that has it refuses both, without asking a
//! manager. Decision 0020 has the reasons.

use std::ops::Range;

use super::Bundle;
use crate::x509::revocation::Revocation;
use crate::x509::serial::Serial;

// The fields of a linked serial number. The random bytes come first, because lists abbreviate it.
const RANDOM: Range<usize> = 0..9;
const KIND: usize = 9;
const GENERATION: Range<usize> = 10..14;
/// Copied from the presented certificate, so that further renewals keep it.
const ANCESTOR: Range<usize> = 14..Serial::BYTES_MAX;

const RENEWAL: u8 = 1;
const WORKLOAD: u8 = 2;

/// The certificate that a node has presented to get another one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lineage {
    kind: u8,
    presented: Serial,
}

impl Lineage {
    /// Returns the lineage of a node's next certificate.
    pub const fn renewal(presented: Serial) -> Lineage {
        Lineage { kind: RENEWAL, presented }
    }

    /// Returns the lineage of a workload's certificate, whose revocation says nothing about its worker.
    pub const fn workload(presented: Serial) -> Lineage {
        Lineage { kind: WORKLOAD, presented }
    }

    /// Returns a serial number of 20 bytes with this lineage, the issuing managers' `generation`, and 71 bits of
    /// `random`.
    pub fn serial(self, generation: u64, random: [u8; 16]) -> Serial {
        let mut bytes = *self.presented.as_bytes();
        bytes[RANDOM].copy_from_slice(&random[RANDOM]);
        // Positive, and longer than every number of `Serial::from_random`.
        bytes[0] = (bytes[0] & 0x7f).max(1);
        bytes[KIND] = self.kind;
        bytes[GENERATION].copy_from_slice(&encode(generation));
        Serial::from_padded(bytes)
    }
}

/// A generation is the Unix time of its restore, unless an admin chose it.
fn encode(generation: u64) -> [u8; 4] {
    u32::try_from(generation).unwrap_or(u32::MAX).to_be_bytes()
}

fn kind(serial: &Serial) -> Option<u8> {
    let bytes = serial.as_bytes();
    (bytes[0] != 0 && matches!(bytes[KIND], RENEWAL | WORKLOAD)).then_some(bytes[KIND])
}

impl Bundle {
    /// Returns the revocation of a certificate from which `serial` descends, if the managers that issued it may
    /// lack that revocation. Once they have it, they revoke the descendants themselves.
    pub(crate) fn revoked_ancestor(&self, serial: &Serial) -> Option<&Revocation> {
        self.cluster().and(kind(serial))?;
        let bytes = serial.as_bytes();
        let is_ancestor = |revocation: &&Revocation| {
            let revoked = &revocation.cert.serial;
            revoked.as_bytes()[ANCESTOR] == bytes[ANCESTOR] && kind(revoked) != Some(WORKLOAD)
        };
        if bytes[GENERATION] > encode(self.epoch.generation)[..] {
            return self.revocations().find(is_ancestor);
        }
        // A revocation from this certificate's own generation was not lost to its managers.
        let is_earlier = |revocation: &&Revocation| {
            let revoked = &revocation.cert.serial;
            kind(revoked).is_none() || revoked.as_bytes()[GENERATION] < bytes[GENERATION]
        };
        self.kept.revocations.iter().filter(is_ancestor).find(is_earlier)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{CertId, Epoch, Reason, Sha256, UnixTime};

    const NOW: UnixTime = UnixTime::from_secs(1_800_000_000);
    const RESTORED: u64 = 1_800_000_100;

    fn bundle(generation: u64, revoked: &[Serial]) -> Bundle {
        let revocations = revoked.iter().map(|serial| Revocation {
            cert: CertId { issuer: Sha256::of(b"issuer"), serial: *serial },
            at: NOW,
            reason: Reason::KeyCompromise,
            not_after: NOW,
        });
        Bundle::new("prod".parse().unwrap(), Epoch { generation, revision: 1 }, Vec::new(), [], revocations)
    }

    #[test]
    fn i10_descendants_are_refused_until_the_managers_have_the_revocation() {
        let stolen = Serial::from_random([7; 16]);
        let first = Lineage::renewal(stolen).serial(RESTORED, [0; 16]);
        let second = Lineage::renewal(first).serial(RESTORED, [0xff; 16]);
        let workload = Lineage::workload(second).serial(RESTORED, [0x80; 16]);
        let restored_twice = Lineage::renewal(second).serial(RESTORED + 1, [3; 16]);
        let innocent = Lineage::renewal(Serial::from_random([8; 16])).serial(RESTORED, [7; 16]);
        let away = bundle(0, &[stolen]);
        let back = bundle(RESTORED + 1, &[]).succeeding(&away, NOW);
        let recorded = bundle(RESTORED + 1, &[stolen]).succeeding(&back, NOW);
        for serial in [first, second, workload, restored_twice] {
            assert!(serial.may_be_issued(), "{serial}");
            let refuses = [&away, &back, &recorded].map(|node| node.revoked_ancestor(&serial).is_some());
            assert_eq!(refuses, [true, true, false], "{serial}");
        }
        assert_eq!([&away, &back].map(|node| node.revoked_ancestor(&innocent)), [None, None]);
    }

    #[test]
    fn a_revoked_workload_or_replaced_certificate_ends_no_other_one() {
        let first = Lineage::renewal(Serial::from_random([7; 16])).serial(RESTORED, [1; 16]);
        let second = Lineage::renewal(first).serial(RESTORED, [2; 16]);
        let replaced = bundle(RESTORED, &[first]);
        assert_eq!(replaced.revoked_ancestor(&second), None);
        assert_eq!(bundle(RESTORED + 1, &[]).succeeding(&replaced, NOW).revoked_ancestor(&second), None);

        let workload = Lineage::workload(second).serial(RESTORED, [3; 16]);
        let third = Lineage::renewal(second).serial(RESTORED + 1, [4; 16]);
        assert_eq!(bundle(RESTORED, &[workload]).revoked_ancestor(&third), None);
    }
}
