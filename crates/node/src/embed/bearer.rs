//! A layer for services of axum, hyper and tonic whose callers show a bearer token instead of a certificate.

use std::pin::Pin;
use std::sync::{Arc, Once};
use std::task::{Context, Poll};

use certus_pki::diagnostic::Diagnostic;
use certus_runtime::clock::system_clock;
use certus_sources::bearer::BearerSpec;
use certus_sources::bearer::check::BearerCheck;
use certus_sources::bearer::jwt_keys::{IssuerKeys, KeySource};
use certus_tls::Clock;
use http::header::{AUTHORIZATION, CONTENT_TYPE, HeaderMap, HeaderValue, WWW_AUTHENTICATE};
use http::{Request, Response, StatusCode};
use tower::{Layer, Service};

use super::error::EndpointError;

/// The status UNAUTHENTICATED of gRPC.
const GRPC_UNAUTHENTICATED: HeaderValue = HeaderValue::from_static("16");

/// Lets only requests with a valid bearer token through. Handlers find its [`JwtClaims`](super::JwtClaims) in
/// the extensions of the request.
///
/// The endpoint must not ask its callers for certificates
/// ([`ClientCertificate::NotAsked`](super::ClientCertificate::NotAsked)). Never serve it without TLS: an
/// eavesdropper could replay a token.
///
/// ```no_run
/// use axum::{Extension, Router, routing::get};
/// use certus_node::embed::{BearerLayer, BearerSpec, JwtClaims};
///
/// # fn app() -> Result<Router, Box<dyn std::error::Error>> {
/// let bearer = BearerLayer::new(&BearerSpec::new("/etc/app/keys", "https://login.internal", "orders"))?;
/// let hello = |Extension(caller): Extension<JwtClaims>| async move { format!("hello, {}", caller.subject) };
/// Ok(Router::new().route("/", get(hello)).layer(bearer))
/// # }
/// ```
#[derive(Clone)]
pub struct BearerLayer {
    check: Arc<BearerCheck>,
    clock: Clock,
    follower: Arc<Once>,
}

impl BearerLayer {
    /// Accepts the tokens of `spec`. A task follows the keys. Keys at a URL arrive a moment after the layer
    /// is created inside a Tokio runtime, and tokens of a new key are accepted from the next refresh on.
    ///
    /// # Errors
    /// The keys cannot be read.
    pub fn new(spec: &BearerSpec) -> Result<BearerLayer, EndpointError> {
        let keys = IssuerKeys::open(KeySource::of(spec), system_clock()).map_err(EndpointError::Material)?;
        let check = Arc::new(BearerCheck::new(spec, Arc::new(keys)));
        let layer = BearerLayer { check, clock: system_clock(), follower: Arc::new(Once::new()) };
        layer.follow_keys();
        Ok(layer)
    }

    fn follow_keys(&self) {
        if !self.follower.is_completed() && tokio::runtime::Handle::try_current().is_ok() {
            self.follower.call_once(|| self.check.keys.follow(|_| ()));
        }
    }
}

impl<S> Layer<S> for BearerLayer {
    type Service = BearerService<S>;

    fn layer(&self, inner: S) -> BearerService<S> {
        BearerService { inner, layer: self.clone() }
    }
}

/// A service behind a [`BearerLayer`].
#[derive(Clone)]
pub struct BearerService<S> {
    inner: S,
    layer: BearerLayer,
}

impl<S, B, R> Service<Request<B>> for BearerService<S>
where
    S: Service<Request<B>, Response = Response<R>>,
    S::Future: Send + 'static,
    S::Error: Send + 'static,
    R: Default + Send + 'static,
{
    type Response = Response<R>;
    type Error = S::Error;
    type Future = Pin<Box<dyn Future<Output = Result<Response<R>, S::Error>> + Send>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, mut request: Request<B>) -> Self::Future {
        self.layer.follow_keys();
        let token = token(request.headers());
        let outcome = token.map(|token| self.layer.check.check_now(token, (self.layer.clock)()));
        match outcome {
            Some(Ok((claims, _))) => {
                request.extensions_mut().insert(claims);
                Box::pin(self.inner.call(request))
            }
            refused => {
                let refused = refused.and_then(Result::err);
                if let Some(why) = &refused {
                    tracing::info!(code = %why.code, %why, "refused a bearer token");
                }
                let response = refusal(request.headers(), refused.as_ref());
                Box::pin(std::future::ready(Ok(response)))
            }
        }
    }
}

