//! Seals the withdrawals and receipts that nodes keep, so that a node can neither read nor forge one.

use std::sync::Arc;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use certus_ca::format::{decode_entry, decode_receipt, encode_entry, encode_receipt};
use certus_ca::{CertOrigin, ClusterState, JournalEntry, Receipt, journal};
use certus_pki::{ClusterName, Diagnostic, Epoch, Explain, Sha256, SpiffeId};
use certus_raft::storage::StateView;
use certus_wire::{epoch_to_wire, v1};

use crate::keys::sealing::{Purpose, SealingKey};
use crate::keys::{KeysError, ManagerDir};
use crate::state::fan_out::REMEMBERED;
use crate::state::memo::Memo;
use crate::state::replicated_state::StateError;

/// Plaintexts are padded to a multiple of this, so that a length does not tell one name from another.
const PADDED_TO: usize = 64;
/// The length of a slot, of a tag, and of the cluster's id.
const ID_BYTES: usize = 16;
/// The tags of one entry: for the present salts, and for those before each of the last thefts.
const TAGS_MAX: usize = 4;

/// The node that an entry is for, and the cluster's [salts](certus_ca::ClusterState::salts).
#[derive(Clone, Copy)]
pub struct Recipient<'a> {
    pub node: &'a SpiffeId,
    pub salts: &'a [Sha256],
}

/// A part of the journal, and the state in which it was read.
pub struct SealedJournal {
    pub complete_from: Epoch,
    pub cluster: ClusterState,
    pub entries: Vec<SealedEntry>,
}

/// An entry as it is for all nodes, and the hash of its ciphertext.
pub struct SealedEntry {
    untagged: v1::Sealed,
    hash: Sha256,
}

/// The cluster key, for this purpose.
pub struct JournalSeal {
    key: SealingKey,
    cluster: ClusterName,
    /// See `Journal.cluster` in the protocol.
    pub id: Vec<u8>,
    /// By the log index, and the revision after which the entries begin.
    sealed: Memo<[u64; 2], Option<SealedJournal>, REMEMBERED>,
}

impl JournalSeal {
    pub fn of(dir: &ManagerDir, cluster: &ClusterName) -> Result<JournalSeal, KeysError> {
        JournalSeal::new(dir.cluster_key()?, cluster.clone())
    }

    fn new(key: SealingKey, cluster: ClusterName) -> Result<JournalSeal, KeysError> {
        let mut seal = JournalSeal { key, cluster, id: Vec::new(), sealed: Memo::default() };
        seal.id = seal.slot(b"cluster")?;
        Ok(seal)
    }

    /// Returns the entries of the journal after `revision`; `None` if the cluster has no journal. Watchers that ask at the same
    /// log index share the result.
    pub fn entries_after(
        &self,
        view: &StateView,
        revision: u64,
    ) -> Result<Arc<Option<SealedJournal>>, Diagnostic> {
        let applied = view.applied_next().map_err(|error| StateError::Storage(error).explain())?;
        let damaged = |error| StateError::Store(error).explain();
        self.sealed.get_or_compute([applied, revision], || {
            let Some(complete_from) = journal::complete_from(view).map_err(damaged)? else { return Ok(None) };
            let Some(cluster) = certus_ca::cluster_state(view).map_err(damaged)? else { return Ok(None) };
            let rows = journal::after(view, revision).map_err(damaged)?;
            let entries = rows.iter().map(|row| self.seal_entry(&row.entry).map_err(Diagnostic::from));
            Ok(Some(SealedJournal { complete_from, cluster, entries: entries.collect::<Result<_, _>>()? }))
        })
    }

    fn seal_entry(&self, entry: &JournalEntry) -> Result<SealedEntry, KeysError> {
        let subject =
            [&entry.withdrawal.subject().as_bytes()[..], &entry.epoch.generation.to_be_bytes()].concat();
        let epoch = Some(epoch_to_wire(entry.epoch));
        let data = self.seal(encode_entry(entry))?;
        let hash = Sha256::of(&data);
        Ok(SealedEntry {
            untagged: v1::Sealed { slot: self.slot(&subject)?, epoch, data, ..v1::Sealed::default() },
            hash,
        })
    }

    /// Returns a copy of an entry with the tags for one node.
    pub fn tag_entry(&self, entry: &SealedEntry, to: Recipient<'_>) -> Result<v1::Sealed, KeysError> {
        let mut sealed = entry.untagged.clone();
        // A backup may be older than the last thefts, and lack their salts.
        for count in (0..=to.salts.len()).rev().take(TAGS_MAX) {
            sealed.tag.extend(self.tag(&entry.hash, Recipient { salts: &to.salts[..count], ..to })?);
        }
        Ok(sealed)
    }

    pub fn receipt(&self, receipt: &Receipt) -> Result<v1::Sealed, KeysError> {
        Ok(v1::Sealed {
            slot: receipt.cert.serial.as_bytes().to_vec(),
            epoch: None,
            data: self.seal(encode_receipt(receipt))?,
            not_after: receipt.not_after.secs(),
            is_own: matches!(receipt.origin, CertOrigin::Token { .. } | CertOrigin::Rule(_)),
            tag: Vec::new(),
        })
    }

