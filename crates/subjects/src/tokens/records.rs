//! The records of join tokens and of EAB credentials.

use certus_pki::{CertId, Grant, Lifetime, NodeId, Role, San, Sha256, SpiffeId, TokenId, UnixTime};

use crate::apps::{AccountId, ServiceProfile};
use crate::format::Persist;

/// A join token. Only the hash of its secret is stored.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x13, events(created_at, revoked_at), fixed(expires_at))]
pub struct TokenRecord {
    /// The token's public id.
    pub token: TokenId,
    /// The SHA-256 of the token's secret.
    pub secret_hash: Sha256,
    /// The key of the root that the token pins.
    pub root: Sha256,
    /// The role that the token enrols.
    pub role: Role,
    /// The only id that the token enrols; `None` for any.
    pub id: Option<NodeId>,
    /// The SANs for the certificates of the token's nodes.
    pub sans: Vec<San>,
    pub created_at: UnixTime,
    pub expires_at: UnixTime,
    /// The number of uses that the token allows.
    pub uses: u32,
    /// The number of uses so far.
    pub used: u32,
    pub revoked_at: Option<UnixTime>,
    /// The token's creator.
    pub by: SpiffeId,
    /// True if the token may replace an existing node of this id that has another key.
    pub replace: bool,
    /// The grant of a client that joins with the token.
    pub grant: Grant,
}

impl TokenRecord {
    /// Returns true if the token can be used at `at`.
    pub fn is_live(&self, at: UnixTime) -> bool {
        self.revoked_at.is_none() && at < self.expires_at && self.used < self.uses
    }

    /// Returns true if `node` has the token's role, and its id if it has one.
    pub(crate) fn admits(&self, node: &SpiffeId) -> bool {
        self.role == node.role && self.id.as_ref().is_none_or(|id| *id == node.id)
    }

    /// Returns the only node that the token enrols.
    pub(crate) fn named(&self) -> Option<SpiffeId> {
        Some(SpiffeId { cluster: self.by.cluster.clone(), role: self.role, id: self.id.clone()? })
    }

    /// Returns true if the token enrols only `node`.
    pub fn names(&self, node: &SpiffeId) -> bool {
        self.role == node.role && self.id.as_ref() == Some(&node.id)
    }
}

/// A token's settings for the nodes or accounts that it enrolled. By default, the cluster's settings apply.
#[derive(Clone, Debug, Default, PartialEq, Eq, Persist)]
#[record(kind = 0x51)]
pub struct Terms {
    /// The lifetime of their certificates.
    pub leaf_lifetime: Option<Lifetime>,
    /// The time from a worker's expiry until the worker is deleted.
    pub forget_after: Option<Lifetime>,
    /// The profiles that an account may order; all if empty.
    pub profiles: Vec<ServiceProfile>,
}

/// The holders that one command applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Persist)]
#[repr(u8)]
pub enum Selection {
    /// The nodes that a token enrolled, or the certificates of its ACME accounts.
    Token(TokenId) = 1,
    /// The certificates of an ACME account.
    Account(AccountId) = 2,
    /// The certificates of all ACME accounts.
    Services = 3,
}

/// The request that the approval of a known node refers to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x56)]
pub struct Origin {
    /// The token whose terms the approval passes on.
    pub token: TokenId,
    /// The node's newest certificate at that time.
    pub replaces: CertId,
}

/// An EAB token, which enrols ACME accounts and determines their SANs.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x41, events(created_at, revoked_at), fixed(expires_at))]
pub struct ServiceToken {
    /// The token's public id, which is the EAB key id. The managers derive the EAB MAC key from the cluster
    /// key.
    pub token: TokenId,
    /// The SANs that the accounts may have, without the IP ranges: see [`token_names`](crate::tokens::token_names).
    pub names: Vec<San>,
    /// True if the token's accounts get these names without validation.
    pub proven: bool,
    pub created_at: UnixTime,
    /// The time until which the token enrols accounts; [`UnixTime::NO_END`] until it is revoked or closed.
    pub expires_at: UnixTime,
    /// The number of accounts that the token enrols.
    pub uses: u32,
    /// The number of accounts that the token has enrolled.
    pub used: u32,
    /// The time at which the token was revoked. Revocation also disables its accounts.
    pub revoked_at: Option<UnixTime>,
    /// The token's creator.
    pub by: SpiffeId,
}

impl ServiceToken {
    /// Returns true if the token enrols accounts at `at`.
    pub fn is_open(&self, at: UnixTime) -> bool {
        self.revoked_at.is_none() && at < self.expires_at && self.used < self.uses
    }
}
