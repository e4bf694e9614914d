//! The directory of services: the bounds of a worker's report, and what a replica's entry means.

use certus_pki::defaults::{CALLED_MAX, OFFERED_MAX};
use certus_pki::{ErrorCode, ServiceName, error_code};

use crate::status::{bound_explanation, bound_text};
use crate::v1;

/// Makes a worker's report short and printable, and removes the names that no service can have.
pub fn bound(report: &mut v1::NodeServices) {
    let is_name = |name: &str| name.parse::<ServiceName>().is_ok();
    report.called.truncate(CALLED_MAX);
    report.called.retain(|name| is_name(name));
    report.offered.truncate(OFFERED_MAX);
    report.offered.retain(|replica| replica.service.is_empty() || is_name(&replica.service));
    for replica in &mut report.offered {
        [&mut replica.address, &mut replica.transport, &mut replica.path].into_iter().for_each(bound_text);
        replica.down.iter_mut().for_each(bound_explanation);
    }
}

impl v1::Replica {
    /// Returns true if its worker is connected, and reports that it accepts calls.
    pub fn is_up(&self) -> bool {
        self.down.is_none() && self.left_at.is_none()
    }

    /// Returns the code of the reason for which it refuses calls.
    pub fn down_code(&self) -> Option<ErrorCode> {
        let number = u16::try_from(self.down.as_ref()?.code);
        Some(number.map_or(error_code::BACKEND, ErrorCode::from_number))
    }

    /// Returns true if an operator has drained it.
    pub fn is_drained(&self) -> bool {
        self.down_code() == Some(error_code::DRAINED)
    }

    /// Returns true if both are the same listener.
    pub fn is_same(&self, other: &v1::Replica) -> bool {
        (&self.node, &self.address, &self.transport, &self.path)
            == (&other.node, &other.address, &other.transport, &other.path)
    }
}
