//! The ACME server (RFC 8555), from which external clients get certificates.
//!
//! `certus-acme` parses requests and builds responses, and `ca` decides who gets a certificate. This module
//! connects them: it verifies each JWS, redeems its nonce, and adds a new nonce to the response. Orders,
//! polls and nonces write nothing to the log.

mod accounts;
mod answer;
mod authorizations;
mod certificates;
mod nonces;
mod orders;
mod problems;
pub mod validation;

use std::sync::{Arc, OnceLock};
use std::time::Instant;

use axum::Router;
use axum::body::Bytes;
use axum::extract::rejection::BytesRejection;
use axum::extract::{DefaultBodyLimit, Extension, Path, State};
use axum::http::header::{CONTENT_TYPE, HOST, STRICT_TRANSPORT_SECURITY};
use axum::http::{HeaderMap, HeaderValue, Method, Uri};
use axum::middleware::map_response;
use axum::response::Response;
use axum::routing::post;
use certus_acme::document::{Urls, orders};
use certus_acme::payload::deactivates;
use certus_acme::seal::SealKey;
use certus_acme::secret_url::{SecretUrl, without_secret};
use certus_acme::{Problem, ProblemKind, Sender, SignedRequest};
use certus_ca::store::{StoreError, View};
use certus_ca::{AccountId, ServiceAccount, ServiceToken};
use certus_pki::escape::shorten;
use certus_pki::{UnixTime, host_port};
use certus_server_core::issuing::services::ServiceIssuance;
use certus_server_core::state::group::Managers;
use certus_server_core::state::replicated_state::ReplicatedState;
use certus_server_core::throttle::rate_limit::RateLimit;
use parking_lot::Mutex;

use self::answer::Answer;
use self::nonces::NonceStore;
use self::problems::{state_problem, unavailable};
use self::validation::{SystemNetwork, Validator};
use crate::public_port_options::{ClientAddress, PublicPortOptions, Resolver};

/// The maximum size of a request. A request with a hundred names and an RSA key has about 12 KiB.
const REQUEST_BYTES_MAX: usize = 64 << 10;
/// What a valid request of an account returns to the allowance of its network: itself, and one request for a nonce or
/// the directory, which cannot be signed.
const CALLS_PER_ACCOUNT_REQUEST: u32 = 2;
/// The longest `Host` header: a name of 253 characters and a port.
const HOST_BYTES_MAX: usize = 260;
/// The certificate profiles that clients can order, with their descriptions.
const PROFILES: [(&str, &str); 3] = [
    ("server", "for a server"),
    ("mutual", "for a server that is also a client"),
    ("short", "for a server, valid for six days"),
];

/// Answers ACME clients.
pub struct AcmeServer {
    managers: Arc<Managers>,
    services: Arc<ServiceIssuance>,
    validator: Validator,
    nonces: NonceStore,
    rate: RateLimit,
    /// The cached key, with the number of compromises at the time it was derived.
    seal_key: Mutex<Option<(usize, Arc<SealKey>)>>,
    /// The URL of the directory, as clients reach it; unset while the port is closed.
    pub directory: OnceLock<String>,
}

/// An authenticated client.
struct Client {
    id: AccountId,
    account: ServiceAccount,
    token: ServiceToken,
}

impl AcmeServer {
    pub fn new(
        managers: Arc<Managers>,
        services: Arc<ServiceIssuance>,
        options: &PublicPortOptions,
    ) -> AcmeServer {
        let network = SystemNetwork {
            managers: managers.clone(),
            resolver: options.resolver.as_ref().and_then(Resolver::address).cloned(),
        };
        AcmeServer {
            nonces: NonceStore::new(managers.state.replica.status().member, options.refused_nonces),
            validator: Validator::new(Arc::new(network)),
            rate: RateLimit::default(),
            seal_key: Mutex::default(),
            directory: OnceLock::new(),
            managers,
            services,
        }
    }

    fn state(&self) -> &ReplicatedState {
        &self.managers.state
    }

