//! HTTPS requests to servers that are not Certus, with limits on time and size. Each has a connection of its own.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::{AcceptPolicy, Allow, Bundle, Epoch, Root, San, error_code};
use certus_tls::{Client, ClientOptions, Clock, Credentials, Publisher, Snapshot, Versions};
use futures_util::future::BoxFuture;
use http::header::HOST;
use http::{HeaderValue, Request, Response, Uri};
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;

use crate::connect::connect_tcp;
use crate::sources::{Readers, Texts, read_text, read_texts};

/// A request that takes longer has failed.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The longest body that is read.
const BODY_BYTES_MAX: usize = 1 << 20;

/// Sends requests to servers that lead to trusted roots. Cheap to clone.
#[derive(Clone)]
pub(crate) struct HttpsClient(Credentials);

impl HttpsClient {
    /// Trusts the roots in the file `ca`, or else those of the system.
    ///
    /// # Errors
    /// There is no root.
    pub(crate) fn new(ca: Option<&Path>, clock: Clock) -> Result<HttpsClient, Diagnostic> {
        let roots = match ca {
            Some(path) => {
                let text = read_text(path, Readers::All).map_err(|error| error.explain())?;
                let read = read_texts(Texts { roots: Some(&text), ..Texts::default() });
                read.map_err(|error| error.explain().fact("file", path.display()))?.roots().to_vec()
            }
            None => system_roots()?,
        };
        let bundle = Bundle::of_authorities(Epoch::default(), roots, []);
        let snapshot = Snapshot::new(None, Arc::new(bundle));
        Ok(HttpsClient(Publisher::new(snapshot, clock).credentials()))
    }

    /// Sends one request.
    ///
    /// # Errors
    /// The server could not be reached, is not trusted, or sent no valid response in time.
    pub(crate) async fn send(&self, request: Request<Bytes>) -> Result<Response<Bytes>, HttpsError> {
        let server = request.uri().host().unwrap_or_default().to_owned();
        let whole = async {
            let (head, body) = self.exchange(request).await?.into_parts();
            Ok(Response::from_parts(head, read_body(body).await?))
        };
        in_time(&server, Box::pin(whole)).await
    }

    /// Sends one request, and returns as soon as the response begins. The caller limits its time and size.
    ///
    /// # Errors
    /// As for [`send`](HttpsClient::send).
    pub(crate) async fn stream(&self, request: Request<Bytes>) -> Result<Response<Incoming>, HttpsError> {
        let server = request.uri().host().unwrap_or_default().to_owned();
        in_time(&server, Box::pin(self.exchange(request))).await
    }

    async fn exchange(&self, request: Request<Bytes>) -> Result<Response<Incoming>, Diagnostic> {
        let (mut head, body) = request.into_parts();
        let (name, address, host) = target(&head.uri)?;
        let tcp = connect_tcp(&address).await.map_err(|error| broken(&error))?;
        let mut options = ClientOptions::new(AcceptPolicy::new(Allow::Anyone).named(name));
        options.versions = Versions::Tls12AndUp;
        options.alpn = vec![b"http/1.1".to_vec()];
        let tls = Client::new(self.0.clone(), options).connect(tcp).await.map_err(|error| error.explain())?;
        head.headers.insert(HOST, host);
        let path = head.uri.path_and_query().map_or("/", |path| path.as_str());
        head.uri = path.parse().map_err(|error| broken(&error))?;
        let request = Request::from_parts(head, body);
        crate::http1::send(Box::new(tls), request).await.map_err(|error| broken(&error))
    }
}

async fn in_time<T>(server: &str, request: BoxFuture<'_, Result<T, Diagnostic>>) -> Result<T, HttpsError> {
    let late =
        || Diagnostic::new(error_code::UNREACHABLE, format!("no answer within {} s", TIMEOUT.as_secs()));
    let sent = tokio::time::timeout(TIMEOUT, request).await.unwrap_or_else(|_| Err(late()));
    sent.map_err(|why| HttpsError(Box::new(why.fact("server", server))))
}

/// Reads a body of limited size.
pub(crate) async fn read_body(body: Incoming) -> Result<Bytes, Diagnostic> {
    let body = Limited::new(body, BODY_BYTES_MAX).collect().await;
    Ok(body.map_err(|error| broken(&error))?.to_bytes())
}

/// The error of a connection that failed.
pub(crate) fn broken(error: &dyn std::fmt::Display) -> Diagnostic {
    Diagnostic::new(error_code::UNREACHABLE, "the HTTPS request failed").fact("because", error)
}

/// Returns the name that the server must have, its address, and the value of `Host`.
fn target(uri: &Uri) -> Result<(San, String, HeaderValue), Diagnostic> {
    let invalid = || {
        Diagnostic::new(error_code::CONFIGURATION, "not the URL of an HTTPS server")
            .compared("https://HOST/…", uri)
    };
    let authority = uri.authority().filter(|_| uri.scheme_str() == Some("https")).ok_or_else(invalid)?;
    // An IPv6 address is in brackets.
    let name = authority.host().trim_matches(['[', ']']).parse::<San>().map_err(|_| invalid())?;
    let address = format!("{}:{}", authority.host(), authority.port_u16().unwrap_or(443));
    let host = HeaderValue::try_from(authority.as_str()).map_err(|_| invalid())?;
    Ok((name, address, host))
}

fn system_roots() -> Result<Vec<Root>, Diagnostic> {
    let found = rustls_native_certs::load_native_certs();
    // A store may have certificates that cannot be used. They do not matter as long as there are others.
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
pub(crate) struct HttpsError(pub(crate) Box<Diagnostic>);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn servers_are_known_by_name_and_by_address() {
        for (url, name, address) in [
            ("https://vault.internal:8200/v1", "vault.internal", "vault.internal:8200"),
            ("https://10.96.0.1", "10.96.0.1", "10.96.0.1:443"),
            ("https://[fd00::1]:6443/api", "fd00::1", "[fd00::1]:6443"),
        ] {
            let (san, reached, _) = target(&url.parse().unwrap()).unwrap();
            assert_eq!((san.to_string().as_str(), reached.as_str()), (name, address));
        }
        assert!(target(&"http://vault.internal".parse().unwrap()).is_err());
    }
}
