//! Commits many leaves in few transactions, so that one whose files cannot be written fails alone.

use std::collections::VecDeque;
use std::path::PathBuf;

use certus_pki::UnixTime;

use super::{MadeLeaf, PER_CHANGE_MAX};
use crate::dir::CaDir;
use crate::error::CaDirError;
use crate::transaction::{Transaction, has_failed_at_output};

/// Each item of a batch, with its leaf or with the error of its files.
pub(crate) type Outcomes<'a, T> = Vec<(&'a T, Result<MadeLeaf, CaDirError>)>;

impl CaDir {
    /// Commits a leaf for each of `items`. `add` puts those of some items into a transaction, and returns them in order.
    pub(crate) fn commit_each<'a, T>(
        &mut self,
        items: &'a [T],
        at: UnixTime,
        mut add: impl FnMut(&CaDir, &mut Transaction, &[T]) -> Result<Vec<MadeLeaf>, CaDirError>,
    ) -> Result<Outcomes<'a, T>, CaDirError> {
        let mut outcomes = Vec::with_capacity(items.len());
        let mut batches = VecDeque::from_iter(items.chunks(PER_CHANGE_MAX));
        while let Some(batch) = batches.pop_front() {
            let mut transaction = Transaction::default();
            let leaves = add(self, &mut transaction, batch)?;
            match (self.commit(transaction, at), batch) {
                (Ok(()), _) => outcomes.extend(batch.iter().zip(leaves.into_iter().map(Ok))),
                (Err(CaDirError::NotReplaced { files }), _) => {
                    outcomes
                        .extend(batch.iter().zip(leaves.into_iter().map(|leaf| unless_among(leaf, &files))));
                }
                (Err(error), _) if !has_failed_at_output(self.path(), &error) => return Err(error),
                (Err(error), [only]) => outcomes.push((only, Err(error))),
                (Err(_), _) => batches.extend(batch.chunks(1)),
            }
        }
        Ok(outcomes)
    }
}

/// Returns the leaf, or an error with those of its files that were `not_replaced`.
fn unless_among(leaf: MadeLeaf, not_replaced: &[(PathBuf, String)]) -> Result<MadeLeaf, CaDirError> {
    let is_own = |path: &PathBuf| {
        leaf.cert
            .iter()
            .chain(&leaf.key)
            .any(|own| own == path || own.canonicalize().is_ok_and(|real| real == *path))
    };
    let files = Vec::from_iter(not_replaced.iter().filter(|(path, _)| is_own(path)).cloned());
    if files.is_empty() { Ok(leaf) } else { Err(CaDirError::NotReplaced { files }) }
}