    /// Returns the MAC key of URLs and nonces. The compromise of a manager changes it, which invalidates all
    /// open orders.
    fn seal_key(&self) -> Result<Arc<SealKey>, Problem> {
        let cluster = self.services.cluster().map_err(|error| unavailable(&error))?;
        let mut known = self.seal_key.lock();
        if let Some((_, key)) =
            known.as_ref().filter(|(compromises, _)| *compromises >= cluster.salts().len())
        {
            return Ok(key.clone());
        }
        let secret = self.services.derived("certus acme urls", cluster.name.as_str().as_bytes(), &cluster);
        let key = Arc::new(SealKey::new(&*secret.map_err(|error| unavailable(&error))?));
        *known = Some((cluster.salts().len(), key.clone()));
        Ok(key)
    }

    fn check_rate(&self, client: ClientAddress) -> Result<(), Problem> {
        self.rate.take(client.0.ip(), Instant::now()).map_err(|wait| {
            let secs = u32::try_from(wait.as_secs()).unwrap_or(u32::MAX).saturating_add(1);
            Problem::new(ProblemKind::RateLimited, "too many requests from this network").retry_after(secs)
        })
    }

    /// Returns true if the request names an account that this manager knows.
    fn names_account(&self, urls: &Urls, request: &SignedRequest) -> bool {
        let Sender::Account(url) = &request.sender else { return false };
        let id = urls.account_id(url).and_then(|id| id.parse::<AccountId>().ok());
        id.is_some_and(|id| {
            matches!(self.state().read(|view| certus_ca::service_account(view, &id)), Ok(Some(_)))
        })
    }

    /// Answers a signed request.
    async fn answer(
        self: &Arc<Self>,
        from: ClientAddress,
        urls: &Urls,
        uri: &Uri,
        headers: &HeaderMap,
        body: Result<Bytes, BytesRejection>,
    ) -> Result<Answer, Problem> {
        let allowance = self.check_rate(from);
        let body = body.map_err(|rejected| {
            Problem::malformed("the request cannot be read").with_status(rejected.status().as_u16())
        })?;
        let content_type =
            headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default();
        if content_type.split(';').next().unwrap_or_default().trim() != "application/jose+json" {
            let detail = "the content type must be application/jose+json";
            return Err(Problem::malformed(detail).with_status(415));
        }
        let request = SignedRequest::read(&body);
        // An account has its own limits. cert-manager would fail its order at a 429, and wait for an hour.
        if !request.as_ref().is_ok_and(|request| self.names_account(urls, request)) {
            allowance?;
        }
        let request = request?;
        let resource =
            uri.path_and_query().and_then(|path| path.as_str().strip_prefix("/acme/")).unwrap_or_default();
        if request.url != urls.of(resource) {
            let detail = format!(
                "the request was signed for {}, and came to {}: a proxy in front must pass on the Host header",
                quotable(&request.url),
                without_secret(&urls.of(resource))
            );
            return Err(Problem::new(ProblemKind::Unauthorized, detail));
        }
        let client = match &request.sender {
            Sender::Key(key) => {
                request.check(key)?;
                None
            }
            Sender::Account(url) => {
                let client = self.client(urls, url, &request).await?;
                request.check(&client.account.public_key)?;
                Some(client)
            }
        };
        // After the signature check, so that only an authenticated sender can spend a nonce.
        self.use_nonce(request.nonce.as_deref()).await?;
        if client.is_some() {
            self.rate.give_back(from.0.ip(), CALLS_PER_ACCOUNT_REQUEST);
        }
        if let Some((secret, rest)) = SecretUrl::split(resource) {
            return match rest {
                "new-account" => self.new_account(urls, &request, Some(&secret)).await,
                "directory" if request.is_post_as_get() => {
                    Ok(Answer::json(urls.directory(&PROFILES, Some(&secret))))
                }
                _ => Err(not_found()),
            };
        }
        match (resource.split_once('/').unwrap_or((resource, "")), client) {
            (("new-account", ""), _) => self.new_account(urls, &request, None).await,
            (("revoke", ""), client) => self.revoke(urls, client.as_ref(), &request).await,
            (_, None) => Err(Problem::malformed("this request must be signed by an account, with `kid`")),
            // POST-as-GET of the resources that need no account (RFC 8555 §6.3).
            (("directory", ""), _) if request.is_post_as_get() => {
                Ok(Answer::json(urls.directory(&PROFILES, None)))
            }
            (("new-nonce", ""), _) if request.is_post_as_get() => Ok(Answer::empty(204)),
            (("renewal-info", name), _) if request.is_post_as_get() => self.renewal_window(name),
            (("orders", id), Some(client)) if id == client.id.to_string() => Ok(Answer::json(orders())),
            (("account", id), Some(client)) => self.account(urls, client, id, &request).await,
            (("key-change", ""), Some(client)) => self.change_key(urls, &client, &request).await,
            (("new-order", ""), Some(client)) => self.new_order(urls, &client, &request).await,
            (("order", order), Some(client)) => self.order(urls, &client, order).await,
            (("authorization", name), Some(client)) => {
                self.authorization(urls, &client, name, &request).await
            }
            (("challenge", challenge), Some(client)) => {
                self.challenge(urls, client, challenge, &request).await
            }
            (("finalize", order), Some(client)) => self.finalize(urls, &client, order, &request).await,
            (("certificate", id), Some(client)) => self.certificate(urls, &client, id).await,
            _ => Err(not_found()),
        }
    }

