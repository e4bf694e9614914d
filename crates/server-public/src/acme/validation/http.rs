//! The `http-01` challenge (RFC 8555 §8.3): fetches the key authorization from port 80, and follows
//! redirects.

use axum::body::{Body, Bytes};
use axum::http::header::{HOST, LOCATION, USER_AGENT};
use axum::http::{Request, Response, Uri};
use certus_acme::challenge::http_path;
use certus_acme::{Problem, ProblemKind};
use certus_pki::San;
use certus_runtime::net::http1::resolve_location;
use hyper::body::Incoming;
use tokio::io::{AsyncRead, AsyncWrite};

use super::{HTTPS_PORT, Validator, danger};

const HTTP_PORT: u16 = 80;
/// Web servers redirect to another host name, to HTTPS, or both.
const REDIRECTS_MAX: usize = 10;
/// A key authorization has 87 bytes.
const BODY_BYTES_MAX: usize = 1 << 10;

/// The URL that is fetched.
struct ChallengeUrl {
    host: San,
    secure: bool,
    /// Path and query.
    path: String,
}

/// Requests the file, and compares it with the key authorization.
pub(super) async fn check(
    validator: &Validator,
    name: &San,
    path: &str,
    key_authorization: &str,
) -> Result<(), Problem> {
    let mut url = ChallengeUrl { host: name.clone(), secure: false, path: path.to_owned() };
    for _ in 0..=REDIRECTS_MAX {
        let response = request(validator, &url).await?;
        let status = response.status();
        if status.is_redirection() {
            let target = response.headers().get(LOCATION).and_then(|value| value.to_str().ok());
            url = url.redirect_target(target.unwrap_or_default()).map_err(|why| incorrect(&url, why))?;
            continue;
        }
        if !status.is_success() {
            return Err(incorrect(&url, &format!("answers {}, expected 200", status.as_u16())));
        }
        let body = axum::body::to_bytes(Body::new(response.into_body()), BODY_BYTES_MAX).await;
        // RFC 8555 §8.3: white space at the end is ignored.
        let is_expected = body.is_ok_and(|body| body.trim_ascii_end() == key_authorization.as_bytes());
        return match is_expected {
            true => Ok(()),
            false => Err(incorrect(&url, "answers with something other than the key authorization")),
        };
    }
    Err(incorrect(&url, &format!("redirects more than {REDIRECTS_MAX} times")))
}

fn incorrect(url: &ChallengeUrl, what: &str) -> Problem {
    Problem::new(ProblemKind::IncorrectResponse, format!("{} {what}", url.redacted()))
}

impl ChallengeUrl {
    /// Returns the URL as errors show it. Any path other than the challenge's comes from a redirect and could
    /// be secret, so it is hidden.
    fn redacted(&self) -> String {
        let path = if self.path.starts_with(&http_path("")) { &self.path } else { "/…" };
        format!("{}://{}{path}", self.scheme(), self.authority())
    }

    fn scheme(&self) -> &'static str {
        if self.secure { "https" } else { "http" }
    }

    fn authority(&self) -> String {
        match &self.host {
            San::Ip(std::net::IpAddr::V6(ip)) => format!("[{ip}]"),
            host => host.to_string(),
        }
    }

    /// Returns the target of a redirect, or why it is not followed.
    fn redirect_target(&self, target: &str) -> Result<ChallengeUrl, &'static str> {
        let base = format!("{}://{}{}", self.scheme(), self.authority(), self.path).parse::<Uri>().ok();
        let uri = base.and_then(|base| resolve_location(&base, target)).filter(|_| !target.is_empty());
        let uri = uri.ok_or("redirects without a valid URL")?;
        let secure = match (uri.scheme_str(), uri.port_u16()) {
            (Some("http"), None | Some(HTTP_PORT)) => false,
            (Some("https"), None | Some(HTTPS_PORT)) => true,
            _ => return Err("redirects to something other than HTTP at port 80 or HTTPS at port 443"),
        };
        let host = uri.host().unwrap_or_default();
        let host =
            host.strip_suffix('.').unwrap_or(host).parse().map_err(|_| "redirects to an invalid host")?;
        Ok(ChallengeUrl {
            host,
            secure,
            path: uri.path_and_query().map_or("/", |path| path.as_str()).to_owned(),
        })
    }
}

async fn request(validator: &Validator, url: &ChallengeUrl) -> Result<Response<Incoming>, Problem> {
    let port = if url.secure { HTTPS_PORT } else { HTTP_PORT };
    let (io, _) = validator.connect(&url.host, port).await?;
    let failed = |error: &dyn std::fmt::Display| {
        Problem::new(ProblemKind::Connection, format!("{} does not answer: {error}", url.redacted()))
    };
    let response = match url.secure {
        true => {
            let tls = danger::web_server(io, &url.host).await;
            exchange(tls.map_err(|error| failed(&error))?, url).await
        }
        false => exchange(io, url).await,
    };
    response.map_err(|error| failed(&error))
}

async fn exchange(
    io: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    url: &ChallengeUrl,
) -> Result<Response<Incoming>, Box<dyn std::error::Error + Send + Sync>> {
    let request = Request::get(&url.path)
        .header(HOST, url.authority())
        .header(USER_AGENT, "certus")
        .body(Bytes::new())?;
    Ok(certus_runtime::net::http1::send(Box::new(io), request).await?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_redirect_is_resolved_against_the_place() {
        let url =
            ChallengeUrl { host: "web.internal".parse().unwrap(), secure: false, path: "/a/b/c".to_owned() };
        let next = |target| {
            let next = url.redirect_target(target)?;
            Ok(format!("{}://{}{}", next.scheme(), next.authority(), next.path))
        };
        for (target, expected) in [
            ("../../x", "http://web.internal/x"),
            ("x?y", "http://web.internal/a/b/x?y"),
            ("//other.internal/x", "http://other.internal/x"),
            ("https://Other.internal.:443/x", "https://other.internal/x"),
        ] {
            assert_eq!(next(target), Ok(expected.to_owned()));
        }
        assert_eq!(next(""), Err("redirects without a valid URL"));
        assert!(next("http://web.internal:443/").is_err() && next("ftp://web.internal/").is_err());
    }
}
