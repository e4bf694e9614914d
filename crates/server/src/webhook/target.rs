//! The webhook's URL and signing key, and the signed request (Standard Webhooks 1.0).
//!
//! No error has any part of the URL: chat services put the credential into its path, and some into its host (I7).

use std::time::Duration;

use aws_lc_rs::hmac;
use base64ct::{Base64, Encoding};
use certus_pki::{Diagnostic, ErrorCode, UnixTime, error_code};
use certus_runtime::net::lookup_timeout;
use certus_sources::https::HttpsClient;
use certus_wire::v1;
use hyper::{Request, StatusCode, Uri, header};
use zeroize::Zeroizing;

use super::format::Format;
use super::outbox::Scope;

/// The timeout of a request. An operator's call that sets the webhook waits ten seconds.
const TIMEOUT: Duration = Duration::from_secs(5);
const URL_BYTES_MAX: usize = 4_096;
/// Follows the sealed URL, with the name of the format. Older managers take it for a fragment, and send plain JSON.
const FORMAT_MARK: &str = "#certus-format=";
const SECRET_PREFIX: &str = "whsec_";
/// The sizes of a signing key that the specification permits.
const KEY_BYTES: std::ops::RangeInclusive<usize> = 24..=64;
const HINT: &str = "check the receiver, or set another URL: certus cluster set --notify-file FILE";

/// A webhook. No `Debug` (I7).
pub(crate) struct Target {
    url: Zeroizing<String>,
    key: Zeroizing<Vec<u8>>,
    pub(super) format: Format,
}

/// A message that was not delivered.
pub(super) struct Failure {
    pub(super) why: Diagnostic,
    pub(super) scope: Scope,
}

impl From<Diagnostic> for Failure {
    fn from(why: Diagnostic) -> Failure {
        Failure { why, scope: Scope::All(0) }
    }
}

impl Target {
    /// Checks a URL and a secret. An empty secret gives a new key, and an empty format that of the URL.
    pub(crate) fn new(url: &str, secret: &str, format: &str) -> Result<Target, Diagnostic> {
        let invalid = |what: &str, expected: &str| {
            Diagnostic::new(error_code::USAGE, format!("the webhook's {what} is not valid"))
                .fact("expected", expected)
        };
        let uri = url.parse::<Uri>().ok().filter(|_| url.len() <= URL_BYTES_MAX);
        let Some(uri) = uri.filter(is_usable) else {
            return Err(invalid(
                "URL",
                "https://HOST/PATH without a user, or http:// for a loopback address",
            ));
        };
        let format = if format.is_empty() { Some(Format::of_url(&uri)) } else { Format::named(format) };
        let format = format.ok_or_else(|| invalid("format", &Format::ALL.map(Format::name).join(", ")))?;
        let key = match secret {
            "" => {
                let mut key = Zeroizing::new(vec![0; 32]);
                let no_randomness =
                    |_| Diagnostic::new(error_code::UNAVAILABLE, "the system gave no randomness");
                aws_lc_rs::rand::fill(&mut key).map_err(no_randomness)?;
                key
            }
            given => {
                let key = given.strip_prefix(SECRET_PREFIX).and_then(|text| Base64::decode_vec(text).ok());
                let key = key.map(Zeroizing::new).filter(|key| KEY_BYTES.contains(&key.len()));
                key.ok_or_else(|| invalid("signing secret", "whsec_ and 24 to 64 bytes in base64"))?
            }
        };
        Ok(Target { url: Zeroizing::new(url.to_owned()), key, format })
    }

    /// Returns the signing key in the form that receivers take.
    pub(crate) fn reveal_secret(&self) -> Zeroizing<String> {
        Zeroizing::new([SECRET_PREFIX, &Zeroizing::new(Base64::encode_string(&self.key))].concat())
    }

