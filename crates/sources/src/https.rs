//! HTTPS requests to external servers, with limits on time and size. Each has a connection of its own.
//!
//! Uses the proxy in `HTTPS_PROXY`. Never follows a redirect to plain HTTP, or passes credentials to another server.

mod connection;
pub(crate) mod proxy_variables;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::escape::shorten;
use certus_pki::{Bundle, Epoch, Root, error_code};
use certus_runtime::net::http1::resolve_location;
use certus_runtime::net::lookup_timeout;
use certus_tls::{Clock, Credentials, Publisher, Snapshot};
use futures_util::future::BoxFuture;
use http::header::{ACCEPT, HOST, LOCATION, USER_AGENT};
use http::{HeaderValue, Method, Request, Response, Uri};
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;

use crate::{Readers, Texts, read_text, read_texts};
use connection::Server;

/// The timeout of a request, including its redirects.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The longest body that is read.
const BODY_BYTES_MAX: usize = 1 << 20;
/// Servers redirect to another path, to another host, or both. More steps are a loop.
pub(crate) const REDIRECTS_MAX: usize = 5;
/// The `User-Agent`. Servers record it in their audit logs, and some require it.
const AGENT: &str = concat!("certus/", env!("CARGO_PKG_VERSION"));
/// Longer URLs are cut off in errors.
const URL_CHARS_MAX: usize = 200;

/// An HTTPS client with a set of trusted roots. Cheap to clone.
#[derive(Clone)]
pub struct HttpsClient {
    roots: Credentials,
    /// True if `http://` is allowed for servers on this machine.
    allows_local_http: bool,
    body_bytes_max: usize,
}

impl HttpsClient {
    /// Returns a client that trusts the roots in the file `ca`, or else those of the system.
    ///
    /// # Errors
    /// There is no root.
    pub fn new(ca: Option<&Path>, clock: Clock) -> Result<HttpsClient, Diagnostic> {
        let roots = match ca {
            Some(path) => {
                let text = read_text(path, Readers::All)?;
                let read = read_texts(Texts { roots: Some(&text), ..Texts::default() });
                read.map_err(|error| error.explain().fact("file", path.display()))?.roots().to_vec()
            }
            None => system_roots()?,
        };
        Ok(HttpsClient {
            roots: credentials_trusting(roots, clock),
            allows_local_http: false,
            body_bytes_max: BODY_BYTES_MAX,
        })
    }

    /// Returns a client for plain HTTP to servers on this machine. It trusts no root.
    pub(crate) fn local(clock: Clock) -> HttpsClient {
        HttpsClient {
            roots: credentials_trusting(Vec::new(), clock),
            allows_local_http: true,
            body_bytes_max: BODY_BYTES_MAX,
        }
    }

    /// Returns a client that trusts `roots` and those of the system, if it has any. It allows plain HTTP to servers on
    /// this machine. Blocks.
    pub fn also_trusting(mut roots: Vec<Root>, clock: Clock) -> HttpsClient {
        roots.extend(system_roots().unwrap_or_default());
        HttpsClient { roots: credentials_trusting(roots, clock.clone()), ..HttpsClient::local(clock) }
    }

    /// Returns a client for the OpenID Connect issuer at `url`, with the roots in the PEM text `roots`, or else
    /// those of the system. An `http://` issuer must be on this machine.
    ///
    /// # Errors
    /// There is no root.
    pub fn for_issuer(url: &str, roots: &str, clock: Clock) -> Result<HttpsClient, Diagnostic> {
        if url.starts_with("http://") {
            return Ok(HttpsClient::local(clock));
        }
        if roots.is_empty() {
            return HttpsClient::new(None, clock);
        }
        let read = read_texts(Texts { roots: Some(roots), ..Texts::default() })?;
        Ok(HttpsClient {
            roots: credentials_trusting(read.roots().to_vec(), clock),
            allows_local_http: false,
            body_bytes_max: BODY_BYTES_MAX,
        })
    }

    /// Sets the size limit of response bodies.
    pub(crate) fn with_body_limit(self, body_bytes_max: usize) -> HttpsClient {
        HttpsClient { body_bytes_max, ..self }
    }

