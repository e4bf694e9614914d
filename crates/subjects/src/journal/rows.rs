//! The rows of the journal, and of restores.

use certus_pki::{CertId, Sha256, SpiffeId, TokenId};

use super::{JournalHead, JournalRow, LastCommitted, Receipt, Restore, RevokedHolders};
use crate::tables::{Slash, rows};

rows! {
    /// Exists once the cluster uses the feature `journal`.
    JOURNAL_HEAD: JournalHead = "journal";
    /// By subject and generation.
    JOURNAL[Sha256, u64]: JournalRow = "journal/";
    /// The keys of `JOURNAL`, prefixed by the revision at which each entry was recorded.
    JOURNAL_ORDER[u64, Sha256, u64]: () = "journal order/";
    /// The certificates of a worker and of its applications that a restore has lost.
    RECEIPTS[Slash<SpiffeId>, CertId]: Receipt = "receipt/";
    /// By the generation that a restore or a recovery began.
    RESTORES[u64]: Restore = "restore/";
    /// By the same generation.
    LAST_COMMITTED[u64]: LastCommitted = "last committed/";
    /// The workers that have reported their journal in a generation.
    RETURNED[u64, SpiffeId]: () = "returned/";
    /// The join tokens whose nodes were revoked after a restore.
    REVOKED_HOLDERS[TokenId]: RevokedHolders = "revoked holders/";
}
