//! What happens before clap parses: aliases, lenient values, and commands that do not exist.

pub(crate) mod absent;
pub(crate) mod alias;
pub(super) mod authority;
pub(crate) mod guess;
pub(crate) mod lenient;
pub(super) mod roles;
pub(super) mod tree;
pub(super) mod uris;
