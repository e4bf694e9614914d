//! Administration of a cluster: identities, keys, roots and backups.

mod adopt;
mod audit;
mod backup;
mod by_hand;
mod granted_names;
mod key_types;
mod keys_at_rest;
mod listings;
mod login;
mod openssl;
mod operator;
mod released_data;
pub(crate) mod restore;
mod root_rotation;
mod withdrawals;
pub(crate) mod workflow;
