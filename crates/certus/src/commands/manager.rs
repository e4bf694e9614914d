//! `certus manager`: the managers of a cluster.

pub(crate) mod allow_reads;
pub(crate) mod join;
pub(crate) mod leave;
pub(crate) mod list;
pub(crate) mod promote;
pub(crate) mod remove;
