//! The TLS certificate of a manager's port for external clients. It has the manager's host names, and no
//! SPIFFE ID.

use std::net::IpAddr;
use std::sync::Arc;

use certus_ca::{Acceptance, Holder, ServiceHolder, ServiceProfile, ServiceRequest, Standing};
use certus_pki::diagnostic::Diagnostic;
use certus_pki::{CertId, Certificate, KeyType, PrivateKey, San, Signer, UnixTime, error_code, host_port};
use certus_runtime::renewal_schedule::{renewal_due, retry_after, time_until};
use rustls::ServerConfig;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use rustls::version::{TLS12, TLS13};
use tokio::sync::watch;
use tokio_rustls::TlsAcceptor;
use tracing::warn;

use crate::issuing::services::ServiceIssuance;
use crate::state::group::Managers;

/// Keeps the certificate current. Its key exists in memory only, so each start of the manager takes a new
/// one.
pub struct PortCertificate {
    managers: Arc<Managers>,
    services: Arc<ServiceIssuance>,
    names: Vec<San>,
    acceptor: watch::Sender<Option<TlsAcceptor>>,
}

struct Issued {
    key: PrivateKey,
    names: Vec<San>,
    cert: CertId,
    chain: Vec<Vec<u8>>,
    renew_at: UnixTime,
    /// True if the certificate was due for renewal as soon as it was issued, for example because the new root
    /// has not signed the issuer yet. Another certificate would be no better until the chain changes.
    is_best_possible: bool,
}

impl PortCertificate {
    pub fn new(managers: Arc<Managers>, services: Arc<ServiceIssuance>, names: Vec<San>) -> PortCertificate {
        PortCertificate { managers, services, names, acceptor: watch::Sender::new(None) }
    }

    /// Returns the TLS acceptor. Waits for the first certificate.
    pub async fn acceptor(&self) -> Option<TlsAcceptor> {
        let mut current = self.acceptor.subscribe();
        let current = current.wait_for(Option::is_some).await.ok()?;
        current.clone()
    }

    /// Gets the certificate once there is an issuer, and renews it; runs until the manager stops.
    pub async fn keep(&self) {
        let state = &self.managers.state;
        let mut issued = None;
        let mut failures = 0_u32;
        loop {
            self.services.ready().await;
            self.services.until_published().await;
            let now = state.now();
            match self.renew(issued.take()).await {
                Ok(current) => {
                    failures = 0;
                    let has_changed = || {
                        self.must_renew(&current)
                            || self.chain_of(&current).is_ok_and(|chain| chain != current.chain)
                    };
                    let _ = tokio::time::timeout(time_until(current.renew_at, now), state.until(has_changed))
                        .await;
                    issued = Some(current);
                }
                Err(why) => {
                    failures += 1;
                    warn!(%why, failures, "the certificate of the port for ACME clients could not be issued");
                    tokio::time::sleep(retry_after(failures, None, now, 0)).await;
                }
            }
        }
    }

    /// Issues a certificate if the current one is due, and switches to the newest chain.
    async fn renew(&self, current: Option<Issued>) -> Result<Issued, Diagnostic> {
        let now = self.managers.state.now();
        let Some(current) = current.filter(|issued| now < issued.renew_at && !self.must_renew(issued)) else {
            return self.issue().await;
        };
        let chain = self.chain_of(&current)?;
        if chain == current.chain {
            return Ok(current);
        }
        self.acceptor.send_replace(Some(acceptor(&current.key, &chain)?));
        Ok(Issued { chain, is_best_possible: false, ..current })
    }

    /// Issues a certificate for a new key, and uses it.
    async fn issue(&self) -> Result<Issued, Diagnostic> {
        let key = PrivateKey::generate(KeyType::P256)?;
        let names = self.permitted_names();
        for name in self.names.iter().filter(|name| !names.contains(name) && !certus_ca::is_loopback(name)) {
            let (code, hint) = (
                error_code::OUTSIDE_CONSTRAINTS,
                "if clients use this name, ask the external CA for wider constraints",
            );
            tracing::warn!(%code, %name, hint, "the certificate of the public port omits a name that the external CA's name constraints exclude");
        }
        let request = ServiceRequest {
            holder: ServiceHolder::Manager(self.managers.own.clone()),
            names: names.clone(),
            profile: ServiceProfile::Server,
            public_key: key.public_key().clone(),
            not_after: None,
            replaces: None,
        };
        let (cert, leaf) = self.services.issue(request).await?;
        let renew_at = renewal_due(&Certificate::from_der(&leaf)?, 0);
        let chain = self.services.chain_of(&cert, leaf)?;
        self.acceptor.send_replace(Some(acceptor(&key, &chain)?));
        let is_best_possible = self.standing(&cert).is_some_and(|standing| standing.renew_now.is_some());
        Ok(Issued { key, names, cert, chain, renew_at, is_best_possible })
    }

