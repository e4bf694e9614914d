//! Validates ACME challenges: checks whether an account controls a name.
//!
//! Managers connect to hosts that clients choose, which invites SSRF (RFC 8555 §10.4). So each address is
//! checked after name resolution and after each redirect, and the connection goes to exactly that address.
//! Errors never quote a response body, which could come from an internal server.

mod address_guard;
pub mod danger;
mod http;
mod network;

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use certus_acme::challenge::{ChallengeKind, dns_record, http_path};
use certus_acme::{Problem, ProblemKind};
use certus_pki::San;
use certus_pki::issue::check_acme_challenge;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use self::address_guard::forbidden;
use self::danger::ServerKey;
pub(crate) use self::network::SystemNetwork;
use self::network::{BoxedIo, Network};

/// The timeout of one validation. The client waits for the response, and some wait only half a minute.
const VALIDATION_TIMEOUT: Duration = Duration::from_secs(20);
/// The timeout of one connection attempt: a name may have several addresses.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum number of addresses that are tried for a name.
const ADDRESSES_MAX: usize = 4;
/// The maximum number of concurrent validations. Further ones wait: a large cluster orders all its
/// certificates together.
const CONCURRENT_VALIDATIONS_MAX: usize = 64;
const HTTPS_PORT: u16 = 443;

/// Validates challenges.
pub(crate) struct Validator {
    network: Arc<dyn Network>,
    slots: Semaphore,
}

impl Validator {
    pub(crate) fn new(network: Arc<dyn Network>) -> Validator {
        Validator { network, slots: Semaphore::new(CONCURRENT_VALIDATIONS_MAX) }
    }

    /// Validates a challenge against the key authorization.
    ///
    /// # Errors
    /// The response is wrong, or could not be fetched.
    pub(crate) async fn check(
        &self,
        kind: ChallengeKind,
        name: &San,
        token: &str,
        key_authorization: &str,
    ) -> Result<(), Problem> {
        let _slot = self.slots.acquire().await;
        let checked = async {
            match kind {
                ChallengeKind::Http01 => http::check(self, name, &http_path(token), key_authorization).await,
                ChallengeKind::Dns01 => self.check_record(name, key_authorization).await,
                ChallengeKind::TlsAlpn01 => self.check_certificate(name, key_authorization).await,
            }
        };
        let timed_out = |_| {
            let detail = format!("{name} could not be checked within {} s", VALIDATION_TIMEOUT.as_secs());
            Err(Problem::new(ProblemKind::Connection, detail))
        };
        timeout(VALIDATION_TIMEOUT, checked).await.unwrap_or_else(timed_out)
    }

    async fn check_record(&self, name: &San, key_authorization: &str) -> Result<(), Problem> {
        let (record, expected) = dns_record(&name.to_string(), key_authorization);
        let found = self.network.texts(&record).await;
        let found = found.map_err(|why| Problem::new(ProblemKind::Dns, why))?;
        if found.values.contains(&expected) {
            return Ok(());
        }
        let detail = format!(
            "the name server {} has {} TXT records for {record}, and none with the expected value",
            found.server,
            found.values.len()
        );
        Err(Problem::new(ProblemKind::IncorrectResponse, detail))
    }

    /// Validates `tls-alpn-01`. With two key types, Apache's mod_md presents the challenge certificate for
    /// one type and its usual certificate for the other. So after a wrong certificate, each key type is tried
    /// separately.
    async fn check_certificate(&self, name: &San, key_authorization: &str) -> Result<(), Problem> {
        let first = self.check_certificate_with(ServerKey::Any, name, key_authorization).await;
        if first.as_ref().is_err_and(|problem| problem.kind == ProblemKind::IncorrectResponse) {
            for key in [ServerKey::Rsa, ServerKey::NotRsa] {
                if self.check_certificate_with(key, name, key_authorization).await.is_ok() {
                    return Ok(());
                }
            }
        }
        first
    }

    async fn check_certificate_with(
        &self,
        key: ServerKey,
        name: &San,
        key_authorization: &str,
    ) -> Result<(), Problem> {
        let (io, address) = self.connect(name, HTTPS_PORT).await?;
        let failed = |why: &dyn std::fmt::Display| {
            Problem::new(ProblemKind::Tls, format!("no answer for acme-tls/1 at {address}: {why}"))
        };
        let certificate = danger::acme_certificate(io, name, key).await.map_err(|error| failed(&error))?;
        check_acme_challenge(&certificate, name, key_authorization)
            .map_err(|why| Problem::new(ProblemKind::IncorrectResponse, format!("{address}: {why}")))
    }

    /// Connects to a name. Its addresses are checked first, and none is tried if one of them is forbidden.
    async fn connect(&self, host: &San, port: u16) -> Result<(BoxedIo, SocketAddr), Problem> {
        let addresses: Vec<IpAddr> = match host {
            San::Ip(ip) => vec![*ip],
            San::Dns(name) => {
                let found = self.network.addresses(name).await;
                found.map_err(|why| Problem::new(ProblemKind::Dns, why))?
            }
        };
        let refuse = |detail| Err(Problem::new(ProblemKind::Connection, detail));
        for address in &addresses {
            let why = match forbidden(*address) {
                None if self.network.is_manager(*address).await => Some("an address of a manager"),
                why => why,
            };
            if let Some(why) = why {
                return refuse(format!(
                    "{host} leads to {address}, {why}: managers do not connect there; an account whose EAB \
                     credentials have --proven needs no challenge"
                ));
            }
        }
        let mut last = format!("{host} has no address");
        for address in addresses.into_iter().take(ADDRESSES_MAX) {
            let address = SocketAddr::new(address, port);
            match timeout(CONNECT_TIMEOUT, self.network.connect(address)).await {
                Ok(Ok(io)) => return Ok((io, address)),
                Ok(Err(error)) => last = format!("cannot connect to {address}: {error}"),
                Err(_) => last = format!("{address} does not answer within {} s", CONNECT_TIMEOUT.as_secs()),
            }
        }
        refuse(last)
    }
}

#[cfg(test)]
mod tests;
