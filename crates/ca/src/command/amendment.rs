//! Commands that change a part of a record.
//!
//! Every replica merges the part into the record when it applies the entry. So two changes at the same time both hold,
//! also if different managers propose them.

use certus_pki::{Lifetime, TokenId};

use crate::format::Persist;
use crate::record::{AdmissionRule, ServiceProfile, Setting, TokenName};

/// A change of some fields of a record. A field that is `None` keeps its value.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[repr(u8)]
pub enum Amendment {
    /// Changes these settings of the cluster, all or none.
    Settings(Vec<Setting>) = 2,
    /// Changes the terms and the names of a token of either kind.
    Terms {
        /// The token.
        token: TokenId,
        /// See [`Terms::leaf_lifetime`](crate::Terms::leaf_lifetime).
        leaf_lifetime: Option<Option<Lifetime>>,
        /// See [`Terms::forget_after`](crate::Terms::forget_after).
        forget_after: Option<Option<Lifetime>>,
        /// See [`Terms::profiles`](crate::Terms::profiles).
        profiles: Option<Vec<ServiceProfile>>,
        /// The names to add.
        added: Vec<TokenName>,
        /// The names to remove.
        removed: Vec<TokenName>,
    } = 3,
    /// Replaces an admission rule by one that its author has derived from it. The parts of a rule depend on each other,
    /// so this is refused if the rule was changed or suspended since.
    Rule {
        /// The new rule.
        rule: Box<AdmissionRule>,
        /// The version that the author has read.
        version: u64,
    } = 4,
}
