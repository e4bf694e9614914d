//! Clients for pages, which prefer a quick answer to one that includes a manager that hangs.

use std::time::Duration;

use certus_runtime::net::connect::first_of;
use certus_runtime::net::lookup_timeout;

use super::ManagerClient;
use crate::api::Api;

/// If no manager answers within this time, the next call finds out why.
const CHOSEN_WITHIN: Duration = Duration::from_secs(2);

impl ManagerClient {
    /// Returns a client whose first manager answers now.
    pub async fn with_answering_manager(&self) -> ManagerClient {
        let addresses = self.api.addresses();
        let attempt = |first: usize| {
            let mut order = addresses.clone();
            order.rotate_left(first);
            let api = if first == 0 { self.api.clone() } else { Api::new(order, self.credentials.clone()) };
            async move { api.info().await.map(|_| api) }
        };
        let several = if addresses.len() > 1 { addresses.len() } else { 0 };
        let chosen =
            lookup_timeout::timeout(CHOSEN_WITHIN, first_of(0..several, attempt, &mut Vec::new())).await;
        ManagerClient { api: chosen.ok().flatten().unwrap_or_else(|| self.api.clone()), ..self.clone() }
    }

    /// Asks the only known manager for the others, while it answers.
    pub async fn learn_other_managers(&self) {
        if self.api.addresses().len() == 1
            && let Ok(Ok(listed)) = lookup_timeout::timeout(CHOSEN_WITHIN, self.hurried().list()).await
        {
            self.api.learn(&Vec::from_iter(listed.managers.into_iter().map(|manager| manager.address)));
        }
    }

    /// Returns a manager's address for other machines: the working one, or an advertised one if that is on loopback.
    pub async fn address_for_others(&self) -> Option<String> {
        let working = self.working()?;
        if !is_loopback(&working) {
            return Some(working);
        }
        self.learn_other_managers().await;
        self.api.learned().into_iter().find(|address| !is_loopback(address)).or(Some(working))
    }

    /// Returns a client whose reading calls leave out other managers that do not answer at once.
    pub fn hurried(&self) -> ManagerClient {
        ManagerClient { api: self.api.hurried(), ..self.clone() }
    }

    /// Returns true if an answer since [`hurried`](Self::hurried) was not confirmed by a majority.
    pub fn saw_outdated(&self) -> bool {
        self.api.saw_outdated()
    }
}

fn is_loopback(address: &str) -> bool {
    address.starts_with("localhost:")
        || address.parse().is_ok_and(|address: std::net::SocketAddr| address.ip().is_loopback())
}