    /// Returns the client with this account URL.
    async fn client(&self, urls: &Urls, url: &str, request: &SignedRequest) -> Result<Client, Problem> {
        let unknown = || {
            Problem::new(
                ProblemKind::AccountDoesNotExist,
                format!("{} is not an account of this server", quotable(url)),
            )
        };
        let id: AccountId = urls.account_id(url).and_then(|id| id.parse().ok()).ok_or_else(unknown)?;
        match self.state().plan(|view| certus_ca::open_service_account(view, &id)).await {
            Ok((account, token)) => Ok(Client { id, account, token }),
            Err(error) => {
                // certbot registers with a new token only after it has deactivated its account.
                let is_deactivation =
                    request.url == url && request.payload().is_ok_and(|payload| deactivates(&payload));
                self.revoked_client(&id)
                    .filter(|_| is_deactivation)
                    .ok_or_else(|| state_problem(urls, &error))
            }
        }
    }

    /// Finds a client whose token was revoked, unless its account is deactivated.
    fn revoked_client(&self, id: &AccountId) -> Option<Client> {
        let read = self.state().read(|view| {
            Ok(certus_ca::service_account(view, id)?.zip(certus_ca::service_token(view, &id.token)?))
        });
        let (account, token) = read.ok()??;
        let is_revoked = token.revoked_at.is_some() && account.deactivated_at.is_none();
        is_revoked.then_some(Client { id: *id, account, token })
    }

    /// Reads the state. If the result may be stale, catches up with the log and reads again. Fails if it
    /// cannot: an authorization may have been deactivated at another manager.
    async fn read_newest<T>(
        &self,
        read: impl Fn(&dyn View, UnixTime) -> Result<T, StoreError>,
        may_change: impl Fn(&T) -> bool,
    ) -> Result<T, Problem> {
        let state = self.state();
        let read = || state.read(|view| read(view, state.now())).map_err(|error| unavailable(&error));
        let found = read()?;
        if !may_change(&found) || !state.may_lag() {
            return Ok(found);
        }
        state.require_current().await.map_err(|error| unavailable(&error))?;
        read()
    }
}

/// Truncates a client's text for an error message, and removes the secret of a directory URL.
fn quotable(text: &str) -> String {
    shorten(&without_secret(&text.replace(char::is_control, "")), 200)
}

fn not_found() -> Problem {
    Problem::malformed("there is nothing at this URL, or it has expired").with_status(404)
}

/// Returns the routes of the ACME server.
pub fn router(server: Arc<AcmeServer>) -> Router {
    let signed = post(signed).fallback(wrong_method);
    Router::new()
        .route("/acme/directory", signed.clone().get(directory))
        .route("/acme/token/{id}/{secret}/directory", signed.clone().get(secret_directory))
        .route("/acme/new-nonce", signed.clone().get(new_nonce))
        .route("/acme/renewal-info/{name}", signed.clone().get(renewal_info))
        .route("/acme/{*resource}", signed)
        .layer(DefaultBodyLimit::max(REQUEST_BYTES_MAX))
        .layer(map_response(with_security_headers))
        .with_state(server)
}

