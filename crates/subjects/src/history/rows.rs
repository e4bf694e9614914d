//! The rows of the history. Their numbers are inverted, so that the newest row comes first.

use certus_pki::{SpiffeId, TokenId};

use super::{PastChange, Tenure};
use crate::tables::{Nul, rows};

rows! {
    /// By the number of the audit record with which they began.
    TENURES[Nul<SpiffeId>, u64]: Tenure = "tenure/";
    /// The ids that each join token has ever enrolled.
    ENROLLED[TokenId, SpiffeId]: () = "enrolled/";
    /// By topic, and by the number of their audit record.
    PAST_CHANGES[Nul<String>, u64]: PastChange = "past change/";
}
