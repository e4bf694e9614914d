//! Operations on the root: taking its key offline, sharing the root data key among managers, and root
//! rotation.
//!
//! The root's keys on disk are in `keys`.

pub(crate) mod data_key;
pub(crate) mod followers;
pub(crate) mod forecast;
pub(crate) mod offline;
pub(crate) mod rotation;
pub(crate) mod token;