    /// Returns the names within the company's constraints, if there are any: `localhost` alone would make the company's
    /// programs refuse the port.
    fn permitted_names(&self) -> Vec<San> {
        let state = &self.managers.state;
        let limits = state.read(|view| certus_ca::name_limits(view, state.now())).unwrap_or_default();
        let within: Vec<San> = self.names.iter().filter(|name| limits.check(name).is_ok()).cloned().collect();
        if within.is_empty() { self.names.clone() } else { within }
    }

    fn must_renew(&self, issued: &Issued) -> bool {
        issued.names != self.permitted_names()
            || self.standing(&issued.cert).is_some_and(|standing| match standing.acceptance {
                Acceptance::Revoked(_) => true,
                _ => standing.renew_now.is_some() && !issued.is_best_possible,
            })
    }

    fn standing(&self, cert: &CertId) -> Option<Standing> {
        let state = &self.managers.state;
        let read = state.read(|view| {
            let holder = certus_ca::service_cert(view, cert)?.map(Holder::Service);
            holder.map(|holder| certus_ca::standing(view, &holder, state.now())).transpose()
        });
        read.ok().flatten()
    }

    /// Returns the certificate with its newest chain.
    fn chain_of(&self, issued: &Issued) -> Result<Vec<Vec<u8>>, Diagnostic> {
        let leaf = issued.chain.first().cloned().unwrap_or_default();
        self.services.chain_of(&issued.cert, leaf).map_err(Diagnostic::from)
    }
}

/// Builds the acceptor for TLS 1.3, and for 1.2 with AEAD suites only: rustls has no others. No client
/// certificate is requested.
fn acceptor(key: &PrivateKey, chain: &[Vec<u8>]) -> Result<TlsAcceptor, Diagnostic> {
    let unusable = |error: rustls::Error| {
        Diagnostic::new(error_code::OWN_CERTIFICATE, "rustls does not accept the certificate")
            .fact("because", error)
    };
    let document = key.to_pkcs8_der()?;
    let document = PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(document.to_vec()));
    let chain = chain.iter().map(|der| CertificateDer::from(der.clone())).collect();
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&TLS13, &TLS12])
        .map_err(unusable)?
        .with_no_client_auth()
        .with_single_cert(chain, document)
        .map_err(unusable)?;
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(TlsAcceptor::from(Arc::new(config)))
}

/// Returns the port's SANs: the configured names, those in the manager's own certificate, its advertised
/// address, its listen address, and `localhost`.
pub fn names_of(configured: &[San], own: &[San], advertised: &str, listens: IpAddr) -> Vec<San> {
    let mut names = configured.to_vec();
    let host = host_port::split(advertised).ok().and_then(|(host, _)| host.parse().ok());
    let listening = (!listens.is_unspecified()).then_some(San::Ip(listens));
    let is_local = listens.is_loopback() || listens.is_unspecified();
    let local = is_local.then(|| [San::Dns("localhost".to_owned()), San::Ip(IpAddr::from([127, 0, 0, 1]))]);
    for name in own.iter().cloned().chain(host).chain(listening).chain(local.into_iter().flatten()) {
        if !names.contains(&name) && names.len() < San::PER_CERTIFICATE_MAX {
            names.push(name);
        }
    }
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_port_has_every_name_by_which_clients_know_it() {
        let names = |configured: &[&str], own: &[&str], advertised, listens: &str| {
            let parse = |texts: &[&str]| texts.iter().map(|text| text.parse().unwrap()).collect::<Vec<San>>();
            let names = names_of(&parse(configured), &parse(own), advertised, listens.parse().unwrap());
            names.iter().map(San::to_string).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(
            names(&["acme.internal"], &["m1.internal"], "m1.internal:7443", "10.0.0.7"),
            "acme.internal m1.internal 10.0.0.7"
        );
        assert_eq!(names(&[], &[], "m1:7443", "0.0.0.0"), "m1 localhost 127.0.0.1");
        assert_eq!(names(&[], &[], "127.0.0.1:7443", "127.0.0.1"), "127.0.0.1 localhost");
    }
}
