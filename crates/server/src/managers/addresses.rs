//! Checks whether this machine resolves the managers' host names. If it does not, it cannot reach a healthy
//! manager.
//!
//! The check only reports, and changes nothing.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use certus_pki::{Diagnostic, error_code};
use certus_runtime::net::resolve::resolve;
use certus_server_core::state::group::Managers;
use parking_lot::Mutex;
use tracing::{info, warn};

/// How often names are resolved: the result changes when a machine or a network does.
const CHECK_EVERY: Duration = Duration::from_secs(30);

/// Resolves the managers' addresses regularly.
pub(crate) struct AddressCheck {
    managers: Arc<Managers>,
    /// Addresses that do not resolve here, with the id of their manager.
    unresolved: Mutex<BTreeMap<String, String>>,
}

impl AddressCheck {
    pub(crate) fn new(managers: Arc<Managers>) -> AddressCheck {
        AddressCheck { managers, unresolved: Mutex::default() }
    }

    /// Returns one warning for each address that does not resolve.
    pub(crate) fn explain(&self) -> Vec<Diagnostic> {
        let unresolved = self.unresolved.lock();
        unresolved.iter().map(|(address, id)| self.explain_one(address, id)).collect()
    }

    /// Returns the number of addresses that do not resolve.
    pub(crate) fn count(&self) -> usize {
        self.unresolved.lock().len()
    }

    /// Resolves the addresses periodically, and logs changes.
    pub(crate) async fn run(&self) {
        loop {
            let mut unresolved = BTreeMap::new();
            for manager in self.managers.present().unwrap_or_default() {
                if resolve(&manager.address).await.is_err() {
                    unresolved.insert(manager.address, manager.node.id.to_string());
                }
            }
            let before = std::mem::replace(&mut *self.unresolved.lock(), unresolved.clone());
            for (address, id) in unresolved.iter().filter(|(address, _)| !before.contains_key(*address)) {
                let why = self.explain_one(address, id);
                warn!(code = %why.code, hint = why.hint, "{}", why.message);
            }
            for address in before.keys().filter(|address| !unresolved.contains_key(*address)) {
                info!(address, "a manager's address resolves now");
            }
            tokio::time::sleep(CHECK_EVERY).await;
        }
    }

    fn explain_one(&self, address: &str, id: &str) -> Diagnostic {
        let message = match id == self.managers.own.id.as_str() {
            true => format!("this manager is registered at {address}, and that name does not resolve here"),
            false => format!("manager {id} is registered at {address}, and that name does not resolve here"),
        };
        Diagnostic::new(error_code::UNRESOLVED, message).hint(format!(
            "certus manager start --advertise HOST:PORT, at {id}, with a name that all machines resolve, or \
             an IP address"
        ))
    }
}
