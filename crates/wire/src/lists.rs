//! CRLs in the protocol: their order, and their upload in parts.

use std::time::Duration;
use std::vec::IntoIter;

use certus_pki::Crl;
use certus_pki::defaults::REQUEST_BYTES_MAX;
use futures_util::stream::{self, Iter};

use crate::v1;

/// The deadline of an upload. Each new entry of a list is a revocation that the managers commit.
pub const UPLOAD_WITHIN: Duration = Duration::from_secs(120);

/// Returns the number by which the lists of a CA are ordered; `None` if it has more than 64 bits. If the list of an adopted CA has no
/// CRL number, its time counts.
pub fn number(list: &Crl) -> Option<u64> {
    match &list.number {
        Some(number) => u64::from_str_radix(number, 16).ok(),
        None => Some(list.this_update.secs().unsigned_abs()),
    }
}

/// Cuts lists into parts that each fit a request.
pub fn parts<'a>(lists: impl IntoIterator<Item = &'a Crl>) -> Iter<IntoIter<v1::RevocationListPart>> {
    let mut parts = Vec::new();
    for list in lists {
        let chunks = list.der.chunks(REQUEST_BYTES_MAX / 2);
        let last = chunks.len();
        parts.extend(
            chunks
                .zip(1..)
                .map(|(der, at)| v1::RevocationListPart { der: der.to_vec(), is_last: at == last }),
        );
    }
    stream::iter(parts)
}
