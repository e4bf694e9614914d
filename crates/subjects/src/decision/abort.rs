//! The two ways in which a decision ends early: a refusal, or a damaged store.

use super::{Refusal, RuleRefusal, ServiceRefusal};
use crate::cluster::{self, ClusterState};
use crate::store::{StoreError, View};

/// The reason why a decision was aborted.
pub enum Abort {
    /// The command is refused.
    Refused(Box<Refusal>),
    /// The store is damaged.
    Damaged(StoreError),
}

impl From<Refusal> for Abort {
    fn from(refusal: Refusal) -> Abort {
        Abort::Refused(Box::new(refusal))
    }
}

impl From<ServiceRefusal> for Abort {
    fn from(refusal: ServiceRefusal) -> Abort {
        Refusal::from(refusal).into()
    }
}

impl From<RuleRefusal> for Abort {
    fn from(refusal: RuleRefusal) -> Abort {
        Refusal::from(refusal).into()
    }
}

impl From<StoreError> for Abort {
    fn from(fault: StoreError) -> Abort {
        Abort::Damaged(fault)
    }
}

/// Reads the cluster; refuses if it is not initialised.
pub fn initialised_cluster(view: &dyn View) -> Result<ClusterState, Abort> {
    cluster::cluster_state(view)?.ok_or_else(|| Refusal::NotInitialised.into())
}

/// Separates refusals from store errors.
pub fn separate_refusal<T>(result: Result<T, Abort>) -> Result<Result<T, Refusal>, StoreError> {
    match result {
        Ok(value) => Ok(Ok(value)),
        Err(Abort::Refused(refusal)) => Ok(Err(*refusal)),
        Err(Abort::Damaged(fault)) => Err(fault),
    }
}
