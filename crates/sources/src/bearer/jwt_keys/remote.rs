//! Fetches a JWKS, directly or through OpenID Connect Discovery, and caches it for the next start.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use bytes::Bytes;
use certus_os::files::data_file::{read, write_if_changed};
use certus_os::files::modes::make_own_dir;
use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::jwt::JwtKeys;
use certus_pki::{Sha256, error_code};
use certus_runtime::net::lookup_timeout;
use certus_runtime::ownership::Ownership;
use certus_tls::Clock;
use http::header::{ACCEPT, AUTHORIZATION};
use http::{Request, StatusCode, Uri};
use parking_lot::Mutex;
use serde_json::Value;

use super::KeyUrl;
use crate::https::HttpsClient;
use crate::read_token;

pub(crate) const DISCOVERY: &str = "/.well-known/openid-configuration";
/// The timeout of a fetch. Callers with an unknown key wait for the fetch.
const TIMEOUT: Duration = Duration::from_secs(5);
/// How long a discovered `jwks_uri` and the server's roots are reused, if nothing fails.
const LOCATION_TTL: Duration = Duration::from_secs(3600);

/// The directory that caches each JWKS.
#[derive(Clone)]
pub struct KeyCache {
    dir: PathBuf,
    ownership: Ownership,
}

impl KeyCache {
    pub fn new(data_dir: &Path, ownership: Ownership) -> KeyCache {
        KeyCache { dir: data_dir.join("bearer"), ownership }
    }
}

pub(super) struct RemoteKeys {
    source: KeyUrl,
    clock: Clock,
    cache: Option<KeyCache>,
    location: Mutex<Option<JwksLocation>>,
}

/// The last working location of the JWKS.
#[derive(Clone)]
struct JwksLocation {
    https: HttpsClient,
    url: String,
    at: Instant,
}

impl RemoteKeys {
    pub(super) fn new(source: KeyUrl, clock: Clock) -> RemoteKeys {
        RemoteKeys { source, clock, cache: None, location: Mutex::default() }
    }

    /// Caches each JWKS from now on. Returns the cached keys.
    pub(super) fn use_cache(&mut self, cache: &KeyCache) -> JwtKeys {
        self.cache = Some(cache.clone());
        let stored = read(&self.path_in(cache)).ok().flatten();
        stored.and_then(|set| JwtKeys::read_set(std::str::from_utf8(&set).ok()?).ok()).unwrap_or_default()
    }

    pub(super) async fn fetch(&self) -> Result<JwtKeys, Diagnostic> {
        let timed_out = |_| {
            Diagnostic::new(error_code::UNAVAILABLE, format!("no answer within {} s", TIMEOUT.as_secs()))
                .fact("url", &self.source.url)
        };
        let (location, set) =
            lookup_timeout::timeout(TIMEOUT, self.locate_jwks()).await.map_err(timed_out)??;
        let keys =
            JwtKeys::read_set(&set).map_err(|error| error.explain().fact("url", &location.url).hint(HINT))?;
        *self.location.lock() = Some(location);
        if let Some(cache) = &self.cache {
            let write = || {
                make_own_dir(&cache.dir).and_then(|()| write_if_changed(&self.path_in(cache), set.as_bytes()))
            };
            if let Some(Err(error)) = cache.ownership.write(write) {
                // An older copy would bring withdrawn keys back after a restart.
                let _ = std::fs::remove_file(self.path_in(cache));
                tracing::debug!(why = %error.explain(), "the keys of tokens were not stored");
            }
        }
        Ok(keys)
    }

    /// Returns the location and the unparsed text of the JWKS.
    async fn locate_jwks(&self) -> Result<(JwksLocation, String), Diagnostic> {
        let last = self.location.lock().take().filter(|location| location.at.elapsed() < LOCATION_TTL);
        if let Some(location) = last {
            let set = self.get(&location.https, &location.url).await?;
            return Ok((location, set));
        }
        let https = match &self.source.roots {
            Some(roots) => HttpsClient::for_issuer(&self.source.url, roots, self.clock.clone())?,
            None => HttpsClient::new(self.source.ca.as_deref(), self.clock.clone())?,
        };
        let KeyUrl { url, issuer, .. } = &self.source;
        let is_issuer =
            issuer.as_ref().is_some_and(|issuer| issuer.trim_end_matches('/') == url.trim_end_matches('/'));
        let mut url =
            if is_issuer { format!("{}{DISCOVERY}", url.trim_end_matches('/')) } else { url.clone() };
        let mut text = self.get(&https, &url).await?;
        let document: Value = serde_json::from_str(&text).unwrap_or_default();
        if let Some((issuer, set_url)) = issuer.as_ref().zip(document["jwks_uri"].as_str()) {
            // OpenID Connect Discovery 1.0, 4.3.
            if document["issuer"] != **issuer {
                return Err(Diagnostic::new(
                    error_code::CONFIGURATION,
                    "the discovery document is of another issuer",
                )
                .compared(issuer, document["issuer"].as_str().unwrap_or("none"))
                .fact("url", url)
                .hint("`issuer` must be exactly as in the tokens; or set `keys` to the URL of the JWK set"));
            }
            url = set_url.to_owned();
            text = self.get(&https, &url).await?;
        }
        Ok((JwksLocation { https, url, at: Instant::now() }, text))
    }

    async fn get(&self, https: &HttpsClient, url: &str) -> Result<String, Diagnostic> {
        let mut request = Request::get(url).header(ACCEPT, "application/jwk-set+json, application/json");
        // A discovery document may name any server, and the token is only for the configured one.
        let server = |url: &str| url.parse::<Uri>().ok().and_then(|url| url.authority().cloned());
        if let Some(file) =
            self.source.token_file.as_ref().filter(|_| server(url) == server(&self.source.url))
        {
            request = request.header(AUTHORIZATION, format!("Bearer {}", *read_token(file)?));
        }
        let invalid = |error: http::Error| {
            Diagnostic::new(error_code::CONFIGURATION, error.to_string()).fact("url", url)
        };
        let answer =
            https.send(request.body(Bytes::new()).map_err(invalid)?).await.map_err(|error| *error.0)?;
        let hint = match answer.status() {
            StatusCode::OK => return Ok(String::from_utf8_lossy(answer.body()).into_owned()),
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => {
                "the server needs a token that may read its keys; in Kubernetes, the ClusterRole \
                 system:service-account-issuer-discovery permits it"
            }
            status if status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS => {
                "the request is repeated"
            }
            _ => HINT,
        };
        Err(Diagnostic::new(error_code::UNAVAILABLE, "the issuer of tokens does not send its keys")
            .compared("status 200", format!("status {}", answer.status().as_u16()))
            .fact("url", url)
            .hint(hint))
    }

    fn path_in(&self, cache: &KeyCache) -> PathBuf {
        let name = Sha256::of(format!("{} {:?}", self.source.url, self.source.ca).as_bytes()).to_string();
        cache.dir.join(&name[..16]).with_extension("json")
    }
}

const HINT: &str =
    "`keys` must be the URL of a JWK set or of a discovery document; leave it out if `issuer` is a URL";