fn token(headers: &HeaderMap) -> Option<&str> {
    let (scheme, token) = headers.get(AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then_some(token.trim())
}

/// Builds the refusal: status 401, or `grpc-status` UNAUTHENTICATED for a gRPC call.
fn refusal<R: Default>(headers: &HeaderMap, why: Option<&Diagnostic>) -> Response<R> {
    let mut response = Response::new(R::default());
    let content = headers.get(CONTENT_TYPE).filter(|kind| kind.as_bytes().starts_with(b"application/grpc"));
    match content {
        Some(content) => {
            let message =
                if why.is_some() { "the bearer token is not accepted" } else { "a bearer token is required" };
            response.headers_mut().insert(CONTENT_TYPE, content.clone());
            response.headers_mut().insert("grpc-status", GRPC_UNAUTHENTICATED);
            response.headers_mut().insert("grpc-message", HeaderValue::from_static(message));
        }
        None => {
            // Without a token there is no error to name (RFC 6750 §3.1).
            let challenge = if why.is_some() { "Bearer error=\"invalid_token\"" } else { "Bearer" };
            *response.status_mut() = StatusCode::UNAUTHORIZED;
            response.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static(challenge));
        }
    }
    response
}

#[cfg(test)]
mod tests {
    use certus_pki::jwt::{JwtClaims, JwtKey, JwtKeys, JwtSigner};
    use certus_pki::{KeyType, Lifetime, PrivateKey, Signer};
    use tower::ServiceExt;

    use super::*;

    #[tokio::test]
    async fn only_callers_with_a_token_reach_the_service() {
        let dir = tempfile::tempdir().unwrap();
        let key = PrivateKey::generate(KeyType::P256).ok().unwrap();
        let keys = JwtKeys::new(vec![JwtKey::new(key.public_key().clone())]);
        std::fs::write(dir.path().join("login.json"), keys.to_jwks()).unwrap();
        let layer = BearerLayer::new(&BearerSpec::new(dir.path(), "login", "orders")).unwrap();
        let service = layer.layer(tower::service_fn(|request: Request<()>| async move {
            let caller = request.extensions().get::<JwtClaims>().unwrap();
            Ok::<_, !>(Response::new(caller.subject.clone()))
        }));
        let call = async |token: Option<&str>, kind: &str| {
            let mut request = Request::builder().header(CONTENT_TYPE, kind);
            if let Some(token) = token {
                request = request.header(AUTHORIZATION, format!("Bearer {token}"));
            }
            service.clone().oneshot(request.body(()).unwrap()).await.unwrap()
        };
        let claims = |audience| {
            JwtClaims::new("login", "reports", audience, system_clock()(), Lifetime::from_hours(1))
        };
        let good = claims("orders").sign(&JwtSigner::Key(&key)).unwrap();
        assert_eq!(call(Some(&good), "text/plain").await.body(), "reports");

        let none = call(None, "text/plain").await;
        assert_eq!(none.status(), StatusCode::UNAUTHORIZED);
        assert_eq!(none.headers()[WWW_AUTHENTICATE], "Bearer");
        let other = claims("web").sign(&JwtSigner::Key(&key)).unwrap();
        let other = call(Some(&other), "text/plain").await;
        assert_eq!(other.headers()[WWW_AUTHENTICATE], "Bearer error=\"invalid_token\"");
        let grpc = call(None, "application/grpc+proto").await;
        assert_eq!(grpc.status(), StatusCode::OK);
        assert_eq!(grpc.headers()["grpc-status"], "16");
    }
}