    /// Returns `None` unless a manager of this cluster has sealed an entry that this version knows.
    pub fn open_entry(&self, sealed: &v1::Sealed) -> Option<JournalEntry> {
        decode_entry(&self.open(&sealed.data)?).ok()
    }

    /// Returns true if a manager that knew these salts has sent the entry to this node. The seal needs only the cluster key, which
    /// the thief of a removed manager has too.
    pub fn was_sent(&self, sealed: &v1::Sealed, to: Recipient<'_>) -> bool {
        let is_among = |own: Vec<u8>| {
            sealed.tag.chunks(ID_BYTES).take(TAGS_MAX).any(|tag| verify_slices_are_equal(&own, tag).is_ok())
        };
        self.tag(&Sha256::of(&sealed.data), to).is_ok_and(is_among)
    }

    fn tag(&self, hash: &Sha256, Recipient { node, salts }: Recipient<'_>) -> Result<Vec<u8>, KeysError> {
        let context = [hash.as_bytes(), node.to_string().as_bytes()].concat();
        let tag = self.key.derived_secret("certus journal tag", &context, salts).map_err(KeysError::Seal)?;
        Ok(tag[..ID_BYTES].to_vec())
    }

    /// Returns `None` unless a manager of this cluster has sealed a receipt that this version knows.
    pub fn open_receipt(&self, sealed: &v1::Sealed) -> Option<Receipt> {
        decode_receipt(&self.open(&sealed.data)?).ok()
    }

    fn slot(&self, of: &[u8]) -> Result<Vec<u8>, KeysError> {
        Ok(self.key.derived_secret("certus journal slot", of, &[]).map_err(KeysError::Seal)?[..ID_BYTES]
            .to_vec())
    }

    /// Pads as ISO/IEC 7816-4 does.
    fn seal(&self, mut plain: Vec<u8>) -> Result<Vec<u8>, KeysError> {
        plain.push(0x80);
        plain.resize(plain.len().next_multiple_of(PADDED_TO), 0);
        self.key
            .seal(Purpose::Journal, &self.cluster, &Sha256::from_bytes([0; 32]), &plain)
            .map_err(KeysError::Seal)
    }

    fn open(&self, sealed: &[u8]) -> Option<Vec<u8>> {
        let plain =
            self.key.open(Purpose::Journal, &self.cluster, &Sha256::from_bytes([0; 32]), sealed).ok()?;
        Some(plain[..plain.iter().rposition(|byte| *byte != 0)?].to_vec())
    }
}

#[cfg(test)]
mod tests {
    use certus_ca::{BlockTarget, Withdrawal};
    use certus_pki::UnixTime;

    use super::*;

    impl JournalSeal {
        fn entry(&self, entry: &JournalEntry, to: Recipient<'_>) -> Result<v1::Sealed, KeysError> {
            self.tag_entry(&self.seal_entry(entry)?, to)
        }
    }

    #[test]
    fn a_node_can_neither_read_nor_forge_an_entry() {
        let [own, other] = [(); 2]
            .map(|()| JournalSeal::new(SealingKey::generate().unwrap(), "prod".parse().unwrap()).unwrap());
        let entry = |address: &str, generation| JournalEntry {
            epoch: Epoch { generation, revision: 7 },
            at: UnixTime::from_secs(1),
            withdrawal: Withdrawal::Block { target: BlockTarget::address(address), block: None },
        };
        let ann = entry("ann@example.org", 0);
        let [web, db] = ["web", "db"].map(|id| format!("spiffe://prod/worker/{id}").parse().unwrap());
        let to = Recipient { node: &web, salts: &[] };
        let mut sealed = own.entry(&ann, to).unwrap();
        assert!(own.was_sent(&sealed, to) && !other.was_sent(&sealed, to));
        assert!(!own.was_sent(&sealed, Recipient { node: &db, ..to }));
        assert!(!own.was_sent(&sealed, Recipient { salts: &[Sha256::of(b"after a theft")], ..to }));
        let later = own.entry(&ann, Recipient { salts: &[Sha256::of(b"after the backup")], ..to }).unwrap();
        assert!(own.was_sent(&later, to));
        assert_eq!(own.open_entry(&sealed), Some(ann.clone()));
        assert!(!sealed.data.windows(3).any(|part| part == b"ann"));
        assert_eq!(sealed.data.len(), own.entry(&entry("annabel@example.org", 0), to).unwrap().data.len());
        assert_eq!(sealed.slot, own.entry(&ann, to).unwrap().slot);
        assert_ne!(sealed.slot, own.entry(&entry("ann@example.org", 1), to).unwrap().slot);
        assert_ne!(sealed.slot, other.entry(&ann, to).unwrap().slot, "a guessed address cannot be checked");
        assert_eq!((other.open_entry(&sealed), own.open_receipt(&sealed)), (None, None));
        sealed.data[20] ^= 1;
        assert!(own.open_entry(&sealed).is_none() && !own.was_sent(&sealed, to));
    }
}
