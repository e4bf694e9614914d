//! Provisions the challenge responses of one order, and removes them afterwards.

use std::collections::HashMap;
use std::net::{Ipv6Addr, SocketAddr};
use std::sync::Arc;

use axum::Router;
use axum::extract::Path as UrlPath;
use axum::http::StatusCode;
use axum::routing::get;
use certus_pki::diagnostic::Diagnostic;
use certus_pki::issue::acme_challenge;
use certus_pki::{KeyType, Lifetime, PrivateKey, San, Validity, error_code};
use certus_runtime::clock::serial;
use certus_tls::AcmeChallenges;
use parking_lot::Mutex;
use tokio::net::{TcpListener, TcpSocket};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::claims::Claim;
use super::dns::{Change, NameServer, Record};
use super::error::Failure;
use super::order::AcmeClient;
use super::retry::{Tries, retried};
use super::validation::OpenChallenge;
use super::{AcmeChallenge, hook};

/// After this many failures, the remaining TXT records stay until the next order or start.
const REMOVAL_FAILURES_MAX: usize = 3;
/// A CA validates up to 100 names at once, from several vantage points.
const HTTP_BACKLOG: u32 = 1_024;

/// The provisioned challenge responses of one order.
pub(super) struct ChallengeResponses<'a> {
    client: &'a AcmeClient,
    tls_alpn: Vec<TlsAlpnResponse<'a>>,
    http01: Option<HttpResponder>,
    /// The lock on the names. Declared after `tls_alpn`, so that it is released after those responses are
    /// removed.
    names: Option<Claim>,
    records: Vec<Record>,
}

/// A tls-alpn-01 response of the node's listeners. Dropping it removes the response.
struct TlsAlpnResponse<'a> {
    challenges: &'a AcmeChallenges,
    name: San,
}

impl Drop for TlsAlpnResponse<'_> {
    fn drop(&mut self) {
        self.challenges.remove(&self.name);
    }
}

/// The http-01 server, with the key authorization of each token.
struct HttpResponder {
    key_authorizations: Arc<Mutex<HashMap<String, String>>>,
    /// The guard that stops the server when dropped.
    _stop: DropGuard,
}

impl<'a> ChallengeResponses<'a> {
    pub(super) fn new(client: &'a AcmeClient) -> ChallengeResponses<'a> {
        ChallengeResponses { client, tls_alpn: Vec::new(), http01: None, names: None, records: Vec::new() }
    }

    /// Provisions the response to a challenge. Call it before the validation is requested.
    pub(super) async fn provision(&mut self, challenge: &OpenChallenge) -> Result<(), Failure> {
        let client = self.client;
        let OpenChallenge { name, token, authorization, .. } = challenge;
        match &client.spec.challenge {
            AcmeChallenge::TlsAlpn01 => {
                if self.names.is_none() {
                    // Listeners have one response for each name, and another order may have the same name.
                    let names = client.spec.names.iter().map(ToString::to_string);
                    self.names = Some(client.claims.claim(names).await);
                }
                let key = PrivateKey::generate(KeyType::P256).map_err(Diagnostic::from)?;
                let validity = Validity::starting((client.clock)(), Lifetime::from_days(7));
                let certificate = acme_challenge(name, authorization.as_str(), &key, serial(), validity);
                let certificate = certificate.map_err(Diagnostic::from)?;
                client.challenges.insert(name, certificate, &key).map_err(Diagnostic::from)?;
                let answer = TlsAlpnResponse { challenges: &client.challenges, name: name.clone() };
                self.tls_alpn.push(answer);
            }
            AcmeChallenge::Http01 { address } => {
                if self.http01.is_none() {
                    // Orders take turns, because they share the port.
                    let port = address.rsplit(':').next().unwrap_or_default();
                    let port = client.claims.claim([format!(":{port}")]).await;
                    self.http01 = Some(serve_http01(address, port).await?);
                }
                if let Some(http01) = &self.http01 {
                    http01.key_authorizations.lock().insert(token.clone(), authorization.as_str().to_owned());
                }
            }
            AcmeChallenge::Dns01(_) | AcmeChallenge::Dns01Update(_) => {
                self.records.push(client.set_record(challenge).await?);
            }
        }
        Ok(())
    }

    /// Waits until all TXT records have propagated to the name servers.
    pub(super) async fn wait_until_served(&self) {
        if let Ok(Some(server)) = self.client.name_server() {
            let is_resolver =
                matches!(&self.client.spec.challenge, AcmeChallenge::Dns01(hook) if hook.server.is_none());
            server.wait_until_served(&self.records, !is_resolver).await;
        }
    }

    /// Removes all responses.
    pub(super) async fn clean_up(self) {
        let client = self.client;
        drop(self);
        client.remove_records().await;
    }
}

impl AcmeClient {
    /// Sets the TXT record of a challenge, at the end of the CNAME chain of its name.
    async fn set_record(&self, challenge: &OpenChallenge) -> Result<Record, Failure> {
        let alias = match &self.spec.challenge {
            AcmeChallenge::Dns01Update(dns) => &dns.alias,
            _ => &self.spec.hook_alias,
        };
        let name = alias.clone().unwrap_or_else(|| format!("_acme-challenge.{}", challenge.name));
        let name = match self.name_server()? {
            Some(server) => server.canonical_name(&name).await?,
            None => format!("{}.", name.trim_end_matches('.')),
        };
        let record = Record { name, value: challenge.authorization.dns_value() };
        if !self.store.records().contains(&record) {
            // Saved first, so that the record is removed even if setting it fails half-way.
            self.store.save_record(&record).map_err(Diagnostic::from)?;
        } else if challenge.is_requested {
            return Ok(record);
        } else {
            // An earlier try may have set the record, and some providers refuse a record that exists.
            let _ = self.change_record(&record, Change::Remove).await;
        }
        retried!(Tries::few(), self.change_record(&record, Change::Add))?;
        Ok(record)
    }

