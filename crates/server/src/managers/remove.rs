//! Removes a manager from the cluster: on request, because it leaves, or because it was compromised.

pub(crate) mod distrusted;
pub(crate) mod leave;
pub(crate) mod notice;
pub(crate) mod removal;
pub(crate) mod revoke_compromised;
mod root_token;
