//! Keeps the managers' journal of withdrawals and the node's receipts, and returns them after a restore.
//!
//! Both are sealed: a node can neither read nor make one. It never drops one because a manager lacks it.

use std::collections::BTreeMap;

use certus_client::api::{Api, ApiError, JoinError, return_journal};
use certus_pki::defaults::REQUEST_BYTES_MAX;
use certus_pki::{Epoch, Explain};
use certus_tls::Credentials;
use certus_wire::{epoch, epoch_to_wire, v1};
use prost::Message;

use crate::member::kept_file::KeptFile;

/// The room for entries. The managers' journal is smaller, so only restores can fill it.
const ENTRIES_BYTES_MAX: usize = 1 << 20;
/// The room for receipts: about 2,000 certificates.
const RECEIPTS_BYTES_MAX: usize = 512 << 10;

/// What a node keeps. Receipts change more often, so they have a file of their own.
pub(crate) struct Journal {
    /// Without receipts.
    journal: v1::Journal,
    /// With nothing else.
    receipts: v1::Journal,
    files: [KeptFile; 2],
    /// True if the managers have got the entries without a certificate, and have sent nothing since.
    is_returned: bool,
}

impl Journal {
    /// Reads the files of the journal and of the receipts.
    pub(crate) async fn load(files: [KeptFile; 2]) -> Journal {
        Journal { journal: files[0].load().await, receipts: files[1].load().await, files, is_returned: false }
    }

    /// Returns the journal without its entries; `None` if no manager has sent one.
    pub(crate) fn head(&self) -> Option<v1::Journal> {
        let v1::Journal { cluster, reached, complete_from, heard_at, .. } = &self.journal;
        let (cluster, reached, complete_from, heard_at) =
            (cluster.clone(), *reached, *complete_from, *heard_at);
        reached.is_some().then(|| v1::Journal {
            cluster,
            reached,
            complete_from,
            heard_at,
            ..v1::Journal::default()
        })
    }

    /// Notes that a manager has sent all entries from before this time.
    pub(crate) fn heard(&mut self, at: i64) {
        self.journal.heard_at = at;
    }

    /// Adds an update of a manager.
    pub(crate) fn add(&mut self, mut update: v1::Journal) {
        self.is_returned = false;
        if update.cluster != self.journal.cluster {
            self.journal = v1::Journal { cluster: update.cluster.clone(), ..v1::Journal::default() };
            self.receipts.receipts.clear();
        }
        let receipts = std::mem::take(&mut update.receipts);
        self.files[1].is_outdated |= add_receipts(&mut self.receipts.receipts, receipts, update.heard_at);
        self.files[0].is_outdated |=
            !update.entries.is_empty() || epoch(self.journal.reached.as_ref()).revision == 0;
        add_entries(&mut self.journal, update);
    }

    /// Writes what has changed.
    pub(crate) async fn save(&mut self) {
        self.files[0].save(&self.journal).await;
        self.files[1].save(&self.receipts).await;
    }

    /// Also writes the time of the last contact.
    pub(crate) async fn save_all(&mut self) {
        self.files[0].is_outdated |= self.journal.reached.is_some();
        self.save().await;
    }

    /// Returns to the managers what they lack. Returns false if that is nothing. `kept` is for managers that do not know
    /// this node.
    pub(crate) async fn give_back(
        &mut self,
        api: &Api,
        kept: Option<v1::KeptTrust>,
    ) -> Result<bool, ApiError> {
        let Some(head) = self.head() else { return Ok(false) };
        let send = async |journal: v1::Journal, is_last| {
            let kept = kept.clone().filter(|_| journal.entries.is_empty() && journal.receipts.is_empty());
            let request =
                v1::ReturnJournalRequest { journal: Some(journal), is_last, kept, node: String::new() };
            api.node(async |mut node| node.return_journal(request).await).await
        };
        let first = send(head.clone(), false).await?;
        if !first.is_wanted {
            return Ok(false);
        }
        for entries in self.lost(&first) {
            send(v1::Journal { entries, ..head.clone() }, false).await?;
        }
        for receipts in batches(self.receipts.receipts.iter()) {
            send(v1::Journal { receipts, ..head.clone() }, false).await?;
        }
        let Some(reached) = send(head, true).await?.reached else { return Ok(false) };
        self.journal.reached = Some(reached);
        self.save_all().await;
        tracing::info!("the managers were restored, and have this node's revocation journal now");
        Ok(true)
    }

    /// Returns the lost entries to managers that refuse the node's certificate. The operator who revoked it may be one that the
    /// journal removes.
    pub(crate) async fn give_back_without_certificate(
        &mut self,
        addresses: &[String],
        credentials: &Credentials,
    ) {
        let node = credentials.current().identity().and_then(|own| own.id().map(ToString::to_string));
        let (Some(head), Some(node), false) = (self.head(), node, self.is_returned) else { return };
        let send = |journal| {
            let request =
                v1::ReturnJournalRequest { journal: Some(journal), node: node.clone(), ..Default::default() };
            return_journal(addresses, credentials, request)
        };
        let send_all = async {
            let first = send(head.clone()).await?;
            for entries in self.lost(&first).into_iter().filter(|_| first.is_wanted) {
                send(v1::Journal { entries, ..head.clone() }).await?;
            }
            Ok::<_, JoinError>(first.is_wanted)
        };
        match send_all.await {
            Ok(true) => {
                self.is_returned = true;
                tracing::info!(
                    "the managers were restored, and were sent this node's revocation journal. After a manager was compromised, the journal counts only once the node has joined again: keep its data directory"
                );
            }
            Ok(false) => {}
            Err(error) => {
                tracing::debug!(why = %error.explain(), "the revocation journal was not sent to the managers")
            }
        }
    }

