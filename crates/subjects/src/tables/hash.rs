//! The hash of a whole state.

use certus_pki::Sha256;

use super::Rows;
use crate::store::{StoreError, Table, View};

/// Returns a hash over every row of every table: equal logs give equal hashes (I2).
pub fn state_hash(view: &dyn View) -> Result<Sha256, StoreError> {
    let mut hash = Sha256::of(b"certus state 1");
    for table in Table::ALL {
        for row in Rows::<(), ()>::new(table, "").span().encoded(view) {
            let (row, value) = row?;
            let name = table.name().as_bytes();
            let mut bytes = hash.as_bytes().to_vec();
            for part in [name, &row.key, &value] {
                bytes.extend_from_slice(&(part.len() as u64).to_be_bytes());
                bytes.extend_from_slice(part);
            }
            hash = Sha256::of(&bytes);
        }
    }
    Ok(hash)
}