/// Answers a GET of a resource that needs POST-as-GET with 405 (RFC 8555 §6.3).
async fn wrong_method() -> Response {
    let problem = Problem::malformed("this URL needs a signed POST request").with_status(405);
    Answer::from(problem).into_response()
}

/// Adds the HSTS header.
async fn with_security_headers(mut response: Response) -> Response {
    let value = HeaderValue::from_static("max-age=31536000");
    response.headers_mut().insert(STRICT_TRANSPORT_SECURITY, value);
    response
}

type Server = State<Arc<AcmeServer>>;

/// Builds URLs from the `Host` header: a manager may have several names, and several managers may share one.
fn urls_of(headers: &HeaderMap) -> Result<Urls, Problem> {
    let host = headers.get(HOST).and_then(|host| host.to_str().ok());
    let is_host = |host: &&str| {
        let plain = |byte: u8| byte.is_ascii_alphanumeric() || b".-_:[]".contains(&byte);
        host.len() <= HOST_BYTES_MAX && !host.is_empty() && host.bytes().all(plain)
    };
    let host =
        host.filter(is_host).ok_or_else(|| Problem::malformed("the request has no valid Host header"))?;
    // Omit the default port, as the clients' URLs do.
    Ok(Urls::new(match host_port::split(host) {
        Ok((name, 443)) => name,
        _ => host,
    }))
}

async fn directory(
    State(server): Server,
    Extension(client): Extension<ClientAddress>,
    headers: HeaderMap,
) -> Response {
    let directory = server.check_rate(client).and_then(|()| urls_of(&headers));
    let answer = directory.map(|urls| Answer::json(urls.directory(&PROFILES, None)));
    answer.unwrap_or_else(Answer::from).into_response()
}

/// Answers the directory at a secret URL without checking the secret or the token. Clients read it before each
/// renewal, and their accounts outlive both. `newAccount` checks them.
async fn secret_directory(
    State(server): Server,
    Extension(client): Extension<ClientAddress>,
    uri: Uri,
    headers: HeaderMap,
) -> Response {
    let answer = server.check_rate(client).and_then(|()| urls_of(&headers)).and_then(|urls| {
        let (secret, _) = uri.path().strip_prefix("/acme/").and_then(SecretUrl::split).ok_or_else(|| {
            Problem::malformed("this directory URL is incomplete or mistyped").with_status(404)
        })?;
        Ok(Answer::json(urls.directory(&PROFILES, Some(&secret))))
    });
    answer.unwrap_or_else(Answer::from).into_response()
}

/// Answers `newNonce`: HEAD with 200, and GET with 204 (RFC 8555 §7.2).
async fn new_nonce(
    State(server): Server,
    Extension(client): Extension<ClientAddress>,
    method: Method,
    headers: HeaderMap,
) -> Response {
    let allowed = server.check_rate(client).and_then(|()| urls_of(&headers));
    let answer = match allowed {
        Ok(urls) => Answer::empty(if method == Method::HEAD { 200 } else { 204 })
            .with_link(&urls.of("directory"), "index"),
        Err(problem) => Answer::from(problem),
    };
    answer.with_nonce(server.new_nonce()).into_response()
}

async fn renewal_info(
    State(server): Server,
    Extension(client): Extension<ClientAddress>,
    Path(name): Path<String>,
) -> Response {
    let answer = server.check_rate(client).and_then(|()| server.renewal_window(&name));
    answer.unwrap_or_else(Answer::from).into_response()
}

async fn signed(
    State(server): Server,
    Extension(client): Extension<ClientAddress>,
    uri: Uri,
    headers: HeaderMap,
    body: Result<Bytes, BytesRejection>,
) -> Response {
    let answer = match urls_of(&headers) {
        Ok(urls) => {
            let answer = server.answer(client, &urls, &uri, &headers, body).await;
            answer.unwrap_or_else(Answer::from).with_link(&urls.of("directory"), "index")
        }
        Err(problem) => Answer::from(problem),
    };
    // Every response has a nonce, including errors (RFC 8555 §6.5).
    answer.with_nonce(server.new_nonce()).into_response()
}
