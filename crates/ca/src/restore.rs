//! Restores, recoveries and clock corrections. This module calls `certus_subjects`, never the reverse.

mod check;
mod clock;
mod credentials;
mod generation;
mod misuse;
mod record;
mod recover;
mod reports;
mod resume;
mod signatures;

pub use check::*;
pub(crate) use clock::*;
use credentials::*;
pub(crate) use generation::*;
use misuse::*;
pub(crate) use record::*;
pub(crate) use recover::*;
pub(crate) use reports::*;
pub(crate) use resume::*;
use signatures::*;