    /// Sends one request. A GET follows redirects.
    ///
    /// # Errors
    /// The server could not be reached, is not trusted, or sent no valid response in time.
    pub async fn send(&self, request: Request<Bytes>) -> Result<Response<Bytes>, HttpsError> {
        let url = shown(request.uri());
        with_timeout(
            &url,
            Box::pin(async { with_body(self.follow(request).await?, self.body_bytes_max).await }),
        )
        .await
    }

    /// Sends one request, and follows no redirect.
    ///
    /// # Errors
    /// As for [`send`](HttpsClient::send).
    pub(crate) async fn send_once(&self, request: Request<Bytes>) -> Result<Response<Bytes>, HttpsError> {
        let url = shown(request.uri());
        with_timeout(
            &url,
            Box::pin(async { with_body(self.exchange(request).await?, self.body_bytes_max).await }),
        )
        .await
    }

    /// Sends like [`send`](HttpsClient::send), but returns as soon as the response begins. The caller limits
    /// the time and size of the body.
    ///
    /// # Errors
    /// As for [`send`](HttpsClient::send).
    pub async fn stream(&self, request: Request<Bytes>) -> Result<Response<Incoming>, HttpsError> {
        with_timeout(&shown(request.uri()), Box::pin(self.follow(request))).await
    }

    async fn follow(&self, mut request: Request<Bytes>) -> Result<Response<Incoming>, Diagnostic> {
        for step in 0..=REDIRECTS_MAX {
            let response = self.exchange(request.clone()).await.map_err(|why| match step {
                0 => why,
                _ => why.fact("redirected to", shown(request.uri())),
            })?;
            let target = redirect_target(request.uri(), &response);
            let Some(target) = target.filter(|_| request.method() == Method::GET) else {
                return Ok(response);
            };
            request = redirected(request, target);
        }
        Err(too_many_redirects())
    }

    async fn exchange(&self, request: Request<Bytes>) -> Result<Response<Incoming>, Diagnostic> {
        let (mut head, body) = request.into_parts();
        let server = Server::of(&head.uri, self.allows_local_http)?;
        let connection = server.connect(&self.roots).await?;
        head.headers.insert(HOST, server.host_header);
        head.headers.entry(USER_AGENT).or_insert(HeaderValue::from_static(AGENT));
        let path = head.uri.path_and_query().map_or("/", |path| path.as_str());
        head.uri = path.parse().map_err(|error| broken(&error))?;
        let request = Request::from_parts(head, body);
        certus_runtime::net::http1::send(connection, request).await.map_err(|error| {
            match std::error::Error::source(&error) {
                Some(cause) => broken(&format_args!("{error}: {cause}")),
                None => broken(&error),
            }
        })
    }
}

/// Returns where the response to a request for `url` redirects to (RFC 9110 15.4).
pub(crate) fn redirect_target<B>(url: &Uri, response: &Response<B>) -> Option<Uri> {
    let location = response.headers().get(LOCATION)?.to_str().ok()?;
    resolve_location(url, location).filter(|_| matches!(response.status().as_u16(), 301..=303 | 307 | 308))
}

/// Returns the request for `target`. Another server gets only the headers that cannot be credentials.
fn redirected(mut request: Request<Bytes>, target: Uri) -> Request<Bytes> {
    if request.uri().authority() != target.authority() {
        let all = std::mem::take(request.headers_mut());
        let harmless = all.iter().filter(|(name, _)| [ACCEPT, USER_AGENT].contains(name));
        request.headers_mut().extend(harmless.map(|(name, value)| (name.clone(), value.clone())));
    }
    *request.uri_mut() = target;
    request
}

pub(crate) fn too_many_redirects() -> Diagnostic {
    broken(&format_args!("more than {REDIRECTS_MAX} redirects")).hint("check the URL: curl -IL URL")
}

/// Returns a URL for errors and logs: without user, password and query, which may be secret.
pub(crate) fn shown(url: &Uri) -> String {
    let host_port = url.authority().and_then(|authority| authority.as_str().rsplit('@').next());
    let scheme = url.scheme_str().map(|scheme| format!("{scheme}://")).unwrap_or_default();
    shorten(&format!("{scheme}{}{}", host_port.unwrap_or_default(), url.path()), URL_CHARS_MAX)
}