    /// Returns the bytes that are sealed: the URL with its format, a line break, and the secret.
    pub(super) fn reveal(&self) -> Zeroizing<Vec<u8>> {
        let parts = [&self.url, FORMAT_MARK, self.format.name(), "\n", &self.reveal_secret()]
            .map(str::as_bytes)
            .concat();
        Zeroizing::new(parts)
    }

    pub(super) fn from_revealed(bytes: &[u8]) -> Result<Target, Diagnostic> {
        let (url, secret) =
            std::str::from_utf8(bytes).ok().and_then(|text| text.split_once('\n')).unwrap_or_default();
        let (url, format) = url.rsplit_once(FORMAT_MARK).unwrap_or((url, Format::Json.name()));
        Target::new(url, secret, format)
    }

    /// Posts one message. Follows no redirect.
    pub(super) async fn send(
        &self,
        client: &HttpsClient,
        message: &v1::Notification,
        now: UnixTime,
    ) -> Result<(), Failure> {
        let failed =
            |what: &str| Diagnostic::new(error_code::WEBHOOK, format!("the webhook {what}")).hint(HINT);
        let body = self.format.body(&message.body);
        let request = Request::post(self.url.as_str())
            .header(header::CONTENT_TYPE, "application/json")
            .header("webhook-id", &message.id)
            .header("webhook-timestamp", now.secs())
            .header("webhook-signature", self.signature(&message.id, &body, now))
            .body(body.into());
        let request: Request<_> = request.map_err(|_| failed("has an invalid URL"))?;
        let response = lookup_timeout::timeout(TIMEOUT, client.stream(request)).await;
        let response =
            response.map_err(|_| failed(&format!("did not answer within {} s", TIMEOUT.as_secs())))?;
        // The texts of the error may have the host.
        let response =
            response.map_err(|error| failed("cannot be reached").fact("because", cause(error.0.code)))?;
        if response.status().is_success() {
            return Ok(());
        }
        let pause =
            response.headers().get(header::RETRY_AFTER).and_then(|secs| secs.to_str().ok()?.parse().ok());
        let scope = match response.status() {
            StatusCode::TOO_MANY_REQUESTS => Scope::All(pause.unwrap_or_default()),
            _ => Scope::Message,
        };
        let why = failed("refuses a message").compared("status 2xx", response.status());
        let hint = "check the receiver. Slack, Teams and Google Chat need their form: certus cluster set --notify-file FILE --notify-format FORMAT";
        Err(Failure {
            why: if response.status() == StatusCode::BAD_REQUEST { why.hint(hint) } else { why },
            scope,
        })
    }

    fn signature(&self, id: &str, body: &str, now: UnixTime) -> String {
        let signed = format!("{id}.{}.{body}", now.secs());
        let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &self.key), signed.as_bytes());
        format!("v1,{}", Base64::encode_string(tag.as_ref()))
    }
}

fn cause(code: ErrorCode) -> String {
    let cause = match code {
        error_code::UNREACHABLE => "its name does not resolve, or the connection was refused or has broken",
        error_code::UNKNOWN_AUTHORITY => {
            "neither the system nor the cluster trusts the CA of its certificate"
        }
        error_code::WRONG_NAME => "its certificate is for another name",
        error_code::EXPIRED | error_code::NOT_YET_VALID => "its certificate is not valid now",
        error_code::HTTP_PROXY => "the proxy in HTTPS_PROXY does not connect to it",
        _ => "the TLS handshake has failed",
    };
    format!("{cause} ({code})")
}

fn is_usable(url: &Uri) -> bool {
    let Some(authority) = url.authority().filter(|one| !one.as_str().contains('@') && !one.host().is_empty())
    else {
        return false;
    };
    let host = authority.host().trim_matches(['[', ']']);
    let is_loopback =
        host == "localhost" || host.parse::<std::net::IpAddr>().is_ok_and(|ip| ip.is_loopback());
    let has_valid_port = authority.port_u16().is_some() || authority.as_str() == authority.host();
    has_valid_port && (url.scheme_str() == Some("https") || (url.scheme_str() == Some("http") && is_loopback))
}
