//! `certus cluster`: the cluster and its managers' data.

pub(crate) mod access;
pub(crate) mod adopt;
pub(crate) mod apply;
pub(crate) mod audit;
pub(crate) mod autolock;
pub(crate) mod backup;
pub(crate) mod bundle;
pub(crate) mod clock;
mod company;
pub(crate) mod connections;
pub(crate) mod crl;
pub(crate) mod done;
pub(crate) mod init;
pub(crate) mod operator;
pub(crate) mod operators;
pub(crate) mod policy;
pub(crate) mod recover;
pub(crate) mod restore;
pub(crate) mod root;
pub(crate) mod root_rotation;
pub(crate) mod status;