async fn with_timeout<T>(url: &str, request: BoxFuture<'_, Result<T, Diagnostic>>) -> Result<T, HttpsError> {
    let timed_out =
        || Diagnostic::new(error_code::UNREACHABLE, format!("no answer within {} s", TIMEOUT.as_secs()));
    let sent = lookup_timeout::timeout(TIMEOUT, request).await.unwrap_or_else(|_| Err(timed_out()));
    sent.map_err(|mut why| {
        why.facts.insert(0, ("URL".to_owned(), url.to_owned()));
        HttpsError(Box::new(why))
    })
}

async fn with_body(response: Response<Incoming>, limit: usize) -> Result<Response<Bytes>, Diagnostic> {
    let (head, body) = response.into_parts();
    let body = read_limited(body, limit).await.map_err(|why| why.fact("status", head.status.as_u16()))?;
    Ok(Response::from_parts(head, body))
}

/// Reads a body of limited size.
pub async fn read_body(body: Incoming) -> Result<Bytes, Diagnostic> {
    read_limited(body, BODY_BYTES_MAX).await
}

async fn read_limited(body: Incoming, limit: usize) -> Result<Bytes, Diagnostic> {
    let body = Limited::new(body, limit).collect().await;
    Ok(body.map_err(|error| broken(&error))?.to_bytes())
}

/// Returns the error of a connection that failed.
pub fn broken(error: &dyn std::fmt::Display) -> Diagnostic {
    Diagnostic::new(error_code::UNREACHABLE, "the HTTPS request failed").fact("because", error)
}

fn credentials_trusting(roots: Vec<Root>, clock: Clock) -> Credentials {
    let bundle = Bundle::of_authorities(Epoch::default(), roots, []);
    Publisher::new(Snapshot::new(None, Arc::new(bundle)), clock).credentials()
}

fn system_roots() -> Result<Vec<Root>, Diagnostic> {
    let found = rustls_native_certs::load_native_certs();
    // Skip unusable certificates in the system's store.
    let roots: Vec<Root> = found.certs.iter().filter_map(|der| Root::from_der(der).ok()).collect();
    if !roots.is_empty() {
        return Ok(roots);
    }
    let why = Diagnostic::new(error_code::CONFIGURATION, "this system has no trusted roots");
    let why = found.errors.first().map_or(why.clone(), |error| why.fact("because", error));
    Err(why.hint("install ca-certificates, or name a file with `ca`"))
}

/// A failed request.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{}", .0.message)]
pub struct HttpsError(pub Box<Diagnostic>);

#[cfg(test)]
mod tests {
    use axum::Router;
    use axum::extract::State;
    use axum::http::HeaderMap;
    use axum::response::Redirect;
    use axum::routing::{any, get};
    use certus_runtime::clock::system_clock;
    use tokio::net::TcpListener;
    use tokio_util::sync::CancellationToken;

    use super::*;

    /// Starts a server whose `/away` redirects to `other`. Returns its URL.
    async fn server(other: String) -> String {
        let names = async |headers: HeaderMap| {
            ["accept", "authorization", "x-token"]
                .map(|name| headers.contains_key(name).to_string())
                .join(" ")
        };
        let router = Router::new()
            .route("/headers", get(names))
            .route("/a/near", any(async || Redirect::temporary("../headers")))
            .route("/away", get(async |State(other): State<String>| Redirect::permanent(&other)))
            .route("/loop", get(async || Redirect::to("loop")))
            .with_state(other);
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        tokio::spawn(certus_runtime::net::http1::serve(listener, router, CancellationToken::new()));
        url
    }

    #[tokio::test]
    async fn a_get_follows_redirects_and_keeps_its_credentials_from_other_servers() {
        let url = server(format!("{}/headers", server(String::new()).await)).await;
        let send = async |method: Method, path: &str| {
            let request = Request::builder().method(method).uri(format!("{url}{path}"));
            let request = request.header("accept", "*/*").header("authorization", "a").header("x-token", "a");
            HttpsClient::local(system_clock()).send(request.body(Bytes::new()).unwrap()).await
        };
        assert_eq!(send(Method::GET, "/a/near").await.unwrap().body(), "true true true");
        assert_eq!(send(Method::GET, "/away").await.unwrap().body(), "true false false");
        assert_eq!(send(Method::POST, "/a/near").await.unwrap().status(), 307);
        let why = send(Method::GET, "/loop?key=secret").await.unwrap_err().0.to_string();
        assert!(why.contains(&format!("URL {url}/loop; because more than 5 redirects")), "{why}");
    }
}
