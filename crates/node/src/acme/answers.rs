//! Answers the challenges of one order, and cleans up after them.

use std::collections::HashMap;
use std::sync::Arc;

use axum::Router;
use axum::extract::Path as UrlPath;
use axum::http::StatusCode;
use axum::routing::get;
use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::issue::acme_challenge;
use certus_pki::{KeyType, Lifetime, PrivateKey, San, Validity, error_code};
use certus_tls::AcmeChallenges;
use instant_acme::KeyAuthorization;
use parking_lot::Mutex;
use tokio::net::TcpListener;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::claims::Claim;
use super::dns::Change;
use super::error::internal;
use super::order::AcmeClient;
use super::{AcmeChallenge, dns, hook};
use crate::clock::serial;

/// After so many failures, the other records stay until the next order or start.
const REMOVAL_FAILURES_MAX: usize = 3;

/// The answers that were given for one order.
pub(super) struct Answers<'a> {
    client: &'a AcmeClient,
    on_listeners: Vec<OnListeners<'a>>,
    files: Option<Files>,
    /// Released after the answers on listeners are gone.
    names: Option<Claim>,
    /// The tokens of the challenges that have an answer.
    given: Vec<String>,
    /// Those that the CA was told to validate.
    pub(super) announced: Vec<String>,
}

/// An answer of the node's listeners, until this is dropped.
struct OnListeners<'a> {
    challenges: &'a AcmeChallenges,
    name: San,
}

impl Drop for OnListeners<'_> {
    fn drop(&mut self) {
        self.challenges.remove(&self.name);
    }
}

/// The texts that are served at port 80, by token.
struct Files {
    texts: Arc<Mutex<HashMap<String, String>>>,
    /// Stops the server.
    _stop: DropGuard,
}

impl<'a> Answers<'a> {
    pub(super) fn new(client: &'a AcmeClient) -> Answers<'a> {
        Answers {
            client,
            on_listeners: Vec::new(),
            files: None,
            names: None,
            given: Vec::new(),
            announced: Vec::new(),
        }
    }

    /// Answers for `name` before the CA is told to validate.
    pub(super) async fn give(
        &mut self,
        name: &San,
        token: &str,
        authorization: &KeyAuthorization,
    ) -> Result<(), Diagnostic> {
        if self.given.iter().any(|given| given == token) {
            return Ok(());
        }
        self.given.push(token.to_owned());
        let client = self.client;
        match &client.spec.challenge {
            AcmeChallenge::TlsAlpn01 => {
                if self.names.is_none() {
                    // Listeners have one answer for a name, and another order may have the same name.
                    let names = client.spec.names.iter().map(ToString::to_string);
                    self.names = Some(client.claims.claim(names).await);
                }
                let key = PrivateKey::generate(KeyType::P256).map_err(|error| internal(&error))?;
                let validity = Validity::starting((client.clock)(), Lifetime::from_days(7));
                let certificate = acme_challenge(name, authorization.as_str(), &key, serial(), validity);
                let certificate = certificate.map_err(|error| internal(&error))?;
                client.challenges.insert(name, certificate, &key).map_err(|error| error.explain())?;
                let answer = OnListeners { challenges: &client.challenges, name: name.clone() };
                self.on_listeners.push(answer);
            }
            AcmeChallenge::Http01 { address } => {
                if self.files.is_none() {
                    // One order after the other: they share the port.
                    let port = client.claims.claim([address.clone()]).await;
                    self.files = Some(serve_files(address, port).await?);
                }
                let texts = self.files.iter().map(|files| &files.texts);
                texts.for_each(|texts| {
                    drop(texts.lock().insert(token.to_owned(), authorization.as_str().to_owned()))
                });
            }
            AcmeChallenge::Dns01(_) | AcmeChallenge::Dns01Update(_) => {
                let alias = match &client.spec.challenge {
                    AcmeChallenge::Dns01Update(dns) => dns.alias.as_ref(),
                    _ => None,
                };
                let record =
                    alias.map_or_else(|| format!("_acme-challenge.{name}."), |alias| format!("{alias}."));
                let record = (record, authorization.dns_value());
                // Removed even if it fails half-way.
                client.store.keep_record(&record).map_err(|error| internal(&error))?;
                client.change_record(&record, Change::Add).await?;
            }
        }
        Ok(())
    }

    /// Takes all answers back.
    pub(super) async fn clean_up(self) {
        let client = self.client;
        drop(self);
        client.remove_records().await;
    }
}

impl AcmeClient {
    /// Removes the records in the DNS that were set, also by earlier orders and processes.
    pub(super) async fn remove_records(&self) {
        let (records, mut left) = (self.store.records(), Vec::new());
        for record in &records {
            if left.len() >= REMOVAL_FAILURES_MAX {
                left.push(record.clone());
            } else if let Err(why) = self.change_record(record, Change::Remove).await {
                let name = &record.0;
                tracing::warn!(code = %why.code, %why, name,
                    "a record of an ACME challenge was not removed; the next order tries again");
                left.push(record.clone());
            }
        }
        if left.len() < records.len()
            && let Err(error) = self.store.keep_records(&left)
        {
            tracing::warn!(%error, "cannot forget the records of an ACME challenge");
        }
    }

    async fn change_record(&self, record: &(String, String), change: Change) -> Result<(), Diagnostic> {
        let record = (record.0.as_str(), record.1.as_str());
        match &self.spec.challenge {
            AcmeChallenge::Dns01(program) => {
                let verb = if change == Change::Add { "present" } else { "cleanup" };
                hook::run(program, verb, record).await?;
                if change == Change::Add {
                    dns::wait(program.server.as_deref(), record).await;
                }
                Ok(())
            }
            AcmeChallenge::Dns01Update(dns) => {
                dns::change(&dns.server, &dns.key_file, record, change, (self.clock)()).await
            }
            _ => Ok(()),
        }
    }
}

/// Serves texts for the CA. `port` is released when the server has closed it.
async fn serve_files(address: &str, port: Claim) -> Result<Files, Diagnostic> {
    let listener = TcpListener::bind(address).await.map_err(|error| {
        Diagnostic::new(error_code::LISTEN, format!("cannot listen on {address} for the challenge http-01"))
            .fact("the system says", &error)
            .hint(crate::listen_hint(address, &error))
    })?;
    let texts: Arc<Mutex<HashMap<String, String>>> = Arc::default();
    let served = texts.clone();
    let route = move |UrlPath(token): UrlPath<String>| async move {
        served.lock().get(&token).cloned().ok_or(StatusCode::NOT_FOUND)
    };
    let router = Router::new().route("/.well-known/acme-challenge/{token}", get(route));
    let stop = CancellationToken::new();
    let stopped = stop.clone();
    crate::task::spawn(async move {
        // Open connections do not delay the release of the port.
        stopped.run_until_cancelled(crate::http1::serve(listener, router, CancellationToken::new())).await;
        drop(port);
    });
    Ok(Files { texts, _stop: stop.drop_guard() })
}
