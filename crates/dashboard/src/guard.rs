//! Decides which requests are the operator's. Any page in the browser, and any user of the machine, can connect to
//! loopback.
//!
//! 1. `Host` is one that was printed, which ends DNS rebinding.
//! 2. The printed link has a secret that works once, and is exchanged for a cookie.
//! 3. The name below `localhost` is random, because browsers send a cookie to every port of its host.
//! 4. Every request but GET and HEAD has the dashboard's own `Origin`.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use aws_lc_rs::constant_time::verify_slices_are_equal;
use axum::extract::{Request, State};
use axum::http::{HeaderName, HeaderValue, Method, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use certus_pki::{Diagnostic, error_code};
use zeroize::Zeroizing;

const ENTER: &str = "/enter";
const NEW_LINK: &str = "For a new link, run `certus dashboard` again, with the same `--home` if it had one.";

/// The headers of every response. With `Referrer-Policy: no-referrer`, browsers would send `Origin: null` with forms.
const HEADERS: [(&str, &str); 6] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
         form-action 'self'; base-uri 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; \
         trusted-types certus",
    ),
    ("referrer-policy", "same-origin"),
    ("x-content-type-options", "nosniff"),
    ("cache-control", "no-store"),
    ("cross-origin-resource-policy", "same-origin"),
    ("cross-origin-opener-policy", "same-origin"),
];

/// The names and secrets of one dashboard. No `Debug` (I7).
pub(crate) struct Guard {
    pub(crate) port: u16,
    hosts: [String; 2],
    /// The page that the link opens.
    first_page: &'static str,
    key: Zeroizing<String>,
    is_used: AtomicBool,
    /// The cookie's name and value.
    cookie: Zeroizing<String>,
}

impl Guard {
    pub(crate) fn new(port: u16, first_page: &'static str) -> Result<Guard, Diagnostic> {
        // Browsers leave the default port out.
        let at = if port == 80 { String::new() } else { format!(":{port}") };
        Ok(Guard {
            port,
            hosts: [format!("certus-{}.localhost{at}", &random()?[..12]), format!("127.0.0.1{at}")],
            first_page,
            key: random()?,
            is_used: AtomicBool::new(false),
            cookie: Zeroizing::new(format!("certus-{port}={}", *random()?)),
        })
    }

    pub(crate) fn links(&self) -> [Zeroizing<String>; 2] {
        self.hosts.each_ref().map(|host| Zeroizing::new(format!("http://{host}{ENTER}?k={}", *self.key)))
    }

    /// Returns the response to a request that must not reach a page.
    fn intercept(&self, request: &Request) -> Option<Response> {
        let only = |name| {
            let mut values = request.headers().get_all(name).iter();
            values.next().filter(|_| values.next().is_none())?.to_str().ok()
        };
        let Some(host) = only(header::HOST).filter(|host| self.hosts.iter().any(|own| own == host)) else {
            return Some(refuse(
                "This is not the dashboard's address. Use the link that `certus dashboard` has printed.",
            ));
        };
        let cookies =
            request.headers().get_all(header::COOKIE).iter().filter_map(|value| value.to_str().ok());
        let has_cookie = cookies.flat_map(|all| all.split(';')).any(|one| is_same(one.trim(), &self.cookie));
        if request.uri().path() == ENTER && request.method() == Method::GET {
            return Some(self.enter(request.uri().query().unwrap_or_default(), has_cookie));
        }
        if !has_cookie {
            return Some(refuse(&format!(
                "This browser has not opened the link that the dashboard has printed. {NEW_LINK}"
            )));
        }
        let is_own = only(header::ORIGIN).and_then(|origin| origin.strip_prefix("http://")) == Some(host);
        let only_reads = [Method::GET, Method::HEAD].contains(request.method());
        (!only_reads && !is_own).then(|| refuse("Only the dashboard's own pages may send a form here."))
    }

    /// Exchanges the link for the cookie. The redirect takes the secret out of the browser's address.
    fn enter(&self, query: &str, has_cookie: bool) -> Response {
        let home = [(header::LOCATION, self.first_page)];
        if has_cookie {
            return (StatusCode::SEE_OTHER, home).into_response();
        }
        if !query.strip_prefix("k=").is_some_and(|key| is_same(key, &self.key)) {
            return refuse(&format!("This link is incomplete, or of an earlier dashboard. {NEW_LINK}"));
        }
        if self.is_used.swap(true, Ordering::SeqCst) {
            return refuse(&format!(
                "This link was used already. If that was not you, stop the dashboard. {NEW_LINK}"
            ));
        }
        // `Lax`, because the link may be clicked on another site, such as a web terminal. No GET changes anything.
        let cookie = [(header::SET_COOKIE, format!("{}; Path=/; HttpOnly; SameSite=Lax", *self.cookie))];
        (StatusCode::SEE_OTHER, home, cookie).into_response()
    }
}

/// The layer around all routes.
pub(crate) async fn layer(State(guard): State<Arc<Guard>>, request: Request, next: Next) -> Response {
    let mut response = match guard.intercept(&request) {
        Some(response) => response,
        None => next.run(request).await,
    };
    for (name, value) in HEADERS {
        response
            .headers_mut()
            .entry(HeaderName::from_static(name))
            .or_insert(HeaderValue::from_static(value));
    }
    response
}

fn refuse(sentence: &str) -> Response {
    (StatusCode::FORBIDDEN, format!("{sentence}\n")).into_response()
}

fn is_same(given: &str, secret: &str) -> bool {
    verify_slices_are_equal(given.as_bytes(), secret.as_bytes()).is_ok()
}

/// Returns 128 random bits in hexadecimal.
fn random() -> Result<Zeroizing<String>, Diagnostic> {
    let mut bytes = Zeroizing::new([0; 16]);
    let no_randomness = |_| Diagnostic::new(error_code::UNAVAILABLE, "the system gave no randomness");
    aws_lc_rs::rand::fill(&mut *bytes).map_err(no_randomness)?;
    Ok(Zeroizing::new(format!("{:032x}", u128::from_be_bytes(*bytes))))
}