    /// Removes the TXT records, including those of earlier orders and processes.
    pub(super) async fn remove_records(&self) {
        let records = self.store.records();
        let mut left = Vec::new();
        for record in &records {
            if left.len() >= REMOVAL_FAILURES_MAX {
                left.push(record.clone());
            } else if let Err(why) = self.change_record(record, Change::Remove).await {
                let name = &record.name;
                tracing::warn!(code = %why.code, %why, name,
                    "a record of an ACME challenge was not removed; the next order tries again");
                left.push(record.clone());
            }
        }
        if left.len() < records.len()
            && let Err(error) = self.store.save_records(&left)
        {
            tracing::warn!(%error, "cannot forget the records of an ACME challenge");
        }
    }

    async fn change_record(&self, record: &Record, change: Change) -> Result<(), Diagnostic> {
        if let AcmeChallenge::Dns01(program) = &self.spec.challenge {
            let verb = if change == Change::Add { "present" } else { "cleanup" };
            return hook::run(program, verb, record).await;
        }
        match self.name_server()? {
            Some(primary) => primary.update(record, change).await,
            None => Ok(()),
        }
    }

    /// Returns the name server to query about TXT records. `None` unless the challenge is dns-01.
    fn name_server(&self) -> Result<Option<NameServer>, Diagnostic> {
        Ok(match &self.spec.challenge {
            AcmeChallenge::Dns01(hook) => {
                hook.server.as_deref().map(NameServer::at).or_else(NameServer::of_system)
            }
            AcmeChallenge::Dns01Update(dns) => {
                Some(NameServer::primary(&dns.server, &dns.key_file, self.clock.clone())?)
            }
            _ => None,
        })
    }
}

/// Listens at `address`. `0.0.0.0` and `[::]` both mean IPv4 and IPv6, because the name's records decide which the CA uses.
async fn listen_for_http(address: &str) -> std::io::Result<TcpListener> {
    let listen_dual_stack = |port: u16| {
        let socket = TcpSocket::new_v6()?;
        certus_os::system::set_dual_stack(&socket)?;
        socket.set_reuseaddr(true)?;
        socket.bind((Ipv6Addr::UNSPECIFIED, port).into())?;
        socket.listen(HTTP_BACKLOG)
    };
    let any = address.parse::<SocketAddr>().ok().filter(|address| address.ip().is_unspecified());
    match any.map(|any| listen_dual_stack(any.port())) {
        Some(Ok(listener)) => Ok(listener),
        // The machine may lack IPv6.
        _ => TcpListener::bind(address).await,
    }
}

/// Starts the http-01 server. `port` is released when the server has closed it.
async fn serve_http01(address: &str, port: Claim) -> Result<HttpResponder, Diagnostic> {
    let listener = listen_for_http(address).await.map_err(|error| {
        Diagnostic::new(error_code::LISTEN, format!("cannot listen on {address} for the challenge http-01"))
            .fact("the system says", &error)
            .hint(certus_runtime::net::listen::listen_hint(address, &error))
    })?;
    let key_authorizations: Arc<Mutex<HashMap<String, String>>> = Arc::default();
    let served = key_authorizations.clone();
    let route = move |UrlPath(token): UrlPath<String>| async move {
        served.lock().get(&token).cloned().ok_or(StatusCode::NOT_FOUND)
    };
    let router = Router::new().route("/.well-known/acme-challenge/{token}", get(route));
    let stop = CancellationToken::new();
    let stopped = stop.clone();
    tokio::spawn(async move {
        // Open connections do not delay the release of the port.
        stopped
            .run_until_cancelled(certus_runtime::net::http1::serve(
                listener,
                router,
                CancellationToken::new(),
            ))
            .await;
        drop(port);
    });
    Ok(HttpResponder { key_authorizations, _stop: stop.drop_guard() })
}
