//! Checks of a configuration as a whole.

pub(crate) mod address_conflicts;
pub(crate) mod admitted;
pub(crate) mod own_addresses;
pub(crate) mod unverified;
pub(crate) mod warnings;