    /// Returns the entries after the ends in `reply`, in batches.
    fn lost(&self, reply: &v1::ReturnJournalReply) -> Vec<Vec<v1::Sealed>> {
        let ends: Vec<Epoch> = reply.ends.iter().map(|end| epoch(Some(end))).collect();
        batches(self.journal.entries.iter().filter(|entry| {
            let own = epoch(entry.epoch.as_ref());
            !ends.iter().any(|end| end.generation == own.generation && own <= *end)
        }))
    }
}

/// Keeps the newest entry of each slot, the oldest first. Drops the oldest ones that do not fit.
fn add_entries(journal: &mut v1::Journal, update: v1::Journal) {
    let epoch_of = |entry: &v1::Sealed| epoch(entry.epoch.as_ref());
    let mut complete_from = epoch(journal.complete_from.as_ref()).max(epoch(update.complete_from.as_ref()));
    if !update.entries.is_empty() {
        let mut all = std::mem::take(&mut journal.entries);
        all.extend(update.entries);
        all.sort_by_key(epoch_of);
        let newest: BTreeMap<Vec<u8>, v1::Sealed> =
            all.into_iter().map(|entry| (entry.slot.clone(), entry)).collect();
        journal.entries = newest.into_values().collect();
        journal.entries.sort_by_key(epoch_of);
        let dropped = keep_last(&mut journal.entries, ENTRIES_BYTES_MAX);
        complete_from = dropped.iter().map(epoch_of).fold(complete_from, Epoch::max);
    }
    journal.complete_from = Some(epoch_to_wire(complete_from));
    (journal.reached, journal.heard_at) = (update.reached, update.heard_at);
}

/// Keeps the receipts of valid certificates, the node's own first of all. Returns true if one is new.
fn add_receipts(kept: &mut Vec<v1::Sealed>, mut new: Vec<v1::Sealed>, now: i64) -> bool {
    new.retain(|receipt| kept.iter().all(|known| known.slot != receipt.slot));
    if new.is_empty() {
        return false;
    }
    kept.retain(|receipt| now <= receipt.not_after);
    kept.extend(new);
    kept.sort_by_key(|receipt| (receipt.is_own, receipt.not_after));
    keep_last(kept, RECEIPTS_BYTES_MAX);
    true
}

/// Removes and returns the first of `all`, so that the others fit into `room`.
fn keep_last(all: &mut Vec<v1::Sealed>, room: usize) -> Vec<v1::Sealed> {
    let mut bytes = 0;
    let first = all.iter().rposition(|one| {
        bytes += one.encoded_len();
        bytes > room
    });
    first.map_or_else(Vec::new, |last| all.drain(..=last).collect())
}

/// Splits `all` into parts that fit into a request, and that a manager commits within the time of a call.
fn batches<'a>(all: impl Iterator<Item = &'a v1::Sealed>) -> Vec<Vec<v1::Sealed>> {
    const AT_ONCE: usize = 50;
    let mut parts: Vec<Vec<v1::Sealed>> = Vec::new();
    for one in all {
        match parts.last_mut() {
            Some(part)
                if part.len() < AT_ONCE
                    && part.iter().chain([one]).map(Message::encoded_len).sum::<usize>()
                        < REQUEST_BYTES_MAX / 2 =>
            {
                part.push(one.clone())
            }
            _ => parts.push(vec![one.clone()]),
        }
    }
    parts
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(slot: u16, revision: u64, bytes: usize) -> v1::Sealed {
        let epoch = Some(epoch_to_wire(Epoch { generation: 0, revision }));
        v1::Sealed { slot: slot.to_be_bytes().to_vec(), epoch, data: vec![0; bytes], ..v1::Sealed::default() }
    }

    fn update(entries: Vec<v1::Sealed>) -> v1::Journal {
        v1::Journal { entries, ..v1::Journal::default() }
    }

    #[test]
    fn only_a_later_entry_replaces_one() {
        let mut journal = update(vec![entry(1, 5, 1), entry(2, 6, 1)]);
        add_entries(&mut journal, update(vec![entry(1, 4, 1), entry(2, 7, 1)]));
        add_entries(&mut journal, update(Vec::new()));
        assert_eq!(journal.entries, [entry(1, 5, 1), entry(2, 7, 1)]);
    }

    #[test]
    fn i6_a_full_journal_says_where_it_begins() {
        let mut journal = v1::Journal::default();
        add_entries(&mut journal, update((1..=200).map(|n| entry(n, n.into(), 10_000)).collect()));
        assert!(journal.encoded_len() <= ENTRIES_BYTES_MAX + 1024);
        let first = epoch(journal.entries[0].epoch.as_ref()).revision;
        assert_eq!(
            (epoch(journal.complete_from.as_ref()).revision, journal.entries.len() as u64),
            (first - 1, 201 - first)
        );
        let parts = batches(journal.entries.iter());
        assert!(parts.iter().all(|part| update(part.clone()).encoded_len() < REQUEST_BYTES_MAX - 1024));
        assert_eq!(parts.concat(), journal.entries);
    }

    #[test]
    fn i6_the_own_receipt_outlasts_those_of_programs() {
        let receipt = |slot, not_after, is_own| v1::Sealed { not_after, is_own, ..entry(slot, 0, 10_000) };
        let mut kept = vec![receipt(0, 10, true), receipt(1, 4, true)];
        assert!(add_receipts(&mut kept, (2..200).map(|slot| receipt(slot, 99, false)).collect(), 5));
        assert!(kept.len() < 60 && kept.iter().filter(|one| one.is_own).eq([&receipt(0, 10, true)]));
        assert!(!add_receipts(&mut kept, vec![receipt(0, 10, true)], 5));
    }
}
