//! The persisted outcomes of ACME authorizations (RFC 8555 §7.1.6). They need the feature `life-cycle`.
//!
//! A pending authorization has no record: its URL contains it.

use certus_pki::{San, UnixTime};

use super::{AccountId, OrderId};
use crate::format::Persist;

/// An authorization: one name of an order.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x46, fixed(expires_at))]
pub struct AuthorizationId {
    pub account: AccountId,
    pub order: OrderId,
    /// The time at which the order expires.
    pub expires_at: UnixTime,
    pub name: San,
}

/// The outcome that ended the pending state of an authorization.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x47)]
#[repr(u8)]
pub enum AuthorizationOutcome {
    /// A challenge succeeded.
    Proven {
        /// The challenge's type, such as `http-01`.
        challenge: String,
        /// The time at which the validation expires.
        until: UnixTime,
    } = 1,
    /// A challenge failed.
    Failed {
        /// The challenge's type.
        challenge: String,
        /// The type of the ACME problem, such as `dns`.
        problem: String,
        /// The reason, for the owner of the account.
        why: String,
    } = 2,
    /// The client deactivated the authorization.
    Deactivated = 3,
}
